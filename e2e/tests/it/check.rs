//! Tests of the module `scenarios::check`.

use cretoai_e2e::{
    api::Place,
    scenarios::{Known, check::ordered},
};
use cretoai_types::Hash;

fn known(id: &str, sequence: u64, index: u32, hash: &str) -> Known {
    let place = Place { sequence, index, chain_hash: hash.into() };
    Known { id: id.into(), place, content: Hash::ZERO }
}

#[test]
fn one_place_holds_one_payload_and_one_sequence_has_one_hash() {
    assert!(
        ordered(&[
            known("a", 1, 0, "x"),
            known("b", 1, 1, "x"),
            known("c", 2, 0, "y"),
            known("c", 2, 0, "y")
        ])
        .is_ok()
    );
    assert!(ordered(&[known("a", 1, 0, "x"), known("b", 1, 0, "x")]).is_err());
    assert!(ordered(&[known("a", 1, 0, "x"), known("b", 1, 1, "y")]).is_err());
}
