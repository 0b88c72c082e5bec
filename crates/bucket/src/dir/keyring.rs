//! The keys with which a program encrypts and decrypts objects.

use crate::{
    BackupError,
    format::{
        key::{BackupKey, KeyId},
        manifest::Object,
    },
};

/// The current backup key, and the earlier ones.
#[derive(Clone, Debug)]
pub struct Keyring {
    /// The key that encrypts new objects. Without one, they are stored in plaintext.
    pub(crate) key: Option<BackupKey>,
    /// The keys that only decrypt.
    pub(crate) old_keys: Vec<BackupKey>,
}

impl Keyring {
    /// Returns true if the key ring can read objects that were written with `key`. It can always
    /// read unencrypted ones.
    #[must_use]
    pub fn decrypts(&self, key: Option<KeyId>) -> bool {
        key.is_none_or(|id| self.find_key(id).is_some())
    }

    /// Returns the keys that only decrypt.
    pub fn old_keys(&self) -> &[BackupKey] {
        &self.old_keys
    }

    /// Returns the ID of the key that encrypts new backups.
    #[must_use]
    pub fn current_id(&self) -> Option<KeyId> {
        self.key.as_ref().map(BackupKey::id)
    }

    /// Returns the key that has encrypted `object`, or `None` if it is unencrypted.
    ///
    /// # Errors
    /// [`BackupError::Key`] if the key ring lacks that key.
    pub fn key_of(&self, object: &Object) -> Result<Option<&BackupKey>, BackupError> {
        self.key_with(object.key)
    }

    /// Returns the key with this ID, and fails if the key ring lacks it. No ID needs no key.
    pub(crate) fn key_with(&self, id: Option<KeyId>) -> Result<Option<&BackupKey>, BackupError> {
        let Some(needed) = id else { return Ok(None) };
        let key = self.find_key(needed);
        let missing_key = || BackupError::Key { needed, given: self.current_id() };
        key.ok_or_else(missing_key).map(Some)
    }

    fn find_key(&self, id: KeyId) -> Option<&BackupKey> {
        self.key.iter().chain(&self.old_keys).find(|key| key.id() == id)
    }
}
