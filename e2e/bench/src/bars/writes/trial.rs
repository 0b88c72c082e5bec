//! One load on a new chain, and what it costs the servers, the client and the host.

use super::{
    client::{Form, Load, Tally},
    connection::HOST,
};
use crate::{
    Sample,
    bars::{Bench, Release, slowest, table},
    gateway,
    nodes::{COUNT, Nodes, Programs},
};
use anyhow::{Context, Result, bail};
use cretoai_e2e::{
    api::{API_PORT, Client, METRICS_PORT, metric},
    figures::percentile,
    process,
};
use futures::future::{join, join_all, try_join_all};
use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};
use tokio::{
    process::Child,
    runtime::Builder,
    time::{Instant, sleep_until},
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs},
};

/// A node admits 1,024 concurrent requests of one address, and a gateway 3,800.
const NODE_CONNECTIONS: usize = 1_500;
const GATEWAY_CONNECTIONS: usize = 3_900;
/// These carry four times as many streams as a gateway admits.
const HTTP2_CONNECTIONS: usize = 64;
/// The requests per second of a client beside the load.
const BYSTANDER_RATE: u32 = 10;

#[derive(Clone, Copy)]
pub(super) struct Trial {
    pub(super) release: Release,
    /// The number of tokens at a gateway with TLS. With 0, the load goes to the nodes.
    pub(super) tokens: usize,
    pub(super) form: Form,
    /// Payloads per second.
    pub(super) rate: u32,
    pub(super) seconds: u32,
    /// Whether another client, at the same address with its own token, writes beside the load.
    pub(super) has_bystander: bool,
    /// Whether the load uses HTTP/2. Over HTTP/1.1, a gateway's limit of connections also limits
    /// the requests that it has to refuse.
    pub(super) is_http2: bool,
}

/// What one client got. The latencies are those of its final payloads.
#[derive(Clone, Copy)]
pub(super) struct Served {
    pub(super) throughput: f64,
    pub(super) not_final: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
}

pub(super) struct Figures {
    pub(super) load: Served,
    pub(super) bystander: Option<Served>,
    /// The CPU time of all servers for each final payload.
    pub(super) cpu_us: f64,
    /// The CPU time of the gateway for each payload that it was sent, served or refused.
    pub(super) gateway_cpu_us: f64,
    /// The peak memory of the gateway.
    pub(super) gateway_bytes: f64,
    /// The percentage of the host's CPU time that its hypervisor gave to others.
    pub(super) steal_percent: f64,
}

/// The counters at one end of the measured period.
struct Counters {
    servers: Sample,
    /// The last of the servers, which is the gateway if there is one.
    gateway: Sample,
    client: Sample,
    idle_ticks: f64,
    steal_ticks: f64,
    all_ticks: f64,
}

impl Counters {
    fn read(servers: &[u32]) -> Result<Self> {
        // The columns are user, nice, system, idle, iowait, irq, softirq and steal.
        let stat = std::fs::read_to_string("/proc/stat")?;
        let columns = stat.split_whitespace().skip(1).take(8).map(str::parse);
        let columns: Vec<f64> = columns.collect::<Result<_, _>>()?;
        let [_, _, _, idle, iowait, _, _, steal_ticks] = columns[..] else {
            bail!("/proc/stat has fewer than eight columns");
        };

        Ok(Self {
            servers: Sample::of(servers),
            gateway: Sample::of(&servers[servers.len().saturating_sub(1)..]),
            client: Sample::of(&[std::process::id()]),
            idle_ticks: idle + iowait,
            steal_ticks,
            all_ticks: columns.iter().sum(),
        })
    }
}

async fn start_gateway(
    program: &Path,
    nodes: &Nodes<'_>,
    tokens: &[String],
) -> Result<(Child, TlsConnector)> {
    let certified = rcgen::generate_simple_self_signed([HOST.to_owned()])?;
    let mut roots = RootCertStore::empty();
    roots.add(certified.cert.der().clone())?;
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let pem = [certified.cert.pem(), certified.signing_key.serialize_pem()];
    Ok((gateway::start(program, nodes, tokens, Some(pem)).await?, Arc::new(config).into()))
}

/// Runs the clients on one thread. Several threads would wake each other for every response.
async fn offer(
    loads: Vec<Load>,
    servers: Vec<u32>,
    [warmup, period]: [Duration; 2],
) -> Result<(Vec<Tally>, [Counters; 2])> {
    let run = async move || {
        let clients = try_join_all(loads.into_iter().map(Load::prepare)).await?;
        let start = Instant::now();
        let measured = start + warmup..start + warmup + period;
        let counters_at = async |at| {
            sleep_until(at).await;
            Counters::read(&servers)
        };
        let counters = join(counters_at(measured.start), counters_at(measured.end));
        let runs = join_all(clients.into_iter().map(|client| client.run(start, measured.clone())));
        // Tokio's budget would make the set of open requests poll each of them needlessly.
        let (tallies, (before, after)) = join(tokio::task::unconstrained(runs), counters).await;
        anyhow::Ok((tallies, [before?, after?]))
    };
    let thread = move || Builder::new_current_thread().enable_all().build()?.block_on(run());
    tokio::task::spawn_blocking(thread).await?
}

impl Trial {
    /// A load through a gateway with one token, to four nodes.
    pub(super) const fn new(bench: &Bench<'_>, form: Form, rate: u32) -> Self {
        let (release, seconds) = (Release::New, bench.arguments.seconds);
        Self { release, tokens: 1, form, rate, seconds, has_bystander: false, is_http2: false }
    }

    /// The same load at the nodes.
    pub(super) const fn direct(self) -> Self {
        Self { tokens: 0, has_bystander: false, ..self }
    }

    pub(super) fn path(&self) -> String {
        match self.tokens {
            0 => "nodes".to_owned(),
            1 => "gateway".to_owned(),
            tokens => format!("gateway, {tokens} tokens"),
        }
    }

    pub(super) async fn run(self, bench: &Bench<'_>) -> Result<Figures> {
        cretoai_serve::raise_file_limit()?;
        let node = bench.node(self.release)?;
        let mut nodes = Nodes::start(Programs::honest(&node), COUNT, &bench.directory).await?;
        let figures = self.measure(bench, &nodes, &node.with_file_name("cretoai-api")).await;
        nodes.end(figures).await
    }

    fn served(&self, tally: &Tally) -> Served {
        Served {
            throughput: f64::from(tally.carried) / f64::from(self.seconds),
            not_final: f64::from(tally.due - tally.finalized),
            p50_ms: slowest(percentile(&tally.latencies_ms, 50.0)),
            p99_ms: slowest(percentile(&tally.latencies_ms, 99.0)),
        }
    }

    async fn measure(self, bench: &Bench<'_>, nodes: &Nodes<'_>, api: &Path) -> Result<Figures> {
        let Self { release, form, rate, .. } = self;
        let token = |_| format!("bench-{:032x}", rand::random::<u128>());
        let mut load = Load {
            form,
            rate,
            targets: nodes.api_addresses(),
            tls: None,
            tokens: (0..=self.tokens).map(token).collect(),
            max_connections: NODE_CONNECTIONS * COUNT,
            is_http2: false,
        };
        let (mut gateway, mut bystander) = (None, None);
        if self.tokens > 0 {
            let (child, tls) = start_gateway(api, nodes, &load.tokens).await?;
            (gateway, load.tls, load.max_connections) =
                (Some(child), Some(tls), GATEWAY_CONNECTIONS);
            load.targets = vec![SocketAddr::new(gateway::ADDRESS.into(), API_PORT)];
            let tokens = load.tokens.split_off(self.tokens);
            let (form, rate) = (Form::Payload, BYSTANDER_RATE);
            bystander = self.has_bystander.then(|| Load { form, rate, tokens, ..load.clone() });
        }
        if self.is_http2 {
            (load.is_http2, load.max_connections) = (true, HTTP2_CONNECTIONS);
        }
        let gateway_pid = gateway.as_ref().and_then(Child::id);
        let times = [bench.arguments.warmup, self.seconds].map(|s| Duration::from_secs(s.into()));
        let loads = [load].into_iter().chain(bystander).collect();
        let (tallies, [before, after]) =
            offer(loads, nodes.pids().chain(gateway_pid).collect(), times).await?;
        let gateway_bytes =
            gateway_pid.and_then(process::usage).map_or(f64::NAN, |u| u.peak as f64);
        if let Some(gateway) = &mut gateway {
            gateway.kill().await?;
        }

        let tally = tallies.first().context("there was no client")?;
        let load = self.served(tally);
        let cpu_us = after.servers.processors_since(&before.servers) * 1e6 / load.throughput;
        let sent_per_second = f64::from(tally.due - tally.unsent) / f64::from(self.seconds);
        let gateway_cpus = gateway_pid.map(|_| after.gateway.processors_since(&before.gateway));
        let gateway_cpu_us = gateway_cpus.map_or(f64::NAN, |cpus| cpus * 1e6 / sent_per_second);
        let metrics = Client::new(nodes.addresses(METRICS_PORT)[0]).get("/metrics").await?.body;
        let metrics = String::from_utf8_lossy(&metrics);
        let of_node = |name: &str| metric(&metrics, &format!("cretoai_{name}"), "");
        let fsync = of_node("rocksdb_write_seconds_sum") / of_node("rocksdb_write_seconds_count");
        let percent = |ticks: f64| 100.0 * ticks / (after.all_ticks - before.all_ticks);
        let steal_percent = percent(after.steal_ticks - before.steal_ticks);
        println!(
            "  {release:?} {}, {form:?}, {rate}/s offered: {:.0}/s, p50 {}, p99 {}, {} not final \
             ({} unsent)\n    CPU per payload: servers {cpu_us:.0} µs, client {:.0} µs; host idle \
             {:.0}%, steal {steal_percent:.1}%; mean write with fsync {}; sealed {}",
            self.path(),
            load.throughput,
            table::ms(load.p50_ms),
            table::ms(load.p99_ms),
            load.not_final,
            tally.unsent,
            after.client.processors_since(&before.client) * 1e6 / f64::from(rate),
            percent(after.idle_ticks - before.idle_ticks),
            table::ms(fsync * 1e3),
            table::bytes(of_node("segment_bytes")),
        );
        let bystander = tallies.get(1).map(|tally| self.served(tally));
        Ok(Figures { load, bystander, cpu_us, gateway_cpu_us, gateway_bytes, steal_percent })
    }
}
