//! Tells a person why an entry stays in the trash, and what to do about it.

use cretoai_args::text::shell_word;
use cretoai_trash::{Reason, Records};

/// An entry that is older than the delay and stays.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeptEntry {
    /// The path of the entry below the prefix.
    pub path: String,
    /// The reason why it stays.
    pub reason: Reason,
    /// The records of the entry, unless it has none or cannot be decoded.
    pub records: Option<Records>,
    /// Whether a backup is held, so that `discard` would refuse it.
    pub(crate) has_hold: bool,
}

impl KeptEntry {
    /// Returns the reason as a code for scripts.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self.reason {
            Reason::LastCopy => "last_copy",
            Reason::Fork => "fork",
            Reason::WrongCutoff => "wrong_cutoff",
            Reason::Damaged => "damaged",
            Reason::Unreadable => "unreadable",
            Reason::Undecodable => "undecodable",
            Reason::Held => "held",
            Reason::NoAge => "no_age",
            Reason::WithinAge => "within_age",
            Reason::OfAncestor => "of_ancestor",
        }
    }

    /// Returns the reason and the next step, as a clause that follows "because".
    #[must_use]
    pub const fn explanation(&self) -> &'static str {
        match self.reason {
            Reason::LastCopy => "it may be a last copy, so run `cretoai-backup repair`",
            Reason::Fork => "it belongs to a fork, which only `cretoai-backup discard` gives up",
            Reason::WrongCutoff => {
                "the cutoff covers records that are too new for it, so run `cretoai-backup \
                 withdraw-cutoff`"
            }
            Reason::Damaged => "it is damaged, so only `cretoai-backup discard` gives it up",
            Reason::Unreadable => {
                "it cannot be read, so check its disk, its KMS key and its storage class"
            }
            Reason::Undecodable => {
                "it needs another key or a later release, so add its key to CRETO_BACKUP_OLD_KEYS"
            }
            Reason::Held => "a backup is held",
            Reason::NoAge => {
                "only an age deletes expired records, so pass the archiver's --max-age-days, and \
                 its --expire-ancestors"
            }
            Reason::WithinAge => {
                "its records have expired, but are younger than --max-age-days; `cretoai-backup \
                 withdraw-cutoff` brings them back"
            }
            Reason::OfAncestor => "an earlier chain's records go only with --expire-ancestors",
        }
    }

    /// Returns the command that gives it up, if that loses nothing of the ledger and no backup is
    /// held.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        let accepted = self
            .records
            .as_ref()
            .map(|records| format!(" --accept-loss {}-{}", records.start(), records.end()));
        (matches!(self.reason, Reason::Damaged | Reason::Fork) && !self.has_hold).then(|| {
            format!(
                "cretoai-backup discard {}{}",
                shell_word(self.path.as_ref()),
                accepted.unwrap_or_default()
            )
        })
    }

    /// Logs it. An entry that waits for other settings is no fault, and causes no warning.
    pub(crate) fn log(&self) {
        let path = &self.path;
        let explanation = self.explanation();
        let command = self.command();
        if self.reason.is_setting() {
            tracing::debug!(path, "kept an object, because {explanation}");
        } else {
            tracing::warn!(path, command, "kept an object, because {explanation}");
        }
    }
}
