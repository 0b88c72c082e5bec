//! The end of a run in which the administrator stops all writers and runs `prune --empty-trash`.
//!
//! The real summarizer uses threads and random samples, so placeholders with the names of summaries
//! and filters stand in for its objects. The command reads only those names.

use crate::{
    contents::split,
    programs::backup_key,
    scenario::{INVENTORY, Simulation},
    violation::{Actor, Cause, Invariant},
};
use cretoai_archive_rules::status::CUTOFF_DISPUTED;
use cretoai_bucket::commands::{
    expire::leftovers,
    prune::{self, Request, Retention, Tracked},
    trash::request_write,
};
use cretoai_trash::{EmptyNow, Settings as ExpirySettings};
use std::collections::BTreeSet;

impl Simulation {
    /// Lets the archiver look at the trash, and returns whether it disputes the cutoff.
    pub async fn is_cutoff_disputed(&mut self) -> bool {
        self.scheduler.run_for(INVENTORY).await;
        let mut archivers = self.archivers.iter().map(|running| &running.archiver);
        archivers.any(|archiver| archiver.status_and_problems().1.contains(&CUTOFF_DISPUTED))
    }

    /// Returns the names in one directory of all chains.
    fn names_in(&self, directory: &str) -> BTreeSet<String> {
        let world = self.shared.lock();
        let paths = world.buckets[world.destination].listed("").map(|(path, _)| split(path));
        paths.filter(|parts| parts.1 == directory).map(|parts| parts.2.to_owned()).collect()
    }

    /// During a dispute the command gets no age, and must keep the records.
    pub async fn empty_trash_now(&mut self, is_disputed: bool) {
        let (chain, end, days) = self
            .shared
            .with(|world| (world.ledger.chain_id, world.ledger.end(), world.max_age_days()));
        let max_age_days = (!is_disputed).then_some(days.unwrap_or(u64::MAX));
        let key = self.keys.last().map(|key| format!(".{}", backup_key(*key).id()));
        let filter = format!("{end}-{end}-1-digest{}", key.unwrap_or_default());
        let objects = self.shared.with(|world| {
            let directory = format!("{chain}/objects/");
            let listed = world.buckets[world.destination].listed(&directory);
            Vec::from_iter(listed.map(|(path, _)| split(path).2.to_owned()))
        });
        let summaries = objects.iter().map(|object| format!("{chain}/summaries/span-{object}"));
        let paths = Vec::from_iter(summaries.chain([format!("{chain}/filters/{filter}")]));
        let command = (Actor::Repair, "prune --keep 1 --empty-trash");
        let job = self.job(command, &self.normal(), async move |_, repository| {
            for path in paths {
                request_write(&repository, &path.into(), b"derived".to_vec()).await?;
            }
            let repository = repository.emptying_now(EmptyNow::from_command_line());
            let request = Request {
                retention: Retention { count: Some(1), max_age: None },
                verified: None,
                tracked: Tracked::default(),
                expiry: ExpirySettings { max_age_days, ..ExpirySettings::default() },
            };
            prune::run(&repository, request, repository.now()).await;
            Ok(leftovers::sweep(&repository).await?)
        });
        self.finish(job).await.unwrap();
        let (left, summaries) = (self.names_in("objects"), self.names_in("summaries"));
        let is_wrong = |object: &String| {
            left.contains(object) != summaries.contains(&format!("span-{object}"))
        };
        let lost_filter = Some(filter).filter(|name| !self.names_in("filters").contains(name));
        if let Some(name) = objects.into_iter().find(is_wrong).or(lost_filter) {
            let kind = (Invariant::Contained, Actor::Trash, Cause::WrongSweep);
            self.shared.lock().violate(kind, name);
        }
    }
}
