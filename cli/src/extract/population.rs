//! Counts and samples the rows of an evidence report's CSV file, as they are written.

use cretoai_entry::sha256;
use cretoai_types::quoted;
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

/// Further senders are counted together.
const MAX_SENDERS: usize = 1_000;

/// The rows with the lowest SHA-256 of `SEED:ID`, which anybody can find again.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sample {
    pub(crate) size: usize,
    pub(crate) seed: String,
    /// Whether file entries are never drawn.
    pub(crate) events_only: bool,
}

#[derive(Default)]
pub(crate) struct Population {
    pub(super) header: String,
    pub(super) stray_parts: u64,
    pub(super) escaped_cells: u64,
    pub(super) long_cells: u64,
    rows: u64,
    withheld: u64,
    incomplete: u64,
    months: BTreeMap<String, u64>,
    /// For each sender, the number of its first row and its count.
    senders: BTreeMap<String, (u64, u64)>,
    sample: Option<Sample>,
    /// The rank, number and line of each sampled row, and whether it is a file entry.
    drawn: BinaryHeap<(String, u64, String, bool)>,
}

impl Population {
    pub(crate) fn new(sample: Option<Sample>) -> Self {
        Self { sample, ..Self::default() }
    }

    pub(super) fn count(&mut self, time: &str, sender: Option<&str>, kind: &str) {
        self.rows += 1;
        self.withheld += u64::from(kind == "withheld");
        self.incomplete += u64::from(kind == "incomplete");
        *self.months.entry(time.chars().take("YYYY-MM".len()).collect()).or_default() += 1;
        let mut name = sender.map_or_else(|| "(none)".into(), quoted);
        if self.senders.len() >= MAX_SENDERS && !self.senders.contains_key(&name) {
            name = "(others)".into();
        }
        self.senders.entry(name).or_insert((self.rows, 0)).1 += 1;
    }

    /// Considers the row that was counted last for the sample.
    pub(super) fn offer(&mut self, id: &str, line: &str, is_file_entry: bool) {
        let Some(Sample { size, seed, events_only }) = &self.sample else { return };
        if is_file_entry && *events_only {
            return;
        }
        let rank = sha256(format!("{seed}:{id}").as_bytes());
        self.drawn.push((rank, self.rows, line.to_owned(), is_file_entry));
        if self.drawn.len() > *size {
            self.drawn.pop();
        }
    }

    /// The sample as a CSV file, in the order of the ledger.
    pub(crate) fn sample_file(&self) -> Option<String> {
        self.sample.as_ref()?;
        let lines: BTreeMap<_, _> =
            self.drawn.iter().map(|(_, nth, line, _)| (nth, line)).collect();
        Some(lines.values().fold(self.header.clone(), |text, line| text + line + "\r\n"))
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut senders: Vec<_> = self.senders.iter().collect();
        senders.sort_by_key(|(_, (first, rows))| (Reverse(*rows), *first));
        let group = |(name, rows): (&String, &u64)| json!({"name": name, "rows": rows});
        let senders = senders.into_iter().map(|(name, (_, rows))| group((name, rows)));
        json!({
            "rows": self.rows,
            "withheldRows": self.withheld,
            "incompleteRows": self.incomplete,
            "sampledFileEntries": self.drawn.iter().filter(|(.., is_file)| *is_file).count(),
            "strayParts": self.stray_parts,
            "escapedCells": self.escaped_cells,
            "longCells": self.long_cells,
            "months": self.months.iter().map(group).collect::<Value>(),
            "senders": senders.collect::<Value>(),
        })
    }
}
