//! Tests of the module `scenarios::day_two`.

use bytes::Bytes;
use cretoai_client::api::BatchAnswer;
use cretoai_e2e::scenarios::day_two::{Change, QUIET, Seen, Write, place_of};
use cretoai_types::Hash;
use serde_json::json;
use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

#[test]
fn a_row_tells_the_times_around_a_change_apart_and_counts_what_failed_or_was_lost() {
    let began = Instant::now() + QUIET;
    let ended = began + Duration::from_secs(30);
    let (kept, gone) = (Hash::of_bytes(b"kept"), Hash::of_bytes(b"gone"));
    let write = |due: Instant, took: u64, id| Write {
        due,
        done: (took > 0).then(|| (due + Duration::from_millis(took), id)),
    };
    let second = Duration::from_secs(1);
    let writes = [
        write(began - 2 * QUIET, 900, gone),
        write(began - second, 20, kept),
        write(began, 300, kept),
        write(began + 10 * second, 500, gone),
        write(ended, 40, kept),
        write(ended + second, 0, kept),
        write(ended + QUIET, 700, gone),
    ];
    let change = Change { name: "a change", began, ended };
    let row = change.row(&writes, &HashSet::from([kept]));
    let wanted = ["a change", "30.0 s", "5", "1", "1", "19.50 s", "20 ms", "500 ms", "-"];
    assert_eq!(row, wanted);
}

#[test]
fn each_payload_of_a_request_counts_by_itself() {
    let answers = json!([
        { "status": 200, "payload": { "id": "aa", "status": "final", "sequence": 7, "index": 1,
            "chainHash": "bb" } },
        { "status": 202, "payload": { "id": "cc", "status": "pending" } },
    ]);
    let answers: Vec<BatchAnswer> = serde_json::from_value(answers).unwrap();
    let told = |position: usize| place_of(answers.get(position), &Bytes::new());
    assert_eq!(told(0).unwrap().place.sequence, 7);
    assert!(told(1).unwrap_err().to_string().contains("payload cc"));
    assert!(told(2).is_err(), "there is no answer to it");
}

#[test]
fn writes_that_failed_are_told_with_the_first_error() {
    let write = |done| Write { due: Instant::now(), done };
    let mut seen = Seen { writes: vec![write(None)], ..Seen::default() };
    seen.writes.push(write(Some((Instant::now(), Hash::ZERO))));
    assert_eq!(seen.failures(), "1 failed");
    seen.first_error = Some("no answer".into());
    assert_eq!(seen.failures(), "1 failed (the first: no answer)");
}
