//! The same verdicts as those of AWS-LC itself.

use aws_lc_rs::{
    encoding::AsRawBytes,
    signature::{KeyPair, ML_DSA_87, ML_DSA_87_SIGNING, PqdsaKeyPair, UnparsedPublicKey},
};
use cretoai_mldsa::{ExpandedKey, SIGNATURE};

/// Where the hints begin in a signature: the indices of ones, and how many each polynomial has.
const HINTS: usize = SIGNATURE - 83;

#[test]
fn both_verify_the_same_signatures() {
    for seed in 0..16_u8 {
        let pair = PqdsaKeyPair::from_seed(&ML_DSA_87_SIGNING, &[seed; 32]).unwrap();
        let public = pair.public_key().as_ref();
        let key = ExpandedKey::new(public.try_into().unwrap());
        let raw = pair.private_key().as_raw_bytes().unwrap();
        let secret = raw.as_ref().try_into().unwrap();

        let message = vec![seed; usize::from(seed) * 100];
        let mut of_aws_lc = [0; SIGNATURE];
        pair.sign(&message, &mut of_aws_lc).unwrap();
        let own = key.sign(secret, &message).unwrap();
        let judge = |message: &[u8], signature: &[u8; SIGNATURE]| {
            let verdict = key.verify(message, signature);
            let expected = UnparsedPublicKey::new(&ML_DSA_87, public).verify(message, signature);
            assert_eq!(verdict, expected.is_ok());
            verdict
        };
        for signature in [of_aws_lc, own] {
            assert!(judge(&message, &signature));
            assert!(!judge(b"another", &signature));
            // Bits of the challenge, of the response, and of all hints.
            let places = (0..64).step_by(9).chain((64..HINTS).step_by(97)).chain(HINTS..SIGNATURE);
            for place in places {
                let mut changed = signature;
                changed[place] ^= 1 << (place % 8);
                assert!(!judge(&message, &changed), "byte {place} does not matter");
            }
        }
    }
}

#[test]
fn a_message_is_signed_differently_each_time() {
    let pair = PqdsaKeyPair::from_seed(&ML_DSA_87_SIGNING, &[7; 32]).unwrap();
    let key = ExpandedKey::new(pair.public_key().as_ref().try_into().unwrap());
    let raw = pair.private_key().as_raw_bytes().unwrap();
    let secret = raw.as_ref().try_into().unwrap();
    assert_ne!(key.sign(secret, b"same"), key.sign(secret, b"same"));
}

#[test]
fn a_secret_key_does_not_sign_with_another_public_one() {
    let [own, other] =
        [1_u8, 2].map(|seed| PqdsaKeyPair::from_seed(&ML_DSA_87_SIGNING, &[seed; 32]).unwrap());
    let key = ExpandedKey::new(own.public_key().as_ref().try_into().unwrap());
    let raw = other.private_key().as_raw_bytes().unwrap();
    let secret = raw.as_ref().try_into().unwrap();
    assert!(key.sign(secret, b"message").is_none());
}
