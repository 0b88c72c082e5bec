//! The trash and the flags that delete, through the program and on a directory.

use crate::{
    bucket,
    chain::Chain,
    continuous::{Cluster, started},
    ids,
    reader::chain_of,
    run,
};
use cretoai_bucket::{
    backend::bucket::Bucket,
    commands::{
        create::{Subject, create},
        restore::{Request, run_preflight},
        trash::request_removal,
        verify::verify,
    },
    format::key::BackupKey,
    repository::Repository,
};
use cretoai_control::archiver::Cutoff;
use cretoai_trash::EmptyNow;
use cretoai_types::Hash;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::Duration,
};
use tempfile::TempDir;

const MINUTE: Duration = Duration::from_mins(1);
pub const DAY: Duration = Duration::from_hours(24);

pub struct Disk {
    root: TempDir,
    pub chain_id: Hash,
    /// The key ring. The first key encrypts.
    pub keys: Vec<String>,
    pub delay: &'static str,
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else {
        return Vec::from_iter(path.exists().then(|| path.to_owned()));
    };
    let mut files = Vec::from_iter(entries.flat_map(|entry| files_below(&entry.unwrap().path())));
    files.sort();
    files
}

impl Disk {
    pub fn new(chain: &Chain) -> Self {
        let keys = vec!["a".repeat(64), "b".repeat(64)];
        Self { root: tempfile::tempdir().unwrap(), chain_id: chain.id, keys, delay: "" }
    }

    pub fn url(&self) -> String {
        format!("file://{}", self.root.path().display())
    }

    pub fn open(&self) -> Repository {
        let (prefix, encryption_key) = (String::new(), Some(self.keys[0].clone()));
        let bucket = Bucket { endpoint: None, prefix, encryption_key, ..bucket(&self.url(), "") };
        let old_keys = self.keys[1..].iter().map(|key| BackupKey::read(key).unwrap());
        bucket.repository(self.chain_id).unwrap().with_old_keys(old_keys.collect())
    }

    pub async fn back_up(&self, chain: &Chain) -> String {
        chain.verified_backup(&self.open(), "prod").await
    }

    pub async fn attempt(&self, line: &str) -> Result<Value, String> {
        let variables = [
            ("CRETO_BACKUP_BUCKET", &*self.url()),
            ("CRETO_CHAIN_ID", &self.chain_id.to_string()),
            ("CRETO_BACKUP_KEY", &self.keys[0]),
            ("CRETO_BACKUP_OLD_KEYS", &self.keys[1..].join(",")),
            ("CRETO_TRASH_DELAY", self.delay),
        ];
        Ok(serde_json::from_str(&run(&Vec::from_iter(line.split(' ')), &variables).await?).unwrap())
    }

    pub async fn run(&self, line: &str) -> Value {
        self.attempt(line).await.unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Runs a `prune`, and returns the entries that it has kept in the trash.
    pub async fn kept(&self, line: &str) -> Vec<Value> {
        self.run(line).await["trash"]["kept"].as_array().unwrap().clone()
    }

    pub fn files(&self, directory: &str) -> Vec<PathBuf> {
        files_below(&self.root.path().join(self.chain_id.to_string()).join(directory))
    }

    pub fn age(&self, time: Duration) {
        for path in files_below(self.root.path()) {
            let file = File::open(path).unwrap();
            file.set_modified(file.metadata().unwrap().modified().unwrap() - time).unwrap();
        }
    }

    pub async fn assert_whole(&self, first: u64, last: u64) {
        let report = self.run("check").await;
        assert_eq!(
            json!([report["first"], report["archivedTo"], report["holes"]]),
            json!([first, last, []])
        );
    }

    /// Removes all objects of these directories, as a caller with a bug would.
    async fn remove_all(&self, directories: &[&str]) {
        for file in directories.iter().flat_map(|directory| self.files(directory)) {
            let path = file.strip_prefix(self.root.path()).unwrap().to_str().unwrap();
            request_removal(&self.open(), &path.into()).await.unwrap();
        }
    }

    /// Stores a cutoff after the record `sequence`, and prunes up to there.
    pub async fn expire(&self, chain: &Chain, sequence: u64) {
        let manifest = self.open().backups().manifest(&self.back_up(chain).await).await.unwrap();
        let last = manifest.segments.iter().find(|segment| segment.last == sequence).unwrap();
        let cutoff = Cutoff {
            chain_id: chain.id.to_string(),
            cluster: "prod".into(),
            sequence,
            chain_hash: last.chain_hash.to_string(),
            before_ms: chain.start_ms + sequence + 2,
            max_age_seconds: 1,
        };
        self.open().cutoffs().store(&cutoff, Vec::new()).await.unwrap();
        self.back_up(chain).await;
        self.age(2 * DAY);
        self.run("prune --keep=1").await;
    }
}

#[tokio::test]
async fn late_deletes_around_a_reverted_key_change_lose_nothing() {
    let chain = chain_of(3);
    let mut disk = Disk::new(&chain);
    disk.back_up(&chain).await;
    let under_a = Vec::from_iter(
        disk.files("objects").into_iter().map(|path| (fs::read(&path).unwrap(), path)),
    );
    for is_reverted in [false, true] {
        disk.keys.reverse();
        disk.back_up(&chain).await;
        disk.age(2 * DAY);
        disk.run("prune --keep=1").await;
        // The deletes of the first prune arrive only after the second one.
        for (bytes, path) in &under_a {
            assert_eq!(path.exists(), is_reverted);
            if is_reverted { fs::remove_file(path) } else { fs::write(path, bytes) }.unwrap();
        }
    }
    assert!(disk.files("objects").is_empty());
    disk.attempt("check").await.unwrap_err();
    assert_eq!(disk.run("repair").await["steps"][0]["code"], "takeBack");
    disk.assert_whole(1, 3).await;
}

#[tokio::test]
async fn restore_and_copy_read_the_trash_and_the_archiver_takes_it_back() {
    let mut chain = chain_of(3);
    let (disk, copy) = (Disk::new(&chain), Disk::new(&chain));
    disk.back_up(&chain).await;
    disk.remove_all(&["objects", "replicas", "backups", "catalog", "verified"]).await;
    let (entries, request) =
        (disk.files("trash"), Request { id: "latest".into(), ..Request::default() });
    let outcome = run_preflight(async || Ok(disk.open()), &request, |_| ()).await.unwrap();
    let restored = outcome.approved().unwrap().1.deliver(&[]).await.unwrap().restored;
    assert_eq!((restored.first, restored.payloads, disk.files("objects").len()), (None, 3, 0));
    copy.run(&format!("copy --from-bucket={}", disk.url())).await;
    copy.assert_whole(1, 3).await;
    chain.first = 3;
    assert!(Cluster::of(&chain).archiver(&disk.open()).round().await.unwrap());
    disk.assert_whole(1, 3).await;
    assert_eq!(disk.files("trash"), entries);
}

#[tokio::test]
async fn trash_is_emptied_after_its_delay_and_not_before() {
    for (setting, delay) in [("", 7 * DAY), ("3d", 3 * DAY), ("3h", DAY)] {
        let mut chain = chain_of(2);
        let mut disk = Disk { delay: setting, ..Disk::new(&chain) };
        disk.back_up(&chain).await;
        disk.keys.reverse();
        disk.back_up(chain.grow(1, 0)).await;
        disk.age(2 * DAY);
        assert_eq!(disk.run("prune --keep=1").await["objects"], 3);
        for (time, left) in [(delay - 10 * MINUTE, 6), (11 * MINUTE, 0)] {
            disk.age(time);
            disk.run("prune").await;
            assert_eq!(disk.files("trash").len(), left);
        }
        for invalid in ["7", "0s", "-1d"] {
            disk.delay = invalid;
            assert!(disk.attempt("prune").await.unwrap_err().contains("CRETO_TRASH_DELAY"));
        }
    }
}

#[tokio::test]
async fn empty_trash_leaves_nothing_under_a_leaked_key() {
    let mut disk = Disk::new(&Chain::new());
    let (mut chain, nodes, archiver) = started(&disk.open()).await;
    nodes.serve(chain.grow(1, 0));
    archiver.round().await.unwrap();
    let leaked = disk.open().keys().current_id().unwrap().to_string();
    disk.keys.reverse();
    nodes.archiver(&disk.open()).merge().await.unwrap();
    for (line, is_left) in [("prune", true), ("prune --empty-trash", false)] {
        disk.run(line).await;
        assert_eq!(format!("{:?}", disk.files("")).contains(&leaked), is_left);
    }
    disk.assert_whole(1, 3).await;
}

#[tokio::test]
async fn entry_without_its_key_stays_until_it_is_discarded_unchecked() {
    let chain = chain_of(1);
    let mut disk = Disk::new(&chain);
    disk.back_up(&chain).await;
    disk.keys.reverse();
    disk.back_up(&chain).await;
    disk.keys.pop();
    disk.attempt("prune --keep=1 --empty-trash").await.unwrap_err();
    disk.age(8 * DAY);
    let kept = disk.kept("prune").await;
    assert_eq!((kept.len(), disk.files("trash").len()), (3, 3));
    disk.attempt(&format!("discard {}", disk.files("objects")[0].display())).await.unwrap_err();
    for entry in kept {
        assert_eq!(json!([entry["code"], entry["command"]]), json!(["undecodable", null]));
        let discard = format!("discard {}", entry["path"].as_str().unwrap());
        disk.attempt(&discard).await.unwrap_err();
        disk.run(&format!("{discard} --unchecked")).await;
    }
    assert!(disk.files("trash").is_empty());
}

#[tokio::test]
async fn only_entry_of_the_trash_stays_and_is_reported_if_its_directory_is_unknown() {
    let chain = chain_of(1);
    let disk = Disk::new(&chain);
    disk.back_up(&chain).await;
    let name = format!("{}/trash/later.name.0000000000000001-604800s", chain.id);
    let entry = disk.root.path().join(&name);
    fs::create_dir_all(entry.parent().unwrap()).unwrap();
    fs::write(&entry, "of a later release").unwrap();
    disk.age(8 * DAY);

    let kept = disk.kept("prune").await;
    let reported = Vec::from_iter(kept.iter().map(|kept| json!([kept["path"], kept["code"]])));
    assert_eq!(reported, [json!([name, "undecodable"])]);
    disk.attempt("prune --empty-trash").await.unwrap_err();
    assert!(entry.exists());
}

#[tokio::test]
async fn entry_outlives_the_damage_of_its_replacement_and_repairs_it() {
    let chain = chain_of(3);
    let mut disk = Disk::new(&chain);
    disk.back_up(&chain).await;
    disk.keys.reverse();
    let manifest = disk.open().backups().manifest(&disk.back_up(&chain).await).await.unwrap();
    let path = &disk.files(&format!("objects/{}", manifest.segments[1].object.name()))[0];
    fs::write(path, vec![0; fs::read(path).unwrap().len()]).unwrap();
    disk.attempt("prune --keep=1 --empty-trash").await.unwrap_err();
    assert_eq!(disk.files("trash").len(), 1);
    disk.run("repair").await;
    disk.assert_whole(1, 3).await;
}

#[tokio::test]
async fn increment_stays_for_an_hour_after_its_merge() {
    let disk = Disk::new(&Chain::new());
    let (mut chain, nodes, archiver) = started(&disk.open()).await;
    nodes.serve(chain.grow(1, 0));
    archiver.round().await.unwrap();
    for (time, left) in [(DAY, 1), (50 * MINUTE, 1), (61 * MINUTE, 0)] {
        disk.age(time);
        archiver.merge().await.unwrap();
        assert_eq!(disk.files("continuous").len(), left);
    }
    assert!(!format!("{:?}", disk.files("trash")).contains("continuous"));
}

#[tokio::test]
async fn increment_of_a_backup_with_a_loss_is_pruned_once_that_is_accepted() {
    let mut chain = chain_of(3);
    let disk = Disk::new(&chain);
    disk.back_up(&chain).await;
    Cluster::of(chain.grow(1, 0)).archiver(&disk.open()).round().await.unwrap();
    let merged = disk.back_up(chain.grow(1, 0)).await;
    let lost = disk.open().backups().manifest(&merged).await.unwrap().segments[4].object.name();
    fs::remove_file(&disk.files(&format!("objects/{lost}"))[0]).unwrap();
    chain.grow(1, 0).first = 6;
    disk.back_up(&chain).await;
    disk.age(DAY);

    assert!(disk.attempt("prune").await.unwrap_err().contains(&lost));
    assert_eq!(disk.files("continuous").len(), 1);

    disk.run("accept-loss 5-5").await;
    disk.run("prune").await;
    assert!(disk.files("continuous").is_empty());
}

#[tokio::test]
async fn cutoff_is_withdrawn_as_far_as_the_trash_reaches_also_in_a_replica() {
    let chain = chain_of(7);
    let disk = Disk::new(&chain);
    disk.expire(&chain, 2).await;
    disk.age(8 * DAY);
    disk.run("prune --max-age-days=1").await;
    disk.attempt("withdraw-cutoff").await.unwrap_err();
    let mut replicated = Vec::new();
    for sequence in [3, 5] {
        disk.expire(&chain, sequence).await;
        replicated
            .extend(disk.files("cutoffs").into_iter().map(|path| (fs::read(&path).unwrap(), path)));
    }
    disk.assert_whole(6, 7).await;
    assert_eq!(disk.run("withdraw-cutoff").await["withdrawn"], json!({ "first": 3, "last": 5 }));
    for (bytes, path) in replicated {
        fs::write(path, bytes).unwrap();
    }
    disk.back_up(&chain).await;
    for _ in 0..2 {
        disk.age(8 * DAY);
        disk.run("prune --keep=1 --max-age-days=1").await;
    }
    disk.assert_whole(3, 7).await;
    disk.expire(&chain, 6).await;
    disk.assert_whole(7, 7).await;
}

#[tokio::test]
async fn withdrawal_reaches_the_records_before_a_lost_object() {
    let chain = chain_of(5);
    let disk = Disk::new(&chain);
    let lost = disk.open().backups().manifest(&disk.back_up(&chain).await).await.unwrap().segments
        [2]
    .object
    .name();
    disk.expire(&chain, 3).await;
    fs::remove_file(
        disk.files("trash").iter().find(|path| path.to_str().unwrap().contains(&lost)).unwrap(),
    )
    .unwrap();
    assert!(disk.attempt("withdraw-cutoff").await.unwrap_err().contains("accept-loss 3-3"));
    disk.run("accept-loss 3-3").await;
    assert_eq!(disk.run("check").await["first"], 1);
}

#[tokio::test]
async fn withdrawal_reaches_an_ancestors_records_before_deleted_ones() {
    let old = chain_of(2);
    let mut new = old.restored();
    new.grow(1, 0).grow(1, 0).grow(1, 0).grow(1, 0).first = 3;
    let disk = Disk::new(&new);
    old.verified_backup(&disk.open().of_chain(old.id), "prod").await;
    disk.expire(&new, 4).await;
    for entry in disk.files("trash") {
        fs::remove_file(entry).unwrap();
    }

    let error = disk.attempt("withdraw-cutoff").await.unwrap_err();
    assert!(error.contains("accept-loss 3-4"), "{error}");
    disk.run("accept-loss 3-4").await;
    assert_eq!(disk.run("check").await["first"], 1);
}

#[tokio::test]
async fn bucket_that_refuses_deletes_collects_no_entries_and_keeps_old_ones() {
    let (mock, mut chain) = (crate::mock::Mock::start("access-key").await, Chain::raised());
    let open = || bucket("chains", &mock.url).repository(Chain::new().id).unwrap();
    let entries = || mock.state().objects.keys().filter(|key| key.contains("/trash/")).count();
    for _ in 0..2 {
        chain.grow(1, 0).verified_backup(&open(), "prod").await;
    }
    mock.state().has_old_trash = true;
    // Only the first refusal costs a copy.
    for refuses in [true, true, false] {
        mock.state().refuses_deletes = refuses;
        let repository = open();
        let pruned =
            cretoai_bucket::commands::prune::prune(&repository, crate::KEEP_ONE, None, &[]).await;
        assert_eq!((pruned.failure.is_some(), entries() == 1), (refuses, refuses));
    }
    mock.state().refuses_deletes = true;
    assert_eq!(
        cretoai_bucket::commands::trash::empty_trash(&open(), Default::default())
            .await
            .unwrap()
            .deleted,
        0
    );
    cretoai_bucket::commands::trash::empty_trash(
        &open().emptying_now(EmptyNow::from_command_line()),
        Default::default(),
    )
    .await
    .unwrap_err();
}

#[tokio::test]
async fn repair_and_import_write_no_intact_object_again() {
    let chain = chain_of(3);
    let disk = Disk::new(&chain);
    disk.back_up(&chain).await;
    let file = disk.root.path().join("backup.tar.zst");
    disk.run(&format!("export latest {}", file.display())).await;
    for path in
        ["backups", "catalog", "verified"].iter().flat_map(|directory| disk.files(directory))
    {
        fs::remove_file(path).unwrap();
    }
    disk.age(DAY);
    // Each write has a new nonce.
    let paths = disk.files("objects");
    let stored =
        || Vec::from_iter(paths.iter().map(|path| Hash::of_bytes(&fs::read(path).unwrap())));
    let before = stored();
    for line in ["repair".to_owned(), format!("import {}", file.display())] {
        disk.run(&line).await;
        assert_eq!(stored(), before, "{line}");
    }
}

#[tokio::test]
async fn short_restore_owes_its_ancestors_records_and_repair_finds_their_orphans() {
    let old = chain_of(4);
    let mut new = old.restored();
    new.grow(1, 0).first = 4;
    let (shared, own) = (Disk::new(&new), Disk::new(&new));
    let id = old.verified_backup(&shared.open().of_chain(old.id), "prod").await;
    for disk in [&shared, &own] {
        disk.back_up(&new).await;
    }
    assert!(own.attempt("check").await.unwrap_err().contains("records 1 to 3"));
    let deleted = shared.run(&format!("delete {id} --chain-id={}", old.id)).await;
    assert!(deleted["warning"].as_str().unwrap().contains("records 1 to 4"));
    own.attempt(&format!("copy --from-bucket={}", shared.url())).await.unwrap_err();
    for disk in [shared, own] {
        disk.run("repair").await;
        disk.assert_whole(1, 5).await;
    }
}

#[tokio::test]
async fn copy_carries_holds_and_fails_on_an_orphan_that_it_cannot_read() {
    let mut chain = chain_of(1);
    let (from, to) = (Disk::new(&chain), Disk::new(&chain));
    let held = from.back_up(&chain).await;
    from.run("hold latest").await;
    let kept = from.back_up(chain.grow(1, 0)).await;
    from.age(DAY);
    let deleted = from.back_up(chain.grow(1, 0)).await;
    let orphan = format!(
        "objects/{}",
        from.open().backups().manifest(&deleted).await.unwrap().segments[2].object.name()
    );
    from.run(&format!("delete {deleted}")).await;
    fs::write(&from.files(&orphan)[0], "damage").unwrap();
    let copy = format!("copy --from-bucket={}", from.url());
    assert!(to.attempt(&copy).await.unwrap_err().contains(&orphan));
    from.attempt(&format!("discard {orphan}")).await.unwrap_err();
    for line in [format!("release {held}"), format!("discard {orphan}"), format!("hold {held}")] {
        from.run(&line).await;
    }
    to.run(&copy).await;
    to.run("prune --keep=1").await;
    assert_eq!(ids(&to.open()).await, [held.clone(), kept]);
    to.run(&format!("verify {held}")).await;
}

#[tokio::test]
async fn retention_flags_and_undelete_keep_to_their_limits() {
    let mut chain = Chain::raised();
    let (disk, mut made) = (Disk::new(&chain), Vec::new());
    for hours in [49, 47, 2, 1] {
        let opened_at = Timestamp::now() - Duration::from_hours(hours);
        let subject =
            Subject { chain_id: chain.id, cluster: "prod".into(), node: "a".into(), opened_at };
        let id = create(chain.grow(1, 0), &disk.open(), subject).await.unwrap().id;
        made.push(verify(&disk.open(), &id, None).await.unwrap().id);
    }
    for (line, oldest) in [
        ("verify latest --keep=1", 0),
        ("prune --keep=4", 0),
        ("prune --max-age=2d", 1),
        ("prune --keep=2", 2),
        ("undelete --since=90m", 1),
        ("undelete", 0),
        ("verify latest --prune --max-age=48h", 1),
        ("verify latest --prune --keep=2", 2),
        (&format!("delete {}", made[2]), 3),
        ("repair", 3),
        ("undelete --since=150m", 2),
    ] {
        let result = disk.run(line).await;
        assert!(line.starts_with("undelete") || result["warning"].is_null(), "{result}");
        assert_eq!(ids(&disk.open()).await, made[oldest..], "{line}");
        disk.age(60 * MINUTE);
    }
}

#[tokio::test]
async fn restore_and_copy_find_an_ancestors_manifest_in_the_trash() {
    let old = chain_of(4);
    let mut new = old.restored();
    new.grow(1, 0).first = 4;
    let (mut disk, copy) = (Disk::new(&old), Disk::new(&new));
    disk.back_up(&old).await;
    new.verified_backup(&disk.open().of_chain(new.id), "prod").await;
    disk.remove_all(&["backups", "catalog", "verified"]).await;
    disk.chain_id = new.id;
    let request = Request { id: "latest".into(), newest: Some(1 << 20), ..Request::default() };
    let outcome = run_preflight(async || Ok(disk.open()), &request, |_| ()).await.unwrap();
    assert_eq!(outcome.contents.unwrap().missing_warning(), None);
    copy.run(&format!("copy --from-bucket={}", disk.url())).await;
    copy.assert_whole(1, 5).await;
}

#[tokio::test]
async fn chain_in_its_own_bucket_names_the_copy_that_brings_its_ancestors_cutoff() {
    let old = chain_of(4);
    let mut new = old.restored();
    new.grow(1, 0).first = 3;
    let (source, own) = (Disk::new(&old), Disk::new(&new));
    source.expire(&old, 2).await;
    own.back_up(&new).await;
    let (problem, copy) =
        (own.attempt("check").await.unwrap_err(), format!("copy --chain-id {}", old.id));
    assert!(problem.contains(&copy), "{problem}");
    own.run(&format!("{copy} --from-bucket={}", source.url())).await;
    own.assert_whole(3, 5).await;
}

#[tokio::test]
async fn files_of_a_mac_or_a_nas_are_neither_backups_nor_holds() {
    let mut chain = chain_of(2);
    let mut disk = Disk::new(&chain);
    let id = disk.back_up(&chain).await;
    let root = disk.root.path().join(chain.id.to_string());
    let foreign = [
        format!("backups/._{id}.json"),
        format!("backups/@eaDir/{id}.json@SynoEAStream"),
        "held/.DS_Store".into(),
    ];
    for path in foreign.iter().map(|name| root.join(name)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "metadata").unwrap();
    }
    disk.keys.reverse();
    disk.back_up(chain.grow(1, 0)).await;
    disk.age(2 * DAY);
    assert_eq!(disk.run("prune --keep=1").await["objects"], 3);
    disk.run("repair").await;
    disk.assert_whole(1, 3).await;
    assert!(foreign.iter().all(|name| root.join(name).exists()));
}

#[tokio::test]
async fn reader_of_a_backup_finds_what_a_prune_removes_meanwhile() {
    let chain = chain_of(2);
    let mut disk = Disk::new(&chain);
    let id = disk.back_up(&chain).await;
    let export = disk.open().with_trash().await.unwrap();
    let check = cretoai_bucket::repository::with_later_removals(&disk.open()).await.unwrap();
    let objects = disk.files("objects");
    disk.keys.reverse();
    disk.back_up(&chain).await;
    disk.age(2 * DAY);
    disk.run("prune --keep=1").await;
    assert!(objects.iter().all(|object| !object.exists()));
    for view in [export, check] {
        let manifest = view.backups().manifest(&id).await.unwrap();
        for segment in &manifest.segments {
            view.blobs().get(&segment.object).await.unwrap();
        }
    }
    disk.open().with_trash().await.unwrap().backups().manifest(&id).await.unwrap_err();
}
