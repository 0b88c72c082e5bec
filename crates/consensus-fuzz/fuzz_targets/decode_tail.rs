//! A survivor's tail, which is decoded and then verified from a fixed checkpoint.

#![no_main]

use cretoai_archive::{ChainProof, Tail};
use cretoai_types::{PublicKey, Signature, Verifier, decode, encode};
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;

/// Accepts every signature, so that mutations reach the code behind a certificate.
struct AcceptAll;

impl Verifier for AcceptAll {
    fn verify(&self, _: &PublicKey, _: &[u8], _: &Signature) -> bool {
        true
    }
}

static CHAIN: LazyLock<ChainProof> =
    LazyLock::new(|| decode(include_bytes!("../seeds/decode_tail.chain")).unwrap());

fuzz_target!(|bytes: &[u8]| {
    let Ok(tail) = decode::<Tail>(bytes) else { return };
    assert_eq!(encode(&tail), bytes);
    let Some(verified) = tail.verify(&CHAIN, &AcceptAll) else { return };
    let records = verified.first..=verified.last;
    assert!(!records.is_empty());
    assert!(verified.payloads.iter().all(|payload| records.contains(&payload.sequence)));
    assert!(verified.payloads.is_sorted_by_key(|payload| (payload.sequence, payload.index)));
});
