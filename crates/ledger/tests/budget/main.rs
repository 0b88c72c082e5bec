//! What a caller's profiles, queries and groupings may cost. This binary counts its allocations.

#![allow(clippy::unwrap_used)]

mod costly;
mod index;

use cretoai_entry::{Counts, EntryDetails, EntryView, MAX_EVENT_BYTES, json::scalar};
use cretoai_intake::profile::Profile;
use cretoai_ledger::{scan, search};
use cretoai_search::{
    Builder, EventFilter, Field, Fields, Goal, Grouping, Mapping, Query, Scan, Scanned, Search,
    Table, TableFormat,
};
use cretoai_test_support::seeds;
use cretoai_verify::time::parse_at;
use index::Index;
use peak_alloc::PeakAlloc;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const MIB: usize = 1 << 20;

/// Tests share the allocator if they run in one process.
fn alone() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

#[track_caller]
fn within<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    HEAP.reset_peak_usage();
    let (before, result) = (HEAP.current_usage(), work());
    let growth = HEAP.peak_usage().saturating_sub(before);
    assert!(growth <= bytes, "{growth} bytes were allocated, and {bytes} are allowed");
    result
}

fn profiles(profile: &Value) -> Vec<Arc<Profile>> {
    let profiles = vec![Arc::new(Profile::from_json(&profile.to_string()).unwrap())];
    Profile::check_all(&profiles).unwrap();
    profiles
}

fn fields(event: &[u8], profiles: &[Arc<Profile>]) -> Fields {
    Fields::of_event("t", "application/json", event, 0, Mapping { rules: &[], profiles })
}

fn search_of(index: &Index, profiles: &[Arc<Profile>], text: Option<&str>) -> Search {
    let query = text.map(|text| Arc::new(Query::parse(text, 0, parse_at).unwrap()));
    let event = EventFilter { query, profiles: profiles.to_vec(), ..EventFilter::default() };
    Search { from: 1, to: index.last(), limit: 1_000, event, ..Search::default() }
}

fn count_by(names: &[&str]) -> Goal {
    let by = names.iter().map(|name| Field::named(name)).collect();
    Goal::Counts(Grouping { by, ..Grouping::default() })
}

fn pages(index: &Index, mut search: Search, goal: &Goal) -> Vec<Scanned> {
    let mut pages = Vec::new();
    loop {
        let request = Scan { search: search.clone(), goal: goal.clone(), budget: u64::MAX };
        let Ok(page) = within(24 * MIB, || scan(index, &request));
        search.cursor = page.next;
        pages.push(page);
        if search.cursor.is_none() {
            return pages;
        }
    }
}

/// The numbers of matches and of unevaluated events.
fn totals(pages: &[Scanned]) -> [u64; 2] {
    let matches = pages.iter().map(|page| page.entries.len() as u64 + page.counts.total);
    [matches.sum(), pages.iter().map(|page| page.counts.unevaluated).sum()]
}

#[test]
fn costly_profiles_stay_within_memory_explored() {
    let _alone = alone();
    fields(b"compiles the shipped patterns", &[]);
    for seed in seeds(400, 10_000) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let event = costly::event(rng, 2_000);
        let profiles = within(32 * MIB, || costly::accepted_profile(rng));
        let fields = within(12 * MIB, || fields(&event, &profiles));
        assert_eq!(fields, self::fields(&event, &profiles), "warm caches change no result");
        // A page keeps this much of each of its entries.
        let mut entry = EntryView::default();
        let details = fields.assign_to(&mut entry);
        let held = HEAP.current_usage();
        drop((entry, details));
        assert!(held.saturating_sub(HEAP.current_usage()) <= 16 << 10, "{}", profiles[0]);
    }
}

#[test]
fn each_event_matches_a_query_or_its_negation_or_is_unevaluated_explored() {
    let _alone = alone();
    for seed in seeds(60, 2_000) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let events: Vec<_> = (0..12).map(|_| costly::event(rng, 200)).collect();
        let exceeding = |profiles: &[_]| {
            events.iter().filter(|event| fields(event, profiles).is_unevaluated).count() as u64
        };
        // Its budget suffices for short values only.
        let value = "{}".repeat(rng.random_range(100..2_000));
        let actor = json!({ "path": vec!["a"; 100], "join": "", "value": value });
        let template = json!({ "name": "costly", "actor": actor });
        let profiles =
            if rng.random() { profiles(&template) } else { costly::accepted_profile(rng) };
        let [index, other] = [1, 5].map(|span| Index::new(&events, 3, span));
        let (text, exceeding) = (costly::query(rng), exceeding(&profiles));
        let (limit, descending) = (rng.random_range(1..4), rng.random());
        let of = |text| {
            let mut search = Search { limit, descending, ..search_of(&index, &profiles, text) };
            // An event whose paths were read in part would be both judged and unevaluated.
            search.event.ignores_bounds = true;
            search
        };
        let negation = format!("NOT ({text})");

        let listed = pages(&index, of(Some(&text)), &Goal::Entries);
        assert_eq!(listed, pages(&other, of(Some(&text)), &Goal::Entries), "{text}");
        let [matching, unevaluated] = totals(&listed);
        let negated = totals(&pages(&index, of(Some(&negation)), &count_by(&["topic"])));
        assert_eq!(negated, [12 - matching - unevaluated, unevaluated], "{text}");
        assert!(unevaluated <= exceeding, "{text}");

        let all = [12 - exceeding, exceeding];
        // Any own profile may change this field. One that it cannot change stays known.
        let either = of(Some("profile:x OR NOT profile:x"));
        assert_eq!(totals(&pages(&index, either, &Goal::Entries)), all);
        let by = [*costly::PATHS.choose(rng).unwrap(), "profile"];
        assert_eq!(totals(&pages(&index, of(None), &count_by(&by))), all);
    }
}

#[test]
fn filters_count_each_unevaluated_event_once_in_any_order() {
    let _alone = alone();
    let actor = json!({ "path": vec!["a"; 500], "join": "", "value": "{}".repeat(1_000) });
    let profiles = profiles(&json!({ "name": "p", "actor": actor, "action": { "value": "get" } }));
    let event = |number: usize| json!({ "a": "x".repeat(number % 3 * 9) }).to_string().into();
    let index = Index::new(&(0..9).map(event).collect::<Vec<_>>(), 4, 2);
    for (limit, descending) in [(1, false), (2, false), (1, true), (9, true)] {
        let mut request = Search { limit, descending, ..search_of(&index, &profiles, None) };
        request.event.action = Some("get".into());
        assert_eq!(totals(&pages(&index, request.clone(), &Goal::Entries)), [3, 6]);
        let mut sum = (0, 0);
        loop {
            let Ok(page) = search(&index, &request);
            (sum, request.cursor) =
                ((sum.0 + page.entries.len(), sum.1 + page.unevaluated), page.next);
            if page.next.is_none() {
                break;
            }
        }
        assert_eq!(sum, (3, 6));

        (request.cursor, request.event.subject_prefix) = (None, Some("absent/".into()));
        let Ok(page) = search(&index, &request);
        assert_eq!(totals(&pages(&index, request, &Goal::Entries)), [0, page.unevaluated]);
    }
}

#[test]
fn each_costly_construct_exceeds_the_budget() {
    let _alone = alone();
    let wrapped = (0..4).fold(json!({ "a": "x" }), |inner, _| json!({ "a": inner }));
    let (text, list) = (json!({ "a": "x".repeat(2_000) }), json!({ "a": vec![1; 1_000] }));
    let members: Value = (0..500).map(|number| (format!("k{number}"), number)).collect();
    let names: Vec<_> = members.as_object().unwrap().keys().collect();
    let grown =
        json!({ "path": vec!["a"; 500], "join": "y".repeat(3_000), "value": "{}".repeat(1_500) });
    let wide = "[xy]*x[xy]{900}z";
    let times = json!({ "time": vec!["a"; 500], "timeFormat": vec!["%Y"; 500] });
    for (mut profile, event) in [
        (json!({ "actor": grown }), &json!({ "a": "x" })),
        (json!({ "action": { "path": vec!["a"; 1_000], "join": "" } }), &text),
        (json!({ "unwrap": vec!["a"; 1_000] }), &wrapped),
        (json!({ "actor": [names] }), &members),
        (json!({ "actor": { "path": "a", "pattern": wide } }), &text),
        (json!({ "when": { "a": { "pattern": wide } } }), &text),
        (json!({ "from": "a", "patterns": wide }), &text),
        (json!({ "from": "a", "patterns": "^.* ?[xy]{900}z" }), &text),
        (json!({ "from": "a", "patterns": "^(?:[xy]{1,900})+z" }), &text),
        (json!({ "from": "a", "pairs": "(.)(?:.*[yz]{30}|())" }), &text),
        (json!({ "when": { "a": vec![0; 3_000] } }), &list),
        (json!({ "actor": "a", "empty": vec![1; 3_000] }), &list),
        (json!({ "actor": vec!["a.b"; 1_000] }), &list),
        (times, &json!({ "a": "x" })),
    ] {
        profile["name"] = "costly".into();
        let (profiles, event) = (profiles(&profile), event.to_string());
        assert!(
            within(12 * MIB, || fields(event.as_bytes(), &profiles)).is_unevaluated,
            "{profile}"
        );
    }
}

#[test]
fn ordinary_patterns_evaluate_ordinary_lines() {
    let _alone = alone();
    let cases = [
        (r"^(?P<user>\S{1,256}) (?P<message>.*)", "ada "),
        (r"^\S+\s+(?P<host>[\w.-]{1,255}) (?P<user>\w{1,64}): (?P<message>.*)$", "12:00 db ada: "),
        (
            r#"user="(?P<user>[^"]{1,512})" path="(?P<path>[^"]{0,1024})""#,
            r#"user="ada" path="/" "#,
        ),
        (
            r#"^(?P<ip>\d{1,3}(?:\.\d{1,3}){3}) - (?P<user>\S+) \[[^\]]{1,64}\] "(GET|POST) (.*)"#,
            r#"10.0.0.1 - ada [01/Mar/2026:12:00:00 +0000] "GET /"#,
        ),
        (
            r"(?i)request [0-9a-f]{8}(?:-[0-9a-f]{4}){3} by (?P<user>\w+)",
            "Request 0123abcd-0000-1111-2222 by ada ",
        ),
    ];
    // A line is also charged for the patterns before its own.
    let other = r"^audit (?P<id>\S{1,256}) (?P<rest>.*)";
    for (pattern, start) in cases {
        for patterns in [json!(pattern), json!([other, other, pattern])] {
            let own = profiles(&json!({ "name": "app", "patterns": patterns, "actor": "user" }));
            for size in [200, 1_000, 8_000] {
                let line = format!("{start:x<size$}");
                let actor = fields(line.as_bytes(), &own).actor;
                assert_eq!(actor.as_deref(), Some("ada"), "{patterns} on {size} bytes");
            }
        }
    }
}

#[test]
fn operands_of_unicode_classes_count_as_classes() {
    let _alone = alone();
    for operator in ["&&", "--", "~~"] {
        let pattern = format!("(?iu)[{}]", ["!-\u{10ffff}"; 65].join(operator));
        let profile = Profile::from_json(&json!({ "name": "p", "patterns": pattern }).to_string());
        let refusal = Profile::check_all(&[Arc::new(profile.unwrap())]).unwrap_err();
        assert!(refusal.contains("Unicode"), "{refusal}");
    }
}

#[test]
fn escaped_string_is_copied_once_and_read_as_by_serde() {
    let _alone = alone();
    let large = json!("x".repeat(MIB) + "\n").to_string();
    within(MIB + MIB / 2, || scalar(large.as_bytes()));

    let pieces = r#"\ \\ \" " \/ \b \f \n \r \t \x \u \u00e9 \u+0e9 \uD83D \ude00 \u0000 0a é"#;
    let pieces: Vec<_> = pieces.split(' ').chain(["\n", ""]).collect();
    for first in &pieces {
        for (second, third) in pieces.iter().flat_map(|a| pieces.iter().map(move |b| (a, b))) {
            let text = format!("{first}{second}{third}");
            let quoted = format!("\"{text}\"");
            let expected: String = serde_json::from_str(&quoted).unwrap_or(text);
            assert_eq!(scalar(quoted.as_bytes()).unwrap(), expected, "{quoted}");
        }
    }
}

#[test]
fn shipped_profiles_evaluate_the_largest_events() {
    let _alone = alone();
    let own = profiles(&json!({ "name": "office", "zone": "Europe/Berlin" }));
    let members = r#"{"user":"ada","action":"get","#;
    let filled = |start: &str, end: &str| {
        format!("{start}{}{end}", "x".repeat(MAX_EVENT_BYTES - start.len() - end.len()))
    };
    let wrappers = r#"{"data":{"detail":{"_source":{"jsonPayload":"#;
    let arrays = format!("{}{}0{}", "[".repeat(15), "0,".repeat(20_000), "]".repeat(15));
    for event in [
        filled(&format!(r#"{members}"message":""#), r#""}"#),
        filled(&format!(r#"{wrappers}{members}"target":""#), r#""}}}}}"#),
        filled("Mar  1 12:00:00 host sudo: ada : TTY=0 ; PWD=/ ; COMMAND=", ""),
        format!(r#"{members}"event":{arrays},"client":{arrays},"api":{arrays}}}"#),
    ] {
        for profiles in [&[][..], &own] {
            let fields = within(3 * MAX_EVENT_BYTES, || fields(event.as_bytes(), profiles));
            assert_eq!(fields.actor.as_deref(), Some("ada"), "{}", &event[..80]);
        }
    }
}

#[test]
fn count_of_very_many_values_stays_within_memory_and_loses_no_occurrence() {
    let _alone = alone();
    let event = |first: usize| json!({ "a": (first..first + 900).collect::<Vec<_>>() });
    // The values of one large record, and those of many records that never fill a page.
    for (step, per_record, is_approximate) in [(900, 80, true), (0, 1, false)] {
        let events: Vec<_> = (0..80).map(|at| event(at * step).to_string().into()).collect();
        let (goal, mut results) = (count_by(&["a", "/a"].repeat(4)), Vec::new());
        for (span, descending) in [(80, false), (7, true)] {
            let index = Index::new(&events, per_record, span);
            let (search, mut sum) = (search_of(&index, &[], None), Counts::default());
            let pages = pages(&index, Search { descending, ..search }, &goal);
            pages.into_iter().for_each(|page| sum.add(page.counts));
            sum.keep_top(usize::MAX);
            results.push(sum);
        }
        assert_eq!(results[0], results[1]);
        for field in &results[0].fields {
            let listed: u64 = field.values.iter().map(|one| one.count).sum();
            assert_eq!((listed + field.other, field.approximate), (80 * 900, is_approximate));
        }
    }
}

#[test]
fn repeated_topic_and_long_array_take_no_memory() {
    let _alone = alone();
    let profiles = profiles(&json!({ "name": "p", "topics": vec!["t"; 2_000], "actor": "a" }));
    let index = Index::new(&vec![br#"{"a":"x"}"#.to_vec(); 500], 100, 5);
    let mut request = Search { limit: 1, ..search_of(&index, &profiles, None) };
    request.event.actor = Some("x".into());
    fields(br#"{"a":"x"}"#, &profiles);
    assert_eq!(within(MIB, || search(&index, &request)).unwrap().entries.len(), 1);

    let event = json!({ "a": vec![1; 100_000] }).to_string();
    let mapping = Mapping { rules: &["t=actor:/a".parse().unwrap()], profiles: &[] };
    let fields = within(MIB, || Fields::of_event("t", "", event.as_bytes(), 0, mapping));
    assert_eq!(fields.actor.unwrap(), "1");
}

#[test]
fn line_that_repeats_a_large_event_is_written_in_parts() {
    let _alone = alone();
    let event = json!({ "a": "x".repeat(MIB) }).to_string();
    let table = Table::new(TableFormat::JsonLines, &vec!["a".into(); 16]);
    let (entry, details) = (EntryView::default(), EntryDetails::default());
    let (mut next, mut written) = (Some(0), 0);
    while let Some(column) = next {
        let mut part = Vec::new();
        let write =
            || table.write_part(&mut part, &entry, &details, Some(event.as_bytes()), column);
        next = within(6 * MIB, write).unwrap();
        written += part.len();
    }
    assert_eq!(written, 16 * (event.len() - 1) + "}\n".len());
}

#[test]
fn cancelled_search_reads_no_further_record_and_says_so() {
    let _alone = alone();
    let mut index = Index::new(&vec![br#"{"a":1}"#.to_vec(); 40], 2, 8);
    let (flag, reads) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let cancellation = Arc::clone(&flag).into();
    let request = Search { cancellation, ..search_of(&index, &[], Some("contains:1")) };
    let counted = Arc::clone(&reads);
    index.on_read = Box::new(move || flag.store(counted.fetch_add(1, Relaxed) >= 2, Relaxed));
    let restart = || {
        reads.store(0, Relaxed);
        (index.on_read)();
    };
    for goal in [Goal::Entries, count_by(&["a"])] {
        restart();
        let Ok(page) = scan(&index, &Scan { search: request.clone(), goal, budget: u64::MAX });
        assert_eq!((reads.load(Relaxed), page.unreadable.is_some()), (3, true));
    }
    restart();
    let Ok(page) = search(&index, &request);
    assert_eq!((reads.load(Relaxed), page.unreadable.is_some()), (3, true));
}

#[test]
fn ever_new_names_and_values_cost_bounded_memory_and_no_other_topic_its_columns() {
    let _alone = alone();
    // The words are few, so that the filters of words stay small.
    let spelt = |number: usize| format!("{number:024b}").replace('0', "-").replace('1', "+");
    let noise = |number: usize| -> Value {
        let name = |member: usize| spelt(if member < 40 { member } else { 100 * number + member });
        (0..80).map(|member| (name(member), spelt(number).repeat(20))).collect()
    };
    let (mut builder, mut noise_bytes) = (Builder::new(1, [1; 32]), 0);
    within(64 * MIB, || {
        for number in 0..4_000 {
            let (noise, mut record) = (noise(number).to_string(), builder.record());
            noise_bytes += noise.len();
            let clerk = json!({ "clerk": number % 7 }).to_string();
            let events = [(format!("noise-{}", number % 8), noise), ("shop".into(), clerk)];
            for ((topic, event), index) in events.into_iter().zip(0..) {
                let entry = EntryView { topic, index, ..EntryView::default() };
                record.add_event(entry, Some(event.as_bytes()));
            }
            builder.push(number as u64 + 1, Some(cretoai_types::Hash::ZERO), record);
        }
    });
    let stored = builder.encode().len();
    assert!(stored < noise_bytes / 50, "{stored} bytes for {noise_bytes}");
    // The index has no records, so the count must come from the column.
    let index = Index::without_records(builder);
    let search = Search { to: 4_000, ..search_of(&index, &[], Some("topic:shop clerk:3")) };
    assert_eq!(totals(&pages(&index, search, &count_by(&["clerk"]))), [571, 0]);
}
