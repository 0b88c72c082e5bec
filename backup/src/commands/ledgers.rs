//! `cretoai-backup ledgers`.

use crate::repository;
use anyhow::Result;
use clap::Args;
use cretoai_backup::{
    bucket::Bucket,
    environment::Environment,
    manifest::owner,
    repository::Repository,
    rollback::{ancestors, archived_end},
};
use cretoai_types::Hash;
use serde_json::{Value, json};
use std::{cmp::Reverse, time::Duration};

/// The most chains in the result, which has to fit into a termination message and a condition.
const MAX_LISTED: usize = 12;
/// A bootstrap waits for the result, so an unreachable bucket is reported early.
const RETRY: Duration = Duration::from_secs(20);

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
    let store = bucket.open_with(&Environment::of_process())?;
    let chains = Repository::chains(&*store, &bucket.bucket, &bucket.prefix).await?;
    let mut found = Vec::new();
    for chain in chains.into_iter().filter(|chain| !except.contains(chain)) {
        let directory = repository(&bucket, chain)?;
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
        match ancestors(&chains.collect::<Result<Vec<_>>>()?).await {
            Ok(ancestors) => continued = ancestors,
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
    Ok(json!({ "ledgers": ledgers.collect::<Vec<_>>(), "omitted": omitted }))
}
