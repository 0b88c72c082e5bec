//! Decides whether the operator generates the backup key.

use crate::Backup;

/// States that the key is generated, if it is, and returns the name of its Secret.
pub(super) fn name_generated_key(backup: &mut Backup, cluster: &str) -> Option<String> {
    let secret = &mut backup.destination.encryption_secret;
    if !backup.generate_key.unwrap_or(secret.is_none()) {
        return None;
    }

    backup.generate_key = Some(true);
    Some(secret.get_or_insert_with(|| format!("{cluster}-backup-key")).clone())
}
