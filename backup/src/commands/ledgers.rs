//! `cretoai-backup ledgers`.

use crate::repository;
use anyhow::{Context, Result};
use clap::Args;
use cretoai_backup::{
    bucket::Bucket,
    environment::Environment,
    history::LATEST,
    manifest::owner,
    restore::{Request, run_preflight},
    rollback::{Family, archived_end},
};
use cretoai_types::Hash;
use serde_json::{Value, json};
use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

/// The most chains in the result, which has to fit into a termination message and a condition.
const MAX_LISTED: usize = 12;
/// A bootstrap waits for the result, so an unreachable bucket is reported early.
const RETRY: Duration = Duration::from_secs(20);
/// The preflight of a large ledger must not hold the result up for longer than this.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(60);
/// The most characters of its error in the result.
const MAX_ERROR: usize = 300;

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    bucket: Bucket,
    /// The cluster, as its backups name it: NAMESPACE/NAME in Kubernetes.
    #[arg(long, value_name = "NAME")]
    cluster: String,
    /// Leave this chain out.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    except: Vec<Hash>,
}

pub async fn run(Arguments { bucket, cluster, except }: Arguments) -> Result<Value> {
    let bucket = Bucket { retry: RETRY, ..bucket };
    let chains = bucket.chains(&Environment::of_process()).await?;
    let mut found = Vec::new();
    for chain in chains.into_iter().filter(|chain| !except.contains(chain)) {
        let directory = repository(&bucket, chain)?.narrowed();
        let backups = directory.backups().await?;
        let readable = || backups.iter().filter_map(|backup| backup.manifest.as_ref().ok());
        let own = || readable().filter(|summary| owner(&summary.cluster) == cluster);
        let newest = own().map(|summary| (summary.made_at, summary.sequence)).max();
        let archived = match own().max_by_key(|summary| (summary.sequence, summary.made_at)) {
            Some(longest) => Some(archived_end(&directory, longest).await?),
            None => None,
        };
        // A chain without a readable manifest may belong to any cluster.
        if newest.is_some() || (!backups.is_empty() && readable().next().is_none()) {
            found.push((Reverse(newest), chain, archived));
        }
    }
    let mut continued = Vec::new();
    if found.len() > 1 {
        let chains = found.iter().map(|(_, chain, _)| Ok((*chain, repository(&bucket, *chain)?)));
        match Family::read(&chains.collect::<Result<Vec<_>>>()?).await {
            Ok(family) => continued = family.ancestors(),
            Err(error) => tracing::warn!(%error, "cannot tell which chains are continued"),
        }
    }
    // An old chain that has returned may have the newest backup.
    found.sort_by_key(|(newest, chain, _)| (continued.contains(chain), *newest, *chain));
    let ledgers = found.iter().take(MAX_LISTED).map(|(Reverse(newest), chain, archived)| {
        let (made_at, sequence) = newest.unzip();
        let (archived_to, archived_at) = archived.unzip();
        let mut ledger = json!({
            "chainId": chain.to_string(),
            "sequence": sequence,
            "madeAt": made_at,
            "archivedTo": archived_to,
            "archivedAt": archived_at,
        });
        if continued.contains(chain) {
            ledger["continued"] = true.into();
        }
        ledger
    });
    let omitted = found.len().saturating_sub(MAX_LISTED);
    let mut result = json!({ "ledgers": ledgers.collect::<Vec<_>>(), "omitted": omitted });
    if let Some((_, chain, _)) = found.first() {
        result["restore"] = preflight(&bucket, *chain, except).await.unwrap_or_else(|error| {
            json!({ "error": format!("{error:#}").chars().take(MAX_ERROR).collect::<String>() })
        });
    }
    Ok(result)
}

/// Returns what a restore of `chain` would deliver now, and the codes of its warnings.
async fn preflight(bucket: &Bucket, chain: Hash, abandoned: Vec<Hash>) -> Result<Value> {
    let request = Request { id: LATEST.into(), abandoned, ..Request::default() };
    let open = async || bucket.repository_with(chain, &Environment::of_process());
    let outcome = tokio::time::timeout(PREFLIGHT_TIMEOUT, run_preflight(open, &request, |_| ()));
    let (approval, found) = outcome.await.context("the preflight has not finished")??.approved()?;
    let warnings = approval.warnings.into_iter().chain(found.tail_warnings("resubmit"));
    let codes = BTreeSet::from_iter(warnings.map(|warning| warning.code));
    Ok(
        json!({ "first": found.records.start(), "last": found.records.end(), "warningCodes": codes }),
    )
}
