//! The public ID of a credential, and the end of its validity.

use anyhow::{Context, Result};
use aws_lc_rs::digest::{SHA256, digest};
use jiff::Timestamp;
use serde::{Serialize, Serializer};
use std::fmt;

const ID_BYTES: usize = 6;

/// Names a token or a certificate in the access record: the first 12 hexadecimal digits of its
/// SHA-256. Whoever has a leaked token can thus compute its ID, but the ID gives nobody the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct CredentialId([u8; ID_BYTES]);

impl CredentialId {
    /// The ID of a token's text, or of a certificate's DER.
    pub(crate) fn of(credential: &[u8]) -> Self {
        Self::from_hash(digest(&SHA256, credential).as_ref())
    }

    pub(crate) fn from_hash(sha256: &[u8]) -> Self {
        Self(sha256.first_chunk().copied().unwrap_or_default())
    }
}

impl fmt::Display for CredentialId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&hex::encode(self.0))
    }
}

impl Serialize for CredentialId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Reads `expires_at`, with or without quotes. A date alone means its start in UTC.
pub(crate) fn parse_expiry(name: &str, value: Option<toml::Value>) -> Result<Option<Timestamp>> {
    let text = match value {
        None => return Ok(None),
        Some(toml::Value::String(text)) => text,
        Some(toml::Value::Datetime(time)) => time.to_string(),
        Some(other) => other.to_string(),
    };

    let start_of_day = || format!("{text}T00:00Z").parse().ok();
    let time = text.parse().ok().or_else(start_of_day).with_context(|| {
        format!(
            "expires_at of {name:?} is neither a date nor a time with an offset; write 2027-03-01 \
             or 2027-03-01T17:00:00+01:00"
        )
    })?;
    Ok(Some(time))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn id_is_the_start_of_what_sha256sum_prints() {
        assert_eq!(CredentialId::of(b"secret").to_string(), "2bb80d537b1d");
    }

    #[test]
    fn expiry_is_a_date_or_a_time_with_an_offset() {
        let parse = |value: &str| {
            let mut table: toml::Table = format!("at = {value}").parse().unwrap();
            parse_expiry("auditor", table.remove("at")).ok().flatten().map(|time| time.to_string())
        };
        for value in
            ["2027-03-01", "'2027-03-01'", "2027-03-01 01:00:00+01:00", "'2027-03-01T00:00Z'"]
        {
            assert_eq!(parse(value).as_deref(), Some("2027-03-01T00:00:00Z"), "{value}");
        }
        for value in ["2027-03-01T17:00:00", "'03/01/2027'", "'7d'", "1803859200", "''"] {
            assert_eq!(parse(value), None, "{value}");
        }
    }
}
