//! What queries mean, and what is refused.

use crate::ledger::Ledger;
use cretoai_entry::{Cursor, EntryDetails, ExecutedPayload, Metadata};
use cretoai_search::{
    Builder, EventFilter, Fields, Goal, Mapping, Query, QueryClock, Scan, ScanPager, Scanner,
    Search, Syntax, Table, TableFormat,
};
use cretoai_types::{Hash, Payload};
use cretoai_verify::time::{parse_at, parse_in};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::sync::Arc;

pub const NOON_MS: u64 = 1_709_294_400_000;
pub const JSON: &str = "application/json";

fn parse(text: &str) -> Result<Query, usize> {
    Query::parse(text, NOON_MS, parse_at).map_err(|error| {
        assert!(!error.message.is_empty() && error.position <= text.chars().count(), "{text}");
        error.position
    })
}

pub fn payload(content_type: &str, event: &[u8]) -> Payload {
    let subject = Some("prod/secrets".into());
    let metadata = Metadata { content_type: content_type.into(), subject, ..Metadata::default() };
    let data = metadata.inline(event).unwrap();
    Payload { key: [0; 16], valid_until_ms: 0, topic: "audit".parse().ok(), data }
}

fn executed(payload: &Payload) -> ExecutedPayload<'_> {
    let at = Cursor { sequence: 1, index: 0 };
    ExecutedPayload { chain_id: Hash::ZERO, at, time_ms: NOON_MS, payload }
}

pub fn matches(query: Query, related: bool, payload: &Payload) -> bool {
    let query = Some(Arc::new(query));
    passes(EventFilter { query, related, ..EventFilter::default() }, payload)
}

/// Scans one indexed event.
pub fn passes(event: EventFilter, payload: &Payload) -> bool {
    let mut builder = Builder::new(1, [1; 32]);
    let mut record = builder.record();
    record.add(executed(payload).view().unwrap());
    builder.push(1, Some(Hash::ZERO), record);
    let search = Search { from: 1, to: 1, limit: 1, event, ..Search::default() };
    let scan = Scan { search, goal: Goal::Entries, budget: 1 };
    let scanner = Scanner::new(&scan);
    let (plan, mut pager) =
        (scanner.plan(&builder, &(1..=1), true).unwrap(), ScanPager::new(&scanner));
    for task in &plan.tasks {
        let results = scanner.run::<()>(&plan, task, &(1..=1), &|_, _, each| {
            each(executed(payload).into());
            Ok(())
        });
        for record in results {
            assert_eq!(pager.add(record, |_| Ok::<_, ()>(None)), None);
        }
    }
    !pager.finish().entries.is_empty()
}

fn assert_matches(content_type: &str, event: &[u8], matching: &[&str], others: &[&str]) {
    let payload = payload(content_type, event);
    for text in matching.iter().chain(others) {
        assert_eq!(
            matches(parse(text).unwrap(), false, &payload),
            matching.contains(text),
            "{text}"
        );
    }
}

#[test]
fn operators_fields_and_comparisons() {
    let event = r#"{"actor":"system:admin","action":"get","outcome":"success","code":403,"ok":false,
        "took":"1.5","tags":["a b","c"],"address":"10.0.3.4","none":null,"o":{"x y":-5},
        "message":"Disk is\nfull","time":"2024-03-01T11:00:00Z"}"#;
    let matching = [
        "*",
        "*:*",
        "actor:system:admin",
        "actor:system*",
        "actor: \"system:admin\"",
        "NOT outcome:failure",
        "action:get AND result:success",
        "action:put OR action:get",
        "action:(put OR get)",
        "action:get OR action:put AND absent",
        "NOT absent AND get",
        "!absent && get",
        "absent || get",
        "code:403",
        "code:>=403",
        "code:[400 TO *]",
        "code:{402 TO 403]",
        "took:<2",
        "ok:false",
        "tags:c",
        "tags:\"a b\"",
        "tags.1:c",
        "o:*",
        "o.x\\ y:-5",
        "o.x\\ y:<-4.5",
        "address:10.0.3.4",
        "message:FULL",
        "message:\"disk is\"",
        "\"disk i\"*",
        "contains:isk",
        "_exists_:code",
        "eventTime:>now-2h",
        "eventTime:[2024-03-01 TO 2024-03-02}",
        "time:<\"2024-03-01 12:30 +01:00\"",
        "recordTime:>=2024-03-01T12:00:00Z",
        "subject:prod/*",
        "topic:aud*",
        "NOT to",
        "get and not absent",
        "absent or not absent",
        "not outcome:failure not (absent) not \"absent\" not absent > 5",
    ];
    let others = [
        "NOT outcome:success",
        "-get",
        "actor:system",
        "actor:SYSTEM*",
        "action:get action:put",
        "(action:get OR action:put) AND absent",
        "NOT (absent OR get)",
        "action:(-get)",
        "code:>403",
        "code:[400 TO 403}",
        "code:40",
        "tags:a",
        "none:*",
        "sise:*",
        "nfull",
        "dis",
        "isk",
        "message:get",
        "eventTime:>now-1h",
        "recordTime:<2024-03-01T12:00:00Z",
        "10.0.3.44",
        "0.3.4.5",
    ];
    assert_matches(JSON, event.as_bytes(), &matching, &others);
}

#[test]
fn numbers_compare_exactly_and_strings_as_text() {
    let event =
        br#"{"a":4.03e2,"b":9007199254740993.0,"c":"7.0","d":0.10000000000000000001,"e":-0}"#;
    let matching =
        ["a:403", "b:9007199254740993", "b>9007199254740992.5", "c:7.0", "d > 0.1", "e:0"];
    assert_matches(JSON, event, &matching, &["a:4", "b:9007199254740992", "c:7", "d:0.1", "e<0"]);
    assert_matches(JSON, br#"{"event":"{\"a\":\n 1e3}"}"#, &["a:1000"], &["a:1"]);
}

#[test]
fn word_matches_no_name_of_a_member() {
    let event = br#"{"granted" : true,"a\"b":"c\\","d":"e\": f"}"#;
    let matching = ["true", "c", "e", "contains:granted", r#""\"d\":\"e""#];
    assert_matches(JSON, event, &matching, &["granted", "b", "d"]);
}

#[test]
fn numeric_limit_of_a_timestamp_gets_advice() {
    for text in ["@timestamp>=1772323200000", "@timestamp>=2026", "/time:[2025 TO 2026]"] {
        assert_eq!(parse(text).unwrap().advice()[0].code, "numeric_time_limit", "{text}");
    }
    for text in ["@timestamp>=2026-03-01", "response_time>2026"] {
        assert_eq!(parse(text).unwrap().advice(), [], "{text}");
    }
}

#[test]
fn escapes_of_kql_keep_their_meaning_and_get_advice() {
    for text in [r"v:a\tb", r#"v:"a\tb""#, r"name:caf\u00e9", r"a\\\nb"] {
        assert_eq!(parse(text).unwrap().advice()[0].code, "kql_differs", "{text}");
    }
    assert_eq!(parse(r"v:caf\u00e9 w:1").unwrap().advice()[0].code, "escape_not_decoded");
    for text in [r#"v:"C:\\temp""#, r#"v:"C:\users\é""#, r"a\u123é"] {
        assert_eq!(parse(text).unwrap().advice(), [], "{text}");
    }
    assert_matches(JSON, br#"{"v":"C:\\temp","w":"a\tb"}"#, &[r#"v:"C:\temp""#], &[r#"w:"a\tb""#]);
}

#[test]
fn only_forms_that_lucene_reads_differently_get_their_advice() {
    let parse = |text| Query::parse_as(text, Some(Syntax::Lucene), NOON_MS, parse_at).unwrap();
    for text in ["t:[2024-03-01 TO 2024-03-31]", "t > 2024-03-31", "a:(1 2)", "a:b c a:d", "::/0"] {
        assert_eq!(parse(text).advice().len(), 1, "{text}");
    }
    assert!(parse("t<=2024-03-31").advice()[0].message.ends_with(" t:<2024-04-01"));
    for text in ["a b", "a:1 and a:2", "a>1 a<5", "a:1 -a:2", "message:(a b)", "t<2024-03-31"] {
        assert_eq!(parse(text).advice(), [], "{text}");
    }
}

#[test]
fn date_math_rounds_down_or_up_by_the_operator() {
    let matching = ["t:>=now-1d/d", "t:<=now-1d/d", "t:[now-1d/d TO now-1d/d]", "t:<now/M"];
    let others =
        ["t:>now-1d/d", "t:<now-1d/d", "t:<now/w", "t:>now+1h", r#"t>"2024-01-30||+1M/d""#];
    assert_matches(JSON, br#"{"t":"2024-02-29T23:59:59.999Z"}"#, &matching, &others);
}

#[test]
fn words_are_found_in_any_encoding() {
    let text = "\x1b[1mFai\x1b[0mled for ΟΔΟΣ in C:\\new, 東京都 \u{212a}elvin";
    let matching = ["failed", "\"failed for\"", "οδος", "new", "\"c:\\new\"", "京都", "kelvin"];
    assert_matches("text/plain", text.as_bytes(), &matching, &["1mfai", "led", "ew"]);
    assert_matches("text/plain", b"K\xf6ln", &["KÖLN", "contains:öl"], &["ln"]);
    assert_matches("text/plain", br#"[10:01] login by "CORP\nadia""#, &["nadia"], &["adia"]);
    let wrapped = br#"{"event":"{\"message\":\"one\\ntwo\"}"}"#;
    assert_matches(JSON, wrapped, &["two", "message:two"], &["ntwo"]);
    let nested = br#"{"event":"{\"id\":\"\\u0061bc\"}"}"#;
    assert_matches(JSON, nested, &["id:abc"], &["id:u0061bc"]);
    // A record whose attribute `n` is the integer 1234, and whose body has the length "A".
    let nest =
        |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    let attribute = nest(6, &[nest(1, b"n"), nest(2, &[0x18, 0xd2, 0x09])].concat());
    let body = nest(5, &nest(1, format!("{:65}", "first").as_bytes()));
    let request = nest(1, &nest(2, &nest(2, &[attribute, body].concat())));
    assert_matches("application/x-protobuf", &request, &["first", "n:1234", "1234"], &["afirst"]);
}

#[test]
fn related_widens_subjects_and_deletions() {
    let event = br#"{"auditID":"1","verb":"deletecollection",
        "objectRef":{"namespace":"prod","resource":"secrets"}}"#;
    for text in ["subject:prod/secrets/db", "subject:prod/secrets/d* action:delete"] {
        let found = [false, true]
            .map(|related| matches(parse(text).unwrap(), related, &payload(JSON, event)));
        assert_eq!(found, [false, true], "{text}");
    }
}

#[test]
fn filter_by_prefix_also_matches_the_object_that_an_event_names() {
    let event =
        br#"{"auditID":"1","objectRef":{"namespace":"dev","resource":"pods","name":"web"}}"#;
    for (prefix, expected) in [("prod/", true), ("dev/pods/w", true), ("dev/secrets", false)] {
        let filter = EventFilter { subject_prefix: Some(prefix.into()), ..EventFilter::default() };
        assert_eq!(passes(filter, &payload(JSON, event)), expected, "{prefix}");
    }
}

#[test]
fn what_is_not_understood_is_refused_at_its_position() {
    // The mistake is at the caret.
    for marked in [
        "a AND^",
        "^AND a",
        "a OR ^OR b",
        "NOT^",
        "file ^not found",
        "^Not Found",
        "message:(file ^not found)",
        "a:^or",
        "\"a\" ^: b",
        "^(a b",
        "a^) b",
        "(^)",
        "ä ^\"b",
        "a:^",
        "a^=b",
        "a^!=b",
        "a > ^5*5",
        "^>5",
        "^*a",
        "^a*b",
        "a^?",
        "a^~2",
        "\"a b\"^~2",
        "^a*:b",
        "a:^/b.*/",
        "^'a b'",
        "^“a”",
        "a^||b",
        "f^(x)",
        "^--a",
        "a:[1 ^5]",
        "a:[1 TO 5^",
        "a:^[5 TO 1]",
        "a:^[1 TO 2024-01-01]",
        "a:>^b",
        "eventTime:^2024-01",
        "eventTime:>^2024",
        "result:^ok",
        "since:^1h",
        "^+a OR b",
        "a:(b OR ^c:d)",
        "a: ^b:c",
        "a:(^-5 OR 7)",
        "took:>^5s",
        "^\"\"",
        "a^\\",
        "^]",
    ] {
        let position = marked.chars().position(|one| one == '^').unwrap();
        assert_eq!(parse(&marked.replace('^', "")).err(), Some(position), "{marked}");
    }
}

#[test]
fn length_depth_and_terms_are_limited() {
    let nested = |depth| format!("{}a{}", "(".repeat(depth), ")".repeat(depth));
    let terms = |count| vec!["a"; count].join(" or ");
    let symbols = |count| vec![format!("\"{}\"", ".".repeat(1_000)); count].join(" or ");
    for syntax in [None, Some(Syntax::Kql)] {
        let refusal = |text: String| Query::parse_as(&text, syntax, 0, parse_at).err();
        let refused = ["a".repeat(2_049), nested(33), terms(1_025), symbols(10)].map(refusal);
        assert_eq!(refused.map(|error| error.unwrap().position), [0, 32, 5_120, 9_345]);
        let accepted = ["a".repeat(2_048), nested(32), terms(1_024), symbols(9)].map(refusal);
        assert_eq!(accepted, [const { None }; 4]);
    }
}

#[test]
fn any_text_is_refused_or_evaluated_without_a_panic() {
    const PIECES: &str = "a,ä,東,1,.,AND,OR,NOT,TO, , , ,\u{a0},:,:,(,),[,],{,},\",\\,*,-,+,!,>,<,=,/,&&,\
        ||,eventTime:,contains:,_exists_:,message:,2024-01-01,now-,1e400";
    let (pieces, mut rng) = (Vec::from_iter(PIECES.split(',')), StdRng::seed_from_u64(1));
    let (event, mut accepted) = (payload(JSON, r#"{"a":[1,"ä 東"]}"#.as_bytes()), 0);
    for _ in 0..30_000 {
        let text: String =
            (0..rng.random_range(1..9)).map(|_| *pieces.choose(&mut rng).unwrap()).collect();
        if let Ok(query) = parse(&text) {
            let negated = parse(&format!("NOT ({text})")).unwrap();
            assert_ne!(matches(query, false, &event), matches(negated, false, &event), "{text}");
            accepted += 1;
        }
    }
    assert!(accepted > 1_000, "{accepted}");
}

#[test]
fn tables_have_the_chosen_columns_and_no_formula() {
    let event =
        payload(JSON, br#"{"actor":"=cmd()","n":[1,"b"],"id":900000000000000123,"o":{"a":1}}"#);
    let mut entry = executed(&event).view().unwrap();
    let details: EntryDetails = Fields::of(&entry, Mapping::default()).assign_to(&mut entry);
    let text = |format| {
        let table = Table::new(
            format,
            &["actor", "n", "/id", "o", "o.a", "absent", "cursor"].map(String::from),
        );
        let mut out = table.header();
        table.write(&mut out, &entry, &details);
        String::from_utf8(out).unwrap()
    };
    let json = r#"{"actor":"=cmd()","n":[1,"b"],"/id":900000000000000123,"o":{"a":1},"o.a":1,"absent":null,"cursor":"1-0"}"#;
    assert_eq!(text(TableFormat::JsonLines).trim_end(), json);
    let row = r#""'=cmd()","[1,""b""]","'900000000000000123","{""a"":1}","1","","'1-0""#;
    let head = "\u{feff}\"actor\",\"n\",\"/id\",\"o\",\"o.a\",\"absent\",\"cursor\"";
    assert_eq!(text(TableFormat::Csv), format!("{head}\r\n{row}\r\n"));
    assert!(text(TableFormat::CsvExact).contains("\n\"=cmd()\","));
}

#[test]
fn column_has_the_whole_of_a_long_message() {
    let message = "long ".repeat(200) + "end";
    let event = payload(JSON, format!(r#"{{"message":"{message}"}}"#).as_bytes());
    let (mut entry, mut out) = (executed(&event).view().unwrap(), Vec::new());
    let details = Fields::of(&entry, Mapping::default()).assign_to(&mut entry);
    Table::new(TableFormat::CsvExact, &["message".into()]).write(&mut out, &entry, &details);
    assert_eq!(String::from_utf8(out).unwrap(), format!("\"{message}\"\r\n"));
}

#[test]
fn dates_of_a_query_follow_its_zone() {
    let zone = || jiff::tz::TimeZoneDatabase::bundled().get("America/Los_Angeles").unwrap();
    // 9 March has 23 hours there.
    let times = ["09T07:59:59", "09T08:00:00", "10T06:59:59", "10T07:00:00"];
    let ledger = Ledger::new(times.map(|time| format!(r#"{{"time":"2025-03-{time}Z"}}"#)));
    for (syntax, text) in [
        (Syntax::Lucene, "eventTime:2025-03-09"),
        (Syntax::Lucene, "eventTime:[2025-03-09 TO 2025-03-10}"),
        (Syntax::Lucene, "eventTime:[2025-03-09T08:00:00Z TO 2025-03-10T07:00:00Z}"),
        (Syntax::Kql, "creto.eventTime > 2025-03-08 and creto.eventTime <= 2025-03-09"),
        (Syntax::Kql, "creto.eventTime: now-1d/d"),
    ] {
        let now_ms = parse_at("2025-03-10T20:00Z", 0).unwrap();
        let clock = QueryClock::new(now_ms, parse_in).in_zone("America/Los_Angeles", zone());
        let mut search = ledger.search();
        search.event.query =
            Some(Query::parse_with_clock(text, Some(syntax), clock).unwrap().into());
        assert!(search.parameters().contains(&("dateZone", "America/Los_Angeles".into())));
        assert_eq!(ledger.scanned(search), [1, 2], "{text}");
    }
}
