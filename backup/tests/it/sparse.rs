//! Large archives, whose routine work leaves intact pages unloaded. It must give the results that
//! loading them all gives.

use crate::{
    KEEP_ONE,
    chain::Chain,
    continuous::Cluster,
    faulty_store::FaultyStore,
    reader::{Served, chain_of, encrypted, summaries},
};
use cretoai_backup::reader::summarize;
use cretoai_bucket::{
    commands::{
        prune::prune_at,
        restore::{Request, run_preflight},
        trash::lose_object,
        verify::verify_with,
    },
    format::{key::BackupKey, manifest::Manifest},
    guards,
    inventory::Inventory,
    replay::reread::Reread,
    repository::Repository,
};
use cretoai_control::archiver::Cutoff;
use cretoai_history::Summarizer;
use futures::TryStreamExt;
use jiff::{SignedDuration, Timestamp};
use object_store::{ObjectStore, ObjectStoreExt, memory::InMemory, path::Path};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Verifies against the previous backup, and reads no old object.
const LISTING_ONLY: Reread = Reread { period: SignedDuration::from_hours(168), limit: Some(0) };

/// A verified backup of 40 objects with one record each.
struct Archive {
    store: Arc<InMemory>,
    chain: Chain,
    first: Manifest,
}

impl Archive {
    async fn new() -> Self {
        let (store, mut chain) = (Arc::default(), chain_of(38));
        let repository = encrypted(&store, chain.raise()).scaled_down();
        let id = chain.verified_backup(&repository, "prod").await;
        let first = repository.backups().manifest(&id).await.unwrap();
        assert!(repository.backups().view(&id).await.unwrap().parts.len() < 25);
        Self { store, chain, first }
    }

    fn fork(&self) -> Self {
        Self {
            store: Arc::new(self.store.fork()),
            chain: self.chain.clone(),
            first: self.first.clone(),
        }
    }

    /// A program that has just started.
    fn process(&self) -> Repository {
        encrypted(&self.store, &self.chain).scaled_down()
    }

    fn path_of(&self, record: u64) -> Path {
        let name = self.first.segments[record as usize - 1].object.name();
        format!("{}/objects/{name}", self.first.chain_id).into()
    }

    async fn names(&self, directory: &str) -> BTreeSet<String> {
        let listed = self.store.list(Some(&format!("{}/{directory}", self.chain.id).into()));
        listed
            .map_ok(|found| found.location.filename().unwrap().to_owned())
            .try_collect()
            .await
            .unwrap()
    }

    /// Appends a record, and makes and verifies a backup.
    async fn back_up(&mut self, reread: Reread) -> Result<String, String> {
        let uploader = self.process();
        let id = self.chain.grow(1, 0).backup(&uploader, "prod").await.unwrap().id;
        let verified = verify_with(&self.process(), &id, None, reread, None).await;
        verified.map(|_| id).map_err(|error| error.to_string())
    }

    async fn assert_same_inventory(&self, holes: &[u64]) {
        let sparse = Inventory::open_sparse(&self.process()).await.unwrap().report();
        assert_eq!(sparse, Inventory::open(&self.process()).await.unwrap().report());
        assert_eq!(
            Vec::from_iter(sparse.holes.iter().flat_map(|hole| hole.first..=hole.last)),
            holes
        );
    }
}

#[tokio::test]
async fn loss_within_a_page_fails_at_most_one_backup_and_costs_only_its_record() {
    let healthy = Archive::new().await;
    for lost in 10..16 {
        let mut archive = healthy.fork();
        match lost % 2 {
            0 => archive.store.delete(&archive.path_of(lost)).await.unwrap(),
            _ => drop(archive.store.put(&archive.path_of(lost), "short".into()).await.unwrap()),
        }
        let mut checked = archive.fork();
        checked.assert_same_inventory(&[lost]).await;
        checked.back_up(LISTING_ONLY).await.expect("a known loss is repaired at once");

        archive.back_up(LISTING_ONLY).await.unwrap_err();

        let mut repaired = archive.fork();
        repaired.back_up(LISTING_ONLY).await.unwrap();
        repaired.assert_same_inventory(&[]).await;

        archive.chain.first = 40;
        archive.back_up(LISTING_ONLY).await.unwrap();
        archive.assert_same_inventory(&[lost]).await;
    }
}

#[tokio::test]
async fn reread_finds_an_altered_object_within_a_page() {
    let mut archive = Archive::new().await;
    let zeros = vec![0; archive.first.segments[9].object.stored as usize];
    archive.store.put(&archive.path_of(10), zeros.into()).await.unwrap();
    // Decay changes no time, so the object must not look newer than its manifest.
    for name in archive.names("backups").await {
        let path = format!("{}/backups/{name}", archive.chain.id).into();
        archive.store.copy(&path, &path).await.unwrap();
    }
    archive.back_up(LISTING_ONLY).await.unwrap();
    let all_due = Reread { period: SignedDuration::from_secs(1), limit: None };
    assert!(archive.back_up(all_due).await.unwrap_err().contains(archive.path_of(10).as_ref()));
    archive.assert_same_inventory(&[10]).await;
}

#[tokio::test]
async fn expiry_at_any_record_leaves_exactly_what_the_new_backup_names() {
    let whole = Archive::new().await;
    for expired in &whole.first.segments[8..16] {
        let mut archive = whole.fork();
        let cutoff = Cutoff {
            chain_id: archive.chain.id.to_string(),
            cluster: "prod".into(),
            sequence: expired.last,
            chain_hash: expired.chain_hash.to_string(),
            before_ms: 0,
            max_age_seconds: 1,
        };
        archive.process().cutoffs().store(&cutoff, Vec::new()).await.unwrap();
        archive.assert_same_inventory(&[]).await;
        let id = archive.back_up(LISTING_ONLY).await.unwrap();
        let later = Timestamp::now() + SignedDuration::from_hours(72);
        prune_at(&archive.process(), KEEP_ONE, None, <_>::default(), later).await;

        let manifest = archive.process().backups().manifest(&id).await.unwrap();
        assert_eq!(manifest.first(), expired.last + 1);
        assert_eq!(
            archive.names("objects").await,
            manifest.objects().map(|object| object.name()).collect()
        );
        assert_eq!(archive.names("pages").await.len(), 2 * manifest.pages.len());
        assert_eq!(
            archive.process().manifests().publish(&manifest).await.unwrap(),
            id,
            "the same pages"
        );
    }
}

#[tokio::test]
async fn reader_serves_the_pages_of_a_chain_and_of_its_ancestor() {
    let mut archive = Archive::new().await;
    for is_restored in [false, true] {
        if is_restored {
            archive.chain = archive.chain.restored();
            archive.chain.first = 30;
            archive.back_up(LISTING_ONLY).await.unwrap();
            archive.assert_same_inventory(&[]).await;
        }
        summarize(&archive.process()).await.unwrap();
        let cold = async || Served::start(&archive.process()).await;
        let all = Served::start(&encrypted(&archive.store, &archive.chain))
            .await
            .search("sender=shop")
            .await;
        assert_eq!(all.len(), 38);
        assert_eq!(cold().await.search("sender=shop").await, all);
        assert!(cold().await.search("sender=shop&order=desc").await.iter().rev().eq(&all));
        assert_eq!(
            cold().await.code(&format!("payloads/{}", archive.chain.id)).await,
            "unknown_payload"
        );
        for entry in all.iter().step_by(7) {
            let record = entry.sequence;
            let time = Timestamp::from_millisecond((1_000 + record).cast_signed()).unwrap();
            assert_eq!(
                cold().await.sequences(&format!("since={time}&to={}", record + 1)).await,
                [record, record + 1]
            );
            assert_eq!(cold().await.sequences(&format!("subject=user/{record}")).await, [record]);
            assert_eq!(
                cold().await.get(&format!("entries/{}", entry.id)).await.body,
                format!("event {record}")
            );
        }
    }
}

#[tokio::test]
async fn reader_that_relied_on_a_verification_names_the_hole_that_it_meets() {
    let archive = Archive::new().await;
    archive.store.delete(&archive.path_of(10)).await.unwrap();
    let repository = archive.process();
    assert_eq!(Served::start(&repository).await.code("records/10").await, "history_missing");
    assert!(Served::start(&repository).await.problem().await.contains("records 10 to 10"));
}

#[tokio::test(start_paused = true)]
async fn summarizer_keeps_up_between_its_daily_listings() {
    let (mut archive, mut summarizer) = (Archive::new().await, Summarizer::default());
    let repository = archive.process();
    assert_eq!(summarizer.run(&repository).await.unwrap(), 40);
    let unused = Path::from(format!("{}/summaries/of-nothing", archive.chain.id));
    archive.store.put(&unused, "".into()).await.unwrap();
    for filter in ["1-39-", "1-55-", "1-55-"] {
        (0..7).for_each(|_| _ = archive.chain.grow(1, 0));
        archive.back_up(LISTING_ONLY).await.unwrap();
        assert_eq!(summarizer.run(&repository).await.unwrap(), 8);
        let filters = Vec::from_iter(archive.names("filters").await);
        assert!(matches!(&filters[..], [only] if only.starts_with(filter)), "{filters:?}");
    }
    assert!(summaries(&archive.store, &archive.chain).await.contains(&unused));
    tokio::time::advance(Duration::from_hours(24)).await;
    assert_eq!(summarizer.run(&repository).await.unwrap(), 0);
    assert_eq!(summaries(&archive.store, &archive.chain).await.len(), 64);
}

#[tokio::test(start_paused = true)]
async fn audit_finds_a_loss_within_a_page_before_the_next_listing() {
    let archive = Archive::new().await;
    let (repository, id) = (archive.process(), archive.first.id());
    let sparse = repository.backups().view(&id).await.unwrap();
    let lost = archive.first.segments[9].object.name();
    for after in ["", &lost] {
        repository.objects().check_listed_after(&sparse, after).await.unwrap();
        assert_eq!(repository.backups().view(&id).await.unwrap(), sparse);
    }
    archive.store.delete(&archive.path_of(10)).await.unwrap();
    repository.objects().check_listed(&sparse).await.expect("the listing is reused");
    assert!(
        repository
            .objects()
            .check_listed_after(&sparse, "")
            .await
            .unwrap_err()
            .to_string()
            .contains(&lost)
    );
    repository.objects().check_listed(&sparse).await.unwrap_err();
}

#[tokio::test]
async fn page_with_segments_out_of_order_is_damaged() {
    let archive = Archive::new().await;
    let second = archive.first.pages[0].segments;
    for (index, last) in [(0, 1_000), (second, 1)] {
        let mut forged = archive.first.clone();
        forged.segments[index].last = last;
        let id = archive.process().manifests().publish(&forged).await.unwrap();
        assert!(archive.process().backups().manifest(&id).await.unwrap_err().is_lost());
    }
}

#[tokio::test(start_paused = true)]
async fn verification_relies_on_a_listing_only_until_that_expires() {
    let mut archive = Archive::new().await;
    let (repository, lost) = (archive.process(), archive.path_of(10));
    let mut ids = Vec::new();
    for _ in 0..2 {
        ids.push(
            archive.chain.grow(1, 0).backup(&repository, "prod (continuous)").await.unwrap().id,
        );
    }
    // The uploads have overwritten an object, which ends the listing before them.
    Inventory::open_sparse(&repository).await.unwrap();
    archive.store.delete(&lost).await.unwrap();
    verify_with(&repository, &ids[0], None, LISTING_ONLY, None).await.unwrap();
    // A listing lasts for 86.4 ms per object.
    tokio::time::advance(Duration::from_secs(5)).await;
    let verified = verify_with(&repository, &ids[1], None, LISTING_ONLY, None).await;
    assert!(verified.unwrap_err().is_lost());
}

#[tokio::test(start_paused = true)]
async fn first_and_renewed_listings_show_a_loss_from_the_time_in_which_they_read_the_pages() {
    for is_first in [false, true] {
        let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(38));
        let repository = store.process(chain.raise()).scaled_down();
        let id = chain.verified_backup(&repository, "prod").await;
        let sparse = repository.backups().view(&id).await.unwrap();
        repository.objects().check_listed(&sparse).await.unwrap();
        let lost = store.path_of(&chain, &id, 10).await;
        store.faults().vanishes_with_page = Some(lost);
        tokio::time::advance(Duration::from_secs(5)).await;
        let repository = if is_first { store.process(&chain).scaled_down() } else { repository };
        assert!(repository.objects().check_listed(&sparse).await.unwrap_err().is_lost());
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_tasks_share_one_listing() {
    let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(38));
    let repository = store.process(chain.raise()).scaled_down();
    let id = chain.verified_backup(&repository, "prod").await;
    let sparse = repository.backups().view(&id).await.unwrap();
    let objects = Path::from(format!("{}/objects", chain.id));
    store.faults().slow = store.paths(&chain, "pages").await.pop();
    tokio::time::advance(Duration::from_secs(5)).await;
    store.take_requests(&objects);
    let check = || repository.objects().check_listed(&sparse);
    tokio::try_join!(check(), check()).unwrap();
    assert_eq!(store.take_requests(&objects), 1);
}

#[tokio::test(start_paused = true)]
async fn verification_resumes_in_a_process_that_has_loaded_other_pages() {
    let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(18));
    let (chain_id, key) = (chain.raise().id, BackupKey::read(&"7".repeat(64)).unwrap());
    let process =
        || Repository::new(store.clone(), "bucket", "", chain_id, Some(key.clone())).scaled_down();
    let running = process();
    let mut id = chain.verified_backup(&running, "prod").await;
    running.backups().view(&id).await.unwrap();
    // The running process has listed the bucket before these pages were written, so it loads them.
    for is_base in [true, false] {
        (0..20).for_each(|_| _ = chain.grow(1, 0));
        id = chain.backup(&process(), "prod").await.unwrap().id;
        if is_base {
            verify_with(&process(), &id, None, LISTING_ONLY, None).await.unwrap();
        }
    }
    let replayed = store.path_of(&chain, &id, 45).await;
    let broken = store.path_of(&chain, &id, 55).await;
    store.faults().slow = Some(replayed.clone());
    store.faults().failing.insert(broken);
    assert!(verify_with(&running, &id, None, LISTING_ONLY, None).await.unwrap_err().is_failing());
    store.faults().failing.clear();
    assert_ne!(store.take_requests(&replayed), 0);
    verify_with(&process(), &id, None, LISTING_ONLY, None).await.unwrap();
    assert_eq!(store.take_requests(&replayed), 0);
}

#[tokio::test]
async fn lost_page_fails_only_the_lookups_that_find_nothing_elsewhere() {
    let archive = Archive::new().await;
    summarize(&archive.process()).await.unwrap();
    let entries = Served::start(&archive.process()).await.search("sender=shop&order=asc").await;
    let page = archive.first.pages.iter().find(|page| page.last >= 20).unwrap();
    let reader = Served::start(&archive.process()).await;
    for copy in ["", "copy-"] {
        let path = format!("{}/pages/{copy}{}", archive.chain.id, page.hash);
        archive.store.delete(&path.into()).await.unwrap();
    }
    for _ in 0..2 {
        assert_eq!(reader.get(&format!("entries/{}", entries[0].id)).await.body, "event 1");
    }
    assert_eq!(reader.code(&format!("entries/{}", entries[19].id)).await, "history_missing");
}

#[tokio::test]
async fn damaged_marker_of_an_incomplete_backup_still_makes_the_next_one_list() {
    let mut archive = Archive::new().await;
    archive.store.delete(&archive.path_of(10)).await.unwrap();
    archive.assert_same_inventory(&[10]).await;
    let marker = Path::from(format!("{}/incomplete/newest", archive.chain.id));
    archive.store.put(&marker, "no time".into()).await.unwrap();
    archive.back_up(LISTING_ONLY).await.unwrap();
}

#[tokio::test]
async fn short_restore_names_the_records_after_the_backup_that_has_lost_no_page() {
    for has_increment in [false, true] {
        let mut archive = Archive::new().await;
        for _ in 0..30 {
            archive.chain.grow(1, 0);
        }
        let id = archive.back_up(LISTING_ONLY).await.unwrap();
        if has_increment {
            let nodes = Cluster::of(archive.chain.grow(1, 0));
            nodes.archiver(&archive.process()).round().await.unwrap();
        }
        let pages = archive.process().backups().manifest(&id).await.unwrap().pages;
        let page = pages.iter().find(|page| page.last > 50).unwrap();
        for copy in ["", "copy-"] {
            let path = format!("{}/pages/{copy}{}", archive.chain.id, page.hash);
            archive.store.delete(&path.into()).await.unwrap();
        }

        let request = Request { id: "latest".into(), newest: Some(1), ..Request::default() };
        let outcome = run_preflight(async || Ok(archive.process()), &request, |_| ()).await;
        let missing = outcome.unwrap().contents.unwrap().missing;
        assert!(missing.iter().any(|hole| hole.contains(&page.last)), "{missing:?}");
    }
}

#[tokio::test]
async fn verification_reads_what_its_own_process_has_overwritten_since_its_listing() {
    let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(38));
    let running = store.process(chain.raise()).scaled_down();
    let id = chain.verified_backup(&running, "prod").await;
    Inventory::open_sparse(&running).await.unwrap();
    let segment = running.backups().manifest(&id).await.unwrap().segments[9];
    let (path, content) =
        (store.path_of(&chain, &id, 10).await, running.blobs().get(&segment.object).await);
    // The index of a large archive has times in whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    lose_object(&store.process(&chain), &segment.object.name()).await.unwrap();
    store.faults().bad_write = Some(path);
    running.blobs().write(content.unwrap()).await.unwrap();
    let id = chain.grow(1, 0).backup(&running, "prod").await.unwrap().id;
    assert!(verify_with(&running, &id, None, LISTING_ONLY, None).await.unwrap_err().is_lost());
}

#[tokio::test]
async fn short_restore_names_the_records_behind_a_lost_page_that_no_older_backup_has() {
    let mut archive = Archive::new().await;
    for _ in 0..40 {
        archive.chain.grow(1, 0);
    }
    let id = archive.chain.verified_backup(&archive.process(), "prod").await;
    let pages = archive.process().backups().manifest(&id).await.unwrap().pages;
    let lost = pages.iter().rev().nth(1).unwrap();
    assert!(lost.last > archive.first.sequence);
    let objects: Vec<_> = archive.store.list(None).try_collect().await.unwrap();
    for object in objects.iter().filter(|it| it.location.as_ref().contains(&lost.hash.to_string()))
    {
        archive.store.delete(&object.location).await.unwrap();
    }

    let request = Request { id: "latest".into(), newest: Some(1), ..Request::default() };
    let names_hole = async || {
        let outcome = run_preflight(async || Ok(archive.process()), &request, |_| ()).await;
        let found = outcome.unwrap().contents.unwrap();
        assert_eq!(found.timeline.id, id);
        found.missing.iter().any(|records| records.contains(&lost.last))
    };
    assert!(names_hole().await);
    guards::remove(Some(guards::Guard::PreflightSeeksBehindLostPage));
    assert!(!names_hole().await, "this case needs the guard");
}
