//! Reads a genesis from its bytes, or from the YAML or JSON of the ConfigMap that holds it.
//!
//! The ConfigMap is scanned and not parsed: the clients in other languages have no YAML parser and
//! must accept the same files. The scan decides nothing, because the chain id covers the result.

use crate::Error;
use cretoai_args::encoding::decode_text_lossy;
use cretoai_control::{api::decode_base64, keys::MlDsa87};
use cretoai_types::SignedGenesis;
use std::collections::BTreeSet;

/// A shorter value of a key `genesis` is a label or a name.
const SHORTEST_VALUE: usize = 64;

/// Decodes a genesis without verifying it.
///
/// # Errors
/// [`Error::NotAGenesis`], which says what is wrong with the bytes.
pub fn decode_genesis(bytes: &[u8]) -> Result<SignedGenesis, Error> {
    SignedGenesis::decode(bytes).or_else(|error| {
        let text = decode_text_lossy(bytes);
        if !text.contains("binaryData") && !text.contains("ConfigMap") {
            return Err(Error::NotAGenesis(error.reason));
        }
        let bytes = from_config_map(&text).map_err(|why| Error::NotAGenesis(why.to_owned()))?;
        SignedGenesis::decode(&bytes).map_err(|error| {
            Error::NotAGenesis(format!("binaryData.genesis is invalid: {}", error.reason))
        })
    })
}

/// Decodes a genesis and verifies its signatures and rules.
///
/// # Errors
/// [`Error::NotAGenesis`] or [`Error::Genesis`].
pub fn verify_genesis(bytes: &[u8]) -> Result<SignedGenesis, Error> {
    let signed = decode_genesis(bytes)?;
    signed.verify(&MlDsa87).map_err(Error::Genesis)?;
    Ok(signed)
}

fn from_config_map(text: &str) -> Result<Vec<u8>, &'static str> {
    let values: BTreeSet<String> = text
        .split("genesis")
        .skip(1)
        .filter_map(value)
        .filter(|value| value.len() >= SHORTEST_VALUE)
        .collect();
    let mut values = values.iter();
    match (values.next(), values.next()) {
        (None, _) => Err("it is a Kubernetes manifest without binaryData.genesis"),
        (Some(value), None) => decode_base64(value).ok_or("binaryData.genesis is cut short"),
        _ => Err("it holds the geneses of several chains; save one ConfigMap to a file"),
    }
}

/// The Base64 after a key: quoted, plain, or a block scalar, on one line or several.
fn value(after_key: &str) -> Option<String> {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    let rest = after_key.trim_start_matches(['"', '\'']).trim_ascii_start().strip_prefix(':')?;
    let rest = rest.trim_start_matches([' ', '\t', '\r', '\n', '|', '>', '-']);
    Some(match rest.strip_prefix(['"', '\'']) {
        Some(quoted) => {
            quoted.split(['"', '\'']).next()?.chars().filter(|c| is_base64(*c)).collect()
        }
        None => {
            rest.split_ascii_whitespace().take_while(|word| word.chars().all(is_base64)).collect()
        }
    })
}
