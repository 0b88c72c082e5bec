//! Imports whose journal and ledger disagree: after a kill, a restore or an upgrade, beside another
//! machine, or without a search.

use super::{Lab, Value, downloads::counted};
use std::fs;

const DAY_MS: u64 = 86_400_000;

/// A topic with one hidden event that is in neither download, and that is so many days old.
fn with_unrelated_hidden_event(days: u64) -> Lab {
    let lab = Lab::with_downloads();
    lab.download("sunday.csv", [100]);
    lab.summary("sunday.csv").unwrap();
    lab.hide(|_| true);
    lab.intake.lock().unwrap().warning_since_ms -= days * DAY_MS;
    // The journal must be older than that event. The next import renews its digests.
    let journal = fs::read_to_string(lab.directory.path().join("journal")).unwrap();
    let source = journal.lines().find(|line| line.contains("began_ms")).unwrap();
    let source: Value = serde_json::from_str(source).unwrap();
    let began = format!("\"began_ms\":{}", source["source"][1]["began_ms"]);
    lab.write("journal", &journal.replace(&began, "\"began_ms\":1"));
    lab.summary("sunday.csv").unwrap();
    lab
}

#[test]
fn next_download_supplies_what_a_restore_has_lost() {
    for has_hidden in [false, true] {
        let lab = if has_hidden { with_unrelated_hidden_event(0) } else { Lab::with_downloads() };
        lab.download("monday.csv", 0..30);
        lab.summary("monday.csv").unwrap();
        lab.intake.lock().unwrap().events.truncate(20);
        lab.intake.lock().unwrap().is_restored = true;
        let result = lab.summary("tuesday.csv --skip-stored");
        if has_hidden {
            assert!(result.unwrap_err().contains("10 events are either hidden or missing"));
            lab.summary("tuesday.csv --skip-stored --accept hidden").unwrap();
        }
        assert_eq!(lab.visible(), counted(0..40));
    }
}

#[test]
fn older_hidden_entry_does_not_explain_what_a_killed_import_did_not_store() {
    for (arguments, expected) in [
        ("tuesday.csv --skip-stored", counted(0..40)),
        ("monday.csv tuesday.csv --accept repeats", counted((0..30).chain(0..40))),
    ] {
        let lab = with_unrelated_hidden_event(1);
        lab.interrupt("monday.csv");
        lab.download("tuesday.csv", (0..40).rev());
        lab.summary(arguments).unwrap();
        assert_eq!(lab.visible(), expected);
    }
}

#[test]
fn events_that_are_hidden_or_were_never_stored_stop_the_import() {
    let lab = Lab::with_downloads();
    lab.interrupt("monday.csv");
    lab.hide(|id| id == 28);
    assert!(lab.summary("tuesday.csv --skip-stored").unwrap_err().contains("monday.csv was"));
    lab.summary("monday.csv").unwrap();
    lab.summary("tuesday.csv --skip-stored").unwrap();
    assert_eq!(lab.visible(), counted((0..28).chain(29..40)));
}

#[test]
fn further_copy_of_a_hidden_event_stays_out_without_a_search() {
    let lab = with_unrelated_hidden_event(0);
    lab.intake.lock().unwrap().search_error = Some(403);
    lab.download("a.csv", [1, 100, 100]);
    lab.download("b.csv", [2, 100]);
    lab.summary("a.csv b.csv").unwrap();
    assert_eq!(lab.visible(), counted([1, 2]));
    // A line that recurs in a growing log is still stored.
    lab.download("b.csv", [2, 100, 100, 2]);
    lab.summary("b.csv").unwrap();
    assert_eq!(lab.visible(), counted([1, 2, 2]));
}

#[test]
fn wholly_hidden_import_of_another_machine_does_not_return_in_silence() {
    let lab = Lab::with_downloads();
    lab.download("sunday.csv", [100]);
    lab.summary("sunday.csv").unwrap();
    lab.run("import --topic audit monday.csv").unwrap();
    lab.hide(|id| id < 100);
    lab.intake.lock().unwrap().warning_since_ms += DAY_MS;
    assert!(lab.summary("monday.csv --skip-stored").unwrap_err().contains("--accept hidden"));
    lab.download("other.csv", [200]);
    assert!(lab.summary("other.csv").unwrap().1.contains("another machine"));
    assert_eq!(lab.visible(), counted([100, 200]));
}

#[test]
fn import_without_a_sha256_is_unknown_only_to_other_journals() {
    let lab = with_unrelated_hidden_event(0);
    for end in 101..104 {
        lab.download("a.csv", 99..end);
        assert!(!lab.summary("a.csv").unwrap().1.contains("does not know"));
    }
    fs::remove_file(lab.directory.path().join("journal")).unwrap();
    assert!(lab.summary("monday.csv --accept hidden").unwrap().1.contains("has 3 imports"));
}

#[test]
fn repeats_that_were_taken_for_hidden_are_stored_once_a_search_works() {
    let lab = with_unrelated_hidden_event(0);
    lab.summary("monday.csv").unwrap();
    lab.download("b.csv", [50, 100, 5]);
    lab.intake.lock().unwrap().search_error = Some(400);
    assert!(lab.summary("b.csv --accept repeats").unwrap_err().contains("only a search"));
    for (search_error, hidden) in [(Some(403), 2), (None, 1), (None, 1)] {
        lab.intake.lock().unwrap().search_error = search_error;
        assert_eq!(lab.summary("b.csv --accept repeats").unwrap().0["hiddenEvents"], hidden);
    }
    assert_eq!(lab.visible(), counted((0..30).chain([5, 50])));
}

#[test]
fn same_command_continues_an_import_of_overlapping_files() {
    let lab = Lab::with_downloads();
    lab.interrupt("monday.csv tuesday.csv");
    lab.summary("monday.csv tuesday.csv").unwrap();
    assert_eq!(lab.visible(), counted((0..30).chain(10..40)));
}

#[test]
fn overlap_with_pruned_events_is_imported() {
    let lab = Lab::with_downloads();
    lab.summary("monday.csv").unwrap();
    lab.take();
    lab.summary("tuesday.csv").unwrap();
    assert_eq!(lab.visible(), counted(10..40));
}

#[test]
fn journal_without_digests_learns_each_import_of_a_growing_log() {
    let lab = Lab::with_downloads();
    for end in [105, 110, 115] {
        lab.download("a.csv", 100..end);
        lab.summary("a.csv").unwrap();
    }
    fs::remove_file(lab.directory.path().join("journal.digests")).unwrap();
    lab.summary("a.csv").unwrap();
    let (_, messages) = lab.summary("monday.csv").unwrap();
    assert!(!messages.contains("warning"), "{messages}");
}

#[test]
fn preview_examines_the_new_lines_of_a_long_log() {
    let (lab, old) = (Lab::new(), "{\"actor\":\"ada\"}\n".repeat(10_001));
    lab.write("a.jsonl", &old);
    lab.summary("a.jsonl").unwrap();
    lab.write("a.jsonl", &(old + "{\"action\":\"login\"}\n"));
    let (summary, preview) = lab.summary("a.jsonl --accept repeats").unwrap();
    assert!(preview.contains(" 1 have no actor"), "{preview}");
    assert_eq!(summary["missingFields"]["actor"], 1);
}
