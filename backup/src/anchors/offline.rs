//! Checks and exports anchor logs from the bucket alone. Neither writes to it.

use super::{Query, log::Log, origin::Origin, range};
use anyhow::Result;
use aws_lc_rs::signature::Ed25519KeyPair;
use cretoai_bucket::repository::Repository;
use cretoai_types::Hash;
use cretoai_verify::anchor::Anchor;
use serde::Serialize;
use std::{io, sync::Arc};

/// The state of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LogReport {
    /// The chain that started it.
    pub chain_id: String,
    /// Its name.
    pub origin: String,
    /// Whether a later origin has replaced it, so that its problem is accepted.
    pub is_replaced: bool,
    /// The number of leaves before the first lost one, if the log could be opened.
    pub anchors: Option<usize>,
    /// The newest anchor, if the whole log could be read.
    #[serde(skip)]
    pub newest: Option<Anchor>,
    /// What is lost or damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Whether the same or a later chain has a higher number. `chains` is ordered oldest first.
fn is_replaced(origin: Origin, origins: &[Origin], chains: &[Hash]) -> bool {
    let place = |origin: &Origin| chains.iter().position(|chain| *chain == origin.chain);
    origins.iter().any(|other| other.number > origin.number && place(other) >= place(&origin))
}

/// Returns the origins that a higher number has replaced, or the named log of a later chain. A
/// replica may lack the last leaves of the log before a failover.
async fn replaced(
    repository: &Repository,
    origins: &[Origin],
    chains: &[Hash],
) -> Result<Vec<Origin>> {
    let place = |origin: &Origin| chains.iter().position(|chain| *chain == origin.chain);
    let mut last_named = None;
    for origin in origins.iter().filter(|origin| place(origin) > Some(0)) {
        if origin.stored_name(repository).await?.is_some_and(|name| name != origin.to_string()) {
            last_named = last_named.max(place(origin));
        }
    }
    let all = origins.iter().copied();
    Ok(all.filter(|one| place(one) < last_named || is_replaced(*one, origins, chains)).collect())
}

/// Reads the logs that these chains have started, with all their packs.
///
/// # Errors
/// The logs cannot be listed. Any other failure of the bucket is a log's problem.
pub async fn check(repository: &Repository, chains: &[Hash]) -> Result<Vec<LogReport>> {
    // Nothing is signed, so any key will do.
    let (key, mut reports) = (Arc::new(Ed25519KeyPair::generate()?), Vec::new());
    let origins = Origin::list(repository, chains).await?;
    let replaced = replaced(repository, &origins, chains).await?;
    for &origin in origins.iter().rev() {
        let (mut anchors, mut newest, mut name) = (None, None, origin.to_string());
        let checked = async {
            let log = Log::open(repository, origin, Arc::clone(&key)).await?;
            (anchors, name) = (Some(log.size()), log.public.name().to_owned());
            log.check_whole().await?;
            for nth in 0..log.packs.len() {
                newest = log.entries(nth).await?.last().map(|entry| entry.leaf.anchor);
            }
            newest = log.tail().last().map(|entry| entry.leaf.anchor).or(newest);
            anyhow::Ok(())
        };
        let problem = checked.await.err().map(|error| format!("{error:#}"));
        if anchors != Some(0) || problem.is_some() {
            let is_replaced = replaced.contains(&origin);
            let (chain_id, origin) = (origin.chain.to_string(), name);
            reports.push(LogReport { chain_id, origin, is_replaced, anchors, newest, problem });
        }
    }
    Ok(reports)
}

/// Passes the anchors around a period in Unix milliseconds to `sink`, page by page. They come from
/// each log of `lineage` that has any; `lineage` is ordered oldest first. Returns their origins, or
/// nothing if the ledger has no log.
///
/// # Errors
/// The newest log has lost leaves, or `seed` is not the key of the period's newest log although
/// that was not replaced.
pub async fn export(
    repository: &Repository,
    seed: Option<&[u8; 32]>,
    lineage: &[Hash],
    (since, until): (u64, Option<u64>),
    mut sink: impl FnMut(&str) -> io::Result<()> + Send,
) -> Result<Vec<String>> {
    let key = Arc::new(match seed {
        Some(seed) => Ed25519KeyPair::from_seed_unchecked(seed)?,
        None => Ed25519KeyPair::generate()?,
    });
    let (mut origins, mut logs) = (Origin::list(repository, lineage).await?, Vec::new());
    origins.sort_by_key(|origin| lineage.iter().rev().position(|chain| *chain == origin.chain));
    let replaced = replaced(repository, &origins, lineage).await?;
    let is_current = |origin: Origin| !replaced.contains(&origin);
    for &origin in &origins {
        if logs.is_empty() && is_current(origin) {
            let log = Log::open(repository, origin, Arc::clone(&key)).await?;
            log.check_whole().await?;
            logs.extend((log.size() > 0).then_some(log));
        } else {
            logs.extend(Log::open_earlier(repository, origin, Arc::clone(&key)).await?);
        }
    }
    let Some((newest, earlier)) = logs.split_first() else { return Ok(Vec::new()) };
    let mut query = Query { since, until, cursor: None };
    let selected = range::select(newest, earlier.iter().collect(), query).await?;
    if let Some(log) = selected.first().filter(|log| is_current(log.origin)) {
        log.check_key().await?;
    }
    loop {
        let (text, next) = range::page(&selected, query).await?;
        sink(&text)?;
        query.cursor = next;
        if next.is_none() {
            return Ok(selected.iter().map(|log| log.public.name().to_owned()).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_of_an_ancestor_does_not_replace_that_of_its_successor() {
        let chains = [Hash([1; 32]), Hash([2; 32])];
        let origins =
            [(0, 1), (0, 2), (1, 1)].map(|(at, number)| Origin { chain: chains[at], number });
        assert_eq!(origins.map(|one| is_replaced(one, &origins, &chains)), [true, false, false]);
    }
}
