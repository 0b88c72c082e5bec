//! The name of a document or of a client list: `NUMBER-BYTES-HASH[.KEY]`.

use super::{key::KeyId, manifest::Object};

/// The size limit of a Secret.
const MAX_BYTES: u64 = 1 << 20;

/// Parses a name into its number and its object, whose size in the bucket is unknown.
pub(crate) fn parse_document_name(name: &str) -> Option<(u64, Object)> {
    let mut parts = name.split(['-', '.']);
    let revision = parts.next()?.parse().ok()?;
    let bytes = parts.next()?.parse().ok()?;
    let hash = parts.next()?.parse().ok()?;
    let key = parts.next().map(|id| KeyId::try_from(id.to_owned())).transpose().ok()?;
    (bytes <= MAX_BYTES).then_some((revision, Object { hash, bytes, stored: 0, key }))
}
