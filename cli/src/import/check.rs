//! Compares the files of a run with the journal and the ledger, before anything is sent.
//!
//! The journal settles each event that it has a digest of. It cannot know what another machine, a
//! shipper or an older release has stored, so for that the ledger is asked: for a sample of each
//! file, or with `--skip-stored` for each event.

use super::{
    Destination,
    digests::DigestFile,
    journal::State,
    known::Known,
    overlap::{Policy, continues_earlier_import},
    plan::{File, refuse},
    repeats::{Import, refusal},
    stored::{Ledger, Newest},
};
use crate::{
    search::output::printable,
    source::{Doubt, Settings},
};
use anyhow::{Result, ensure};
use cretoai_client::Client;
use std::collections::BTreeSet;

const HIDDEN_REFUSAL: &str = "nothing was written: the topic may have hidden entries that the \
    journal does not know, and this import would store again any of them that the files have; use \
    the journal of the earlier imports, or make sure that the files have no hidden event and pass \
    --accept hidden";

fn warn_of_repeats(why: &str) {
    eprintln!("cretoai: warning: events that the journal lacks may be stored twice: {why}");
}

pub(super) struct Check<'a> {
    pub(super) state: &'a State,
    pub(super) digests: &'a DigestFile,
    pub(super) known: Known,
    pub(super) settings: &'a Settings,
    pub(super) skips_stored: bool,
    pub(super) is_restored: bool,
}

impl Check<'_> {
    /// An interrupted import goes on skipping, because a sample may miss what is left.
    fn skips(&self, file: &File) -> bool {
        let source = file.source.map(|id| &self.state.sources[id]);
        let was_skipping = source
            .is_some_and(|source| source.skips_stored && source.next < source.fingerprint.count);
        file.has_candidates() && (self.skips_stored || was_skipping)
    }

    fn is_sampled(&self, file: &File) -> bool {
        file.has_candidates() && !self.skips(file) && !self.settings.accepts(Doubt::Repeats)
    }

    /// Marks the repeats and the hidden events of each file. Returns whether the ledger has any
    /// that the journal lacks.
    pub(super) async fn classify(
        &mut self,
        files: &mut [File],
        ledger: Option<(&Ledger<'_>, &Newest)>,
        may_hide: bool,
    ) -> Result<bool> {
        let (accepts_hidden, mut has_found) = (self.settings.accepts(Doubt::Hidden), false);
        let searched = ledger.filter(|(_, newest)| !newest.is_empty).map(|(ledger, _)| ledger);
        let may_hide_unconfirmed = match (ledger, self.known.unconfirmed.values().min()) {
            (Some((ledger, _)), Some(since_ms)) if may_hide => {
                ledger.may_hide_since(*since_ms).await?
            }
            _ => may_hide,
        };
        for file in files.iter_mut().filter(|file| file.has_candidates()) {
            let policy = Policy {
                skips_stored: self.skips(file),
                accepts_hidden,
                may_hide,
                may_hide_unconfirmed,
                is_restored: self.is_restored,
            };
            let mut events =
                self.known.occurrences(file, policy.skips_stored && searched.is_some());
            events.retain(|_, numbers| numbers.iter().any(|number| file.is_candidate(*number)));
            let tallies = &mut self.known.tallies;
            let doubtful = events.iter().filter(|(digest, numbers)| {
                let tally = tallies.get(digest).copied().unwrap_or_default();
                ledger.is_some() && policy.needs_lookup(&tally, numbers.len())
            });
            let doubtful = doubtful.map(|(_, numbers)| (numbers[0], numbers.len()));
            let visible = match searched {
                Some(ledger) => {
                    ledger.count_events(file, self.settings, doubtful.collect()).await?
                }
                None => doubtful.map(|(number, _)| (number, 0)).collect(),
            };
            for (digest, numbers) in events {
                let mut single = Default::default();
                let tally = tallies.get_mut(&digest).unwrap_or(&mut single);
                policy.decide(file, &numbers, tally, visible.get(&numbers[0]).copied());
                has_found |= tally.found > 0;
            }
            for numbers in [&mut file.stored, &mut file.hidden, &mut file.uncounted] {
                numbers.sort_unstable();
            }
            file.new -= (file.stored.len() + file.hidden.len()) as u64;
        }
        self.refuse_maybe_lost(files).map(|()| has_found)
    }

    /// Fails if some events are either hidden or in no record. No search can tell which.
    fn refuse_maybe_lost(&self, files: &[File]) -> Result<()> {
        let count: u64 = files.iter().map(|file| file.maybe_lost).sum();
        if count == 0 {
            return Ok(());
        }
        let paths = self.known.unconfirmed.keys().map(|id| &*self.state.sources[*id].path);
        let doubt = format!(
            "{count} events are either hidden or missing from the ledger, because the import of {} \
             was interrupted or preceded a restore",
            printable(&paths.collect::<Vec<_>>().join(", "))
        );
        ensure!(
            self.settings.accepts(Doubt::Repeats),
            "nothing was written: {doubt}; finish an interrupted import on its own, or pass \
             --accept hidden to store them and any hidden event, or --accept repeats to go on \
             without them"
        );
        eprintln!("cretoai: warning: {doubt}");
        Ok(())
    }

    /// Fails if a file continues an earlier import that the ledger still serves.
    async fn refuse_overlaps(
        &self,
        sampled: &[&File],
        ledger: &Ledger<'_>,
        may_hide: bool,
    ) -> Result<()> {
        let mut refusals = Vec::new();
        for file in sampled {
            let was_accepted = file
                .source
                .is_some_and(|id| self.state.sources[id].fingerprint == file.fingerprint);
            if was_accepted || !continues_earlier_import(file, &self.known) {
                continue;
            }
            // Beside hidden entries, each repeat has been looked up already.
            let mut is_served = may_hide;
            for (number, digest) in &file.probes {
                if !is_served && *number >= file.next.max(file.shared_start) {
                    is_served = ledger.count(digest, 1).await? > 0;
                }
            }
            if is_served {
                refusals.push(refusal(file, &format!("{} of its events", file.repeats)));
            }
        }
        refuse(refusals)
    }

    /// The imports of the topic of which the journal has no digests.
    async fn foreign_imports(&self, ledger: &Ledger<'_>) -> Result<Vec<Import>> {
        let mut imports = ledger.imports().await?;
        imports.retain(|import| {
            let digest = self.digests.key.digest(import.id.as_bytes());
            import.events > 0 && !self.known.files.contains(&digest)
        });
        Ok(imports)
    }

    /// Finds the earlier imports of the files whose digests this run adds. A growing log has an
    /// entry for each import, and the journal has only the SHA-256 of the last.
    async fn adopt_imports(&mut self, files: &mut [File], ledger: &Ledger<'_>) -> Result<()> {
        let foreign = self.foreign_imports(ledger).await?;
        for file in files.iter_mut().filter(|file| file.covered < file.next) {
            let shorter = foreign.iter().filter(|import| import.events <= file.next);
            let sizes: BTreeSet<u64> = shorter.clone().map(|import| import.bytes).collect();
            let prefixes = file.input.prefix_digests(&sizes)?;
            for import in shorter.filter(|import| prefixes.contains(&import.id)) {
                self.known.files.insert(self.digests.key.digest(import.id.as_bytes()));
                file.earlier_imports.push(import.id.clone());
            }
        }
        Ok(())
    }

    /// Fails because the files may have hidden events that the journal does not know.
    fn refuse_hidden(&self) -> Result<()> {
        ensure!(self.settings.accepts(Doubt::Hidden), HIDDEN_REFUSAL);
        Ok(())
    }

    /// The time from which the journal has digests of all its imports.
    fn digests_since_ms(&self) -> u64 {
        let (sources, created_ms) = (&self.state.sources, self.digests.created_ms);
        match self.known.uncovered.iter().map(|id| sources[*id].began_ms).max() {
            Some(began_ms) if began_ms < created_ms => created_ms,
            Some(_) => u64::MAX,
            None => sources.first().map_or(u64::MAX, |source| source.began_ms),
        }
    }

    /// Decides by the journal alone, because the ledger cannot be searched for a digest.
    async fn without_search(
        &mut self,
        files: &mut [File],
        may_hide: bool,
        why: &str,
    ) -> Result<()> {
        let has_journal = !self.state.sources.is_empty() && self.known.uncovered.is_empty();
        let is_skipping = files.iter().any(|file| self.skips(file));
        ensure!(
            has_journal || !is_skipping,
            "--skip-stored needs the journal of the earlier imports, because {why}"
        );
        self.classify(files, None, may_hide).await?;
        warn_of_repeats(why);
        if files.iter().any(|file| !file.hidden.is_empty()) {
            eprintln!(
                "cretoai: warning: each event that the journal has counts as hidden: {why}; a run \
                 that can search for them stores the visible ones with --accept repeats"
            );
        }
        Ok(())
    }

    async fn with_search(
        &mut self,
        files: &mut [File],
        (ledger, newest): (&Ledger<'_>, &Newest),
    ) -> Result<()> {
        let has_found = self.classify(files, Some((ledger, newest)), newest.may_hide).await?;
        let sampled: Vec<&File> = files.iter().filter(|file| self.is_sampled(file)).collect();
        self.refuse_overlaps(&sampled, ledger, newest.may_hide).await?;

        let foreign =
            if newest.is_empty { Vec::new() } else { self.foreign_imports(ledger).await? };
        let is_covered = foreign.is_empty() && self.known.uncovered.is_empty();
        let mut has_equal_line = false;
        if !newest.is_empty {
            let known = is_covered.then_some(&self.known);
            let others = (&foreign[..], &newest.unfinished[..]);
            // Accepted repeats still show that the files may have another sender's hidden events.
            let seeks_hidden = self.settings.accepts(Doubt::Repeats)
                && newest.may_hide
                && !self.settings.accepts(Doubt::Hidden);
            let unskipped = files.iter().filter(|file| file.has_candidates() && !self.skips(file));
            let compared = if seeks_hidden { unskipped.collect() } else { sampled.clone() };
            let repeats = ledger.repeats((files, &compared), others, known, self.settings).await?;
            has_equal_line = repeats.has_equal_line || !repeats.refusals.is_empty();
            if !seeks_hidden {
                refuse(repeats.refusals)?;
            }
        }
        if !foreign.is_empty() && !sampled.is_empty() {
            warn_of_repeats(&format!(
                "the topic has {} imports that it does not know, with which only a sample is \
                 compared; --skip-stored compares each event",
                foreign.len()
            ));
        }

        // The journal vouches for the files only from some time on. For example, a daily import
        // goes on after a password was hidden, but a run that has lost its journal stops.
        let unknown_until_ms = if has_found || has_equal_line {
            u64::MAX
        } else if files.iter().any(|file| file.has_candidates() && !self.is_sampled(file)) {
            let times = foreign.iter().map(|import| import.time_ms.saturating_add(1));
            times.fold(self.digests_since_ms(), u64::max)
        } else if sampled.iter().any(|file| file.source.is_none()) {
            // Releases before 0.6 noted 0. Their journals count as complete, as they did.
            self.state.sources.first().map_or(u64::MAX, |source| source.began_ms)
        } else {
            0
        };
        if !newest.may_hide || self.settings.accepts(Doubt::Hidden) {
            return Ok(());
        }
        // What was recorded after the journal's last batch had expired is another sender's.
        let ends = self.state.sources.iter().map(|source| source.valid_until_ms);
        let unknown_since_ms = ends.fold(self.digests.created_ms, u64::max).saturating_add(1);
        let trusts_search = files.iter().any(|file| self.skips(file) && file.new > 0);
        if ledger.may_hide_before(unknown_until_ms).await?
            || (trusts_search && ledger.may_hide_since(unknown_since_ms).await?)
        {
            self.refuse_hidden()?;
        } else if files.iter().any(|file| file.new > 0) {
            eprintln!(
                "cretoai: warning: the topic may have hidden entries; they are published again if \
                 the files have them in a changed form, as after a spreadsheet has saved them, or \
                 if another machine or a shipper has stored them"
            );
        }
        Ok(())
    }

    /// Marks what is left out of each file, and fails if the user has to decide.
    pub(super) async fn run(
        &mut self,
        client: &Client,
        destination: &Destination,
        files: &mut [File],
    ) -> Result<()> {
        let ledger = Ledger::new(client, destination);
        if files.iter().any(|file| file.covered < file.next)
            && let Err(error) = self.adopt_imports(files, &ledger).await
        {
            eprintln!("cretoai: warning: earlier imports may stay unknown to the journal: {error}");
        }
        if !files.iter().any(File::has_candidates) {
            return Ok(());
        }
        if !self.known.uncovered.is_empty() {
            eprintln!(
                "cretoai: warning: the journal has no digests of {} earlier files, so a repeat of \
                 their events, even of a hidden one, can go unnoticed; import those files again, \
                 which stores nothing and adds their digests",
                self.known.uncovered.len()
            );
        }
        let needs_search = files.iter().any(|file| self.skips(file) || self.is_sampled(file));
        let has_digests = self.known.tallies.values().any(|tally| tally.journal > 0);
        if !needs_search && !has_digests && !destination.may_have_hidden {
            return self.classify(files, None, false).await.map(drop);
        }
        let mut failure = None;
        let obstacle = match ledger.newest().await {
            Ok(Some(newest)) if newest.has_only_hmacs => {
                let why = "the topic stores only salted digests";
                return self.without_search(files, newest.may_hide, why).await;
            }
            Ok(Some(newest)) => {
                self.with_search(files, (&ledger, &newest)).await?;
                ledger.into_warnings().iter().for_each(|why| warn_of_repeats(why));
                return Ok(());
            }
            Ok(None) => "this token may not read the topic",
            Err(error) if !needs_search => {
                failure = Some(error);
                "the server cannot search the topic"
            }
            Err(error) => return Err(error.context("asking the ledger; nothing was written")),
        };
        if destination.may_have_hidden && self.state.sources.is_empty() {
            self.refuse_hidden()?;
        }
        self.without_search(files, destination.may_have_hidden, obstacle).await?;
        match failure {
            Some(error) if files.iter().any(|file| !file.hidden.is_empty()) => Err(error.context(
                "nothing was written: only a search tells repeats from hidden events, and only \
                 --accept hidden stores both",
            )),
            _ => Ok(()),
        }
    }
}
