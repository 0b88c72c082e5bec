//! `cretoai search` against a server whose exports break off or are of no use.

use cretoai_entry::{EntryView, ExportFrame};
use cretoai_test_support::paths;
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

const ENTRIES: u32 = 9;

/// Returns the request line and the form of a request.
pub fn read_request(stream: &TcpStream) -> io::Result<String> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.map_or(0, |length| length.parse().unwrap());

    let mut request = head.first().cloned().unwrap_or_default();
    reader.take(length).read_to_string(&mut request)?;
    Ok(request)
}

/// Each page or frame has one entry, whose topic is `p` or `f`. Exports end after `cut` bytes.
fn respond(mut stream: TcpStream, export_head: &str, cut: usize) -> io::Result<()> {
    let request = read_request(&stream)?.replace("%2D", "-");
    let cursor = request.split_once("cursor=0-").map(|(_, rest)| rest[..1].parse::<u32>().unwrap());
    let first = cursor.map_or(0, |index| index + 1);
    let next = |index| (index + 1 < ENTRIES).then(|| format!("0-{index}"));
    if !request.starts_with("POST /v1/export") {
        let entries = [EntryView { index: first, topic: "p".into(), ..EntryView::default() }];
        let next = next(first);
        let page =
            json!({ "entries": entries, "next": next, "from": 0, "to": 0, "complete": true });
        return write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{page}");
    }
    let frame = |index| {
        let (mut frame, line) = (ExportFrame::default(), format!("\"0-{index}\",\"f\"\r\n"));
        (frame.bytes, frame.entries, frame.next) = (line.len(), 1, next(index));
        format!("{}\n{line}", json!(frame))
    };
    let body: String = (first..ENTRIES).map(frame).collect();
    write!(stream, "HTTP/1.1 {export_head}\r\nconnection: close\r\n\r\n{body:.cut$}")
}

/// Starts a server that responds to each request with `respond`, and returns its flag.
pub fn serve(respond: impl Fn(TcpStream) -> io::Result<()> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("--server=http://{}", listener.local_addr().unwrap());
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(respond(stream))));
    server
}

/// The standard output and error of a search, in their order. `page` is its first page.
fn search_after(page: Value, flags: &[&str]) -> String {
    let is_first = AtomicBool::new(true);
    let server = serve(move |mut stream| {
        if !is_first.swap(false, Ordering::Relaxed) {
            return respond(stream, &framed(), 1_000);
        }
        read_request(&stream)?;
        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{page}")
    });
    let home = tempfile::tempdir().unwrap();
    let output = File::create(home.path().join("output")).unwrap();
    let status = Command::new(paths::program("cretoai"))
        .args([&server, "search"])
        .args(flags)
        .arg("--home")
        .arg(home.path())
        .stdout(output.try_clone().unwrap())
        .stderr(output)
        .status();
    let text = fs::read_to_string(home.path().join("output")).unwrap();
    assert!(status.unwrap().success(), "{text}");
    text
}

/// Checks that a search prints each entry once, and returns their topics.
fn origins(export_head: String, cut: usize) -> String {
    let server = serve(move |stream| respond(stream, &export_head, cut));
    let home = tempfile::tempdir().unwrap();
    let output = Command::new(paths::program("cretoai"))
        .args([&server, "search", "--format=csv-exact", "--column=cursor", "--column=topic"])
        .arg("--home")
        .arg(home.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap().replace('"', "");
    let rows = text.strip_prefix("cursor,topic\r\n").unwrap().lines();
    let (cursors, topics): (Vec<_>, String) = rows.map(|row| row.split_once(',').unwrap()).unzip();
    assert_eq!(cursors, (0..ENTRIES).map(|index| format!("0-{index}")).collect::<Vec<_>>());
    topics
}

fn framed() -> String {
    format!("200 OK\r\ncontent-type: {}\r\nx-creto-complete: true", ExportFrame::MEDIA_TYPE)
}

#[test]
fn search_copies_an_export_and_resumes_wherever_that_breaks_off() {
    assert_eq!(origins(framed(), 1_000), "pffffffff");
    assert_eq!(origins(framed(), 100), "pfpfppfpp");
    (0..140).step_by(7).for_each(|cut| drop(origins(framed(), cut)));
}

#[test]
fn search_reads_pages_if_the_export_is_refused_unframed_or_has_a_warning() {
    for head in [
        "503 Service Unavailable".into(),
        framed().replace(ExportFrame::MEDIA_TYPE, "text/csv"),
        framed().replace("true", "false"),
        framed() + "\r\nx-creto-warning: older",
    ] {
        assert_eq!(origins(head, 1_000), "ppppppppp");
    }
}

#[test]
fn warning_of_an_empty_first_page_precedes_the_lines_of_the_export() {
    let page = json!({
        "entries": [], "next": "0-0", "from": 0, "to": 0, "complete": true, "warning": "beware",
    });
    let text = search_after(page, &["--format=csv-exact", "--column=cursor", "--column=topic"]);
    assert!(text.find("beware").unwrap() < text.find("\"0-1\",\"f\"").unwrap(), "{text}");
}

#[test]
fn incomplete_event_is_marked_in_every_form_of_output() {
    let entry = json!({
        "id": "a", "sequence": 1, "index": 0, "timeMs": 0, "topic": "t", "parts": 2, "size": 9,
        "incomplete": true,
    });
    let page = json!({ "entries": [entry], "from": 1, "to": 1, "complete": true });
    for (flags, mark) in [
        (&[][..], "(incomplete"),
        (&["--table"], "(incomplete)"),
        (&["--format=csv"], "\"(incomplete)\""),
        (&["--format=jsonl"], "\"incomplete\":true"),
    ] {
        let text = search_after(page.clone(), flags);
        assert!(text.contains(mark), "{flags:?}: {text}");
    }
}
