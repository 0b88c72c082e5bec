//! Decides whether the operator generates the backup key.

use crate::Backup;

/// Returns the name of the Secret in which the operator generates the key, if it does.
///
/// The key is generated if `generateKey` says so, and by default if the spec names no Secret. In
/// that case both fields are written into `backup`.
pub(super) fn name_generated_key(backup: &mut Backup, cluster: &str) -> Option<String> {
    let secret = &mut backup.destination.encryption_secret;
    let is_generated = backup.generate_key.unwrap_or(secret.is_none());
    if !is_generated {
        return None;
    }

    backup.generate_key = Some(true);
    Some(secret.get_or_insert_with(|| format!("{cluster}-backup-key")).clone())
}
