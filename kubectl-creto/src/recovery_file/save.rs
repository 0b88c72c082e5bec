//! `kubectl creto recovery-file`: waits for the keys of a new ledger, saves them, and waits until
//! that ledger accepts writes.
//!
//! A recovery file is a copy of a cluster's spec and Secrets, encrypted with a passphrase, from
//! which the cluster can be restored together with its bucket. A new ledger whose backup key the
//! operator generates refuses writes until a recovery file has that key. Saving the file annotates
//! the CretoCluster, and the operator then opens the ledger.

use super::{RecoveryFile, failed, new_passphrase};
use crate::{
    access::{Scope, limited},
    error::Error,
    status::condition,
};
use cretoai_args::text::shell_path;
use cretoai_crds::{
    CretoCluster,
    client_list::{list_secret, seed_secret},
    conditions::kind,
    safeguards::resolve,
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Which cluster, and where to.
#[derive(clap::Args, Clone, Debug)]
pub struct Save {
    /// The CretoCluster.
    pub name: String,
    /// The file, by default NAME.recovery.age. The passphrase comes from
    /// CRETO_RECOVERY_PASSPHRASE, or from the terminal.
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Replace the file if it exists. Unless the new file has all its keys, the old one is kept as
    /// FILE.1, FILE.2 and so on.
    #[arg(long)]
    pub force: bool,
}

/// Runs `kubectl creto recovery-file`.
pub async fn save(scope: &Scope, args: &Save) -> Result<String, Error> {
    let name = &args.name;
    let path = args.file.clone().unwrap_or_else(|| format!("{name}.recovery.age").into());
    if path.exists() && !args.force {
        return Err(failed(format!("{} exists; pass --force or another --file", path.display())));
    }
    if scope.cluster(name).await?.spec.backup.is_none() {
        return Err(Error::NoDestination(name.clone()));
    }
    let passphrase = new_passphrase()?;

    let cluster = wait(scope, name, async |cluster| missing_keys(scope, cluster).await).await?;
    // The safeguards are the operator's record of the protections in force, such as this refusal.
    let was_refusing_writes = !resolve(&cluster).safeguards.accepts_writes;
    let uid = cluster.uid();
    let file = RecoveryFile::collect(scope, cluster).await?;
    file.store(scope, uid, (&path, &passphrase), args.force).await?;

    // The next command is usually the first write. The file is good even if this wait fails.
    if was_refusing_writes
        && let Err(reason) = wait(scope, name, async |cluster| Ok(unready(cluster))).await
    {
        eprintln!("warning: the ledger does not accept writes yet: {reason}");
    }
    Ok(format!(
        "saved {0}; keep it and its passphrase away from the cluster and the bucket\n\
         after a disaster: kubectl creto restore --recovery-file {0}\n",
        shell_path(&path)
    ))
}

/// Returns the cluster once `wait_reason` returns none, and prints each new reason meanwhile.
async fn wait(
    scope: &Scope,
    name: &str,
    wait_reason: impl AsyncFn(&CretoCluster) -> Result<Option<String>, Error>,
) -> Result<CretoCluster, Error> {
    let started = Instant::now();
    let mut shown = String::new();
    loop {
        let cluster = scope.cluster(name).await?;
        let Some(wait_reason) = wait_reason(&cluster).await? else {
            return Ok(cluster);
        };
        if let Some(reason) = needs_a_person(&cluster) {
            return Err(failed(reason));
        }
        if started.elapsed() > TIMEOUT {
            let status = format!("kubectl creto status {name}{}", scope.flags());
            return Err(failed(format!("still waiting for {wait_reason}; see `{status}`")));
        }

        if wait_reason != shown {
            eprintln!("waiting for {wait_reason}");
            shown = wait_reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns why the operator will not go on by itself, such as for an earlier ledger in the bucket.
fn needs_a_person(cluster: &CretoCluster) -> Option<String> {
    let status = cluster.status.as_ref()?;
    let progressing = condition(status, kind::PROGRESSING)?;
    let is_stalled = condition(status, kind::STALLED).is_some_and(|found| found.status == "True");
    // A standby only watches another region's bucket, and starts no ledger until a restore.
    let is_stopped = cluster.spec.paused || progressing.reason == "Standby";
    // A condition about an older spec may report a problem that the user has just corrected.
    let is_current = progressing.observed_generation == cluster.metadata.generation;
    if is_current && (is_stalled || is_stopped) { Some(progressing.message.clone()) } else { None }
}

/// Returns what the operator has yet to create for a recovery file.
async fn missing_keys(scope: &Scope, cluster: &CretoCluster) -> Result<Option<String>, Error> {
    let Some(status) = cluster.status.as_ref().filter(|status| status.chain_id.is_some()) else {
        // There is no chain yet. The operator first searches the bucket for an earlier ledger, and
        // retries a failed search by itself, so that is a reason to wait and not to fail.
        let search = cluster.status.as_ref().and_then(|own| condition(own, kind::EARLIER_LEDGER));
        return Ok(Some(match search.filter(|found| found.reason == "CheckFailed") {
            Some(failure) => format!("the bucket: {}", failure.message),
            None => "the validators to start".to_owned(),
        }));
    };
    // The operator of 0.9 writes no `status.safeguards`, and may never create these Secrets.
    if status.safeguards.is_none() {
        return Ok(None);
    }

    let name = cluster.name_any();
    let resolved = resolve(cluster);
    let tls = resolved.effective.api.as_ref().and_then(|api| api.tls.as_ref());
    // The operator generates the seed from which the clients' tokens are derived, and the list of
    // clients. Depending on the spec, it also generates a CA, and a backup key with its key ring,
    // the Secret for earlier backup keys.
    let mut generated = vec![seed_secret(&name), list_secret(&name)];
    generated.extend(tls.and_then(|tls| tls.ca_secret(&name)));
    if let Some(key) = resolved.generated_key {
        generated.extend([key, cretoai_crds::Backup::key_ring(&name)]);
    }
    for secret in generated {
        if limited("reading a Secret", scope.api::<Secret>().get_opt(&secret)).await?.is_none() {
            return Ok(Some(format!("Secret {secret}")));
        }
    }
    Ok(None)
}

/// Returns what to wait for while the cluster is not Ready. A hibernating one never will be.
fn unready(cluster: &CretoCluster) -> Option<String> {
    let ready = cluster.status.as_ref().and_then(|status| condition(status, kind::READY));
    let is_ready = ready.is_some_and(|ready| ready.status == "True");
    (!is_ready && !cluster.spec.hibernate).then(|| "the ledger to accept writes".to_owned())
}
