//! Decides whether the operator generates the backup key, which encrypts the backups in the bucket.
//!
//! Otherwise the user provides the key in the Secret that `encryptionSecret` names, or, with
//! `generateKey: false` and no Secret, backups are not encrypted.

use crate::Backup;

/// Returns the name of the Secret in which the operator generates the key, if it does.
///
/// The key is generated if `generateKey` says so, and by default if the spec names no Secret. For a
/// generated key, both `generateKey` and the Secret's name are written into `backup`. With only the
/// name, the spec would read as if the user provided the key.
pub(super) fn name_generated_key(backup: &mut Backup, cluster: &str) -> Option<String> {
    let secret = &mut backup.destination.encryption_secret;
    let is_generated = backup.generate_key.unwrap_or(secret.is_none());
    if !is_generated {
        return None;
    }

    backup.generate_key = Some(true);
    Some(secret.get_or_insert_with(|| format!("{cluster}-backup-key")).clone())
}
