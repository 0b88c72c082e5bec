//! What counts as evidence of a repeated import, and what does not.

use super::{IMPORT, Lab};
use std::{ops::Range, time::SystemTime};

fn lines(name: &str, numbers: Range<u32>) -> String {
    numbers.map(|number| format!("{name} {number}\n")).collect()
}

fn timed(seconds: impl Iterator<Item = u32>) -> String {
    seconds.map(|second| format!("{{\"time\":\"2025-03-01T10:00:{second:02}Z\"}}\n")).collect()
}

fn dated(seconds: Range<u32>) -> String {
    seconds.map(|second| format!("2025-03-01T10:00:{second:02}Z paid\n")).collect()
}

/// Imports two files in turn, and returns the refusal of the second. Without a refusal, the topic
/// must have every line of both.
fn refusal(first: &str, second: &str, flags: &str) -> Option<String> {
    let lab = Lab::new();
    lab.write("logs/a.log", first);
    lab.run("import logs/a.log --topic audit").unwrap();
    lab.write("logs/b.log", second);
    let refusal = lab.run(&format!("import logs/b.log --topic audit{flags}")).err();
    let stored = if refusal.is_some() { first.to_owned() } else { format!("{first}{second}") };
    let mut stored: Vec<_> = stored.lines().collect();
    stored.sort_unstable();
    assert_eq!(lab.take().0, stored);
    refusal
}

#[test]
fn shared_headers_and_recurring_lines_are_no_repeat() {
    let w3c = "#Version: 1.0\n#Fields: date time\n";
    let (zeek, banner, job) = (lines("#set", 0..8), lines("banner", 0..20), lines("step", 0..9));
    let nightly = lines("03:00:00 step", 0..9);
    let (monday, tuesday) = (lines("monday", 0..70), lines("tuesday", 0..70));
    for (first, second) in [
        (format!("{w3c}{monday}"), format!("{w3c}{tuesday}")),
        (format!("{zeek}a\n"), format!("{zeek}b\nc\n")),
        (zeek.clone(), format!("{zeek}b\n")),
        (zeek.clone(), zeek.clone()),
        (format!("{banner}{monday}"), format!("{banner}{tuesday}")),
        (lines("banner", 0..4) + &dated(0..3), lines("banner", 0..4) + &dated(3..6)),
        (timed(0..10), timed(9..12)),
        (format!("a\n{nightly}b\n"), format!("c\n{nightly}d\n")),
        (format!("{monday}{job}"), format!("{tuesday}{job}")),
        (format!("a\n{job}b\n"), format!("c\n{job}d\n")),
        (format!("{monday}healthy\n"), format!("healthy\n{tuesday}")),
        ("healthy\n".repeat(5) + "a\n", "b\n".to_owned() + &"healthy\n".repeat(5)),
    ] {
        for flags in ["", " --journal another"] {
            assert_eq!(refusal(&first, &second, flags), None, "{second}{flags}");
        }
    }
}

#[test]
fn new_log_at_the_same_path_may_have_the_same_header() {
    let lab = Lab::new();
    for day in ["monday", "tuesday"] {
        lab.write("logs/a.log", &format!("#Version: 1.0\n#Fields: a\n{}", lines(day, 0..9)));
        lab.run(IMPORT).unwrap();
    }
    assert_eq!(lab.take().0.len(), 22);
}

#[test]
fn new_log_at_the_same_path_may_have_the_same_banner_but_not_the_same_events() {
    let lab = Lab::new();
    for seconds in [0..20, 20..40] {
        lab.write("logs/a.log", &format!("Starting app v1\n{}", dated(seconds)));
        lab.run(IMPORT).unwrap();
    }
    // Only the event after the banner has been replaced.
    lab.write("logs/a.log", &format!("Starting app v1\n{}{}", dated(50..51), dated(21..40)));
    assert!(lab.run(IMPORT).unwrap_err().contains("--skip-stored"));
    assert_eq!(lab.take().0.len(), 42);
}

#[test]
fn lines_that_a_shipper_repeats_are_no_unfinished_import() {
    for shipped in ["healthy\n".repeat(100), lines("shipped", 0..9) + "healthy\n"] {
        let lab = Lab::new();
        lab.intake.lock().unwrap().events = shipped.lines().map(str::to_owned).collect();
        lab.write("logs/a.log", &("a\n".to_owned() + &"healthy\n".repeat(99)));
        lab.run(IMPORT).unwrap();
        assert_eq!(lab.take().0.len(), shipped.lines().count() + 100);
    }
}

#[test]
fn long_shared_start_is_a_repeat_although_the_files_then_differ() {
    let (first, second) = (lines("a", 0..900), lines("a", 0..300) + &lines("b", 0..600));
    assert!(refusal(&first, &second, "").is_some());
}

#[test]
fn short_snapshot_beside_its_grown_original_is_a_repeat() {
    let snapshot = lines("#set", 0..8) + "a\n";
    for names in [["logs/a.log", "logs/b.log"], ["logs/b.log", "logs/a.log"]] {
        let lab = Lab::new();
        lab.write(names[0], &snapshot);
        lab.write(names[1], &format!("{snapshot}b\n"));
        assert!(lab.run(IMPORT).is_err() && lab.take().0.is_empty());
    }
}

#[test]
fn own_fragment_and_a_line_that_recurs_after_an_import_are_no_repeat() {
    let lab = Lab::new();
    lab.write("logs/a.log", "healthy\ntw");
    lab.run(&format!("{IMPORT} --finished")).unwrap();
    lab.intake.lock().unwrap().events.push("healthy".into());
    lab.write("logs/b.log", "x\nhealthy\ny\n");
    lab.write("logs/a.log", "healthy\ntwo\nhealthy\n");
    lab.run(IMPORT).unwrap();
    assert_eq!(lab.take().0.len(), 8);
}

#[test]
fn overlap_that_a_hidden_event_interrupts_is_not_published_again() {
    let lab = Lab::new();
    lab.write("logs/a.log", &lines("a", 0..200));
    lab.run(IMPORT).unwrap();
    let mut intake = lab.intake.lock().unwrap();
    intake.events.retain(|event| event != "a 190");
    intake.warning_since_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    intake.search_warning = Some("hidden_entries");
    drop(intake);
    lab.write("logs/b.log", &lines("a", 150..400));
    assert!(lab.run(IMPORT).unwrap_err().contains("49 of its events"));
    lab.run(&format!("{IMPORT} --skip-stored")).unwrap();
    let events = lab.take().0;
    assert!(events.len() == 399 && !events.contains(&"a 190".into()));
}

#[test]
fn copy_prefix_and_overlap_are_repeats_without_the_journal() {
    let header = "#Version: 1.0\n";
    for (first, second) in [
        (lines("a", 0..1), lines("a", 0..1)),
        (lines("a", 0..1), lines("a", 0..9)),
        (format!("{header}a\n"), format!("{header}a\nb\n")),
        (lines("a", 0..20), lines("a", 17..40)),
        (lines("a", 17..40), lines("a", 0..20)),
        (lines("a", 0..400), lines("a", 150..160)),
        (timed(0..20), timed((17..40).rev())),
        (timed(0..10), timed(8..12)),
        (dated(8..12), dated(0..10)),
    ] {
        let refusal = refusal(&first, &second, " --journal another");
        assert!(refusal.is_some_and(|text| text.contains("--skip-stored")), "{second}");
    }
}

#[test]
fn hidden_entries_stop_an_import_unless_its_journal_is_older_than_they_are() {
    for code in ["hidden_entries", "orders_unreadable"] {
        let lab = Lab::new();
        lab.write("logs/a.log", "password\n");
        lab.run(IMPORT).unwrap();
        lab.take();
        let mut intake = lab.intake.lock().unwrap();
        intake.warning_since_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        intake.search_warning = Some(code);
        drop(intake);

        lab.write("logs/b.log", "next day\n");
        lab.run(IMPORT).unwrap();
        assert_eq!(lab.take().0, ["next day"]);

        // An accepted file does not make a new journal vouch for the hidden one.
        let without_journal = format!("{IMPORT} --journal new");
        assert!(lab.run(&without_journal).unwrap_err().contains("--accept hidden"));
        lab.run("import logs/b.log --topic audit --journal new --accept hidden").unwrap();
        assert!(lab.run(&without_journal).unwrap_err().contains("--accept hidden"));
        assert_eq!(lab.take().0, ["next day"]);
    }
}

#[test]
fn token_that_cannot_read_needs_a_journal_once_the_topic_has_hidden_entries() {
    let lab = Lab::new();
    lab.intake.lock().unwrap().search_error = Some(403);
    lab.write("logs/a.log", "password\n");
    lab.run(IMPORT).unwrap();
    lab.take();
    lab.intake.lock().unwrap().search_warning = Some("hidden_entries");
    let without_journal = format!("{IMPORT} --journal new");
    assert!(lab.run(&without_journal).unwrap_err().contains("--accept hidden"));
    lab.write("logs/b.log", "next day\n");
    lab.run(IMPORT).unwrap();
    assert_eq!(lab.take().0, ["next day"]);
    lab.run(&format!("{without_journal} --accept hidden")).unwrap();
    assert_eq!(lab.take().0, ["next day", "password"]);
}

#[test]
fn other_warnings_do_not_stop_an_import() {
    let lab = Lab::new();
    lab.intake.lock().unwrap().search_warning = Some("other_release");
    lab.write("logs/a.log", "a\n");
    lab.run(&format!("{IMPORT} --skip-stored")).unwrap();
    assert_eq!(lab.take().0, ["a"]);
}
