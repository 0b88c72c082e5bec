//! Downloads of one log that overlap, in any order of rows, while some of its events are hidden.

use super::{Lab, Value};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::{collections::BTreeMap, fs, process::Stdio, sync::mpsc, time::SystemTime};

const HEADER: &str = "Event time,User name,Event name,Event source,Event ID\n";
const IMPORT: &str = "-o json import --topic audit --journal journal";

fn id_of(event: &str) -> Option<u32> {
    serde_json::from_str::<Value>(event).unwrap()["Event ID"].as_str()?.parse().ok()
}

pub(super) fn counted(ids: impl IntoIterator<Item = u32>) -> BTreeMap<u32, usize> {
    let mut counts = BTreeMap::new();
    for id in ids {
        *counts.entry(id).or_default() += 1;
    }
    counts
}

impl Lab {
    pub(super) fn download(&self, name: &str, ids: impl IntoIterator<Item = u32>) {
        let row = |id| format!("2025-03-01T10:00:00.{id:06}Z,user-{},Get,s3,{id}\n", id % 4);
        self.write(name, &ids.into_iter().map(row).fold(HEADER.to_owned(), |all, row| all + &row));
    }

    /// Like a plan, it also hides the entries of the files.
    pub(super) fn hide(&self, is_hidden: impl Fn(u32) -> bool) {
        let mut intake = self.intake.lock().unwrap();
        intake.events.retain(|event| id_of(event).is_some_and(|id| !is_hidden(id)));
        if intake.search_warning.replace("hidden_entries").is_none() {
            intake.warning_since_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        }
    }

    pub(super) fn visible(&self) -> BTreeMap<u32, usize> {
        counted(self.intake.lock().unwrap().events.iter().filter_map(|event| id_of(event)))
    }

    /// Returns the summary of an import and its messages, or its refusal.
    pub(super) fn summary(&self, arguments: &str) -> Result<(Value, String), String> {
        let output = self.command(&format!("{IMPORT} {arguments}")).output().unwrap();
        let messages = String::from_utf8(output.stderr).unwrap();
        if !output.status.success() {
            return Err(messages);
        }
        Ok((serde_json::from_slice(&output.stdout).unwrap(), messages))
    }

    /// Kills an import at its first batch, of which two thirds are stored.
    pub(super) fn interrupt(&self, arguments: &str) {
        let (failing, arrivals) = mpsc::channel();
        self.intake.lock().unwrap().failing = Some(failing);
        let mut command = self.command(&format!("{IMPORT} --concurrency 1 {arguments}"));
        let mut import = command.stderr(Stdio::null()).spawn().unwrap();
        let _held = arrivals.recv().unwrap();
        import.kill().unwrap();
        import.wait().unwrap();
        self.intake.lock().unwrap().failing = None;
    }

    /// Two downloads, newest row first, that share the events 10 to 29.
    pub(super) fn with_downloads() -> Self {
        let lab = Self::new();
        lab.download("monday.csv", (0..30).rev());
        lab.download("tuesday.csv", (10..40).rev());
        lab
    }
}

#[test]
fn overlap_is_counted_in_one_run_and_refused_in_the_next() {
    let lab = Lab::with_downloads();
    let (summary, messages) = lab.summary("monday.csv tuesday.csv").unwrap();
    assert!(messages.contains("20 events of tuesday.csv") && messages.contains("--skip-stored"));
    assert_eq!(summary["repeatedEvents"], 20);
    assert_eq!(lab.visible(), counted((0..30).chain(10..40)));

    let lab = Lab::with_downloads();
    lab.summary("monday.csv").unwrap();
    assert!(lab.summary("tuesday.csv").unwrap_err().contains("20 of its events"));
}

#[test]
fn hidden_events_stay_out_until_they_are_accepted() {
    for (flags, search_error) in
        [("", None), (" --skip-stored", None), (" --accept repeats", None), ("", Some(403))]
    {
        let lab = Lab::with_downloads();
        lab.summary("monday.csv").unwrap();
        lab.hide(|_| true);
        lab.intake.lock().unwrap().search_error = search_error;
        let (summary, _) = lab.summary(&format!("tuesday.csv{flags}")).unwrap();
        assert_eq!(lab.visible(), counted(30..40), "{flags}");
        assert_eq!(summary["hiddenEvents"], 20);
        assert!(lab.intake.lock().unwrap().events.iter().all(|event| !event.contains("sha256")));
        for _ in 0..2 {
            lab.summary("tuesday.csv --accept hidden").unwrap();
            assert_eq!(lab.visible(), counted(10..40), "{flags}");
        }
    }
}

#[test]
fn journal_without_digests_warns_and_learns_them_from_its_files() {
    // The digests are absent, as with 0.6, or their last block is torn.
    for length in [0, 200] {
        let lab = Lab::with_downloads();
        lab.summary("monday.csv").unwrap();
        let path = lab.directory.path().join("journal.digests");
        fs::File::options().write(true).open(path).unwrap().set_len(length).unwrap();
        lab.hide(|id| id == 20);
        let refusal = lab.summary("tuesday.csv --skip-stored").unwrap_err();
        assert!(refusal.contains("no digests of 1") && refusal.contains("--accept hidden"));
        assert_eq!(lab.summary("monday.csv").unwrap().0["newEvents"], 0);
        lab.summary("tuesday.csv --skip-stored").unwrap();
        assert_eq!(lab.visible(), counted((0..20).chain(21..40)));
    }
}

#[test]
fn damaged_digests_stop_the_import() {
    let lab = Lab::with_downloads();
    lab.download("large.csv", 100..1_200);
    lab.summary("large.csv").unwrap();
    let path = lab.directory.path().join("journal.digests");
    let intact = fs::read(&path).unwrap();
    for at in [20, 500] {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        fs::write(&path, bytes).unwrap();
        assert!(lab.summary("monday.csv").unwrap_err().contains("journal.digests is damaged"));
    }
}

#[test]
fn next_download_supplies_what_a_killed_import_did_not_store() {
    let lab = Lab::with_downloads();
    lab.interrupt("monday.csv");
    lab.download("monday.csv", (0..40).rev());
    lab.summary("monday.csv --skip-stored").unwrap();
    assert_eq!(lab.visible(), counted(0..40));
}

#[test]
fn overlap_with_what_another_machine_has_imported_and_hidden_is_refused() {
    let lab = Lab::with_downloads();
    lab.download("sunday.csv", 100..110);
    lab.summary("sunday.csv").unwrap();
    lab.run("import --topic audit monday.csv").unwrap();
    lab.hide(|id| id == 20);
    assert!(lab.summary("tuesday.csv --skip-stored").unwrap_err().contains("--accept hidden"));
}

#[test]
fn preview_counts_the_events_without_a_time_in_every_file() {
    let lab = Lab::with_downloads();
    let rows = ["2020-05-13T10:00:00Z,ada,Get,s3,1\n", "\"5/13/20, 04:52:01 PM\",ada,Get,s3,2\n"];
    lab.write("old.csv", &format!("{HEADER}{}{}", rows[0].repeat(5), rows[1].repeat(2)));
    let (_, preview) = lab.summary("monday.csv old.csv").unwrap();
    assert!(preview.contains("Of 37 events, 2 have no event time"), "{preview}");
    assert!(preview.contains("Note: in old.csv"), "{preview}");
}

/// Some consecutive events of a log, in which every seventh has happened twice.
fn random_download(rng: &mut StdRng) -> Vec<u32> {
    let first = rng.random_range(0..30);
    let ids = first..first + rng.random_range(1..20);
    let mut ids: Vec<u32> = ids.flat_map(|id| vec![id; if id % 7 == 0 { 2 } else { 1 }]).collect();
    match rng.random_range(0..5) {
        0 => {}
        1 => ids.sort_by_key(|id| id % 4),
        2 => ids.shuffle(rng),
        _ => ids.reverse(),
    }
    ids
}

#[test]
fn downloads_lose_nothing_repeat_nothing_in_silence_and_keep_hidden_events_out_explored() {
    for seed in cretoai_test_support::seeds(5, 20) {
        let (rng, lab) = (&mut StdRng::seed_from_u64(seed), Lab::new());
        let (mut expected, mut hidden) = (counted([]), Vec::new());
        for day in 0..3 {
            let files = Vec::from_iter((0..rng.random_range(1..3)).map(|_| random_download(rng)));
            let names = Vec::from_iter((0..files.len()).map(|nth| format!("{day}-{nth}.csv")));
            names.iter().zip(&files).for_each(|(name, ids)| lab.download(name, ids.clone()));
            let mut flag = ["", "", " --skip-stored", " --accept repeats"][rng.random_range(0..4)];
            let result = lab.summary(&(names.join(" ") + flag));
            let (summary, messages) = result.unwrap_or_else(|refusal| {
                assert!(flag.is_empty() && refusal.contains("--skip-"), "{refusal}");
                assert_eq!(lab.visible(), expected);
                flag = " --skip-stored";
                lab.summary(&(names.join(" ") + flag)).unwrap()
            });
            let (mut repeats, mut left_out) = (0, 0);
            for (id, count) in files.into_iter().flat_map(counted) {
                if hidden.contains(&id) {
                    left_out += count;
                } else if !expected.contains_key(&id) || flag != " --skip-stored" {
                    let stored = expected.entry(id).or_default();
                    repeats += count.min(*stored);
                    *stored += count;
                }
            }
            assert_eq!(lab.visible(), expected, "{flag}: {messages}");
            assert_eq!([&summary["repeatedEvents"], &summary["hiddenEvents"]], [repeats, left_out]);
            assert_eq!(messages.contains("--skip-stored"), repeats > 0, "{messages}");
            if rng.random() {
                // One of the four users is hidden, or all of them.
                let user = rng.random_range(0..5);
                let is_hidden = |id: u32| id % 4 == user || user == 4;
                lab.hide(is_hidden);
                hidden.extend(expected.extract_if(.., |id, _| is_hidden(*id)).map(|(id, _)| id));
            }
        }
    }
}

#[test]
fn accepting_repeats_does_not_publish_what_another_journal_has_stored_and_hidden() {
    let lab = Lab::with_downloads();
    lab.summary("monday.csv").unwrap();
    lab.hide(|_| true);
    for name in ["journal", "journal.digests"] {
        fs::remove_file(lab.directory.path().join(name)).unwrap();
    }
    let refusal = lab.summary("monday.csv --accept repeats").unwrap_err();
    assert!(refusal.contains("--accept hidden"), "{refusal}");
    assert_eq!(lab.visible(), counted(0..0));
}

#[cfg(unix)]
#[test]
fn journal_and_its_digests_are_for_their_owner_alone() {
    let lab = Lab::with_downloads();
    lab.summary("monday.csv").unwrap();
    for name in ["journal", "journal.digests", "journal.lock"] {
        let metadata = fs::metadata(lab.directory.path().join(name)).unwrap();
        assert_eq!(cretoai_control::files::mode(&metadata) & 0o077, 0, "{name}");
    }
}
