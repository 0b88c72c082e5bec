//! Gathers the inputs of [`decide`], which approves or refuses a restore, and turns its decision
//! into warnings and errors.

use super::{End, Form, Preflight, Request};
use crate::{
    BackupError,
    commands::rollback::{Abandoned, Family, Fork, Relatives},
    format::key::OLD_KEYS,
    replay::forks::LATEST,
};
use cretoai_archive_rules::{
    descent::Relation,
    preflight::{Chains, Concern, Decision, Holes, Unchecked, decide},
};
use cretoai_types::Hash;
use jiff::Timestamp;

/// Something that a restore leaves out.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Warning {
    /// The name that programs match.
    pub code: &'static str,
    /// The sentence for people.
    pub message: String,
    /// Whether the user has to confirm it before the restore starts.
    pub needs_confirmation: bool,
}

impl Warning {
    /// Creates a warning that needs no confirmation.
    #[must_use]
    pub const fn new(code: &'static str, message: String) -> Self {
        Self { code, message, needs_confirmation: false }
    }
}

/// The decision that a restore may go on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Approval {
    /// The chains and the records that the restore leaves out.
    pub warnings: Vec<Warning>,
    /// The records of the chain's ancestors that earlier restores have left out.
    pub abandoned: Vec<Abandoned>,
    /// Describes a backup of [`Request::cluster`] that the restore rolls back.
    pub newer_backup: Option<String>,
    /// Whether a Job may find a later chain, which it leaves out only for a newer request.
    pub has_later_chain: bool,
}

/// The facts about the other chains in the bucket on which the decision depends.
#[derive(Default)]
pub(super) struct Findings {
    chain_id: Hash,
    chains: Chains<Hash>,
    fork: Option<Fork>,
    abandoned: Vec<Abandoned>,
    /// The chains that continue this one, but have no verified backup.
    unverified_successors: Vec<Hash>,
    /// The reason why a chain could not be read.
    chains_error: String,
    orders_error: Option<BackupError>,
}

impl Findings {
    /// Reads the other chains, and makes the repository obey their erasure orders.
    pub(super) async fn read(relatives: &mut Relatives, chain_id: Hash, request: &Request) -> Self {
        let mut findings = Self { chain_id, ..Self::default() };
        findings.chains.has_cluster = request.cluster.is_some();

        let scan = relatives.scan(findings.chains.has_cluster).await;
        for error in scan.iter().flatten().map(|(_, error)| error).chain(scan.as_ref().err()) {
            findings.note_unchecked(error);
        }

        if let Err(error) = relatives.apply_orders_after(scan).await {
            findings.orders_error = Some(error);
            findings.chains.lacks_orders = true;
            match relatives.first_unreadable().await {
                Ok(unreadable) => findings.chains.unreadable_orders = unreadable,
                Err(error) => findings.note_unchecked(&error),
            }
        }

        match Box::pin(relatives.unverified_successors()).await {
            Ok(chains) => findings.unverified_successors = chains,
            Err(error) => findings.note_unchecked(&error),
        }
        findings.unverified_successors.retain(|chain_id| !request.waived.contains(chain_id));

        let family = relatives.family();
        findings.chains.others = family.relations(chain_id);
        findings.chains.others.retain(|other| !request.waived.contains(&other.id));
        match family.descend_with(chain_id, Relation::Successor).await {
            Ok(descent) => findings.fork = descent.and_then(|descent| descent.fork),
            Err(error) => findings.note_unchecked(&error),
        }
        findings.chains.is_in_fork =
            findings.fork.as_ref().is_some_and(|fork| fork.involves(chain_id));

        match family.descend_with(chain_id, Relation::Ancestor).await {
            Ok(descent) => {
                let abandoned = descent.into_iter().flat_map(|descent| descent.abandoned);
                findings.abandoned.extend(abandoned);
            }
            // The restore itself does not need the ancestors' directories.
            Err(error) => {
                tracing::warn!(%error, "cannot tell whether an ancestor has later records")
            }
        }
        findings
    }

    /// Records that a chain could not be read. A failure takes precedence over a denied access.
    fn note_unchecked(&mut self, error: &BackupError) {
        if self.chains.unchecked != Some(Unchecked::Failed) {
            let cause = if error.is_forbidden() { Unchecked::Denied } else { Unchecked::Failed };
            self.chains.unchecked = Some(cause);
            self.chains_error = error.to_string();
        }
    }

    /// Approves or refuses a restore that would deliver `contents`. That is `None` if the backup
    /// could not be read, and the decision then covers only the other chains.
    pub(super) fn judge(
        &mut self,
        family: &Family,
        contents: Option<&Preflight>,
        request: &Request,
    ) -> Result<Approval, BackupError> {
        let newest = |chain_id| family.newest_backup(chain_id, request.cluster.as_ref()?);
        let is_after = |chain_id, time: Option<Timestamp>| {
            newest(chain_id).zip(time).is_some_and(|(backup, time)| backup.made_at > time)
        };
        // A request with only an ID has no time, and names its backup, so it is never stale.
        let requested_at =
            request.requested_at.or((request.id == LATEST).then_some(Timestamp::MIN));
        let made_at = contents.map(|preflight| preflight.timeline.manifest.made_at);
        for other in &mut self.chains.others {
            other.is_after_request = is_after(other.id, requested_at);
            other.is_after_backup = is_after(other.id, made_at);
        }

        let holes = contents.map_or_else(Holes::default, |preflight| Holes {
            matches_end: request.end.map(|end| end == end_of(preflight)),
            has_missing: !preflight.missing.is_empty(),
            is_unchecked: preflight.search_error.is_some(),
            skips_hidden: preflight.hidden.is_some() && !request.starts_after_hidden,
            late_start: preflight.late_start.as_ref().map(|(cause, _)| *cause),
            has_unverified: preflight.unverified.is_some(),
            ends_before_point: preflight.omitted.is_some(),
            may_miss_orders: preflight.repository.orders().unseen_warning().is_some(),
        });

        let describe = |concern| self.describe(concern, family, contents, request);
        let concerns = match decide(&self.chains, holes, request.intent) {
            Decision::Proceed(concerns) => concerns,
            Decision::Refuse(concern @ Concern::StaleRequest(_)) => {
                return Err(BackupError::Rollback(describe(concern)));
            }
            Decision::Refuse(concern) => {
                let refusal =
                    format!("{}; {}", describe(concern), advice(concern, request.intent.form));
                let cause = self.orders_error.take_if(|_| concern == Concern::UncheckedOrders);
                return Err(cause.unwrap_or(BackupError::Settings(refusal)));
            }
        };

        let warnings = concerns.iter().map(|&(concern, needs_confirmation)| {
            let message = match concern {
                Concern::Chain(..) => {
                    describe(concern) + "; its records are left out, and stay in the bucket"
                }
                _ => describe(concern),
            };
            Warning { code: concern.code(), message, needs_confirmation }
        });
        let unverified = self.unverified_successors.iter().map(|id| {
            let message = format!(
                "chain {id} continues this chain, but none of its backups is verified; its records \
                 are left out, so restore that chain instead to keep them"
            );
            Warning::new("unverified_successor", message)
        });
        let warnings = warnings.chain(unverified).collect();

        let rolled_back = self.chains.others.iter().filter(|other| match other.relation {
            Relation::Ancestor | Relation::Abandoned => false,
            // Leaving out a chain that started empty is no rollback, if that was requested.
            Relation::Unrelated
                if other.is_namesake && other.is_newer && requested_at.is_some() =>
            {
                false
            }
            _ => other.is_after_backup || other.continues_ledger(),
        });
        let own = is_after(self.chain_id, made_at).then_some(self.chain_id);
        let newer = rolled_back.map(|other| other.id).chain(own).filter_map(newest).max();

        let has_later_chain =
            self.chains.others.iter().any(|other| other.is_namesake && other.is_newer)
                || concerns.iter().any(|(concern, _)| matches!(concern, Concern::Chain(..)));
        let newer_backup = newer.map(ToString::to_string);
        Ok(Approval { warnings, abandoned: self.abandoned.clone(), newer_backup, has_later_chain })
    }

    /// Returns the sentence for a concern, or its code if the details are missing.
    fn describe(
        &self,
        concern: Concern<Hash>,
        family: &Family,
        contents: Option<&Preflight>,
        request: &Request,
    ) -> String {
        let fork = self.fork.as_ref().map(|fork| format!(" ({fork})")).unwrap_or_default();
        let text = match concern {
            Concern::UnreadableOrders(id) => Some(format!(
                "chain {id} has the same cluster name and erasure orders that no known key reads, \
                 so this restore may publish what it has hidden"
            )),
            Concern::UncheckedOrders => self
                .orders_error
                .as_ref()
                .map(|error| format!("the erasure orders of later chains were not read: {error}")),
            Concern::UncheckedChains => Some(format!(
                "cannot tell whether another chain continues this one: {}",
                self.chains_error
            )),
            Concern::Chain(id, relation) => Some(match relation {
                Relation::Successor => format!("chain {id} continues this chain{fork}"),
                Relation::Copy => {
                    format!("chain {id} of {:?} continues this chain", family.cluster(id))
                }
                Relation::Unreadable => format!(
                    "chain {id} has the same cluster name and cannot be read, so it may continue \
                     this chain under another key"
                ),
                Relation::Abandoned => format!("chain {id} is abandoned"),
                Relation::Ancestor | Relation::Unrelated => format!(
                    "chain {id} has the same cluster name and newer backups, but does not continue \
                     this chain"
                ),
            }),
            Concern::StaleRequest(id) => {
                let backup =
                    request.cluster.as_ref().and_then(|cluster| family.newest_backup(id, cluster));
                backup.map(|backup| format!("{backup}{fork}"))
            }
            Concern::OtherEnd => contents.zip(request.end).map(|(preflight, end)| {
                format!("the bucket ends at {}, and not at {end}", end_of(preflight))
            }),
            Concern::MissingRecords => contents.and_then(Preflight::missing_warning),
            Concern::UncheckedRecords => contents.and_then(|preflight| {
                Some(format!(
                    "cannot tell whether the bucket lacks records, so a hole shows only when the \
                     restore reads them: {}",
                    preflight.search_error.as_ref()?
                ))
            }),
            Concern::HiddenEntry => contents.and_then(|preflight| {
                Some(format!(
                    "this restore leaves out the erasure order for an entry of record {}, so the \
                     nodes would publish it again unless they get only records {} to {}",
                    preflight.hidden?,
                    preflight.records.start(),
                    preflight.records.end()
                ))
            }),
            Concern::LateStart(_) => {
                contents.and_then(|preflight| Some(preflight.late_start.clone()?.1))
            }
            Concern::UnverifiedRecords => {
                contents.and_then(|preflight| preflight.unverified.clone())
            }
            Concern::OmittedRecords => contents.and_then(|preflight| {
                let (first, last) = preflight.omitted.clone()?.into_inner();
                Some(format!(
                    "the restore leaves out the final records {first} to {last}, although they \
                     are not after {}, because it has to end at a checkpoint; to keep them, name \
                     a later point or none",
                    request.point?
                ))
            }),
            Concern::UnseenOrders => {
                contents.and_then(|preflight| preflight.repository.orders().unseen_warning())
            }
        };
        text.unwrap_or_else(|| concern.code().to_owned())
    }
}

/// Returns the chain and the last record that the restore would deliver.
fn end_of(preflight: &Preflight) -> End {
    End { chain_id: preflight.timeline.manifest.chain_id, sequence: *preflight.records.end() }
}

/// Returns what the user can do about a refusal.
fn advice(concern: Concern<Hash>, form: Form) -> String {
    String::from(match concern {
        Concern::UnreadableOrders(_) if matches!(form, Form::Nodes | Form::Directory) => {
            return format!(
                "add its key to {OLD_KEYS}, or give it up with --abandoned-chain \
                 (spec.backup.abandonedChains)"
            );
        }
        Concern::UnreadableOrders(_) => {
            "use a recovery file that has its key. Or list it in spec.backup.abandonedChains of a \
             CretoCluster, and restore into that one with --recovery-file (without --drill), or \
             beside it with --like"
        }
        Concern::UncheckedOrders | Concern::UnseenOrders | Concern::UncheckedChains => {
            "repeat the restore once all chains below the prefix can be read"
        }
        Concern::Chain(_, Relation::Unreadable) => {
            "provide its key, or leave its records out with --roll-back"
        }
        Concern::Chain(..) | Concern::StaleRequest(_) => {
            "if your records confirm that ID, pass it as --chain-id, or leave its records out with \
             --roll-back"
        }
        Concern::UncheckedRecords => {
            "let the credentials list the bucket, or restore without --end"
        }
        Concern::OtherEnd => "if the chain has run since, stop it and pass its new end",
        Concern::OmittedRecords => "name a later point, or none",
        Concern::MissingRecords | Concern::UnverifiedRecords | Concern::LateStart(_) => {
            "give a replica time to catch up with --wait, run `cretoai-backup repair`, or accept \
             the loss without --end"
        }
        Concern::HiddenEntry => {
            "restore a chain and a point that have the order, or a point before the hidden \
             entries. Or pass --start-after-hidden (spec.bootstrap.recovery.startAfterHidden): \
             only a history reader then serves the older records"
        }
    })
}
