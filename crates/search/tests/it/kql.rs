//! What KQL means, and when the default syntax says that it differs.

use crate::language::{JSON, NOON_MS, matches, passes, payload};
use cretoai_search::{EventFilter, Query, Search, Selection, Syntax};
use cretoai_verify::time::parse_at;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

const EVENT: &str = r#"{"args":["bash","-c"],"app":"Azure Portal","Event name":"a=b&c?","code":403,
    "topic":"orders","sender":"ada@example.com","user":"ada","ok":false,"tab":"a\tb😀","empty":{},
    "path":"C:\\Users\\*.exe","text":"do not touch and go","source.ip":"10.0.3.4","version":"1.2.3",
    "os":{"name":"Red Hat"},"items":[{"kind":"pen","n":1},{"kind":"ink","n":9}],
    "message":"Failed password for root@db.example.com","@timestamp":"2024-02-29T18:00:00Z"}"#;

fn parse(text: &str) -> Result<Query, usize> {
    Query::parse_as(text, Some(Syntax::Kql), NOON_MS, parse_at).map_err(|error| {
        assert!(!error.message.is_empty() && error.position <= text.chars().count(), "{text}");
        error.position
    })
}

/// Each of the two lists has one query on a line.
fn assert_matches(content_type: &str, event: &str, matching: &str, others: &str) {
    let payload = payload(content_type, event.as_bytes());
    for (list, expected) in [(matching, true), (others, false)] {
        for text in list.lines().map(str::trim) {
            assert_eq!(parse(text).map(|it| matches(it, false, &payload)), Ok(expected), "{text}");
        }
    }
}

#[test]
fn unquoted_values_keep_their_spaces_symbols_and_dashes() {
    let matching = r#"args:(-c or -l)
        args:(bash AND not -l)
        args:not -l
        app: Azure Portal  and code : 403
        "Event name":a=b&c?
        Event name : a=*
        tab:a\tb\ud83d\ude00
        path:C\:\\Users\\\*.exe
        path:"C:\Users\\*.exe"
        path:*\\*.e*
        text:do not touch \and go
        ok:false and code:403.0 and source.ip:10.0.0.0/8
        app:x or code:403 and not (app:x or app:y)"#;
    let others = r#"not args:(-c or -l)
        args:(bash -c)
        app:Azure
        app:azure portal
        app:"Azure*"
        (app:x or code:403) and app:x"#;
    assert_matches(JSON, EVENT, matching, others);
}

#[test]
fn members_come_before_our_names_which_have_a_prefix() {
    let matching = r#"topic:orders and sender:"ada@example.com"
        creto.topic:audit and creto.actor:ada and creto.contains:zure
        creto.recordTime >= now/d"#;
    assert_matches(JSON, EVENT, matching, "topic:audit\ncreto.topic:orders\nactor:ada\nsubject:*");
}

#[test]
fn text_is_matched_by_its_tokens() {
    let matching = r#"message:"failed, PASSWORD"
        message:nothing root
        message:db.example.com
        message:*example*
        message:nothing pass*
        mess*:root
        *:password
        app.text:portal and app.caseless:azure p* and app.keyword:Azure Portal"#;
    let others = r#"message:"password failed"
        message:example
        message:portal
        message:*root@db*
        app*:portal
        app.caseless:azure"#;
    assert_matches(JSON, EVENT, matching, others);
    assert_matches(JSON, r#"{"msg":"disk full"}"#, "message:disk", "message:msg");
    assert_matches("text/plain", "disk is full", "\"is full\"\nnothing disk", "\"disk full\"");
}

#[test]
fn value_without_a_field_matches_tokens_of_text_and_whole_keywords() {
    let matching =
        "nothing PASSWORD\npass*\nAzure Portal\n-c\n403.0\n10.0.0.0/8\n*zur*\nnothing Az*";
    let others = "portal\n\"azure-portal\"\nazure*\nPort*\nargs\nbash -c";
    assert_matches(JSON, EVENT, matching, others);
    let event = r#"{"error":{"message":"Access-Denied"},"source":{"user":{"name":"Ada L"}},
        "superuser":{"name":"Bob M"},"msg":"disk full","note":""}"#;
    let matching = "denied\nerror.message:\"access denied\"\nada\nsource.*:ada\ndisk";
    assert_matches(JSON, event, matching, "bob\nsource.user.name:ada\n*.name:ada\nx*  y*");
}

#[test]
fn keyword_that_would_match_as_text_is_a_near_miss() {
    let payload = payload(JSON, EVENT.as_bytes());
    let near = "portal|azure*|app:\"azure-portal\"|app:Azure|ap*:azure|not portal";
    let others = "Azure Portal|root|app:Azure Tools|args:/c|nothing";
    for (list, expected) in [(near, true), (others, false)] {
        for text in list.split('|') {
            let (query, selection) =
                (parse(text).ok().map(Into::into), Some(Selection::NearMisses));
            let probe = EventFilter { query, selection, ..Default::default() };
            assert_eq!(passes(probe, &payload), expected, "{text}");
        }
    }
}

#[test]
fn names_in_braces_and_patterns_of_names_are_checked_for_existence() {
    let mut search = Search::default();
    let query =
        parse("a:{ b:1 and c:{ d*:2 } and e.text:3 } or f.*:4 or g:* or word or creto.topic:t");
    search.event.query = Some(query.unwrap().into());
    let names: Vec<_> = search.filtered_fields().iter().map(ToString::to_string).collect();
    assert_eq!(names, ["a", "a.b", "a.c", "a.c.d*", "a.e.text", "f.*", "g"]);
}

#[test]
fn existence_patterns_of_names_and_nested_queries() {
    let matching = "*\n*:*\nos:* and source:* and args:*\nos.*:Red Hat\n*:403\nitems.*>8\n\
                    items:{ kind:ink and n > 5 }\nitems.kind:pen and items.n > 5";
    let others = "empty:*\nabsent:*\nos.*:403\nitems:{ kind:pen and n > 5 }\nos:{ code:403 }";
    assert_matches(JSON, EVENT, matching, others);
}

#[test]
fn ranges_go_by_the_spelling_of_their_limit() {
    let matching = r#"code>=403 and code < "404" and code < 1709229599999
        source.ip > 10.0.3.3 and source.ip <= 10.0.20.0
        version > 1.2.10 and app < B
        @timestamp <= 2024-02-29 and @timestamp >= now-1d/d and @timestamp:now-1d/d
        @timestamp >= 2024 and @timestamp > 1709229599999 and @timestamp < 2024-03"#;
    let others = "code > 403\nsource.ip < 10.0.3.4\n@timestamp > 2024-02-29\n@timestamp >= 2025";
    assert_matches(JSON, EVENT, matching, others);
}

#[test]
fn dates_of_the_common_schema_are_compared_as_dates() {
    let matching =
        "event.created >= 2024 and event.created > 1709229599999\nevent.created:now-1d/d";
    let event = r#"{"event":{"created":"2024-02-29T18:00:00Z"}}"#;
    assert_matches(JSON, event, matching, "event.created >= 2025");
}

#[test]
fn long_names_and_patterns_of_tokens_count_towards_the_limits() {
    let list = |name: &str| format!("{name}:({})", ["1"; 500].join(" OR "));
    let long = list(&["a"; 500].join("."));
    assert!(parse(&list("process.parent.executable")).is_ok() && parse(&long).is_err());
    assert!(Query::parse(&long, NOON_MS, parse_at).is_err());
    let patterns = ["*a"; 600].join(" ");
    assert!(parse(&patterns).is_ok() && parse(&format!("{patterns} or {patterns}")).is_err());
}

#[test]
fn what_kibana_cannot_run_is_refused_at_its_position() {
    // The mistake is at the caret.
    let all = r#"a:1 b^:2
        a:^>5
        a:^
        a:^(b or c
        a:b^)
        "a" ^b
        a:b^"c"
        a:^"b\"
        a:C^\Windows
        not^(a)
        not ^not a
        a:(b^:c)
        a:^null
        a:{ ^b }
        a > ^b*
        took > ^5s
        message > ^a
        a:"^\ud83d"
        creto.result:^ok
        @timestamp > ^now-1x"#;
    for marked in all.lines().map(str::trim) {
        let position = marked.chars().position(|one| one == '^');
        assert_eq!(parse(&marked.replace('^', "")).err(), position, "{marked}");
    }
}

/// Whether a server would advise the switch for a ledger with this one event.
fn is_advised(query: &Query, event: &str) -> bool {
    let selection = Some(Selection::KqlDifferences);
    let probe = EventFilter { query: Some(query.clone().into()), selection, ..Default::default() };
    query.advice().iter().any(|notice| notice.code == "kql_differs")
        || (query.may_differ_in_kql() && passes(probe, &payload(JSON, event.as_bytes())))
}

#[test]
fn default_advises_the_switch_only_where_it_matters() {
    let advised = "args:(-c or -l)|app: Azure Portal|a b|topic:orders|topic:audit|sender:ada*|\
                   message:example|message:\"failed-password\"|empty:*|topic:*|\
                   topic:(orders and *)|t > 2024-03-01|port*|topic:audit or code:403|NOT example";
    let silent = "actor:ada|NOT action:get|a:1 b:2|a:(b OR c*) and not d >= 5|message:failed|\
                  /topic:orders|contains:zure|os:*|portal|code:{1 TO 5}|recordTime > now-1h|\
                  example|example and not absent|example or code:403|\"db.example\"";
    for (list, expected) in [(advised, true), (silent, false)] {
        for text in list.split('|') {
            let [default, chosen] = [None, Some(Syntax::Lucene)]
                .map(|syntax| Query::parse_as(text, syntax, NOON_MS, parse_at).unwrap());
            assert_eq!(is_advised(&default, EVENT), expected, "{text}");
            assert!(!is_advised(&chosen, EVENT), "{text}");
        }
    }
}

#[test]
fn several_plain_words_get_the_advice_to_quote_them() {
    for (text, is_quotable) in [("Failed password", true), ("a b c or d:1", true), ("a -b", false)]
    {
        let query = Query::parse(text, NOON_MS, parse_at).unwrap();
        let [notice] = query.advice() else { panic!("{text}") };
        assert_eq!(notice.message.contains("double quotes"), is_quotable, "{}", notice.message);
    }
}

/// Whether the event matches in the default syntax and in KQL, if both accept the text.
fn results(text: &str) -> Option<[bool; 2]> {
    let queries = [Query::parse(text, NOON_MS, parse_at).ok()?, parse(text).ok()?];
    Some(queries.map(|query| matches(query, false, &payload(JSON, EVENT.as_bytes()))))
}

/// Whether `text` is one plain word or phrase that only the default syntax finds. If it makes a
/// query miss the event, it must be inside a keyword, which is a near miss in KQL.
fn is_excused_word(text: &str, is_match: bool) -> bool {
    let is_pattern = !text.starts_with('"') && text.replace("\\*", "").contains('*');
    if is_pattern || results(text) != Some([true, false]) {
        return false;
    }
    let (query, selection) = (parse(text).ok().map(Into::into), Some(Selection::NearMisses));
    let near = EventFilter { query, selection, ..Default::default() };
    Query::parse(text, NOON_MS, parse_at).unwrap().redacted("_", false) == "_"
        && (is_match || passes(near, &payload(JSON, EVENT.as_bytes())))
}

/// Whether both syntaxes give `is_match` once such words are replaced by a term that both find.
fn is_due_to_plain_words(pieces: &[&str], is_match: bool) -> bool {
    let mut spans = (1..=pieces.len()).flat_map(|end| (0..end).map(move |start| (start, end)));
    spans.any(|(start, end)| {
        let replaced = [&pieces[..start], &["(code:403)"], &pieces[end..]].concat();
        is_excused_word(&pieces[start..end].concat(), is_match)
            && results(&replaced.concat()).is_some_and(|[default, kql]| {
                default == is_match
                    && (kql == is_match || is_due_to_plain_words(&replaced, is_match))
            })
    })
}

#[test]
fn plain_word_excuses_no_difference_of_another_term() {
    assert!(is_due_to_plain_words(&["Portal", " and ", "example"], true));
    assert!(is_due_to_plain_words(&["not ", "Portal"], false));
    assert!(!is_due_to_plain_words(&["not ", "example"], false));
    for word in ["Portal", "root"] {
        assert!(!is_due_to_plain_words(&[word, " and ", "message:", "example"], true), "{word}");
    }
}

#[test]
fn any_text_that_both_grammars_accept_has_the_same_result_or_advice() {
    const PIECES: &str = "args:|app:|topic:|message:|code|os:|empty:|bash|Azure|Portal|orders|\
        audit|example|root|403|c|-|-|.|*|*| | | and | or |not |(|)|\"|\\|t|>|=|:|{|}|!|東";
    let pieces = Vec::from_iter(PIECES.split('|'));
    let (mut rng, mut different) = (StdRng::seed_from_u64(1), 0);
    for _ in 0..6_000 {
        let chosen: Vec<_> =
            (0..rng.random_range(1..6)).map(|_| *pieces.choose(&mut rng).unwrap()).collect();
        let text = chosen.concat();
        let Some([is_match, is_kql_match]) = results(&text) else { continue };
        if is_match != is_kql_match {
            let has_advice = is_advised(&Query::parse(&text, NOON_MS, parse_at).unwrap(), EVENT);
            assert!(has_advice || is_due_to_plain_words(&chosen, is_match), "{text}");
            different += 1;
        }
    }
    assert!(different > 100, "{different}");
}

#[test]
fn nodes_are_told_the_syntax_of_each_query() {
    for (syntax, expected) in
        [(Some(Syntax::Kql), "kql"), (Some(Syntax::Lucene), "lucene"), (None, "lucene")]
    {
        let mut search = Search::default();
        search.event.query =
            Some(Query::parse_as("a:b", syntax, NOON_MS, parse_at).unwrap().into());
        let sent = search.parameters().into_iter().find(|(name, _)| *name == "syntax");
        assert_eq!(sent.unzip().1.as_deref(), Some(expected));
    }
}

#[test]
fn query_for_nodes_of_the_previous_release_names_their_revision_and_may_ignore_bounds() {
    for syntax in [None, Some(Syntax::Kql)] {
        let query = Query::parse_as("a:b", syntax, NOON_MS, parse_at).unwrap();
        let mut search = Search::default();
        search.event.query = Some(query.into());
        search.event.accepts_any_revision = true;
        search.event.ignores_bounds = true;

        let sent = search.parameters();
        assert!(sent.contains(&("revision", "5".into())), "{sent:?}");
        assert!(sent.contains(&("ignoreBounds", "true".into())), "{sent:?}");
    }
}
