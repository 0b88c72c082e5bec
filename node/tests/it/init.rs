//! `init` and `dev` as a person types them: real processes, each node of `init` on its own loopback
//! address.

use crate::{
    cluster::{http, try_http, until},
    host,
    http::{now_ms, raw},
};
use cretoai_consensus::engine::{Turn, Write};
use cretoai_control::{
    api::decode_base64,
    client::{ControlClient, ControlError},
    keys::{MlDsa87, SecretKey},
};
use cretoai_node::cli::init::{load_config, read_genesis};
use cretoai_store_harness::open;
use cretoai_test_support::paths;
use cretoai_types::{
    Change, Epoch, Genesis, PublicKey, Reconfig, Signature, SignedReconfig, Verifier,
};
use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    process::{Child, Command, Output, Stdio},
    time::Instant,
};

/// A process that ends with its test, whatever becomes of that.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        for ended in [self.0.kill(), self.0.wait().map(drop)] {
            if let Err(error) = ended {
                println!("a node: {error}");
            }
        }
    }
}

pub(crate) fn command() -> Command {
    let mut command = Command::new(paths::program("cretoai-node"));
    for variable in [
        "POD_NAME",
        "POD_UID",
        "CRETO_CONTROL_KEY",
        "CRETO_CLUSTER_UID",
        "CRETO_API_LISTEN",
        "CRETO_NODE_ANONYMOUS",
    ] {
        command.env_remove(variable);
    }
    command.stdin(Stdio::null());
    command
}

/// Runs `init` for nodes that a test can call without a gateway.
pub(crate) fn init(folder: &Path, arguments: &[&str]) -> Output {
    init_as_typed(folder, &[&["--anonymous"], arguments].concat())
}

pub(crate) fn init_as_typed(folder: &Path, arguments: &[&str]) -> Output {
    command().arg("init").args(arguments).arg(folder).output().unwrap()
}

pub(crate) fn logged(command: &mut Command, log: &Path) -> Process {
    let log = File::create(log).unwrap();
    Process(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
}

pub(crate) fn run(folder: &Path, node: usize) -> Process {
    let home = folder.join(format!("node-{node}"));
    let mut command = command();
    command.args(["run", "--config"]).arg(home.join("node.toml"));
    logged(&mut command, &home.join("log"))
}

async fn post(to: SocketAddr, data: &[u8]) -> Option<(u16, String)> {
    tokio::net::TcpStream::connect(to).await.ok()?;
    let (status, body) = http(to, "POST /v1/payloads?wait=20000", data).await;
    Some((status, String::from_utf8_lossy(&body).into_owned()))
}

/// Waits for the node's API, submits, and returns the answer's text once the payload is final.
pub(crate) async fn finalised(to: SocketAddr, data: &[u8]) -> String {
    until("a final payload", async || match post(to, data).await {
        Some((200, body)) => Some(body),
        _ => None,
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_processes_from_one_init_decide_and_come_back() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path().join("chain");
    let hosts: Vec<String> = (1..=4).map(|node| host(1, node)).collect();
    let made = init(&folder, &["--nodes", "4", "--host", &hosts.join(",")]);
    let told = String::from_utf8_lossy(&made.stdout).into_owned();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let genesis = read_genesis(&folder).unwrap().unwrap().genesis;
    assert!(told.contains(&genesis.chain_id().to_string()), "{told}");
    for key in [
        "admin/admin.key",
        "control/control.key",
        "node-0/keys/identity.key",
        "node-3/keys/identity.key",
    ] {
        let mode = fs::metadata(folder.join(key)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    let home = fs::metadata(folder.join("node-0")).unwrap().permissions().mode();
    assert_eq!(home & 0o777, 0o700, "other users read no payloads");

    // Each printed command line starts a node.
    let lines: Vec<&str> = told.lines().filter(|line| line.contains("cretoai-node run")).collect();
    let typed = |node: usize| format!("--config {}/node-{node}/node.toml", folder.display());
    assert!((0..4).all(|node| lines[node].ends_with(&typed(node))), "{told}");
    let clients: Vec<SocketAddr> =
        hosts.iter().map(|host| format!("{host}:8080").parse().unwrap()).collect();
    let mut running: Vec<Process> = (0..4).map(|node| run(&folder, node)).collect();
    for (node, to) in clients.iter().enumerate() {
        let answer = finalised(*to, format!("from node {node}").as_bytes()).await;
        assert!(answer.contains("\"final\""), "{answer}");
    }
    // The control key opens their control ports, and the key of the chain's admins does not.
    let status = async |key: &str| {
        let client = ControlClient::new(&SecretKey::load(folder.join(key)).unwrap()).unwrap();
        let node = genesis.members[2].key.clone();
        client.status(format!("{}:9000", hosts[2]).parse().unwrap(), &node).await
    };
    assert_eq!(status("control/control.key").await.unwrap().name, "node-2");
    let refused = status("admin/admin.key").await.unwrap_err();
    assert!(matches!(refused, ControlError::Handshake { .. }), "{refused}");

    // Three of the nodes decide, and the fourth goes on from its volume, with the genesis file
    // still there.
    drop(running.pop());
    finalised(clients[0], b"with three of four").await;
    running.push(run(&folder, 3));
    finalised(clients[3], b"from the node that came back").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_genesis_of_another_chain_stops_the_start() {
    let volume = tempfile::tempdir().unwrap();
    let (ours, other) = (volume.path().join("ours"), volume.path().join("other"));
    let address = host(2, 1);
    for folder in [&ours, &other] {
        assert!(init(folder, &["--nodes", "1", "--host", &address]).status.success());
    }
    let node = run(&ours, 0);
    finalised(format!("{address}:8080").parse().unwrap(), b"alone").await;
    drop(node);
    let genesis = fs::read(other.join("genesis")).unwrap();
    fs::write(ours.join("node-0/genesis"), genesis).unwrap();
    let start = || {
        let config = ours.join("node-0/node.toml");
        let ended = command().args(["run", "--config"]).arg(config).output().unwrap();
        assert_eq!(ended.status.code(), Some(1));
        String::from_utf8_lossy(&ended.stderr).into_owned()
    };
    let told = start();
    assert!(told.contains("genesis file"), "{told}");
    fs::write(ours.join("node-0/genesis"), b"nonsense").unwrap();
    let told = start();
    assert!(told.contains("is not a genesis"), "{told}");
}

#[tokio::test]
async fn a_node_of_another_name_does_not_take_part_with_a_validators_volume() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path().join("chain");
    let address = host(2, 2);
    assert!(init(&folder, &["--nodes", "1", "--host", &address]).status.success());
    let node = run(&folder, 0);
    finalised(format!("{address}:8080").parse().unwrap(), b"alone").await;
    drop(node);
    // As in a pod, where no file offers the genesis.
    fs::remove_file(folder.join("node-0/genesis")).unwrap();
    let mut copy = command();
    copy.env("POD_NAME", "debug").args(["run", "--config"]).arg(folder.join("node-0/node.toml"));
    let ended = copy.output().unwrap();
    let told = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert_eq!(ended.status.code(), Some(1), "{told}");
    assert!(told.contains("the key of validator node-0") && told.contains("named debug"), "{told}");
}

/// A stale key is replaced at the next start. The genesis file still names the old one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_key_was_replaced_starts_with_its_genesis_file() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path().join("chain");
    let address = host(2, 3);
    assert!(init(&folder, &["--nodes", "1", "--host", &address]).status.success());
    let to: SocketAddr = format!("{address}:8080").parse().unwrap();
    let node = run(&folder, 0);
    let answer: serde_json::Value = serde_json::from_str(&finalised(to, b"old").await).unwrap();
    drop(node);
    let stale = Turn { writes: vec![Write::Stale], sync: true, ..Turn::default() };
    open(&folder.join("node-0/db")).log().write(&stale).unwrap();
    let _node = run(&folder, 0);
    // The chain has lost its only validator.
    let path = format!("GET /v1/payloads/{}?stale=true", answer["id"].as_str().unwrap());
    let read = until("an answer", async || {
        try_http(to, &path, b"").await.filter(|(status, _)| *status != 503)
    });
    assert_eq!(read.await, (200, b"old".to_vec()));
}

/// As a machine outside of Kubernetes does: no operator reaches its control port.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_joins_by_what_it_prints_and_an_order_that_a_member_passes_on() {
    let volume = tempfile::tempdir().unwrap();
    let (folder, home) = (volume.path().join("chain"), volume.path().join("vm-1"));
    let (hosts, own) = ([4, 5, 6].map(|node| host(2, node)), host(2, 7));
    let address = &hosts[0];
    assert!(init(&folder, &["--nodes", "3", "--host", &hosts.join(",")]).status.success());
    let genesis = read_genesis(&folder).unwrap().unwrap().genesis;
    let _nodes: Vec<Process> = (0..3).map(|node| run(&folder, node)).collect();
    finalised(format!("{address}:8080").parse().unwrap(), b"three").await;

    fs::create_dir(&home).unwrap();
    fs::copy(folder.join("genesis"), home.join("genesis")).unwrap();
    let config = home.join("node.toml");
    let peers = hosts.each_ref().map(|host| format!("'/ip4/{host}/udp/9001/quic'"));
    let text = format!(
        "[node]\nid = 'vm-1'\ndata_dir = {home:?}\n\
         [network]\nlisten_addr = '{own}:9000'\nbootstrap_peers = [{}]\n\
         [storage]\ncache_size_mb = 8\nwrite_buffer_mb = 8\n",
        peers.join(", ")
    );
    fs::write(&config, text).unwrap();
    let mut prove = command();
    prove.args(["keys", "prove", "--chain", &genesis.chain_name, "--config"]).arg(&config);
    let told = String::from_utf8(prove.output().unwrap().stdout).unwrap();
    let field = |name: &str| {
        let line = told.lines().find_map(|line| line.trim().strip_prefix(name));
        decode_base64(line.unwrap().trim()).unwrap()
    };
    assert!(told.starts_with("- name: vm-1\n"), "{told}");
    let key = PublicKey::from_slice(&field("publicKey:")).unwrap();
    let proof = Signature::from_slice(&field("proof:")).unwrap();
    let message = Genesis::possession_message(&genesis.chain_name, "vm-1");
    assert!(MlDsa87.verify(&key, &message, &proof));

    let mut start = command();
    start.args(["run", "--config"]).arg(&config);
    let refused = String::from_utf8(start.output().unwrap().stderr).unwrap();
    assert!(refused.contains("does not name validator vm-1"), "{refused}");
    let _machine = logged(start.arg("--learner"), &home.join("log"));
    let load = |file: &str| SecretKey::load(folder.join(file)).unwrap();
    let client = ControlClient::new(&load("control/control.key")).unwrap();
    let (control, member) =
        (format!("{address}:9000").parse().unwrap(), genesis.members[0].key.clone());
    client.admit_learners(control, &member, std::slice::from_ref(&key)).await.unwrap();
    let fingerprint = key.fingerprint().to_string();
    until("a connection with the machine", async || {
        let status = client.status(control, &member).await.ok()?;
        (status.guests == [fingerprint.as_str()]).then_some(())
    })
    .await;
    let change = Change::Add { name: "vm-1".into(), key };
    let order = Reconfig::new(Epoch(0), now_ms() + 300_000, change);
    let admin = load("admin/admin.key");
    let order = SignedReconfig::new(order, genesis.chain_id(), &genesis.admins, &[&admin]);
    until("the next epoch", async || {
        // Without effect until the machine has copied the chain.
        if let Err(why) = client.reconfigure(control, &member, &order).await {
            println!("the order waits: {why}");
        }
        client.status(control, &member).await.ok().filter(|status| status.epoch == 1)
    })
    .await;
    finalised(format!("{own}:8080").parse().unwrap(), b"from the fourth").await;
}

#[test]
fn init_closes_every_node_for_a_gateway_whose_secrets_only_their_owner_reads() {
    for flags in [&[][..], &["--restore"]] {
        let volume = tempfile::tempdir().unwrap();
        let folder = volume.path();
        assert!(init_as_typed(folder, flags).status.success());

        let seed = fs::read(folder.join("gateway/gateway.key")).unwrap();
        let key = SecretKey::from_seed(&seed.try_into().unwrap()).unwrap();
        for node in 0..4 {
            let served = fs::read_to_string(folder.join(format!("node-{node}/gateway"))).unwrap();
            assert_eq!(served.trim(), key.public_key().fingerprint().to_string());
        }
        for secret in ["gateway/gateway.key", "gateway/tls.key", "clients/shipper.token"] {
            let mode = fs::metadata(folder.join(secret)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{secret}");
        }
    }
}

/// No machine has this address, so a node that is allowed to serve there fails to bind it.
const FOREIGN_ADDRESS: &str = "192.0.2.1";

#[test]
fn node_without_a_gateway_serves_other_machines_only_on_request() {
    let volume = tempfile::tempdir().unwrap();
    let host = format!("--host={FOREIGN_ADDRESS}");
    let (open, closed) = (volume.path().join("open"), volume.path().join("closed"));
    let printed = String::from_utf8(init(&open, &["--nodes=1", &host]).stdout).unwrap();
    assert!(printed.contains("node.toml --anonymous\n"), "{printed}");
    assert!(init_as_typed(&closed, &["--nodes=1", &host]).status.success());

    let run = |chain: &Path| format!("run --config={}/node-0/node.toml", chain.display());
    let dev = format!("dev --dir={}", open.display());
    for (line, is_refused) in [
        (run(&open), true),
        (run(&open) + " --anonymous", false),
        (run(&open) + " --cluster-uid=of-the-operator", false),
        (run(&closed), false),
        (dev.clone(), true),
        (dev + " --anonymous", false),
        (format!("dev --nodes=1 {host}"), true),
    ] {
        // That variable is the gateway's, and has no effect on a node.
        let ended =
            command().env("CRETO_ANONYMOUS", "true").args(line.split(' ')).output().unwrap();
        let error = String::from_utf8(ended.stderr).unwrap();
        let expected = if is_refused { "pass --anonymous" } else { "metrics.port" };
        assert!(!ended.status.success() && error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn init_never_overwrites() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path().join("chain");
    assert!(init(&folder, &["--nodes", "3"]).status.success());
    let files = || {
        ["genesis", "admin/admin.key", "node-2/keys/identity.key", "node-2/node.toml"]
            .map(|file| fs::read(folder.join(file)).unwrap())
    };
    let before = files();
    let again = init(&folder, &["--nodes", "3"]);
    let told = String::from_utf8_lossy(&again.stderr).into_owned();
    assert_eq!(again.status.code(), Some(1));
    assert!(told.contains("is not empty") && told.contains("--if-missing"), "{told}");
    let kept = init(&folder, &["--nodes", "3", "--if-missing"]);
    assert!(kept.status.success());
    assert!(String::from_utf8_lossy(&kept.stdout).contains("nothing was changed"));
    assert_eq!(files(), before);
    let more = init(&folder, &["--nodes", "4", "--if-missing"]);
    let told = String::from_utf8_lossy(&more.stderr).into_owned();
    assert!(!more.status.success() && told.contains("a chain of 3 nodes"), "{told}");
    assert_eq!(files(), before);

    // An unfinished chain is not taken for a chain.
    fs::remove_file(folder.join("genesis")).unwrap();
    assert_eq!(init(&folder, &["--nodes", "3", "--if-missing"]).status.code(), Some(1));
    // Refused arguments make no folder.
    for refused in [["--nodes", "2"], ["--nodes", "32"], ["--host", "a,b"]] {
        let folder = volume.path().join("refused");
        assert_eq!(init(&folder, &refused).status.code(), Some(1), "{refused:?}");
        assert!(!folder.exists(), "{refused:?}");
    }
    let folder = volume.path().join("crash");
    assert_eq!(init(&folder, &["--fault-model", "crash"]).status.code(), Some(1));
    assert!(init(&folder, &["--fault-model", "crash", "--nodes", "3"]).status.success());
}

#[test]
fn a_chain_that_was_moved_is_read_where_it_is_now() {
    let volume = tempfile::tempdir().unwrap();
    let (old, new) = (volume.path().join("old"), volume.path().join("new"));
    assert!(init(&old, &["--nodes", "1"]).status.success());
    fs::rename(&old, &new).unwrap();
    let (config, home) = (load_config(&new, 0).unwrap(), new.join("node-0"));
    assert_eq!(config.storage.path, home.join("db"));
    assert_eq!(config.crypto.key_path, home.join("keys"));
    assert_eq!(config.node.data_dir, home);
}

#[test]
fn init_fills_volumes_that_are_mounted_and_gives_them_to_the_nodes_user() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path();
    // An empty folder is what a new volume looks like.
    fs::create_dir(folder.join("node-0")).unwrap();
    // Anybody may give a file to himself, and nobody but root may give it away.
    let me = fs::metadata(folder).unwrap();
    let (user, group) = if me.uid() == 0 { (65532, 65533) } else { (me.uid(), me.gid()) };
    let owner = format!("{user}:{group}");
    let made = init_as_typed(folder, &["--nodes", "1", "--owner", &owner]);
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let owner_of = |path: &str| {
        let file = fs::metadata(folder.join(path)).unwrap();
        (file.uid(), file.gid())
    };
    for path in ["node-0", "node-0/keys", "node-0/keys/identity.key", "node-0/node.toml"] {
        assert_eq!(owner_of(path), (user, group), "{path}");
    }
    for path in ["gateway", "gateway/gateway.key", "gateway/tokens.toml", "gateway/tls.key"] {
        assert_eq!(owner_of(path), (user, group), "{path}");
    }
    assert_eq!(owner_of("clients/auditor.token").0, me.uid(), "no server reads a token");
    assert_eq!(owner_of("admin/admin.key").0, me.uid(), "no node reads the admin key");

    let used = volume.path().join("used");
    fs::create_dir_all(used.join("node-0/keys")).unwrap();
    assert_eq!(init(&used, &["--nodes", "1"]).status.code(), Some(1), "somebody's folder");
    assert_eq!(init(&used, &["--owner", "nobody"]).status.code(), Some(2));
}

#[test]
fn dev_without_its_ports_says_how_to_have_others() {
    let address = host(3, 2);
    let _other = TcpListener::bind(format!("{address}:8080")).unwrap();
    let ended = command().args(["dev", "--nodes", "1", "--host", &address]).output().unwrap();
    let told = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert_eq!(ended.status.code(), Some(1));
    assert!(told.contains(&format!("{address}:8080")) && told.contains("--host"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_is_a_chain_in_one_process_that_stays_in_its_folder() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path().join("chain");
    let address = host(3, 1);
    let dev = |log: &str| {
        let mut command = command();
        command.args(["dev", "--host", &address, "--dir"]).arg(&folder);
        logged(&mut command, &volume.path().join(log))
    };
    let at = |port: u16| -> SocketAddr { format!("{address}:{port}").parse().unwrap() };
    let began = Instant::now();
    let running = dev("first");
    let answer = finalised(at(8380), b"to the fourth node").await;
    println!("first final payload of `dev` after {:?}", began.elapsed());
    assert!(answer.contains("\"final\""), "{answer}");
    until("the addresses", async || {
        let told = fs::read_to_string(volume.path().join("first")).unwrap();
        told.contains(&format!("http://{address}:8080")).then_some(())
    })
    .await;
    // The name of a stranger's page leads here now.
    for port in [8080, 9090] {
        let request = b"GET / HTTP/1.1\r\nHost: stranger.example\r\nConnection: close\r\n\r\n";
        let (status, code, told) = raw(at(port), request, false).await.error();
        assert_eq!((status, &*code), (421, "foreign_host"), "{told}");
        assert!(told.contains("--allowed-host stranger.example"), "{told}");
    }
    let chain = read_genesis(&folder).unwrap().unwrap().genesis.chain_id();
    drop(running);

    let _running = dev("second");
    finalised(at(8080), b"after the restart").await;
    assert_eq!(read_genesis(&folder).unwrap().unwrap().genesis.chain_id(), chain);
    let id: serde_json::Value = serde_json::from_str(&answer).unwrap();
    let path = format!("GET /v1/payloads/{}", id["id"].as_str().unwrap());
    // The other three are a quorum, so this node may still be starting.
    let read = until("an answer", async || {
        try_http(at(8180), &path, b"").await.filter(|(status, _)| *status != 503)
    });
    assert_eq!(read.await, (200, b"to the fourth node".to_vec()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_serves_at_its_port_and_survives_a_killed_leader() {
    let volume = tempfile::tempdir().unwrap();
    let (address, log) = (host(3, 3), volume.path().join("log"));
    let dev = |port: &str| {
        let mut command = command();
        command.args(["dev", "--host", &address, "--port", port, "--dir"]);
        command.arg(volume.path().join("chain"));
        command
    };
    let refusal = |port| String::from_utf8(dev(port).output().unwrap().stderr).unwrap();
    assert!(refusal("65000").contains("use 1 to 64225"));

    let running = logged(&mut dev("3000"), &log);
    let printed = async |text: &str| {
        until(text, async || {
            let log = fs::read_to_string(&log).unwrap();
            log.lines().find(|line| line.contains(text)).map(str::to_owned)
        })
        .await
    };
    printed("kill -USR1").await;
    let pid = rustix::process::Pid::from_child(&running.0);
    rustix::process::kill_process(pid, rustix::process::Signal::USR1).unwrap();
    let killed: u16 = printed("is down").await["node-".len()..][..1].parse().unwrap();
    let at = |node: u16| format!("{address}:{}", 3000 + node % 4 * 100).parse().unwrap();
    finalised(at(killed + 1), b"without the leader").await;
    finalised(at(killed), b"after its restart").await;
    drop(running);

    assert!(refusal("4000").contains("uses port 3000"));
}
