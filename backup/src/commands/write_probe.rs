//! Tests during a restore that the new chain will be able to archive.

use super::source::variables_with;
use crate::Place;
use anyhow::{Context, Result};
use cretoai_bucket::{
    backend::{bucket::Bucket, environment::Environment},
    commands::restore::Warning,
    repository::Repository,
};
use std::time::Duration;

/// Prefixes the variables of the destination, if the operator restores from another bucket.
const PREFIX: &str = "CRETO_TO_";
/// The source's variables that would take precedence over the destination's identity.
const SOURCE_CREDENTIALS: [&str; 5] = [
    "AZURE_CLIENT_SECRET",
    "AZURE_STORAGE_KEY",
    "AZURE_STORAGE_SAS_TOKEN",
    "CRETO_BACKUP_INSTANCE_METADATA",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
];
/// A failover must not wait long for a bucket that fails.
const RETRY: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The most characters of the cause. Kubernetes keeps 4096 bytes of a Job's result.
const MAX_CAUSE: usize = 600;

/// Returns a warning with the cause if the destination takes no write.
pub async fn run(source: &Place) -> Option<Warning> {
    let probe = async {
        let destination = open_destination(source)?;
        let written = tokio::time::timeout(TIMEOUT, destination.identity().check_writable()).await;
        anyhow::Ok(written.context("the bucket does not respond")??)
    };
    let cause = format!("{:#}", probe.await.err()?);
    let message = format!(
        "a test write to the destination has failed, and the new chain archives nothing while that \
         lasts: {cause:.MAX_CAUSE$}"
    );
    Some(Warning::new("destination_unwritable", message))
}

/// Says that no write is tested, if the operator has given a reason for that.
pub fn untested_note() -> Option<String> {
    let why = std::env::var("CRETO_RESTORE_UNTESTED").ok()?;
    Some(format!("no write to the destination was tested, because {why}"))
}

fn open_destination(source: &Place) -> Result<Repository> {
    let (mut variables, own) = (variables_with(""), variables_with(PREFIX));
    let get = |name: &str| own.get(name).cloned();
    let mut bucket = Bucket { retry: RETRY, ..source.bucket.clone() };
    if let Some(name) = get("CRETO_BACKUP_BUCKET") {
        variables.retain(|name, _| !SOURCE_CREDENTIALS.contains(&name.as_str()));
        bucket = Bucket {
            bucket: name,
            prefix: get("CRETO_BACKUP_PREFIX").unwrap_or_default(),
            endpoint: get("CRETO_BACKUP_ENDPOINT"),
            region: get("CRETO_BACKUP_REGION").unwrap_or(bucket.region),
            ca: get("CRETO_BACKUP_CA").map(Into::into),
            virtual_hosted: get("CRETO_BACKUP_VIRTUAL_HOSTED").is_some_and(|set| set == "true"),
            kms_key: get("CRETO_BACKUP_KMS_KEY"),
            access_key_id: get("AWS_ACCESS_KEY_ID").unwrap_or_default(),
            secret_access_key: get("AWS_SECRET_ACCESS_KEY").unwrap_or_default(),
            session_token: get("AWS_SESSION_TOKEN"),
            ..bucket
        };
    }
    let environment = Environment::from_iter(variables.into_iter().chain(own));
    Ok(bucket.repository_with(source.chain_id, &environment)?)
}
