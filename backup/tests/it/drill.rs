//! Drills and extracts read the records that only older backups and earlier chains have.

use crate::{
    chain::Chain,
    ids,
    reader::{chain_of, encrypted},
};
use cretoai_bucket::{
    commands::{
        drill::{Drilled, drill},
        extract::extract_view,
    },
    inventory::accept_loss,
    listing::Paging,
    replay::timeline::TimelineView,
    repository::Repository,
};
use cretoai_verify::extract::Scope;
use object_store::{ObjectStoreExt, memory::InMemory, path::Path};
use std::sync::Arc;

/// Eight records, of which the restored chain's backup has two. Returns the ancestor's objects too.
async fn restored() -> (Arc<InMemory>, Repository, Vec<Path>) {
    let (store, ancestor) = (Arc::default(), chain_of(6));
    let old = encrypted(&store, &ancestor);
    ancestor.verified_backup(&old, "prod").await;
    let segments = old.backups().manifest(&ids(&old).await[0]).await.unwrap().segments;
    let names = segments.iter().map(|segment| segment.object.name());
    let objects = names.map(|name| format!("{}/objects/{name}", ancestor.id).into()).collect();
    let mut chain: Chain = ancestor.restored();
    chain.grow(1, 7).grow(1, 8).first = 7;
    let repository = encrypted(&store, &chain);
    chain.verified_backup(&repository, "prod").await;
    (store, repository, objects)
}

async fn drilled(repository: &Repository) -> Drilled {
    let directory = tempfile::tempdir().unwrap();
    drill(repository, "audit".parse().unwrap(), &directory.path().join("extract")).await.unwrap()
}

#[tokio::test]
async fn drill_proves_the_ancestors_records_and_fails_on_damage_until_it_is_accepted() {
    let (store, repository, objects) = restored().await;
    let Drilled { checked, extract, problems } = drilled(&repository).await;
    assert_eq!((checked.first, checked.sequence, problems), (1, 8, vec![]));
    assert!(extract.as_ref().unwrap().contains(": 8, "), "{extract:?}");

    store.put(&objects[2], "rot".into()).await.unwrap();
    let problems = drilled(&repository).await.problems;
    assert!(problems.concat().contains("records 3 to 3 is damaged"), "{problems:?}");
    accept_loss(&repository, 3..=3).await.unwrap();
    let Drilled { extract, problems, .. } = drilled(&repository).await;
    assert!(problems.is_empty() && extract.unwrap().contains(": 4, "), "{problems:?}");
}

#[tokio::test]
async fn extract_reads_either_side_of_a_hole_and_names_one_in_its_period() {
    let (store, repository, objects) = restored().await;
    store.delete(&objects[2]).await.unwrap();
    let timeline = TimelineView::load(&repository, "latest", Paging::Eager).await.unwrap();
    // Record n has the time 1000 + n milliseconds.
    for (since_ms, until_ms, words) in [
        (0, Some(1002), ": 1, "),
        (0, None, "records 3 to 3 is missing"),
        (1003, None, "records 3 to 3 is missing"),
        (1004, None, "records 3 to 3 is missing"),
        (1005, None, ": 4, "),
        (1007, None, ": 2, "),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let scope = Scope { topic: "audit".parse().unwrap(), since_ms, until_ms };
        let made =
            extract_view(&repository, &timeline, (scope, 0), &directory.path().join("extract"))
                .await;
        let text = made.map_or_else(|error| error.to_string(), |made| made.summary);
        assert!(text.contains(words), "{since_ms}: {text}");
    }
}
