//! The cost for clients when a member floods the others with forged votes.
//!
//! The rule: the cluster is compared with the same cluster without the flood, run beside it in
//! turn, so that other work of the machine weighs on both alike.

use super::{
    Arguments, describe, measure,
    nodes::{COUNT, Nodes, Programs},
};
use anyhow::{Result, bail};
use cretoai_e2e::figures::{median, milliseconds};
use std::path::Path;

/// The flood may move the p99 by less than this factor.
const MOST: f64 = 1.5;

/// Runs the cluster without and with the flood, and prints by how much the p99 moves.
///
/// # Errors
/// The nodes do not come up, a figure is missing, or the p99 moves by too much.
pub async fn run(arguments: &Arguments, attacker: &Path, folder: &Path) -> Result<()> {
    let rate = arguments.rates.first().copied().unwrap_or(1_000);
    let mut p99 = [vec![], vec![]];
    for number in 1..=arguments.runs {
        for (attacks, p99) in ["", "flood"].into_iter().zip(&mut p99) {
            let programs = Programs { node: &arguments.node, attacker: Some((attacker, attacks)) };
            let mut nodes = Nodes::start(programs, COUNT, folder).await?;
            // The clients use only honest nodes, because the liar's clients get no promise.
            let targets = nodes.api_addresses();
            let honest = targets.get(..COUNT - 1).unwrap_or_default();
            let run = measure(arguments, rate, &nodes, honest).await;
            let run = nodes.end(run).await?;
            let what = if attacks.is_empty() { "no flood" } else { "flooded " };
            println!("  {what}, run {number}: {}", describe(&run));
            p99.extend(run.outcome.p99_ms);
        }
    }
    let [quiet, flooded] = p99.map(|p99| median(&p99));
    let (Some(quiet), Some(flooded)) = (quiet, flooded) else {
        bail!("too many payloads failed for a p99; see {}", folder.display())
    };
    println!(
        "p99 at {rate} payloads/s: {} without, {} with the flood: {:.2} times",
        milliseconds(Some(quiet)),
        milliseconds(Some(flooded)),
        flooded / quiet
    );
    if flooded >= MOST * quiet {
        bail!("a member that floods the others may move the p99 by less than {MOST} times");
    }
    Ok(())
}
