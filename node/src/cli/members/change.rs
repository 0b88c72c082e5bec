//! Drives one change of the validators to its end.
//!
//! Each step follows from the last poll alone, so a command that was killed can be repeated.
//! Whether a change is safe is decided by [`cretoai_roster::membership`], as it is for the
//! operator.

use super::survey::Survey;
use anyhow::{Context, Result, bail, ensure};
use cretoai_control::keys::SecretKey;
use cretoai_roster::{
    membership::{DesiredMembership, JoinCandidate, MembershipChange, WaitReason, pending_changes},
    participation::Participation,
};
use cretoai_types::{Change, Hash};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a submitted change may take before it is submitted again.
const RESUBMIT_AFTER: Duration = Duration::from_secs(3);
/// A refusal has to last this long. Validators are briefly unready when an epoch begins.
const REFUSE_AFTER: Duration = Duration::from_secs(5);

/// What is to become of one validator.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    /// It is added with this key.
    Add(Hash),
    /// It gets this key, which a new node has.
    Replace(Hash),
    /// It leaves.
    Remove,
    /// Its node gets the next key.
    Rotate,
}

/// The result of one step.
enum Progress {
    Done(String),
    Waiting(String),
    /// The change would cost the quorum or the last copy of records.
    Refused(String),
}

struct Driver<'a> {
    admin: &'a SecretKey,
    name: &'a str,
    goal: Goal,
    /// When the change was last submitted.
    submitted: Option<Instant>,
    /// The key that a rotation brings in.
    next_key: Option<Hash>,
}

/// Why the chain cannot decide a change now.
fn without_quorum(roll: &Participation) -> Option<Progress> {
    let (votes, needed) = (roll.members.iter().filter(|one| one.votes()).count(), roll.quorum.q);
    let why = format!("only {votes} validators participate, and {needed} have to decide it");
    (votes < needed).then(|| Progress::Refused([vec![why], roll.absent()].concat().join("; ")))
}

fn tolerance(survey: &Survey<'_>) -> String {
    let quorum = survey.epoch.validators.quorum();
    format!("the chain has {} validators, and tolerates {} faulty", quorum.n, quorum.f)
}

impl Driver<'_> {
    /// Why `task` cannot be submitted now. `count` validators are to remain.
    fn obstacle(
        &self,
        survey: &Survey<'_>,
        task: MembershipChange,
        (count, newcomers): (usize, &BTreeMap<usize, JoinCandidate>),
    ) -> Option<Progress> {
        let (roll, validators) = (survey.roll_call(self.name), &survey.epoch.validators);
        let joined = validators.members.iter().find(|member| member.since == validators.epoch);
        let wanted = DesiredMembership {
            count,
            epoch: validators.epoch.0,
            joined: joined.filter(|_| validators.epoch.0 > 0).map(|member| member.id),
            joining_nodes: newcomers,
            replaces: true,
            replaces_suspects: true,
            signing: None,
            is_shared: false,
            expels: None,
        };
        let pending_changes = pending_changes(&roll, &wanted);
        let found = pending_changes.waits.into_iter().find(|(waiting, _)| *waiting == task);
        without_quorum(&roll).or(match found.map(|(_, obstacle)| obstacle) {
            Some(WaitReason::OnlyCopy(name)) => Some(Progress::Refused(format!(
                "only {name} has the oldest records; first replace a validator that lacks them"
            ))),
            Some(obstacle) if obstacle.blocks() => Some(Progress::Refused(obstacle.to_string())),
            Some(obstacle) => Some(Progress::Waiting(obstacle.to_string())),
            None if pending_changes.order == Some(task) => None,
            None => Some(Progress::Waiting("another change comes first".into())),
        })
    }

    /// Runs `submit`, unless an earlier submission may still be decided.
    async fn submit(&mut self, submit: impl AsyncFnOnce() -> Result<()>) -> Progress {
        if self.submitted.is_none_or(|at| at.elapsed() >= RESUBMIT_AFTER) {
            // A validator may take the change although its response is lost.
            self.submitted = Some(Instant::now());
            if let Err(error) = submit().await {
                return Progress::Waiting(format!("{error:#}"));
            }
        }
        Progress::Waiting("the change is submitted, but not decided yet".into())
    }

    /// A validator has joined once it votes and has the older records, so that another may go.
    fn joined(&self, survey: &Survey<'_>) -> Progress {
        let (roll, name) = (survey.roll_call(self.name), self.name);
        let Some(member) = roll.members.iter().find(|one| one.name == name && one.votes()) else {
            return Progress::Waiting(format!("{name} is a validator, but does not vote yet"));
        };
        if let Some(percent) = member.history.backfill_percent {
            return Progress::Waiting(format!(
                "{name} votes, and copies older records ({percent}%)"
            ));
        }
        let gap = member.history.first.filter(|_| member.history.is_truncated);
        let gap = gap.map(|first| format!(", but no peer had its records before {first}"));
        let gap = gap.unwrap_or_default();
        Progress::Done(format!("{name} is a validator{gap}; {}", tolerance(survey)))
    }

    async fn join(&mut self, survey: &Survey<'_>, key: Hash) -> Result<Progress> {
        let (name, count) = (self.name, survey.epoch.validators.members.len());
        let member = survey.member(name);
        if member.is_some_and(|member| member.key.fingerprint() == key) {
            return Ok(self.joined(survey));
        }
        ensure!(
            !survey.epoch.used.contains(&key),
            "key {key} was used before, and never votes again"
        );
        let (task, ordinal) = match (self.goal, member) {
            (Goal::Add(_), None) => (MembershipChange::Add(count), count),
            (Goal::Add(_), Some(_)) => {
                bail!("{name} is a validator with another key; use `replace`")
            }
            (_, Some(member)) => (MembershipChange::Replace(member.id, count - 1), count - 1),
            (_, None) => bail!("there is no validator {name}; use `add`, or see `members list`"),
        };
        let Some(node) = survey.node(key) else {
            return Ok(Progress::Waiting(format!("no node with key {key} responds; start {name}")));
        };
        let status = &node.report.status;
        ensure!(status.name == name, "the node with key {key} has node.id {:?}", status.name);
        let epoch = status.chain_id.as_ref().map(|_| status.epoch);
        let newcomer = JoinCandidate { key: node.key.clone(), epoch, sequence: status.sequence };
        let obstacle = self.obstacle(survey, task, (ordinal + 1, &[(ordinal, newcomer)].into()));
        if let Some(refusal @ Progress::Refused(_)) = obstacle {
            return Ok(refusal);
        }
        if let Err(error) = survey.admit(node).await {
            return Ok(Progress::Waiting(format!("{error:#}")));
        }
        if let Some(waiting) = obstacle {
            return Ok(waiting);
        }
        let (key, admin) = (node.key.clone(), self.admin);
        let change = match task {
            MembershipChange::Replace(id, _) => Change::Replace { id, key },
            _ => Change::Add { name: name.to_owned(), key },
        };
        let submit = async || {
            let epoch = survey.epoch.validators.epoch;
            let (ready, consent) =
                survey.client.consent(node.address, &node.key, epoch, &change).await?;
            survey.submit(admin, change, (ready, vec![consent])).await
        };
        Ok(self.submit(submit).await)
    }

    async fn remove(&mut self, survey: &Survey<'_>) -> Result<Progress> {
        let (name, admin, count) = (self.name, self.admin, survey.epoch.validators.members.len());
        let Some(member) = survey.member(name) else {
            let has_left =
                self.submitted.is_some() || survey.epoch.left.iter().any(|one| one == name);
            ensure!(has_left, "there is no validator {name}; see `members list`");
            return Ok(Progress::Done(format!(
                "{name} has left, so stop it; {}",
                tolerance(survey)
            )));
        };
        ensure!(count > 1, "{name} is the last validator");
        let (id, nobody) = (member.id, BTreeMap::new());
        if let Some(obstacle) =
            self.obstacle(survey, MembershipChange::Remove(id), (count - 1, &nobody))
        {
            return Ok(obstacle);
        }
        Ok(self
            .submit(async || survey.submit(admin, Change::Remove { id }, (None, Vec::new())).await)
            .await)
    }

    async fn rotate(&mut self, survey: &Survey<'_>) -> Result<Progress> {
        let (name, admin) = (self.name, self.admin);
        let member = survey.member(name);
        let member =
            member.with_context(|| format!("there is no validator {name}; see `members list`"))?;
        let key = member.key.fingerprint();
        let has_old_key = survey.nodes.iter().any(|node| {
            let own = node.key.fingerprint();
            node.report.status.name == name && own != key && survey.epoch.used.contains(&own)
        });
        if self.next_key == Some(key) || (has_old_key && survey.node(key).is_none()) {
            // A node chooses its key when it starts, by the newest epoch in its own store. If it
            // restarted before it has that epoch, it would come back with the old key.
            // An observer may have the same name, but no key of this chain.
            let epoch = survey.epoch.validators.epoch.0;
            let own = survey.nodes.iter().find(|node| {
                let own = node.key.fingerprint();
                node.report.status.name == name && (own == key || survey.epoch.used.contains(&own))
            });
            let when = match own.map(|node| node.report.status.epoch) {
                Some(known) if known < epoch => {
                    return Ok(Progress::Waiting(format!("{name} lacks the epoch of its new key")));
                }
                Some(_) => "now".to_owned(),
                None => format!("once it has epoch {epoch}"),
            };
            return Ok(Progress::Done(format!(
                "{name} has the new key {key}; restart it {when}, because it does not vote until \
                 then"
            )));
        }
        let roll = survey.roll_call(name);
        let others =
            roll.members.iter().filter(|one| one.name != name && one.votes() && !one.suspected);
        // A chain that tolerates no fault pauses for every restart, so all of it has to be up.
        if others.count() < roll.quorum.q.min(roll.quorum.n - 1) {
            let why = format!("the others are no quorum while {name} restarts");
            return Ok(Progress::Refused([vec![why], roll.absent()].concat().join("; ")));
        }
        let Some(node) = survey.node(key) else {
            return Ok(Progress::Refused(format!("{name} does not respond; start or replace it")));
        };
        let (id, epoch) = (member.id, survey.epoch.validators.epoch);
        let (key, consents) = match survey.client.rotate(node.address, &node.key, epoch, id).await {
            Ok(next) => next,
            Err(error) => return Ok(Progress::Waiting(error.to_string())),
        };
        self.next_key = Some(key.fingerprint());
        Ok(self
            .submit(async || {
                survey.submit(admin, Change::Rotate { id, key }, (None, consents)).await
            })
            .await)
    }

    async fn step(&mut self, survey: &Survey<'_>) -> Result<Progress> {
        // Without a node that is up to date, the validators of an old epoch would be judged.
        let epoch = survey.epoch.validators.epoch.0;
        let is_current = |node: &super::survey::Node| {
            node.report.status.chain_id.is_some() && node.report.status.epoch == epoch
        };
        if !survey.nodes.iter().any(is_current) {
            let why = "no node of the chain responds; check the addresses and the control key";
            return Ok(Progress::Refused(why.into()));
        }
        let (admins, admin) = (&survey.epoch.validators.admins, self.admin.public_key());
        ensure!(
            admins.required == 1 && admins.holds(admin),
            "admin key {} cannot sign for this chain alone; use the chain's current admin key",
            admin.fingerprint()
        );
        match self.goal {
            Goal::Add(key) | Goal::Replace(key) => self.join(survey, key).await,
            Goal::Remove => self.remove(survey).await,
            Goal::Rotate => self.rotate(survey).await,
        }
    }
}

/// Brings the validator `name` to `goal`, and returns the sentence that says so. What it waits for
/// goes to standard error.
pub(super) async fn drive(
    survey: &mut Survey<'_>,
    admin: &SecretKey,
    (name, goal): (&str, Goal),
    timeout: Duration,
) -> Result<String> {
    let mut driver = Driver { admin, name, goal, submitted: None, next_key: None };
    let (started, mut refused_since, mut shown) = (Instant::now(), None, String::new());
    loop {
        survey.poll(Some(name)).await?;
        let is_late = started.elapsed() >= timeout;
        let why = match driver.step(survey).await? {
            Progress::Done(result) => return Ok(result),
            // After a submission, it is no longer true that nothing was changed.
            Progress::Refused(why) if driver.submitted.is_none() => {
                let since = *refused_since.get_or_insert_with(Instant::now);
                ensure!(!is_late && since.elapsed() < REFUSE_AFTER, "refused: {why}");
                why
            }
            Progress::Refused(why) | Progress::Waiting(why) => {
                refused_since = None;
                why
            }
        };
        ensure!(!is_late, "timed out: {why}; run the command again to continue");
        if why != shown {
            eprintln!("waiting: {why}");
            shown = why;
        }
        sleep(POLL_INTERVAL).await;
    }
}
