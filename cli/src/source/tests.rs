#![allow(clippy::unwrap_used)]

use super::*;
use clap::Parser;
use flate2::{Compression, write::GzEncoder};
use std::io::Write;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    flags: Flags,
    #[arg(long, value_enum)]
    accept: Vec<Doubt>,
}

/// The events of a file. `arguments` are its name and the flags.
fn events(arguments: &str, content: impl AsRef<[u8]>) -> Result<Vec<String>> {
    read(arguments, content, Tail::Complete).map(|(events, _)| events)
}

fn read(arguments: &str, content: impl AsRef<[u8]>, tail: Tail) -> Result<(Vec<String>, Ending)> {
    let Command { flags, accept } = Command::parse_from(arguments.split(' '));
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join(arguments.split(' ').next().unwrap()), &content)?;
    let (settings, mut found) = (Settings::new(&flags, None, &accept)?, Vec::new());
    let mut input = list(&[directory.path().into()], &[])?.remove(0);
    input.reading.tail = tail;
    let ending = Reader::open(&input, &settings)?.read(&mut |event| {
        found.push(String::from_utf8_lossy(event).into_owned());
        Ok(())
    })?;
    assert_eq!(ending.sha256, Some(cretoai_entry::sha256(content.as_ref())));
    Ok((found, ending))
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn zstd(text: &str) -> Vec<u8> {
    let mut frame = vec![0; zstd_safe::compress_bound(text.len())];
    let size = zstd_safe::compress(frame.as_mut_slice(), text.as_bytes(), 1).unwrap();
    frame[..size].to_vec()
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn json_events_keep_their_bytes_in_any_container() {
    let event = "{\"eventSource\":\"s3\",\n \"eventName\":\"Köln ]},\",\"size\":1.50}";
    let file = format!(r#"{{"Records":[{event}]}}"#);
    for content in [
        format!("{event}\r\n{event}").into_bytes(),
        format!("[\n  {event},\n  {event}\n]\n").into(),
        format!("\u{feff}[{event}]\u{feff}[]{event}").into(),
        format!(r#"{file}{{"Records":[]}}{{"n":1,"Records":[{event}],"next":{{}}}}"#).into(),
        [gzip(&file), gzip(&file)].concat(),
        [zstd(&file), zstd(&file)].concat(),
        utf16(&file.repeat(2)),
    ] {
        assert_eq!(events("log", &content).unwrap(), [event; 2], "{}", content.escape_ascii());
    }
}

#[test]
fn wrapper_is_streamed_across_windows() {
    let event = |number| format!(r#"{{"eventSource":"s3","eventName":"a","n":-{number}.5e+1}}"#);
    let all: Vec<String> = (0..30_000).map(event).collect();
    assert!(events("log", format!(r#"{{"Records":[{}]}}"#, all.join(","))).unwrap() == all);
}

#[test]
fn event_with_a_list_is_no_wrapper() {
    for event in [
        r#"{"actor":"a","items":[{"time":1709294400},{"time":1709294400}]}"#,
        r#"{"id":1,"items":[]}"#,
        r#"{"id":1,"changes":[{"field":"title"},{"field":"phone"}]}"#,
    ] {
        assert_eq!(events("log", event).unwrap(), [event]);
    }
}

#[test]
fn csv_as_spreadsheets_save_it_gives_the_events_of_a_clean_file() {
    let expected = [
        r#"{"time":"2024-03-01T12:00:00Z","user":"Jörg","note":"a, \"b\";\nc"}"#,
        r#"{"time":"2024-03-01T12:00:01Z","user":"ada","note":""}"#,
    ];
    let with = |separator: &str, end: &str| {
        "time|user|note$2024-03-01T12:00:00Z|Jörg|\"a, \"\"b\"\";\nc\"$2024-03-01T12:00:01Z|ada|$"
            .replace('|', separator)
            .replace('$', end)
    };
    for content in [
        with(",", "\n").into_bytes(),
        format!("\u{feff}{}", with(";", "\r\n")).into(),
        with(", ", "\r").into(),
        with(",", ",,\n,,,,\n\n").into(),
        utf16(&with("\t", "\r\n")),
        format!("sep=;\n{}", with(";", "\n")).into(),
        format!("Audit, March;;\nExported:;ada;\n;;\n{}", with(";", "\n")).into(),
        format!("Audit\n\n{}time,user,note\n", with(",", "\n")).into(),
    ] {
        assert_eq!(events("a.csv", &content).unwrap(), expected, "{}", content.escape_ascii());
    }
}

#[test]
fn csvlog_gets_the_columns_of_its_profile() {
    let row = "2024-03-01 12:00:00.000 UTC,ada,pay,7,,s,1,,,,0,LOG,00000,\
        \"AUDIT: SESSION,1,1,WRITE,DELETE,,,\"\"delete\nfrom t\"\",<none>\",,,,,,,,,psql\n";
    let found = events("postgresql.csv", row.repeat(2)).unwrap();
    let settings = Settings::new(&Flags::default(), None, &[]).unwrap();
    let fields = settings.fields(found[1].as_bytes());
    assert_eq!([fields.actor.unwrap(), fields.action.unwrap()], ["ada", "DELETE"]);
    assert_eq!(found.len(), 2);
}

#[test]
fn download_of_a_console_needs_no_flag() {
    let settings = Settings::new(&Flags::default(), None, &[]).unwrap();
    let viewer = "\u{feff}Keywords,Date and Time,Source,Event ID,Task Category\r\n\
        Audit Success,3/1/2024 1:00:00 PM,Security-Auditing,4647,Logoff,\"User initiated logoff:\r\n\
        \r\nSubject:\r\n\tSecurity ID:\t\tPAY\\ada\r\n\tAccount Name:\t\tada\"\r\n";
    let entra = "Date (UTC),Request ID,Username,Incoming token type,Status,Incoming token type\n\
        2024-03-01T12:00:00Z,r1,ada,None,Success,SAML\n";
    let sentinel = "\"TimeGenerated [UTC]\",UserName\n\"01/03/2024, 12:00:00.000\",ada\n";
    let cloudtrail = "Event time,User name,Event name,Source IP address\n\
        \"2024-03-01, 01:00:00 PM\",ada,GetObject,192.0.2.1\n";
    for (content, has_time) in
        [(viewer, false), (entra, true), (sentinel, false), (cloudtrail, true)]
    {
        // Concatenated downloads repeat their header.
        let found = events("a.csv", content.repeat(2)).unwrap();
        assert_eq!(found.len(), 2, "{content}");
        let fields = settings.fields(found[0].as_bytes());
        assert_eq!(fields.actor.as_deref(), Some("ada"), "{content}");
        assert_eq!((fields.time_ms.is_some(), fields.unread_time.is_some()), (has_time, !has_time));
    }
    let repeated =
        r#""Incoming token type":"None","Status":"Success","Incoming token type (2)":"SAML""#;
    assert!(events("a.csv", entra).unwrap()[0].contains(repeated));
    let ragged = viewer.replace("ada\"", "ada\",x");
    assert!(events("a.csv", ragged).is_err(), "only the message may lack a name");
}

#[test]
fn text_has_an_event_in_each_line() {
    for content in
        ["[info] a, b\n\n[info] a, b\n", "[info] a, b\r\n[info] a, b", "[info] a, b\r[info] a, b"]
    {
        assert_eq!(events("log", content).unwrap(), ["[info] a, b"; 2], "{content:?}");
    }
    let joined = events("log --format multiline", "a\n\tb\nc").unwrap();
    assert_eq!(joined, [r#"{"message":"a\n\tb"}"#, r#"{"message":"c"}"#]);
}

#[test]
fn stack_trace_belongs_to_the_line_with_the_timestamp() {
    let trace = "failed\nTraceback:\n  File a\n\nOSError: due 2024-03-01\nCaused by: b\n\tat c\n";
    for start in [
        "2024-03-01 12:00:00,1",
        "[12:00:00]",
        "Mar  1 12:00:00",
        "ERROR [2024-03-01]",
        "E0301 12:00:00.1",
        "01-Mar-2024 12:00:00",
    ] {
        let found = events("log --format multiline", format!("{start} {trace}").repeat(2));
        assert_eq!(found.unwrap().len(), 2, "{start}");
    }
    assert_eq!(events("log --record-start ^failed", trace.repeat(3)).unwrap().len(), 3);
    assert!(events("log --record-start ^absent", trace).is_err());
}

#[test]
fn doubt_names_the_flag_that_resolves_it() {
    let cases: [(&str, &[u8], &str, usize); 12] = [
        ("log", br#"{"hits":{"hits":[{"user":1},{"user":2}]}}"#, "--events /hits/hits", 2),
        ("log", br#"{"lines":[{"user":1},{"user":2}]}"#, "--accept whole-documents", 1),
        ("log", b"{\"a\":1}\n{\"a\":\nend\n", "--format lines", 3),
        ("log", b"[[1],[2]]", "--format lines", 1),
        ("log", b"ERROR x\n\tat y\n", "--format multiline", 1),
        ("log", b"K\xf6ln\n", "--encoding windows-1252", 1),
        ("log", b"user,action\nada,login\n", "--format csv", 1),
        ("a.csv", b"user,action\nada,login,x\nada,login\n", "--accept ragged-rows", 2),
        ("a.csv", b"user,action,n\nada,login,1\nTotal,,1\n", "--accept ragged-rows", 2),
        ("a.csv", b"time,user\n1/3/2024 12:00,ada\n", "--accept unread-times", 1),
        ("a.csv", b"1,ada\n2,bob\n", "--columns n,user", 2),
        ("a.csv", b"By,ada\nn,user\n1,bob\n", "--skip-lines 1", 1),
    ];
    for (name, content, flag, count) in cases {
        let error = format!("{:#}", events(name, content).unwrap_err());
        assert!(error.contains(flag.split(' ').next().unwrap()), "{flag}: {error}");
        assert_eq!(events(&format!("{name} {flag}"), content).unwrap().len(), count, "{flag}");
    }
}

#[test]
fn damaged_file_is_refused() {
    let text = "line\n".repeat(100);
    let [gzip, zstd] = [gzip(&text), zstd(&text)];
    for (name, content) in [
        ("log", &gzip[..gzip.len() - 3]),
        ("log", &zstd[..zstd.len() - 3]),
        ("log", b"PK\x03\x04"),
        ("log", b"a\0b"),
        ("log", br#"[{"a":1},"#),
        ("log", br#"{"Records":[{"eventSource":"s","eventName":"a"}],"more":[{}]}"#),
        ("a.csv", b"user,note\nada,x\nbob,\"open\nada,y\n"),
        ("a.csv", b"user,user\na,b\n"),
    ] {
        assert!(events(name, content).is_err(), "{}", content.escape_ascii());
    }
}

#[test]
fn members_that_the_flag_for_events_discards_are_named_before_and_afterwards() {
    let content =
        r#"{"site":"a","data":{"n":1,"list":[{"user":"ada"},{"user":"bob"}],"z":1},"to":2}"#;
    let error = events("log", content).unwrap_err().to_string();
    assert!(error.contains(r#"discard the members "site", "to", "n", "z""#), "{error}");
    let (_, ending) = read("log --events /data/list", content, Tail::Complete).unwrap();
    assert!(ending.discarded.iter().eq(["n", "site", "to", "z"]));

    let line =
        format!(r#"{{"id":"{}","timestamp":1772323200000,"message":"started"}}"#, "7".repeat(56));
    let batch = format!(r#"{{"logGroup":"shop","logEvents":[{line},{line}]}}"#);
    let error = events("log", &batch).unwrap_err().to_string();
    assert!(error.contains(r#"discard the members "logGroup""#), "{error}");
    assert_eq!(events("log --accept whole-documents", &batch).unwrap(), [batch]);
}

#[test]
fn list_that_may_hold_unread_events_is_named() {
    for (content, expected) in [
        (r#"{"entries":[{"who":"ada"},{"who":"bob"}]}"#, Some("/entries")),
        (r#"{"user":"ada","changes":[{"field":"title"},{"field":"phone"}]}"#, None),
    ] {
        let (found, ending) = read("log", content, Tail::Complete).unwrap();
        assert_eq!((found.len(), ending.unsplit_list.as_deref()), (1, expected));
    }
}

fn windows_event(data: &str) -> String {
    let system = "<System><EventID>4625</EventID></System>";
    let namespace = "http://schemas.microsoft.com/win/2004/08/events/event";
    format!("<Event xmlns='{namespace}'>{system}<Data>{data}</Data></Event>")
}

#[test]
fn xml_of_windows_gives_its_events_in_any_layout_and_encoding() {
    let all = ["Köln", "a\r\n\tb", &"x".repeat(200_000)].map(windows_event);
    let declared = |name| format!("<?xml version='1.0' encoding='{name}'?>\r\n{}", all.concat());
    for content in [
        all.concat().into_bytes(),
        all.join("\r\n").into(),
        format!("\u{feff}<Events>\n {}\n</Events><Events/>", all.join("\n ")).into(),
        declared("utf-16").into(),
        utf16(&declared("utf-16")),
        utf16(&all.concat())[2..].to_vec(),
        declared("windows-1252").chars().map(|letter| letter as u8).collect(),
        gzip(&all.concat()),
    ] {
        assert!(events("log", &content).unwrap() == all, "{}", content[..60].escape_ascii());
    }
    assert!(events("log", "<?xml version='1.0'?><Events></Events>").unwrap().is_empty());
    assert!(events("log", "<?xml version='1.0'?><Events><Event>a</Event></Events>").is_err());
}

#[test]
fn unfinished_file_is_read_up_to_its_last_whole_event_wherever_it_ends() {
    let (json, xml) =
        ("{\"eventSource\":\"s\",\n \"eventName\":\"ö\",\"n\":-1.5}", windows_event("ö"));
    for (event, start, separator, end) in [
        (json, "[\n", ",\n", "\n]"),
        (json, "{\"Records\":[", ",", "]}"),
        (&xml, "<Events>", "\r\n", "</Events>"),
    ] {
        let first_end = start.len() + event.len();
        let text = format!("{start}{event}{separator}{event}{end}");
        for size in first_end..text.len() {
            let content = &text.as_bytes()[..size];
            let (found, ending) = read("log", content, Tail::WaitsIfCut).unwrap();
            let whole = if size < text.len() - end.len() { 1 } else { 2 };
            assert_eq!((found, ending.has_tail), (vec![event.to_owned(); whole], true), "{size}");
            assert!(events("log", content).is_err(), "{size}");
        }
        assert!(!read("log", &text, Tail::WaitsIfCut).unwrap().1.has_tail);
        assert!(read("log", gzip(&text[..first_end]), Tail::WaitsIfCut).is_err());
    }
    assert!(read("log", "[\n", Tail::WaitsIfCut).unwrap().1.has_tail);
    for damaged in [r#"[{"a":1},]"#, r#"[{"a":1} {"a":2}"#, "{\"a\":1}\n{\"a\":\n{\"a\":2}\n"] {
        assert!(read("log", damaged, Tail::WaitsIfCut).is_err(), "{damaged}");
    }
}

#[test]
fn xml_is_detected_behind_a_banner() {
    let event = windows_event("a\n  b");
    let found = events("log.xml", format!("exporter 1.0\n\n{event}\n\n{event}\n")).unwrap();
    assert_eq!(found, ["exporter 1.0", &event, &event]);
}

#[test]
fn xml_that_would_be_read_again_for_each_line_is_refused() {
    let text = format!("{}--></Event>", "<Event><!--\n".repeat(5_000));
    let refusal = events("log --format xml", text).unwrap_err().to_string();
    assert!(refusal.contains("open a comment"), "{refusal}");
}

#[test]
fn csv_header_may_be_longer_than_the_head_but_has_stated_limits() {
    let table = |columns: usize, name: &str| {
        let names: Vec<_> = (0..columns).map(|column| format!("{name}{column}")).collect();
        format!("{}\n{}\n", names.join(","), vec!["1"; columns].join(","))
    };
    let found = events("wide.csv", table(3_000, &"name".repeat(25))).unwrap();
    assert!(found.len() == 1 && found[0].ends_with(r#"name2999":"1"}"#));

    let refusal = events("wide.csv", table(65_537, "c")).unwrap_err().to_string();
    assert!(refusal.contains("65,536 columns"), "{refusal}");
}

#[test]
fn advised_pointer_is_quoted_for_a_shell() {
    let list = r#"[{"user":"ada"},{"user":"bob"}]"#;
    let refusal = events("a.json", format!(r#"{{"$(id) x":{list}}}"#)).unwrap_err().to_string();
    assert!(refusal.contains("--events '/$(id) x' "), "{refusal}");
}
