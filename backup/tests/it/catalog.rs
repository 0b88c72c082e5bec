//! The parts of the catalog that the simulator lacks: read-only credentials, several epochs, files,
//! and the commands' own output.

use crate::{
    KEEP_ONE, bucket,
    chain::Chain,
    continuous::{Cluster, restored, started},
    in_memory,
    mock::Mock,
    reader::{Served, chain_of},
    retention::command,
};
use cretoai_backup::anchors::Anchorer;
use cretoai_bucket::{
    BackupError,
    backend::bucket::Bucket,
    commands::{
        delete::delete_backup,
        file::{export, import},
        prune::prune_at,
        restore::{open_view, replay_selection, restore},
        trash::lose_object,
        verify::verify,
    },
    format::point::Point,
    listing::Paging,
    replay::timeline::Retained,
    repository::Repository,
    trust::Trust,
};
use cretoai_types::Sequence;
use cretoai_verify::anchor::Anchor;
use jiff::{SignedDuration, Timestamp};

/// Four objects of one record each, and their paths.
async fn backed_up() -> (Mock, Chain, Repository, Vec<String>) {
    let (mock, chain) = (Mock::start("access-key").await, chain_of(4));
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    let manifest =
        repository.backups().manifest(&chain.verified_backup(&repository, "prod").await).await;
    let names = manifest.unwrap().segments.into_iter().map(|segment| segment.object.name());
    let paths = names.map(|name| format!("some/team a/{}/objects/{name}", chain.id)).collect();
    (mock, chain, repository, paths)
}

fn zero(mock: &Mock, path: &str) {
    mock.state()
        .objects
        .entry(path.into())
        .and_modify(|bytes| *bytes = vec![0; bytes.len()].into());
}

#[tokio::test]
async fn read_only_programs_report_damage_and_restore_after_it() {
    let (mock, chain, repository, paths) = backed_up().await;
    let intact = mock.state().objects[&paths[1]].clone();
    mock.state().is_read_only = true;
    zero(&mock, &paths[1]);
    assert_eq!(Served::start(&repository).await.code("records/2").await, "history_damaged");
    assert!(Served::start(&repository).await.problem().await.contains("records 2 to 2"));
    assert!(command(&mock, &chain, &["check"]).await.unwrap_err().contains("records 2 to 2"));
    assert_eq!(restored(&repository).await, (4, 2));

    mock.state().objects.insert(paths[1].clone(), intact);
    assert!(repository.blobs().recheck_unmarked().await.unwrap());
    assert_eq!(Served::start(&repository).await.problem().await, "");
}

#[tokio::test]
async fn reader_and_restore_take_the_copy_under_the_old_key_for_a_damaged_one() {
    let (mock, mut chain, _, paths) = backed_up().await;
    let keyed = Bucket { encryption_key: Some("7".repeat(64)), ..bucket("chains", &mock.url) };
    let repository = keyed.repository(chain.id).unwrap();
    chain.grow(1, 0).verified_backup(&repository, "prod").await;
    let copy = format!("{}.{}", paths[1], repository.keys().current_id().unwrap());
    let reader = Served::start(&keyed.repository(chain.id).unwrap()).await;
    mock.state().objects.remove(&copy).unwrap();
    reader.get("records/2").await.success().unwrap();
    assert_eq!(restored(&repository).await, (5, 5));
}

#[tokio::test]
async fn encrypted_archive_continues_in_plaintext_only_on_request() {
    let (mock, mut chain) = (Mock::start("access-key").await, chain_of(2));
    let keyless = bucket("chains", &mock.url);
    let keyed = Bucket { encryption_key: Some("7".repeat(64)), ..keyless.clone() };
    chain.verified_backup(&keyed.repository(chain.id).unwrap(), "prod").await;
    let plain = keyless.repository(chain.id).unwrap();
    assert!(matches!(
        chain.grow(1, 0).backup(&plain, "prod").await,
        Err(BackupError::Plaintext(_))
    ));
    let asked = [("CRETO_BACKUP_ALLOW_PLAINTEXT", "true")].into_iter().collect();
    chain.verified_backup(&keyless.repository_with(chain.id, &asked).unwrap(), "prod").await;
    chain.verified_backup(&plain, "prod").await;
}

#[tokio::test]
async fn adopt_adds_ids_only_to_an_archive_that_exists() {
    let (mock, chain, ..) = backed_up().await;
    let id = "0123456789abcdef";
    assert!(command(&mock, &chain, &["adopt", "abc"]).await.unwrap_err().contains("16 hex"));
    command(&mock, &chain, &["adopt", id]).await.unwrap();
    assert!(command(&mock, &chain, &["verify", "latest"]).await.unwrap().contains(id));
    mock.state().objects.clear();
    command(&mock, &chain, &["adopt", id]).await.unwrap_err();
}

#[tokio::test]
async fn restore_point_that_retired_keys_signed_is_refused() {
    let (mut real, mut fork) = (chain_of(1), chain_of(1));
    real.grow(1, 1).grow(1, 1).rotate(2);
    let repository = in_memory(&real);
    let backup = async |chain: &Chain| {
        let id = chain.backup(&repository, "prod").await.unwrap().id;
        let manifest = repository.backups().manifest(&id).await.unwrap();
        delete_backup(&repository, &id).await.unwrap();
        manifest
    };
    let (forged, mut manifest) = (backup(fork.grow(1, 2)).await, backup(&real).await);
    manifest.segments[1] = forged.segments[1];
    let id = repository.manifests().publish(&manifest).await.unwrap();
    let pinned = repository.with_trust(Trust { pin: Some(real.pin()), confirmed: None });
    let to_fork = || restore(&pinned, &id, None, Some(Point::Sequence(2)), Vec::new());
    assert!(matches!(to_fork().await, Err(BackupError::Refused { .. })));
    lose_object(&pinned, &manifest.segments[2].object.name()).await.unwrap();
    assert!(matches!(to_fork().await, Err(BackupError::Missing(_))));
}

#[tokio::test]
async fn manifest_has_pages_from_protocol_3_on_and_keeps_its_id_through_a_file() {
    let mut chain = chain_of(24);
    let repository = in_memory(&chain).scaled_down();
    let old = repository
        .backups()
        .manifest(&chain.verified_backup(&repository, "prod").await)
        .await
        .unwrap();
    assert_eq!((old.version, old.pages.len()), (2, 0));

    let id = chain.raise().verified_backup(&repository, "prod").await;
    let new = repository.backups().manifest(&id).await.unwrap();
    assert_eq!((new.version, new.id()), (3, id.clone()));
    assert!(!new.pages.is_empty() && new.segments.starts_with(&old.segments));

    let directory = tempfile::tempdir().unwrap();
    let (file, other) = (directory.path().join("backup.tar.zst"), in_memory(&chain).scaled_down());
    export(&repository, &id, &file).await.unwrap();
    assert_eq!(import(&other, &file).await.unwrap(), id);
    assert_eq!(verify(&other, &id, None).await.unwrap().payloads, 26);
}

#[tokio::test]
async fn check_names_the_last_increment_if_only_an_anchor_shows_it() {
    let (mock, mut chain, repository, _) = backed_up().await;
    Cluster::of(chain.grow(1, 0)).archiver(&repository).round().await.unwrap();
    let anchorer = Anchorer::new(repository, &[7; 32], &[], None).unwrap();
    anchorer.open(&[chain.id]).await.unwrap();
    anchorer.anchor(Anchor::new(chain.id, Sequence(5), chain.hash, 1), 1).await.unwrap();
    command(&mock, &chain, &["check"]).await.unwrap();
    mock.state().objects.retain(|path, _| !path.contains("/continuous/"));
    let error = command(&mock, &chain, &["check"]).await.unwrap_err();
    assert!(error.contains("between sequences 4 and 6; run `cretoai-backup repair`"), "{error}");
}

#[tokio::test]
async fn period_after_a_lost_increment_is_extracted_and_one_across_it_is_refused() {
    let (mock, mut chain, repository, _) = backed_up().await;
    let nodes = Cluster::of(&chain);
    let archiver = nodes.archiver(&repository);
    for _ in 0..2 {
        nodes.serve(chain.grow(3, 0));
        archiver.round().await.unwrap();
    }
    let lost = mock.state().objects.keys().filter(|it| it.contains("/continuous/")).min().cloned();
    mock.state().objects.remove(&lost.unwrap());
    let directory = tempfile::tempdir().unwrap();
    let file = format!("--file={}/audit.extract", directory.path().display());
    let since = async |record: u64| {
        let time = Timestamp::from_millisecond((chain.start_ms + record).cast_signed()).unwrap();
        let since = format!("--since={time}");
        command(&mock, &chain, &["extract", "--topic=audit", &file, &since]).await
    };
    for record in [3, 6, 8] {
        assert!(since(record).await.unwrap_err().contains("records 5 to 7"));
    }
    since(9).await.unwrap();
}

#[tokio::test]
async fn restore_falls_back_to_an_older_backup_if_no_object_has_a_checkpoint() {
    let mut chain = Chain::raised();
    let repository = in_memory(&chain);
    chain.grow(2, 0).drop_certificate().verified_backup(&repository, "prod").await;
    let newest = chain.grow(2, 0).verified_backup(&repository, "prod").await;
    let lost = repository.backups().manifest(&newest).await.unwrap().segments.pop().unwrap();
    lose_object(&repository, &lost.object.name()).await.unwrap();
    let to = |point| restore(&repository, "latest", None, point, Vec::new());
    let refused = to(None).await;
    assert!(matches!(refused, Err(BackupError::Unreadable { sequence: 2, .. })), "{refused:?}");
    assert_eq!(to(Some(Point::Sequence(2))).await.unwrap().payloads, 2);
}

#[tokio::test]
async fn prune_without_the_key_keeps_the_certificates_of_the_records_that_it_keeps() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::new());
    let keyless = bucket("chains", &mock.url);
    let keyed = Bucket { encryption_key: Some("7".repeat(64)), ..keyless.clone() };
    let repository = keyed.repository(chain.id).unwrap();
    let old = chain.grow(1, 0).verified_backup(&repository, "prod").await;
    let old = repository.backups().manifest(&old).await.unwrap();
    chain.grow(1, 0).verified_backup(&repository, "prod").await;
    let later = Timestamp::now() + SignedDuration::from_hours(72);
    prune_at(&keyless.repository(chain.id).unwrap(), KEEP_ONE, None, <_>::default(), later).await;
    assert_eq!(repository.backups().list().await.unwrap().len(), 1);
    for object in old.objects() {
        repository.blobs().get(object).await.unwrap();
    }
}

#[tokio::test]
async fn increments_stand_in_for_the_start_of_a_lost_object() {
    let repository = in_memory(&Chain::new());
    let (mut chain, nodes, archiver) = started(&repository).await;
    nodes.serve(chain.grow(2, 0));
    archiver.round().await.unwrap();
    let newest = chain.drop_certificate().grow(2, 0).verified_backup(&repository, "prod").await;
    let lost = repository.backups().manifest(&newest).await.unwrap().segments.pop().unwrap();
    lose_object(&repository, &lost.object.name()).await.unwrap();
    let problem = Served::start(&repository).await.problem().await;
    assert!(problem.contains("records 5 to 6"), "{problem}");
}

#[tokio::test]
async fn latest_names_a_damaged_increment_although_another_backup_stands_in() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.grow(4, 0).first = 3;
    chain.verified_backup(&repository, "prod").await;
    chain.first = 1;
    let whole = chain.verified_backup(&repository, "prod").await;
    Cluster::of(chain.grow(1, 0)).archiver(&repository).round().await.unwrap();
    let increment = mock.state().objects.keys().find(|path| path.contains("/continuous/")).cloned();
    zero(&mock, &increment.unwrap());
    let lost = repository.backups().manifest(&whole).await.unwrap().segments[0];
    lose_object(&repository, &lost.object.name()).await.unwrap();

    let to = |point| restore(&repository, "latest", None, point, Vec::new());
    let refused = to(None).await;
    assert!(matches!(refused, Err(BackupError::Gap { sequence: 4, .. })), "{refused:?}");
    assert_eq!(to(Some(Point::Sequence(4))).await.unwrap().first, Some(3));
}

#[tokio::test]
async fn lazy_restore_equals_an_eager_one_and_needs_only_its_own_pages() {
    let (mock, mut chain) = (Mock::start("access-key").await, Chain::raised());
    chain.raise();
    for _ in 0..40 {
        chain.grow(2, 0);
    }
    let process = || bucket("chains", &mock.url).repository(chain.id).unwrap().scaled_down();
    let repository = &process();
    let id = chain.verified_backup(repository, "prod").await;
    let eager = open_view(repository, &id, None, Paging::Eager).await.unwrap();
    let lazy = open_view(repository, &id, None, Paging::Lazy).await.unwrap();
    assert_eq!(lazy.manifest.summary(), eager.manifest.summary());

    let time =
        |record: u64| Timestamp::from_millisecond((chain.start_ms + record).cast_signed()).unwrap();
    let by_size = Retained { max_age: None, max_size: Some(eager.manifest.restore_size() / 8) };
    let by_age = Retained { max_age: Some(SignedDuration::from_millis(9)), max_size: None };
    for record in (0..=84).step_by(7) {
        for (point, retained) in
            [(Point::Sequence(record), by_age), (Point::Time(time(record)), by_size)]
        {
            let from = async |timeline| {
                let restored = replay_selection(repository, timeline, Some(point), retained);
                restored.await.map_err(|error| error.to_string())
            };
            assert_eq!(from(lazy.clone()).await, from(eager.clone()).await, "{point}");
        }
    }

    let needed = repository.backups().manifest(&id).await.unwrap().pages[1];
    mock.state()
        .objects
        .retain(|path, _| !path.contains("/pages/") || path.ends_with(&needed.hash.to_string()));
    let (point, newest) =
        (Some(Point::Sequence(needed.last)), Retained { max_age: None, max_size: Some(1) });
    let repository = &process();
    let lazy = open_view(repository, "latest", None, Paging::Lazy).await.unwrap();
    let restored = replay_selection(repository, lazy, point, newest).await.unwrap();
    assert_eq!((restored.first, restored.sequence), (Some(needed.last - 1), needed.last));
    assert!(restore(repository, &id, None, point, Vec::new()).await.unwrap_err().is_lost());
}

#[tokio::test]
async fn backup_that_stands_in_for_the_end_does_not_shorten_the_start() {
    for cluster in ["prod", "renamed"] {
        let mut chain = Chain::raised();
        let repository = in_memory(&chain);
        chain.grow(2, 0).grow(2, 0).grow(1, 0).drop_certificate().first = 3;
        chain.verified_backup(&repository, cluster).await;
        chain.grow(1, 0).first = 1;
        let whole = chain.verified_backup(&repository, "prod").await;
        let lost = repository.backups().manifest(&whole).await.unwrap().segments.pop().unwrap();
        lose_object(&repository, &lost.object.name()).await.unwrap();
        let restored = restore(&repository, "latest", None, Some(Point::Sequence(5)), Vec::new())
            .await
            .unwrap();
        assert_eq!(
            (restored.first, restored.sequence, restored.payloads),
            (None, 5, 5),
            "{cluster}"
        );
    }
}
