//! Keeps a command that has no key from starting an unencrypted archive unasked.

use anyhow::{Result, bail};
use clap::Args;
use cretoai_bucket::{
    BackupError,
    backend::environment::Environment,
    format::{
        key::{ALLOW_PLAINTEXT, VARIABLE},
        manifest::Object,
    },
    repository::Repository,
};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The flag of each command that can start an archive.
#[derive(Args)]
pub struct Encryption {
    /// Start a new archive although CRETO_BACKUP_KEY is not set. Whoever can read the bucket can
    /// then read all events. An archive that is unencrypted already needs no flag.
    #[arg(long, env = "CRETO_BACKUP_UNENCRYPTED", help_heading = "Encryption")]
    unencrypted: bool,
}

impl Encryption {
    /// Fails if `destination` has no key, unless its owner has chosen to do without one: now, or
    /// when the archive was started.
    pub async fn check(&self, destination: &Repository) -> Result<()> {
        if destination.keys().current_id().is_some()
            || self.unencrypted
            || Environment::of_process().flag(ALLOW_PLAINTEXT)?
        {
            return Ok(());
        }

        let backups = destination.backups().list().await?;
        let manifests = backups.iter().flat_map(|backup| &backup.manifest);
        let mut keys: Vec<_> = manifests.map(|manifest| manifest.key).collect();
        if keys.is_empty() {
            // The first backup was interrupted, or the manifests are lost.
            let objects = destination.blobs().list().await?;
            let objects = objects.keys().filter_map(|name| Object::parse_name(name));
            keys = objects.map(|object| object.key).collect();
        }

        match keys.last() {
            Some(Some(key)) if !keys.contains(&None) => Err(BackupError::Plaintext(*key).into()),
            Some(_) => Ok(()),
            None => bail!(
                "a new archive needs a key: set {VARIABLE} to 64 hexadecimal digits from `openssl \
                 rand -hex 32`, and keep a copy elsewhere; or pass --unencrypted"
            ),
        }
    }

    /// Does the same check for a service, which has to outlast an outage of the bucket.
    pub async fn check_when_reachable(&self, destination: &Repository) -> Result<()> {
        loop {
            match self.check(destination).await {
                Err(error) if error.downcast_ref().is_some_and(BackupError::is_outage) => {
                    tracing::warn!("waiting for the bucket: {error:#}");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                outcome => return outcome,
            }
        }
    }
}
