//! What the rows say of a payload, and the format that they have.

use super::{Disk, carrying, ordering};
use cretoai_consensus::engine::{Mark, Write};
use cretoai_store::FORMAT;
use cretoai_store_harness::raw;
use cretoai_types::{Epoch, Height, Outcome, Payload, Phase, Sequence, View, encode};
use std::sync::Arc;

#[test]
fn outcomes_do_not_depend_on_how_many_decisions_a_turn_executes() {
    use Outcome::{Crowded, Duplicate, Early, Executed, Expired};
    let duplicate = Duplicate { executed_at: Sequence(1) };
    for outcomes in [
        vec![Executed, Expired],
        vec![Executed, Expired, Early],
        vec![Expired, Expired],
        vec![Expired, Executed, Expired],
        vec![Crowded, Early, Executed, duplicate, Expired],
        vec![Crowded, Expired, Early],
    ] {
        let payload =
            Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data: b"once".to_vec() };
        let (mut live, mut late) = (Disk::new(), Disk::new());
        for write in ordering(&mut live, &payload, &outcomes) {
            live.write(vec![write]);
        }
        let turn = ordering(&mut late, &payload, &outcomes);
        late.write(turn);
        let id = payload.id(live.genesis.chain_id());
        let [live, late] = [live, late].map(|disk| disk.storage.location(&id).unwrap().unwrap());
        assert_eq!((live.sequence, live.outcome), (late.sequence, late.outcome), "{outcomes:?}");
    }
}

/// Another release may have written them, or may read them. A change of a row is a change of the
/// format.
#[test]
fn the_rows_of_a_format_never_change() {
    assert_eq!(FORMAT, 7);
    let mut disk = Disk::new();
    let payload =
        Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data: b"kept".to_vec() };
    let vertex = carrying(&disk, 2, &payload);
    let mut execution = Arc::unwrap_or_clone(disk.execution(true, 0));
    execution.record.vertices = vec![vertex.id()];
    execution.vertices = vec![(Arc::clone(&vertex), vec![Outcome::Executed])];
    let (record, chain_hash) = (execution.record.clone(), execution.chain_hash);
    let mark = Mark {
        epoch: Epoch(0),
        view: View(2),
        vote: Some((View(2), Sequence(1), Phase::Commit)),
        height: Height(5),
        checkpoint: Sequence(0),
    };
    disk.write(vec![
        Write::Vertex(Arc::clone(&vertex)),
        Write::Execution(Arc::new(execution)),
        Write::Mark(mark),
    ]);
    let id = payload.id(disk.genesis.chain_id());
    let Disk { folder, storage, .. } = disk;
    drop(storage);

    let first = 1_u64.to_be_bytes();
    let place = [2_u32.to_be_bytes().as_slice(), &first, &vertex.id().0].concat();
    let (places, outcomes) = (vec![(2_u32, 1_u64)], vec![vec![0_u8]]);
    let executed = vec![(2_u32, id, 9_000_u64)];
    let vote = Some((2_u64, 1_u64, 2_u8));
    let rows = [
        ("vertices", place.clone(), encode(vertex.vertex())),
        ("metadata", place, encode(&(1_u64, 0_u32))),
        ("finalized", first.to_vec(), encode(&(0_u64, record, chain_hash, places, outcomes))),
        ("payloads", id.0.to_vec(), encode(&(1_u64, 0_u32, 0_u32, 0_u32, 0_u8))),
        ("recent", [9_u64.to_be_bytes(), first].concat(), encode(&executed)),
        ("consensus", b"mark".to_vec(), encode(&(0_u64, 2_u64, vote, 5_u64, 0_u64))),
    ];
    let db = raw(folder.path());
    for (family, key, value) in rows {
        let found = db.get_cf(&db.cf_handle(family).unwrap(), key).unwrap();
        assert_eq!(found, Some(value), "{family}");
    }
}
