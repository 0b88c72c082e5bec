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
    /// Whether the key ring reads objects that were written with `key`.
    #[must_use]
    pub fn decrypts(&self, key: Option<KeyId>) -> bool {
        key.is_none_or(|id| self.find_key(id).is_some())
    }

    /// Returns the keys that only decrypt.
    pub fn old_keys(&self) -> &[BackupKey] {
        &self.old_keys
    }

    fn find_key(&self, id: KeyId) -> Option<&BackupKey> {
        self.key.iter().chain(&self.old_keys).find(|key| key.id() == id)
    }

    /// The id of the key that encrypts new backups.
    #[must_use]
    pub fn current_id(&self) -> Option<KeyId> {
        self.key.as_ref().map(BackupKey::id)
    }

    /// The key for an object. It must be the one that encrypted it.
    ///
    /// # Errors
    /// [`BackupError::Key`], if there is none or another one.
    pub fn key_of(&self, object: &Object) -> Result<Option<&BackupKey>, BackupError> {
        self.key_with(object.key)
    }

    /// As [`Self::key_of`], for the ID of a key.
    pub(crate) fn key_with(&self, id: Option<KeyId>) -> Result<Option<&BackupKey>, BackupError> {
        let Some(needed) = id else { return Ok(None) };
        let key = self.find_key(needed);
        let wrong = || BackupError::Key { needed, given: self.current_id() };
        key.ok_or_else(wrong).map(Some)
    }
}
