//! Ranges of the log in the form that verifiers read, one pack to a page.

use super::{
    log::{Log, PACK},
    tree,
};
use anyhow::Result;
use cretoai_verify::anchor::WITNESSED_HEADER;

/// How far a range reaches beyond its period, for cosignatures on both sides.
const MARGIN_MS: u64 = 3_600_000;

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
}

pub(super) async fn page(log: &Log, query: Query) -> Result<(String, Option<usize>)> {
    let before =
        log.packs.iter().take_while(|it| it.last_ms < query.since.saturating_sub(MARGIN_MS));
    let nth = query.cursor.unwrap_or(before.count());
    let (entries, mut text) = (log.entries(nth).await?, String::new());
    if query.cursor.is_none() {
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
    text += &log.sign(size).await?.1;
    let end = query.until.unwrap_or(u64::MAX).saturating_add(MARGIN_MS);
    let has_more = size < log.size() && entries.last().is_some_and(|it| it.leaf.seen_ms < end);
    Ok((text, has_more.then_some(nth + 1)))
}
