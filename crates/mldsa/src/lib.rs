//! ML-DSA-87 (FIPS 204) for keys that verify or sign often.
//!
//! Three quarters of a verification, and a third of a signature, go into the matrix that a public
//! key stands for. AWS-LC computes it for each signature. [`ExpandedKey`] keeps it, and leaves all
//! else to the same functions of AWS-LC, which `build.rs` compiles from the sources in the crate
//! `aws-lc-sys`.

use std::ffi::c_int;

/// The bytes of a public key.
pub const PUBLIC_KEY: usize = 2592;
/// The bytes of a secret key, as FIPS 204 encodes it.
pub const SECRET_KEY: usize = 4896;
/// The bytes of a signature.
pub const SIGNATURE: usize = 4627;

/// `struct key` in `mldsa87.c`.
#[repr(C, align(32))]
struct Key([u8; 60_000]);

unsafe extern "C" {
    fn cretoai_mldsa87_expand(key: *mut Key, encoded: *const [u8; PUBLIC_KEY]);
    fn cretoai_mldsa87_verify(
        key: *const Key,
        message: *const u8,
        length: usize,
        signature: *const [u8; SIGNATURE],
    ) -> c_int;
    fn cretoai_mldsa87_sign(
        key: *const Key,
        secret: *const [u8; SECRET_KEY],
        message: *const u8,
        length: usize,
        signature: *mut [u8; SIGNATURE],
    ) -> c_int;
    #[cfg(feature = "deterministic")]
    fn cretoai_mldsa87_sign_deterministic(
        key: *const Key,
        secret: *const [u8; SECRET_KEY],
        message: *const u8,
        length: usize,
        signature: *mut [u8; SIGNATURE],
    ) -> c_int;
}

/// A public key with its matrix: 60 KB.
pub struct ExpandedKey(Box<Key>);

impl ExpandedKey {
    /// Expands a public key. Any bytes are one.
    #[must_use]
    pub fn new(encoded: &[u8; PUBLIC_KEY]) -> Self {
        // SAFETY: it takes no arguments and may be called repeatedly, from any thread.
        unsafe { aws_lc_sys::CRYPTO_library_init() };
        let mut key = Box::new(Key([0; _]));
        // SAFETY: `key` has the size and alignment of the C struct, which the call fills.
        unsafe { cretoai_mldsa87_expand(&raw mut *key, encoded) };
        Self(key)
    }

    /// Whether `signature` is one of this key over `message`, with an empty context.
    #[must_use]
    pub fn verify(&self, message: &[u8], signature: &[u8; SIGNATURE]) -> bool {
        // SAFETY: `new` filled the key. The call only reads, and no more than the given lengths.
        unsafe {
            cretoai_mldsa87_verify(&raw const *self.0, message.as_ptr(), message.len(), signature)
                == 0
        }
    }

    /// Signs `message` with an empty context (hedged: two signatures of one message differ).
    /// Returns nothing if `secret` belongs to another public key, or if AWS-LC cannot sign.
    #[must_use]
    pub fn sign(&self, secret: &[u8; SECRET_KEY], message: &[u8]) -> Option<[u8; SIGNATURE]> {
        let mut signature = [0; SIGNATURE];
        // SAFETY: as in `verify`, and the call writes to nothing but `signature`.
        let result = unsafe {
            cretoai_mldsa87_sign(
                &raw const *self.0,
                secret,
                message.as_ptr(),
                message.len(),
                &raw mut signature,
            )
        };
        (result == 0).then_some(signature)
    }

    /// Like [`Self::sign`], but one message always gets the same signature. It is for simulators:
    /// hedging protects a real key against fault attacks.
    #[cfg(feature = "deterministic")]
    #[must_use]
    pub fn sign_deterministic(
        &self,
        secret: &[u8; SECRET_KEY],
        message: &[u8],
    ) -> Option<[u8; SIGNATURE]> {
        let mut signature = [0; SIGNATURE];
        // SAFETY: as in `sign`.
        let result = unsafe {
            cretoai_mldsa87_sign_deterministic(
                &raw const *self.0,
                secret,
                message.as_ptr(),
                message.len(),
                &raw mut signature,
            )
        };
        (result == 0).then_some(signature)
    }
}
