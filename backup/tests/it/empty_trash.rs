//! `prune --empty-trash` reports whether its purpose is met, and not only that its steps have run.

use crate::{
    chain::Chain, continuous::Cluster, expired_trash::expired, reader::chain_of, trash::Disk,
};
use cretoai_backup::reader::summarize;
use serde_json::Value;

const COMMAND: &str = "prune --keep=1 --empty-trash";

/// Returns a bucket with a summarized, scheduled backup under a key that has leaked, the ID of that
/// key, and that of the backup. The ring has a new key.
async fn leaked(chain: &Chain) -> (Disk, String, String) {
    let mut disk = Disk::new(chain);
    let id = disk.back_up(chain).await;
    summarize(&disk.open()).await.unwrap();
    let key = disk.open().keys().current_id().unwrap().to_string();
    disk.keys.reverse();
    (disk, key, id)
}

/// Returns the result in the error of a run that has to fail.
async fn failure(disk: &Disk, line: &str) -> Value {
    let error = disk.attempt(line).await.unwrap_err();
    serde_json::from_str(&error[error.find("\n  {").unwrap()..]).unwrap()
}

/// Returns the paths in some groups of a result, without their chain.
fn paths(groups: &Value) -> Vec<String> {
    let all =
        groups.as_array().unwrap().iter().flat_map(|group| group["paths"].as_array().unwrap());
    let mut paths = Vec::from_iter(all.map(|path| path.as_str().unwrap()[65..].to_owned()));
    paths.sort();
    paths
}

/// Returns the files of these directories whose names contain `key`.
fn under_key(disk: &Disk, directories: &[&str], key: &str) -> Vec<String> {
    let named = directories.iter().flat_map(|directory| {
        let files = disk.files(directory).into_iter();
        files.map(move |file| format!("{directory}/{}", file.file_name().unwrap().display()))
    });
    named.filter(|path| path.contains(key)).collect()
}

#[tokio::test]
async fn scheduled_backup_and_its_summaries_go_once_a_merge_has_the_new_key() {
    let chain = chain_of(3);
    let (disk, key, id) = leaked(&chain).await;
    let result = failure(&disk, COMMAND).await;
    assert_eq!(paths(&result["remaining"]), under_key(&disk, &["objects", "summaries"], &key));
    assert!(result["remaining"].to_string().contains(&id), "{result}");

    Cluster::of(&chain).archiver(&disk.open()).merge().await.unwrap();
    let result = disk.run(COMMAND).await;
    assert!(!result["outOfReach"].as_array().unwrap().is_empty());
    assert_eq!(under_key(&disk, &[""], &key), [""; 0]);
    disk.assert_whole(1, 3).await;
}

#[tokio::test]
async fn held_backup_and_client_list_keep_their_key_and_are_named() {
    let chain = chain_of(2);
    let (mut disk, key, id) = leaked(&chain).await;
    disk.keys.reverse();
    disk.open().documents().write_client_list("1 mac\n{}").await.unwrap();
    disk.keys.reverse();
    disk.run(&format!("hold {id}")).await;
    disk.back_up(&chain).await;
    let before = under_key(&disk, &["clients", "objects", "summaries"], &key);
    assert!(before[0].starts_with("clients/"), "{before:?}");
    assert_eq!(paths(&disk.run(COMMAND).await["keptByDesign"]), before);
    disk.run(&format!("verify {id}")).await;
}

#[tokio::test]
async fn copy_fails_while_it_lacks_the_key_of_a_held_backup() {
    let chain = chain_of(2);
    let (source, _, id) = leaked(&chain).await;
    source.run(&format!("hold {id}")).await;
    source.back_up(&chain).await;

    let mut destination = Disk::new(&chain);
    destination.keys.clone_from(&source.keys);
    let old_key = destination.keys.pop().unwrap();
    let copy = format!("copy --from-bucket={}", source.url());
    assert!(destination.attempt(&copy).await.unwrap_err().contains(&id));

    destination.keys.push(old_key);
    destination.run(&copy).await;
}

#[tokio::test]
async fn objects_of_another_cluster_with_its_own_key_are_left_alone() {
    let chain = chain_of(2);
    let mut disk = Disk::new(&chain);
    chain.verified_backup(&disk.open(), "other").await;
    summarize(&disk.open()).await.unwrap();
    let summaries = disk.files("summaries");
    disk.keys.remove(0);
    disk.back_up(&chain).await;
    let result = disk.run("prune --empty-trash").await;
    assert_eq!((paths(&result["remaining"]).len(), disk.files("summaries")), (0, summaries));
}

#[tokio::test]
async fn expired_records_that_an_earlier_chain_keeps_fail_the_run() {
    let (chain, mut disk) = expired().await;
    disk.run(&format!("{COMMAND} --max-age-days=29")).await;
    let manifests = [disk.files("backups"), disk.files("catalog")].concat();
    let mut new = chain.restored();
    new.grow(3, 0).grow(1, 0).first = 6;
    disk.chain_id = new.id;
    disk.expire(&new, 8).await;
    let result = failure(&disk, COMMAND).await;
    let [group] = &result["remaining"].as_array().unwrap()[..] else { panic!("{result}") };
    assert_eq!(group["code"], "expired");
    assert!(group["paths"][0].as_str().unwrap().starts_with(&chain.id.to_string()), "{group}");

    // The records are still there when no manifest says so.
    manifests.iter().for_each(|path| std::fs::write(path, "damage").unwrap());
    assert_eq!(failure(&disk, COMMAND).await["remaining"][0]["code"], "unreadable");
}

#[tokio::test]
async fn staged_file_and_abandoned_chain_under_a_leaked_key_fail_the_run() {
    let chain = chain_of(2);
    let (mut disk, key, _) = leaked(&chain).await;
    let mut abandoned = chain.restored();
    disk.chain_id = abandoned.id;
    disk.keys.reverse();
    disk.back_up(abandoned.grow(1, 0)).await;
    let copies = under_key(&disk, &["objects"], &key);
    disk.keys.reverse();
    disk.chain_id = chain.id;
    disk.back_up(&chain).await;
    std::fs::write(disk.files("objects")[0].with_file_name("interrupted#1"), "records").unwrap();
    let result = failure(&disk, COMMAND).await;
    let remaining = paths(&result["remaining"]);
    assert!(remaining.contains(&"objects/interrupted#1".to_owned()), "{result}");
    assert!(!copies.is_empty() && copies.iter().all(|it| remaining.contains(it)), "{result}");
    assert_eq!(result["otherChains"], serde_json::json!([abandoned.id.to_string()]));
}

#[tokio::test]
async fn age_lists_the_overdue_records_and_deletes_none_of_them() {
    let (_, disk) = expired().await;
    disk.run(&format!("{COMMAND} --max-age-days=29")).await;
    let objects = disk.files("objects");
    let result = failure(&disk, &format!("{COMMAND} --max-age-days=20")).await;
    assert_eq!(result["remaining"][0]["code"], "overdue", "{result}");
    assert_eq!(disk.files("objects"), objects);
}
