//! The time in which a killed node has caught up, with a gibibyte or more in its store, and the
//! time in which an empty one has fetched all of that.
//!
//! The rule: the store is filled right before the restarts, so that as much of it as can be is of
//! the last minute. A node has to know the payloads of that minute before it may vote.

use super::{
    Arguments,
    nodes::{COUNT, Nodes, Programs},
};
use anyhow::{Context, Result, bail};
use cretoai_e2e::{
    figures::{bytes, median, milliseconds},
    load, process,
};
use std::{fs, path::Path};

/// The payloads that fill it: 25 MiB a second, in steps of 5 s.
const FILL: (u32, usize) = (400, 64 << 10);
const STEP: u32 = 5;
/// The most steps for each gibibyte of the store: five minutes, for slow disks.
const STEPS: u32 = 60;
/// The limit for all restarts and the joining, in seconds for each gibibyte.
const LIMIT: u32 = 900;

/// Fills the stores. Under load it then kills and starts one node again and again, lets an empty
/// one join, and prints the times.
///
/// # Errors
/// The nodes do not come up, or the store does not grow.
pub async fn run(arguments: &Arguments, folder: &Path) -> Result<()> {
    let programs = Programs { node: &arguments.node, attacker: None };
    let mut nodes = Nodes::start(programs, COUNT, folder).await?;
    let result = measure(arguments, &mut nodes).await;
    let result = nodes.end(result).await;
    // After an error only the logs are of use.
    for index in 0..=COUNT {
        fs::remove_dir_all(nodes.folder_of(index).join("db")).unwrap_or_default();
    }
    result.with_context(|| format!("the nodes' logs are in {}", folder.display()))?;
    Ok(fs::remove_dir_all(folder)?)
}

async fn measure(arguments: &Arguments, nodes: &mut Nodes<'_>) -> Result<()> {
    let mut others = nodes.api_addresses();
    others.pop();
    let load = |(rate, size), seconds| load::Arguments {
        targets: others.clone(),
        rate,
        warmup: 0,
        seconds,
        size,
        batch: 1,
        connections: 64,
        patience: 5,
    };
    let own = nodes.folder_of(COUNT - 1).join("db");
    let gibibytes = u32::try_from(arguments.store_mb.div_ceil(1_024))?;
    let mut steps = 0;
    while process::disk_usage(&own) < arguments.store_mb << 20 {
        steps += 1;
        if steps > STEPS * gibibytes {
            let size = bytes(process::disk_usage(&own));
            bail!("the store has only {size} after {} s", STEP * STEPS * gibibytes);
        }
        load::drive(&load(FILL, STEP), load::Ids::Dropped, |_| ()).await?;
    }
    let size = process::disk_usage(&own);
    let rate = arguments.rates.first().copied().unwrap_or(1_000);
    println!("a store of {}; {rate} payloads of {} B a second", bytes(size), super::PAYLOAD);
    let limit = LIMIT * gibibytes;
    let background = load((rate, super::PAYLOAD), limit);
    let restarts = async {
        let mut times = Vec::new();
        for number in 1..=arguments.runs {
            let time = nodes.restart(COUNT - 1).await?.as_secs_f64() * 1_000.0;
            println!("  restart {number}: {}", milliseconds(Some(time)));
            times.push(time);
        }
        println!(
            "killed, started and caught up: median {}, longest {}",
            milliseconds(median(&times)),
            milliseconds(times.into_iter().reduce(f64::max))
        );
        anyhow::Ok(nodes.join().await?.took)
    };
    let joined = tokio::select! {
        joined = restarts => joined?,
        ended = load::drive(&background, load::Ids::Dropped, |_| ()) => {
            ended?;
            bail!("the restarts and the joining took longer than {limit} s")
        }
    };
    println!(
        "an empty node followed from the first record: {:.1} s, {}/s",
        joined.as_secs_f64(),
        bytes((size as f64 / joined.as_secs_f64()) as u64)
    );
    Ok(())
}
