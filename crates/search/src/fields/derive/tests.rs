#![allow(clippy::unwrap_used)]

use super::*;
use crate::Cancellation;
use cretoai_entry::json;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;

const SAMPLES: [&str; 3] = [
    include_str!("../../../tests/it/samples/cloud.txt"),
    include_str!("../../../tests/it/samples/services.txt"),
    include_str!("../../../tests/it/samples/hosts.txt"),
];
/// The second makes the shipped profiles spend its budget.
const OWN: [&str; 2] =
    ["{name: own, target: user, timeFormat: '%d.%m.%Y'}", "{name: own, unwrap: [log, data]}"];
const NAMES: [&str; 9] =
    ["user", "user.name", "approved_by", "actor.id", "status", "message", "$names", "", "a\0b"];
const VALUES: [&str; 7] =
    ["null", "true", r#""""#, "403", r#""user=bo action=x""#, r#"{"name":"ada"}"#, r#"["a","b"]"#];

type Member = (String, String);

fn members(event: &str) -> Vec<Member> {
    let all = json::members(event.as_bytes());
    all.map(|(name, value)| (name.into(), String::from_utf8_lossy(value).into())).collect()
}

fn mutate(own: &mut Vec<Member>, pool: &[Member], rng: &mut StdRng) {
    let (at, value) = (rng.random_range(0..own.len()), VALUES.choose(rng).unwrap().to_string());
    match rng.random_range(0..6) {
        0 => own.insert(at, pool.choose(rng).unwrap().clone()),
        1 => own.insert(at, (NAMES.choose(rng).unwrap().to_string(), value)),
        2 if own.len() > 1 => drop(own.remove(at)),
        3 if !members(&own[at].1).is_empty() => {
            let (parent, object) = own.remove(at);
            let dotted = |(name, value)| (format!("{parent}.{name}"), value);
            own.extend(members(&object).into_iter().map(dotted));
        }
        // The shape stays, so a cached fact about a value would show.
        _ => own[at].1 = value,
    }
}

fn wrapped(event: String, wrapper: usize) -> String {
    match wrapper {
        0 => json!({ "log": event }).to_string(),
        1 => json!({ "event": event }).to_string(),
        2 => format!(r#"{{"specversion":"1.0","data":{event}}}"#),
        3 => {
            let user = json!({ "key": "user.name", "value": { "stringValue": "cy" } });
            let record = json!({ "body": { "stringValue": event }, "attributes": [user] });
            json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] }).to_string()
        }
        _ => event,
    }
}

#[test]
fn shapes_change_neither_fields_nor_the_remaining_budget() {
    let (mut rng, cancellation) = (StdRng::seed_from_u64(1), Cancellation::default());
    let own = OWN.map(|text| Arc::new(Profile::from_yaml(text).unwrap().remove(0)));
    let mut samples: Vec<_> = SAMPLES.into_iter().flat_map(str::lines).map(members).collect();
    samples.retain(|sample| !sample.is_empty());
    let pool = samples.concat();
    for mut sample in samples.into_iter().cycle().take(1_000) {
        let (wrapper, is_for_index) = (rng.random_range(0..7), rng.random());
        let own = *[&own[..0], &own[..1], &own[1..]].choose(&mut rng).unwrap();
        for _ in 0..8 {
            let texts = sample.iter().map(|(name, value)| format!("{}:{value}", json!(name)));
            let event = wrapped(format!("{{{}}}", texts.collect::<Vec<_>>().join(",")), wrapper);
            let [cached, plain] = [true, false].map(|uses_shapes| {
                let budget = &Budget::for_event(event.len(), &cancellation);
                let derivation = Derivation {
                    topic: "t",
                    own,
                    recorded_ms: 0,
                    is_for_index,
                    uses_shapes,
                    clock: None,
                    depth: 0,
                    is_too_deep: &std::cell::Cell::new(false),
                    is_wrapped: &std::cell::Cell::new(false),
                    budget,
                    shipped_budget: &Budget::unlimited(&cancellation),
                    layers: None,
                };
                (derivation.fields(&Layer::new("", event.as_bytes(), None)), budget.left())
            });
            assert_eq!(cached, plain, "{event}");
            mutate(&mut sample, &pool, &mut rng);
        }
    }
}
