//! Asks the ledger which events it has already. A journal knows only the imports of one machine.

use super::{Destination, plan::File, progress::Progress};
use crate::{
    search::output::printable,
    source::{Reader, Settings},
};
use anyhow::Result;
use cretoai_client::{Client, EntryView, Error, Query};
use cretoai_entry::{IMPORT_ACTION, sha256};
use futures::{StreamExt, TryStreamExt, stream};
use std::{
    cell::RefCell,
    collections::{BTreeSet, HashMap},
    time::{Duration, Instant},
};

pub(super) const CONCURRENCY: usize = 8;
const PAGE: usize = 1_000;
/// The newest entries that are looked for in the files.
const RECENT: usize = 100;
const BACKOFF: Duration = Duration::from_secs(1);
/// How long a search may fail on a server whose intake responds.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// What the newest entries of the topic show.
pub(super) struct Newest {
    /// Whether the topic has no visible entry.
    pub(super) is_empty: bool,
    pub(super) has_only_hmacs: bool,
    /// Whether the topic may have hidden entries.
    pub(super) may_hide: bool,
    /// The SHA-256 of the events after the last entry of a file, as an interrupted import leaves.
    pub(super) unfinished: Vec<String>,
}

pub(super) struct Ledger<'a> {
    client: &'a Client,
    destination: &'a Destination,
    /// Why its responses may lack entries.
    warnings: RefCell<BTreeSet<String>>,
}

/// What a search has found.
pub(super) struct Found {
    pub(super) count: usize,
    /// Whether the records that it covers may have hidden entries of the topic.
    may_hide: bool,
}

/// Reads a file again, and passes the number, the bytes and the SHA-256 of each event to `visit`.
pub(super) fn reread(
    file: &File,
    settings: &Settings,
    mut visit: impl FnMut(u64, &[u8], String),
) -> Result<()> {
    let mut number = 0;
    Reader::reopen(&file.input, settings)?.read(&mut |event| {
        visit(number, event, sha256(event));
        number += 1;
        Ok(())
    })?;
    anyhow::ensure!(
        number == file.fingerprint.count,
        "{} changed during the import",
        file.input.name
    );
    Ok(())
}

/// The numbers of a file's events by their SHA-256, for the digests that are wanted.
pub(super) fn occurrences(
    file: &File,
    settings: &Settings,
    is_wanted: impl Fn(&String) -> bool,
) -> Result<HashMap<String, Vec<u64>>> {
    let mut found = HashMap::<_, Vec<_>>::new();
    reread(file, settings, |number, _, digest| {
        if is_wanted(&digest) {
            found.entry(digest).or_default().push(number);
        }
    })?;
    Ok(found)
}

impl<'a> Ledger<'a> {
    pub(super) fn new(client: &'a Client, destination: &'a Destination) -> Self {
        Self { client, destination, warnings: RefCell::default() }
    }

    pub(super) fn into_warnings(self) -> BTreeSet<String> {
        self.warnings.into_inner()
    }

    /// Whether a search has failed for another reason than an outage or a rate limit.
    async fn is_search_failure(&self, error: &Error) -> bool {
        !matches!(error, Error::Refused { status, .. } if *status == 429)
            && Destination::find(self.client, &self.destination.topic).await.is_ok()
    }

    /// Visits up to `most` matches. It waits for a server that is down.
    pub(super) async fn search(
        &self,
        query: Query,
        most: usize,
        mut visit: impl FnMut(EntryView),
    ) -> Result<Found> {
        let mut entries =
            self.client.search(query.topic(&self.destination.topic).with("limit", most.min(PAGE)));
        let (mut count, mut deadline) = (0, None);
        while count < most {
            let started = Instant::now();
            match entries.next().await {
                Ok(Some(entry)) => {
                    visit(entry);
                    (count, deadline) = (count + 1, None);
                }
                // The warnings below tell of the records that were not read.
                Ok(None) | Err(cretoai_client::Error::Incomplete { .. }) => break,
                Err(error) if self.client.may_pass(&error) => {
                    deadline = match (self.is_search_failure(&error).await, deadline) {
                        (false, _) => None,
                        (true, Some(at)) if at <= Instant::now() => anyhow::bail!(
                            "the server cannot search the topic: {error}; try again later, or \
                             import unchecked with --accept repeats and without --skip-stored"
                        ),
                        (true, at) => at.or(Some(started + SEARCH_TIMEOUT)),
                    };
                    eprintln!("cretoai: retrying: {error}");
                    tokio::time::sleep(BACKOFF).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        // Hidden entries have their own checks and messages. A period in the future, as after a
        // batch that is still valid, lacks nothing.
        let is_harmless =
            |code: &String| matches!(code.as_str(), "hidden_entries" | "future_period");
        if !entries.warning_codes().iter().all(is_harmless) {
            self.warnings.borrow_mut().extend(entries.warning().map(printable));
        }
        let may_hide = entries
            .warning_codes()
            .iter()
            .any(|code| matches!(code.as_str(), "hidden_entries" | "orders_unreadable"));
        Ok(Found { count, may_hide })
    }

    pub(super) async fn count(&self, digest: &str, most: usize) -> Result<usize> {
        let query = Query::new().with("sha256", digest).newest_first();
        Ok(self.search(query, most, drop).await?.count)
    }

    /// Returns `None` if the token may not read the topic.
    pub(super) async fn newest(&self) -> Result<Option<Newest>> {
        let (mut has_only_hmacs, mut is_finished, mut unfinished) = (None, false, Vec::new());
        let search = self.search(Query::new().newest_first(), RECENT, |entry| {
            has_only_hmacs.get_or_insert(entry.hmac_sha256.is_some());
            is_finished |= entry.action.as_deref() == Some(IMPORT_ACTION);
            unfinished.extend(entry.sha256.filter(|_| !is_finished));
        });
        let found = match search.await {
            Err(error) if is_forbidden(&error) => return Ok(None),
            found => found?,
        };
        Ok(Some(Newest {
            is_empty: found.count == 0,
            has_only_hmacs: has_only_hmacs == Some(true),
            may_hide: found.may_hide || self.destination.may_have_hidden,
            unfinished,
        }))
    }

    /// Whether the topic may have hidden entries that were recorded before a time.
    pub(super) async fn may_hide_before(&self, until_ms: u64) -> Result<bool> {
        let query = match until_ms {
            0 => return Ok(false),
            u64::MAX => Query::new(),
            _ => Query::new().with("until", until_ms),
        };
        Ok(self.search(query.newest_first(), 1, drop).await?.may_hide)
    }

    /// Whether the topic may have hidden entries that were recorded at a time or later.
    pub(super) async fn may_hide_since(&self, since_ms: u64) -> Result<bool> {
        let query = Query::new().with("since", since_ms).newest_first();
        Ok(since_ms == 0 || self.search(query, 1, drop).await?.may_hide)
    }

    /// Counts the visible copies of some events of a file. `wanted` has the number of each, and the
    /// count at which its search may stop.
    pub(super) async fn count_events(
        &self,
        file: &File,
        settings: &Settings,
        wanted: HashMap<u64, usize>,
    ) -> Result<HashMap<u64, usize>> {
        let mut events = Vec::new();
        if !wanted.is_empty() {
            reread(file, settings, |number, _, digest| {
                events.extend(wanted.get(&number).map(|most| (number, digest, *most)));
            })?;
        }
        let mut progress = Progress::new("are looked up", Some(events.len() as u64));
        let lookups = stream::iter(events).map(async |(number, digest, most)| {
            anyhow::Ok((number, self.count(&digest, most).await?))
        });
        lookups.buffer_unordered(CONCURRENCY).inspect(|_| progress.add(1)).try_collect().await
    }
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::Refused { status, .. }) if *status == 403)
}
