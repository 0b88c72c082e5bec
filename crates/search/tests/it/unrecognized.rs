//! The entries to which a question on a derived field is blind, and the text around an event.

use crate::ledger::Ledger;
use cretoai_entry::Metadata;
use cretoai_search::{Field, Goal, Grouping, Scan, Selection, Syntax};

const OKTA: &str = concat!(
    r#"{"eventType":"policy.evaluate_sign_on","published":"2024-03-01T12:00:00Z","#,
    r#""actor":{"id":"ada"},"client":{"ipAddress":"192.0.2.1"},"outcome":{"result":"ALLOW"}}"#
);
const FILE_ENTRY: &str = r#"{"action":"creto.import","file":"a.log"}"#;

/// Returns the number of selected entries, and of the events that were read for it.
fn count(ledger: &Ledger, query: &str, field: &str, busy_senders: &[&str]) -> (u64, usize) {
    let mut search = ledger.query(query, Syntax::Lucene);
    let busy_senders = busy_senders.iter().map(|name| (*name).into()).collect();
    let selection = Selection::Unrecognized { field: Field::named(field), busy_senders };
    assert_eq!(selection.to_string().parse(), Ok(selection.clone()));
    search.event.selection = Some(selection);
    let scan = Scan { search, goal: Goal::Counts(Grouping::default()), budget: 1_000 };
    let (page, reads) = ledger.scan_part(&scan, &ledger.index);
    (page.counts.total, reads)
}

#[test]
fn index_counts_the_unrecognized_entries_that_lack_a_field() {
    let unread = ["door opened", "user=ada type=bad_password", r#"{"user":"bob"}"#];
    let others = [OKTA, FILE_ENTRY, r#"{"user":"cy","result":"ok","ip":"192.0.2.1"}"#];
    let ledger = Ledger::new(unread.iter().chain(&others));
    for (field, expected) in [("result", 3), ("actor", 1), ("address", 3), ("eventTime", 4)] {
        let query = format!("{field}:*");
        assert_eq!(count(&ledger, &query, field, &[]), (expected, 0), "{field}");
    }
}

#[test]
fn recognized_entry_counts_unless_its_profile_leaves_the_field_empty_on_purpose() {
    let ledger =
        Ledger::new(["NEW_WORD", "CHALLENGE", "DENY"].map(|word| OKTA.replace("ALLOW", word)));
    for (query, expected) in [
        ("result:failure", 1),
        ("result:failure AND actor:ada", 1),
        // Unlike those of the generic names, the values of a known source rule an entry out.
        ("result:failure AND action:login", 0),
        ("result:failure AND target:payroll", 1),
    ] {
        assert_eq!(count(&ledger, query, "result", &[]).0, expected, "{query}");
    }
    let ledger = ledger.with_profiles("{name: own, result: {value: ''}}");
    assert_eq!(count(&ledger, "result:failure", "result", &[]).0, 0);
}

#[test]
fn known_header_does_not_make_its_content_recognized() {
    for (event, expected) in [
        ("<38>Oct 11 22:14:15 web ftpd[12]: wrong password", 1),
        (r#"2024-03-01T12:00:00Z stdout F {"who":"ada"}"#, 1),
        (r#"2024-03-01T12:00:00Z {"who":"ada"}"#, 1),
        (r#"{"_BOOT_ID":"b1","MESSAGE":"door opened"}"#, 1),
        ("<38>Oct 11 22:14:15 web sshd[12]: Invalid user eve from 192.0.2.1", 0),
        (&*format!("2024-03-01T12:00:00Z stdout F {OKTA}"), 0),
    ] {
        let ledger = Ledger::new([event]);
        assert_eq!(count(&ledger, "result:failure", "result", &[]).0, expected, "{event}");
    }
}

#[test]
fn only_entries_that_the_field_could_decide_count() {
    let ledger = Ledger::new(["door opened", r#"{"action":"bad_password","site":"north"}"#]);
    for (query, expected) in [
        ("result:failure", 2),
        ("NOT result:success", 2),
        ("result:failure AND action:login", 2),
        ("result:failure AND site:north", 1),
        ("result:failure OR door", 1),
        ("result:failure AND profile:okta", 0),
        ("result:failure AND topic:other", 0),
        ("result:failure AND sender:other", 0),
        // A count by the field has this form.
        ("door", 1),
        ("action:login", 0),
    ] {
        assert_eq!(count(&ledger, query, "result", &[]).0, expected, "{query}");
    }
    let query = "NOT result:* AND NOT action:creto.import AND profile:okta AND actor:a AND x:1";
    assert_eq!(ledger.query(query, Syntax::Lucene).asked_fields(), [Field::Actor]);
}

#[test]
fn own_profile_recognizes_a_source_and_its_busy_senders_cost_no_read() {
    let from =
        |sender: &str, event| (Metadata { sender: sender.into(), ..Metadata::default() }, event);
    let events = [from("shop", r#"{"clerk":"ada"}"#), from("door", "opened")];
    let ledger = Ledger::with_metadata(events.into_iter())
        .with_profiles("{name: shop, when: {clerk: true}, actor: clerk, result: {value: ''}}");
    assert_eq!(count(&ledger, "result:failure", "result", &[]), (1, 2));
    assert_eq!(count(&ledger, "result:failure", "result", &["shop"]), (1, 1));
}

#[test]
fn filters_of_words_rule_out_a_summary_without_such_entries() {
    let ledger = Ledger::new([OKTA, FILE_ENTRY, r#"{"result":"ok"}"#]);
    let has_tasks = |field| {
        let mut search = ledger.search();
        search.event.selection = Some(Selection::Unrecognized { field, busy_senders: Vec::new() });
        let scan = Scan { search, goal: Goal::Entries, budget: 9 };
        let plan = cretoai_search::Scanner::new(&scan).plan(&ledger.index, &(1..=1), true);
        !plan.unwrap().tasks.is_empty()
    };
    assert_eq!([has_tasks(Field::Result), has_tasks(Field::Actor)], [false, true]);
}

#[test]
fn search_of_envelopes_finds_what_the_query_misses_in_events() {
    let about = |subject: &str| Metadata { subject: Some(subject.into()), ..Metadata::default() };
    let with = |name: &str, value: &str| Metadata {
        attributes: [(name.into(), value.into())].into(),
        ..Metadata::default()
    };
    let events = [
        (about("users/Pat@example.com"), "refund"),
        (with("source", "mailto:pat@example.com"), "refund"),
        (about("pat@example.com"), "mail to pat@example.com"),
        (about("sam@example.com"), "refund"),
    ];
    let ledger = Ledger::with_metadata(events.into_iter());
    let mut search = ledger.query(r#"contains:"pat@example.com""#, Syntax::Lucene);
    search.event.is_envelope_only = true;
    let (page, _) =
        ledger.scan_part(&Scan { search, goal: Goal::Entries, budget: 9 }, &ledger.index);
    assert_eq!(Vec::from_iter(page.entries.iter().map(|entry| entry.cursor().index)), [0, 1]);
}
