//! A last record without a line end waits only on evidence that its file is being written.

use super::{IMPORT, Lab};
use std::{
    fs::File,
    io::Write,
    thread,
    time::{Duration, SystemTime},
};

const YEAR: Duration = Duration::from_secs(365 * 86_400);
const MINUTE: Duration = Duration::from_secs(60);

impl Lab {
    /// Writes a file whose last write was some time ago.
    pub(super) fn write_aged(&self, name: &str, content: impl AsRef<[u8]>, age: Duration) {
        let mut file = File::create(self.directory.path().join(name)).unwrap();
        file.write_all(content.as_ref()).unwrap();
        file.set_modified(SystemTime::now() - age).unwrap();
    }

    /// Returns the number of events that an import stores, and whether a record waits.
    fn import(&self, flags: &str) -> (usize, bool) {
        let summary = self.run(&format!("-o json {IMPORT}{flags}")).unwrap();
        let summary: serde_json::Value = serde_json::from_str(&summary).unwrap();
        (self.take().0.len(), summary["waiting"] != serde_json::json!([]))
    }
}

#[test]
fn finished_file_is_imported_whole_without_a_flag() {
    for (name, flags, text) in [
        ("logs/a.log", "", "one\ntwo"),
        ("logs/a.log", " --format multiline", "one\ntwo\n three"),
        ("logs/a.csv", "", "n,word\r\n1,one\r\n2,two"),
        ("logs/a.csv", "", "n,word\n1,one\n2,\"two\""),
        ("logs/a.csv", "", "n,word\n1,one\n2,"),
        ("logs/a.csv", " --accept ragged-rows", "n,word\n1,one\n2"),
        ("logs/a.jsonl", "", "{\"n\":1}\n{\"n\":2}"),
    ] {
        let lab = Lab::new();
        lab.write_aged(name, text, YEAR);
        assert_eq!([lab.import(flags), lab.import(flags)], [(2, false), (0, false)], "{text}");
    }
    let lab = Lab::new();
    lab.write("logs/a.log", "written\njust now");
    assert_eq!(lab.import(""), (2, false));
}

#[test]
fn visibly_cut_record_waits() {
    for (name, content) in [
        ("logs/a.log", &b"one\nK\xc3"[..]),
        ("logs/a.csv", b"n,word\n1,one\n2,K\xc3"),
        ("logs/a.csv", b"n,word\n1,one\n2,\"tw"),
        ("logs/a.csv", b"n,word\n1,one\n2"),
        ("logs/a.jsonl", b"{\"n\":1}\n{\"n\":"),
        ("logs/a.log", b"[\n{\"n\":1}\n"),
    ] {
        let lab = Lab::new();
        lab.write_aged(name, content, YEAR);
        assert_eq!(lab.import(""), (1, true), "{}", content.escape_ascii());
    }
}

#[test]
fn array_continues_where_it_was_unclosed() {
    let lab = Lab::new();
    lab.write_aged("logs/a.log", "[{\"n\":1}", YEAR);
    assert!(lab.run(&format!("{IMPORT} --finished")).is_err());
    assert_eq!(lab.import(""), (1, true));
    lab.write_aged("logs/a.log", "[{\"n\":1},{\"n\":2}]", YEAR);
    assert_eq!(lab.import(""), (1, false));
}

#[test]
fn end_at_a_buffer_boundary_waits_only_while_the_file_is_recent() {
    for (flags, end) in [("", "x"), (" --format multiline", "\n")] {
        let text = format!("one\n{}{end}", "x".repeat(4_091));
        for (age, expected) in [(MINUTE, (1, true)), (YEAR, (2, false))] {
            let lab = Lab::new();
            lab.write_aged("logs/a.log", &text, age);
            assert_eq!(lab.import(flags), expected, "{flags} {age:?}");
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn record_waits_while_its_file_is_open_for_writing_but_not_for_reading() {
    let lab = Lab::new();
    lab.write_aged("logs/a.log", "one\ntw", YEAR);
    let path = lab.directory.path().join("logs/a.log");
    let (_reader, writer) = (File::open(&path), File::options().append(true).open(&path));
    assert_eq!(lab.import(""), (1, true));
    drop(writer);
    assert_eq!(lab.import(""), (1, false));
}

#[test]
fn record_waits_while_its_file_grows() {
    let lab = Lab::new();
    lab.write("logs/a.log", "one\nt");
    let path = lab.directory.path().join("logs/a.log");
    thread::scope(|scope| {
        let import = scope.spawn(|| lab.import(""));
        while !import.is_finished() {
            File::options().append(true).open(&path).unwrap().write_all(b"w").unwrap();
            thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(import.join().unwrap(), (1, true));
    });
}

#[test]
fn journal_completes_a_fragment_that_was_stored_without_evidence() {
    let lab = Lab::new();
    for (text, stored) in [("one\ntw", &["one", "tw"][..]), ("one\ntwo\nthree", &["three", "two"])]
    {
        lab.write_aged("logs/a.log", text, MINUTE);
        lab.run(IMPORT).unwrap();
        assert_eq!(lab.take().0, stored);
    }
}
