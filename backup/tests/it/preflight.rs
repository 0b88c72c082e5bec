//! Restores from a replica that has kept every manifest.

use crate::{bucket, chain::Chain, continuous::Cluster, in_memory, mock::Mock, retention::command};
use cretoai_bucket::{
    BackupError,
    commands::{
        restore::{Preflight, Request, run_preflight},
        verify::mark_verified,
    },
    format::{manifest::Manifest, point::Point},
};
use jiff::SignedDuration;
use serde_json::{Value, json};
use std::cell::RefCell;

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
    let oldest = all.backups().manifest(&ids[0]).await.unwrap();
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
    let restore = &serde_json::from_str::<Value>(&standby).unwrap()["restore"];
    assert_eq!((&restore["sequence"], &restore["warningCodes"]), (&json!(8), &json!([])));
    assert!(restore["unchecked"].is_string(), "it says that it has compared only a sample");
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
        let certificates = repository.backups().manifest(id).await.unwrap().lineage.name();
        mock.state().objects.retain(|path, _| !path.ends_with(&certificates));
    }
    assert_eq!(restore(&mock, &chain, Some(Point::Sequence(15))).await.0, 15);
}

fn incompressible(seed: u64) -> Vec<u8> {
    let mut data = vec![0; 60_000];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut data);
    data
}

/// Returns a ledger with one object for each record.
async fn ledger_of_objects(records: u8) -> (Mock, Chain) {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    for record in 0..records {
        chain.append(1, &incompressible(record.into())).verified_backup(&repository, "prod").await;
    }
    (mock, chain)
}

async fn latest(mock: &Mock, chain: &Chain) -> Preflight {
    let request = Request { id: "latest".into(), keeps_newest_object: true, ..Request::default() };
    let open = async || bucket("chains", &mock.url).repository(chain.id);
    run_preflight(open, &request, |_| ()).await.unwrap().approved().unwrap().1
}

#[tokio::test]
async fn whole_check_of_a_recovery_downloads_each_wanted_object_once() {
    let (mock, chain) = ledger_of_objects(4).await;
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    mock.state().read_paths.clear();
    let found = latest(&mock, &chain).await;
    found.timeline.end_time(&repository).await.unwrap();
    let manifest = repository.backups().manifest(&found.timeline.id).await.unwrap();
    found.prove(2, |_| ()).await.unwrap();
    let reads = manifest.segments.iter().map(|segment| {
        let name = segment.object.name();
        mock.state().read_paths.iter().filter(|path| path.ends_with(&name)).count()
    });
    assert_eq!(Vec::from_iter(reads), [0, 1, 1, 1]);
}

#[tokio::test]
async fn whole_check_of_a_recovery_reads_little_more_than_the_records_of_the_volumes() {
    const ON_VOLUMES: u64 = 24;
    for records in [ON_VOLUMES, 10 * ON_VOLUMES] {
        let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
        let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
        for record in 1..=records {
            chain.append(1, &incompressible(record));
            // A manifest grows by 300 bytes for each object, and a real object has megabytes.
            if record % 12 != 0 {
                chain.drop_certificate();
            }
        }
        chain.verified_backup(&repository, "prod").await;
        mock.state().read_bytes = 0;
        let found = latest(&mock, &chain).await;
        found.timeline.end_time(&repository).await.unwrap();
        found.prove(records - ON_VOLUMES + 1, |_| ()).await.unwrap();
        let ratio = mock.state().read_bytes as f64 / (ON_VOLUMES * 60_000) as f64;
        println!("a ledger with {records} records: {ratio:.3}");
        assert!((1.0..=1.2).contains(&ratio), "{ratio} for a ledger with {records} records");
    }
}

#[tokio::test]
async fn proof_reads_only_the_wanted_records_once_however_long_the_ledger_is() {
    for records in [4, 40] {
        let (mock, chain) = ledger_of_objects(records).await;
        let (found, last) = (latest(&mock, &chain).await, u64::from(records));
        mock.state().read_bytes = 0;
        let progress = RefCell::new(Vec::new());
        let proved = found.prove(last - 2, |done| progress.borrow_mut().push(done)).await.unwrap();
        assert_eq!(
            (proved.records, progress.take()),
            (last - 2..=last, vec![last - 2, last - 1, last])
        );
        assert!(proved.time.is_some());
        let read = mock.state().read_bytes;
        assert!(read <= 3 * 60_000 * 12 / 10, "{read} bytes of a ledger with {records} records");
    }
}

#[tokio::test]
async fn proof_starts_after_a_lost_object_and_ends_with_the_tail() {
    let (mock, chain) = ledger_of_objects(4).await;
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let id = chain.survivor(3).verified_backup(&repository, "prod").await;
    let whole = latest(&mock, &chain).await.prove(1, |_| ()).await.unwrap();
    assert_eq!(whole.records, 1..=7);
    assert!(whole.time.is_some());
    let second = repository.backups().manifest(&id).await.unwrap().segments[1].object.name();
    mock.state().objects.retain(|path, _| !path.ends_with(&second));
    for (first, proved) in [(1, 3..=7), (4, 4..=7), (u64::MAX, 4..=7)] {
        assert_eq!(latest(&mock, &chain).await.prove(first, |_| ()).await.unwrap().records, proved);
    }
}

/// Returns all requests of a standby, of a restore, and of the first backup of the restored chain.
async fn cost_of_a_failover(mock: &Mock, chain: &Chain) -> [usize; 3] {
    let take = || {
        let mut state = mock.state();
        state.listings = 0;
        std::mem::take(&mut state.requests)
    };
    let before = mock.state().objects.clone();
    take();
    command(mock, chain, &["ledgers", "--cluster=prod", "--check"]).await.unwrap();
    let standby = take();
    restore(mock, chain, None).await;
    let (restored, mut next) = (take(), chain.restored());
    next.grow(1, 1).first = 24;
    let repository = bucket("chains", &mock.url).repository(next.id).unwrap();
    next.verified_backup(&repository, "prod").await;
    Cluster::of(next.grow(1, 1)).archiver(&repository).round().await.unwrap();
    mock.state().objects = before;
    [standby, restored, take()]
}

#[tokio::test]
async fn kept_manifests_and_increments_slow_no_standby_restore_or_new_archiver() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    mock.state().has_long_pages = true;
    let (repository, mut ids) = (bucket("chains", &mock.url).repository(chain.id).unwrap(), vec![]);
    for _ in 0..24 {
        ids.push(chain.grow(1, 0).verified_backup(&repository, "prod").await);
    }
    let few = cost_of_a_failover(&mock, &chain).await;
    let oldest = repository.backups().manifest(&ids[0]).await.unwrap();
    let mut paths = Vec::from_iter(mock.state().objects.keys().cloned());
    paths.retain(|path| path.contains(&ids[0]));
    for hours in 1..=39 {
        let made_at = oldest.made_at - SignedDuration::from_hours(hours);
        let manifest = Manifest { made_at, ..oldest.clone() };
        let (id, encoded) = (manifest.id(), manifest.encode());
        let copies = paths.iter().map(|path| (path.replace(&ids[0], &id), encoded.clone().into()));
        mock.state().objects.extend(copies);
    }
    for size in 0..3_000 {
        let path = format!("some/team a/{0}/continuous/{1:020}-{1:020}-{size}-{0}", chain.id, 1);
        mock.state().objects.insert(path, "merged".into());
    }
    assert_eq!(cost_of_a_failover(&mock, &chain).await, few);
}

#[tokio::test]
async fn two_forged_backups_do_not_hide_the_real_ones_from_the_search_for_a_fork() {
    let mut real = Chain::new();
    let repository = in_memory(&real);
    real.grow(1, 0).verified_backup(&repository, "prod").await;
    let mut fork = real.clone();
    real.rotate(2);
    for _ in 0..15 {
        real.grow(1, 0).verified_backup(&repository, "prod").await;
    }
    for _ in 0..2 {
        let id = fork.grow(20, 7).backup(&repository, "prod").await.unwrap().id;
        mark_verified(&repository, &id).await.unwrap();
    }
    let request = Request { id: "latest".into(), ..Request::default() };
    let outcome = run_preflight(async || Ok(repository.clone()), &request, |_| ()).await.unwrap();
    assert!(matches!(outcome.contents, Err(BackupError::Conflict { .. })));
}
