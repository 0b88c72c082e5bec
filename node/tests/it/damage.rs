//! A running node and `cretoai-node db` find damage, and repair it from the other validators.

use crate::{
    cluster::http,
    host,
    init::{Process, command, finalised, init, run},
};
use cretoai_node::{
    backup::export::{Archive, Encoding},
    metrics::Metrics,
};
use cretoai_store_harness::{BODIES, Validator, admin, decided, flip, key_of, open};
use cretoai_types::{Hash, Sequence, SignedGenesis};
use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::Arc,
};

#[tokio::test]
async fn damage_that_a_backup_comes_upon_is_damage_of_the_node() {
    let (mut cluster, _) = decided(60);
    cluster.run_until("a checkpoint of all", |cluster| {
        let Validator { engine, storage, .. } = &cluster.validators[3];
        let stable = storage.chain().stable().unwrap();
        stable.is_some_and(|stable| stable.state.sequence == engine.executed())
    });
    let signed = SignedGenesis::sign(cluster.genesis.clone(), &[&admin()]);
    let last = cluster.validators.pop().unwrap();
    last.storage.signer().put_genesis(&signed, key_of(&[4; 32]).fingerprint()).unwrap();
    drop(last);
    let folder = cluster.folder.path().join("3");
    assert!(flip(&folder, &[BODIES]) > 0);
    let storage = Arc::new(open(&folder));
    let archive = Archive::new(Arc::clone(&storage), Arc::new(Metrics::new().unwrap()), 0);
    archive.open(Hash([1; 32])).unwrap();
    assert_eq!(storage.database().damage(), None);
    let mut pieces = archive.records(Sequence(1), Encoding::Frames).unwrap();
    while let Some(Ok(_)) = pieces.recv().await {}
    assert!(storage.database().damage().is_some());
}

fn db_command(home: &Path, arguments: &[&str]) -> Command {
    let mut command = command();
    command.arg("db").arg("--config").arg(home.join("node.toml")).args(arguments);
    command
}

fn db(home: &Path, arguments: &[&str]) -> Output {
    db_command(home, arguments).output().unwrap()
}

fn said(output: &Output) -> String {
    let text = [output.stdout.as_slice(), &output.stderr].concat();
    String::from_utf8_lossy(&text).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_finds_damage_and_repairs_it_while_the_others_run() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path().join("chain");
    let hosts: Vec<String> = (1..=4).map(|node| host(4, node)).collect();
    assert!(init(&folder, &["--nodes", "4", "--host", &hosts.join(",")]).status.success());
    let clients: Vec<SocketAddr> =
        hosts.iter().map(|host| format!("{host}:8080").parse().unwrap()).collect();
    let mut running: Vec<Process> = (0..4).map(|node| run(&folder, node)).collect();
    for n in 0..20_u8 {
        finalised(clients[usize::from(n % 4)], &[n; 5_000]).await;
    }
    let home = folder.join("node-3");
    let busy = db(&home, &["stats"]);
    assert!(!busy.status.success() && said(&busy).contains("stop the node"), "{}", said(&busy));

    // Twice, so that everything is in tables.
    for _ in 0..2 {
        drop(running.pop());
        running.push(run(&folder, 3));
        finalised(clients[3], b"from the fourth").await;
    }
    drop(running.pop());
    let whole = db(&home, &["verify"]);
    assert!(
        whole.status.success() && said(&whole).contains("no damage was found"),
        "{}",
        said(&whole)
    );
    let stats = said(&db(&home, &["stats"]));
    assert!(stats.contains("last signed") && stats.contains("finalized"), "{stats}");
    let exported = String::from_utf8(db(&home, &["export"]).stdout).unwrap();
    let lines = exported.lines().map(|line| serde_json::from_str(line).unwrap());
    let payloads: usize =
        lines.map(|line: serde_json::Value| line["payloads"].as_array().unwrap().len()).sum();
    assert!(payloads >= 21, "{payloads}");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let unread = db_command(&home, &["export"]).stdout(writer).status().unwrap();
    assert!(unread.success(), "a reader that has read enough is no failure");
    let file = home.join("export.json");
    let export = || db(&home, &["export", file.to_str().unwrap()]);
    assert!(export().status.success());
    assert_eq!(fs::read_to_string(&file).unwrap(), exported);
    fs::remove_file(&file).unwrap();
    let beyond = db(&home, &["export", "--from", "1000000"]);
    assert!(!beyond.status.success() && said(&beyond).contains("is refused"), "{}", said(&beyond));

    assert!(flip(&home.join("db"), &["vertices", "finalized"]) > 0);
    let damaged = db(&home, &["verify"]);
    assert!(
        !damaged.status.success() && said(&damaged).contains("db repair"),
        "{}",
        said(&damaged)
    );
    assert!(!export().status.success() && !file.exists(), "a part of an export stayed");
    let repaired = db(&home, &["repair"]);
    assert!(repaired.status.success(), "{}", said(&repaired));
    println!("{}", said(&repaired));
    let kept = || {
        let beside = fs::read_dir(&home).unwrap().map(|entry| entry.unwrap().path());
        let is_kept = |path: &PathBuf| path.to_string_lossy().contains("db.damaged-");
        beside.filter(is_kept).collect::<Vec<_>>()
    };
    // The container of a pod starts again after each repair.
    let again = db(&home, &["repair"]);
    assert!(
        again.status.success() && said(&again).contains("no damage was found"),
        "{}",
        said(&again)
    );
    assert_eq!(kept().len(), 1);
    kept().iter().for_each(|folder| fs::remove_dir_all(folder).unwrap());
    let forced = db(&home, &["repair", "--force"]);
    assert!(forced.status.success(), "{}", said(&forced));
    assert_eq!(kept().len(), 1);
    let whole = db(&home, &["verify"]);
    assert!(whole.status.success(), "{}", said(&whole));
    running.push(run(&folder, 3));
    let answer = finalised(clients[3], b"after the repair").await;
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    let id = answer["id"].as_str().unwrap();
    let (status, body) = http(clients[3], &format!("GET /v1/payloads/{id}"), b"").await;
    assert_eq!((status, body.as_slice()), (200, b"after the repair".as_slice()));
}
