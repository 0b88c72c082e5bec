//! Checks and exports anchor logs from the bucket alone. Neither writes to it.

use super::{Query, log::Log, range};
use crate::repository::Repository;
use anyhow::{Result, bail};
use aws_lc_rs::signature::Ed25519KeyPair;
use cretoai_types::Hash;
use serde::Serialize;
use std::{io::Write, sync::Arc};

/// The state of the log that one chain started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LogReport {
    /// That chain.
    pub chain_id: String,
    /// The number of leaves before the first lost one, if the log could be opened.
    pub anchors: Option<usize>,
    /// What is lost or damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Reads the logs that these chains have started, with all their packs.
///
/// # Errors
/// No key pair could be made. A failure of the bucket is a log's problem.
pub async fn check(repository: &Repository, chains: &[Hash]) -> Result<Vec<LogReport>> {
    // Nothing is signed, so any key will do.
    let (key, mut reports) = (Arc::new(Ed25519KeyPair::generate()?), Vec::new());
    for &chain in chains {
        let mut anchors = None;
        let checked = async {
            let log = Log::open(repository, chain, Arc::clone(&key)).await?;
            anchors = Some(log.size());
            log.check_whole().await?;
            for nth in 0..log.packs.len() {
                log.entries(nth).await?;
            }
            anyhow::Ok(())
        };
        let problem = checked.await.err().map(|error| format!("{error:#}"));
        if anchors != Some(0) || problem.is_some() {
            reports.push(LogReport { chain_id: chain.to_string(), anchors, problem });
        }
    }
    Ok(reports)
}

/// Writes the anchors around a period in Unix milliseconds, as the archiver serves them. They come
/// from the newest log of `lineage`, which is ordered oldest first. Returns that log's origin.
///
/// # Errors
/// There is no log, it has another key than `seed`, or it has lost leaves.
pub async fn export(
    repository: &Repository,
    seed: &[u8; 32],
    lineage: &[Hash],
    (since, until): (u64, Option<u64>),
    output: &mut (impl Write + Send),
) -> Result<String> {
    let key = Arc::new(Ed25519KeyPair::from_seed_unchecked(seed)?);
    for &chain in lineage.iter().rev() {
        let log = Log::open(repository, chain, Arc::clone(&key)).await?;
        log.check_whole().await?;
        if log.size() == 0 {
            continue;
        }
        log.check_key().await?;
        let mut query = Query { since, until, cursor: None };
        loop {
            let (text, next) = range::page(&log, query).await?;
            output.write_all(text.as_bytes())?;
            query.cursor = next;
            if next.is_none() {
                return Ok(log.public.name().to_owned());
            }
        }
    }
    bail!("neither this chain nor one that it continues has an anchor log under this prefix")
}
