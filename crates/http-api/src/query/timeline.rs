//! Pages through a search in the order of the times that the events themselves name.
//!
//! The ledger stores *entries* (events with their metadata) in order of arrival, in numbered
//! batches called *records*. An entry's position (a `Cursor`) is its record's number and its index
//! in that record, and its *key* is its event time with that position. A *scan* examines a bounded
//! number of entries per request.
//!
//! Any record may hold the next event, so each page takes one *pass* over the whole range:
//!
//! 1. The pass scans for keys after that of the previous page, and keeps the first `limit` of them.
//! 2. Once it has that many, no event beyond the last kept key can enter the page. It narrows its
//!    period to that key, so that the index skips most records.
//! 3. At the end of the range, it reads the entries of the kept keys.
//!
//! Events without a time follow all others, in record order.
//!
//! The server keeps nothing between requests. A pass that runs out of time returns no entries, and
//! puts its progress and its keys into the cursor that the client sends back. That cursor is the
//! text of a `Position`, which is thus more than the position of an entry.

use crate::{
    backend::context::Api,
    http::error::ApiError,
    query::{
        filter::{Filter, bad, cursor},
        matches::Matches,
        page_budget::{FIRST_BUDGET, MAX_BUDGET, next_budget, scaled},
        scan_loop::SEARCH_BYTES,
    },
};
use cretoai_entry::Cursor;
use cretoai_search::{EventFilter, Found, Goal, ListedEntry, Scan, Search, Selection, SortKey};
use std::{collections::BTreeMap, fmt, time::Duration};
use tokio::time::Instant;

/// A pass starts no further scan after this time, because clients time out after 4 s.
const PASS_TIME: Duration = Duration::from_secs(2);
/// The most keys in a cursor, which has to fit into a URL.
const CURSOR_KEYS: usize = 100;
/// The most positions in one request to the nodes, which also has to fit into a URL.
const READ_POSITIONS: usize = 500;

/// The state of a pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pass {
    /// The key of the last entry of the previous page.
    after: Option<SortKey>,
    /// The position up to which the pass has scanned.
    scanned: Option<Cursor>,
    /// The first keys among the scanned entries. If there are fewer than `limit`, these are all.
    keys: Vec<SortKey>,
    /// The most keys that the pass keeps. It is set once the pass has been interrupted, and is then
    /// at most `CURSOR_KEYS`: the cursor drops further keys, so the pass can no longer fill a
    /// larger page.
    limit: Option<usize>,
}

/// The order of a search, and where in it a page starts. Its text is the cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// In the order of the records.
    Recorded(Option<Cursor>),
    /// In the order of event times, after the entry whose plain position the client has sent as its
    /// cursor. That entry's event time has to be looked up first.
    Entry(Cursor),
    /// Among the events that name a time. The cursor is `tAFTER_SCANNED_LIMIT_KEY_KEY...`.
    Timed(Pass),
    /// Among the events that name no time, in record order. The cursor is `uPOSITION`.
    Untimed(Option<Cursor>),
}

/// Parses a part of a cursor. Returns `Some(None)` if it is empty, and `None` if it is invalid.
fn parse_optional<T: std::str::FromStr>(text: &str) -> Option<Option<T>> {
    if text.is_empty() { Some(None) } else { text.parse().ok().map(Some) }
}

fn format_optional(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

impl Position {
    /// Reads the parameters `sort` and `cursor`.
    fn parse(sort: Option<&str>, text: Option<&str>) -> Result<Self, ApiError> {
        match (sort, text) {
            (None | Some("recordTime"), _) => {
                text.map(|text| cursor("cursor", text)).transpose().map(Self::Recorded)
            }
            (Some("eventTime"), None) => Ok(Self::Timed(Pass::default())),
            (Some("eventTime"), Some(text)) => {
                Self::decode(text).map_or_else(|| cursor("cursor", text).map(Self::Entry), Ok)
            }
            (Some(other), _) => {
                Err(bad("sort", other, "is unknown", "send recordTime or eventTime"))
            }
        }
    }

    /// Parses the cursor of a `Timed` or an `Untimed` position.
    fn decode(text: &str) -> Option<Self> {
        let position = |text: &str| match text {
            "" => Some(None),
            text => cursor("cursor", text).ok().map(Some),
        };
        if let Some(rest) = text.strip_prefix('u') {
            return position(rest).map(Self::Untimed);
        }

        let mut parts = text.strip_prefix('t')?.split('_');
        let after = parse_optional(parts.next()?)?;
        let scanned = position(parts.next()?)?;
        let limit = parse_optional(parts.next()?).filter(|limit| *limit != Some(0))?;
        let keys: Vec<SortKey> = parts.map(|key| key.parse().ok()).collect::<Option<_>>()?;
        (keys.len() <= CURSOR_KEYS).then_some(Self::Timed(Pass { after, scanned, keys, limit }))
    }

    /// Returns whether this is the position of the first page.
    pub(crate) fn is_start(&self) -> bool {
        [Self::Recorded(None), Self::Timed(Pass::default())].contains(self)
    }

    fn after(key: SortKey) -> Self {
        Self::Timed(Pass { after: Some(key), ..Pass::default() })
    }
}

impl Filter {
    /// Returns where the search starts in the order that `sort` names.
    ///
    /// In the order of event times, this also changes the filter. It removes the cursor, which the
    /// position now holds and which may be no position of an entry. It also sets `is_for_scan`, so
    /// that the search keeps the rules that derive event times.
    pub(crate) fn position(&mut self, sort: Option<&str>) -> Result<Position, ApiError> {
        let position = Position::parse(sort, self.cursor.as_deref())?;
        if !matches!(position, Position::Recorded(_)) {
            self.cursor = None;
            self.is_for_scan = true;
        }
        Ok(position)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Recorded(at) => f.write_str(&format_optional(*at)),
            Self::Entry(at) => write!(f, "{at}"),
            Self::Untimed(at) => write!(f, "u{}", format_optional(*at)),
            Self::Timed(Pass { after, scanned, keys, limit }) => {
                let limit = limit.map(|limit| limit.min(CURSOR_KEYS));
                write!(
                    f,
                    "t{}_{}_{}",
                    format_optional(*after),
                    format_optional(*scanned),
                    format_optional(limit)
                )?;
                keys.iter().take(CURSOR_KEYS).try_for_each(|key| write!(f, "_{key}"))
            }
        }
    }
}

/// The matches of a page, and the start of the next one.
pub(crate) type SortedPage = (Matches, Option<Position>);

impl Api {
    /// Finds one page of matches, in the order that `position` names.
    pub(crate) async fn locate_sorted(
        &self,
        search: &Search,
        mut position: Position,
    ) -> Result<SortedPage, ApiError> {
        // Each round either finishes the page or moves on to the next kind of position: from
        // `Entry` to `Timed` or `Untimed`, and from `Timed` to `Untimed`. `next` is where the
        // following page starts, or `None` after the last.
        let mut sorted = Matches { found: Found::default(), is_other_version: false };
        let next = loop {
            position = match position {
                Position::Recorded(cursor) => {
                    let matches = self.locate(&Search { cursor, ..search.clone() }).await?;
                    let next = matches.found.next.map(|at| Position::Recorded(Some(at)));
                    return Ok((matches, next));
                }
                Position::Entry(at) => self.position_of(search, at).await?,
                Position::Timed(pass) => match self.continue_pass(search, pass, &mut sorted).await?
                {
                    // No untimed event can match a filter on the event time.
                    Position::Untimed(_) if search.event.period().is_some() => break None,
                    // No timed event is left for this page, so untimed ones fill it.
                    next @ Position::Untimed(_) if sorted.found.entries.is_empty() => next,
                    next => break Some(next),
                },
                Position::Untimed(cursor) => {
                    let mut search = Search { cursor, ..search.clone() };
                    search.event.selection = Some(Selection::Untimed);
                    let Matches { found: page, is_other_version } =
                        self.scan_entries(&search).await?;
                    sorted.found.entries = page.entries;
                    sorted.found.unreadable = sorted.found.unreadable.or(page.unreadable);
                    sorted.is_other_version |= is_other_version;
                    break page.next.map(|at| Position::Untimed(Some(at)));
                }
            };
        };
        Ok((sorted, next))
    }

    /// Returns the position after the entry at `at`, in the order of event times.
    async fn position_of(&self, search: &Search, at: Cursor) -> Result<Position, ApiError> {
        let entries = self.read_positions(search, &mut vec![at]).await?;
        let described = self.describe(search, entries).await?;
        match described.first().map(|first| first.entry.event_time_ms) {
            Some(Some(time_ms)) => Ok(Position::after(SortKey { time_ms, at })),
            // The entry names no time, so all timed events come before it.
            _ => Ok(Position::Untimed(Some(at))),
        }
    }

    /// Continues a pass, and fills the page in the last argument if the pass finishes.
    ///
    /// Returns where to continue: in the same pass if time ran out, in a new pass after the page's
    /// last key, or at the untimed events.
    async fn continue_pass(
        &self,
        search: &Search,
        Pass { after, scanned, mut keys, limit }: Pass,
        Matches { found, is_other_version }: &mut Matches,
    ) -> Result<Position, ApiError> {
        let started = Instant::now();
        let limit = search.limit.min(limit.unwrap_or(usize::MAX));
        let mut scan = Scan {
            search: Search { cursor: scanned, limit, skip_parts: false, ..search.clone() },
            goal: Goal::Keys(after),
            budget: scaled(FIRST_BUDGET, search),
        };

        loop {
            // Only events between the previous page and the last key so far can enter this page.
            // `last` is `None` until the pass has `limit` keys. The period includes the times of
            // both ends, because several events may share a millisecond.
            let last = keys.get(limit - 1).copied();
            let scan_started = Instant::now();
            let (low, high) = if search.descending { (last, after) } else { (after, last) };
            let end = high.map_or(u64::MAX, |key| key.time_ms.saturating_add(1));
            let period = low.map_or(0, |key| key.time_ms)..end;
            scan.search.event.selection = Some(Selection::Period(period));

            let page = self.scan(&scan).await?;
            *is_other_version |= page.is_other_revision;
            keys.extend(page.keys);
            SortKey::keep_first(&mut keys, limit, search.descending);
            found.unreadable = found.unreadable.or(page.unreadable);
            // An *unevaluated* event was too costly to read, so its time is unknown. Every pass
            // meets all of those, so only the pass for the first page counts them.
            found.unevaluated += if after.is_none() { page.counts.unevaluated } else { 0 };

            if page.next.is_none() {
                break;
            }
            if started.elapsed() >= PASS_TIME {
                let limit = Some(limit);
                return Ok(Position::Timed(Pass { after, scanned: page.next, keys, limit }));
            }
            scan.search.cursor = page.next;
            scan.budget = next_budget(&scan, scan_started.elapsed());
        }

        let mut positions = keys.iter().map(|key| key.at).collect();
        found.entries = self.read_positions(search, &mut positions).await?;
        // More timed events may follow if the pass kept as many keys as it could, or if
        // `read_positions` dropped some for their size. Otherwise the untimed events are next.
        let has_more = keys.len() == limit || positions.len() < keys.len();
        match keys[..positions.len()].last() {
            Some(last) if has_more => Ok(Position::after(*last)),
            _ => Ok(Position::Untimed(None)),
        }
    }

    /// Reads the entries at `positions`, in that order, and removes the last positions if they
    /// overfill a page.
    ///
    /// A caller can forge positions, so all of the search's filters still apply.
    async fn read_positions(
        &self,
        search: &Search,
        positions: &mut Vec<Cursor>,
    ) -> Result<Vec<ListedEntry>, ApiError> {
        // `positions` is in the order of event times, but a scan reads in record order. So each
        // round reads the lowest positions after `cursor`, and `read` collects the entries until
        // they are put back in order at the end.
        let mut read = BTreeMap::<Cursor, ListedEntry>::new();
        let mut cursor = None;
        loop {
            let mut batch = positions.clone();
            batch.retain(|at| Some(*at) > cursor);
            batch.sort_unstable();
            batch.truncate(READ_POSITIONS);
            let Some((&first, &last)) = batch.first().zip(batch.last()) else { break };

            let selection = Some(Selection::Positions(batch));
            let search = Search {
                event: EventFilter { selection, ..search.event.clone() },
                from: search.from.max(first.sequence),
                to: search.to.min(last.sequence),
                descending: false,
                skip_parts: false,
                limit: READ_POSITIONS,
                ..search.clone()
            };
            let page = self.scan(&Scan { search, goal: Goal::Entries, budget: MAX_BUDGET }).await?;
            if let Some(sequence) = page.unreadable {
                return Err(self.ledger.unreadable_error(sequence));
            }
            // The scan may end before `last`. The next round then continues where it stopped.
            cursor = Some(page.next.map_or(last, |next| next.clamp(first, last)));
            read.extend(page.entries.into_iter().map(|entry| (entry.cursor(), entry)));

            // Drop the positions beyond the page's limit of bytes.
            let mut bytes = 0;
            positions.retain(|at| {
                if bytes >= SEARCH_BYTES {
                    read.remove(at);
                    return false;
                }
                bytes += read.get(at).map_or(0, ListedEntry::data_len);
                true
            });
        }

        let absent = |at: &Cursor| {
            bad("cursor", &at.to_string(), "is no entry of this search", "start without a cursor")
        };
        positions.iter().map(|at| read.remove(at).ok_or_else(|| absent(at))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_keeps_the_first_keys_of_a_pass_and_lowers_its_limit_to_them() {
        let pass = |count: usize| {
            let keys = (1..=count).filter_map(|nth| format!("{nth}-{nth}-0").parse().ok());
            Position::Timed(Pass { keys: keys.collect(), limit: Some(count), ..Pass::default() })
        };
        assert_eq!(Position::decode(&pass(1000).to_string()), Some(pass(CURSOR_KEYS)));
    }
}
