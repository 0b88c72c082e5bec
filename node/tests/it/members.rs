//! The life of a chain without an operator: `members`, a backup in a directory, and its restore.

use crate::{
    cluster::{try_http, until},
    host,
    init::{Process, command, finalised, init, run},
};
use cretoai_backup::bootstrap::NewChain;
use cretoai_bucket::{
    backend::bucket::{Bucket, PATIENCE, RETRY},
    commands::{
        create::{Subject, create},
        restore::restore,
        verify::verify,
    },
    repository::Repository,
};
use cretoai_control::{archive::ArchiveClient, keys::SecretKey};
use cretoai_node::cli::init::read_genesis;
use cretoai_types::Hash;
use std::{
    cell::Cell,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

pub(crate) struct Chain {
    pub(crate) directory: PathBuf,
    hosts: Vec<String>,
    pub(crate) nodes: Vec<Option<Process>>,
}

impl Chain {
    /// Makes and starts `count` nodes. One more host is left free.
    pub(crate) fn start(directory: PathBuf, (test, count): (u8, u8), flags: &[&str]) -> Self {
        let chain = Self::prepare(directory, (test, count), flags);
        let nodes = (0..count.into()).map(|node| Some(run(&chain.directory, node))).collect();
        Self { nodes, ..chain }
    }

    /// As [`Self::start`], without starting a node.
    pub(crate) fn prepare(directory: PathBuf, (test, count): (u8, u8), flags: &[&str]) -> Self {
        let hosts: Vec<String> = (1..=count + 1).map(|node| host(test, node)).collect();
        let (nodes, used) = (count.to_string(), hosts[..count.into()].join(","));
        let made = init(&directory, &[&["--nodes", &nodes, "--host", &used], flags].concat());
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        Self { directory, hosts, nodes: Vec::new() }
    }

    pub(crate) fn address(&self, node: usize, port: u16) -> SocketAddr {
        format!("{}:{port}", self.hosts[node]).parse().unwrap()
    }

    /// The output of a command for this chain, or its error.
    pub(crate) async fn command(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = command();
        command.args(arguments).arg("--dir").arg(&self.directory);
        let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    async fn interrupt(&self, arguments: &[&str], after: Duration) {
        let mut command = command();
        let mut child = command.args(arguments).arg("--dir").arg(&self.directory).spawn().unwrap();
        tokio::time::sleep(after).await;
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub(crate) async fn members(&self, arguments: &[&str]) -> String {
        self.command(&[&["members"], arguments, &["--timeout=120"]].concat()).await.unwrap()
    }

    /// Waits until `members` fails with these words. The first obstacle may be a passing one.
    async fn refuses(&self, arguments: &[&str], words: &str) {
        let arguments = [&["members"], arguments, &["--timeout=0"]].concat();
        until(words, async || {
            self.command(&arguments).await.unwrap_err().contains(words).then_some(())
        })
        .await;
    }

    pub(crate) async fn key(&self, node: usize) -> Hash {
        let path = self.directory.join(format!("node-{node}/keys/identity.key"));
        until("a key", async || SecretKey::load(&path).ok()).await.public_key().fingerprint()
    }

    /// Returns the ID of a payload once it is final.
    async fn submit(&self, node: usize, data: &str) -> String {
        let outcome = finalised(self.address(node, 8080), data.as_bytes()).await;
        serde_json::from_str::<serde_json::Value>(&outcome).unwrap()["id"].as_str().unwrap().into()
    }

    async fn holds(&self, node: usize, ids: &[String]) {
        for request in ids.iter().map(|id| format!("GET /v1/payloads/{id}")) {
            let get = async || try_http(self.address(node, 8080), &request, b"").await;
            until(&request, async || get().await.filter(|(status, _)| *status == 200)).await;
        }
    }

    /// Makes a verified backup in `bucket`, once the checkpoints cover all records.
    pub(crate) async fn back_up(&self, bucket: &Path) -> (Hash, Repository) {
        let chain_id = read_genesis(&self.directory).unwrap().unwrap().genesis.chain_id();
        let bucket = Bucket {
            bucket: format!("file://{}", bucket.display()),
            prefix: String::new(),
            endpoint: None,
            region: String::new(),
            ca: None,
            virtual_hosted: false,
            kms_key: None,
            access_key_id: String::new(),
            secret_access_key: String::new(),
            session_token: None,
            encryption_key: None,
            retry: RETRY,
            patience: PATIENCE,
        };
        let repository = bucket.repository(chain_id).unwrap();
        let control = SecretKey::load(self.directory.join("control/control.key")).unwrap();
        let reader = control.public_key().fingerprint();
        let node = ArchiveClient::new(control, self.address(0, 9000), self.key(0).await);
        until("a backup with the payload", async || {
            node.open(reader).await.unwrap();
            let opened_at = SystemTime::now().try_into().unwrap();
            let subject =
                Subject { chain_id, cluster: String::new(), node: String::new(), opened_at };
            let id = create(&node, &repository, subject).await.ok()?.id;
            (verify(&repository, &id, None).await.unwrap().payloads > 0).then_some(())
        })
        .await;
        (chain_id, repository)
    }
}

/// One test, so that the changes fill the 46 s that a restore waits after the backup's last record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validators_change_without_a_loss_and_a_backup_restores_into_new_nodes() {
    let (volume, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut chain = Chain::start(volume.path().join("old"), (27, 4), &["--protocol=2"]);
    let mut ids = vec![chain.submit(0, "backed up").await];
    let (old, repository) = chain.back_up(bucket.path()).await;

    for node in 0..4 {
        let (name, other) = (format!("node-{node}"), (node + 1) % 4);
        let (home, old_key) = (chain.directory.join(&name), chain.key(node).await.to_string());
        chain.nodes[node] = None;
        let config = fs::read(home.join("node.toml")).unwrap();
        fs::remove_dir_all(&home).unwrap();
        fs::create_dir(&home).unwrap();
        fs::write(home.join("node.toml"), config).unwrap();
        ids.push(chain.submit(other, &format!("without {name}")).await);
        if node == 0 {
            chain.refuses(&["remove", "node-1"], "bring these back first: node-0").await;
            chain.refuses(&["rotate", "node-1"], "no quorum while node-1 restarts").await;
            chain.refuses(&["remove", "node-9"], "no validator node-9").await;
        }
        chain.nodes[node] = Some(run(&chain.directory, node));
        let key = chain.key(node).await.to_string();
        let is_replaced = Cell::new(false);
        let replace = async {
            // Each node's first command is killed at another point.
            let after = Duration::from_millis(100 << node);
            chain.interrupt(&["members", "replace", &name, "--key", &key], after).await;
            // A repeated command finds its work done.
            for _ in 0..2 {
                assert!(chain.members(&["replace", &name, "--key", &key]).await.contains("has 4"));
            }
            is_replaced.set(true);
        };
        let load = async {
            while !is_replaced.get() {
                let data = format!("payload {} during a replacement", ids.len());
                ids.push(chain.submit(other, &data).await);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::join!(replace, load);
        chain.refuses(&["replace", &name, "--key", &old_key], "used before").await;
    }
    for node in 0..4 {
        chain.holds(node, &ids).await;
    }

    let add = ["add", "node-4", "--host", &chain.hosts[4].clone()];
    chain.refuses(&add, "start node-4").await;
    chain.nodes.push(Some(run(&chain.directory, 4)));
    assert!(chain.members(&add).await.contains("has 5"));
    chain.holds(4, &ids).await;
    for _ in 0..2 {
        assert!(chain.members(&["remove", "node-0"]).await.contains("has 4"));
    }
    chain.nodes[0] = None;
    let rotated = chain.members(&["rotate", "node-4"]).await;
    assert_eq!(chain.members(&["rotate", "node-4"]).await, rotated, "it was rotated twice");
    chain.nodes[4] = None;
    chain.nodes[4] = Some(run(&chain.directory, 4));
    until("four validators", async || {
        let list = chain.command(&["members", "list"]).await.unwrap();
        list.contains("4 of 4 validators participate").then_some(())
    })
    .await;
    assert!(rotated.contains(&chain.key(4).await.to_string()), "{rotated}");
    chain.submit(4, "after the rotation").await;
    drop(chain);

    let chain = Chain::start(volume.path().join("new"), (28, 3), &["--restore"]);
    let new = NewChain::open(&chain.directory).unwrap();
    let nodes = new.open_restore(old).await.unwrap();
    let restored = restore(&repository, "latest", None, None, nodes.clone()).await.unwrap();
    let signed = new.sign(&nodes, (old, &restored)).await.unwrap();
    new.sign(&nodes, (old, &restored)).await.expect_err("a second genesis was saved");
    assert_eq!(new.saved_genesis(old).unwrap().as_ref(), Some(&signed));
    new.saved_genesis(Hash::ZERO).unwrap_err();
    assert_eq!(signed.genesis.protocol, 3, "the newest version with the quorum of the origin");
    new.start(&signed).await.unwrap();
    chain.holds(2, &ids[..1]).await;
    chain.submit(1, "after the restore").await;

    // A repeated restore needs none of the first validators.
    let Chain { nodes, .. } = chain;
    drop(nodes);
    new.start(&signed).await.unwrap();
}
