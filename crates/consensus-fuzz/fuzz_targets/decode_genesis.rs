//! A genesis from a file or a peer, and an owner's offer or approval: decoded and verified, or
//! refused by name.

#![no_main]


use cretoai_test_support::objects::Check;
use cretoai_types::{Approval, ChainState, Genesis, Offer, SignedGenesis, Signer, decode, encode};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(offer) = decode::<Offer>(bytes) {
        assert_eq!(encode(&offer), bytes);
        let _refused = Genesis::of_owners(&[offer], &Check).map_err(|error| error.to_string());
    }
    if let Ok(approval) = decode::<Approval>(bytes) {
        assert_eq!(encode(&approval), bytes);
    }
    let Ok(mut signed) = SignedGenesis::decode(bytes) else { return };
    assert_eq!(signed.encode(), bytes);
    let _refused = signed.verify(&Check).map_err(|error| error.to_string());
    let _refused = signed.genesis.validate(&Check).map_err(|error| error.to_string());
    // The genesis is signed again with the keys that it names.
    let admins: Vec<_> = signed.genesis.admins.keys.iter().cloned().map(cretoai_test_support::objects::Key).collect();
    let signers: Vec<&dyn Signer> = admins.iter().map(|admin| admin as &dyn Signer).collect();
    signed = SignedGenesis::sign(signed.genesis, &signers);
    if signed.verify(&Check).is_ok() {
        let (validators, state) =
            (signed.genesis.validators(), ChainState::at_genesis(&signed.genesis));
        assert_eq!(validators.members.len(), state.tips.len());
        assert!(validators.quorum().q >= 1);
        let _root = state.root(&validators);
    }
});
