//! `erase status`: an order is complete only when every validator, every reader and the bucket have
//! it. One that cannot be asked counts as lacking it.

use crate::{
    deployment::Deployment,
    plan_file::PlanFile,
    print,
    survey::{Node, Survey},
};
use anyhow::{Result, ensure};
use clap::Args;
use cretoai_erasure::{Masks, RecordedOrder, Target, Verb};
use cretoai_types::{believed, quoted};
use serde_json::json;
use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LIMITS: &str =
    "Nothing is deleted: the bytes remain on the validators' volumes and in the bucket.
Hiding does not reach earlier extracts, bundles and exports, HTTP caches, logs, spools, import
files, former destinations, volume snapshots, other owners' buckets, or removed and Byzantine
validators.";

/// The arguments of `erase status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArguments {
    /// A plan. Without one, all orders are listed.
    pub file: Option<PathBuf>,
    /// How long to wait while an order is pending. The exit code is then 1.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    pub timeout: u32,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// A component that must have each order.
struct Holder {
    name: String,
    /// Why it may lack one.
    cause: String,
    masks: Masks,
    /// The first record that it holds. It has no target of an earlier order.
    first: u64,
    /// The time of its newest record, Unix milliseconds.
    time_ms: u64,
}

impl Holder {
    fn new<'a>(
        name: String,
        cause: String,
        orders: impl IntoIterator<Item = &'a RecordedOrder>,
    ) -> Self {
        Self { name, cause, masks: orders.into_iter().cloned().collect(), first: 0, time_ms: 0 }
    }

    /// `is_whole` is whether no later order has reversed a part of it.
    fn has(&self, order: &RecordedOrder, is_whole: bool) -> bool {
        // A node lacks an order that it never copied, or that a restore left out with its targets.
        let mut spans = order.order.targets.iter().flat_map(|target| &target.spans);
        let is_past =
            order.recorded_ms <= self.time_ms && spans.all(|span| span.last.0 < self.first);
        is_past || (self.masks.orders().contains(order) && (!is_whole || self.masks.satisfy(order)))
    }
}

fn node_holder(name: String, Node { status, list, .. }: &Node) -> Holder {
    match list {
        Ok(list) => {
            let holder =
                Holder::new(name, format!("it is at record {}", status.sequence), &list.orders);
            Holder { first: status.first, time_ms: status.time_ms, ..holder }
        }
        Err(error) => Holder::new(name, error.to_string(), []),
    }
}

fn holders(survey: &Survey, orders: &BTreeSet<RecordedOrder>) -> Vec<Holder> {
    let (validators, components) = (&survey.epoch.validators, &survey.components);
    let through = |sequence: u64| orders.iter().filter(move |order| order.sequence <= sequence);
    let mut all = Vec::new();
    for member in &validators.members {
        let name = format!("validator {}", member.name);
        all.push(match survey.nodes.iter().find(|node| node.key == member.key) {
            Some(node) => node_holder(name, node),
            None => {
                // Other owners' control ports admit only them, but their nodes report to ours.
                let peers = survey.validators().flat_map(|node| &node.status.peers);
                let reported =
                    peers.filter(|peer| peer.name == member.name).map(|peer| peer.sequence);
                let sequence = reported.min().filter(|_| validators.admins.keys.len() > 1);
                Holder::new(name, "it does not respond".into(), through(sequence.unwrap_or(0)))
            }
        });
    }
    let learners =
        survey.nodes.iter().filter(|node| !survey.epoch.used.contains(&node.key.fingerprint()));
    all.extend(learners.map(|node| node_holder(format!("learner {}", node.status.name), node)));
    for (name, list) in &survey.readers {
        let cause = list
            .as_ref()
            .map_or_else(ToString::to_string, |_| "it has not found it in the bucket yet".into());
        all.push(Holder::new(
            format!("reader {name}"),
            cause,
            list.iter().flat_map(|it| &it.orders),
        ));
    }
    let watermarks = survey.validators().filter_map(|node| node.list.as_ref().ok()?.archived);
    let watermarks: Vec<u64> = watermarks.collect();
    if components.has_bucket.unwrap_or(!watermarks.is_empty()) {
        let watermark = believed(watermarks, validators.quorum().w).unwrap_or(0);
        let stored = through(watermark.max(components.backed_up).max(survey.archived));
        let read = survey.readers.iter().flat_map(|(_, list)| list).flat_map(|list| &list.orders);
        all.push(Holder::new(
            "the bucket".into(),
            components.backup_advice.clone(),
            stored.chain(read),
        ));
        if components.readers.is_none() {
            let cause = "name each with --reader, or pass --no-reader";
            all.push(Holder::new("history readers".into(), cause.into(), []));
        }
    }
    all
}

/// Returns the state of an order, and the components that lack it.
fn state<'h>(
    order: &RecordedOrder,
    all: &Masks,
    holders: &'h [Holder],
) -> (&'static str, Vec<&'h Holder>) {
    let mut opposite = order.clone();
    opposite.order.verb = if order.order.verb == Verb::Hide { Verb::Show } else { Verb::Hide };
    if all.satisfy(&opposite) {
        return ("superseded", Vec::new());
    }
    let is_whole = all.satisfy(order);
    let lacking: Vec<_> = holders.iter().filter(|holder| !holder.has(order, is_whole)).collect();
    match order.order.verb {
        _ if !lacking.is_empty() => ("pending", lacking),
        _ if !is_whole => ("partly superseded", lacking),
        Verb::Hide => ("hidden", lacking),
        Verb::Show => ("shown", lacking),
    }
}

/// Prints the state of the orders.
///
/// # Errors
/// No node responds, the plan has no order, or an order is still pending after the timeout.
pub async fn status(deployment: &impl Deployment, arguments: &StatusArguments) -> Result<()> {
    let plan = arguments.file.as_deref().map(PlanFile::read).transpose()?;
    if let Some(plan) = &plan {
        plan.check_chain(deployment.credentials().await?.0.chain_id())?;
    }
    report(
        deployment,
        plan.as_ref().map(|plan| (&*plan.targets, None)),
        arguments.timeout,
        arguments.json,
    )
    .await
}

/// As [`status`]. With `targets`, it covers only the latest order that has exactly those, which
/// must have the verb if one is given.
pub(crate) async fn report(
    deployment: &impl Deployment,
    targets: Option<(&[Target], Option<Verb>)>,
    timeout: u32,
    as_json: bool,
) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(timeout.into());
    loop {
        let survey = Survey::poll(deployment).await?;
        ensure!(
            survey.validators().filter(|node| node.list.is_ok()).count() >= survey.confirmations(),
            "too few validators list their orders; they must be running, with release 0.5 or later"
        );
        let orders = survey.orders();
        let (holders, all) = (holders(&survey, &orders), Masks::from_iter(orders));
        let mut wanted: Vec<_> = all.orders().iter().collect();
        if let Some((targets, verb)) = targets {
            let own = wanted.into_iter().filter(|it| it.order.targets == targets);
            wanted = Vec::from_iter(own.max_by_key(|it| (it.order.time_ms, it.order.verb)));
            wanted.retain(|latest| verb.is_none_or(|verb| latest.order.verb == verb));
            ensure!(!wanted.is_empty(), "the validators confirm no such order for this plan");
        }
        let states: Vec<_> = wanted.into_iter().map(|it| (it, state(it, &all, &holders))).collect();
        let is_complete = states.iter().all(|(_, (_, lacking))| lacking.is_empty());
        if !is_complete && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let (mut lines, mut objects) = (Vec::new(), Vec::new());
        for (RecordedOrder { sequence, order, .. }, (state, lacking)) in states {
            let topics: Vec<_> = order.targets.iter().map(|target| quoted(&target.topic)).collect();
            let what = format!("{}, {}", json!(order.verb), json!(order.reason)).replace('"', "");
            lines.push(format!("order {sequence} ({what}) for {}: {state}", topics.join(", ")));
            lines.extend(
                lacking.iter().map(|it| format!("  waiting for {}: {}", it.name, it.cause)),
            );
            let lacking: Vec<_> = lacking.iter().map(|holder| &holder.name).collect();
            objects.push(json!({
                "sequence": sequence, "verb": order.verb, "reason": order.reason,
                "state": state, "lacking": lacking,
            }));
        }
        let checked: Vec<&str> = holders.iter().map(|holder| holder.name.as_str()).collect();
        if as_json {
            print(
                json!({"orders": objects, "checked": checked, "limits": LIMITS.replace('\n', " ")}),
            )?;
        } else if lines.is_empty() {
            print("the chain has no erasure order")?;
        } else {
            print(format_args!(
                "{}\nchecked: {}\n\n{LIMITS}",
                lines.join("\n"),
                checked.join(", ")
            ))?;
        }
        ensure!(
            is_complete,
            "an order is pending; it stays in the chain, and `erase status` follows it"
        );
        return Ok(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_erasure::{Order, Reason};

    #[test]
    fn no_order_is_hidden_while_a_component_serves_its_target() {
        let orders =
            [(10, Verb::Hide), (11, Verb::Show), (12, Verb::Hide)].map(|(sequence, verb)| {
                let targets = vec![Target::new("audit", [(5, 0)])];
                let order = Order { time_ms: sequence, verb, reason: Reason::Secret, targets };
                RecordedOrder { sequence, recorded_ms: 0, order }
            });
        let all = Masks::from_iter(orders.clone());
        for (known, first, expected) in [
            (0, 5, ["pending", "superseded", "pending"]),
            (2, 1, ["pending", "superseded", "pending"]),
            (3, 1, ["hidden", "superseded", "hidden"]),
            (0, 13, ["hidden", "superseded", "hidden"]),
        ] {
            let holders =
                [Holder { first, ..Holder::new(String::new(), String::new(), &orders[..known]) }];
            assert_eq!(orders.each_ref().map(|order| state(order, &all, &holders).0), expected);
        }
    }
}
