//! `cretoai import` against an intake that can lose part of a request.

mod downloads;
mod hiding;
// Only on Linux does an import see that a file is open for writing.
#[cfg(target_os = "linux")]
mod lives;
mod repeats;
mod tails;
mod uncertainty;

use cretoai_entry::{EntryView, sha256};
use cretoai_test_support::paths;
use serde_json::{Value, json};
use std::{
    collections::{BTreeSet, HashMap},
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::{Arc, Mutex, mpsc},
    thread,
};
use tempfile::TempDir;

#[derive(Default)]
struct Intake {
    events: Vec<String>,
    /// The positions that each key has stored. A second request with it counts as expired.
    keys: HashMap<String, BTreeSet<usize>>,
    /// While it is set, a request stores two of three events, reports here, and gets no response.
    failing: Option<mpsc::Sender<TcpStream>>,
    /// The status with which searches fail.
    search_error: Option<u16>,
    /// The code of a warning that searches get. An empty one is not sent, as by a server of 0.5.
    search_warning: Option<&'static str>,
    /// When the records that cause that warning were written, in Unix milliseconds.
    warning_since_ms: u64,
    /// Whether the chain was restored from the one that it was at first.
    is_restored: bool,
}

/// The response to a search by a digest, for the entries of files, or for any entry. Each event is
/// in a record of its own.
fn search(form: &str, intake: &Intake) -> String {
    if let Some(status) = intake.search_error {
        return format!("HTTP/1.1 {status} Error\r\nconnection: close\r\n\r\n");
    }
    let parameter =
        |name: &str| form.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let mut entries: Vec<_> = (1..)
        .zip(&intake.events)
        .map(|(sequence, event)| EntryView {
            sequence,
            data: Some(cretoai_control::api::encode_base64(event.as_bytes())),
            sha256: Some(sha256(event.as_bytes())),
            action: event.contains("creto.import").then(|| "creto.import".into()),
            ..EntryView::default()
        })
        .collect();
    if parameter("order") == Some("desc") {
        entries.reverse();
    }
    if let Some(cursor) = parameter("cursor").map(|cursor| cursor.replace("%2D", "-")) {
        let at = entries.iter().position(|entry| entry.cursor().to_string() == cursor).unwrap();
        entries.drain(..=at);
    }
    entries.retain(|entry| {
        parameter("sha256").is_none_or(|digest| entry.sha256.as_deref() == Some(digest))
            && (parameter("action").is_none() || entry.action.is_some())
    });
    entries.truncate(100);
    let until_ms = parameter("until").map_or(u64::MAX, |until| until.parse().unwrap());
    let since_ms = parameter("since").map_or(0, |since| since.parse().unwrap());
    let code =
        intake.search_warning.filter(|_| (since_ms..until_ms).contains(&intake.warning_since_ms));
    let page = json!({
        "entries": entries, "from": 1, "to": 1, "complete": true,
        "warning": code.map(|_| "any wording"),
        "warningCodes": Vec::from_iter(code.filter(|code| !code.is_empty())),
    });
    format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{page}")
}

fn respond(mut stream: TcpStream, intake: &Mutex<Intake>) -> io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let mut request = String::new();
    reader.read_line(&mut request)?;
    let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let pair = |line: String| line.split_once(": ").map(|(a, b)| (a.to_owned(), b.to_owned()));
    let headers: HashMap<_, _> = lines.filter_map(pair).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |size| size.parse().unwrap())];
    reader.read_exact(&mut body)?;
    if request.starts_with("POST /v1/entries") {
        let form = String::from_utf8_lossy(&body);
        return stream.write_all(search(&form, &intake.lock().unwrap()).as_bytes());
    }
    let events: Vec<&[u8]> = match headers.get("content-type").map(String::as_str) {
        Some("text/plain") => body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect(),
        _ => cretoai_entry::json::elements(&body).collect(),
    };
    let events: Vec<_> = events.into_iter().filter(|event| !event.is_empty()).collect();
    let intake = &mut *intake.lock().unwrap();
    let restored = if intake.is_restored { "cd".repeat(32) + " " } else { String::new() };
    let mut head = format!("200 OK\r\nx-creto-chain: {restored}{}", "ab".repeat(32));
    let is_batch = request.contains("/batch?");
    if intake.search_warning == Some("hidden_entries") {
        head += "\r\nx-creto-hidden: true";
    }
    if let Some(key) = headers.get("idempotency-key") {
        let key = &format!("{} {key}", if is_batch { "batch" } else { "plain" });
        let all = 0..events.len();
        if let Some(stored) = intake.keys.get(key) {
            let absent: Vec<_> =
                all.filter(|at| !stored.contains(at)).map(|at| at.to_string()).collect();
            if !absent.is_empty() {
                head = format!("410 Gone\r\nx-creto-absent: {}", absent.join(","));
            }
        } else {
            let stored: BTreeSet<_> =
                all.filter(|at| intake.failing.is_none() || at % 3 > 0).collect();
            intake
                .events
                .extend(stored.iter().map(|at| String::from_utf8_lossy(events[*at]).into()));
            intake.keys.insert(key.clone(), stored);
            if let Some(failing) = &intake.failing {
                return failing.send(stream).map_err(io::Error::other);
            }
        }
    }
    let result = json!({ "entries": events.len() });
    write!(stream, "HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{result}")
}

struct Lab {
    directory: TempDir,
    url: String,
    intake: Arc<Mutex<Intake>>,
}

impl Lab {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let lab = Self { directory: tempfile::tempdir().unwrap(), url, intake: Arc::default() };
        let intake = Arc::clone(&lab.intake);
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|one| drop(respond(one, &intake)))
        });
        fs::create_dir(lab.directory.path().join("logs")).unwrap();
        lab
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(paths::program("cretoai"));
        command.env_clear().env("CRETO_HOME", "home").env("CRETO_SERVER", &self.url);
        command.current_dir(&self.directory).args(arguments.split(' ')).stdin(Stdio::null());
        command
    }

    /// Standard output, or the message of a failure.
    fn run(&self, arguments: &str) -> Result<String, String> {
        let output = self.command(arguments).output().unwrap();
        let [out, error] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        if output.status.success() { Ok(out) } else { Err(error) }
    }

    /// Removes the stored events, which it sorts, and the entries of files.
    fn take(&self) -> (Vec<String>, Vec<Value>) {
        let all = std::mem::take(&mut self.intake.lock().unwrap().events).into_iter();
        let (files, mut events): (Vec<_>, Vec<_>) =
            all.partition(|one| cretoai_entry::is_file_entry(one.as_bytes()));
        events.sort();
        (events, files.iter().map(|entry| serde_json::from_str(entry).unwrap()).collect())
    }
}

const IMPORT: &str = "import logs --topic audit";

#[test]
fn killed_import_continues_without_a_gap_or_a_copy() {
    let lab = Lab::new();
    let mut lines: Vec<String> = (0..5_500).map(|number| format!("line {}", number / 2)).collect();
    let text = lines.join("\n") + "\n";
    lab.write("logs/a.log", &text);
    for requests in [1, 3, 4] {
        let (failing, arrivals) = mpsc::channel();
        lab.intake.lock().unwrap().failing = Some(failing);
        let mut import = lab.command(IMPORT).stdout(Stdio::null()).spawn().unwrap();
        let held: Vec<_> = arrivals.iter().take(requests).collect();
        assert!(lab.run(IMPORT).unwrap_err().contains("another import"));
        import.kill().unwrap();
        import.wait().unwrap();
        drop(held);
    }
    lab.intake.lock().unwrap().failing = None;
    lab.run(IMPORT).unwrap();
    let (events, files) = lab.take();
    lines.sort();
    assert!(events == lines, "{} events", events.len());
    let [entry] = &files[..] else { panic!("{files:?}") };
    let digest = sha256(text.as_bytes());
    assert_eq!(
        [&entry["file"], &entry["sha256"], &entry["events"]],
        [&json!("logs/a.log"), &json!(digest), &json!(5_500)]
    );
}

#[test]
fn second_run_takes_only_new_files_and_lines_also_after_a_rotation() {
    let lab = Lab::new();
    let import = || {
        lab.run(IMPORT).unwrap();
        let (events, files) = lab.take();
        (events.join(" "), files.len())
    };
    lab.write("logs/a.log", "a\nb\n");
    lab.write("logs/empty.log", "");
    assert_eq!(import(), ("a b".into(), 2));
    assert_eq!(import(), (String::new(), 0));
    lab.write("logs/a.log", "a\nb\nb\n");
    assert_eq!(import(), ("b".into(), 1));
    lab.write("logs/a.log.1", "a\nb\nb\nc\n");
    lab.write("logs/a.log", "d\n");
    assert_eq!(import(), ("c d".into(), 2));
    assert_eq!(import(), (String::new(), 0));
}

#[test]
fn array_of_wrappers_or_a_file_that_begins_like_another_loses_no_event() {
    let lab = Lab::new();
    let wrapper = r#"{"Records": [{"eventName": "a", "user": "ada"}, {"eventName": "b"}]}"#;
    lab.write("logs/all.json", &format!("[{wrapper}, {wrapper}]"));
    let error = lab.run("import logs/all.json --topic audit").unwrap_err();
    assert!(error.contains("wrap several events"), "{error}");

    lab.write("logs/monday.log", "backup ok\n");
    lab.run("import logs/monday.log --topic audit").unwrap();
    lab.take();
    lab.write("logs/tuesday.log", "backup ok\nrestore ok\n");
    let result = lab.run("import logs/tuesday.log --topic audit");
    assert_eq!(lab.take().0.len(), if result.is_ok() { 2 } else { 0 }, "{result:?}");
}

#[test]
fn preview_masks_a_secret_in_its_sample() {
    let lab = Lab::new();
    lab.write("logs/a.json", "{\"actor\": \"ada\", \"action\": \"/reset?token=hunter2\"}\n");
    let preview = lab.run(&format!("{IMPORT} --dry-run")).unwrap();
    assert!(preview.contains("/reset?token=***") && !preview.contains("hunter2"), "{preview}");
}

#[test]
fn preview_or_doubt_writes_nothing() {
    let lab = Lab::new();
    lab.write("logs/a.json", "[\n {\"actor\": \"ada\"},\n {\"actor\": \"bob\"}\n]");
    let preview = lab.run(&format!("{IMPORT} --dry-run")).unwrap();
    assert!(preview.contains("a JSON array; 2 events") && preview.contains(" ada "), "{preview}");
    lab.write("logs/z.json", "{\"actor\":\n");
    assert!(lab.run(IMPORT).unwrap_err().contains("logs/z.json: line 1"));
    lab.write("logs/z.json", "{\"actor\": \"ada\"}{\"actor\": \"bob\"}");
    assert!(lab.run(IMPORT).unwrap_err().contains("--skip-copies"));
    assert_eq!(lab.take().0.len(), 0);

    lab.run(&format!("{IMPORT} --skip-copies")).unwrap();
    assert_eq!(lab.take().0.len(), 2);
    lab.run(&format!("{IMPORT} --accept repeats")).unwrap();
    assert_eq!(lab.take().0.len(), 2);
    lab.write("logs/a.json", "{\"actor\": \"ada\"}{\"actor\": \"eve\"}");
    assert!(lab.run(IMPORT).unwrap_err().contains("has changed"));
    assert!(
        lab.run("import logs --topic audit --journal logs/z.json")
            .unwrap_err()
            .contains("no journal")
    );
    assert_eq!(lab.take().0.len(), 0);
}

#[test]
fn unterminated_record_waits_and_an_imported_fragment_blocks_nothing() {
    for (name, flags, start, rest) in [
        ("logs/a.log", "", "one\ntw", "o\nthree\n"),
        ("logs/a.csv", "", "n,word\n1,one\n2,tw", "o\n3,three\n"),
        ("logs/a.log", " --format multiline", "one\nx\n tw", "o\nthree\n"),
    ] {
        let lab = Lab::new();
        let import = |more: &str| {
            let more = if more.is_empty() { " --live" } else { more };
            let summary = lab.run(&format!("-o json {IMPORT}{flags}{more}")).unwrap();
            (lab.take().0.len(), summary.contains(name))
        };
        lab.write(name, start);
        assert_eq!(import(""), (1, true), "{start}");
        // This leaves the journal as 0.4 did.
        assert_eq!([import(" --finished"), import("")], [(1, false), (0, false)], "{start}");
        lab.write(name, &format!("{start}o"));
        assert_eq!(import(""), (0, true), "{start}");
        lab.write(name, &format!("{start}{rest}"));
        assert_eq!([import(""), import("")], [(2, false), (0, false)], "{start}");
    }
}

#[test]
fn file_that_was_cut_by_indentation_goes_on_so() {
    let (lab, record) = (Lab::new(), |second| format!("12:00:0{second} failed\nError\n at a\n"));
    lab.write("logs/a.log", &record(1));
    lab.run(&format!("{IMPORT} --record-start ^\\S")).unwrap();
    assert_eq!(lab.take().0.len(), 2);
    lab.write("logs/a.log", &(record(1) + &record(2)[..25]));
    lab.run(&format!("{IMPORT} --format multiline --live")).unwrap();
    lab.write("logs/a.log", &(record(1) + &record(2)));
    lab.run(&format!("{IMPORT} --format multiline")).unwrap();
    assert!(matches!(&lab.take().0[..], [first, _] if first.contains("12:00:02")));
}

#[test]
fn scattered_events_of_an_import_whose_journal_is_lost_are_a_doubt() {
    let lab = Lab::new();
    lab.intake.lock().unwrap().events = vec!["c".into()];
    lab.write("logs/a.log", "a\nb\nc\nd\n");
    assert!(lab.run(IMPORT).unwrap_err().contains("its event 3"));
    lab.run(&format!("{IMPORT} --skip-stored")).unwrap();
    assert_eq!(lab.take().0, ["a", "b", "c", "d"]);
}

#[test]
fn skip_stored_does_not_publish_hidden_entries_unasked() {
    let lab = Lab::new();
    lab.intake.lock().unwrap().search_warning = Some("hidden_entries");
    lab.write("logs/a.log", "a\n");
    assert!(lab.run(&format!("{IMPORT} --skip-stored")).unwrap_err().contains("would store again"));
    lab.run(&format!("{IMPORT} --skip-stored --accept repeats")).unwrap_err();
    lab.run(&format!("{IMPORT} --skip-stored --accept hidden")).unwrap();
    assert_eq!(lab.take().0, ["a"]);
}

#[test]
fn rename_and_a_token_that_cannot_read_are_reported() {
    let lab = Lab::new();
    lab.intake.lock().unwrap().search_error = Some(403);
    lab.write("logs/a.log", "a\n");
    assert!(lab.run(&format!("{IMPORT} --skip-stored")).unwrap_err().contains("may not read"));
    let output = lab.command(IMPORT).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("may be stored twice"));
    assert_eq!(lab.take().0, ["a"]);
    let logs = lab.directory.path().join("logs");
    fs::rename(logs.join("a.log"), logs.join("b.log")).unwrap();
    assert!(lab.run(IMPORT).unwrap().contains("a.log under a new name"));
}

#[test]
fn fields_shows_what_an_own_profile_derives() {
    let lab = Lab::new();
    lab.write("shop.yaml", "name: shop\npatterns: '^(?P<who>\\w+) paid'\nactor: who\n");
    lab.write("sample.log", "ada paid\n");
    let shown = lab.run("-o json fields sample.log --profile shop.yaml").unwrap();
    let shown: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!([&shown["profile"], &shown["actor"]], ["shop", "ada"]);
    lab.write("shop.yaml", "name: shop\nacter: who\n");
    assert!(lab.run("fields sample.log --profile shop.yaml").unwrap_err().contains("acter"));
}

#[test]
fn exports_that_overlap_in_one_run_are_stored_once() {
    for stored in [vec![], vec!["c".to_owned()]] {
        let lab = Lab::new();
        lab.intake.lock().unwrap().events = stored;
        lab.write("logs/a.log", "a\nb\nc\nc\n");
        lab.write("logs/b.log", "b\nc\nd\n");
        lab.write("logs/c.log", "c\nc\nc\nd\ne\n");
        lab.run(&format!("{IMPORT} --skip-stored")).unwrap();
        assert_eq!(lab.take().0, ["a", "b", "c", "c", "c", "d", "e"]);
    }
}

#[test]
fn overlap_with_a_pending_batch_is_stored_once() {
    let (lab, (failing, arrivals)) = (Lab::new(), mpsc::channel());
    lab.intake.lock().unwrap().failing = Some(failing);
    lab.write("logs/a.log", "a\nb\nc\nd\n");
    let mut import = lab.command(IMPORT).stdout(Stdio::null()).spawn().unwrap();
    let _held = arrivals.recv().unwrap();
    import.kill().unwrap();
    import.wait().unwrap();
    lab.intake.lock().unwrap().failing = None;
    lab.write("logs/b.log", "c\nd\ne\n");
    lab.run(&format!("{IMPORT} --skip-stored")).unwrap();
    assert_eq!(lab.take().0, ["a", "b", "c", "d", "e"]);
}

#[test]
fn server_that_cannot_search_stops_the_import_with_advice() {
    let lab = Lab::new();
    lab.intake.lock().unwrap().search_error = Some(503);
    lab.write("logs/a.log", "a\n");
    assert!(lab.run(IMPORT).unwrap_err().contains("--accept repeats"));
    lab.run(&format!("{IMPORT} --accept repeats")).unwrap();
    assert_eq!(lab.take().0, ["a"]);
}

#[test]
fn truncated_document_of_one_line_is_refused() {
    let lab = Lab::new();
    lab.write("logs/a.json", r#"{"rows":[{"a":1},{"a""#);
    assert!(lab.run(IMPORT).unwrap_err().contains("ends within a value"));
}

#[test]
fn batch_in_a_journal_keeps_the_route_on_which_it_began() {
    for began_on_plain_route in [true, false] {
        let (lab, command) = (Lab::new(), format!("{IMPORT} --journal journal"));
        lab.write("logs/a.log", "one\nthree\ntwo\n");
        let (failing, arrivals) = mpsc::channel();
        lab.intake.lock().unwrap().failing = Some(failing);
        let mut import = lab.command(&command);
        let journal = import.get_current_dir().unwrap().join("journal");
        let mut import = import.stdout(Stdio::null()).spawn().unwrap();
        let held = arrivals.recv().unwrap();
        import.kill().unwrap();
        import.wait().unwrap();
        drop(held);

        let mut intake = lab.intake.lock().unwrap();
        intake.failing = None;
        let (name, stored) = intake.keys.drain().next().unwrap();
        let key = name.strip_prefix("batch ").unwrap();
        if began_on_plain_route {
            let key = u128::from_str_radix(key, 16).unwrap().to_string();
            let text = std::fs::read_to_string(&journal).unwrap();
            std::fs::write(&journal, text.replace(&key, "1")).unwrap();
            intake.keys.insert(format!("plain {:032x}", 1), stored);
        } else {
            intake.keys.insert(name, stored);
        }
        drop(intake);

        lab.run(&command).unwrap();
        assert_eq!(lab.take().0, ["one", "three", "two"]);
    }
}
