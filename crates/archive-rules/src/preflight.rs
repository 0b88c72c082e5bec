//! Decides whether a restore may go on, given the chains and the records that it would leave out.
//!
//! Every form of a restore names the same things. The forms differ in what they refuse, because a
//! Job can ask nobody, and because a script that has worked must keep working.
//!
//! 1. No restore goes on beside erasure orders that it cannot read, unless their chain is
//!    abandoned. The plugin leaves a failed read to the Job, which may have better access.
//! 2. A form that starts a chain refuses a successor, and a copy with a newer backup, unless the
//!    user rolls back. With a recovery file, the user may also choose a side of a fork.
//! 3. For a chain that cannot be read, the plugin needs the user's consent. With a recovery file,
//!    it also needs that for an unrelated chain that has taken the cluster's name.
//! 4. A request that is older than a backup of a later chain of its cluster is stale, such as a
//!    manifest that was left in Git. It is refused unless the user rolls back.
//! 5. A form that would refuse a successor also refuses if it cannot look for one. Credentials
//!    that only allow reading the backup suffice for a Job.
//! 6. A switchover needs its exact end and every record. Otherwise a hole is a warning, which the
//!    user of a replica has to confirm. So is a search for holes that has failed.
//! 7. A start after a hidden entry needs the user's consent.
//! 8. Every other loss is a warning with a code of its own: a late start, later records that no
//!    backup proves, final records before the requested point, and orders that cannot be seen.
//!
//! For example, B has continued A under a new key. With the old key, `cretoai-backup restore` of A
//! goes on and names B, and `kubectl creto restore --recovery-file` asks first.

use crate::descent::Relation;
use alloc::vec::Vec;

/// The way in which a restore was asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    /// `cretoai-backup restore --node`, which the operator's Job runs. It starts no chain.
    #[default]
    Nodes,
    /// `cretoai-backup restore --dir`.
    Directory,
    /// `kubectl creto restore NEW`.
    NewCluster,
    /// `kubectl creto restore --recovery-file`.
    RecoveryFile,
}

/// What the user has asked for, apart from the records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Intent {
    /// The form.
    pub form: Form,
    /// Whether the user accepts the loss of later chains' records.
    pub rolls_back: bool,
    /// Whether the user also accepts that clients return whom an unreadable chain has revoked.
    pub accepts_old_clients: bool,
    /// Whether the user has named the chain, instead of leaving the choice to a recovery file.
    pub names_chain: bool,
    /// Whether the new cluster runs beside the original, as a drill does.
    pub is_copy: bool,
    /// Whether the bucket is a replica, so that missing records may yet arrive.
    pub is_replica: bool,
}

/// Another chain below the same prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Other<Id> {
    /// Its ID.
    pub id: Id,
    /// Its relation to the restored chain.
    pub relation: Relation,
    /// Whether both have the same cluster name.
    pub is_namesake: bool,
    /// Whether its newest backup is newer than that of the restored chain.
    pub is_newer: bool,
    /// Whether it has a backup of the requesting cluster from after the time of the request.
    pub is_after_request: bool,
    /// Whether that backup is also newer than the one that is restored.
    pub is_after_backup: bool,
}

impl<Id> Other<Id> {
    /// Whether the ledger has gone on in this chain. An older copy was only a rehearsal.
    pub fn continues_ledger(&self) -> bool {
        self.relation == Relation::Successor || (self.relation == Relation::Copy && self.is_newer)
    }
}

/// The reason why the other chains are not all known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unchecked {
    /// The credentials do not allow a request.
    Denied,
    /// A request has failed.
    Failed,
}

/// What the bucket shows of the other chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chains<Id> {
    /// The chains, each after its ancestors.
    pub others: Vec<Other<Id>>,
    /// Whether the restored chain has run beside a successor.
    pub is_in_fork: bool,
    /// Whether the request names its cluster, so that rule 4 applies.
    pub has_cluster: bool,
    /// Set if `others` may be incomplete.
    pub unchecked: Option<Unchecked>,
    /// An unreadable chain that has erasure orders.
    pub unreadable_orders: Option<Id>,
    /// Whether reading the orders of the other chains has failed.
    pub lacks_orders: bool,
}

/// What the bucket shows of the restored records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holes {
    /// For a switchover, whether the bucket ends where the old chain did.
    pub matches_end: Option<bool>,
    /// Whether the bucket lacks records that the restore needs.
    pub has_missing: bool,
    /// Whether the search for such records has failed.
    pub is_unchecked: bool,
    /// Whether the nodes would start after a hidden entry, and the user has not accepted that.
    pub skips_hidden: bool,
    /// Why the nodes start later than the request implies.
    pub late_start: Option<LateStart>,
    /// Whether the bucket shows later records that no backup proves.
    pub has_unverified: bool,
    /// Whether final records lie between the last restored one and the requested point.
    pub ends_before_point: bool,
    /// Whether a missing permission may have kept erasure orders from the restore.
    pub may_miss_orders: bool,
}

/// The reason why the nodes do not get the oldest records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateStart {
    /// An object before their start cannot be read.
    AfterHole,
    /// The restore leaves out the order that hides an earlier entry.
    AfterHidden,
    /// The backup itself starts there.
    WithBackup,
}

/// The subject of a warning or a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern<Id> {
    /// This unreadable chain has erasure orders.
    UnreadableOrders(Id),
    /// The orders of the other chains could not be read.
    UncheckedOrders,
    /// The other chains could not all be read.
    UncheckedChains,
    /// The records of this chain are left out.
    Chain(Id, Relation),
    /// This chain has a backup from after the request.
    StaleRequest(Id),
    /// The bucket does not end where the old chain did.
    OtherEnd,
    /// The bucket lacks records.
    MissingRecords,
    /// The bucket could not be searched for missing records.
    UncheckedRecords,
    /// The nodes would start after a hidden entry.
    HiddenEntry,
    /// The nodes do not get the oldest records.
    LateStart(LateStart),
    /// The bucket shows later records that no backup proves.
    UnverifiedRecords,
    /// Final records before the requested point are left out.
    OmittedRecords,
    /// The credentials may not show every erasure order.
    UnseenOrders,
}

impl<Id> Concern<Id> {
    /// Returns the name that programs match. It never changes.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::UnreadableOrders(_) => "unreadable_orders",
            Self::UncheckedOrders | Self::UnseenOrders => "unchecked_orders",
            Self::UncheckedChains => "unchecked_chains",
            Self::Chain(_, Relation::Successor) => "successor_chain",
            Self::Chain(_, Relation::Copy) => "copied_chain",
            Self::Chain(_, Relation::Unreadable) => "unreadable_chain",
            Self::Chain(_, Relation::Abandoned) => "abandoned_chain",
            Self::Chain(_, Relation::Ancestor | Relation::Unrelated) => "unrelated_chain",
            Self::StaleRequest(_) => "stale_request",
            Self::OtherEnd => "other_end",
            Self::MissingRecords => "missing_records",
            Self::UncheckedRecords => "unchecked_records",
            Self::HiddenEntry => "hidden_entry",
            Self::LateStart(LateStart::AfterHole) => "start_after_hole",
            Self::LateStart(LateStart::AfterHidden) => "start_after_hidden",
            Self::LateStart(LateStart::WithBackup) => "late_start",
            Self::UnverifiedRecords => "unverified_records",
            Self::OmittedRecords => "omitted_records",
        }
    }
}

/// The result of [`decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<Id> {
    /// The restore goes on. Each warning comes with whether the user has to confirm it first.
    Proceed(Vec<(Concern<Id>, bool)>),
    /// The restore must not start.
    Refuse(Concern<Id>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Warn,
    Confirm,
    Refuse,
}

/// Returns `action` if the condition holds, and otherwise a warning.
const fn when(condition: bool, action: Action) -> Action {
    if condition { action } else { Action::Warn }
}

/// Applies rules 2 and 3 to one chain. Returns `None` if it needs no mention.
fn action_for<Id>(other: &Other<Id>, is_in_fork: bool, intent: Intent) -> Option<Action> {
    let Intent { form, rolls_back, .. } = intent;
    let has_file = form == Form::RecoveryFile;
    Some(match other.relation {
        _ if other.continues_ledger() => {
            let settles_fork = has_file && intent.names_chain && is_in_fork;
            when(form != Form::Nodes && !rolls_back && !settles_fork, Action::Refuse)
        }
        Relation::Unreadable if has_file => {
            when(!(rolls_back && intent.accepts_old_clients), Action::Confirm)
        }
        Relation::Unreadable => when(form == Form::NewCluster && !rolls_back, Action::Refuse),
        Relation::Unrelated if other.is_namesake && other.is_newer => {
            when(has_file && !rolls_back && !intent.is_copy, Action::Confirm)
        }
        Relation::Abandoned => Action::Warn,
        _ => return None,
    })
}

/// Applies the rules. Of several chains that cause a refusal, it names the last.
#[must_use]
pub fn decide<Id: Copy>(chains: &Chains<Id>, holes: Holes, intent: Intent) -> Decision<Id> {
    let mut found = Vec::new();
    let sends_records = matches!(intent.form, Form::Nodes | Form::Directory);
    if let Some(id) = chains.unreadable_orders {
        found.push((Concern::UnreadableOrders(id), Action::Refuse));
    } else if chains.lacks_orders {
        found.push((Concern::UncheckedOrders, when(sends_records, Action::Refuse)));
    }
    for other in chains.others.iter().rev() {
        let action = action_for(other, chains.is_in_fork, intent);
        found.extend(action.map(|action| (Concern::Chain(other.id, other.relation), action)));
        let is_later = other.continues_ledger() || other.is_after_backup;
        let is_waived = matches!(other.relation, Relation::Ancestor | Relation::Abandoned);
        if other.is_after_request && is_later && !is_waived && !intent.rolls_back {
            found.push((Concern::StaleRequest(other.id), Action::Refuse));
        }
    }
    if let Some(why) = chains.unchecked {
        let is_needed = match intent.form {
            Form::Nodes => chains.has_cluster && why == Unchecked::Failed,
            Form::Directory => !intent.rolls_back,
            Form::NewCluster => false,
            Form::RecoveryFile => true,
        };
        found.push((Concern::UncheckedChains, when(is_needed, Action::Refuse)));
    }
    if holes.matches_end == Some(false) {
        found.push((Concern::OtherEnd, Action::Refuse));
    }
    let is_switchover = holes.matches_end.is_some();
    let for_hole =
        if is_switchover { Action::Refuse } else { when(intent.is_replica, Action::Confirm) };
    if holes.has_missing {
        found.push((Concern::MissingRecords, for_hole));
    }
    if holes.is_unchecked {
        found.push((Concern::UncheckedRecords, for_hole));
    }
    if holes.skips_hidden {
        found.push((Concern::HiddenEntry, Action::Refuse));
    }
    let losses = [
        holes.late_start.map(Concern::LateStart),
        holes.has_unverified.then_some(Concern::UnverifiedRecords),
        holes.ends_before_point.then_some(Concern::OmittedRecords),
        holes.may_miss_orders.then_some(Concern::UnseenOrders),
    ];
    found.extend(losses.into_iter().flatten().map(|concern| (concern, Action::Warn)));
    if let Some((concern, _)) = found.iter().find(|(_, action)| *action == Action::Refuse) {
        return Decision::Refuse(*concern);
    }
    let warnings = found.into_iter().map(|(concern, action)| (concern, action == Action::Confirm));
    Decision::Proceed(warnings.collect())
}

#[cfg(test)]
mod tests;
