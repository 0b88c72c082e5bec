//! Binary pages and their hashes, while some nodes are Byzantine or of an older release.

use crate::world::{Gateway, Manner, World, gateway, server};
use Behaviour::{Down, ForgesCursor, ForgesHash, ForgesPage, Honest, Older, WithholdsPage};
use axum::{
    http::{
        StatusCode,
        header::{ACCEPT, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use cretoai_entry::{Counts, EntryView};
use cretoai_http_api::ScanForm;
use cretoai_search::{Field, ListedEntry, Listing};
use cretoai_types::Hash;
use serde_json::json;
use std::{sync::mpsc, time::Duration};

const TRUE_LINE: &str = "{\"sender\":\"true\"}\n";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Behaviour {
    Honest,
    /// Knows only JSON.
    Older,
    Down,
    /// Forges an entry in every form.
    ForgesPage,
    /// Sends the true entries, and says that more follow.
    ForgesCursor,
    /// Sends true pages, and the hash of the forged one.
    ForgesHash,
    /// Sends the true hash in place of a binary page.
    WithholdsPage,
}

fn respond(behaviour: Behaviour, asked: Option<ScanForm>) -> Response {
    let form = match behaviour {
        Down => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
        Older => None,
        WithholdsPage => asked.and(Some(ScanForm::Hash)),
        _ => asked,
    };
    let forges = behaviour == ForgesPage || (behaviour, form) == (ForgesHash, Some(ScanForm::Hash));
    let entry = EntryView { sender: Some((!forges).to_string()), ..EntryView::default() };
    let mut counts = Counts::default();
    (counts.complete, counts.next) = (true, (behaviour == ForgesCursor).then(|| "1-0".into()));
    let page =
        |entries: &[EntryView]| json!({ "entries": entries, "counts": counts, "fields": {} });
    let Some(form) = form else { return axum::Json(page(&[entry])).into_response() };
    let mut body = format!("{}\n", page(&[])).into_bytes();
    ListedEntry::encode_all(&[entry.into()], &mut body).unwrap();
    let body = if form == ScanForm::Hash { Hash::of_bytes(&body).0.into() } else { body };
    ([(CONTENT_TYPE, form.media_type(&listing()))], body).into_response()
}

fn listing() -> Listing {
    Listing::Values([Field::Sender].into())
}

async fn setup() -> (World, Gateway) {
    let world = World::new([Manner::Honest; 4]).await;
    (0..3).for_each(|number| world.decide(number));
    let (_, gateway) = gateway(&world, &[]).await;
    crate::follows(&gateway, 4).await;
    (world, gateway)
}

/// Returns the lines of an export or the code of its refusal, and the forms that the nodes were
/// asked for. Each call starts with another node.
async fn export(
    (world, gateway): &(World, Gateway),
    nodes: [Behaviour; 4],
) -> (String, Vec<Option<ScanForm>>) {
    let (sender, asked) = mpsc::channel();
    world.serve_scans(move |index, request| {
        let is_asked = |form: &ScanForm| {
            request.headers().get(ACCEPT).is_some_and(|own| *own == form.media_type(&listing()))
        };
        let form = [ScanForm::Binary, ScanForm::Hash].into_iter().find(is_asked);
        sender.send(form).unwrap_or_default();
        respond(nodes[index], form)
    });
    let path = "/v1/export?q=*&from=1&column=sender";
    let response = server(gateway.clients).get(path, Duration::from_secs(60)).await.unwrap();
    let text = response.problem().map_or_else(|| response.message(), |problem| problem.code);
    (text, asked.try_iter().collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_of_a_weak_quorum_sends_only_a_hash() {
    let (text, asked) = export(&setup().await, [Honest; 4]).await;
    assert_eq!(text, TRUE_LINE);
    assert!(asked.contains(&Some(ScanForm::Hash)) && !asked.contains(&None), "{asked:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faulty_node_changes_no_page_in_any_role_and_at_any_stage_of_an_upgrade() {
    let setup = setup().await;
    for fault in [ForgesPage, ForgesCursor, ForgesHash, WithholdsPage, Down] {
        for older in 0..8 {
            let release = |bit: u8| if older >> bit & 1 == 1 { Older } else { Honest };
            let nodes = [fault, release(0), release(1), release(2)];
            for _ in 0..4 {
                let (text, asked) = export(&setup, nodes).await;
                assert_eq!((&*text, asked.contains(&None)), (TRUE_LINE, false), "{nodes:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_and_newer_node_agree_in_json() {
    assert_eq!(export(&setup().await, [Older, Honest, Down, ForgesPage]).await.0, TRUE_LINE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_for_which_one_node_vouches_is_refused() {
    let setup = setup().await;
    for _ in 0..4 {
        assert_eq!(
            export(&setup, [ForgesPage, Honest, ForgesCursor, Down]).await.0,
            "no_agreement"
        );
    }
}
