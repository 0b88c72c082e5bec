//! A vertex from the wire: decoded, checked, and its items judged by the state; never a panic. Its
//! payloads are the same without decoding.

#![no_main]


use cretoai_test_support::objects::{Check, genesis};
use cretoai_types::{
    ChainState, CheckedVertex, Domain, EncodedVertex, Epoch, Item, Validators, Vertex, decode,
    encode,
};
use libfuzzer_sys::fuzz_target;
use std::sync::{Arc, LazyLock};

static CHAIN: LazyLock<(Domain, Validators, ChainState)> = LazyLock::new(|| {
    let genesis = genesis(4);
    let domain = Domain { chain_id: genesis.chain_id(), epoch: Epoch(0) };
    (domain, genesis.validators(), ChainState::at_genesis(&genesis))
});

fuzz_target!(|bytes: &[u8]| {
    let encoded = EncodedVertex::parse(bytes);
    let Ok(vertex) = decode::<Vertex>(bytes) else {
        assert!(encoded.is_err());
        return;
    };
    assert_eq!(encode(&vertex), bytes);
    let encoded = encoded.expect("a vertex");
    assert_eq!(encoded.payloads.len(), vertex.payloads.len());
    let (domain, validators, state) = &*CHAIN;
    for (encoded, payload) in encoded.payloads.iter().zip(&vertex.payloads) {
        assert_eq!(encoded.id(domain.chain_id), payload.id(domain.chain_id));
    }
    for item in &vertex.items {
        match item {
            Item::Evidence(evidence) => {
                let _offence = state.could_count(validators, evidence);
                let _signed = evidence.is_signed(domain.chain_id, validators, &Check);
            }
            Item::Reconfig(order) => {
                let _next =
                    state.judge_reconfig(order, domain.chain_id, validators, state.time_ms, &Check);
            }
        }
    }
    let checked = CheckedVertex::check(vertex.clone(), domain, &Check, |author| {
        validators.member(author).map(|member| &member.key)
    });
    let _parents: Vec<_> = vertex.header.parents().collect();
    // The signature does not matter: a vertex that a quorum ordered is executed.
    let trusted = checked.unwrap_or_else(|_| CheckedVertex::trusted(vertex, domain));
    let judged =
        state.clone().judge_items(domain.chain_id, validators, None, &[Arc::new(trusted)], &Check);
    assert!(judged.counted.len() <= 4);
});
