//! The objects stand alone: they are linked with no engine, runtime, transport, store, Kubernetes
//! client or cryptographic library, so that anything may verify them offline.

use cretoai_test_support::linked;

#[test]
fn the_objects_are_linked_with_a_hash_and_an_encoding_alone() {
    linked::assert_linked_with_allowed_crates_alone("cretoai-types", &["cretoai-types"]);
}
