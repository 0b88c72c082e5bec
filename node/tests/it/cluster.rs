//! Four whole nodes in one process, on loopback. They get their genesis through their control ports
//! and payloads through their client ports, and are stopped and started again on the same volumes.

use crate::{
    host,
    http::{now_ms, post, retry},
};
use cretoai_control::{
    api::{NEEDED_DATAGRAM, NodeStatus, Role},
    client::ControlClient,
    keys::{MlDsa87, SecretKey},
};
use cretoai_node::{
    config::Config,
    http::server_state::Identification,
    run::{KILLED, Options, run_until},
    runtime::NodeRuntime,
};
use cretoai_test_support::paths;
pub(crate) use cretoai_test_support::poll::until;
use cretoai_types::{
    AdminPolicy, Change, Epoch, Genesis, GenesisMember, NodeId, PublicKey, Reconfig, SignedGenesis,
    SignedReconfig,
};
use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::Path,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::oneshot,
    task::JoinHandle,
};

const NODES: usize = 4;
pub(crate) const CLUSTER: &str = "a-cluster";

#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) control: SocketAddr,
    pub(crate) clients: SocketAddr,
    pub(crate) metrics: SocketAddr,
    pub(crate) quic: SocketAddr,
}

/// Ports of an address that no other test process uses, and below the range that the system hands
/// out to clients, so that nobody takes one while a node is away. They are free at all addresses,
/// because the S3 server takes no others.
pub(crate) fn addresses(nodes: usize) -> Vec<Addresses> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    crate::raise_file_limit();
    let ip = host(0, 1).parse().unwrap();
    let free = || loop {
        let next = std::process::id() * 64 + NEXT.fetch_add(1, Ordering::Relaxed);
        let port = 10_000 + (next % 10_000) as u16;
        let all = (Ipv4Addr::UNSPECIFIED, port);
        if TcpListener::bind(all).is_ok() && UdpSocket::bind(all).is_ok() {
            return SocketAddr::new(ip, port);
        }
    };
    (0..nodes)
        .map(|_| Addresses { control: free(), clients: free(), metrics: free(), quic: free() })
        .collect()
}

/// A node in this process, which stops when this is dropped. Drop it before its volume: a failed
/// write kills the process, and under `cargo test` all other tests with it.
pub(crate) struct Running {
    stop: Option<oneshot::Sender<()>>,
    ended: JoinHandle<anyhow::Result<()>>,
}

impl Running {
    /// Stops the node as SIGTERM does. Returns how long that took.
    pub(crate) async fn stop(mut self) -> Duration {
        let started = Instant::now();
        self.stop.take().unwrap().send(()).unwrap();
        (&mut self.ended).await.unwrap().unwrap();
        started.elapsed()
    }
}

impl Drop for Running {
    /// The node's threads would outlive the test's runtime. That runtime must be multi-threaded, so
    /// that its workers stop the node while this thread waits.
    fn drop(&mut self) {
        drop(self.stop.take());
        let started = Instant::now();
        while !self.ended.is_finished() && started.elapsed() < Duration::from_secs(30) {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

pub(crate) fn start(n: usize, volume: &Path, all: &[Addresses], admin: &SecretKey) -> Running {
    start_at(n, all[n], volume, all, admin)
}

/// The node.toml of a node that knows where these others are.
pub(crate) fn node_toml(n: usize, own: Addresses, volume: &Path, all: &[Addresses]) -> String {
    let peer = |a: &Addresses| format!("'/ip4/{}/udp/{}/quic'", a.quic.ip(), a.quic.port());
    let peers: Vec<String> = all.iter().map(peer).collect();
    format!(
        "[node]\nid = 'node-{n}'\ndata_dir = {:?}\n\
         [network]\nlisten_addr = '{}'\nquic_port = {}\nbootstrap_peers = [{}]\n\
         [storage]\ncache_size_mb = 8\nwrite_buffer_mb = 8\n[metrics]\nport = {}\n",
        volume.join(format!("node-{n}")),
        own.control,
        own.quic.port(),
        peers.join(", "),
        own.metrics.port()
    )
}

fn start_at(
    n: usize,
    own: Addresses,
    volume: &Path,
    all: &[Addresses],
    admin: &SecretKey,
) -> Running {
    run(n, own, &node_toml(n, own, volume, all), admin)
}

/// Starts a node with this node.toml.
pub(crate) fn run(n: usize, own: Addresses, node_toml: &str, admin: &SecretKey) -> Running {
    let config = Config::parse(node_toml, None).unwrap();
    let identification = Identification {
        name: format!("node-{n}"),
        pod_uid: format!("uid-{n}"),
        cluster_uid: CLUSTER.into(),
        control: Some(admin.public_key().fingerprint()),
        token_path: None,
    };
    let options = Options {
        api_listen: own.clients,
        allowed_hosts: Vec::new(),
        identification,
        stop_grace: Duration::ZERO,
        genesis: None,
        learner: false,
        file: None,
    };
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async move { stopped.await.map_or(KILLED, |()| "the test") };
    let ended = tokio::spawn(async move {
        // The network threads of a stopped node close its socket in the background.
        let began = Instant::now();
        while UdpSocket::bind(config.quic_address()).is_err() && began.elapsed().as_secs() < 10 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let ended = run_until::<NodeRuntime>(config, options, stopped).await;
        if let Err(error) = &ended {
            println!("node-{n}: {error:#}");
        }
        ended
    });
    Running { stop: Some(stop), ended }
}

/// Sends one request on a new connection, and returns the bytes of the response.
pub(crate) async fn round_trip(
    to: SocketAddr,
    line: &str,
    headers: &str,
    body: &[u8],
) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(to).await?;
    let head = format!(
        "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Length: {}\r\n{headers}\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).await?;
    let mut response = vec![];
    stream.read_to_end(&mut response).await?;
    Ok(response)
}

pub(crate) async fn http(to: SocketAddr, head: &str, body: &[u8]) -> (u16, Vec<u8>) {
    try_http(to, head, body).await.unwrap()
}

/// Sends a request. The result is nothing if the other end is not there, or goes before its answer
/// is whole.
pub(crate) async fn try_http(to: SocketAddr, head: &str, body: &[u8]) -> Option<(u16, Vec<u8>)> {
    let headers = "Content-Type: application/octet-stream\r\n";
    let mut answer = round_trip(to, head, headers, body).await.ok()?;
    let split = answer.windows(4).position(|w| w == b"\r\n\r\n")?;
    let status =
        String::from_utf8_lossy(&answer[..split]).split(' ').nth(1).unwrap().parse().unwrap();
    Some((status, answer.split_off(split + 4)))
}

pub(crate) async fn all_ready(
    client: &ControlClient,
    all: &[Addresses],
    keys: &[PublicKey],
) -> Vec<NodeStatus> {
    let mut statuses = vec![];
    for (own, key) in all.iter().zip(keys) {
        statuses.push(
            until("readiness", async || match client.status(own.control, key).await {
                Ok(status) if status.ready => Some(status),
                _ => None,
            })
            .await,
        );
    }
    statuses
}

/// Waits until all nodes are at one sequence, and returns it with its chain hash.
pub(crate) async fn agreed(
    client: &ControlClient,
    all: &[Addresses],
    keys: &[PublicKey],
) -> (u64, String) {
    until("agreement", async || {
        let mut places = vec![];
        for (own, key) in all.iter().zip(keys) {
            let status = client.status(own.control, key).await.ok()?;
            places.push((status.sequence, status.chain_hash));
        }
        places.dedup();
        if let [only] = places.as_slice() { Some(only.clone()) } else { None }
    })
    .await
}

/// Attests all, signs the genesis, hands it in.
pub(crate) async fn birth(
    client: &ControlClient,
    all: &[Addresses],
    admin: &SecretKey,
) -> (SignedGenesis, Vec<PublicKey>) {
    let mut members = vec![];
    for own in all {
        let (key, attestation) =
            until("attestation", async || client.attest(own.control, &[1; 32], CLUSTER).await.ok())
                .await;
        assert_eq!(
            (attestation.chain_id.as_ref(), attestation.cluster_uid.as_str()),
            (None, CLUSTER)
        );
        let proof = attestation.possession_signature().unwrap();
        members.push(GenesisMember { name: attestation.pod_name, key, proof });
    }
    let keys: Vec<PublicKey> = members.iter().map(|m| m.key.clone()).collect();
    assert_eq!(client.status(all[0].control, &keys[0]).await.unwrap().role, Role::Waiting);
    let others: Vec<SocketAddr> = all.iter().skip(1).map(|own| own.quic).collect();
    until("datagrams between waiting nodes", async || {
        let longest = client.datagrams(all[0].control, &keys[0], &others).await.unwrap();
        longest.iter().all(|length| *length >= NEEDED_DATAGRAM).then_some(())
    })
    .await;
    let admins = AdminPolicy::one(admin.public_key().clone());
    let genesis = Genesis::new(CLUSTER, admins, members, 1_700_000_000_000);
    let signed = SignedGenesis::sign(genesis, &[admin]);
    for (own, key) in all.iter().zip(&keys) {
        client.put_genesis(own.control, key, &signed).await.unwrap();
    }
    (signed, keys)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_nodes_are_born_decide_stop_and_go_on() {
    let volume = tempfile::tempdir().unwrap();
    let all = addresses(NODES);
    let admin = SecretKey::from_seed(&[42; 32]).unwrap();
    let client = ControlClient::new(&admin).unwrap();
    let mut running: Vec<Running> =
        (0..NODES).map(|n| start(n, volume.path(), &all, &admin)).collect();

    let (signed, keys) = birth(&client, &all, &admin).await;
    let born = Instant::now();
    let statuses = all_ready(&client, &all, &keys).await;
    println!("ready {:?} after the first genesis was handed in", born.elapsed());
    for status in &statuses {
        assert_eq!(status.role, Role::Validator);
        assert_eq!(
            status.chain_id.as_deref(),
            Some(signed.genesis.chain_id().to_string().as_str())
        );
        let quorum = status.quorum.unwrap();
        assert_eq!((quorum.members, quorum.required, quorum.fault_tolerance), (4, 3, 1));
    }

    // Payloads of many sizes through every node, each read back everywhere.
    let mut ids = vec![];
    for (n, size) in [1, 7, 512, 4_096, 70_000, 128 * 1024].into_iter().enumerate() {
        let data = vec![n as u8 + 1; size];
        let (status, body) =
            http(all[n % NODES].clients, "POST /v1/payloads?wait=20000", &data).await;
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!((status, json["outcome"].as_str()), (200, Some("executed")), "{json}");
        println!("{size} bytes final in {} ms", json["latencyMs"]);
        ids.push((json["id"].as_str().unwrap().to_owned(), data));
    }
    // One vertex has all payloads of a batch.
    let batch = format!(r#"{{"payloads":[{}]}}"#, [r#"{"data":"eA=="}"#; 200].join(","));
    let (path, kind) = ("/v1/payloads:batch?wait=20000", "Content-Type: application/json\r\n");
    let told = post(all[1].clients, path, kind, batch.as_bytes()).await.json();
    let answers = told["answers"].as_array().unwrap();
    let sequences: BTreeSet<u64> =
        answers.iter().map(|answer| answer["payload"]["sequence"].as_u64().unwrap()).collect();
    assert_eq!((answers.len(), sequences.len()), (200, 1), "{sequences:?}");
    let before = agreed(&client, &all, &keys).await;
    for (id, data) in &ids {
        for own in &all {
            assert_eq!(
                http(own.clients, &format!("GET /v1/payloads/{id}"), b"").await,
                (200, data.clone())
            );
        }
    }

    // One node away: the chain goes on; back again, it catches up.
    let last = running.pop().unwrap();
    println!("stopped in {:?}", last.stop().await);
    let (status, _) =
        http(all[0].clients, "POST /v1/payloads?wait=20000", b"with three of four").await;
    assert_eq!(status, 200);
    // Nothing else is decided until somebody asks whether it is too late for a payload.
    let until_ms = now_ms();
    tokio::time::sleep(Duration::from_secs(1)).await;
    until("the refusal of a late payload", async || {
        let answer = retry(all[0].clients, until_ms, b"x").await;
        (answer.status == 400).then_some(())
    })
    .await;
    running.push(start(3, volume.path(), &all, &admin));
    all_ready(&client, &all, &keys).await;
    let between = agreed(&client, &all, &keys).await;
    assert!(between.0 > before.0);

    // While the leader is away, another node leads and the chain goes on. Once back, the old leader
    // follows.
    let leader = client.status(all[0].control, &keys[0]).await.unwrap().leader.unwrap();
    let old: usize = leader.strip_prefix("node-").unwrap().parse().unwrap();
    let leading = running.remove(old);
    println!("stopped the leader {leader} in {:?}", leading.stop().await);
    let others: Vec<usize> = (0..NODES).filter(|n| *n != old).collect();
    let (status, body) =
        http(all[others[0]].clients, "POST /v1/payloads?wait=20000", b"without the old leader")
            .await;
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    // On a busy machine a further view change may be under way, even one to the old leader.
    for n in &others {
        until("a view with another leader", async || {
            let status = client.status(all[*n].control, &keys[*n]).await.unwrap();
            (status.view > 0 && status.leader.is_some_and(|now| now != leader)).then_some(())
        })
        .await;
    }
    let metrics = until("an active view", async || {
        let metrics = http(all[others[1]].metrics, "GET /metrics", b"").await.1;
        Some(String::from_utf8(metrics).unwrap()).filter(|it| it.contains("cretoai_view_active 1"))
    })
    .await;
    for name in
        ["cretoai_view_changes_total", "cretoai_reputation{node_id=\"0\"} 10", "cretoai_epoch 0"]
    {
        assert!(metrics.contains(name), "{name} is missing in\n{metrics}");
    }
    running.insert(old, start(old, volume.path(), &all, &admin));
    let statuses = all_ready(&client, &all, &keys).await;
    let between = agreed(&client, &all, &keys).await.max(between);
    assert!(statuses.iter().all(
        |s| s.suspected.is_empty() && s.members.iter().all(|m| m.reputation == 10 && !m.banned)
    ));
    let (status, body) = http(all[0].clients, "GET /v1/evidence", b"").await;
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, json["total"].as_u64()), (200, Some(0)), "{json}");

    // All nodes are stopped and started on their volumes, and the same chain goes on.
    for node in running {
        let took = node.stop().await;
        assert!(took < Duration::from_secs(20), "stopping took {took:?}");
    }
    let restarted = Instant::now();
    let running: Vec<Running> = (0..NODES).map(|n| start(n, volume.path(), &all, &admin)).collect();
    let statuses = all_ready(&client, &all, &keys).await;
    println!("all four restarted and ready in {:?}", restarted.elapsed());
    assert!(statuses.iter().all(|s| s.sequence >= between.0));
    let (status, body) =
        http(all[1].clients, "POST /v1/payloads?wait=20000", b"after the restart").await;
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    assert!(agreed(&client, &all, &keys).await.0 > between.0);
    let (id, data) = &ids[5];
    assert_eq!(
        http(all[2].clients, &format!("GET /v1/payloads/{id}"), b"").await,
        (200, data.clone())
    );
    for node in running {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fifth_node_learns_joins_leaves_and_comes_back_as_another() {
    let volume = tempfile::tempdir().unwrap();
    let mut all = addresses(NODES + 1);
    let joining = all.pop().unwrap();
    let admin = SecretKey::from_seed(&[43; 32]).unwrap();
    let client = ControlClient::new(&admin).unwrap();
    let mut running: Vec<Running> =
        (0..NODES).map(|n| start(n, volume.path(), &all, &admin)).collect();
    let (signed, mut keys) = birth(&client, &all, &admin).await;
    all_ready(&client, &all, &keys).await;
    let post = async |to: &Addresses, data: &[u8]| {
        http(to.clients, "POST /v1/payloads?wait=20000", data).await
    };
    for n in 0..5_u8 {
        assert_eq!(post(&all[0], &[n; 100]).await.0, 200);
    }

    // The learner is no member and knows the addresses of the others. They do not know its address.
    running.push(start_at(NODES, joining, volume.path(), &all, &admin));
    let (key, _) =
        until("attestation", async || client.attest(joining.control, &[2; 32], CLUSTER).await.ok())
            .await;
    client.put_genesis_to_learner(joining.control, &key, &signed).await.unwrap();
    for (own, member) in all.iter().zip(&keys) {
        client.admit_learners(own.control, member, std::slice::from_ref(&key)).await.unwrap();
    }
    let (sequence, chain_hash) = agreed(&client, &all, &keys).await;
    let learnt = until("the learner follows", async || {
        client.status(joining.control, &key).await.ok().filter(|status| status.sequence >= sequence)
    })
    .await;
    assert_eq!((learnt.role, learnt.ready), (Role::Learner, false));
    assert!(
        learnt
            .recent
            .iter()
            .any(|record| record.sequence == sequence && record.chain_hash == chain_hash)
    );
    assert_eq!(post(&joining, b"a learner takes nothing in").await.0, 503);

    let change = Change::Add { name: "node-4".into(), key: key.clone() };
    // The admin may sign days before. The new node declares last that it is ready.
    let reconfig = Reconfig::new(Epoch(0), now_ms() + 5 * 24 * 3_600_000, change.clone());
    let content = &signed.genesis;
    let chain_id = content.chain_id();
    let by_admin = SignedReconfig::new(reconfig, chain_id, &content.admins, &[&admin]);
    let (ready, signature) =
        client.consent(joining.control, &key, Epoch(0), &change).await.unwrap();
    let order = SignedReconfig { ready, consents: vec![signature], ..by_admin };
    let unsigned = SignedReconfig { admins: vec![], ..order.clone() };
    let waits = client.reconfigure(all[1].control, &keys[1], &unsigned).await.unwrap_err();
    assert!(waits.to_string().contains("0 of 1"), "{waits}");
    // The new node hands the order in itself, as that of an owner without a validator does.
    client.reconfigure(joining.control, &key, &order).await.unwrap();
    all.push(joining);
    keys.push(key);
    let statuses = until("the next epoch", async || {
        let mut statuses = vec![];
        for (own, key) in all.iter().zip(&keys) {
            statuses.push(
                client
                    .status(own.control, key)
                    .await
                    .ok()
                    .filter(|status| status.epoch == 1 && status.ready)?,
            );
        }
        Some(statuses)
    })
    .await;
    for status in &statuses {
        assert_eq!(
            (status.role, status.quorum.unwrap().required, status.members.len()),
            (Role::Validator, 4, 5)
        );
    }
    // Any node proves who the validators are, from the genesis on.
    let ends = client.epoch_ends(all[4].control, Epoch(0)).await.unwrap();
    let first = signed.genesis.validators();
    assert_eq!((ends.len(), ends[0].validators.members.len()), (1, 5));
    ends[0].verify(chain_id, &first, &MlDsa87).unwrap();
    let mut forged = ends[0].clone();
    forged.validators.members.pop();
    forged.verify(chain_id, &first, &MlDsa87).unwrap_err();
    assert_eq!(client.epoch_ends(all[0].control, Epoch(1)).await.unwrap(), []);
    let (proven, status) = client.identify(all[4].control).await.unwrap();
    assert_eq!((&proven, status.name.as_str()), (&keys[4], "node-4"));
    // The same order again is void, and the new one takes payloads like the others.
    assert!(client.reconfigure(all[1].control, &keys[1], &order).await.is_err());
    assert_eq!(post(&joining, b"from the fifth").await.0, 200);
    // All members have to be connected with the new one: with an old member away, the new member's
    // vote is needed.
    // The first threshold fits the four of the genesis alone, and the second one the five of now.
    for threshold in ["0.6", "0.8"] {
        running.remove(3).stop().await;
        assert_eq!(post(&all[0], b"with the vote of the fifth").await.0, 200);
        let file = node_toml(3, all[3], volume.path(), &all);
        let file = file + &format!("[consensus]\nquorum_threshold = {threshold}\n");
        running.insert(3, run(3, all[3], &file, &admin));
        until("the return of the fourth", async || {
            client.status(all[3].control, &keys[3]).await.ok().filter(|status| status.ready)
        })
        .await;
    }

    // The member leaves. Its key never votes again, so it comes back with another key and its
    // records.
    let leave = Reconfig::new(Epoch(1), now_ms() + 40_000, Change::Remove { id: NodeId(4) });
    let leave = SignedReconfig::new(leave, chain_id, &content.admins, &[&admin]);
    client.reconfigure(all[1].control, &keys[1], &leave).await.unwrap();
    let spent = keys.pop().unwrap();
    until("the fifth sees that it left", async || {
        client.status(joining.control, &spent).await.ok().filter(|status| status.epoch == 2)
    })
    .await;
    running.pop().unwrap().stop().await;
    running.push(start_at(NODES, joining, volume.path(), &all, &admin));
    let (fresh, status) = until("the fifth is back", async || {
        client.identify(joining.control).await.ok().filter(|(_, status)| status.epoch == 2)
    })
    .await;
    assert_ne!(fresh, spent);
    assert_eq!(status.role, Role::Learner);
    for node in running {
        node.stop().await;
    }
}

/// A process that ends with its test, even if the test fails.
#[cfg(feature = "external-tools")]
struct Ended(std::process::Child);

#[cfg(feature = "external-tools")]
impl Drop for Ended {
    fn drop(&mut self) {
        for ended in [self.0.kill(), self.0.wait().map(drop)] {
            if let Err(error) = ended {
                println!("the attacker: {error}");
            }
        }
    }
}

/// One of four nodes is a separate process that attacks: as the leader it proposes and commits two
/// decisions for one sequence, and it forks its lane.
#[cfg(feature = "external-tools")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attacker_is_proven_guilty_and_the_others_go_on() {
    use std::process::{Command, Stdio};
    let volume = tempfile::tempdir().unwrap();
    let all = addresses(NODES);
    let admin = SecretKey::from_seed(&[44; 32]).unwrap();
    let client = ControlClient::new(&admin).unwrap();
    let config = volume.path().join("attacker.toml");
    std::fs::write(&config, node_toml(0, all[0], volume.path(), &all)).unwrap();
    let binary = paths::program("cretoai-node");
    // `scripts/build/binaries byzantine` puts it beside the node.
    let attacker = Command::new(std::path::Path::new(&binary).with_file_name("cretoai-byzantine"))
        .args(["run", "--config"])
        .arg(&config)
        .args(["--api-listen", &all[0].clients.to_string()])
        .env("CRETO_BYZANTINE", "equivocate,lie-catch-up")
        .env("CRETO_CLUSTER_UID", CLUSTER)
        .env("CRETO_CONTROL_KEY", admin.public_key().fingerprint().to_string())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut attacker = Ended(attacker);
    let honest: Vec<Running> = (1..NODES).map(|n| start(n, volume.path(), &all, &admin)).collect();
    let (signed, keys) = birth(&client, &all, &admin).await;
    all_ready(&client, &all[1..], &keys[1..]).await;
    // The attacker puts payloads that it alone has into a lane that it forks.
    http(all[0].clients, "POST /v1/payloads?wait=0", b"to the attacker").await;
    for n in 0..20_u8 {
        let (status, body) =
            http(all[1 + usize::from(n) % 3].clients, "POST /v1/payloads?wait=20000", &[n; 64])
                .await;
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
    }
    for (own, key) in all[1..].iter().zip(&keys[1..]) {
        let suspected = until("suspicion", async || {
            let status = client.status(own.control, key).await.ok()?;
            (!status.suspected.is_empty()).then_some(status.suspected)
        })
        .await;
        assert_eq!(suspected, ["node-0"], "nobody else is framed");
    }
    let chain = agreed(&client, &all[1..], &keys[1..]).await;
    println!("the honest agree on {chain:?}");

    let (status, item) = http(all[2].clients, "GET /v1/evidence/0", b"").await;
    assert_eq!(status, 200);
    let (file, genesis) = (volume.path().join("evidence.json"), volume.path().join("genesis"));
    std::fs::write(&file, &item).unwrap();
    std::fs::write(&genesis, signed.encode()).unwrap();
    let verify = || {
        Command::new(&binary)
            .args(["verify", "evidence"])
            .arg(&file)
            .arg("--genesis")
            .arg(&genesis)
            .output()
            .unwrap()
    };
    let proven = verify();
    println!("{}", String::from_utf8_lossy(&proven.stdout));
    assert!(
        proven.status.success()
            && String::from_utf8_lossy(&proven.stdout).contains("validator node-0 (id 0)")
    );
    let exit_code = |flags: &[&str]| {
        let output =
            Command::new(&binary).args(["verify", "evidence"]).arg(&file).args(flags).output();
        output.unwrap().status.code()
    };
    let key = |index: usize| signed.genesis.members()[index].key.fingerprint().to_string();
    assert_eq!(exit_code(&[]), Some(2), "the file alone does not say whose key it is");
    assert_eq!(exit_code(&["--key", &key(0)]), Some(0));
    assert_eq!(exit_code(&["--key", &key(1)]), Some(1));
    std::fs::write(&file, String::from_utf8_lossy(&item).replace("\"epoch\":0", "\"epoch\":1"))
        .unwrap();
    assert_eq!(verify().status.code(), Some(1));

    attacker.0.kill().unwrap();
    let (status, _) =
        http(all[3].clients, "POST /v1/payloads?wait=20000", b"without the attacker").await;
    assert_eq!(status, 200);
    for node in honest {
        node.stop().await;
    }
}
