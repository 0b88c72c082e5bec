//! A lone validator is killed again and again, at random moments and at each point of a turn, while
//! clients write. No other node has the payloads that it called final: all of them must be there
//! when it is back. `scripts/long/kills` does it a thousand times.

use crate::{
    cluster::{try_http, until},
    host,
    init::{Process, init, run},
};
use cretoai_node::{
    cli::init::read_genesis,
    config::Config,
    http::server_state::Identification,
    run::{Options, run_until},
    runtime::{NodeRuntime, POINTS},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};
use tracing::{Event, Subscriber, field::Visit, level_filters::LevelFilter};
use tracing_subscriber::{
    Layer,
    filter::Targets,
    layer::{Context, SubscriberExt},
    util::SubscriberInitExt,
};

/// The number of kills, if it is not this one.
const KILLS: &str = "CRETO_TEST_KILLS";
const FEW: usize = 30;
const CLIENTS: u8 = 4;
/// The points of a turn, in order.
const NAMED: [&str; 4] = ["not written", "durable", "sent", "answered"];

/// The settings of the process that ends itself: the point, how often the point is passed before,
/// and the node.toml.
const POINT: &str = "CRETO_TEST_POINT";
const COUNT: &str = "CRETO_TEST_COUNT";
const CONFIG: &str = "CRETO_TEST_CONFIG";

/// Kills its process at a point of a turn.
struct Killer {
    point: String,
    left: AtomicU32,
}

/// Whether an event has this message.
struct Says<'p>(&'p str, bool);

impl Visit for Says<'_> {
    fn record_debug(&mut self, field: &tracing::field::Field, value: &dyn std::fmt::Debug) {
        self.1 |= field.name() == "message" && format!("{value:?}") == self.0;
    }
}

impl<S: Subscriber> Layer<S> for Killer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut says = Says(&self.point, false);
        event.record(&mut says);
        if says.1 && self.left.fetch_sub(1, Ordering::Relaxed) == 1 {
            let own = rustix::process::getpid();
            rustix::process::kill_process(own, rustix::process::Signal::KILL).unwrap();
        }
    }
}

#[test]
#[ignore = "this is a process that the next test starts"]
fn a_node_that_kills_itself() {
    let Ok(point) = std::env::var(POINT) else { return };
    let left = AtomicU32::new(std::env::var(COUNT).unwrap().parse().unwrap());
    let only_points = Targets::new().with_target(POINTS, LevelFilter::TRACE);
    let killer = Killer { point, left }.with_filter(only_points);
    tracing_subscriber::registry().with(killer).init();
    let config = Config::load(Path::new(&std::env::var(CONFIG).unwrap()), None).unwrap();
    let genesis = read_genesis(&config.node.data_dir).unwrap().unwrap();
    let identification = Identification {
        name: config.node.id.clone(),
        pod_uid: String::new(),
        cluster_uid: String::new(),
        control: config.network.control_key,
        token_path: None,
    };
    let options = Options {
        api_listen: SocketAddr::new(config.network.listen_addr.ip(), 8080),
        allowed_hosts: Vec::new(),
        identification,
        stop_grace: Duration::ZERO,
        genesis: Some(genesis),
        learner: false,
        file: None,
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(run_until::<NodeRuntime>(config, options, std::future::pending())).unwrap();
}

fn start_to_end_at(point: &str, count: u32, home: &Path) -> Process {
    let log = File::create(home.join("log")).unwrap();
    let started = Command::new(std::env::current_exe().unwrap())
        .args(["crash::a_node_that_kills_itself", "--exact", "--ignored", "--nocapture"])
        .env(POINT, point)
        .env(COUNT, count.to_string())
        .env(CONFIG, home.join("node.toml"))
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn();
    Process(started.unwrap())
}

/// Writes until the node is gone. Returns the payloads that the node called final, with their ids.
async fn write(to: SocketAddr, round: usize, client: u8) -> Vec<(String, Vec<u8>)> {
    let mut kept = vec![];
    for n in 0_u32.. {
        // The payloads of one client make large vertices, which are stored in another way.
        let times = if client == 0 { 400 } else { 1 };
        let data =
            format!("round {round}, client {client}, payload {n}").repeat(times).into_bytes();
        match try_http(to, "POST /v1/payloads?wait=10000", &data).await {
            Some((200, answer)) => {
                let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap();
                assert_eq!(answer["outcome"], "executed", "{answer}");
                kept.push((answer["id"].as_str().unwrap().to_owned(), data));
            }
            Some(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            None => break,
        }
    }
    kept
}

async fn check(to: SocketAddr, kept: &[(String, Vec<u8>)]) {
    for (id, data) in kept {
        let (status, found) = until("a lookup", async || {
            let answer = try_http(to, &format!("GET /v1/payloads/{id}"), b"").await;
            answer.filter(|(status, _)| *status != 503)
        })
        .await;
        assert_eq!((status, found == *data), (200, true), "{}", String::from_utf8_lossy(data));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kills_lose_nothing_that_was_called_final() {
    let kills = std::env::var(KILLS).map_or(FEW, |text| text.parse().unwrap());
    let volume = tempfile::tempdir().unwrap();
    let folder: PathBuf = volume.path().join("chain");
    let host = host(5, 0);
    assert!(init(&folder, &["--nodes", "1", "--host", &host]).status.success());
    let to: SocketAddr = format!("{host}:8080").parse().unwrap();
    let home = folder.join("node-0");
    let mut all: Vec<(String, Vec<u8>)> = vec![];
    let mut checked = 0;
    let seed = std::env::var("CRETO_SEED").map_or(0, |text| text.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(seed);
    for round in 0..kills {
        let named = (round % 2 == 0).then(|| NAMED[round / 2 % NAMED.len()]);
        let chance = rng.random_range(1..60);
        let mut process = match named {
            Some(point) => start_to_end_at(point, 10 + chance, &home),
            None => run(&folder, 0),
        };
        // The node may end before it answers. The next round then checks the payloads.
        let serves = until("an answer", async || {
            let ended = process.0.try_wait().unwrap().is_some();
            let serves = try_http(to, "GET /v1/status", b"").await.is_some_and(|(s, _)| s == 200);
            (ended || serves).then_some(serves)
        })
        .await;
        if serves && named.is_none() {
            check(to, &all[checked..]).await;
            checked = all.len();
        }
        let clients: Vec<_> =
            (0..CLIENTS).map(|client| tokio::spawn(write(to, round, client))).collect();
        if named.is_none() {
            tokio::time::sleep(Duration::from_millis(u64::from(chance) * 5)).await;
            process.0.kill().unwrap();
        }
        until("its end", async || process.0.try_wait().unwrap()).await;
        let before = all.len();
        for client in clients {
            all.extend(client.await.unwrap());
        }
        println!("{round}: {} final, killed at {named:?}", all.len() - before);
    }
    assert!(all.len() > kills, "too little was written for this to say anything: {}", all.len());
    let process = run(&folder, 0);
    until("an answer", async || try_http(to, "GET /v1/status", b"").await).await;
    check(to, &all).await;
    println!("{} payloads survived {kills} kills", all.len());
    drop(process);
}
