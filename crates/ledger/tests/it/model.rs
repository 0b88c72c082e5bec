//! Events as plain values, and queries that are evaluated on those values.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

pub const NOON_MS: u64 = 1_709_294_400_000;
pub const TOPICS: [&str; 3] = ["app", "app-2", "db"];
const USERS: [&str; 3] = ["ada", "Adam Smith", "zoë"];
const VERBS: [&str; 2] = ["get", "delete"];
const WORDS: [&str; 12] = [
    "disk",
    "Disks",
    "FULL",
    "größe",
    "a_b",
    "10.0.3.4",
    "10.0.3.44",
    "<tag>",
    "x/y",
    "say\"hi",
    "c:\\new",
    "unquestionably",
];

#[derive(Clone, Debug)]
pub struct Event {
    pub topic: &'static str,
    pub user: Option<&'static str>,
    pub verb: &'static str,
    pub size: u64,
    pub hour: u64,
    /// Words with a space or a line break between them.
    pub note: String,
    /// Unique in a history.
    pub token: String,
}

fn pick(rng: &mut StdRng, from: &[&'static str]) -> &'static str {
    from.choose(rng).unwrap()
}

impl Event {
    pub fn random(rng: &mut StdRng, number: usize) -> Self {
        let topic = pick(rng, &TOPICS);
        let note = [pick(rng, &WORDS), pick(rng, &[" ", " ", "\n"]), pick(rng, &WORDS)].concat();
        Self {
            topic,
            user: (topic != "db" && rng.random_ratio(9, 10)).then(|| pick(rng, &USERS)),
            verb: pick(rng, &VERBS),
            // Beyond the precision of a float.
            size: (1 << 60) + rng.random_range(0..5),
            hour: rng.random_range(0..4),
            note,
            token: format!("t{number}k"),
        }
    }

    pub const fn time_ms(&self) -> u64 {
        NOON_MS + self.hour * 3_600_000
    }
}

pub struct Query {
    pub text: String,
    pub holds: Box<dyn Fn(&Event) -> bool>,
}

fn query(text: String, holds: impl Fn(&Event) -> bool + 'static) -> Query {
    Query { text, holds: Box::new(holds) }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn has_word(event: &Event, word: &str) -> bool {
    event.note.split([' ', '\n']).any(|own| own.to_lowercase() == word.to_lowercase())
}

fn term(rng: &mut StdRng, events: &[Event]) -> Query {
    let Event { token, note, size, verb, topic, hour, .. } = events.choose(rng).unwrap().clone();
    let (word, user) = (pick(rng, &WORDS), pick(rng, &USERS));
    match rng.random_range(0..15) {
        0 => query(token.to_uppercase(), move |event| event.token == token),
        1 => query(quoted(word), move |event| has_word(event, word)),
        2 => query("dis*".into(), |event| has_word(event, "disk") || has_word(event, "disks")),
        3 => query(
            format!("contains:{}", quoted(&word[1..].replace("röße", "RÖ"))),
            move |event| {
                event.note.to_lowercase().contains(&word[1..].replace("röße", "rö").to_lowercase())
            },
        ),
        4 => query(format!("ref.token:{token}"), move |event| event.token == token),
        5 => query(format!("actor:{}", quoted(user)), move |event| event.user == Some(user)),
        6 => query("actor:A*".into(), |event| event.user == Some("Adam Smith")),
        7 => query(pick(rng, &["actor:*", "_exists_:user"]).into(), |event| event.user.is_some()),
        8 => query(format!("action:{verb}"), move |event| event.verb == verb),
        9 => query(format!("size:>{size}"), move |event| event.size > size),
        10 => query(format!("/size:[{size} TO {}}}", size + 2), move |event| {
            (size..size + 2).contains(&event.size)
        }),
        11 => query(format!("topic:{topic}"), move |event| event.topic == topic),
        12 => {
            let field = pick(rng, &["eventTime", "ts"]);
            query(format!("{field}:<=2024-03-01T{}:00:00Z", 12 + hour), move |own| own.hour <= hour)
        }
        13 => query(format!("/user:({} OR ada)", quoted(user)), move |event| {
            event.user == Some(user) || event.user == Some("ada")
        }),
        _ => query(format!("plain:{}", quoted(&note)), move |event| event.note == note),
    }
}

pub fn random_query(rng: &mut StdRng, events: &[Event], depth: usize) -> Query {
    let choice = if depth == 0 { 0 } else { rng.random_range(0..5) };
    if choice < 2 {
        return term(rng, events);
    }
    let [left, right] = [(); 2].map(|()| random_query(rng, events, depth - 1));
    let (one, other) = (left.text, right.text);
    match choice {
        2 => query(format!("{}({one})", pick(rng, &["NOT ", "-"])), move |event| {
            !(left.holds)(event)
        }),
        3 => query(format!("({one} OR {other})"), move |event| {
            (left.holds)(event) || (right.holds)(event)
        }),
        _ => query(format!("{one}{}{other}", pick(rng, &[" ", " AND "])), move |event| {
            (left.holds)(event) && (right.holds)(event)
        }),
    }
}
