//! Seeded differential tests against RustCrypto's `ml-dsa`, which shares no code with AWS-LC.
//!
//! Signatures are mutated at the bounds that FIPS 204 checks: the norm of the response `z`, and the
//! encoding of the hints.

use aws_lc_rs::{
    encoding::AsRawBytes,
    signature::{KeyPair as _, ML_DSA_87_SIGNING, PqdsaKeyPair},
};
use cretoai_mldsa::{ExpandedKey, SECRET_KEY, SIGNATURE};
use ml_dsa::{ExpandedSigningKey, MlDsa87, VerifyingKey};
use rand::{RngExt, SeedableRng, rngs::StdRng};

type Signature = [u8; SIGNATURE];

// The parameters of ML-DSA-87 (FIPS 204, table 1).
const GAMMA1: i32 = 1 << 19;
const BETA: i32 = 120;
const OMEGA: usize = 75;
const K: usize = 8;
const L: usize = 7;

/// The offset of `z`, which has 20 bits for each coefficient.
const Z: usize = 64;
/// The offset of the hints: [`OMEGA`] indices, then the running count after each polynomial.
const INDICES: usize = Z + L * 256 * 20 / 8;
const COUNTS: usize = INDICES + OMEGA;

/// One key in both implementations.
struct Key {
    ours: ExpandedKey,
    secret: [u8; SECRET_KEY],
    signer: ExpandedSigningKey<MlDsa87>,
    verifier: VerifyingKey<MlDsa87>,
}

impl Key {
    fn from_seed(seed: [u8; 32]) -> Box<Self> {
        let pair = PqdsaKeyPair::from_seed(&ML_DSA_87_SIGNING, &seed).unwrap();
        let signer = ExpandedSigningKey::<MlDsa87>::from_seed(&seed.into());
        let verifier = signer.verifying_key();
        assert_eq!(pair.public_key().as_ref(), verifier.encode().as_slice(), "public keys differ");
        Box::new(Self {
            ours: ExpandedKey::new(pair.public_key().as_ref().try_into().unwrap()),
            secret: pair.private_key().as_raw_bytes().unwrap().as_ref().try_into().unwrap(),
            signer,
            verifier,
        })
    }

    /// Signs with the other implementation, deterministically.
    fn sign(&self, message: &[u8], context: &[u8]) -> Signature {
        let signature = self.signer.sign_deterministic(message, context).unwrap();
        signature.encode().as_slice().try_into().unwrap()
    }

    /// The verdict, on which both implementations must agree.
    fn verifies(&self, message: &[u8], signature: &Signature) -> bool {
        let expected = ml_dsa::Signature::<MlDsa87>::try_from(signature.as_slice())
            .is_ok_and(|decoded| self.verifier.verify_with_context(message, &[], &decoded));
        assert_eq!(self.ours.verify(message, signature), expected, "the verdicts differ");
        expected
    }
}

/// Calls `test` with a key, a message and a valid signature for each of some seeds.
fn for_each_seed(test: impl Fn(&mut StdRng, &Key, &[u8], Signature)) {
    // 136 bytes are a block of SHAKE256, of which the key's hash and the prefix take 66.
    for (seed, length) in (0..).zip([0, 1, 69, 70, 71, 4096]) {
        let mut rng = StdRng::seed_from_u64(seed);
        let key = Key::from_seed(rng.random());
        let message: Vec<u8> = (0..length).map(|_| rng.random()).collect();
        test(&mut rng, &key, &message, key.sign(&message, &[]));
    }
}

fn with_coefficient(mut signature: Signature, index: usize, value: i32) -> Signature {
    let packed = GAMMA1 - value;
    for bit in 0..20 {
        let at = Z * 8 + index * 20 + bit;
        signature[at / 8] &= !(1 << (at % 8));
        signature[at / 8] |= u8::from(packed >> bit & 1 == 1) << (at % 8);
    }
    signature
}

/// The indices of the hints of each polynomial.
fn hints(signature: &Signature) -> Vec<Vec<u8>> {
    let mut start = INDICES;
    let polynomial = |count: &u8| {
        let end = INDICES + usize::from(*count);
        signature[std::mem::replace(&mut start, end)..end].to_vec()
    };
    signature[COUNTS..].iter().map(polynomial).collect()
}

fn with_hints(mut signature: Signature, hints: &[Vec<u8>]) -> Signature {
    let mut indices = hints.concat();
    indices.resize(OMEGA, 0);
    signature[INDICES..COUNTS].copy_from_slice(&indices);
    let mut count = 0;
    for (slot, polynomial) in signature[COUNTS..].iter_mut().zip(hints) {
        count += polynomial.len() as u8;
        *slot = count;
    }
    signature
}

#[test]
fn each_implementation_verifies_the_signatures_of_the_other() {
    for_each_seed(|_, key, message, signature| {
        assert!(key.verifies(message, &signature));
        assert!(key.verifies(message, &key.ours.sign(&key.secret, message).unwrap()));
    });
}

#[test]
fn another_message_length_context_or_key_is_rejected() {
    for_each_seed(|rng, key, message, signature| {
        assert!(!key.verifies(&[message, &[0]].concat(), &signature));
        if let Some((_, shorter)) = message.split_last() {
            assert!(!key.verifies(shorter, &signature));
        }
        assert!(!key.verifies(message, &key.sign(message, b"context")));
        assert!(!Key::from_seed(rng.random()).verifies(message, &signature));
    });
}

#[test]
fn a_coefficient_changed_to_the_norm_bound_is_rejected() {
    let bound = GAMMA1 - BETA;
    for_each_seed(|rng, key, message, signature| {
        for index in [0, rng.random_range(0..L * 256), L * 256 - 1] {
            for value in [bound - 1, bound, GAMMA1, 1 - bound, -bound, 1 - GAMMA1] {
                assert!(!key.verifies(message, &with_coefficient(signature, index, value)));
            }
        }
    });
}

/// These encode the same hints as the valid signature, so only the decoder can reject them.
#[test]
fn a_non_canonical_encoding_of_the_hints_is_rejected() {
    for_each_seed(|_, key, message, signature| {
        let valid = hints(&signature);
        assert_eq!(with_hints(signature, &valid), signature);
        let used = valid.concat().len();
        for polynomial in (0..K).filter(|polynomial| valid[*polynomial].len() > 1) {
            let mut unordered = valid.clone();
            unordered[polynomial].swap(0, 1);
            assert!(!key.verifies(message, &with_hints(signature, &unordered)));
            if used < OMEGA {
                let mut repeated = valid.clone();
                repeated[polynomial].insert(0, valid[polynomial][0]);
                assert!(!key.verifies(message, &with_hints(signature, &repeated)));
            }
        }
        for unused in used..OMEGA {
            let mut padded = signature;
            padded[INDICES + unused] = 1;
            assert!(!key.verifies(message, &padded));
        }
    });
}

#[test]
fn a_hint_count_that_decreases_or_exceeds_omega_is_rejected() {
    for_each_seed(|_, key, message, signature| {
        for at in COUNTS..SIGNATURE {
            for count in [0, OMEGA as u8, OMEGA as u8 + 1, u8::MAX] {
                let mut changed = signature;
                changed[at] = count;
                assert_eq!(key.verifies(message, &changed), changed == signature);
            }
        }
    });
}

#[test]
fn a_flipped_bit_is_rejected() {
    for_each_seed(|rng, key, message, signature| {
        for part in [0..Z, Z..INDICES, INDICES..SIGNATURE] {
            for _ in 0..8 {
                let mut changed = signature;
                changed[rng.random_range(part.clone())] ^= 1 << rng.random_range(0..8);
                assert!(!key.verifies(message, &changed));
            }
        }
    });
}
