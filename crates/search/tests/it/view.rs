//! An event gives the same answers in every wrapper and encoding.

use crate::{
    ledger::{Ledger, Stored, quoted},
    profiles::samples,
};
use cretoai_entry::{EntryDetails, EntryView};
use cretoai_intake::profile::shipped_profiles;
use cretoai_search::{
    Cancellation, Fields, Goal, Grouping, Mapping, Pager, Query, Scan, Summary, Syntax, Table,
    TableFormat, column_values,
};
use cretoai_verify::time::parse_at;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the event in a wrapper.
const SLOT: &str = "SLOT";

/// A wrapper with a slot at each path that a shipped profile unwraps.
fn json_wrappers() -> Vec<String> {
    let marks = |name: &str| match name {
        "generic" => Some(json!({})),
        "ecs" => Some(json!({ "ecs": { "version": "8" } })),
        "journald" => Some(json!({ "_BOOT_ID": "b" })),
        "sentinel" => Some(json!({ "TimeGenerated [Local Time]": "x" })),
        "azure-activity" => Some(json!({ "OperationNameValue": "x", "category": "kube-audit" })),
        // These read text, and are among the wrappers below.
        "syslog" | "cloudwatch" => None,
        other => panic!("add a wrapper for the profile {other}"),
    };
    let body = json!({ "body": { "stringValue": SLOT } });
    let mut all = vec![
        json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [body] }] }] }),
        json!({ "event": { "line": SLOT } }),
        json!({ "specversion": "1.0", "data": SLOT }),
    ];
    for profile in shipped_profiles().iter().filter(|profile| !profile.unwrap.is_empty()) {
        let paths = profile.unwrap.iter().flat_map(|alternative| &alternative.paths);
        for path in paths.filter(|path| path.name != "$body") {
            let Some(mut wrapper) = marks(&profile.name) else { continue };
            *path.steps[0].iter().fold(&mut wrapper, |value, step| &mut value[step]) = SLOT.into();
            all.push(wrapper);
        }
    }
    all.iter().map(Value::to_string).collect()
}

/// An event in each wrapper, with that wrapper. A JSON event is both a string and an object there.
fn wrapped(event: &str) -> Vec<(String, String)> {
    let (slot, is_json) = (json!(SLOT).to_string(), event.starts_with('{'));
    let mut all = Vec::new();
    for wrapper in json_wrappers() {
        all.push((wrapper.replace(&slot, &json!(event).to_string()), wrapper.clone()));
        if is_json && !wrapper.contains("stringValue") {
            all.push((wrapper.replace(&slot, event), wrapper));
        }
    }
    let bytes = json!({ "_BOOT_ID": "b", "MESSAGE": format!("{event}\r").into_bytes() });
    all.push((bytes.to_string(), json!({ "_BOOT_ID": "b", "MESSAGE": SLOT }).to_string()));
    let lines =
        ["2024-03-01T12:00:00Z stdout F ", "<14>1 - web - - - - ", "2024-03-01T12:00:00.0Z "];
    for header in &lines[..if is_json { 3 } else { 2 }] {
        all.push((format!("{header}{event}"), format!("{header}{{}}")));
    }
    all
}

/// The members of an entry, as the explorer gets them.
fn members(entry: &EntryView) -> BTreeMap<String, Vec<String>> {
    let (names, event) = (["*".into()], entry.event());
    column_values(entry, event.as_deref(), &names, Mapping::default(), &Cancellation::default())
}

fn cell(entry: &EntryView, column: &str) -> String {
    let mut line = Vec::new();
    Table::new(TableFormat::JsonLines, &[column.into()]).write(
        &mut line,
        entry,
        &EntryDetails::default(),
    );
    String::from_utf8(line).unwrap()
}

/// Whether a wrapper has a member at a path, above it or below it. It then decides that path.
fn decides(wrapper: &BTreeSet<String>, path: &str) -> bool {
    let top = |path: &str| path.trim_start_matches('/').split('.').next().map(String::from);
    wrapper.iter().any(|own| top(own) == top(path))
}

fn term(path: &str, value: &str) -> String {
    let escape = |own: char| {
        if own.is_alphanumeric() || "/._".contains(own) { own.into() } else { format!("\\{own}") }
    };
    format!("{}:{}", path.chars().map(escape).collect::<String>(), quoted(value))
}

/// Checks some wrappers of each sample, and so each wrapper with many samples.
fn assert_wrappers_change_nothing(seed: u64, wrappers_per_sample: usize) {
    let (rng, mut compared) = (&mut StdRng::seed_from_u64(seed), 0);
    let mut wrong = Vec::new();
    for (event, _) in samples() {
        let bare = Ledger::new([event]);
        let entry = bare.entries().next().unwrap();
        let (own, fields) =
            (Vec::from_iter(members(&entry)), Fields::of(&entry, Mapping::default()));
        for (text, wrapper) in wrapped(event).sample(rng, wrappers_per_sample) {
            let ledger = Ledger::new([text]);
            let inner = ledger.entries().next().unwrap();
            let empty = Ledger::new([wrapper]).entries().next().unwrap();
            let mut outer: BTreeSet<String> = members(&empty).into_keys().collect();
            // These groups of Keycloak and pgAudit take in the header of a line.
            outer.extend(
                ["logged", "prefix"]
                    .map(String::from)
                    .into_iter()
                    .filter(|_| !wrapper.starts_with('{')),
            );
            let listed = members(&inner);
            let mut check = |holds: bool, what: &str| {
                wrong.extend((!holds).then(|| format!("{what} in {text}")));
            };

            // The common names of a wrapper and of its event are one set, and an access log leaves
            // the fields to a wrapper that has any.
            let is_known =
                !matches!(fields.profile.as_deref(), Some("generic" | "logfmt" | "access-log"));
            if is_known && fields.action.is_some() {
                let deed =
                    |own: Fields| (own.actor_ids, own.action, own.result, own.target, own.address);
                check(
                    deed(Fields::of(&inner, Mapping::default())) == deed(fields.clone()),
                    "fields",
                );
            }
            let visible: Vec<_> = own.iter().filter(|(path, _)| !decides(&outer, path)).collect();
            for (path, values) in &visible {
                check(listed.get(path) == Some(values), path);
            }
            for (path, values) in visible.sample(rng, 2) {
                let query = term(path, &values[0]);
                check(ledger.matches(&query) == [0], &query);
                check(ledger.values(path) == bare.values(path), &format!("count by {path}"));
                check(cell(&inner, path) == cell(&entry, path), &format!("column {path}"));
                compared += 1;
            }
            // A plan selects by words and substrings.
            for (_, values) in own.sample(rng, 2).filter(|(_, own)| !own[0].is_empty()) {
                for query in [quoted(&values[0]), format!("contains:{}", quoted(&values[0]))] {
                    if bare.matches(&query) == [0] {
                        check(ledger.matches(&query) == [0], &query);
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(compared > 200 * wrappers_per_sample, "{compared}");
}

#[test]
fn samples_give_the_same_answers_in_some_wrappers() {
    assert_wrappers_change_nothing(1, 3);
}

#[test]
fn samples_give_the_same_answers_in_every_wrapper() {
    assert_wrappers_change_nothing(2, 70);
}

#[test]
fn each_named_query_fires_in_every_wrapper() {
    let file = include_str!("../../../../config/samples/queries/queries.toml");
    let queries: Vec<&str> = file.split("\"\"\"").skip(1).step_by(2).collect();
    assert_eq!(queries.len(), file.matches("[[query]]").count());
    let events: Vec<&str> = samples().into_iter().map(|(event, _)| event).collect();
    let all = Ledger::new(&events);
    for query in BTreeSet::from_iter(queries).into_iter().map(|text| text.replace("\\\\", "\\")) {
        let firing = all.matches(&query);
        assert!(!firing.is_empty(), "no sample fires {query}");
        for event in firing.into_iter().map(|at| events[at as usize]) {
            let texts: Vec<String> = wrapped(event).into_iter().map(|(text, _)| text).collect();
            let found = Ledger::new(&texts).matches(&query);
            let silent = (0..).zip(&texts).filter(|(at, _)| !found.contains(at));
            assert_eq!(Vec::from_iter(silent), [], "{query}");
        }
    }
}

fn hex(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02X}")).collect()
}

/// Events of each source that encodes text, with the secret `tiger"lily9` in its encoding.
fn encoded_secrets() -> Vec<String> {
    let (command, audit) = ("login -p tiger\"lily9", "msg=audit(1709294400.000:7):");
    let secret = json!({ "data": { "password": "dGlnZXIibGlseTk=" } });
    let xml = "<Event><EventID>4688</EventID><Keywords>0</Keywords><TimeCreated SystemTime='0'/>";
    vec![
        format!("type=PROCTITLE {audit} proctitle={}", hex(&command.replace(' ', "\0"))),
        format!("type=USER_CMD {audit} pid=1 auid=7 msg='cmd={} res=success'", hex(command)),
        format!("type=EXECVE {audit} argc=300 {} a299={}", "a1=\"x\" ".repeat(299), hex(command)),
        format!("type=EXECVE {audit} a1_len=9 a1[0]={}", hex(command)),
        format!("PROCTITLE proctitle={}", hex(command)),
        json!({ "_BOOT_ID": "b", "MESSAGE": format!("\x1b[1m{command}").into_bytes() }).to_string(),
        json!({ "_BOOT_ID": "b", "_CMDLINE": ["ls", command.as_bytes()] }).to_string(),
        json!({ "objectRef": { "resource": "secrets" }, "requestObject": secret }).to_string(),
        json!({ "specversion": "1.0", "data_base64": "dGlnZXIibGlseTk=" }).to_string(),
        r#"::1 - - [01/Mar/2024:12:00:00 +0000] "GET /?p=tiger\x22lily9 HTTP/1.1" 200 1"#.into(),
        r#"level=info msg="retry\ntiger\"lily9""#.into(),
        r#"type="LOGIN", realmId="r", username="tiger\"lily9""#.into(),
        r#"AUDIT: SESSION,1,1,ROLE,ALTER ROLE,,,"password 'tiger""lily9'",<none>"#.into(),
        r#"Mar  1 12:00:00 web shop: retry#012tiger"lily9"#.into(),
        r"Failed password for tiger\042lily9 from ::1 port 1 ssh2".into(),
        r#"ada : TTY=0 ; PWD=/ ; USER=root ; COMMAND=/bin/echo a#040tiger"lily9"#.into(),
        format!("{xml}<Data Name='CommandLine'>tiger&quot;lily9</Data></Event>"),
        r#"CEF:0|a|b|1|2|c|3|msg=retry\ntiger"lily9"#.into(),
        r#"<189>date=2024-03-01 logid="0100044547" cfgattr="tiger\"lily9""#.into(),
    ]
}

#[test]
fn encoded_secret_is_found_in_every_wrapper() {
    for event in encoded_secrets() {
        let mut texts: Vec<String> = wrapped(&event).into_iter().map(|(text, _)| text).collect();
        // Neither wrapper needs its content for its fields.
        texts.push(json!({ "user": "shipper", "action": "ship", "log": event }).to_string());
        texts.push(json!({ "ecs.version": "8", "action": "ship", "message": event }).to_string());
        texts.truncate(texts.len() - if event.contains(['=', '{']) { 0 } else { 2 });
        for text in texts.iter().chain([&event]) {
            let ledger = Ledger::new([text]);
            for query in [r#""tiger\"lily9""#, r#"contains:"GER\"lil""#] {
                assert_eq!(ledger.matches(query), [0], "{query} in {text}");
            }
        }
    }
}

#[test]
fn encoded_value_equals_its_plain_form() {
    let audit = "type=EXECVE msg=audit(1709294400.000:7): argc=2";
    let ledger = Ledger::new([
        format!("{audit} a0=\"CAFE\" a1={}", hex("a b")),
        "type=EXECVE msg=audit(03/01/2024 12:00:00.000:7) : argc=2 a0=CAFE a1=10".into(),
        "type=SYSCALL msg=audit(1709294400.000:7): a0=CAFE key=\"sudoers\"".into(),
        json!({ "_BOOT_ID": "b", "MESSAGE": b"hi" }).to_string(),
        json!({ "_BOOT_ID": "b", "MESSAGE": "hi" }).to_string(),
    ]);
    assert_eq!(ledger.values("a0"), [("CAFE".into(), 3)]);
    assert_eq!(ledger.values("a1"), [("10".into(), 1), ("a b".into(), 1)]);
    assert_eq!(ledger.values("MESSAGE"), [("hi".into(), 2)]);
    assert_eq!(ledger.matches("key:sudoers"), [2]);
    assert_eq!(ledger.matches("message:hi MESSAGE:hi"), [3, 4]);
    assert_eq!(ledger.scanned(ledger.query("hi", Syntax::Kql)), [3, 4]);
    assert_eq!(ledger.matches("MESSAGE:104"), [3], "the stored form keeps matching");
}

#[test]
fn outermost_layer_decides_a_member_and_an_event_counts_once() {
    let inner = json!({ "n": 3, "none": 3, "deep": 3 }).to_string();
    let event = json!({ "n": 1, "none": null, "detail": { "n": 2, "m": 2, "log": inner } });
    let ledger = Ledger::new([event.to_string()]);
    for (path, value) in [("n", "1"), ("detail.n", "2"), ("m", "2"), ("none", "3"), ("deep", "3")] {
        assert_eq!(ledger.values(path), [(value.into(), 1)], "{path}");
        assert_eq!(members(&ledger.entries().next().unwrap())[path], [value]);
    }
    assert!(ledger.matches("n:2 OR n:3").is_empty());
}

#[test]
fn groups_and_pairs_of_a_line_are_paths() {
    let ledger = Ledger::new([
        "Mar  1 12:00:00 web-1 sshd[7]: Accepted password for ada from 192.0.2.1 port 1 ssh2",
        "<14>1 - web-2 shop - - - order=17 price=2.50",
    ]);
    assert_eq!(ledger.values("host"), [("web-1".into(), 1), ("web-2".into(), 1)]);
    assert_eq!(ledger.matches("host:* program:sshd from:192.0.2.0/24"), [0]);
    assert_eq!(ledger.matches("order:17 price:>2"), [1]);
    assert!(ledger.matches("/result:* OR rest:*").is_empty(), "a profile's constants are no paths");
}

#[test]
fn own_profile_adds_layers_that_no_index_knows() {
    let relayed = format!("type=CWD msg=audit(1.0:7): cwd={}", hex("/home/ada l"));
    let events = ["door7 opened".into(), json!({ "relayed": relayed }).to_string(), "other".into()];
    let door = r"{name: door, patterns: '^door(?P<number>\d+)'}";
    let ledger = Ledger::new(&events).with_profiles(door);
    assert_eq!([ledger.matches("number:7"), ledger.matches("number:>5")], [[0], [0]]);
    let scan =
        Scan { search: ledger.query("absent", Syntax::Lucene), goal: Goal::Entries, budget: 9 };
    assert_eq!(ledger.scan_part(&scan, &ledger.index).1, 0, "words still use the filters");

    let mut line = Vec::new();
    let table = Table::new(TableFormat::CsvExact, &["number".into()]);
    let entry = ledger.entries().next().unwrap();
    table.with_profiles(ledger.profiles.into()).write(&mut line, &entry, &EntryDetails::default());
    assert_eq!(line, b"\"7\"\r\n");

    let ledger = Ledger::new(&events).with_profiles("{name: relay, unwrap: relayed}");
    assert_eq!([ledger.matches("home"), ledger.matches("cwd:\"/home/ada l\"")], [[1], [1]]);
}

#[test]
fn own_profile_leaves_a_file_entry_its_action() {
    let ledger = Ledger::new([r#"{"action":"creto.import","bytes":9}"#, r#"{"deed":"open"}"#])
        .with_profiles("{name: door, topics: [audit], action: deed}");
    assert_eq!([ledger.matches("action:creto.import"), ledger.matches("action:open")], [[0], [1]]);
}

#[test]
fn rule_of_a_topic_reads_the_event_inside_its_wrapper() {
    let (rules, event) =
        (["t=actor:/clerk".parse().unwrap()], json!({ "log": r#"{"clerk":"ada"}"# }));
    let mapping = Mapping { rules: &rules, profiles: &[] };
    let fields = Fields::of_event("t", "", event.to_string().as_bytes(), 0, mapping);
    assert_eq!(fields.actor.as_deref(), Some("ada"));
}

#[test]
fn what_exceeds_a_bound_is_unevaluated_and_judged_by_what_was_read() {
    let nested = |depth| (0..depth).fold(json!({ "n": 1 }), |inner, _| json!({ "data": inner }));
    let long = format!("first=1 pad={} last=1", "x".repeat(20_000));
    let ledger = Ledger::new([nested(8).to_string(), nested(9).to_string(), long]);
    for (query, matches, unevaluated) in [
        ("n:1", 1, 1),
        ("NOT n:1", 2, 1),
        ("NOT absent", 3, 1),
        ("absent", 0, 1),
        ("data:* OR first:1", 3, 0),
        ("last:1 NOT data:*", 0, 1),
        ("other:1 NOT data:*", 0, 0),
    ] {
        let counts = ledger.count(query, "topic");
        assert_eq!((counts.total, counts.unevaluated), (matches, unevaluated), "{query}");

        let mut search = ledger.query(query, Syntax::Lucene);
        search.event.ignores_bounds = true;
        assert_eq!(ledger.scanned(search).len() as u64, matches, "{query}");
    }
    let counts = ledger.count("*", "last");
    assert_eq!((counts.total, counts.unevaluated), (3, 2));
}

#[test]
fn derived_field_that_may_be_in_an_unread_wrapper_is_unevaluated() {
    let nested = |depth: usize| {
        let event = json!({ "user": "ada", "action": "pay", "outcome": "denied" }).to_string();
        (0..depth).fold(event, |inner, _| json!({ "log": inner }).to_string())
    };
    let ledger = Ledger::new([nested(8), nested(9), r#"{"n":1}"#.into()]);
    for (query, matches, unevaluated) in [
        ("actor:ada", 1, 1),
        ("NOT actor:ada", 2, 1),
        ("action:pay", 1, 1),
        ("outcome:*", 1, 1),
        ("result:denied", 1, 1),
        ("actor:ada OR log:*", 2, 0),
        ("topic:audit", 3, 0),
    ] {
        let counts = ledger.count(query, "topic");
        assert_eq!((counts.total, counts.unevaluated), (matches, unevaluated), "{query}");

        let mut search = ledger.query(query, Syntax::Lucene);
        search.event.ignores_bounds = true;
        assert_eq!(ledger.scanned(search).len() as u64, matches, "{query}");
    }
    let counts = ledger.count("topic:audit", "actor");
    assert_eq!((counts.total, counts.fields[0].missing, counts.unevaluated), (3, 2, 1));

    for (ignores_bounds, unevaluated) in [(false, 1), (true, 0)] {
        let mut search = ledger.search();
        (search.event.actor, search.event.action) = (Some("ada".into()), Some("pay".into()));
        search.event.ignores_bounds = ignores_bounds;
        let named = Pager::new(&search).candidates(&ledger.index, &(1..=1)).unwrap();
        for uses_postings in [false, true] {
            let mut pager = Pager::new(&search);
            for entry in ledger.entries() {
                if !uses_postings || named.contains(&entry.cursor()) {
                    pager.offer(entry);
                }
            }
            assert_eq!((pager.found.entries.len(), pager.found.unevaluated), (1, unevaluated));
        }
    }
}

#[test]
fn coloured_json_stays_closed_and_a_huge_number_is_only_text() {
    let coloured = json!({ "log": "\x1b[32m{\"user\":\"ada\"}\x1b[0m\n" }).to_string();
    let ledger = Ledger::new([coloured, r#"{"n":1e400}"#.into()]);
    assert_eq!([ledger.matches("ada"), ledger.matches("n:1e400")], [[0], [1]]);
    for text in ["user:ada", "n:>5", "n:<=5"] {
        assert!(ledger.matches(text).is_empty(), "{text}");
    }
}

#[test]
fn long_json_after_a_header_keeps_its_last_members() {
    let event = format!(r#"2024-03-01T12:00:00Z {{"pad":"{}","user":"ada"}}"#, "ä".repeat(9_000));
    assert_eq!(Ledger::new([event]).matches("user:ada actor:ada"), [0]);
}

#[test]
fn filter_matches_each_action_of_an_event_that_has_several() {
    let (event, _) = *samples().iter().find(|(event, _)| event.contains("\"download\"")).unwrap();
    let ledger = Ledger::new([event]);
    for (action, count) in [("view", 1), ("download", 1), ("edit", 0)] {
        let mut search = ledger.search();
        search.event.action = Some(action.into());
        assert_eq!(ledger.paged(&search).len(), count, "{action}");
        assert_eq!(ledger.matches(&format!("action:{action}")).len(), count, "{action}");
    }
    assert_eq!(ledger.values("action"), [("view".into(), 1)]);
}

#[test]
fn summary_of_the_previous_release_hides_no_new_match_and_still_counts_by_topic() {
    // Version 8 has the encoding of this one. It found no fields, layers or decoded words in the
    // events below.
    let mut earlier = Ledger::new(["unknown"; 2]).index.storage.0;
    earlier[7] = b'8';
    let earlier = Summary::open(Stored(earlier)).unwrap();
    let ledger = Ledger::new([
        format!("type=CWD msg=audit(1.0:7): cwd={}", hex("/home/ada l")),
        r#"2024-03-01T12:00:00Z {"user":"ada","action":"pay"}"#.into(),
    ]);
    let count = |text: &str| {
        let mut search = ledger.search();
        search.event.query = Some(Query::parse(text, 0, parse_at).unwrap().into());
        let scan = Scan { search, goal: Goal::Counts(Grouping::default()), budget: 9 };
        let (page, reads) = ledger.scan_part(&scan, &earlier);
        (page.counts.total, reads)
    };
    for text in ["home", "cwd:*", "action:pay", "actor:ada", "eventTime:2024-03-01"] {
        assert_eq!(count(text), (1, 2), "{text}");
    }
    assert_eq!([count("topic:audit"), count("topic:other home")], [(2, 0), (0, 0)]);
}

#[test]
fn wrapper_with_an_unpaired_surrogate_is_opened() {
    let inner = r#""{\"user\":\"eve\",\"pw\":\"p\\u0026ss\",\"cut\":\"\ud83d\ude00\ud83d\"}""#;
    let ledger = Ledger::new(["log", "event"].map(|name| format!(r#"{{"{name}":{inner}}}"#)));
    for text in ["actor:eve", "pw:\"p&ss\"", "contains:\"p&ss\"", "cut:\"😀\u{fffd}\""] {
        assert_eq!(ledger.matches(text), [0, 1], "{text}");
    }
}
