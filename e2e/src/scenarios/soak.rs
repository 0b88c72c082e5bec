//! A long run under load, with one fault after the other: pods killed and cut off at random, never
//! more at a time than the chain tolerates. At the end no acknowledged payload is lost, and all
//! nodes have one chain hash.

use super::{
    check, gateway, history,
    lab::Lab,
    partition::{self, Partition},
    traffic::{Traffic, Way},
    uptime,
};
use crate::{
    figures::{milliseconds, percentile, seconds, table},
    k8s::{Cluster, restricted_namespace, until},
    process,
    settings::{Reach, Settings},
};
use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt, api::DeleteParams};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Clients at each of the four nodes.
const CLIENTS: usize = 2;
/// A client's pause between payloads.
const REST: Duration = Duration::from_millis(80);
/// How long the cluster may take to be whole again after a fault.
const WHOLE: Duration = Duration::from_secs(150);

/// The length of a run, and its faults.
#[derive(clap::Args, Clone, Debug)]
pub struct Arguments {
    /// Minutes of load and faults.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    minutes: u64,
    /// The seed of the order and times of faults. It is printed at the beginning, so that a run can
    /// be repeated.
    #[arg(long)]
    seed: Option<u64>,
    /// Tells of each fault when it is over.
    #[arg(long)]
    each: bool,
    /// Puts gateways before the nodes, and demands that a payload sent through the Service is final
    /// within 1 s in at least this share of the seconds.
    #[arg(long, value_name = "PERCENT")]
    uptime: Option<f64>,
}

/// A fault of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A node is killed.
    Kill {
        /// Whether that node is the leader.
        leader: bool,
    },
    /// A node is cut off from the others.
    Partition {
        /// Whether that node is the leader.
        leader: bool,
    },
}

impl Fault {
    /// Draws a fault.
    pub fn random(random: &mut StdRng) -> Self {
        let leader = random.random_bool(0.5);
        if random.random_bool(0.5) { Self::Kill { leader } } else { Self::Partition { leader } }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Kill { leader: true } => "kill of the leader",
            Self::Kill { leader: false } => "kill of a follower",
            Self::Partition { leader: true } => "partition of the leader",
            Self::Partition { leader: false } => "partition of a follower",
        }
    }

    const fn hits_the_leader(self) -> bool {
        match self {
            Self::Kill { leader } | Self::Partition { leader } => leader,
        }
    }
}

/// The longest pauses of each kind of fault, in milliseconds, that clients of the other pods saw.
pub type Outages = BTreeMap<Fault, Vec<f64>>;

/// Runs the load and the faults. Returns whether all checks held.
///
/// # Errors
/// The run is impossible, or a check did not hold.
pub async fn run(arguments: &Arguments) -> Result<bool> {
    let settings = Settings::from_environment()?;
    if settings.reach != Reach::Direct {
        bail!(
            "the soak kills processes of pods and filters their packets, which only the local \
             Kubernetes allows: unset CRETO_KUBECONFIG"
        );
    }
    let lab = Lab::new(settings).await?;
    let result = tokio::select! {
        result = soak(&lab, arguments) => result,
        error = process::interrupted() => Err(error),
    };
    if result.is_err() {
        super::diagnose::print(&lab).await;
    }
    lab.clean_up().await;
    result.map(|()| true)
}

async fn soak(lab: &Lab, arguments: &Arguments) -> Result<()> {
    let cluster = &lab.cluster;
    restricted_namespace(&lab.client, &cluster.namespace).await?;
    lab.installation.install(&lab.settings, &lab.client).await?;
    lab.apply_sample().await?;
    cluster.whole(Duration::from_secs(180)).await?;
    partition::possible(cluster).await?;

    let seed = arguments.seed.unwrap_or_else(rand::random);
    println!("{} minutes of load and faults on four nodes, seed {seed}", arguments.minutes);
    let customer = match arguments.uptime {
        Some(_) => {
            gateway::switched_on(cluster).await?;
            Some(uptime::Client::begin(cluster.service_address().await?))
        }
        None => None,
    };
    let cluster = &match customer {
        Some(_) => cluster.as_gateway().await?,
        None => cluster.clone(),
    };
    let ways: Vec<Way> = check::names(cluster).await?.into_iter().map(Way::Pod).collect();
    let traffic = Traffic::begin(cluster, &ways, CLIENTS, REST);
    let began = Instant::now();
    let end = began + Duration::from_secs(arguments.minutes * 60);
    let mut random = StdRng::seed_from_u64(seed);
    let mut outages = Outages::new();
    let faults = async {
        loop {
            tokio::time::sleep(Duration::from_millis(random.random_range(3_000..8_000))).await;
            if Instant::now() >= end {
                return anyhow::Ok(());
            }
            let fault = Fault::random(&mut random);
            let blow = strike(cluster, fault, &traffic, &mut random)
                .await
                .with_context(|| format!("after a {}", fault.name()))?;
            if arguments.each {
                println!("            {}", blow.told(fault));
            }
            outages
                .entry(fault)
                .or_default()
                .push(blow.meanwhile.max(blow.afterwards).as_secs_f64() * 1000.0);
        }
    };
    let ended = tokio::select! {
        result = faults => result,
        () = tell(&traffic, began) => Ok(()),
    };
    let lasted = began.elapsed();
    let uptime = match customer {
        Some(customer) => Some(customer.end().await?),
        None => None,
    };
    let seen = traffic.end().await?;
    // The figures of a long run count although a fault or a check ends it.
    println!("\n{}", report(&outages));
    if let Some(uptime) = &uptime {
        println!("{}", uptime.report());
    }
    ended?;
    let mut known = seen.known();
    known.extend(uptime.iter().flat_map(|uptime| uptime.known.clone()));
    println!(
        "stopped after {}; reading {} payloads back from each of four nodes",
        seconds(lasted),
        known.len()
    );
    cluster.whole(WHOLE).await?;
    let (sequence, hash) = check::agree(cluster, WHOLE).await?;
    check::all_hold(cluster, &known).await?;
    history::linearizable(&lab.settings, &seen).await?;
    println!(
        "{} payloads acknowledged in {}, {} on average per second, none lost; {} attempts failed \
         or were given up while their node was away",
        known.len(),
        seconds(lasted),
        known.len() as u64 / lasted.as_secs().max(1),
        seen.failed + seen.pending.len() as u64
    );
    println!("one chain hash on four nodes at sequence {sequence}: {hash}");
    if let (Some(uptime), Some(least)) = (uptime, arguments.uptime) {
        ensure!(uptime.percent() >= least, "the uptime is below {least} %");
    }
    Ok(())
}

/// One line a minute; never ends.
async fn tell(traffic: &Traffic, began: Instant) {
    let (mut minute, mut before) = (0, 0);
    loop {
        minute += 1;
        let from = began + Duration::from_secs(60 * (minute - 1));
        let to = from + Duration::from_secs(60);
        tokio::time::sleep_until(to.into()).await;
        let line = {
            let seen = traffic.seen();
            let finals = seen.finals.len();
            let sequence = seen.finals.last().map_or(0, |told| told.known.place.sequence);
            let line = format!(
                "  {minute:>3} min  {:>6} payloads final, {finals} in all, sequence {sequence}; \
                 longest pause {}; {} attempts failed so far",
                finals - before,
                milliseconds(Some(seen.longest_pause(from, to, |_| true).as_secs_f64() * 1000.0)),
                seen.failed
            );
            before = finals;
            line
        };
        println!("{line}");
    }
}

/// The record of one fault.
struct Blow {
    victim: String,
    /// How long the pod was cut off; to kill one takes a moment.
    lasted: Duration,
    /// The longest pause that clients of the other pods saw in that time.
    meanwhile: Duration,
    /// The same from then on until the cluster was whole again.
    afterwards: Duration,
    /// View and leader before and after.
    terms: [(u64, String); 2],
}

impl Blow {
    fn told(&self, fault: Fault) -> String {
        let pause = |length: Duration| milliseconds(Some(length.as_secs_f64() * 1000.0));
        let [before, after] =
            self.terms.each_ref().map(|(view, leader)| format!("view {view} of {leader}"));
        format!(
            "{} ({}) for {}: longest pause {} meanwhile, {} afterwards; {before}, then {after}",
            fault.name(),
            self.victim,
            seconds(self.lasted),
            pause(self.meanwhile),
            pause(self.afterwards)
        )
    }
}

/// One fault, until the cluster is whole again.
async fn strike(
    cluster: &Cluster,
    fault: Fault,
    traffic: &Traffic,
    random: &mut StdRng,
) -> Result<Blow> {
    let before = check::awaited_leader(cluster).await?;
    let leader = before.1.clone();
    let others: Vec<String> =
        check::names(cluster).await?.into_iter().filter(|name| *name != leader).collect();
    let victim = match others.get(random.random_range(0..others.len().max(1))) {
        Some(other) if !fault.hits_the_leader() => other.clone(),
        _ => leader,
    };
    let struck = Instant::now();
    match fault {
        Fault::Kill { .. } => kill(cluster, &victim).await?,
        Fault::Partition { .. } => {
            let length = Duration::from_millis(random.random_range(2_000..12_000));
            let filter = Partition::cut(cluster, &victim).await?;
            tokio::time::sleep(length).await;
            filter.heal().await?;
        }
    }
    let healed = Instant::now();
    let own = Way::Pod(victim.clone());
    until(WHOLE, &format!("payloads of {victim} to be final again"), || {
        let again = traffic
            .seen()
            .finals
            .iter()
            .rev()
            .take_while(|told| told.at > healed)
            .any(|told| told.way == own);
        async move { Ok(if again { Ok(()) } else { Err("none is".to_owned()) }) }
    })
    .await?;
    cluster.whole(WHOLE).await?;
    let others = |way: &Way| *way != own;
    let terms = [before, check::awaited_leader(cluster).await?];
    let seen = traffic.seen();
    Ok(Blow {
        lasted: healed.duration_since(struck),
        meanwhile: seen.longest_pause(struck, healed, others),
        afterwards: seen.longest_pause(healed, Instant::now(), others),
        victim,
        terms,
    })
}

/// Kills a node's process with kill -9. Then deletes its pod, so that the next one starts at once
/// however often this happens.
async fn kill(cluster: &Cluster, victim: &str) -> Result<()> {
    let uid = cluster.api::<Pod>().get(victim).await?.uid().context("a pod without UID")?;
    let processes = process::of_pod(&uid, "cretoai-node");
    ensure!(
        !processes.is_empty(),
        "the process of {victim} is not seen from here, so it cannot be killed"
    );
    for pid in processes {
        process::kill(pid).await?;
    }
    cluster
        .api::<Pod>()
        .delete(victim, &DeleteParams::default().grace_period(0))
        .await
        .context("deleting the pod")?;
    Ok(())
}

/// Formats a table with one row for each kind of fault.
pub fn report(outages: &Outages) -> String {
    let rows: Vec<Vec<String>> = outages
        .iter()
        .map(|(fault, pauses)| {
            let mut sorted = pauses.clone();
            sorted.sort_by(f64::total_cmp);
            let at = |p| milliseconds(percentile(&sorted, p));
            vec![fault.name().to_owned(), pauses.len().to_string(), at(50.0), at(99.0), at(100.0)]
        })
        .collect();
    table(&["fault", "times", "outage: median", "p99", "longest"], &rows)
}
