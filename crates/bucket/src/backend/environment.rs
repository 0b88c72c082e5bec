//! The environment variables from which a store takes its credentials.
//!
//! Invariant: a cloud's instance metadata service is contacted only if [`INSTANCE_METADATA`] asks
//! for it. Without credentials `object_store` would fall back to it, and a backup would silently
//! use the identity of the machine.

use crate::BackupError;
use std::collections::BTreeMap;

/// The variable that, set to `true`, allows credentials from the instance metadata service.
pub const INSTANCE_METADATA: &str = "CRETO_BACKUP_INSTANCE_METADATA";

/// A set of environment variables. The default is empty.
#[derive(Clone, Default)]
pub struct Environment(BTreeMap<String, String>);

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Environment {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(variables: T) -> Self {
        Self(variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

impl Environment {
    /// The variables of this process.
    #[must_use]
    pub fn of_process() -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
    }

    /// A variable, unless it is blank. A Secret made from a file may add a byte order mark or a
    /// line ending.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| trimmed(value)).filter(|value| !value.is_empty())
    }

    /// A variable that is sent in a header.
    pub(crate) fn credential(&self, name: &str) -> Result<Option<&str>, BackupError> {
        self.get(name).map(|value| credential(name, value)).transpose()
    }

    /// Fails with `alternatives`, the other sources of credentials, unless instance metadata is
    /// allowed.
    pub(crate) fn require_instance_metadata(&self, alternatives: &str) -> Result<(), BackupError> {
        if self.flag(INSTANCE_METADATA)? {
            return Ok(());
        }
        Err(BackupError::Settings(format!(
            "no credentials: set {alternatives}, or {INSTANCE_METADATA}=true; in Kubernetes, set \
             credentialsSecret, serviceAccountName or instanceMetadata in the destination"
        )))
    }

    /// A variable that is `true` or `false`, which is the default.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if it has another value.
    pub fn flag(&self, name: &str) -> Result<bool, BackupError> {
        self.get(name).map_or(Ok(false), |text| {
            let invalid = || format!("{name} is {text:?}; set it to true or false");
            text.parse().map_err(|_| BackupError::Settings(invalid()))
        })
    }
}

fn trimmed(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

/// A trimmed credential. `object_store` panics on a header with other than visible characters.
pub(crate) fn credential<'a>(name: &str, text: &'a str) -> Result<&'a str, BackupError> {
    let text = trimmed(text);
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(text);
    }
    Err(BackupError::Settings(format!(
        "{name} contains a space, a line feed or a character that is not ASCII; set it to the \
         credential alone, as UTF-8"
    )))
}
