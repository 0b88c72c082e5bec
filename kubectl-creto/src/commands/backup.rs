//! `kubectl creto backup`: creates a CretoBackup, for which the operator then runs a backup Job.
//!
//! The operator reports the progress in `status.phase`, which ends as `Completed`, once the backup
//! is verified, or as `Failed`. A backup is blocked while something keeps it from proceeding, such
//! as a missing Secret. It then has `status.blockedSince`, and continues by itself once that is
//! corrected.

use super::{WriteOptions, warn_if_paused};
use crate::{
    access::{Scope, limited},
    error::Error,
    times::age,
};
use cretoai_crds::{CretoBackup, CretoBackupSpec};
use k8s_openapi::jiff::SignedDuration;
use std::time::{Duration, Instant};

/// The interval at which `--wait` reads the CretoBackup.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Which cluster.
#[derive(clap::Args, Clone, Debug)]
pub struct Backup {
    /// The CretoCluster.
    pub name: String,
    /// Wait until the backup is verified.
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
    /// How long to wait, such as 10m.
    #[arg(long, value_name = "AGE", value_parser = age, default_value = "30m")]
    pub timeout: SignedDuration,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

/// Creates a CretoBackup that is named after the cluster and the time, and waits for it if asked.
pub async fn backup(scope: &Scope, args: &Backup) -> Result<(), Error> {
    let (now, cluster) = tokio::join!(scope.now(), scope.cluster(&args.name));
    let cluster = cluster?;
    if cluster.spec.backup.is_none() {
        return Err(Error::NoDestination(args.name.clone()));
    }
    warn_if_paused(&cluster);

    let name = format!("{}-{}", args.name, now?.strftime("%Y%m%dt%H%M%Sz"));
    let mut backup = CretoBackup::new(&name, CretoBackupSpec { cluster: args.name.clone() });
    cluster.spec.inherited_metadata.add_to(&mut backup.metadata);
    let api = scope.api::<CretoBackup>();
    let parameters = args.write_options.post();
    let created = api.create(&parameters, &backup);
    limited(&format!("creating CretoBackup {name}"), created).await?;

    let watch = format!("kubectl get cretobackup {name}{} -w", scope.flags());
    args.write_options.done(&format!("cretobackup/{name} created"), &watch)?;
    if args.wait { wait(scope, &name, args.timeout).await } else { Ok(()) }
}

/// Waits until the backup has completed, and prints each change of its phase. A timeout does not
/// cancel the backup.
async fn wait(scope: &Scope, name: &str, timeout: SignedDuration) -> Result<(), Error> {
    let api = scope.api::<CretoBackup>();
    let deadline = Instant::now() + timeout.unsigned_abs();
    let mut last_printed = String::new();

    loop {
        let backup = limited("reading the CretoBackup", api.get(name)).await;
        let status = match backup {
            Ok(backup) => backup.status.unwrap_or_default(),
            // The backup does not depend on this command, so a passing failure of the API server is
            // retried until --timeout.
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            Err(error) => return Err(error),
        };

        let phase = status.phase.unwrap_or_else(|| "Pending".into());
        // Progress messages change all the time; only causes and warnings are printed.
        let is_notable = status.blocked_since.is_some() || phase == "Completed";
        let notable_message = if is_notable { status.message.clone() } else { None };
        let state = match &notable_message {
            Some(reason) => format!("{name} is {phase}: {reason}"),
            None => format!("{name} is {phase}"),
        };
        if state != last_printed {
            eprintln!("{state}");
            last_printed = state;
        }

        match phase.as_str() {
            "Completed" => return Ok(()),
            "Failed" => {
                let reason = status.message.unwrap_or_else(|| "no reason was given".into());
                return Err(Error::BackupFailed { name: name.into(), why: reason });
            }
            _ if Instant::now() >= deadline => {
                let name = name.to_owned();
                return Err(match notable_message {
                    Some(reason) => Error::BackupBlocked { name, why: reason },
                    None => Error::BackupStillRunning { name, phase },
                });
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
