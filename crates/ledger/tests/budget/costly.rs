//! Generates profiles, queries and events whose cost is large for their size.

use cretoai_intake::profile::Profile;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Map, Value, json};
use std::sync::Arc;

const FIELDS: [&str; 7] = ["actor", "action", "outcome", "target", "address", "time", "message"];
/// Several spellings of each member of an [`event`].
pub const PATHS: [&str; 10] =
    ["a", "/a", "list", "/list", "list.0", "deep.a", "/deep/a", "inner", "k1", "absent"];

/// A number up to `most` whose order of magnitude is uniform, and often `most` itself.
pub fn magnitude(rng: &mut StdRng, most: usize) -> usize {
    (most as f64).powf(rng.random_range(0.0..1.4_f64).min(1.0)) as usize
}

fn repeat(rng: &mut StdRng, pieces: &[&str], most: usize) -> String {
    pieces.choose(rng).unwrap().repeat(magnitude(rng, most))
}

fn paths(rng: &mut StdRng) -> Value {
    let (count, path) = (magnitude(rng, 500), *PATHS.choose(rng).unwrap());
    match rng.random_range(0..4) {
        0 => (0..count).map(|number| format!("k{number}")).collect(),
        1 => json!(vec![path; count]),
        _ => json!(vec!["a"; count]),
    }
}

fn pattern(rng: &mut StdRng) -> String {
    let count = magnitude(rng, 300);
    match rng.random_range(0..6) {
        0 => format!("[xy]*x[xy]{{{count}}}z?"),
        1 => "(x?)".repeat(count),
        2 => {
            (0..count.min(99)).map(|number| format!("(?P<k{number}>")).collect::<String>()
                + ".*"
                + &")".repeat(count.min(99))
        }
        3 => "(.)(.*z|)".into(),
        4 => format!("(?:x{{0,{count}}}){{{}}}", magnitude(rng, 30)),
        _ => "(.+)".into(),
    }
}

fn condition(rng: &mut StdRng) -> Value {
    let test = match rng.random_range(0..3) {
        0 => json!({ "pattern": pattern(rng) }),
        1 => json!(vec![0; magnitude(rng, 1_000)]),
        _ => json!(true),
    };
    let mut all = vec![json!({ *PATHS.choose(rng).unwrap(): test }); magnitude(rng, 40)];
    all.push(json!({}));
    all.into()
}

fn alternative(rng: &mut StdRng) -> Value {
    let mut keys = Map::from_iter([("path".into(), paths(rng))]);
    for _ in 0..rng.random_range(0..4) {
        let (key, value) = match rng.random_range(0..8) {
            0 | 1 => ("join", repeat(rng, &["y", "\u{1}"], 2_000).into()),
            2..5 => ("value", repeat(rng, &["{}"], 1_000).into()),
            5 => ("pattern", pattern(rng).into()),
            6 => ("map", json!({ "*": repeat(rng, &["y"], 2_000) })),
            _ => ("when", condition(rng)),
        };
        keys.insert(key.into(), value);
    }
    keys.into()
}

fn profile(rng: &mut StdRng) -> Value {
    let mut keys = Map::from_iter([("name".into(), "costly".into())]);
    keys.insert(FIELDS[..4].choose(rng).unwrap().to_string(), alternative(rng));
    for _ in 0..rng.random_range(0..3) {
        let (key, value) = match rng.random_range(0..10) {
            0 => ("unwrap", json!(vec!["inner"; magnitude(rng, 500)])),
            1 => {
                ("roots", json!(vec![repeat(rng, &["deep.", "."], 400) + "a"; magnitude(rng, 12)]))
            }
            2 => ("empty", json!(vec![0; magnitude(rng, 1_000)])),
            3 => ("timeFormat", json!(vec!["%Y"; magnitude(rng, 1_000)])),
            4 => ("topics", json!(vec!["t"; magnitude(rng, 1_500)])),
            5 => ("when", condition(rng)),
            6 => ("patterns", json!(vec![pattern(rng); magnitude(rng, 60)])),
            7 => ("pairs", pattern(rng).into()),
            _ => (*FIELDS.choose(rng).unwrap(), alternative(rng)),
        };
        keys.insert(key.into(), value);
    }
    keys.insert("from".into(), "a".into());
    keys.into()
}

/// A profile that a server accepts. Those that it refuses on the way count towards the memory too.
pub fn accepted_profile(rng: &mut StdRng) -> Vec<Arc<Profile>> {
    let mut attempt = || {
        let text = Some(profile(rng).to_string()).filter(|text| text.len() <= 32 << 10)?;
        let profiles = vec![Arc::new(Profile::from_json(&text).ok()?)];
        Profile::check_all(&profiles).is_ok().then_some(profiles)
    };
    std::iter::repeat_with(&mut attempt).flatten().next().unwrap()
}

/// An event with one part of up to about `most` bytes.
pub fn event(rng: &mut StdRng, most: usize) -> Vec<u8> {
    let size = magnitude(rng, most);
    let mut event = json!({ "a": "x", "k1": rng.random_range(0..3), "time": "never" });
    let nested =
        |depth, inner: Value, wrap: fn(Value) -> Value| (0..depth).fold(inner, |it, _| wrap(it));
    match rng.random_range(0..6) {
        0 => event["list"] = (0..size / 7).map(|_| rng.random_range(0..999_999)).collect(),
        1 => {
            event["deep"] = nested(14, json!(vec![json!({ "a": "" }); size / 9]), |it| json!([it]))
        }
        2 => event["inner"] = nested(4, json!({ "a": "x" }), |it| json!({ "a": "x", "inner": it })),
        3 => (2..size / 12).for_each(|number| event[format!("k{number}")] = number.into()),
        _ => {
            event["a"] =
                (0..size).map(|_| if rng.random() { 'x' } else { 'y' }).collect::<String>().into()
        }
    }
    event.to_string().into()
}

/// A query that tests a derived field and up to 60 other things.
pub fn query(rng: &mut StdRng) -> String {
    let term = |rng: &mut StdRng| match rng.random_range(0..8) {
        0 => format!("{}:>1", PATHS.choose(rng).unwrap()),
        1 => format!("contains:{}", repeat(rng, &["x", "xy"], 8)),
        2 => repeat(rng, &["x", "never"], 4),
        3 => format!("k1:{}", rng.random_range(0..3)),
        4 => format!("{}:{}z*", PATHS.choose(rng).unwrap(), repeat(rng, &["*x", "*xy"], 5)),
        5 => {
            format!("{}:{}", PATHS.choose(rng).unwrap(), ["1e3", "10.0.0.0/8"].choose(rng).unwrap())
        }
        _ => format!("NOT {}:x*", FIELDS[..5].choose(rng).unwrap()),
    };
    let mut text = format!("{}:*", FIELDS[..5].choose(rng).unwrap());
    for _ in 1..magnitude(rng, 60) {
        text = format!("{text} {} {}", ["AND", "OR"].choose(rng).unwrap(), term(rng));
    }
    text
}
