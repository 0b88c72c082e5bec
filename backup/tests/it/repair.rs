//! `repair`, and what `check` and `copy` tell before somebody gives up a key or a destination.

use crate::{
    bucket,
    chain::Chain,
    continuous::{Cluster, restored},
    faulty_store::FaultyStore,
    in_memory,
    mock::Mock,
    reader::chain_of,
    retention::command,
};
use cretoai_backup::{
    anchors::Anchorer,
    jobs::{self, Verification, audit, check},
    repair::{DecisionCode, Options, Repaired, StepCode, repair},
};
use cretoai_bucket::{
    BackupError,
    backend::bucket::Bucket,
    commands::{copy::copy, delete::delete_backup, trash::lose_object, verify::verify},
    format::key::BackupKey,
    inventory::{Inventory, accept_loss},
    repository::Repository,
};
use cretoai_types::Sequence;
use cretoai_verify::anchor::Anchor;
use object_store::{ObjectStoreExt, memory::InMemory, path::Path};
use serde_json::{Value, json};
use std::sync::Arc;

async fn repaired(repository: &Repository, chain: &Chain, is_dry_run: bool) -> Repaired {
    repair(repository, chain.id, Options::new(None, is_dry_run)).await.unwrap()
}

fn codes(repaired: &Repaired) -> (Vec<StepCode>, Vec<DecisionCode>) {
    assert!(repaired.steps.iter().all(|step| step.error.is_none()), "{repaired:?}");
    let steps = repaired.steps.iter().map(|step| step.code);
    (steps.collect(), repaired.decisions.iter().map(|decision| decision.code).collect())
}

#[tokio::test]
async fn check_rewrites_damaged_copies_and_repair_also_missing_ones() {
    let (mock, chain) = (Mock::start("access-key").await, chain_of(2));
    let repository = bucket("chains", &mock.url).repository(chain.id).unwrap();
    chain.verified_backup(&repository, "prod").await;
    let intact = mock.state().objects.clone();
    let is_second = |path: &str| path.contains("/catalog/") || path.contains("/replicas/");
    for (_, bytes) in mock.state().objects.iter_mut().filter(|(path, _)| is_second(path)) {
        *bytes = vec![0; bytes.len()].into();
    }
    let bad_copies = async || {
        let report: Value =
            serde_json::from_str(&command(&mock, &chain, &["check"]).await?).unwrap();
        let copies = report["badCopies"].as_array().into_iter().flatten();
        Ok::<_, String>(Vec::from_iter(copies.map(|copy| json!([copy["fault"], copy["repaired"]]))))
    };
    mock.state().is_read_only = true;
    bad_copies().await.unwrap_err();
    mock.state().is_read_only = false;
    assert_eq!(bad_copies().await.unwrap(), vec![json!(["damaged", true]); 2]);
    assert_eq!(mock.state().objects, intact);

    mock.state().objects.retain(|path, _| !is_second(path));
    command(&mock, &chain, &["repair", "--dry-run"]).await.unwrap();
    assert_eq!(bad_copies().await.unwrap(), vec![json!(["missing", false]); 2]);
    command(&mock, &chain, &["repair"]).await.unwrap();
    assert!(intact.iter().all(|(path, bytes)| mock.state().objects.get(path) == Some(bytes)));
}

#[tokio::test]
async fn page_that_has_lost_both_copies_is_named_and_rebuilt() {
    let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(22));
    chain.raise();
    let process = || store.process(&chain).scaled_down();
    let id = chain.verified_backup(&process(), "prod").await;
    let page = process().backups().manifest(&id).await.unwrap().pages[0].hash.to_string();
    for path in store.paths(&chain, "pages").await {
        if path.as_ref().ends_with(&page) {
            store.delete(&path).await.unwrap();
        }
    }
    let error = Inventory::open(&process()).await.err().unwrap().to_string();
    assert!(error.contains(&page), "{error}");

    assert_eq!(codes(&repaired(&process(), &chain, true).await).0, [StepCode::Rebuild]);
    assert!(Inventory::open(&process()).await.is_err());
    let result = repaired(&process(), &chain, false).await;
    assert_eq!((codes(&result).0, result.problems), (vec![StepCode::Rebuild], vec![]));
    assert_eq!(restored(&process()).await, (24, 24));
    let backups = process().backups().list().await.unwrap();
    assert!(
        backups
            .iter()
            .flat_map(|backup| &backup.manifest)
            .all(|own| own.cluster.starts_with("prod"))
    );
}

#[tokio::test]
async fn rebuild_without_any_trace_of_a_start_owes_the_whole_ledger() {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(4));
    let id = chain.verified_backup(&store.process(&chain), "prod").await;
    let mut lost = vec![store.path_of(&chain, &id, 2).await];
    for directory in ["backups", "catalog", "verified", "inventory"] {
        lost.extend(store.paths(&chain, directory).await);
    }
    for path in lost {
        store.delete(&path).await.unwrap();
    }
    let result = repaired(&store.process(&chain), &chain, false).await;
    assert_eq!(codes(&result).1, [DecisionCode::AcceptLoss]);
    assert!(result.decisions[0].command.ends_with("-2"), "{:?}", result.decisions);
}

/// As [`with_increments`], and a backup up to record 6 has left only its objects. Returns the path
/// of the one with that record.
async fn with_orphan() -> (Arc<FaultyStore>, Chain, Path) {
    let (store, mut chain, _) = with_increments().await;
    let source = store.process(&chain);
    let id = chain.grow(1, 0).verified_backup(&source, "prod").await;
    let orphan = store.path_of(&chain, &id, 6).await;
    for directory in ["backups", "catalog", "verified"] {
        for path in store.paths(&chain, directory).await {
            if path.as_ref().contains(&id) {
                store.delete(&path).await.unwrap();
            }
        }
    }
    (store, chain, orphan)
}

#[tokio::test]
async fn copy_takes_the_records_of_a_backup_that_has_left_no_manifest() {
    let (store, chain, _) = with_orphan().await;
    let destination = in_memory(&chain);
    jobs::copy(&store.process(&chain), &destination).await.unwrap();
    assert_eq!(restored(&destination).await, (5, 5));
    cretoai_bucket::commands::repair::rebuild::rebuild(&destination, chain.id, None).await.unwrap();
    assert_eq!(restored(&destination).await, (6, 6));
}

#[tokio::test(start_paused = true)]
async fn copy_fails_if_an_orphan_that_it_has_found_does_not_arrive() {
    let (store, chain, orphan) = with_orphan().await;
    let target = Arc::<FaultyStore>::default();
    // The copy has found the orphan when it spends a minute on the target's version.
    target.put(&orphan, "truncated".into()).await.unwrap();
    target.faults().slow = Some(orphan.clone());
    let (source, destination) = (store.process(&chain), target.process(&chain));
    let failure = async {
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        store.faults().failing.insert(orphan.clone());
    };
    let (copied, ()) = tokio::join!(copy(&source, &destination), failure);
    assert!(copied.unwrap_err().is_failing());
}

#[tokio::test]
async fn copy_reads_the_objects_of_a_damaged_backup_once() {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(4));
    let id = chain.verified_backup(&store.process(&chain), "prod").await;
    let (lost, intact) = (store.path_of(&chain, &id, 2).await, store.path_of(&chain, &id, 3).await);
    store.delete(&lost).await.unwrap();
    verify(&store.process(&chain), &id, None).await.unwrap_err();
    store.faults().requests.clear();
    copy(&store.process(&chain), &in_memory(&chain)).await.unwrap();
    assert_eq!(store.take_requests(&intact), 1);
}

#[tokio::test]
async fn lost_object_is_left_to_a_person_and_its_backup_is_verified_once_it_returns() {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(4));
    let id = chain.verified_backup(&store.process(&chain), "prod").await;
    assert_eq!(repaired(&store.process(&chain), &chain, false).await, Repaired::default());
    let (path, aside) = (store.path_of(&chain, &id, 2).await, "aside".into());
    store.rename(&path, &aside).await.unwrap();
    verify(&store.process(&chain), &id, None).await.unwrap_err();

    let result = repaired(&store.process(&chain), &chain, false).await;
    assert_eq!(codes(&result), (vec![], vec![DecisionCode::AcceptLoss]));
    assert_eq!(result.decisions[0].command, "cretoai-backup accept-loss 2-2");
    store.rename(&aside, &path).await.unwrap();
    let result = repaired(&store.process(&chain), &chain, false).await;
    assert_eq!(codes(&result), (vec![StepCode::Verify], vec![]));
    assert!(store.process(&chain).backups().list().await.unwrap()[0].verified);
}

/// A backup with records 1 and 2, and the paths of an increment for each of 3, 4 and 5.
async fn with_increments() -> (Arc<FaultyStore>, Chain, Vec<Path>) {
    let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(2));
    let repository = store.process(&chain);
    chain.verified_backup(&repository, "prod").await;
    Cluster::of(chain.grow(1, 0).grow(1, 0).grow(1, 0))
        .archiver(&repository)
        .round()
        .await
        .unwrap();
    let increments = store.paths(&chain, "continuous").await;
    (store, chain, increments)
}

#[tokio::test]
async fn loss_of_an_increment_is_a_decision_whose_acceptance_ends_if_it_returns() {
    let (store, chain, increments) = with_increments().await;
    let commands = async || {
        let result = repaired(&store.process(&chain), &chain, false).await;
        assert_eq!(result.problems.is_empty(), result.decisions.is_empty(), "{result:?}");
        Vec::from_iter(result.decisions.into_iter().map(|decision| decision.command))
    };
    for (record, is_deleted) in [(3, false), (4, true), (5, false)] {
        let path = &increments[record as usize - 3];
        let intact = store.get(path).await.unwrap().bytes().await.unwrap();
        let damage = async || match is_deleted {
            true => store.delete(path).await.unwrap(),
            false => drop(store.put(path, "damaged".into()).await.unwrap()),
        };
        let accept = [format!("cretoai-backup accept-loss {record}-{record}")];
        damage().await;
        assert_eq!(commands().await, accept);
        accept_loss(&store.process(&chain), record..=record + 1).await.unwrap_err();
        accept_loss(&store.process(&chain), record..=record).await.unwrap();
        assert!(commands().await.is_empty());
        copy(&store.process(&chain), &in_memory(&chain)).await.unwrap();

        store.put(path, intact.clone().into()).await.unwrap();
        assert!(commands().await.is_empty());
        damage().await;
        assert_eq!(commands().await, accept, "the second loss was not accepted");
        store.put(path, intact.into()).await.unwrap();
    }
}

#[tokio::test]
async fn deleted_last_increment_is_a_decision_if_it_was_anchored() {
    let (store, chain, increments) = with_increments().await;
    let anchorer = Anchorer::new(store.process(&chain), &[7; 32], &[], None).unwrap();
    anchorer.open(&[chain.id]).await.unwrap();
    anchorer.anchor(Anchor::new(chain.id, Sequence(5), chain.hash, 0), 0).await.unwrap();
    let commands = async || {
        let result = repaired(&store.process(&chain), &chain, false).await;
        assert_eq!(result.problems.is_empty(), result.decisions.is_empty(), "{result:?}");
        Vec::from_iter(result.decisions.into_iter().map(|decision| decision.command))
    };
    assert!(commands().await.is_empty());
    store.delete(&increments[2]).await.unwrap();
    assert_eq!(commands().await, ["cretoai-backup accept-loss 5-5"]);
    jobs::accept_loss(&store.process(&chain), 5..=6).await.unwrap_err();
    jobs::accept_loss(&store.process(&chain), 5..=5).await.unwrap();
    assert!(commands().await.is_empty());
}

#[tokio::test]
async fn copy_that_lacks_an_increment_fails_and_check_shows_where_it_ends() {
    let (store, chain, increments) = with_increments().await;
    let archived_to = async |it: &Repository| audit(it, false, None).await.unwrap().archived_to;
    let (source, empty, ahead) = (store.process(&chain), in_memory(&chain), in_memory(&chain));
    assert_eq!(archived_to(&source).await, 5);
    // This destination has a backup that ends among the source's increments.
    chain_of(2).grow(1, 0).verified_backup(&ahead, "prod").await;
    store.faults().failing.insert(increments[2].clone());
    for destination in [&empty, &ahead] {
        jobs::copy(&source, destination).await.unwrap_err();
        assert_eq!(archived_to(destination).await, 4);
    }
}

#[tokio::test(start_paused = true)]
async fn copy_fails_although_the_increment_that_it_left_out_is_readable_again() {
    let (store, chain, increments) = with_increments().await;
    let (source, target) = (store.process(&chain), Arc::<FaultyStore>::default());
    store.faults().failing.insert(increments[2].clone());
    // The manifest arrives after the increments, and the source is checked after that.
    target.faults().slow_listing = Some(format!("{}/backups", chain.id).into());
    let recovery = async {
        while target.paths(&chain, "verified").await.is_empty() {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        store.faults().failing.clear();
    };
    let destination = target.process(&chain);
    let (first, ()) = tokio::join!(jobs::copy(&source, &destination), recovery);
    first.unwrap_err();
    jobs::copy(&source, &destination).await.unwrap();
    assert_eq!(audit(&destination, false, None).await.unwrap().archived_to, 5);
}

#[tokio::test]
async fn backup_that_has_lost_its_certificates_is_left_to_a_person() {
    let (store, mut chain) = (Arc::<FaultyStore>::default(), chain_of(2));
    let repository = store.process(&chain);
    chain.verified_backup(&repository, "prod").await;
    let id = chain.grow(1, 0).verified_backup(&repository, "prod").await;
    let name = repository.backups().manifest(&id).await.unwrap().lineage.name();
    for directory in ["objects", "replicas"] {
        store.delete(&format!("{}/{directory}/{name}", chain.id).into()).await.unwrap();
    }
    let result = repaired(&store.process(&chain), &chain, false).await;
    assert_eq!(result.decisions[0].command, format!("cretoai-backup delete {id}"));
    delete_backup(&repository, &id).await.unwrap();
    assert_eq!(repaired(&store.process(&chain), &chain, false).await.problems, [""; 0]);
    assert_eq!(restored(&store.process(&chain)).await, (3, 3));
}

#[tokio::test]
async fn copy_refuses_a_directory_that_shares_its_objects_with_the_source() {
    let (chain, root) = (chain_of(1), tempfile::tempdir().unwrap());
    let [from, to] = ["from", "to"].map(|name| root.path().join(name));
    let open = |path: &std::path::Path| {
        std::fs::create_dir_all(path.join(chain.id.to_string())).unwrap();
        let (name, prefix) = (format!("file://{}", path.display()), String::new());
        let directory = Bucket { endpoint: None, prefix, ..bucket(&name, "") };
        directory.repository(chain.id).unwrap()
    };
    let (source, destination) = (open(&from), open(&to));
    chain.verified_backup(&source, "prod").await;
    let objects = format!("{}/objects", chain.id);
    std::os::unix::fs::symlink(from.join(&objects), to.join(&objects)).unwrap();
    assert!(matches!(copy(&source, &destination).await, Err(BackupError::Settings(_))));
    std::fs::remove_file(to.join(&objects)).unwrap();
    copy(&source, &destination).await.unwrap();
}

#[tokio::test]
async fn repair_does_not_bring_back_a_fork_that_was_deleted() {
    let (mut real, mut fork) = (chain_of(2), chain_of(2));
    let repository = in_memory(&real);
    let id = fork.grow(3, 9).backup(&repository, "prod").await.unwrap().id;
    delete_backup(&repository, &id).await.unwrap();
    let id = real.grow(1, 1).verified_backup(&repository, "prod").await;
    repaired(&repository, &real, false).await;
    assert_eq!(crate::ids(&repository).await, [id]);
}

#[tokio::test]
async fn check_and_verify_list_the_old_key_that_records_before_a_hole_need() {
    let (store, mut chain) = (Arc::new(InMemory::new()), chain_of(4));
    let key = |byte: &str| BackupKey::read(&byte.repeat(32)).unwrap();
    let open =
        |byte| Repository::new(store.clone(), "bucket", "", Chain::new().id, Some(key(byte)));
    let (old, new) = (open("11"), open("22").with_old_keys(vec![key("11")]));
    let first = old.backups().manifest(&chain.verified_backup(&old, "prod").await).await.unwrap();
    lose_object(&old, &first.segments[1].object.name()).await.unwrap();
    accept_loss(&old, 2..=2).await.unwrap();
    chain.grow(1, 0).first = 4;
    let id = chain.backup(&new, "prod").await.unwrap().id;

    let no_nodes = || Ok(None::<Cluster>);
    let verified = jobs::verify(&new, &id, Verification::default(), no_nodes).await.unwrap();
    assert_eq!(verified["neededKeys"], json!([old.keys().current_id(), new.keys().current_id()]));
    let needed = repaired(&new, &chain, true).await.needed_keys;
    assert_eq!(Vec::from_iter(needed.iter().map(|key| key.first..=key.last)), [1..=1, 3..=5]);
    let without = repaired(&open("22"), &chain, false).await;
    assert!(codes(&without).1.contains(&DecisionCode::AddKey), "{without:?}");
}

#[tokio::test]
async fn copy_refuses_its_own_destination_under_another_name() {
    let (store, chain) = (Arc::<FaultyStore>::default(), chain_of(2));
    let (to, alias) =
        (store.process(&chain), Repository::new(store.clone(), "alias", "", chain.id, None));
    chain.verified_backup(&to, "prod").await;
    assert!(matches!(copy(&alias, &to).await, Err(BackupError::Settings(_))));
    assert_eq!(store.paths(&chain, "probes").await, []);

    let twin = Repository::new(Arc::new(store.intact.fork()), "bucket", "", chain.id, None);
    copy(&twin, &to).await.expect("a copy that another tool has made is another place");
}

#[tokio::test]
async fn copy_succeeds_if_the_destination_has_the_records_that_the_source_lacks() {
    let mut chain = chain_of(4);
    let (disk, mount_point) = (in_memory(&chain), in_memory(&chain));
    chain.verified_backup(&disk, "prod").await;
    chain.grow(2, 0).first = 4;
    mount_point.markers().require_whole_ledger().await.unwrap();
    let id = chain.verified_backup(&mount_point, "prod").await;
    let manifest = mount_point.backups().manifest(&id).await.unwrap();
    let awaited =
        mount_point.identity().for_watermark(&manifest.to_view(), false).await.unwrap().ids;
    jobs::copy(&mount_point, &in_memory(&chain)).await.unwrap_err();

    jobs::copy(&mount_point, &disk).await.unwrap();
    assert!(
        disk.identity()
            .for_watermark(&manifest.to_view(), false)
            .await
            .unwrap()
            .ids
            .is_superset(&awaited)
    );
    assert!(check(&disk, false).await.unwrap().problems.is_empty());
}
