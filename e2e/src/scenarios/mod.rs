//! The scenarios: real API server, real pods, one line each.
//!
//! The rule: a scenario asks the nodes and the API server themselves, from outside. Its line says
//! what it cannot show on this Kubernetes (the local one does not enforce NetworkPolicies).

mod alertmanager;
mod archiving;
mod attacker;
pub mod audit;
mod backup;
mod birth;
pub mod check;
mod client;
mod daemon;
pub mod day_two;
mod defaults;
mod diagnose;
mod faults;
mod gateway;
mod history;
mod input;
mod lab;
mod machine;
mod members;
mod mistake;
mod monitored;
mod monitoring;
mod objects;
mod operator;
mod owners;
mod partition;
mod plugin;
pub mod prometheus;
mod recovery;
pub mod schedule;
pub mod soak;
mod standby;
pub mod traffic;
pub mod uptime;

pub use lab::Known;

use crate::{
    figures::seconds,
    process,
    settings::{Reach, Settings},
};
use anyhow::{Result, bail};
use futures::{
    FutureExt,
    future::{LocalBoxFuture, join_all},
};
use lab::Lab;
use schedule::{Lane, PHASES};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// The choice of scenarios.
#[derive(clap::Args, Clone, Debug)]
pub struct Arguments {
    /// Only these scenarios, by name. The cluster that they need is made in any case.
    #[arg(long)]
    only: Vec<String>,
    /// Lists the scenarios.
    #[arg(long)]
    list: bool,
    /// Leaves the namespaces for looking at.
    #[arg(
        long,
        env = "CRETO_KEEP_NAMESPACES",
        value_parser = clap::builder::BoolishValueParser::new(),
        default_value = "false",
        default_missing_value = "true",
        num_args = 0..=1
    )]
    keep: bool,
}

/// A promise to users, tried on a real cluster.
pub struct Scenario {
    /// The name that selects it on the command line.
    pub name: &'static str,
    about: &'static str,
    /// The time after which the scenario has failed.
    limit: Duration,
    /// Plays the scenario. Returns the figures of its line.
    play: for<'a> fn(&'a mut Lab) -> LocalBoxFuture<'a, Result<String>>,
}

/// The scenario that makes the cluster which all others use.
pub const FIRST: &str = "install";

/// All scenarios. [`PHASES`] has their order.
pub const ALL: &[Scenario] = &[
    Scenario {
        name: "install",
        about: "helm install, apply the sample: 4 of 4 ready, and a quorum",
        limit: Duration::from_secs(300),
        play: |lab| birth::install(lab).boxed_local(),
    },
    Scenario {
        name: "helm-test",
        about: "helm test, as a user runs it after an installation",
        limit: Duration::from_secs(90),
        play: |lab| birth::tested(lab).boxed_local(),
    },
    Scenario {
        name: "plugin",
        about: "kubectl creto on live nodes: status, rotate, restart, logs, and a report \
            without secrets",
        limit: Duration::from_secs(300),
        play: |lab| monitored::during(lab, async |lab| plugin::typed(lab).await).boxed_local(),
    },
    Scenario {
        name: "mistake",
        about: "an image that does not exist, processors that no host has, and back: one pod has \
            them; other settings and larger volumes restart nobody; no write fails",
        limit: Duration::from_secs(300),
        play: |lab| mistake::corrected(lab).boxed_local(),
    },
    Scenario {
        name: "gateway",
        about: "payloads and kube-apiserver's audit events through the gateway while the leader \
            and one gateway are killed: none fails, and a verified extract equals the audit log",
        limit: Duration::from_secs(300),
        play: |lab| gateway::through(lab).boxed_local(),
    },
    Scenario {
        name: "input",
        about: "bad CretoClusters are refused with field and fix; edits by hand stay during a pause, \
            and are put back after it",
        limit: Duration::from_secs(300),
        play: |lab| input::refused(lab).boxed_local(),
    },
    Scenario {
        name: "follower",
        about: "a follower's pod deleted under load: payloads go on, it comes back as the same and \
            catches up",
        limit: Duration::from_secs(300),
        play: |lab| faults::follower(lab).boxed_local(),
    },
    Scenario {
        name: "leader",
        about: "kill -9 of the leader under load: another one is elected, no acknowledged payload \
            is lost",
        limit: Duration::from_secs(300),
        play: |lab| faults::leader(lab).boxed_local(),
    },
    Scenario {
        name: "partition",
        about: "the leader cut off from the others and let back: another one is elected, then one \
            chain again",
        limit: Duration::from_secs(300),
        play: |lab| faults::partition(lab).boxed_local(),
    },
    Scenario {
        name: "two-nodes",
        about: "kill -9 of two nodes, the leader among them: nothing is final meanwhile, the \
            status names them, nothing is lost",
        limit: Duration::from_secs(300),
        play: |lab| faults::two_nodes(lab).boxed_local(),
    },
    Scenario {
        name: "scale",
        about: "kubectl scale from 4 to 5 and back under load: no write fails, no other pod is \
            restarted",
        limit: Duration::from_secs(300),
        play: |lab| monitored::during(lab, async |lab| members::scaled(lab).await).boxed_local(),
    },
    Scenario {
        name: "replace",
        about: "a validator's volume and pod deleted under load: it comes back with a new key, no \
            write fails",
        limit: Duration::from_secs(300),
        play: |lab| members::replaced(lab).boxed_local(),
    },
    Scenario {
        name: "adopt",
        about: "the CretoCluster deleted and applied again: the same chain goes on",
        limit: Duration::from_secs(300),
        play: |lab| birth::adopt(lab).boxed_local(),
    },
    Scenario {
        name: "monitoring",
        about: "a real Prometheus and Alertmanager: every panel has data, no alert on a healthy \
            cluster, the right ones while the quorum is lost",
        limit: Duration::from_secs(420),
        play: |lab| monitoring::watched(lab).boxed_local(),
    },
    Scenario {
        name: "backup",
        about: "a chain backed up to S3, verified, deleted with its data, and restored from the \
            bucket: equal, and it goes on",
        limit: Duration::from_secs(420),
        play: |lab| backup::restored(lab).boxed_local(),
    },
    Scenario {
        name: "archiving",
        about: "a namespace is deleted under load, and one command restores its chain from the \
            continuous archive",
        limit: Duration::from_secs(1800),
        play: |lab| archiving::namespace_lost(lab).boxed_local(),
    },
    Scenario {
        name: "defaults",
        about: "the README's manifest under a writer: closed and encrypted; after the loss of its \
            namespace it waits, and is restored with its newest settings",
        limit: Duration::from_secs(900),
        play: |lab| defaults::readme_manifest(lab).boxed_local(),
    },
    Scenario {
        name: "operator",
        about: "the operator killed at a random moment of ten creations: one genesis, one identity \
            each",
        limit: Duration::from_secs(600),
        play: |lab| operator::killed(lab).boxed_local(),
    },
    Scenario {
        name: "standby",
        about: "two operators, and the one that leads freezes: the other one takes over, and one \
            leads afterwards",
        limit: Duration::from_secs(300),
        play: |lab| standby::takes_over(lab).boxed_local(),
    },
    Scenario {
        name: "machine",
        about: "three pods and a machine outside of Kubernetes make one chain: a payload is final \
            while a pod is dead; the machine leaves, and comes back with a new key",
        limit: Duration::from_secs(300),
        play: |lab| machine::outside(lab).boxed_local(),
    },
    Scenario {
        name: "owners",
        about: "four owners with operators of their own make one chain: none alone changes its \
            members, three together do; one loses its only volume and comes back, a fifth owner \
            joins, one goes away and is expelled, and the others decide on",
        limit: Duration::from_secs(600),
        play: |lab| owners::four(lab).boxed_local(),
    },
    Scenario {
        name: "attacker",
        about: "one of four nodes equivocates, withholds and lies: payloads go on, the evidence is \
            verified, the status names it",
        limit: Duration::from_secs(300),
        play: |lab| attacker::tolerated(lab).boxed_local(),
    },
];

/// The reason why a scenario cannot be played on this Kubernetes. Such a scenario counts neither as
/// passed nor as failed.
#[derive(Debug)]
struct Skipped(String);

impl std::fmt::Display for Skipped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Skipped {}

/// Plays the scenarios. Returns whether all passed.
///
/// # Errors
/// The scenarios cannot be played at all.
pub async fn run(arguments: &Arguments) -> Result<bool> {
    if arguments.list {
        ALL.iter().for_each(|scenario| println!("{:<10} {}", scenario.name, scenario.about));
        return Ok(true);
    }
    if let Some(unknown) =
        arguments.only.iter().find(|name| ALL.iter().all(|scenario| scenario.name != **name))
    {
        bail!(
            "no scenario is named '{unknown}'; there are: {}",
            ALL.iter().map(|scenario| scenario.name).collect::<Vec<_>>().join(", ")
        );
    }
    let settings = Settings::from_environment()?;
    if settings.reach != Reach::Direct {
        bail!(
            "the scenarios speak to pods and look into their processes, and CRETO_REACH says that \
             neither is reached from here; unset CRETO_KUBECONFIG to use the local Kubernetes"
        );
    }
    let mut lab = Lab::new(settings).await?;
    let chosen = |scenario: &&Scenario| {
        scenario.name == FIRST
            || arguments.only.is_empty()
            || arguments.only.iter().any(|name| name == scenario.name)
    };
    let (chosen, totals) = (ALL.iter().filter(chosen).collect::<Vec<_>>(), Totals::default());
    tokio::select! {
        () = play_all(&chosen, &mut lab, &totals, arguments.keep) => {}
        error = process::interrupted() => {
            if !arguments.keep {
                lab.clean_up().await;
            }
            return Err(error);
        }
    }
    let [passed, mut failed, skipped] =
        [totals.passed, totals.failed, totals.skipped].map(Cell::into_inner);
    if arguments.keep {
        println!("left for looking at: namespaces {}", lab.namespaces().await?.join(", "));
    } else if !lab.clean_up().await {
        failed += 1;
    }
    if skipped > 0 {
        println!("{skipped} skipped");
    }
    println!("{passed} passed, {failed} failed");
    Ok(failed == 0)
}

#[derive(Default)]
struct Totals {
    passed: Cell<u32>,
    failed: Cell<u32>,
    skipped: Cell<u32>,
}

async fn play_all(chosen: &[&Scenario], lab: &mut Lab, totals: &Totals, keep: bool) {
    let find = |name: &&str| chosen.iter().copied().find(|scenario| scenario.name == *name);
    for phase in PHASES {
        let (mut shared, mut forks) = (Vec::new(), Vec::new());
        for lane in *phase {
            let scenarios: Vec<_> = lane.names().iter().filter_map(find).collect();
            if matches!(lane, Lane::Shared(_)) {
                shared.extend(scenarios);
            } else if let Some(first) = scenarios.first() {
                forks.push(play_forked(lab.fork(first.name), *lane, scenarios, totals, keep));
            }
        }
        let (has_cluster, _) = tokio::join!(play_shared(lab, &shared, totals), join_all(forks));
        if !has_cluster {
            return println!("the others need this cluster and are not played");
        }
    }
}

/// Plays scenarios on the shared cluster. Returns false if that could not be created.
async fn play_shared(lab: &mut Lab, scenarios: &[&Scenario], totals: &Totals) -> bool {
    for scenario in scenarios {
        if !play(scenario, lab, totals).await {
            if scenario.name == FIRST {
                return false;
            }
            lab.mend().await;
        }
    }
    true
}

/// Plays a lane in its own namespaces, which are deleted while later scenarios run. With `keep`, a
/// lane that failed stays.
async fn play_forked(
    mut lab: Lab,
    lane: Lane,
    scenarios: Vec<&Scenario>,
    totals: &Totals,
    keep: bool,
) {
    let steps = async {
        if matches!(lane, Lane::OwnOperator(_)) {
            lab.install_operator().await?;
        }
        let mut passed = true;
        for scenario in scenarios {
            passed &= play(scenario, &mut lab, totals).await;
        }
        if passed || !keep { lab.start_clean_up().await } else { Ok(()) }
    };
    if let Err(error) = steps.await {
        totals.failed.update(|count| count + 1);
        println!("FAIL  the lane of {} - {error:#}", lane.names().join(", "));
    }
}

/// Plays a scenario and prints its line. Returns false if it failed.
async fn play(scenario: &Scenario, lab: &mut Lab, totals: &Totals) -> bool {
    let Scenario { name, about, limit, play } = scenario;
    let began = Instant::now();
    let result = tokio::time::timeout(*limit, play(lab)).await;
    let took = seconds(began.elapsed());
    match result.unwrap_or_else(|_| bail!("did not end within {} s", limit.as_secs())) {
        Ok(figures) => {
            totals.passed.update(|it| it + 1);
            println!("ok    {name:<10} {took:>8}  {figures}");
        }
        Err(error) if error.is::<Skipped>() => {
            totals.skipped.update(|it| it + 1);
            println!("skip  {name:<10} {took:>8}  {error}");
        }
        Err(error) => {
            totals.failed.update(|it| it + 1);
            println!("FAIL  {name:<10} {took:>8}  {about} - {error:#}");
            diagnose::print(lab).await;
            return false;
        }
    }
    true
}
