#![allow(clippy::unwrap_used)]

use super::*;
use cretoai_archive::TailPayload;
use cretoai_types::NodeId;

const OLDER: Hash = Hash([1; 32]);
const NEWER: Hash = Hash([2; 32]);

/// Returns the entry of a step in the resubmission of the older chain's records 11 to `last`.
fn step(action: Action, last: u64, sender: &str) -> Payload {
    let target = OLDER.to_string();
    let event = Event { action, target, first: 11, last, payloads: 1, skipped: 0, claim: None };
    let metadata = Metadata { sender: sender.to_owned(), ..Metadata::default() };
    let data = metadata.inline(&serde_json::to_vec(&event).unwrap()).unwrap();
    Payload { key: [0; 16], valid_until_ms: 0, topic: Topic::new(ADMIN_TOPIC).ok(), data }
}

#[test]
fn resubmission_inside_a_later_tail_counts_before_and_after_that_tail_is_resubmitted() {
    let older = VerifiedTail { first: 11, last: 15, time_ms: 0, payloads: Vec::new() };
    let left = |first, is_started| Some((Records { chain_id: OLDER, first, last: 15 }, is_started));
    for (payload, before, after) in [
        (step(Action::Finish, 15, SENDER), None, None),
        (step(Action::Finish, 14, SENDER), left(15, false), left(15, false)),
        (step(Action::Start, 15, SENDER), left(11, true), left(11, false)),
        (step(Action::Finish, 15, "client"), left(11, false), left(11, false)),
    ] {
        let (id, lane) = (payload.id(NEWER), NodeId(0));
        let executed =
            TailPayload { id, sequence: 40, index: 0, time_ms: 0, lane, payload: &payload };
        let newer = VerifiedTail { first: 40, last: 41, time_ms: 0, payloads: vec![executed] };
        let (whole, mut events) = (Records { chain_id: NEWER, first: 40, last: 41 }, Vec::new());
        assert_eq!(remaining(NEWER, &newer, &mut events), Some((whole, false)));
        assert_eq!(remaining(OLDER, &older, &mut events), before);
        // Once the newer tail is gone, the ledger has only the ends that were copied from it.
        assert_eq!(remaining(OLDER, &older, &mut ends_in(&newer)), after);
    }
}
