//! A member's address records: decoded, and judged without a panic.

#![no_main]


use cretoai_test_support::objects::Check;
use cretoai_types::{Hash, PublicKey, SignedAddressRecord, decode, encode};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Ok(records) = decode::<Vec<SignedAddressRecord>>(bytes) else { return };
    assert_eq!(encode(&records), bytes);
    let key = PublicKey::from([0; PublicKey::SIZE]);
    for signed in &records {
        let _timely = signed.record.counts_at(signed.record.number);
        let _useful = signed.record.can_be_dialled();
        let _signed = signed.is_signed(Hash::ZERO, &key, &Check);
    }
});
