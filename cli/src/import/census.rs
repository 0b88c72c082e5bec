//! Counts the events of a file that lack a derived field or may hold a secret, for the preview.

use super::secrets::Secrets;
use cretoai_search::Fields;

const NAMES: [&str; 5] = ["event time", "actor", "action", "result", "address"];

/// Files of more bytes than this are unlikely to be examined in full.
const SMALL_RUN_BYTES: u64 = 16 << 20;

/// The number of events that an import of so many bytes examines, unless it is a dry run. Deriving
/// the fields of an event costs more than importing it, so a large import only looks at a sample.
pub(super) const fn limit(bytes: u64) -> u64 {
    if bytes <= SMALL_RUN_BYTES { 10_000 } else { 1_000 }
}

#[derive(Default)]
pub(super) struct Census {
    /// The number of events whose fields were derived.
    pub(super) examined: u64,
    /// How many of them lack each of [`NAMES`].
    missing: [u64; 5],
    /// The note on the first time that could not be read, or only by assumption.
    pub(super) time_note: Option<String>,
    pub(super) secrets: Secrets,
}

impl Census {
    pub(super) fn add(&mut self, event: &[u8], fields: &Fields) {
        self.secrets.add(event);
        let Fields { time_ms, actor, action, result, address, .. } = fields;
        let lacks = [
            time_ms.is_none(),
            actor.is_none(),
            action.is_none(),
            result.is_none(),
            address.is_none(),
        ];
        self.examined += 1;
        for (count, lacks) in self.missing.iter_mut().zip(lacks) {
            *count += u64::from(lacks);
        }
        if self.time_note.is_none() {
            self.time_note = crate::fields::time_note(fields);
        }
    }

    pub(super) fn sum<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        all.fold(Self::default(), |sum, next| Self {
            examined: sum.examined + next.examined,
            missing: std::array::from_fn(|nth| sum.missing[nth] + next.missing[nth]),
            time_note: sum.time_note.or_else(|| next.time_note.clone()),
            secrets: sum.secrets.merged(&next.secrets),
        })
    }

    /// How many of the examined events lack each field, for the JSON summary.
    pub(super) fn missing_fields(&self) -> serde_json::Value {
        ["eventTime", "actor", "action", "result", "address"]
            .into_iter()
            .zip(self.missing)
            .collect()
    }

    pub(super) const fn untimed(&self) -> u64 {
        self.missing[0]
    }

    /// A sentence about files that have so many events, unless each is known to have all fields.
    pub(super) fn describe(&self, events: u64) -> Option<String> {
        let counts = self.missing.iter().zip(NAMES).filter(|(count, _)| **count > 0);
        let counts: Vec<_> =
            counts.map(|(count, name)| format!("{count} have no {name}")).collect();
        let (examined, list) = (self.examined, counts.join(", "));
        if examined == events {
            return (!counts.is_empty()).then(|| format!("Of {events} events, {list}"));
        }
        let list = if counts.is_empty() { "none lacks a field" } else { &list };
        Some(format!("Of {examined} examined events, {list}; --dry-run examines all"))
    }
}
