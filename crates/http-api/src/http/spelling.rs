//! Rejects query parameters that look like misspellings of important ones.
//!
//! Unknown parameters are ignored, because proxies and browsers add their own. The exception is a
//! near miss of a parameter whose absence loses data or changes the result.
//!
//! For example, `?topics=a` would store a submission without its topic (its label), and `?start=5`
//! would list the ledger's records from the beginning. Each group of routes has a list of the
//! parameters that it guards.
//!
//! A *record* is a block of the ledger, and its number is its *sequence*. A *vertex* is one node's
//! block of submissions, and an event's *subject* is what it is about.

use crate::http::error::ApiError;
use axum::http::{StatusCode, Uri};
use percent_encoding::percent_decode_str;

/// A parameter that must not be dropped silently.
pub(crate) struct Guarded {
    /// The name that the route reads. It is `None` if the route takes no such parameter, for
    /// example because the value belongs in a header.
    name: Option<&'static str>,
    /// The name in lower case, without punctuation. One edit away from it is a near miss.
    stem: &'static str,
    /// Other words for the parameter, in the same form as `stem`.
    synonyms: &'static [&'static str],
    /// The advice in the error.
    fix: &'static str,
}

const TOPIC: Guarded =
    Guarded { name: Some("topic"), stem: "topic", synonyms: &["topicname"], fix: "use ?topic=" };
const FROM: Guarded = Guarded {
    name: Some("from"),
    stem: "from",
    synonyms: &["start", "begin", "since", "after", "offset", "cursor", "next", "fromsequence"],
    fix: "use ?from= for the first one to return",
};
const TIME: Guarded =
    Guarded { name: Some("time"), stem: "time", synonyms: &["timems"], fix: "use ?time=" };
const VERTEX: Guarded =
    Guarded { name: Some("vertex"), stem: "vertex", synonyms: &[], fix: "use ?vertex=" };
const KEY: Guarded = Guarded {
    name: None,
    stem: "idempotencykey",
    synonyms: &[],
    fix: "send the header Idempotency-Key",
};
const VALID_UNTIL: Guarded =
    Guarded { name: None, stem: "validuntil", synonyms: &[], fix: "send the header Valid-Until" };
/// The list of records can start at a time or a vertex, but the stream of records cannot.
const STREAM_START: Guarded = Guarded {
    name: None,
    stem: "vertex",
    synonyms: &["time", "timems"],
    fix: "use ?from= with a sequence; GET /v1/records finds the one of a time or a vertex",
};
const SINCE: Guarded = Guarded {
    name: Some("since"),
    stem: "since",
    synonyms: &["from", "start", "begin", "after"],
    fix: "use ?since= for the start of the period",
};
const UNTIL: Guarded = Guarded {
    name: Some("until"),
    stem: "until",
    synonyms: &["to", "end", "before"],
    fix: "use ?until= for the end of the period",
};
const SUBJECT: Guarded = Guarded {
    name: None,
    stem: "subject",
    synonyms: &[],
    fix: "a raw payload has no subject; send the event to POST /v1/intake/{topic}",
};
/// The filters of a search, which an extract would ignore.
const FILTER: Guarded = Guarded {
    name: None,
    stem: "subject",
    synonyms: &[
        "sender",
        "sha256",
        "actor",
        "action",
        "outcome",
        "result",
        "target",
        "address",
        "subjectprefix",
        "contains",
        "field",
        "object",
        "eventsince",
        "eventuntil",
    ],
    fix: "an extract proves a whole topic and period; GET /v1/entries has filters",
};

/// The guarded parameters of an extract, the proof of all events of a topic in a period.
pub(crate) const EXTRACT: &[Guarded] = &[SINCE, UNTIL, FILTER];
/// The guarded parameters of a submission.
pub(crate) const SUBMIT: &[Guarded] = &[TOPIC, KEY, VALID_UNTIL, SUBJECT];
/// The guarded parameters of the list of records.
pub(crate) const RECORDS: &[Guarded] = &[FROM, TOPIC, TIME, VERTEX];
/// The guarded parameters of the stream of records.
pub(crate) const STREAM: &[Guarded] = &[FROM, TOPIC, STREAM_START];
/// The guarded parameters of any other paged list.
pub(crate) const PAGED: &[Guarded] = &[FROM];

/// The longest name that is compared. Longer ones are near no stem.
const LONGEST_NAME: usize = 40;

impl Guarded {
    /// Returns true if `name` is a synonym, or at most one edit away from the stem.
    fn is_near(&self, name: &str) -> bool {
        let name = percent_decode_str(name).filter(u8::is_ascii_alphanumeric);
        let name: String = name.map(|byte| char::from(byte.to_ascii_lowercase())).collect();
        self.synonyms.contains(&name.as_str()) || strsim::osa_distance(&name, self.stem) <= 1
    }
}

/// Rejects a near miss of a guarded parameter, unless the query also has the parameter itself.
pub(crate) fn check_spelling(uri: &Uri, guarded: &[Guarded]) -> Result<(), ApiError> {
    let names =
        uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split('=').next());
    // `wait` comes with nearly every submission, and is near nothing.
    let names = names.filter(|name| !matches!(*name, "" | "wait") && name.len() <= LONGEST_NAME);

    for parameter in guarded {
        let is_exact = |name: &str| {
            parameter.name.is_some_and(|exact| percent_decode_str(name).eq(exact.bytes()))
        };
        if names.clone().any(is_exact) {
            continue;
        }

        // The exact name of another parameter of the route is no misspelling of this one.
        let is_known = |name: &str| guarded.iter().any(|other| other.name == Some(name));
        if let Some(name) = names.clone().find(|name| !is_known(name) && parameter.is_near(name)) {
            let detail = format!("this route has no query parameter {name:?}");
            let error = ApiError::new(StatusCode::BAD_REQUEST, "bad_query", detail);
            return Err(error.field(parameter.name.unwrap_or("query")).fix(parameter.fix));
        }
    }
    Ok(())
}
