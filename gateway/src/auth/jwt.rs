//! Verification of a JWT's signature and lifetime with one published key.

use super::{
    claims::Claims,
    rejection::{Check, Rejection},
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, Header, Validation, errors::ErrorKind,
};
use serde::Deserialize;

/// The tolerated difference between the provider's clock and ours, in seconds.
const LEEWAY: u64 = 30;

/// The members of a JWK (RFC 7517) that verification needs. Others may have any type.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Jwk {
    kid: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    kty: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl Jwk {
    /// The key and the algorithms that its type permits. Symmetric keys permit none: a published
    /// secret would let anyone sign.
    fn verifier(&self) -> Option<(DecodingKey, &'static [Algorithm])> {
        let (x, y) = (base64url(&self.x), base64url(&self.y));
        let curve = || DecodingKey::from_ec_components(&x, &y).ok();
        match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => Some((
                DecodingKey::from_rsa_raw_components(&integer(&self.n)?, &integer(&self.e)?),
                AlgorithmFamily::Rsa.algorithms(),
            )),
            ("EC", "P-256") => Some((curve()?, &[Algorithm::ES256])),
            ("EC", "P-384") => Some((curve()?, &[Algorithm::ES384])),
            ("OKP", "Ed25519") => {
                Some((DecodingKey::from_ed_components(&x).ok()?, &[Algorithm::EdDSA]))
            }
            _ => None,
        }
    }
}

/// Some providers publish padded or standard Base64, against RFC 7518.
fn base64url(text: &str) -> String {
    text.trim_end_matches('=').replace('+', "-").replace('/', "_")
}

/// A big-endian integer without the sign byte that Java's `BigInteger` puts before a modulus.
fn integer(text: &str) -> Option<Vec<u8>> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(base64url(text)).ok()?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// A provider's signing key.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) id: Option<String>,
    /// `None` for an unsupported key type.
    verifier: Option<(DecodingKey, &'static [Algorithm])>,
}

impl Key {
    /// Returns `None` for an encryption key and for anything that is not a JWK.
    pub(crate) fn parse(jwk: serde_json::Value) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(jwk).ok()?;
        let verifier = jwk.verifier();
        (jwk.purpose.as_deref() != Some("enc")).then_some(Self { id: jwk.kid, verifier })
    }

    /// The claims of a token that this key signed and that is valid now.
    pub(crate) fn verify(&self, token: &str) -> Result<Claims, Rejection> {
        let (key, algorithms) = self.verifier.as_ref().ok_or_else(|| {
            Check::Algorithm.failed(
                "the issuer's key is malformed or of an unsupported type; supported are RSA, \
                 P-256, P-384 and Ed25519",
            )
        })?;
        let validation = Validation {
            algorithms: algorithms.to_vec(),
            leeway: LEEWAY,
            validate_nbf: true,
            // Entries of one issuer may differ in their audience, so each entry checks it.
            validate_aud: false,
            ..Validation::default()
        };
        let verified = jsonwebtoken::decode::<Claims>(token, key, &validation);
        verified.map(|token| token.claims).map_err(|error| match error.kind() {
            ErrorKind::InvalidAlgorithm => {
                Check::Algorithm.failed("the token's algorithm (alg) does not fit the issuer's key")
            }
            ErrorKind::InvalidSignature => {
                Check::Signature.failed("the token's signature is invalid")
            }
            ErrorKind::ExpiredSignature => Check::Expired.failed("the token has expired (exp)"),
            ErrorKind::ImmatureSignature => {
                Check::NotYetValid.failed("the token is not valid yet (nbf)")
            }
            ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                Check::Malformed.failed(format!("the token's claim {name:?} is missing or invalid"))
            }
            _ => Check::Malformed.failed("the token is not a well-formed JWT"),
        })
    }
}

/// The header of a token, not yet verified.
pub(crate) fn header(token: &str) -> Result<Header, Rejection> {
    let header = jsonwebtoken::decode_header(token).map_err(|_| {
        Check::Algorithm.failed(
            "the token's header is malformed or names an unsupported algorithm (alg); supported \
             are RS256/384/512, PS256/384/512, ES256, ES384 and EdDSA",
        )
    })?;
    if header.crit.is_some() {
        return Err(Check::Malformed.failed("the token's header has critical extensions (crit)"));
    }
    Ok(header)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use aws_lc_rs::{
        hmac,
        rand::SystemRandom,
        rsa::KeySize,
        signature::{
            ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair,
            RSA_PKCS1_SHA256, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RsaEncoding, RsaKeyPair,
            RsaPublicKeyComponents,
        },
    };
    use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
    use serde_json::{Value, json};

    fn encode(bytes: impl AsRef<[u8]>) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
        let message = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        format!("{message}.{}", encode(sign(message.as_bytes())))
    }

    fn signed(algorithm: &str, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
        token(&json!({ "alg": algorithm }), &json!({ "exp": 9_000_000_000_u64 }), sign)
    }

    fn failed_check(jwk: &Value, token: &str) -> Option<Check> {
        let key = Key::parse(jwk.clone()).unwrap();
        header(token).and_then(|_| key.verify(token)).err().map(|rejection| rejection.check)
    }

    #[test]
    fn rsa_key_verifies_with_a_sign_byte_or_padding() {
        let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        let RsaPublicKeyComponents::<Vec<u8>> { n, e } = pair.public_key().into();
        let with_sign = [&[0], n.as_slice()].concat();
        let encodings: [(&str, &'static dyn RsaEncoding); 3] = [
            ("RS256", &RSA_PKCS1_SHA256),
            ("RS512", &RSA_PKCS1_SHA512),
            ("PS256", &RSA_PSS_SHA256),
        ];
        for (algorithm, encoding) in encodings {
            let token = signed(algorithm, |message| {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(encoding, &SystemRandom::new(), message, &mut signature).unwrap();
                signature
            });
            for n in [
                encode(&n),
                encode(&with_sign),
                BASE64_URL_SAFE.encode(&n),
                BASE64_STANDARD.encode(&with_sign),
            ] {
                let jwk = json!({ "kty": "RSA", "n": n, "e": encode(&e), "x5c": "not a list" });
                assert_eq!(failed_check(&jwk, &token), None, "{algorithm} {n}");
            }
        }
    }

    #[test]
    fn ec_key_verifies_only_the_algorithm_of_its_curve() {
        let pair = EcdsaKeyPair::generate(&ECDSA_P384_SHA384_FIXED_SIGNING).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(48);
        let jwk = json!({ "kty": "EC", "crv": "P-384", "x": encode(x), "y": encode(y) });
        let sign = |text: &[u8]| pair.sign(&SystemRandom::new(), text).unwrap().as_ref().to_vec();
        assert_eq!(failed_check(&jwk, &signed("ES384", sign)), None);
        for other in ["ES256", "RS256", "HS256", "none"] {
            assert_eq!(failed_check(&jwk, &signed(other, sign)), Some(Check::Algorithm), "{other}");
        }
    }

    #[test]
    fn published_symmetric_key_verifies_nothing() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"secret");
        let token = signed("HS256", |message| hmac::sign(&key, message).as_ref().to_vec());
        let jwk = json!({ "kty": "oct", "k": encode("secret") });
        assert_eq!(failed_check(&jwk, &token), Some(Check::Algorithm));
    }

    #[test]
    fn lifetime_and_header_are_checked_with_leeway() {
        let pair = Ed25519KeyPair::generate().unwrap();
        let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key()) });
        let check = |header: &Value, claims: &Value| {
            failed_check(&jwk, &token(header, claims, |text| pair.sign(text).as_ref().to_vec()))
        };
        let now = jsonwebtoken::get_current_timestamp();
        let (plain, later) = (json!({ "alg": "EdDSA", "typ": "at+jwt", "ver": 2 }), now + 600);
        for (claims, expected) in [
            (json!({ "exp": now - 1, "nbf": now + 20 }), None),
            (json!({ "exp": 9_000_000_000.5, "aud": [1, "ledger"] }), None),
            (json!({ "exp": now - 40 }), Some(Check::Expired)),
            (json!({ "exp": later, "nbf": later }), Some(Check::NotYetValid)),
            (json!({}), Some(Check::Malformed)),
            (json!({ "exp": later.to_string() }), Some(Check::Malformed)),
            (json!({ "exp": later, "nbf": null }), Some(Check::Malformed)),
        ] {
            assert_eq!(check(&plain, &claims), expected, "{claims}");
        }
        let critical = json!({ "alg": "EdDSA", "crit": ["b64"], "b64": true });
        assert_eq!(check(&critical, &json!({ "exp": later })), Some(Check::Malformed));
    }
}
