//! The anchor log: crashing writers, packs and takeovers. `e2e/local` adds nodes and witnesses.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use cretoai_backup::anchors::{Anchorer, Query, check, export, future_key};
use cretoai_bucket::repository::Repository;
use cretoai_types::{Hash, Sequence};
use cretoai_verify::anchor::{Anchor, Anchors, Policy, VerifierKey, Witness};
use futures::TryStreamExt;
use object_store::{
    ObjectStore, ObjectStoreExt,
    memory::InMemory,
    throttle::{ThrottleConfig, ThrottledStore},
};
use std::{fmt::Display, sync::Arc, time::Duration};

const SEED: [u8; 32] = [7; 32];

fn repository(latency: Duration) -> Repository {
    let config = ThrottleConfig { wait_put_per_call: latency, ..ThrottleConfig::default() };
    let store = Arc::new(ThrottledStore::new(InMemory::new(), config));
    Repository::new(store, "bucket", "team a", Hash::ZERO, None)
}

fn anchor(chain: u8, number: u64) -> Anchor {
    let (chain_id, sequence) = (Hash([chain; 32]), Sequence(number));
    Anchor::new(chain_id, sequence, Hash::ZERO, number)
}

async fn open(
    repository: &Repository,
    lineage: &[u8],
    from: Option<u8>,
) -> anyhow::Result<Anchorer> {
    let anchorer = Anchorer::new(repository.clone(), &SEED, &[], from.map(|id| Hash([id; 32])))?;
    anchorer.open(&lineage.iter().map(|id| Hash([*id; 32])).collect::<Vec<_>>()).await?;
    Ok(anchorer)
}

async fn pages(anchorer: &Anchorer, query: &str) -> String {
    let (mut text, mut cursor) = (String::new(), Some(String::new()));
    while let Some(at) = cursor {
        let (page, next) =
            anchorer.page(Query::parse(&format!("{query}{at}")).unwrap()).await.unwrap();
        text += &page;
        cursor = next.map(|next| format!("&cursor={next}"));
    }
    text
}

fn log_key(seed: &[u8; 32], suffix: &impl Display) -> VerifierKey {
    let pair = Ed25519KeyPair::from_seed_unchecked(seed).unwrap();
    let name = format!("cretoai.io/anchors/{suffix}");
    VerifierKey::new(&name, VerifierKey::LOG, pair.public_key().as_ref()).unwrap()
}

fn policy(key: &VerifierKey) -> Policy {
    Policy::decode(format!("log {key}\nwitness w {key}\nquorum w").as_bytes()).unwrap()
}

fn leaves(text: &str) -> Vec<Anchor> {
    text.lines().filter_map(|line| Anchor::parse(&line.split(' ').collect::<Vec<_>>())).collect()
}

/// The anchors of a range, which must verify as the log that chain `origin` started.
async fn read(anchorer: &Anchorer, origin: u8, query: &str) -> Vec<Anchor> {
    let (text, key) = (pages(anchorer, query).await, log_key(&SEED, &Hash([origin; 32])));
    Anchors::decode(text.as_bytes(), Some(&policy(&key))).unwrap();
    leaves(&text)
}

#[tokio::test]
async fn racing_writers_that_are_cancelled_sign_only_prefixes_of_one_log() {
    let repository = repository(Duration::from_millis(1));
    open(&repository, &[1], None).await.unwrap().anchor(anchor(1, 0), 0).await.unwrap();
    let writer = async |id: u64| {
        let mut signed = Vec::new();
        for life in 0..50 {
            let anchorer = open(&repository, &[1], None).await.unwrap();
            let lifetime = Duration::from_millis((life * 7 + id) % 9);
            let work = async {
                for nth in 0..3 {
                    drop(anchorer.anchor(anchor(1, id + 3 * life + nth), 0).await);
                }
            };
            tokio::time::timeout(lifetime, work).await.unwrap_or_default();
            signed.push(read(&anchorer, 1, "").await);
        }
        signed
    };
    let (one, other) = tokio::join!(writer(1000), writer(2000));
    let whole = read(&open(&repository, &[1], None).await.unwrap(), 1, "").await;
    assert!(whole.len() > 20 && one.iter().chain(&other).all(|it| whole.starts_with(it)));
}

#[tokio::test]
async fn packed_log_serves_any_period_and_a_stale_writer_catches_up() {
    let repository = repository(Duration::ZERO);
    let stale = open(&repository, &[1], None).await.unwrap();
    let first = open(&repository, &[1], None).await.unwrap();
    let all: Vec<_> = (0..3_200).map(|minute| anchor(1, minute * 60_000)).collect();
    for (nth, anchor) in all.iter().enumerate() {
        let writer = if nth < 3_100 { &first } else { &stale };
        writer.anchor(*anchor, anchor.time_ms).await.unwrap();
    }
    let restarted = open(&repository, &[1], None).await.unwrap();
    assert!(read(&restarted, 1, "").await == all);
    assert!(read(&restarted, 1, "since=90000000&until=91000000").await == all[1024..2048]);
    assert!(read(&restarted, 1, "since=190000000").await == all[3072..]);
}

#[tokio::test]
async fn only_a_takeover_continues_the_log_and_it_fences_the_old_writer() {
    let repository = repository(Duration::ZERO);
    assert!(open(&repository, &[1, 3], Some(1)).await.is_err(), "nothing to take over");
    let write = async |lineage: &[u8], from, origin| {
        let anchorer = open(&repository, lineage, from).await.unwrap();
        anchorer.anchor(anchor(*lineage.last().unwrap(), 1), 0).await.unwrap();
        read(&anchorer, origin, "").await.len()
    };
    let old = open(&repository, &[1], None).await.unwrap();
    old.anchor(anchor(1, 1), 0).await.unwrap();
    assert_eq!(write(&[1, 2], None, 2).await, 1, "a drill");
    assert_eq!(write(&[1, 3], Some(1), 1).await, 2);
    for old in [old, open(&repository, &[1], None).await.unwrap()] {
        assert!(old.anchor(anchor(1, 2), 0).await.is_err());
    }
    assert_eq!(write(&[1, 3, 4], Some(1), 4).await, 1, "a drill with copied settings");
    assert_eq!(write(&[1, 3], None, 1).await, 3);
    let other_key = Anchorer::new(repository.clone(), &[8; 32], &[], None).unwrap();
    assert!(other_key.open(&[Hash([1; 32])]).await.is_err());
}

async fn write_log(repository: &Repository, leaves: u64) -> Vec<Anchor> {
    let anchorer = open(repository, &[1], None).await.unwrap();
    let all: Vec<_> = (0..leaves).map(|minute| anchor(1, minute * 60_000)).collect();
    for anchor in &all {
        anchorer.anchor(*anchor, anchor.time_ms).await.unwrap();
    }
    all
}

#[tokio::test]
async fn log_that_lost_a_leaf_is_not_signed_until_the_leaf_returns() {
    let repository = repository(Duration::ZERO);
    let (all, (store, prefix)) =
        (write_log(&repository, 6).await, repository.dir().store_and_prefix());
    let directory = prefix.join("anchors").join(Hash([1; 32]).to_string());
    let leaf = |index: u64| directory.clone().join("leaves").join(index.to_string());
    let aside = directory.clone().join("aside");
    // A later leaf shows the loss of the third, and its own cosignature that of the last.
    store.put(&directory.clone().join("cosignatures").join("5"), "".into()).await.unwrap();
    for lost in [2, 5] {
        store.rename(&leaf(lost), &aside).await.unwrap();
        let error = open(&repository, &[1], None).await.err().unwrap().to_string();
        assert!(error.contains(&format!("lost leaf {lost}")), "{error}");
        let reports = check(&repository, &[Hash([1; 32])]).await.unwrap();
        assert_eq!(reports[0].problem, Some(error));
        store.rename(&aside, &leaf(lost)).await.unwrap();
        assert!(read(&open(&repository, &[1], None).await.unwrap(), 1, "").await == all);
    }
}

#[tokio::test(start_paused = true)]
async fn log_with_a_thousand_unpacked_leaves_opens_in_a_few_round_trips() {
    let store = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let repository = Repository::new(store.clone(), "bucket", "", Hash::ZERO, None);
    write_log(&repository, 1_000).await;
    let round_trip = Duration::from_millis(150);
    store.config_mut(|config| {
        config.wait_get_per_call = round_trip;
        config.wait_put_per_call = round_trip;
        config.wait_list_per_call = round_trip;
    });
    let started = tokio::time::Instant::now();
    open(&repository, &[1], None).await.unwrap().anchor(anchor(1, 1), 0).await.unwrap();
    assert!(started.elapsed() <= 80 * round_trip, "{:?}", started.elapsed());
}

#[tokio::test]
async fn log_starts_and_continues_where_a_missing_object_gives_403() {
    let mock = crate::mock::Mock::start("access-key").await;
    mock.state().hides_missing = true;
    let repository = crate::bucket("chains", &mock.url).repository(Hash::ZERO).unwrap();
    let all = write_log(&repository, 12).await;
    assert!(read(&open(&repository, &[1], None).await.unwrap(), 1, "").await == all);
}

#[tokio::test]
async fn export_from_the_bucket_equals_the_archivers_pages_also_after_a_restore() {
    let repository = repository(Duration::ZERO);
    write_log(&repository, 5).await;
    let served = open(&repository, &[1], None).await.unwrap().page(Query::default()).await.unwrap();
    let lineage = [Hash([1; 32]), Hash([2; 32])];
    assert_eq!(exported(&repository, Some(&SEED), &lineage).await.unwrap(), served.0);
    for seed in [Some(&[8; 32]), None] {
        exported(&repository, seed, &lineage).await.unwrap_err();
    }
    assert_eq!(exported(&repository, None, &lineage[1..]).await.unwrap(), "");
}

async fn exported(
    repository: &Repository,
    seed: Option<&[u8; 32]>,
    lineage: &[Hash],
) -> anyhow::Result<String> {
    let mut text = String::new();
    let sink = |page: &str| {
        text += page;
        Ok(())
    };
    export(repository, seed, lineage, (0, None), sink).await?;
    Ok(text)
}

#[tokio::test]
async fn next_origin_replaces_a_log_whose_key_is_lost_and_both_are_served() {
    const HOUR: u64 = 3_600_000;
    let (repository, chain, new_seed) = (repository(Duration::ZERO), Hash([1; 32]), [8; 32]);
    let old = write_log(&repository, 1_040).await;
    let numbered = |seed, number| {
        Anchorer::new(repository.clone(), seed, &[], None).unwrap().with_origin_number(number)
    };
    let error = numbered(&new_seed, 1).open(&[chain]).await.unwrap_err().to_string();
    assert!(error.contains("raise the origin number"), "{error}");
    let second = numbered(&new_seed, 2);
    second.open(&[chain]).await.unwrap();
    second.anchor(anchor(1, 20 * HOUR), 20 * HOUR).await.unwrap();
    let error = numbered(&SEED, 1).open(&[chain]).await.unwrap_err().to_string();
    assert!(error.contains("set the origin number to 2"), "{error}");

    let (first_key, second_key) =
        (log_key(&SEED, &chain), log_key(&new_seed, &format!("{chain}/2")));
    let policies = policy(&first_key).with_origins(&[(second_key.clone(), 20 * HOUR)]).unwrap();
    let origins = async |query: String| {
        let ranges = Anchors::read_ranges(pages(&second, &query).await.as_bytes(), &policies);
        ranges.unwrap().iter().map(|range| range.origin().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(origins(String::new()).await, [second_key.name(), first_key.name()]);
    assert_eq!(origins(format!("until={HOUR}")).await, [first_key.name()]);
    assert_eq!(origins(format!("since={}", 20 * HOUR)).await, [second_key.name()]);
    let text = pages(&second, "").await;
    assert!(leaves(&text) == [vec![anchor(1, 20 * HOUR)], old].concat());
    // The old range has no signature, which only an auditor with the new origin accepts.
    Anchors::decode(text.as_bytes(), Some(&policy(&first_key))).unwrap_err();
    assert_eq!(exported(&repository, Some(&new_seed), &[chain]).await.unwrap(), text);
    let reports = check(&repository, &[chain]).await.unwrap();
    let found: Vec<_> = reports.iter().map(|log| (log.anchors, log.is_replaced)).collect();
    assert_eq!(found, [(Some(1_040), true), (Some(1), false)]);
}

#[tokio::test]
async fn restored_chain_with_its_own_log_serves_the_old_one_for_an_earlier_period() {
    let repository = repository(Duration::ZERO);
    let (old, day) = (write_log(&repository, 5).await, 86_400_000);
    let restored = open(&repository, &[1, 2], None).await.unwrap();
    restored.anchor(anchor(2, day), day).await.unwrap();
    assert!(read(&restored, 1, "until=300000").await == old);
    assert!(read(&restored, 2, "").await == [anchor(2, day)]);
}

#[tokio::test]
async fn log_that_a_witness_knows_is_continued_only_once_its_packs_have_arrived() {
    let (old, new) = (repository(Duration::ZERO), repository(Duration::ZERO));
    let all = write_log(&old, 1_040).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let ahead = axum::Router::new().fallback(async || (http::StatusCode::CONFLICT, "1040\n"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = hyper_util::service::TowerToHyperService::new(ahead.clone());
            let stream = hyper_util::rt::TokioIo::new(stream);
            tokio::spawn(
                hyper::server::conn::http1::Builder::new().serve_connection(stream, service),
            );
        }
    });
    let pair = Ed25519KeyPair::from_seed_unchecked(&[9; 32]).unwrap();
    let key = VerifierKey::new("witness.example.org", 4, pair.public_key().as_ref()).unwrap();
    let witness = Witness::new(&key.to_string(), Some(&url)).unwrap();
    let anchorer = Anchorer::new(new.clone(), &SEED, &[witness], None).unwrap();
    let attempt = async || {
        anchorer.open(&[Hash([1; 32])]).await?;
        anchorer.anchor(anchor(1, 7), 0).await
    };
    assert!(format!("{:#}", attempt().await.unwrap_err()).contains("has seen 1040 anchors"));

    // A copy leaves out the leaves that are in a pack.
    let (source, target) = (old.dir().store_and_prefix().0, new.dir().store_and_prefix().0);
    for object in source.list(None).try_collect::<Vec<_>>().await.unwrap() {
        let index = object.location.filename().unwrap().parse::<u64>();
        if !index.is_ok_and(|index| index < 1_024) {
            let bytes = source.get(&object.location).await.unwrap().bytes().await.unwrap();
            target.put(&object.location, bytes.into()).await.unwrap();
        }
    }
    // This witness never cosigns, but the leaf is appended.
    attempt().await.unwrap_err();
    assert!(read(&anchorer, 1, "").await == [all, vec![anchor(1, 7)]].concat());
}

#[tokio::test]
async fn copy_takes_the_leaves_of_a_later_origin_although_the_first_has_packed_their_numbers() {
    let mut chain = crate::chain::Chain::new();
    let (old, new) = (crate::in_memory(&chain), crate::in_memory(&chain));
    chain.grow(2, 0).verified_backup(&old, "prod").await;
    for (number, count) in [(1, 1_040), (2, 3)] {
        let anchorer = Anchorer::new(old.clone(), &SEED, &[], None).unwrap();
        let anchorer = anchorer.with_origin_number(number);
        anchorer.open(&[chain.id]).await.unwrap();
        for _ in 0..count {
            anchorer.anchor(Anchor::of_genesis(chain.genesis()), 0).await.unwrap();
        }
    }
    cretoai_bucket::commands::copy::copy(&old, &new).await.unwrap();
    let reports = check(&new, &[chain.id]).await.unwrap();
    assert_eq!(reports.iter().map(|log| log.anchors).collect::<Vec<_>>(), [Some(1_040), Some(3)]);
}

#[tokio::test]
async fn named_log_needs_no_leaf_of_the_other_region_and_shares_no_object_with_it() {
    let repository = repository(Duration::ZERO);
    let open_west = async |lineage: &[u8], from: u8| {
        let anchorer = Anchorer::new(repository.clone(), &SEED, &[], Some(Hash([from; 32])))?
            .with_origin_name(Some("cretoai.io/anchors/west".into()));
        anchorer.open(&Vec::from_iter(lineage.iter().map(|id| Hash([*id; 32])))).await?;
        anyhow::Ok(anchorer)
    };
    let (all, (store, prefix)) =
        (write_log(&repository, 4).await, repository.dir().store_and_prefix());
    let east = open(&repository, &[1], None).await.unwrap();
    let announced = future_key(&repository, "cretoai.io/anchors/west", &SEED).await.unwrap();
    assert_eq!(announced, log_key(&SEED, &"west").to_string());
    let leaves_of_east = prefix.join("anchors").join(Hash([1; 32]).to_string()).join("leaves");
    store.delete(&leaves_of_east.clone().join("2")).await.unwrap();

    let west = open_west(&[1, 2], 1).await.unwrap();
    west.anchor(anchor(2, 9), 300_000).await.unwrap();
    east.anchor(anchor(1, 9), 300_000).await.unwrap();
    assert_eq!(leaves(&pages(&west, "").await), [anchor(2, 9), all[0], all[1]]);
    let reports = check(&repository, &[Hash([1; 32]), Hash([2; 32])]).await.unwrap();
    let states = reports.iter().map(|log| (log.is_replaced, log.problem.is_some()));
    assert_eq!(Vec::from_iter(states), [(true, true), (false, false)]);

    assert!(future_key(&repository, &reports[1].origin, &SEED).await.is_err(), "it is in use");
    assert!(open_west(&[1, 3], 1).await.is_err(), "a second log of that name would be a fork");
    // A restore within the region takes the log over, which keeps its name without the setting.
    open_west(&[1, 2, 4], 2).await.unwrap().anchor(anchor(4, 10), 360_000).await.unwrap();
    let text = pages(&open(&repository, &[1, 2, 4], None).await.unwrap(), "since=90000000").await;
    Anchors::decode(text.as_bytes(), Some(&policy(&log_key(&SEED, &"west")))).unwrap();
    assert_eq!(leaves(&text), [anchor(2, 9), anchor(4, 10)]);
    store.put(&leaves_of_east.join("0"), "damaged".into()).await.unwrap();
    open_west(&[1, 2, 4], 2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn earlier_log_is_served_as_its_leaves_replicate() {
    let repository = repository(Duration::ZERO);
    let (old, (store, prefix)) =
        (write_log(&repository, 5).await, repository.dir().store_and_prefix());
    let directory = prefix.join("anchors").join(Hash([1; 32]).to_string());
    let path = |kind: &str, index: u64| directory.clone().join(kind).join(index.to_string());
    for index in [0, 3] {
        store.rename(&path("leaves", index), &path("late", index)).await.unwrap();
    }
    let (restored, day) = (open(&repository, &[1, 2], None).await.unwrap(), 86_400_000);
    restored.anchor(anchor(2, day), day).await.unwrap();
    assert_eq!(leaves(&pages(&restored, "until=300000").await), [anchor(2, day)]);
    for (index, size) in [(0, 3), (3, 5)] {
        store.rename(&path("late", index), &path("leaves", index)).await.unwrap();
        tokio::time::advance(Duration::from_secs(61)).await;
        assert_eq!(leaves(&pages(&restored, "until=300000").await), old[..size]);
    }
    assert_eq!(read(&restored, 1, "until=300000").await, old, "the whole log is signed");
}

#[tokio::test]
async fn named_log_leaves_the_next_leaf_of_a_whole_log_to_the_old_region() {
    let (repository, east) = (repository(Duration::ZERO), Hash([1; 32]));
    write_log(&repository, 4).await;
    let west = Anchorer::new(repository.clone(), &SEED, &[], Some(east)).unwrap();
    let west = west.with_origin_name(Some("cretoai.io/anchors/west".into()));
    west.open(&[east, Hash([2; 32])]).await.unwrap();
    west.anchor(anchor(2, 9), 300_000).await.unwrap();
    let (store, prefix) = repository.dir().store_and_prefix();
    let next = prefix.join("anchors").join(east.to_string()).join("leaves").join("4");
    store.head(&next).await.unwrap_err();
}
