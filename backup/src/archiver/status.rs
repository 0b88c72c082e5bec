//! Gathers the state of the archiver's tasks into its status.

use super::{Archiver, merger::PruneWarning, overdue::OldestRecord};
use cretoai_archive_rules::status::{self, DEGRADED_PREFIX};
use cretoai_bucket::commands::expire::watch::OnlyInTrash;
use cretoai_control::archiver::ArchiverStatus;
use jiff::Timestamp;
use tokio::time::Instant;

/// One message of the status.
struct Message {
    text: Option<String>,
    /// The code of the problem, if the message degrades the archive.
    problem: Option<&'static str>,
}

impl Message {
    const fn problem(code: &'static str, text: Option<String>) -> Self {
        Self { text, problem: Some(code) }
    }

    const fn notice(text: Option<String>) -> Self {
        Self { text, problem: None }
    }

    /// Returns a problem if `is_problem` holds, and a notice otherwise.
    fn problem_if(is_problem: bool, code: &'static str, text: Option<String>) -> Self {
        Self { text, problem: is_problem.then_some(code) }
    }
}

/// The codes of the problems, in the order in which the status lists them.
const PROBLEMS: [&str; 10] = [
    status::ROLLBACK,
    status::RECEIVING_HISTORY,
    status::RECORDS_MISSING,
    status::WATERMARK_REFUSED,
    status::MERGES_FAILING,
    status::INVENTORY_FAILING,
    status::UNNAMED_LAST_COPY,
    status::CUTOFF_DISPUTED,
    status::AGE_UNCONFIRMED,
    status::EXPIRY_OVERDUE,
];

impl Archiver {
    /// Returns the current progress.
    #[must_use]
    pub fn status(&self) -> ArchiverStatus {
        self.status_and_problems().0
    }

    /// Returns the current progress, and the codes of the problems that degrade the archive.
    #[must_use]
    pub fn status_and_problems(&self) -> (ArchiverStatus, Vec<&'static str>) {
        // This is read first, so that no status calls the history both received and pending.
        let history_received = self.reception().is_complete;

        let messages = self.messages();
        let present = || messages.iter().filter(|message| message.text.is_some());
        let is_present = |code: &&str| present().any(|message| message.problem == Some(code));
        let problems = Vec::from_iter(PROBLEMS.into_iter().filter(is_present));

        let mut texts = Vec::from_iter(present().filter_map(|message| message.text.as_deref()));
        texts.dedup();
        let prefix = if problems.is_empty() { "" } else { DEGRADED_PREFIX };

        let uploads = self.uploader.state();
        let seconds = |at: Instant| u32::try_from(at.elapsed().as_secs()).unwrap_or(u32::MAX);
        let status = ArchiverStatus {
            chain_id: self.context.chain_id.to_string(),
            sequence: uploads.sequence,
            key: self.context.repository.keys().current_id().map(String::from),
            history_received,
            lag_seconds: uploads.complete_at.map(seconds),
            error: (!texts.is_empty()).then(|| format!("{prefix}{}", texts.join("; "))),
        };
        (status, problems)
    }

    /// Returns the messages of all tasks, the most urgent first, because a status is truncated.
    fn messages(&self) -> [Message; 20] {
        // No other function holds two of these locks at a time, so this cannot deadlock.
        let rounds = self.rounds.state();
        let merges = self.merger.state();
        let scrubs = self.scrubber.state();
        let age = self.age.state();
        let oldest = self.overdue.state();

        let findings = &scrubs.findings;
        let (keeps_last_copy, prune_warning) = match merges.prune_warning.clone() {
            Some(PruneWarning::LastCopy(text)) => (true, Some(text)),
            Some(PruneWarning::Failed(text)) => (false, Some(text)),
            None => (false, None),
        };
        let failed_search = age.settings.max_age_days.and_then(|_| oldest.failure());

        [
            Message::problem(status::ROLLBACK, rounds.rollback.clone()),
            Message::problem(status::RECEIVING_HISTORY, self.reception().pending.clone()),
            Message::problem(status::RECORDS_MISSING, findings.problem.clone()),
            Message::problem(status::WATERMARK_REFUSED, rounds.refusal.clone()),
            Message::problem(status::AGE_UNCONFIRMED, age.unconfirmed()),
            Message::problem(status::CUTOFF_DISPUTED, self.trash.state().dispute()),
            Message::problem(status::EXPIRY_OVERDUE, oldest.notice().filter(|_| oldest.is_stuck())),
            Message::notice(rounds.error.clone()),
            Message::problem_if(
                merges.keeps_failing(),
                status::MERGES_FAILING,
                merges.error.clone(),
            ),
            Message::problem_if(
                findings.keeps_failing(),
                status::INVENTORY_FAILING,
                findings.error.clone(),
            ),
            Message::problem(status::INVENTORY_FAILING, failed_search),
            Message::notice(merges.lock_warning.clone()),
            Message::problem_if(keeps_last_copy, status::UNNAMED_LAST_COPY, prune_warning),
            Message::notice(self.expirer.warning().clone()),
            Message::notice(scrubs.loss_warning.clone()),
            Message::notice(scrubs.scrub_warning.clone()),
            Message::notice(merges.slow_node.clone()),
            Message::notice(findings.notice.clone()),
            Message::notice(merges.trash_warning.clone()),
            Message::notice(oldest.notice().filter(|_| !oldest.is_stuck())),
        ]
    }

    /// Returns the expired records that only the trash has, as of the last check.
    #[must_use]
    pub fn only_in_trash(&self) -> Option<OnlyInTrash> {
        self.trash.only_in_trash()
    }

    /// Returns the oldest record in any object, backup or entry of the trash, as of the last check.
    #[must_use]
    pub fn oldest_record(&self) -> Option<OldestRecord> {
        self.overdue.oldest_record()
    }

    /// Returns the time of the ledger's first expiry, from a week before until it has happened.
    #[must_use]
    pub fn first_expiry(&self) -> Option<Timestamp> {
        let has_cutoff = self.trash.state().has_cutoff;
        if has_cutoff { None } else { self.age.first_expiry() }
    }
}
