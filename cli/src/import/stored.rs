//! Asks the ledger which events it has already. A journal knows only the imports of one machine.
//!
//! Equal lines are separate events: the nth of them in a file counts as stored if the topic has n.

use super::{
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
use cretoai_entry::{json, sha256};
use futures::{StreamExt, TryStreamExt, stream};
use std::{
    cell::RefCell,
    collections::{BTreeSet, HashMap, HashSet},
    time::Duration,
};

const CONCURRENCY: usize = 8;
const PAGE: usize = 1_000;
/// The newest entries that are looked for in the files.
const RECENT: usize = 100;
const BACKOFF: Duration = Duration::from_secs(1);

struct Ledger<'a> {
    client: &'a Client,
    topic: &'a str,
    /// Why its responses may lack entries.
    warnings: RefCell<BTreeSet<String>>,
}

/// The numbers of a file's events by their SHA-256, for the digests that are wanted.
fn occurrences(
    file: &File,
    settings: &Settings,
    is_wanted: impl Fn(&String) -> bool,
) -> Result<HashMap<String, Vec<u64>>> {
    let (mut found, mut number) = (HashMap::<_, Vec<_>>::new(), 0);
    Reader::open(&file.input, settings)?.read(&mut |event| {
        if let Some(digest) = Some(sha256(event)).filter(&is_wanted) {
            found.entry(digest).or_default().push(number);
        }
        number += 1;
        Ok(())
    })?;
    anyhow::ensure!(
        number == file.fingerprint.count,
        "{} changed during the import",
        file.input.name
    );
    Ok(found)
}

impl Ledger<'_> {
    /// Visits up to `most` matches, and returns their number. It outlasts any outage.
    async fn search(
        &self,
        query: Query,
        most: usize,
        mut visit: impl FnMut(EntryView),
    ) -> Result<usize> {
        let mut entries = self.client.search(query.topic(self.topic).with("limit", most.min(PAGE)));
        let mut count = 0;
        while count < most {
            match entries.next().await {
                Ok(Some(entry)) => {
                    visit(entry);
                    count += 1;
                }
                Ok(None) => break,
                Err(error) if self.client.may_pass(&error) => {
                    eprintln!("cretoai: retrying: {error}");
                    tokio::time::sleep(BACKOFF).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.warnings.borrow_mut().extend(entries.warning().map(printable));
        Ok(count)
    }

    async fn count(&self, digest: &str, most: usize) -> Result<usize> {
        self.search(Query::new().with("sha256", digest).newest_first(), most, drop).await
    }

    /// The SHA-256 of each file that has an entry.
    async fn imported_files(&self) -> Result<HashSet<String>> {
        let digest = |entry: EntryView| {
            Some(json::scalar(json::member(&entry.event()?, "sha256")?)?.into_owned())
        };
        let (query, mut digests) = (Query::new().action("creto.import"), HashSet::new());
        self.search(query, usize::MAX, |entry| digests.extend(digest(entry))).await?;
        Ok(digests)
    }

    /// The number of a new event of the file that the ledger has, among its probes.
    async fn first_stored(&self, file: &File, settings: &Settings) -> Result<Option<u64>> {
        let mut earlier = None;
        for (number, digest) in file.probes.iter().filter(|(number, _)| *number >= file.next) {
            if self.count(digest, 1).await? == 0 {
                continue;
            }
            if earlier.is_none() && file.next > 0 {
                let is_probe = |own: &String| file.probes.iter().any(|(_, probe)| probe == own);
                earlier = Some(occurrences(file, settings, is_probe)?);
            }
            let equal = earlier.as_ref().and_then(|all| all.get(digest));
            let own = equal.map_or(0, |all| all.partition_point(|other| *other < file.next));
            if own == 0 || self.count(digest, own + 1).await? > own {
                return Ok(Some(*number));
            }
        }
        Ok(None)
    }

    async fn doubts(&self, files: &[&mut File], settings: &Settings) -> Result<Vec<String>> {
        let has_unknown = files.iter().any(|file| file.source.is_none());
        let imported = if has_unknown { self.imported_files().await? } else { HashSet::new() };
        let doubt = async |file: &File| {
            let what = if file.source.is_none() && imported.contains(&file.sha256) {
                Some("an import of it".to_owned())
            } else {
                self.first_stored(file, settings).await?.map(|at| format!("its event {}", at + 1))
            };
            anyhow::Ok(what.map(|what| {
                format!(
                    "{}: the topic already has {what}; pass --skip-stored to import only what it \
                     lacks, or --accept repeats if the events are new",
                    file.input.name
                )
            }))
        };
        let doubts = stream::iter(files).map(|file| doubt(file)).buffered(CONCURRENCY);
        Ok(doubts.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    /// Asks for every new event of a file.
    async fn mark_stored(&self, file: &mut File, settings: &Settings) -> Result<()> {
        let (mut events, next) = (occurrences(file, settings, |_| true)?, file.next);
        events.retain(|_, numbers| numbers.last() >= Some(&next));
        let mut progress = Progress::new("are looked up", Some(events.len() as u64));
        let lookups = stream::iter(events).map(async |(digest, mut numbers)| {
            numbers.truncate(self.count(&digest, numbers.len()).await?);
            anyhow::Ok(numbers)
        });
        let mut lookups = lookups.buffer_unordered(CONCURRENCY);
        while let Some(numbers) = lookups.try_next().await? {
            file.stored.extend(numbers.into_iter().filter(|number| *number >= next));
            progress.add(1);
        }
        file.stored.sort_unstable();
        file.new -= file.stored.len() as u64;
        Ok(())
    }
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::Refused { status, .. }) if *status == 403)
}

/// Fails if the topic has events that the files would add. With `skips_stored` it marks those.
pub(super) async fn check(
    client: &Client,
    topic: &str,
    files: &mut [File],
    state: &State,
    settings: &Settings,
    skips_stored: bool,
) -> Result<()> {
    let ledger = Ledger { client, topic, warnings: RefCell::default() };
    // An interrupted import goes on skipping, because a sample may miss what is left.
    let was_skipping = |file: &File| {
        let source = file.source.map(|id| &state.sources[id]);
        source.is_some_and(|source| source.skips_stored && source.next < source.fingerprint.count)
    };
    let (skipping, mut sampled): (Vec<_>, Vec<_>) = files
        .iter_mut()
        .filter(|file| file.copy_of.is_none() && file.next < file.fingerprint.count)
        .partition(|file| skips_stored || was_skipping(file));
    if settings.accepts(Doubt::Repeats) {
        sampled.clear();
    }
    if skipping.is_empty() && sampled.is_empty() {
        return Ok(());
    }
    // An interrupted import leaves scattered events after the last entry of a file.
    let (mut has_only_hmacs, mut is_finished, mut recent) = (None, false, HashSet::new());
    let newest = ledger.search(Query::new().newest_first(), RECENT, |entry| {
        has_only_hmacs.get_or_insert(entry.hmac_sha256.is_some());
        is_finished |= entry.action.as_deref() == Some("creto.import");
        recent.extend(entry.sha256.filter(|_| !is_finished));
    });
    let obstacle = match newest.await {
        Err(error) if is_forbidden(&error) => Some("this token may not read the topic"),
        Err(error) => return Err(error).context("asking the ledger; nothing was written"),
        Ok(_) if has_only_hmacs == Some(true) => Some("the topic stores only salted digests"),
        Ok(0) => None,
        Ok(_) => {
            for file in sampled.iter_mut().filter(|_| !recent.is_empty()) {
                for (digest, numbers) in occurrences(file, settings, |own| recent.contains(own))? {
                    file.probes.extend(numbers.last().map(|number| (*number, digest)));
                }
                file.probes.sort();
            }
            refuse(ledger.doubts(&sampled, settings).await?)?;
            for file in skipping {
                ledger.mark_stored(file, settings).await?;
            }
            None
        }
    };
    if let Some(obstacle) = obstacle {
        let is_skipping = skips_stored || files.iter().any(was_skipping);
        anyhow::ensure!(!is_skipping, "--skip-stored cannot work, because {obstacle}");
    }
    for why in ledger.warnings.take().iter().map(String::as_str).chain(obstacle) {
        eprintln!("cretoai: warning: events that the journal lacks may be stored twice: {why}");
    }
    Ok(())
}
