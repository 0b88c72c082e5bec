//! `erase status`: an order is complete only when every validator, every reader and the bucket have
//! it. One that cannot be asked counts as lacking it.

use crate::{
    change::{hide_orders, undo_of_plan},
    deployment::Deployment,
    plan_file::PlanFile,
    print,
    survey::{Node, Survey},
};
use anyhow::{Result, ensure};
use clap::Args;
use cretoai_erasure::{HideOrder, Masks, Positions, RecordedOrder, Standing, Verb};
use cretoai_search::rfc3339;
use cretoai_types::{believed, quoted};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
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
    #[arg(value_parser = cretoai_args::duration::seconds::<u32>)]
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
        is_past
            || (self.masks.orders().binary_search(order).is_ok()
                && (!is_whole || self.masks.satisfy(order)))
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

/// What has become of an order.
struct State<'a> {
    recorded: &'a RecordedOrder,
    word: &'static str,
    /// The components that lack it.
    lacking: Vec<&'a Holder>,
    /// Its positions that the undo of another order has published.
    exposed: Positions,
}

impl<'a> State<'a> {
    fn new(
        recorded: &'a RecordedOrder,
        (all, standing): (&Masks, &Standing<'_>),
        holders: &'a [Holder],
    ) -> Self {
        let hide = standing.hides().iter().find(|hide| hide.recorded == recorded);
        let exposed = hide.map(|hide| standing.exposed(hide)).unwrap_or_default();
        let is_whole = all.satisfy(recorded);
        let is_reversed = match hide {
            Some(hide) => !hide.is_standing && !is_whole,
            None => Positions::of(&recorded.order.targets).is_subset(standing.hidden()),
        };
        let holders =
            holders.iter().filter(|holder| !is_reversed && !holder.has(recorded, is_whole));
        let lacking: Vec<_> = holders.collect();
        let word = match recorded.order.verb {
            _ if !exposed.is_empty() => "exposed",
            _ if is_reversed => "superseded",
            _ if !lacking.is_empty() => "pending",
            _ if !is_whole => "partly superseded",
            Verb::Hide => "hidden",
            Verb::Show => "shown",
        };
        Self { recorded, word, lacking, exposed }
    }

    fn lines(&self) -> Vec<String> {
        let RecordedOrder { sequence, recorded_ms, order } = self.recorded;
        let topics: Vec<_> = order.targets.iter().map(|target| quoted(&target.topic)).collect();
        let (verb, reason, topics) = (order.verb, order.reason, topics.join(", "));
        let mut lines = vec![
            format!("order {sequence} ({verb}, {reason}) for {topics}: {}", self.word),
            format!("  recorded at {}: {}", rfc3339(*recorded_ms), Positions::of(&order.targets)),
        ];
        lines.extend(
            self.lacking.iter().map(|it| format!("  waiting for {}: {}", it.name, it.cause)),
        );
        if !self.exposed.is_empty() {
            lines.push(format!("  served again after the undo of another order: {}", self.exposed));
        }
        lines
    }

    fn to_json(&self) -> Value {
        let RecordedOrder { sequence, recorded_ms, order } = self.recorded;
        let lacking: Vec<_> = self.lacking.iter().map(|holder| &holder.name).collect();
        json!({
            "sequence": sequence, "recordedMs": recorded_ms, "verb": order.verb,
            "reason": order.reason, "targets": order.targets, "state": self.word,
            "lacking": lacking, "exposed": self.exposed.targets(),
        })
    }
}

/// Returns the orders that were made of a plan. Without a verb, it follows the plan of a `hide` to
/// its undo. For an undo, it adds the orders that are exposed at the plan's positions.
fn orders_of<'a>(
    plan: &PlanFile,
    verb: Option<Verb>,
    standing: &'a Standing<'a>,
) -> Result<Vec<&'a RecordedOrder>> {
    let mut orders = BTreeSet::new();
    if verb == Some(Verb::Hide) || (verb.is_none() && plan.undoes.is_empty()) {
        let planned = hide_orders(plan, standing)?;
        let found = planned.iter().map(Positions::of).filter_map(|positions| {
            standing.hides().iter().rfind(|hide| hide.positions == positions)
        });
        let found: Vec<&HideOrder<'_>> = found.collect();
        let (count, all) = (found.len(), planned.len());
        ensure!(
            count == 0 || count == all,
            "only {count} of the plan's {all} orders are recorded; run `erase hide` again"
        );
        for hide in found {
            match verb {
                None if !hide.is_standing => orders.extend(&hide.undos),
                _ => orders.extend([hide.recorded]),
            }
        }
    }
    if orders.is_empty() && verb != Some(Verb::Hide) {
        let positions = Positions::of(&plan.targets);
        let reversed = undo_of_plan(plan, standing)?.reversed;
        for (hide, _) in &reversed {
            // The undos of an earlier order with the same positions are history.
            let latest = reversed.iter().rfind(|(other, _)| other.positions == hide.positions);
            orders.extend(latest.iter().flat_map(|(latest, _)| &latest.undos));
        }
        let exposed = standing.hides().iter().filter(|hide| {
            let is_own = reversed.iter().any(|(own, _)| own.recorded == hide.recorded);
            (verb.is_none() || !is_own)
                && !standing.exposed(hide).intersection(&positions).is_empty()
        });
        orders.extend(exposed.map(|hide| hide.recorded));
    }
    ensure!(!orders.is_empty(), "the validators confirm no such order for this plan");
    Ok(orders.into_iter().collect())
}

/// Prints the state of the orders.
///
/// # Errors
/// No node responds, the plan has no order, an undo has exposed a part of an order, or an order is
/// still pending after the timeout.
pub async fn status(deployment: &impl Deployment, arguments: &StatusArguments) -> Result<()> {
    let plan = arguments.file.as_deref().map(PlanFile::read).transpose()?;
    if let Some(plan) = &plan {
        plan.check_chain(deployment.credentials().await?.0.chain_id())?;
    }
    let plan = plan.as_ref().map(|plan| (plan, None));
    report(deployment, plan, arguments.timeout, arguments.json).await
}

/// As [`status`]. With a plan, it covers only the orders that the verb has made of it.
pub(crate) async fn report(
    deployment: &impl Deployment,
    plan: Option<(&PlanFile, Option<Verb>)>,
    timeout: u32,
    as_json: bool,
) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(timeout.into());
    loop {
        let survey = Survey::poll(deployment, plan.map(|(plan, _)| plan)).await?;
        let all = survey.confirmed_masks()?;
        let (holders, standing) = (holders(&survey, &survey.orders()), Standing::new(&all));
        let wanted = match plan {
            Some((plan, verb)) => orders_of(plan, verb, &standing)?,
            None => all.orders().iter().collect(),
        };
        let states: Vec<_> =
            wanted.into_iter().map(|it| State::new(it, (&all, &standing), &holders)).collect();
        let is_complete = states.iter().all(|state| state.lacking.is_empty());
        let exposed = states.iter().filter(|state| !state.exposed.is_empty());
        let exposed: String =
            exposed.map(|it| format!(" --order {}", it.recorded.sequence)).collect();
        if !is_complete && exposed.is_empty() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let checked: Vec<&str> = holders.iter().map(|holder| holder.name.as_str()).collect();
        if as_json {
            let orders: Vec<_> = states.iter().map(State::to_json).collect();
            print(
                json!({"orders": orders, "checked": checked, "limits": LIMITS.replace('\n', " ")}),
            )?;
        } else if states.is_empty() {
            print("the chain has no erasure order")?;
        } else {
            let lines: Vec<_> = states.iter().flat_map(State::lines).collect();
            print(format_args!(
                "{}\nchecked: {}\n\n{LIMITS}",
                lines.join("\n"),
                checked.join(", ")
            ))?;
        }
        ensure!(
            exposed.is_empty(),
            "an undo has exposed entries that a standing order hides; run `erase plan{exposed}`, \
             and pass its file to `erase hide`, or to `erase show` if they may be served"
        );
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
    use cretoai_erasure::{Order, Reason, Target};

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
            let word = |order| State::new(order, (&all, &Standing::new(&all)), &holders).word;
            assert_eq!(orders.each_ref().map(word), expected);
        }
    }
}
