//! Expired records in the trash, and the settings that delete or keep them.

use crate::{
    chain::Chain,
    continuous::Cluster,
    trash::{DAY, Disk},
};
use cretoai_archive_rules::status::CUTOFF_DISPUTED;
use cretoai_backup::archiver::AgeSettings;
use cretoai_bucket::commands::{
    expire::{
        oldest::{OldestWatch, RetentionReason},
        watch::TrashWatch,
    },
    holds::note_annotated_holds,
};
use cretoai_trash::Settings as ExpirySettings;
use jiff::{Timestamp, tz::Offset};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};

/// Returns five records of 30 days ago. The first three have expired, and only the trash has them.
pub async fn expired() -> (Chain, Disk) {
    let mut chain = Chain::raised();
    chain.start_ms = (Timestamp::now() - 30 * DAY).as_millisecond().unsigned_abs();
    let disk = Disk::new(&chain);
    for _ in 0..5 {
        chain.grow(1, 0);
    }
    disk.expire(&chain, 3).await;
    chain.first = 4;
    (chain, disk)
}

/// Returns settings with this age. They confirm it, and do not end the age in force.
pub fn age(max_age_days: Option<u64>) -> AgeSettings {
    let before = Timestamp::now() - std::time::Duration::from_hours(24 * max_age_days.unwrap_or(0));
    let confirmed_before = Some(Offset::UTC.to_datetime(before.max(Timestamp::UNIX_EPOCH)).date());
    AgeSettings { max_age_days, confirmed_before, is_paused: max_age_days.is_none() }
}

fn codes(kept: &[Value]) -> BTreeSet<&str> {
    kept.iter().map(|entry| entry["code"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn prune_deletes_expired_records_only_with_an_age_that_gives_them_up() {
    for is_withdrawn in [false, true] {
        let (_, disk) = expired().await;
        disk.age(8 * DAY);
        let result = disk.run("prune --max-age=1s").await;
        assert!(result["warning"].as_str().unwrap().contains("--max-age-days"), "{result}");
        assert_eq!(codes(&disk.kept("prune").await), ["no_age"].into());
        assert_eq!(codes(&disk.kept("prune --max-age-days=31").await), ["within_age"].into());
        disk.attempt("prune --max-age-days=31 --empty-trash").await.unwrap_err();
        if is_withdrawn {
            disk.run("withdraw-cutoff").await;
            disk.assert_whole(1, 5).await;
        } else {
            let result = disk.run("prune --max-age-days=29").await;
            assert_eq!(result["trash"]["expired"], json!({ "first": 1, "last": 3 }));
            assert_eq!(disk.files("trash"), [] as [std::path::PathBuf; 0]);
        }
    }
}

#[tokio::test]
async fn scheduled_backup_skips_expired_records_silently_and_the_archiver_deletes_them() {
    let (chain, disk) = expired().await;
    disk.age(8 * DAY);
    let verified = disk.run("verify latest --prune --keep=1").await;
    assert_eq!(verified["pruned"]["warning"], Value::Null);
    let expired = disk.files("trash");
    assert!(expired.len() >= 3, "{expired:?}");
    for (days, stays) in [(None, true), (Some(29), false)] {
        let archiver = Cluster::of(&chain).archiver(&disk.open()).with_age(age(days));
        archiver.merge().await.unwrap();
        assert!(expired.iter().all(|entry| entry.exists() == stays), "{days:?}");
    }
}

#[tokio::test]
async fn discard_is_not_advised_for_expired_records_and_needs_their_range_and_no_hold() {
    let (_, disk) = expired().await;
    let held = disk.run("hold latest").await;
    disk.age(8 * DAY);
    let kept = disk.kept("prune --max-age-days=1").await;
    assert_eq!(codes(&kept), ["held"].into());
    assert!(kept.iter().all(|entry| entry["command"].is_null()), "{kept:?}");
    let entry = kept.iter().find(|entry| entry["records"] == json!({ "first": 2, "last": 2 }));
    let discard = format!("discard {}", entry.unwrap()["path"].as_str().unwrap());
    disk.attempt(&format!("{discard} --accept-loss=2-2")).await.unwrap_err();
    disk.run(&format!("release {}", held["id"].as_str().unwrap())).await;
    assert!(disk.attempt(&discard).await.unwrap_err().contains("--accept-loss 2-2"));
    disk.run(&format!("{discard} --accept-loss=2-2")).await;
    assert_eq!(disk.files("trash").len(), kept.len() - 1);
}

#[tokio::test]
async fn damaged_entry_comes_with_the_command_that_gives_it_up() {
    let (_, disk) = expired().await;
    let mut entries = disk.files("trash").into_iter();
    let entry = entries.find(|path| path.to_str().unwrap().contains("/objects.")).unwrap();
    fs::write(&entry, "damage").unwrap();
    disk.age(8 * DAY);
    let held = disk.run("hold latest").await;
    let kept = disk.kept("prune").await;
    assert!(codes(&kept).contains("damaged"), "{kept:?}");
    assert!(kept.iter().all(|entry| entry["command"].is_null()), "{kept:?}");
    disk.run(&format!("release {}", held["id"].as_str().unwrap())).await;
    let kept = disk.kept("prune --max-age-days=1").await;
    assert_eq!(codes(&kept), ["damaged"].into());
    disk.run(kept[0]["command"].as_str().unwrap().trim_start_matches("cretoai-backup ")).await;
    assert!(!entry.exists());
}

#[tokio::test]
async fn superseded_scheduled_backup_is_a_cause_for_overdue_records() {
    let mut chain = Chain::raised();
    chain.start_ms = (Timestamp::now() - 30 * DAY).as_millisecond().unsigned_abs();
    let disk = Disk::new(&chain);
    let old = disk.back_up(chain.grow(1, 0).grow(1, 0).grow(1, 0).grow(1, 0)).await;
    let saved = Vec::from_iter(disk.files("").into_iter().map(|it| (fs::read(&it).unwrap(), it)));
    disk.expire(chain.grow(1, 0), 3).await;
    // This leaves the bucket as if it had refused to delete the old backup.
    saved.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
    let marks = disk.files("backups")[0].parent().unwrap().with_file_name("superseded");
    fs::create_dir_all(&marks).unwrap();
    fs::write(marks.join(&old), "").unwrap();

    let repository = disk.open().without_superseded();
    let settings = ExpirySettings { max_age_days: Some(1), ..ExpirySettings::default() };
    let kept = OldestWatch::default().survey(&repository, settings, &TrashWatch::default()).await;
    let backup = kept.unwrap().into_iter().find(|kept| kept.path.contains(&old));
    assert_eq!(backup.map(|kept| kept.keeper), Some(RetentionReason::Backup));
}

#[tokio::test]
async fn hold_of_the_running_chain_keeps_what_an_ancestors_own_cutoff_has_given_up() {
    let (old, mut disk) = expired().await;
    let mut new = old.restored();
    disk.chain_id = new.id;
    disk.back_up(new.grow(1, 0)).await;
    disk.run("hold latest").await;
    disk.age(8 * DAY);
    let kept = disk.kept("prune --max-age-days=1 --expire-ancestors").await;
    assert_eq!(codes(&kept), ["held"].into());
}

#[tokio::test]
async fn hold_of_a_middle_chain_keeps_the_expired_records_of_its_ancestor() {
    let (old, mut disk) = expired().await;
    let mut middle = old.restored();
    disk.chain_id = middle.id;
    disk.back_up(middle.grow(1, 0)).await;
    disk.run("hold latest").await;
    let mut new = middle.restored();
    disk.chain_id = new.id;
    disk.back_up(new.grow(1, 0)).await;
    disk.age(8 * DAY);
    let kept = disk.kept("prune --max-age-days=1 --expire-ancestors").await;
    assert_eq!(codes(&kept), ["held"].into());
    let discard = format!("discard {}", kept[0]["path"].as_str().unwrap());
    disk.attempt(&format!("{discard} --accept-loss=1-3 --unchecked")).await.unwrap_err();
}

#[tokio::test]
async fn archiver_counts_what_only_the_trash_has_and_disputes_a_cutoff_until_it_is_withdrawn() {
    let (chain, disk) = expired().await;
    let look = async |days| {
        let archiver = Cluster::of(&chain).archiver(&disk.open()).with_age(age(days));
        archiver.check_trash().await.unwrap();
        let is_disputed = archiver.status_and_problems().1.contains(&CUTOFF_DISPUTED);
        (archiver.only_in_trash(), is_disputed)
    };
    let (Some(trash), false) = look(Some(29)).await else { panic!("no report, or a dispute") };
    assert_eq!((trash.records, trash.until), (3, Some(trash.since + 7 * DAY)));
    for days in [Some(31), None] {
        let (Some(trash), true) = look(days).await else { panic!("no dispute with {days:?}") };
        assert_eq!((trash.records, trash.until, trash.kept_by), (3, None, Some("settings")));
    }
    disk.run("hold latest").await;
    assert_eq!(look(Some(29)).await.0.unwrap().kept_by, Some("hold"));
    disk.run("withdraw-cutoff").await;
    assert_eq!(look(None).await, (None, false));
}

#[tokio::test]
async fn new_archiver_gives_no_date_if_the_bucket_has_refused_a_delete() {
    let (chain, disk) = expired().await;
    let probes = disk.files("trash")[0].parent().unwrap().with_file_name("probes");
    fs::create_dir_all(&probes).unwrap();
    fs::write(probes.join("refused-objects"), "refused").unwrap();
    let archiver = Cluster::of(&chain).archiver(&disk.open()).with_age(age(Some(29)));
    archiver.check_trash().await.unwrap();
    let trash = archiver.only_in_trash().unwrap();
    assert_eq!((trash.until, trash.kept_by), (None, Some("retentionPolicy")));
}

#[tokio::test]
async fn cutoff_whose_records_are_gone_is_not_disputed() {
    let (chain, disk) = expired().await;
    disk.run("prune --empty-trash --max-age-days=29").await;
    let archiver = Cluster::of(&chain).archiver(&disk.open());
    archiver.check_trash().await.unwrap();
    assert_eq!((archiver.only_in_trash(), archiver.status().error), (None, None));
}

#[tokio::test]
async fn emptying_deletes_expired_records_only_with_an_age() {
    let (_, disk) = expired().await;
    let error = disk.attempt("prune --keep=1 --empty-trash").await.unwrap_err();
    assert!(error.contains(r#""code": "no_age""#) && error.contains("--max-age-days"), "{error}");

    let result = disk.run("prune --empty-trash --max-age-days=29").await;
    assert_eq!(result["trash"]["expired"], json!({ "first": 1, "last": 3 }));
}

#[tokio::test]
async fn annotation_of_the_running_chain_keeps_the_records_of_its_ancestor() {
    let (old, mut disk) = expired().await;
    let mut new = old.restored();
    disk.chain_id = new.id;
    let id = disk.back_up(new.grow(1, 0)).await;
    disk.attempt("prune --empty-trash").await.unwrap_err();
    disk.run(&format!("verify {id} --listed={id} --held={id}")).await;
    disk.age(8 * DAY);
    let kept = disk.kept("prune --max-age-days=1 --expire-ancestors").await;
    assert_eq!(codes(&kept), ["held"].into());
    let discard = format!("discard {}", kept[0]["path"].as_str().unwrap());
    disk.attempt(&format!("{discard} --accept-loss=1-3 --unchecked")).await.unwrap_err();
}

#[tokio::test]
async fn manual_commands_obey_a_hold_annotation_until_it_ends() {
    for ended_by in ["archiver", "job", "person"] {
        let (mut chain, disk) = expired().await;
        let held = disk.back_up(chain.grow(1, 0)).await;
        let newest = disk.back_up(chain.grow(1, 0)).await;
        let archiver = |ids| Cluster::of(&chain).archiver(&disk.open()).with_annotated_holds(ids);
        let job = format!("verify {newest} --prune --listed={held}");
        if ended_by == "job" {
            disk.run(&format!("{job} --held={held}")).await;
        } else {
            archiver(vec![held.clone()]).round().await.unwrap();
        }
        disk.run(&format!("hold {held}")).await;
        assert_eq!(disk.run(&format!("release {held}")).await["held"], true);
        note_annotated_holds(&disk.open(), "another cluster", &[], true).await.unwrap();
        disk.age(8 * DAY);
        let kept = disk.kept("prune --keep=1 --max-age-days=1").await;
        assert_eq!(codes(&kept), ["held"].into());
        let path = kept[0]["path"].as_str().unwrap();
        disk.attempt(&format!("discard {path} --accept-loss=1-3 --unchecked")).await.unwrap_err();
        disk.attempt(&format!("delete {held}")).await.unwrap_err();
        disk.attempt("prune --keep=1 --empty-trash --max-age-days=29").await.unwrap_err();
        disk.run("verify latest --prune --keep=1").await;
        let oldest = &disk.run("list").await[0];
        assert_eq!(json!([oldest["id"], oldest["held"]]), json!([held, true]));
        match ended_by {
            "archiver" => assert!(archiver(Vec::new()).round().await.unwrap()),
            "job" => drop(disk.run(&job).await),
            _ => drop(disk.run(&format!("release {held}")).await),
        }
        let result = disk.run("prune --keep=1 --empty-trash --max-age-days=29").await;
        assert_eq!(result["trash"]["expired"], json!({ "first": 1, "last": 3 }), "{ended_by}");
    }
}
