//! Ranges of logs in the form that verifiers read, one pack to a page. If a period has several
//! origins, their ranges follow each other, newest first.

use super::{
    log::{Log, PACK},
    tree,
};
use anyhow::{Context, Result};
use cretoai_verify::anchor::WITNESSED_HEADER;

/// How far a range reaches beyond its period, for cosignatures on both sides.
const MARGIN_MS: u64 = 3_600_000;
/// A cursor is a log's position in the selection times this, plus the number of a pack.
const CURSORS_PER_LOG: usize = 1 << 20;

/// A period in Unix milliseconds, and a page of its range.
#[derive(Clone, Copy, Debug, Default)]
pub struct Query {
    pub(super) since: u64,
    pub(super) until: Option<u64>,
    pub(super) cursor: Option<usize>,
}

impl Query {
    /// Parses the parameters `since`, `until` and `cursor` of a URL.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut query = Self::default();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=')? {
                ("since", value) => query.since = value.parse().ok()?,
                ("until", value) => query.until = Some(value.parse().ok()?),
                ("cursor", value) => query.cursor = Some(value.parse().ok()?),
                _ => return None,
            }
        }
        Some(query)
    }

    fn start_ms(self) -> u64 {
        self.since.saturating_sub(MARGIN_MS)
    }

    fn end_ms(self) -> u64 {
        self.until.unwrap_or(u64::MAX).saturating_add(MARGIN_MS)
    }

    /// The number of the pack at which a log's range starts.
    pub(super) fn first_pack(self, log: &Log) -> usize {
        log.packs.iter().take_while(|pack| pack.last_ms < self.start_ms()).count()
    }

    /// Whether the range ends before a log began.
    pub(super) async fn precedes(self, log: &Log) -> Result<bool> {
        Ok(self.first_pack(log) == 0 && self.end_ms() < log.first_ms().await?)
    }
}

/// The logs that have anchors in the range, in this order. If none has, it is the newest.
pub(super) async fn select<'a>(
    newest: &'a Log,
    earlier: Vec<&'a Log>,
    query: Query,
) -> Result<Vec<&'a Log>> {
    let mut selected = Vec::new();
    for log in earlier {
        if query.start_ms() <= log.last_ms() && !query.precedes(log).await? {
            selected.push(log);
        }
    }
    if selected.is_empty() || !query.precedes(newest).await? {
        selected.insert(0, newest);
    }
    Ok(selected)
}

/// One page of the selected logs, and the cursor of the next.
pub(super) async fn page(logs: &[&Log], query: Query) -> Result<(String, Option<usize>)> {
    let position = query.cursor.unwrap_or(0) / CURSORS_PER_LOG;
    let log = logs.get(position).context("the cursor names no log of this period")?;
    let first = query.first_pack(log);
    let nth = query.cursor.map_or(first, |cursor| cursor % CURSORS_PER_LOG);
    let (entries, mut text) = (log.entries(nth).await?, String::new());
    if query.cursor.is_none() || (position > 0 && nth == first) {
        text = format!("{WITNESSED_HEADER}\n{} {}", log.public.name(), nth * PACK);
        for peak in tree::peaks(nth * PACK) {
            text += &format!(" {}", log.root(peak).await?);
        }
        text.push('\n');
    }
    for entry in &entries {
        text += &format!("{}\n{}", entry.leaf.anchor, entry.cosignatures);
    }
    let size = nth * PACK + entries.len();
    if log.is_signed {
        text += &log.sign(size).await?.1;
    }
    let is_inside = entries.last().is_some_and(|entry| entry.leaf.seen_ms < query.end_ms());
    let next = if size < log.size() && is_inside {
        Some(position * CURSORS_PER_LOG + nth + 1)
    } else {
        let next_log = logs.get(position + 1);
        next_log.map(|log| (position + 1) * CURSORS_PER_LOG + query.first_pack(log))
    };
    Ok((text, next))
}
