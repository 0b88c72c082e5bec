//! Restores from a replica that has kept every manifest.

use crate::{bucket, chain::Chain, mock::Mock, retention::command};
use cretoai_backup::{
    manifest::Manifest,
    point::Point,
    restore::{Request, run_preflight},
};
use jiff::SignedDuration;
use serde_json::{Value, json};

/// Returns the last restored sequence, and the number of requests that were no listings.
async fn restore(mock: &Mock, chain: &Chain, point: Option<Point>) -> (u64, usize) {
    let reads = || {
        let state = mock.state();
        state.requests - state.listings
    };
    let (before, cluster) = (reads(), Some("prod".into()));
    let request =
        Request { id: "latest".into(), newest: Some(1), cluster, point, ..Request::default() };
    let open = async || bucket("chains", &mock.url).repository(chain.id);
    let (_, found) = run_preflight(open, &request, |_| ()).await.unwrap().approved().unwrap();
    (found.restore(Vec::new()).await.unwrap().sequence, reads() - before)
}

#[tokio::test]
async fn thousand_superseded_manifests_at_most_double_the_requests() {
    let (pruned, replica) = (Mock::start("access-key").await, Mock::start("access-key").await);
    for mock in [&pruned, &replica] {
        let mut state = mock.state();
        (state.has_long_pages, state.lists_e_tags) = (true, true);
    }
    let (mut chain, mut ids) = (Chain::raised(), Vec::new());
    let [one, all] =
        [&pruned, &replica].map(|mock| bucket("chains", &mock.url).repository(chain.id).unwrap());
    for _ in 0..8 {
        ids.push(chain.grow(1, 0).verified_backup(&all, "prod").await);
    }
    chain.verified_backup(&one, "prod").await;
    let oldest = all.manifest(&ids[0]).await.unwrap();
    let mut paths = Vec::from_iter(replica.state().objects.keys().cloned());
    paths.retain(|path| path.contains(&ids[0]));
    for hours in 1..=1000 {
        let made_at = oldest.made_at - SignedDuration::from_hours(hours);
        let manifest = Manifest { made_at, ..oldest.clone() };
        let (id, encoded) = (manifest.id(), manifest.encode());
        let copies = paths.iter().map(|path| (path.replace(&ids[0], &id), encoded.clone().into()));
        replica.state().objects.extend(copies);
    }
    let ((_, few), (sequence, many)) =
        (restore(&pruned, &chain, None).await, restore(&replica, &chain, None).await);
    println!("{few} requests beside one manifest, and {many} beside 1,008");
    assert!(sequence == 8 && many <= 2 * few, "{few} and {many}");

    let standby = command(&replica, &chain, &["ledgers", "--cluster=prod"]).await.unwrap();
    let expected = json!({ "first": 1, "last": 8, "warningCodes": [] });
    assert_eq!(serde_json::from_str::<Value>(&standby).unwrap()["restore"], expected);
}

#[tokio::test]
async fn omitted_backup_stands_in_if_the_longest_ones_are_lost() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let (repository, mut ids) =
        (bucket("chains", &mock.url).repository(chain.id).unwrap(), Vec::new());
    for _ in 0..17 {
        ids.push(chain.grow(1, 0).verified_backup(&repository, "prod").await);
    }
    for id in &ids[15..] {
        let certificates = repository.manifest(id).await.unwrap().lineage.name();
        mock.state().objects.retain(|path, _| !path.ends_with(&certificates));
    }
    assert_eq!(restore(&mock, &chain, Some(Point::Sequence(15))).await.0, 15);
}
