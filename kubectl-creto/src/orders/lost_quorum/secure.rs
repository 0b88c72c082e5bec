//! Fences a chain, and secures its records in the bucket and its keys in a recovery file.

use super::{
    run::{POLL_INTERVAL, Run},
    volumes::{Content, Volume, unproved},
};
use crate::{
    error::Error,
    orders::{
        backup::{Backup, backup},
        bucket::Reader,
        confirm,
        inspect::inspect,
        restore::volume_size,
        source::{ConnectOptions, Connector, Pods},
    },
    recovery_file::{RecoveryFile, failed},
    seen::Seen,
    status::condition,
};
use age::secrecy::SecretString;
use cretoai_bucket::{
    BackupError,
    history::LATEST,
    restore::{Form, Intent, Preflight, Request, run_preflight},
};
use cretoai_control::api::Role;
use cretoai_crds::{
    CretoCluster,
    conditions::kind,
    replacement::{FENCED, Replacement},
};
use cretoai_types::Hash;
use kube::ResourceExt;
use std::{
    ops::RangeInclusive,
    time::{Duration, Instant},
};

const FENCE_TIMEOUT: Duration = Duration::from_secs(180);
/// A quorum that returns may still decide the payloads that were pending, so one backup may not do.
const BACKUP_ATTEMPTS: usize = 3;

/// Whether the operator reports that it keeps clients away from the chain.
pub(super) fn is_fenced(cluster: &CretoCluster) -> bool {
    let ready = cluster.status.as_ref().and_then(|status| condition(status, kind::READY));
    ready.is_some_and(|ready| ready.reason == FENCED)
}

/// Says what could still acknowledge a write, if anything.
fn opening(seen: &Seen, volumes: &[Volume]) -> Option<String> {
    if !is_fenced(&seen.cluster) {
        return Some("an operator of 0.8 or later fences the chain".into());
    }
    if let Err(why) = &seen.pods {
        return Some(format!("the pods can be listed: {why}"));
    }
    // A terminating pod has left the Service. On a lost Node it never goes, so it is not waited for
    // beyond its grace period.
    let gateway = seen.other_pods.iter().find(|pod| {
        pod.labels().get("app.kubernetes.io/name").is_some_and(|name| name == "cretoai-api")
            && pod.status.iter().any(|status| status.phase.as_deref() == Some("Running"))
            && pod.metadata.deletion_timestamp.as_ref().is_none_or(|due| due.0 >= seen.now)
    });
    if let Some(gateway) = gateway {
        return Some(format!("the gateway {} has stopped", gateway.name_any()));
    }
    let nobody = Hash::ZERO.to_string();
    let open = volumes.iter().filter(|volume| volume.content != Content::Lost).find(|volume| {
        seen.answers.get(&volume.pod).into_iter().flatten().any(|node| {
            matches!(node.role, Role::Validator | Role::Checking)
                && node.gateway.as_ref() != Some(&nobody)
        })
    });
    open.map(|volume| format!("{} refuses clients", volume.pod))
}

/// Replays the whole ledger from the bucket. Returns the records that it proves, with the tail, and
/// whether the restore withholds that tail.
///
/// `inspected` is what the restore would deliver. That will not do if retention makes it start
/// late, because a volume may still have older records.
async fn replay(
    reader: &Reader,
    chain: Hash,
    inspected: Option<Box<Preflight>>,
) -> Result<(RangeInclusive<u64>, bool), BackupError> {
    let found = match inspected.filter(|found| *found.records.start() == 1) {
        Some(found) => *found,
        None => {
            let request = Request { id: LATEST.into(), ..Request::default() };
            run_preflight(async || reader.repository(chain), &request, |_| ()).await?.contents?
        }
    };
    let tail = found.tail.as_ref().filter(|tail| tail.encoded.is_some());
    let (tail_end, is_withheld) =
        (tail.map(|tail| tail.records.last), tail.is_some() && found.may_hide_tail);
    let replayed = found.restore(Vec::new()).await?;
    Ok((replayed.first.unwrap_or(1)..=tail_end.unwrap_or(replayed.sequence), is_withheld))
}

impl Run<'_> {
    /// Waits until the chain can acknowledge nothing more. Returns its volumes at that moment.
    async fn fenced_volumes(&self, replacement: &Replacement) -> Result<Vec<Volume>, Error> {
        let (started, mut shown) = (Instant::now(), String::new());
        loop {
            let (seen, volumes) = self.survey().await?;
            self.check_unchanged(&seen.cluster, replacement)?;
            let Some(awaited) = opening(&seen, &volumes) else { return Ok(volumes) };
            if started.elapsed() > FENCE_TIMEOUT {
                return Err(failed(format!("gave up waiting until {awaited}")));
            }
            if awaited != shown {
                eprintln!("waiting until {awaited}");
                shown = awaited;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Backs up the survivors until the bucket proves all their records. Returns the last of them,
    /// and the volumes that may be deleted.
    pub(super) async fn secure(
        &self,
        cluster: &CretoCluster,
        replacement: &Replacement,
        passphrase: &SecretString,
        pods: &mut Pods,
    ) -> Result<(u64, Vec<Volume>), Error> {
        let (scope, wanted) = (self.scope, self.wanted);
        let (recovery, chain) = (self.recovery(cluster, replacement)?, &replacement.chain_id);
        let chain = chain.parse().map_err(failed)?;
        let mut volumes = self.fenced_volumes(replacement).await?;
        let options = ConnectOptions {
            has_recovery_file: true,
            may_create_namespace: false,
            ..wanted.connect_options()
        };
        let mut connector = Connector::new(scope, options, &cluster.spec, pods);
        let file = RecoveryFile::collect(scope, self.cluster(replacement).await?).await?;
        let path = self.recovery_file();
        file.store(scope, self.uid.clone(), (&path, passphrase), true).await?;
        // The saved Secrets include the key ring, which older backups may need.
        connector.secrets = file.secrets;
        eprintln!("saved {}", path.display());
        let destination = recovery.destination.clone().unwrap_or_default();
        let reader = connector.connect(&destination).await?.patient();
        let mut lack = String::new();
        for _ in 0..BACKUP_ATTEMPTS {
            if volumes.iter().any(|volume| matches!(volume.content, Content::Records(_))) {
                let (name, timeout, trial) = (self.name.into(), wanted.timeout, wanted.trial);
                backup(scope, &Backup { name, wait: true, timeout, trial }).await?;
            }
            let request = wanted.request(Intent { form: Form::RecoveryFile, ..Intent::default() });
            let inspection =
                inspect(&reader, &recovery, &cluster.spec, request, "kubectl creto resubmit");
            let mut inspection = inspection.await.map_err(failed)?;
            if volume_size(Some(cluster.spec.storage.size.clone()), inspection.bytes, false)
                .is_err()
            {
                return Err(failed(format!(
                    "the backup needs at least {} MiB on each volume; raise spec.storage.size",
                    inspection.bytes >> 20
                )));
            }
            let (proved, is_tail_withheld) =
                Box::pin(replay(&reader, chain, inspection.contents)).await.map_err(failed)?;
            if is_tail_withheld {
                let question = "The tail stays in the bucket, and is not resubmitted.";
                inspection.questions.push(question.into());
            }
            if !inspection.questions.is_empty() {
                self.ask(&inspection.questions.join("\n"))?;
            }
            // This comes last, because the nodes may have moved on during all of the above.
            let earlier = std::mem::replace(&mut volumes, self.fenced_volumes(replacement).await?);
            let Some(found) = unproved(&volumes, &proved) else {
                eprintln!("verified records {} to {} in the bucket", proved.start(), proved.end());
                return Ok((*proved.end(), volumes));
            };
            lack = found;
            if volumes == earlier {
                break;
            }
        }
        Err(failed(format!(
            "{lack}; `kubectl creto repair` may fill the gap, or else keep these volumes and \
             restore under another name"
        )))
    }

    /// Asks the user. With --yes or --dry-run, it only prints the question.
    pub(super) fn ask(&self, question: &str) -> Result<(), Error> {
        confirm(self.wanted.yes, self.wanted.trial, question)?;
        if self.wanted.yes || self.wanted.trial.dry_run {
            eprintln!("{question}");
        }
        Ok(())
    }
}
