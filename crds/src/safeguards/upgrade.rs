//! Interprets specs that 0.9 and earlier releases stored, when an absent field still meant "off".
//!
//! Where today's default would harm a running ledger, the setting is [`Undecided`]: it stays off
//! until the spec states it.
//!
//! For example, requiring tokens would cut off every client that has none. The steps are:
//!
//! 1. `safeguards` lists the undecided settings once, for a ledger whose status has no safeguards
//!    yet. Safeguards are the operator's record of the protections that are in force.
//! 2. Each time the spec is resolved, `opt_out` turns these settings off in a copy of it.
//! 3. The status shows the `advice` for each, until `is_unstated` is false and the setting is
//!    dropped from the list.
//!
//! The gateway is the ledger's HTTP API. Nodes prune when they delete their oldest records. A
//! recovery file is the copy of the spec and the keys that a person saves for a restore.

use super::{BackupEncryption, Safeguards, Undecided, backup_key::name_generated_key};
use crate::{
    CretoCluster, CretoClusterSpec, CretoClusterStatus, GatewayTls, conditions::kind,
    recovery_file::destination_digest,
};
use kube::ResourceExt;

impl Undecided {
    /// The settings that clients and the readers of backups depend on.
    pub(super) const ACCESS: [Self; 4] = [Self::Gateway, Self::Tokens, Self::Tls, Self::Encryption];

    /// Says what is off, with the lines that settle the matter either way.
    #[must_use]
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Gateway => {
                "there is no gateway: set spec.api.disabled: true to keep that, or decide on \
                 tokens and TLS"
            }
            Self::Tokens => {
                "anybody may read and write: set spec.api.anonymous: false to require tokens, or \
                 spec.api.anonymous: true"
            }
            Self::Tls => {
                "clients use plain HTTP: set spec.api.tls.generate: true for TLS, or \
                 spec.api.tls.generate: false"
            }
            Self::Encryption => {
                "backups are not encrypted: set spec.backup.generateKey: true and save a recovery \
                 file, or spec.backup.generateKey: false"
            }
            Self::Schedule => {
                "no backups are scheduled: set spec.backup.schedule, which lets retention remove \
                 older ones, or spec.backup.suspend: true"
            }
            Self::Fence => {
                "writes go on after this ledger is restored elsewhere: set \
                 spec.backup.continuous.fence: true, or spec.backup.continuous.fence: false"
            }
            Self::Pruning => {
                "nodes prune records that no backup has: set \
                 spec.storage.records.requireArchived: true, or \
                 spec.storage.records.requireArchived: false"
            }
        }
    }

    /// Returns true if this setting applies to `spec`, and `spec` says nothing about it.
    #[must_use]
    pub fn is_unstated(self, spec: &CretoClusterSpec) -> bool {
        let api = spec.api.clone().unwrap_or_default();
        // A chain that several owners (organizations) share never has a gateway.
        let may_have_gateway = spec.owners().is_none() && api.disabled != Some(true);
        let backup = spec.backup.as_ref();
        match self {
            Self::Gateway => may_have_gateway && spec.api.is_none(),
            Self::Tokens => may_have_gateway && !api.authenticates() && api.anonymous.is_none(),
            Self::Tls => may_have_gateway && api.tls.is_none(),
            Self::Encryption => backup.is_some_and(|backup| {
                backup.generate_key.is_none() && backup.destination.encryption_secret.is_none()
            }),
            Self::Schedule => {
                backup.is_some_and(|backup| backup.schedule.is_none() && !backup.suspend)
            }
            Self::Fence => backup.is_some_and(|backup| {
                let continuous = backup.continuous.clone().unwrap_or_default();
                continuous.fence.is_none() && continuous.disabled != Some(true)
            }),
            Self::Pruning => {
                let records = spec.storage.records.as_ref();
                spec.limits_records() && records.is_some_and(|kept| kept.require_archived.is_none())
            }
        }
    }

    /// States in `spec` that this setting is off.
    pub(super) fn opt_out(self, spec: &mut CretoClusterSpec) {
        let has_gateway = spec.api.as_ref().is_none_or(|api| api.disabled != Some(true));
        match (self, &mut spec.backup) {
            (Self::Gateway, _) => spec.api.get_or_insert_default().disabled = Some(true),
            (Self::Tokens, _) if has_gateway => {
                spec.api.get_or_insert_default().anonymous = Some(true);
            }
            (Self::Tls, _) if has_gateway => {
                let plain_http = GatewayTls { generate: Some(false), ..GatewayTls::default() };
                spec.api.get_or_insert_default().tls = Some(plain_http);
            }
            (Self::Encryption, Some(backup)) => backup.generate_key = Some(false),
            (Self::Schedule, Some(backup)) => backup.suspend = true,
            (Self::Fence, Some(backup)) => {
                backup.continuous.get_or_insert_default().fence = Some(false);
            }
            (Self::Pruning, _) => {
                spec.storage.records.get_or_insert_default().require_archived = Some(false);
            }
            // Without a gateway or without backups, their settings are off already.
            _ => {}
        }
    }
}

/// Writes the opt-outs into a spec that an old recovery file holds, so that it means what it meant.
pub fn state_implied_opt_outs(spec: &mut CretoClusterSpec) {
    for setting in Undecided::ACCESS {
        if setting.is_unstated(spec) {
            setting.opt_out(spec);
        }
    }
}

/// Returns what is in force on a ledger that has run without a record of its safeguards.
///
/// This is the only place that decides what an upgrade keeps. It keeps each setting whose default
/// would cut off a writer, end pruning, remove a backup or change the backup key.
pub(super) fn safeguards(cluster: &CretoCluster, status: &CretoClusterStatus) -> Safeguards {
    let spec = &cluster.spec;
    // In an old spec, an absent `generateKey` meant "off", so today's default must not apply.
    let mut backup = spec.backup.clone();
    if let Some(backup) = backup.as_mut().filter(|backup| backup.generate_key.is_some()) {
        name_generated_key(backup, &cluster.name_any());
    }
    let is_encrypted =
        backup.as_ref().is_some_and(|backup| backup.destination.encryption_secret.is_some());

    // `resolve` later drops each of these settings that the spec states.
    let mut undecided = Vec::from(Undecided::ACCESS);
    // A schedule would let retention remove the backups that were made by hand.
    if status.last_backup.is_some() {
        undecided.push(Undecided::Schedule);
    }

    // A successor is a restored chain that continues this one. The fence would make the gateway
    // refuse all writes once one is found, and is on by default only with a gateway and a backup
    // key. Only the archiver pod searches the bucket, so without one a successor may be unnoticed.
    let has_archiver = backup.as_ref().is_some_and(|backup| backup.continuous.is_some());
    let may_have_successor = !has_archiver || !status.successors.is_empty();
    if spec.api.is_some() && is_encrypted && may_have_successor {
        undecided.push(Undecided::Fence);
    }

    // By today's default, nodes prune only records that a backup has. That was already so only on
    // chains with backups whose genesis (founding document) notes the version of its nodes, which
    // `bootstrap_version` shows. Others keep pruning freely.
    if backup.is_none() || status.bootstrap_version.is_none() {
        undecided.push(Undecided::Pruning);
    }

    let mut conditions = status.conditions.iter();
    let has_current_file = conditions
        .any(|condition| condition.type_ == kind::RECOVERY_FILE && condition.status == "True");
    let encryption =
        if is_encrypted { BackupEncryption::Encrypted } else { BackupEncryption::Unencrypted };
    // The digests of an old recovery file have none for the destination, so the file would now seem
    // outdated. A file that is current has the present destination, so that one's digest is
    // recorded in its place.
    let saved_destination =
        if has_current_file { backup.as_ref().map(destination_digest) } else { None };

    Safeguards {
        accepts_writes: true,
        backups: backup.is_some().then_some(encryption),
        undecided,
        saved_destination,
        ..Safeguards::default()
    }
}
