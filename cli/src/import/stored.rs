//! Asks the ledger which events it has already. A journal knows only the imports of one machine.
//!
//! Equal lines are separate events: the nth of them in a file counts as stored if the topic has n,
//! or gets n from another file of the run.

use super::{
    Destination,
    journal::State,
    plan::{File, refuse},
    progress::Progress,
};
use crate::{
    search::output::printable,
    source::{Doubt, Reader, Settings},
};
use anyhow::{Context, Result};
use cretoai_client::{Client, EntryView, Error, Query};
use cretoai_entry::sha256;
use futures::{StreamExt, TryStreamExt, stream};
use std::{
    cell::RefCell,
    collections::{BTreeSet, HashMap},
    time::{Duration, Instant},
};

/// The action of the entry that describes an imported file.
pub(super) const FILE_ACTION: &str = "creto.import";
pub(super) const CONCURRENCY: usize = 8;
const PAGE: usize = 1_000;
/// The newest entries that are looked for in the files.
const RECENT: usize = 100;
const BACKOFF: Duration = Duration::from_secs(1);
/// How long a search may fail on a server whose intake responds.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The most occurrences of each event in one file of the run, by the first half of its SHA-256.
#[derive(Default)]
struct Planned(HashMap<u128, usize>);

impl Planned {
    /// Notes that the topic will have an event `count` times, and returns the previous count.
    fn raise(&mut self, digest: &str, count: usize) -> Result<usize> {
        let most = self.0.entry(u128::from_str_radix(&digest[..32], 16)?).or_default();
        Ok(std::mem::replace(most, count.max(*most)))
    }

    /// Starts with the batches that an interrupted run left pending, which the ledger may lack.
    fn resume(files: &[File], state: &State, settings: &Settings) -> Result<Self> {
        let mut planned = Self::default();
        let is_pending = |file: &&File| file.source.is_some_and(|id| state.unconfirmed(id) > 0);
        for file in files.iter().filter(is_pending) {
            for (digest, numbers) in occurrences(file, settings, |_| true)? {
                planned.raise(&digest, numbers.partition_point(|number| *number < file.next))?;
            }
        }
        Ok(planned)
    }
}

pub(super) struct Ledger<'a> {
    client: &'a Client,
    topic: &'a str,
    /// Why its responses may lack entries.
    warnings: RefCell<BTreeSet<String>>,
}

/// What a search has found.
pub(super) struct Found {
    pub(super) count: usize,
    warning_codes: Vec<String>,
}

/// Reads a file again, and passes the number, the bytes and the SHA-256 of each event to `visit`.
pub(super) fn reread(
    file: &File,
    settings: &Settings,
    mut visit: impl FnMut(u64, &[u8], String),
) -> Result<()> {
    let mut number = 0;
    Reader::open(&file.input, settings)?.read(&mut |event| {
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

impl Ledger<'_> {
    /// Whether a search has failed for another reason than an outage or a rate limit.
    async fn is_search_failure(&self, error: &Error) -> bool {
        !matches!(error, Error::Refused { status, .. } if *status == 429)
            && Destination::find(self.client, self.topic).await.is_ok()
    }

    /// Visits up to `most` matches. It waits for a server that is down.
    pub(super) async fn search(
        &self,
        query: Query,
        most: usize,
        mut visit: impl FnMut(EntryView),
    ) -> Result<Found> {
        let mut entries = self.client.search(query.topic(self.topic).with("limit", most.min(PAGE)));
        let (mut count, mut deadline) = (0, None);
        while count < most {
            let started = Instant::now();
            match entries.next().await {
                Ok(Some(entry)) => {
                    visit(entry);
                    (count, deadline) = (count + 1, None);
                }
                Ok(None) => break,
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
        self.warnings.borrow_mut().extend(entries.warning().map(printable));
        Ok(Found { count, warning_codes: entries.warning_codes().to_vec() })
    }

    pub(super) async fn count(&self, digest: &str, most: usize) -> Result<usize> {
        let query = Query::new().with("sha256", digest).newest_first();
        Ok(self.search(query, most, drop).await?.count)
    }

    /// Whether the topic may have hidden entries among the records that a query covers.
    async fn may_hide(&self, query: Query, destination: &Destination) -> Result<bool> {
        let found = self.search(query.newest_first(), 1, drop).await?;
        Ok(found.warning_codes.iter().any(|code| match code.as_str() {
            "hidden_entries" | "orders_unreadable" => true,
            // A server of 0.5 can hide entries, but gives its warnings no codes.
            "unknown" => destination.derives_keys,
            _ => false,
        }))
    }

    /// Fails if the import could publish hidden events again.
    ///
    /// No search confirms a hidden event, so only the journal can tell that a file is not the one
    /// that was hidden. It can do so for the time since its first import. For example, a daily
    /// import goes on after a password was hidden, but a run that has lost its journal stops.
    /// With `relies_on_search`, the journal does not vouch for the files at all.
    async fn refuse_hidden(
        &self,
        destination: &Destination,
        state: &State,
        relies_on_search: bool,
        has_unknown_file: bool,
    ) -> Result<()> {
        let unknown_period = match state.sources.first().map(|source| source.began_ms) {
            _ if relies_on_search => Query::new(),
            _ if !has_unknown_file => return Ok(()),
            None => Query::new(),
            // Releases before 0.6 noted no time. Their journals count as complete, as they did.
            Some(0) => return Ok(()),
            Some(began_ms) => Query::new().with("until", began_ms),
        };
        anyhow::ensure!(!self.may_hide(unknown_period, destination).await?, HIDDEN_REFUSAL);
        Ok(())
    }

    /// Asks for every new event of a file.
    async fn mark_stored(
        &self,
        file: &mut File,
        settings: &Settings,
        planned: &mut Planned,
        is_topic_empty: bool,
    ) -> Result<()> {
        let (mut events, next) = (occurrences(file, settings, |_| true)?, file.next);
        events.retain(|_, numbers| numbers.last() >= Some(&next));
        let mut progress = Progress::new("are looked up", Some(events.len() as u64));
        let lookups = stream::iter(events).map(async |(digest, numbers)| {
            let stored =
                if is_topic_empty { 0 } else { self.count(&digest, numbers.len()).await? };
            anyhow::Ok((digest, numbers, stored))
        });
        let mut lookups = lookups.buffer_unordered(CONCURRENCY);
        while let Some((digest, mut numbers, stored)) = lookups.try_next().await? {
            numbers.truncate(planned.raise(&digest, numbers.len())?.max(stored));
            file.stored.extend(numbers.into_iter().filter(|number| *number >= next));
            progress.add(1);
        }
        file.stored.sort_unstable();
        file.new -= file.stored.len() as u64;
        Ok(())
    }
}

const HIDDEN_REFUSAL: &str = "nothing was written: the topic may have hidden entries, which no \
    search can compare with the files, and this import would store again any of them that the \
    files have; use the journal of the earlier imports without --skip-stored, or make sure that \
    the files have no hidden event and pass --accept hidden";

fn is_forbidden(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::Refused { status, .. }) if *status == 403)
}

/// Fails if the topic has events that the files would add. With `skips_stored` it marks those.
pub(super) async fn check(
    client: &Client,
    destination: &Destination,
    files: &mut [File],
    state: &State,
    settings: &Settings,
    skips_stored: bool,
) -> Result<()> {
    let ledger = Ledger { client, topic: &destination.topic, warnings: RefCell::default() };
    // An interrupted import goes on skipping, because a sample may miss what is left.
    let was_skipping = |file: &File| {
        let source = file.source.map(|id| &state.sources[id]);
        source.is_some_and(|source| source.skips_stored && source.next < source.fingerprint.count)
    };
    let is_skipping = skips_stored || files.iter().any(was_skipping);
    let mut planned =
        if is_skipping { Planned::resume(files, state, settings)? } else { Planned::default() };
    let has_new = |file: &File| file.copy_of.is_none() && file.next < file.fingerprint.count;
    let skips = |file: &File| has_new(file) && (skips_stored || was_skipping(file));
    let is_sampled =
        |file: &&File| has_new(file) && !skips(file) && !settings.accepts(Doubt::Repeats);
    let (sampled, has_skipping): (Vec<_>, _) =
        (files.iter().filter(is_sampled).collect(), files.iter().any(skips));
    if !has_skipping && sampled.is_empty() {
        return Ok(());
    }
    // An interrupted import leaves scattered events after the last entry of a file.
    let (mut has_only_hmacs, mut is_finished, mut recent) = (None, false, Vec::new());
    let newest = ledger.search(Query::new().newest_first(), RECENT, |entry| {
        has_only_hmacs.get_or_insert(entry.hmac_sha256.is_some());
        is_finished |= entry.action.as_deref() == Some(FILE_ACTION);
        recent.extend(entry.sha256.filter(|_| !is_finished));
    });
    let accepts_hidden = settings.accepts(Doubt::Repeats) || settings.accepts(Doubt::Hidden);
    let obstacle = match newest.await {
        Err(error) if is_forbidden(&error) => {
            let is_blind = destination.may_have_hidden && state.sources.is_empty();
            anyhow::ensure!(!is_blind || accepts_hidden, HIDDEN_REFUSAL);
            Some("this token may not read the topic")
        }
        Err(error) => return Err(error).context("asking the ledger; nothing was written"),
        Ok(_) if has_only_hmacs == Some(true) => Some("the topic stores only salted digests"),
        Ok(Found { count, .. }) => {
            let repeats = match count {
                0 => Default::default(),
                _ => ledger.repeats((files, &sampled), &recent, settings).await?,
            };
            refuse(repeats.refusals)?;
            if !accepts_hidden {
                let has_unknown = sampled.iter().any(|file| file.source.is_none());
                let relies_on_search = has_skipping || repeats.has_equal_line;
                ledger.refuse_hidden(destination, state, relies_on_search, has_unknown).await?;
            }
            for file in files.iter_mut().filter(|file| skips(file)) {
                ledger.mark_stored(file, settings, &mut planned, count == 0).await?;
            }
            None
        }
    };
    if let Some(obstacle) = obstacle {
        anyhow::ensure!(!is_skipping, "--skip-stored cannot work, because {obstacle}");
    }
    for why in ledger.warnings.take().iter().map(String::as_str).chain(obstacle) {
        eprintln!("cretoai: warning: events that the journal lacks may be stored twice: {why}");
    }
    Ok(())
}
