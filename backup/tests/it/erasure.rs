//! Hidden entries in the parts that the simulator lacks: searches, lookups, files and commands.

use crate::{
    bucket,
    chain::Chain,
    continuous::Cluster,
    mock::Mock,
    reader::{Served, TIMEOUT, chain_of},
    retention::command,
};
use async_trait::async_trait;
use bytes::Bytes;
use cretoai_backup::{archiver::Archiver, reader::summarize};
use cretoai_bucket::{
    BackupError,
    backend::bucket::Bucket,
    commands::{
        file,
        restore::{Request, RestoreSink, open_view, restore, run_preflight},
        trash::lose_object,
    },
    format::{point::Point, view::Part},
    listing::Paging,
    repository::Repository,
};
use cretoai_control::{
    archive::{RestorePlan, Restored},
    client::ControlError,
    keys::SecretKey,
};
use cretoai_erasure::{
    COUNT_HEADER, Order, OrderList, PATH, Reason, SignedOrder, TOPIC, Target, Verb,
};
use std::{
    fs::{self, File},
    io::Read,
};

/// Appends an order for the entry in one record. A `show` is later than a `hide`.
pub fn order(chain: &mut Chain, verb: Verb, sequence: u64) -> &mut Chain {
    let time_ms = chain.start_ms + u64::from(verb == Verb::Show);
    let order = Order {
        time_ms,
        verb,
        reason: Reason::Secret,
        targets: vec![Target::new("audit", [(sequence, 0)])],
    };
    let signature = SecretKey::from_seed(&[9; 32]).unwrap().sign(&order.message(chain.id));
    let signed = SignedOrder { chain_id: chain.id, order, signatures: vec![(0, signature)] };
    let topic = chain.topic.replace(TOPIC.parse().unwrap());
    chain.append(1, &signed.encode()).topic = topic;
    chain
}

/// The repository of a new process, which remembers no order.
fn process(mock: &Mock, chain: &Chain) -> Repository {
    bucket("chains", &mock.url).repository(chain.id).unwrap()
}

/// Entries 1 to 3 in a backup, whose ID is returned. A later one has record 6, which hides entry 2.
async fn hidden() -> (Mock, Chain, String) {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(3));
    let repository = process(&mock, &chain);
    let before = chain.raise().verified_backup(&repository, "prod").await;
    order(&mut chain, Verb::Hide, 2).verified_backup(&repository, "prod").await;
    (mock, chain, before)
}

fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

#[tokio::test]
async fn reader_confirms_no_guess_with_stale_or_rebuilt_summaries_until_show() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(18));
    let repository = process(&mock, &chain);
    chain.raise().verified_backup(&repository, "prod").await;
    summarize(&repository).await.unwrap();
    let entry = Served::start(&repository).await.search("subject=user/7").await.remove(0);
    let responses = async |reader: &Served, guess: u64| {
        let mut bodies = Vec::new();
        for path in ["entries?subject=user/", "entries?q=", "counts?subject=user/"] {
            bodies.push(reader.get(&format!("{path}{guess}")).await.success().unwrap().body);
        }
        bodies
    };
    let before = responses(&Served::start(&repository).await, 7).await;

    Cluster::of(order(&mut chain, Verb::Hide, 7)).archiver(&repository).round().await.unwrap();
    for rebuilt in [1, 0] {
        let reader = Served::start(&process(&mock, &chain)).await;
        assert_eq!(responses(&reader, 7).await, responses(&reader, 77).await);
        assert_eq!(reader.sequences("from=6&to=8&order=asc").await, [6, 8]);
        assert_eq!(reader.code(&format!("payloads/{}", entry.id)).await, "erased");
        reader.verify_receipt(&entry, &chain).await;
        assert_eq!(reader.get("status").await.header(COUNT_HEADER), Some("1"));
        let list: OrderList = reader.probes.get_json(PATH, TIMEOUT).await.unwrap().json().unwrap();
        assert_eq!(list.orders[0].sequence, 21);
        assert_eq!(summarize(&repository).await.unwrap(), rebuilt);
    }

    Cluster::of(order(&mut chain, Verb::Show, 7)).archiver(&repository).round().await.unwrap();
    assert_eq!(responses(&Served::start(&process(&mock, &chain)).await, 7).await, before);
}

#[tokio::test]
async fn extract_and_bundle_of_an_older_backup_obey_a_later_order() {
    let (mock, chain, before) = hidden().await;
    let directory = tempfile::tempdir().unwrap();
    let [extract, bundle] =
        ["extract", "zip"].map(|name| format!("{}/{name}", directory.path().display()));
    command(&mock, &chain, &["extract", "--topic=audit", "--file", &extract, &before])
        .await
        .unwrap();
    let period = ["--since=1970-01-01", "--until=1970-01-01T00:00:01.004Z"];
    let arguments = ["bundle", "--topic=audit", "--no-anchors", "--file", &bundle, &before];
    command(&mock, &chain, &[&arguments[..], &period].concat()).await.unwrap();
    let (mut zip, mut members) =
        (zip::ZipArchive::new(File::open(bundle).unwrap()).unwrap(), Vec::new());
    for index in 0..zip.len() {
        zip.by_index(index).unwrap().read_to_end(&mut members).unwrap();
    }
    for bytes in [fs::read(extract).unwrap(), members] {
        assert!(contains(&bytes, "event 3") && !contains(&bytes, "event 2"));
    }
}

#[tokio::test]
async fn bundle_proves_orders_in_an_ancestor_and_in_an_increment() {
    let (mock, old, _) = hidden().await;
    let mut chain = old.restored();
    chain.raise().first = 7;
    let repository = process(&mock, &chain);
    chain.verified_backup(&repository, "prod").await;
    let nodes = Cluster::of(order(&mut chain, Verb::Hide, 3));
    Archiver::new(repository, nodes, (chain.id, "prod"), TIMEOUT).round().await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    let file = format!("--file={}/zip", directory.path().display());
    let period = ["--since=1970-01-01", "--until=1970-01-01T00:00:01.004Z"];
    let arguments = [&["bundle", "--topic=audit", "--no-anchors", &file, "latest"][..], &period];
    let result = command(&mock, &chain, &arguments.concat()).await.unwrap();
    let result: serde_json::Value = serde_json::from_str(&result).unwrap();
    assert_eq!(result["unprovedOrders"], serde_json::json!([]));
    let mut zip = zip::ZipArchive::new(File::open(&file["--file=".len()..]).unwrap()).unwrap();
    let mut members = Vec::new();
    for index in 0..zip.len() {
        zip.by_index(index).unwrap().read_to_end(&mut members).unwrap();
    }
    assert!(contains(&members, "event 1"));
    assert!(!contains(&members, "event 2") && !contains(&members, "event 3"));
}

#[tokio::test]
async fn lost_order_is_derived_from_its_record_or_withholds_content_until_it_is_forgotten() {
    let (mock, chain, before) = hidden().await;
    let reader = async || Served::start(&process(&mock, &chain)).await;
    mock.state().objects.retain(|path, _| !path.contains("/erasures/"));
    assert!(reader().await.search("subject=user/2").await.is_empty());
    assert!(command(&mock, &chain, &["forget-order", "6"]).await.unwrap_err().contains("no lost"));

    let repository = process(&mock, &chain);
    let mut timeline = open_view(&repository, "latest", None, Paging::Eager).await.unwrap();
    let Some(Part::Object(record)) = timeline.manifest.parts.pop() else { panic!("no object") };
    lose_object(&repository, &record.object.name()).await.unwrap();
    assert_eq!(reader().await.code("entries?to=3").await, "history_damaged");
    assert_eq!(reader().await.probes.get(PATH, TIMEOUT).await.unwrap().status, 503);
    let refused = restore(&repository, &before, None, None, Vec::new()).await;
    assert!(matches!(refused, Err(BackupError::OrderLost(6))), "{refused:?}");
    let directory = tempfile::tempdir().unwrap();
    let file = format!("--file={}/extract", directory.path().display());
    for arguments in [&["check"][..], &["extract", "--topic=audit", &file, &before]] {
        assert!(command(&mock, &chain, arguments).await.unwrap_err().contains("forget-order 6"));
    }

    command(&mock, &chain, &["forget-order", "6"]).await.unwrap();
    assert_eq!(reader().await.sequences("subject=user/2&to=3").await, [2]);
}

#[tokio::test]
async fn discarded_order_outlives_a_new_key_and_the_directory_of_its_chain() {
    let (mock, mut old) = (Mock::start("access-key").await, chain_of(3));
    let (repository, mut new) = (process(&mock, &old), old.raise().restored());
    // Record 6 of the new chain is another one, and stays visible.
    order(old.grow(1, 0), Verb::Hide, 6);
    order(&mut old, Verb::Hide, 2).verified_backup(&repository, "prod").await;
    let keyed = Bucket { encryption_key: Some("7".repeat(64)), ..bucket("chains", &mock.url) };
    new.grow(1, 0).first = 3;
    let id = new.verified_backup(&keyed.repository(new.id).unwrap(), "prod").await;
    mock.state().objects.retain(|path, _| !path.contains(&format!("/{}/", old.id)));

    let repository = keyed.repository(new.id).unwrap();
    let reader = Served::start(&repository).await;
    assert_eq!(reader.sequences("to=3&order=asc").await, [1, 3]);
    assert_eq!(reader.get("status").await.header(COUNT_HEADER), Some("1"));
    assert_eq!(restore(&repository, &id, None, None, Vec::new()).await.unwrap().first, Some(3));
}

#[tokio::test]
async fn restore_to_before_an_order_starts_right_after_the_entry() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(1));
    let repository = process(&mock, &chain);
    chain.raise().grow(4, 0).grow(1, 0);
    order(order(&mut chain, Verb::Hide, 5), Verb::Hide, 8)
        .verified_backup(&repository, "prod")
        .await;
    let to = |sequence| {
        restore(&repository, "latest", None, Some(Point::Sequence(sequence)), Vec::new())
    };
    for (end, first, payloads) in [(3, None, 3), (7, Some(6), 2), (9, Some(9), 1), (10, None, 10)] {
        let restored = to(end).await.unwrap();
        assert_eq!((restored.first, restored.payloads), (first, payloads));
        assert_eq!(restored.warning.is_some(), first.is_some());
    }
    assert!(to(8).await.unwrap_err().to_string().contains("no record is left"));
}

/// A node that is being restored. It has records up to this one.
pub struct Sink(pub u64);

fn progress() -> Result<Restored, ControlError> {
    Ok(Restored {
        chain_id: String::new(),
        sequence: 0,
        chain_hash: String::new(),
        time_ms: 0,
        checkpoint: None,
        protocol: 3,
    })
}

#[async_trait]
impl RestoreSink for Sink {
    async fn put_lineage(&self, _: Bytes) -> Result<Restored, ControlError> {
        Ok(Restored { sequence: self.0, ..progress()? })
    }

    async fn plan_restore(&self, _: &RestorePlan) -> Result<Restored, ControlError> {
        Ok(Restored { sequence: self.0, ..progress()? })
    }

    async fn put_records(&self, _: Bytes) -> Result<Restored, ControlError> {
        progress()
    }

    async fn put_blocks(&self, _: Bytes) -> Result<Restored, ControlError> {
        progress()
    }
}

#[tokio::test]
async fn resumed_restore_refuses_a_node_that_may_have_a_hidden_entry() {
    let (mock, chain, before) = hidden().await;
    let repository = process(&mock, &chain);
    let request = Request { id: before, ..Request::default() };
    let outcome = run_preflight(async || Ok(repository.clone()), &request, |_| ()).await.unwrap();
    let refused = outcome.contents.unwrap().deliver(&[Box::new(Sink(3))]).await;
    assert!(refused.err().unwrap().to_string().contains("empty volumes"));
}

#[tokio::test]
async fn exported_backup_carries_a_later_order() {
    let (mock, chain, before) = hidden().await;
    let (other, directory) = (Mock::start("access-key").await, tempfile::tempdir().unwrap());
    let path = directory.path().join("backup.tar.zst");
    file::export(&process(&mock, &chain), &before, &path).await.unwrap();
    file::verify(&path, chain.id).unwrap();
    assert_eq!(file::import(&process(&other, &chain), &path).await.unwrap(), before);
    let restored = restore(&process(&other, &chain), &before, None, None, Vec::new()).await;
    assert_eq!(restored.unwrap().first, Some(3));
}

#[tokio::test]
async fn restore_refuses_a_bucket_with_orders_that_it_cannot_list() {
    let (mock, chain, before) = hidden().await;
    mock.state().unlistable = Some(chain.id.to_string());
    let refused = restore(&process(&mock, &chain), &before, None, None, Vec::new()).await;
    assert!(refused.unwrap_err().to_string().contains("has erasure orders"));
}

#[tokio::test]
async fn restore_without_orders_needs_no_listing() {
    let (mock, old) = (Mock::start("access-key").await, chain_of(3));
    let mut new = old.restored();
    let repository = process(&mock, &new);
    let id = new.grow(1, 0).verified_backup(&repository, "prod").await;
    mock.state().hides_missing = true;
    for chain_id in [old.id, new.id] {
        mock.state().unlistable = Some(chain_id.to_string());
        let restored = restore(&process(&mock, &new), &id, None, None, Vec::new()).await;
        assert_eq!(restored.unwrap().first, None);
    }
}

#[tokio::test]
async fn plaintext_order_without_its_record_outlives_the_first_key() {
    let (mock, chain, before) = hidden().await;
    let repository = process(&mock, &chain);
    let mut timeline = open_view(&repository, "latest", None, Paging::Eager).await.unwrap();
    let Some(Part::Object(record)) = timeline.manifest.parts.pop() else { panic!("no object") };
    lose_object(&repository, &record.object.name()).await.unwrap();
    let keyed = Bucket { encryption_key: Some("7".repeat(64)), ..bucket("chains", &mock.url) };
    let restored =
        restore(&keyed.repository(chain.id).unwrap(), &before, None, None, Vec::new()).await;
    assert_eq!(restored.unwrap().first, Some(3));
}
