//! `cretoai-backup ledgers`.

use super::witnesses::{anchor_key, origin_name};
use crate::repository;
use anyhow::{Result, bail};
use clap::Args;
use cretoai_backup::anchors;
use cretoai_bucket::{
    backend::{bucket::Bucket, environment::Environment},
    commands::{
        restore::Request,
        standby::{Ledger, Replica, Report},
    },
};
use cretoai_types::Hash;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};

/// The most chains in the result, which has to fit into a condition.
const MAX_LISTED: usize = 12;
/// The bytes that Kubernetes keeps of a Job's result.
const MAX_RESULT: usize = 4096;
/// The most characters of a message in the result.
const MAX_MESSAGE: usize = 800;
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
    /// The chains that the restore's Job would not read.
    #[arg(long, env = "CRETO_UNRELATED_CHAINS", value_delimiter = ',', hide = true)]
    unrelated_chain: Vec<Hash>,
    /// Exit with 1 if there is no ledger, or if a failover would meet a problem.
    #[arg(long, conflicts_with = "list_only")]
    check: bool,
    /// Read only the manifests, and do not tell what a restore would deliver.
    #[arg(long, env = "CRETO_LEDGERS_LIST_ONLY")]
    list_only: bool,
    /// Also print the key that a witnessed log of this name will have, for the witnesses to learn
    /// before a failover. Needs CRETO_ANCHOR_KEY.
    #[arg(long, env = "CRETO_ANCHOR_ORIGIN", value_name = "NAME", value_parser = origin_name)]
    origin: Option<String>,
}

pub async fn run(arguments: Arguments) -> Result<Value> {
    let Arguments { bucket, cluster, except, unrelated_chain, check, list_only, origin } =
        arguments;
    let bucket = Bucket { retry: RETRY, ..bucket };
    let mut chains = bucket.chains(&Environment::of_process()).await?;
    chains.retain(|chain| !except.contains(chain));
    let directories = chains.into_iter().map(|chain| repository(&bucket, chain));
    let replica = Replica::read(directories.collect::<Result<_>>()?, &cluster).await?;
    let (mut result, mut report) = (json!({}), None);
    if !list_only {
        let request =
            Request { abandoned: except, unrelated: unrelated_chain, ..Request::default() };
        match replica.assess(request).await {
            Ok(assessed) => report = assessed,
            // The list is of use by itself.
            Err(error) => result["restore"] = json!({ "error": shorten(&error.to_string()) }),
        }
    }
    if let Some(report) = &report {
        result["restore"] = describe_restore(report);
    }
    if let Some(origin) = origin {
        result["anchorLog"] = match future_key(&bucket, &origin).await {
            Ok(key) => json!({ "key": key }),
            Err(error) => json!({ "error": shorten(&format!("{error:#}")) }),
        };
    }
    let mut ledgers = Vec::new();
    for ledger in replica.ledgers().iter().take(MAX_LISTED) {
        ledgers.push(describe_ledger(ledger, report.as_ref(), list_only).await);
    }
    loop {
        result["omitted"] = json!(replica.ledgers().len() - ledgers.len());
        result["ledgers"] = json!(ledgers);
        if format!("{result:#}").len() < MAX_RESULT || ledgers.len() <= 1 {
            break;
        }
        ledgers.pop();
    }
    let is_ready = report.is_some_and(|report| report.problems().next().is_none())
        && result["anchorLog"]["error"].is_null();
    if check && !is_ready {
        bail!("this bucket is not ready for a failover of {cluster:?}\n{result:#}");
    }
    Ok(result)
}

async fn future_key(bucket: &Bucket, origin: &str) -> Result<String> {
    // The logs are outside the chains' directories, so any chain will do.
    anchors::future_key(&repository(bucket, Hash::ZERO)?, origin, &anchor_key()?.0).await
}

fn shorten(message: &str) -> String {
    message.chars().take(MAX_MESSAGE).collect()
}

fn describe_restore(report: &Report) -> Value {
    let problems = Vec::from_iter(report.problems().map(|warning| warning.message.as_str()));
    json!({
        "chainId": report.chain_id.to_string(),
        "sequence": report.sequence,
        "archivedAt": report.archived_at,
        "lagging": report.is_lagging,
        "keyMissing": report.lacks_key,
        "unchecked": report.unchecked,
        "warningCodes": BTreeSet::from_iter(report.warnings.iter().map(|warning| warning.code)),
        "problem": (!problems.is_empty()).then(|| shorten(&problems.join("; "))),
    })
}

async fn describe_ledger(ledger: &Ledger, report: Option<&Report>, list_only: bool) -> Value {
    let (made_at, sequence) = ledger.newest.unzip();
    let end = match report.filter(|report| report.chain_id == ledger.chain_id) {
        _ if list_only || ledger.newest.is_none() => None,
        Some(report) => Some((report.sequence, report.archived_at)),
        None => {
            let end = ledger.listed_end().await;
            end.inspect_err(|error| tracing::warn!(%error, "cannot tell the end of a chain")).ok()
        }
    };
    let (archived_to, archived_at) = end.unzip();
    let mut described = json!({
        "chainId": ledger.chain_id.to_string(),
        "sequence": sequence,
        "madeAt": made_at,
        "archivedTo": archived_to,
        "archivedAt": archived_at,
    });
    if ledger.is_continued {
        described["continued"] = true.into();
    }
    described
}
