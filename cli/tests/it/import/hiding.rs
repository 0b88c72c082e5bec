//! Plays imports of growing and renamed files, lost journals, overlapping orders and undos, and
//! checks that no import publishes a hidden event again unasked.

use super::Lab;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::BTreeSet, fs, time::SystemTime};

const FILES: usize = 2;
/// Each runs the program, which is what a seed costs.
const IMPORTS: usize = 4;

/// An entry of the topic.
struct Stored {
    event: String,
    /// A time between the start of its import and that of the next, in Unix milliseconds.
    time_ms: u64,
}

#[derive(Default)]
struct World {
    stored: Vec<Stored>,
    /// For each standing order, the numbers of its entries.
    orders: Vec<BTreeSet<usize>>,
    /// The number of lines in each file.
    lengths: [usize; FILES],
    /// The number of the current journal. An earlier one is lost for good.
    journal: usize,
}

impl World {
    fn entries(&self, is_hidden: bool) -> impl Iterator<Item = &Stored> {
        let has_state =
            move |nth: &usize| self.orders.iter().any(|it| it.contains(nth)) == is_hidden;
        (0..self.stored.len()).filter(has_state).map(|nth| &self.stored[nth])
    }

    /// Hides one entry, all from one on, or all. A plan may or may not take the entries of files.
    fn hide(&mut self, rng: &mut StdRng) {
        let (count, takes_files) = (self.stored.len(), rng.random_bool(0.7));
        let first = rng.random_range(0..count);
        let range = [first..first + 1, first..count, 0..count][rng.random_range(0..3)].clone();
        let is_file = |nth: &usize| self.stored[*nth].event.contains("creto.import");
        let mut order: BTreeSet<usize> = range.filter(|nth| !is_file(nth)).collect();
        order.extend((first..count).filter(|nth| takes_files && is_file(nth)));
        self.orders.push(order);
    }

    fn import(&mut self, lab: &Lab, rng: &mut StdRng) {
        let file = rng.random_range(0..FILES);
        if self.lengths[file] == 0 || rng.random() {
            self.lengths[file] += rng.random_range(1..30);
        }
        let lines =
            Vec::from_iter((0..self.lengths[file]).map(|nth| format!("line {nth} of {file}")));
        let mut paths = ["log", "log.1"].map(|ending| format!("logs/{file}.{ending}"));
        paths.rotate_left(usize::from(rng.random_bool(0.3)));
        let [path, former] = paths;
        drop(fs::remove_file(lab.directory.path().join(former)));
        lab.write(&path, &(lines.join("\n") + "\n"));
        let flag = ["", "", " --skip-stored"][rng.random_range(0..3)];

        let mut intake = lab.intake.lock().unwrap();
        intake.events = self.entries(false).map(|it| it.event.clone()).collect();
        let first_hidden = self.entries(true).next();
        intake.search_warning = first_hidden.map(|_| "hidden_entries");
        intake.warning_since_ms = first_hidden.map_or(0, |it| it.time_ms);
        let visible = intake.events.len();
        drop(intake);
        let command = format!("import {path} --topic audit --journal j{}{flag}", self.journal);
        let result = lab.run(&command);
        let added = lab.intake.lock().unwrap().events.split_off(visible);

        let is_hidden = |event: &String| self.entries(true).any(|it| it.event == *event);
        let published = added.iter().find(|event| lines.contains(event) && is_hidden(event));
        assert_eq!(published, None, "{command}");
        if let Err(refusal) = &result {
            // The first journal knows everything, and without orders a search sees everything.
            let is_blind = self.journal > 0 && (flag.is_empty() || first_hidden.is_some());
            assert!(added.is_empty() && is_blind, "{command}: {refusal}");
        }
        let time_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        self.stored.extend(added.into_iter().map(|event| Stored { event, time_ms }));
        let is_stored = |line: &String| self.stored.iter().any(|it| it.event == *line);
        assert!(result.is_err() || lines.iter().all(is_stored), "{command}");
    }
}

#[test]
fn import_publishes_no_hidden_event_again_explored() {
    for seed in cretoai_test_support::seeds(4, 12) {
        let (rng, lab, mut world) =
            (&mut StdRng::seed_from_u64(seed), Lab::new(), World::default());
        world.import(&lab, rng);
        for _ in 1..IMPORTS {
            for _ in 0..rng.random_range(0..3) {
                if world.orders.is_empty() || rng.random_bool(0.7) {
                    world.hide(rng);
                } else {
                    world.orders.swap_remove(rng.random_range(0..world.orders.len()));
                }
            }
            world.journal += usize::from(rng.random_bool(0.4));
            world.import(&lab, rng);
        }
    }
}
