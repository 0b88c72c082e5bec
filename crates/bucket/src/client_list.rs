//! The revisions of a cluster's client list, named `REVISION-BYTES-HASH[.KEY]`.
//!
//! A list starts with its revision and a space. The rest is opaque here: the operator authenticates
//! it, and `kubectl creto restore` verifies it.

use crate::{BackupError, key::KeyId, manifest::Object, repository::Repository};

/// The size limit of a Secret.
const MAX_BYTES: u64 = 1 << 20;

fn revision(list: &str) -> Option<u64> {
    list.split_once(' ')?.0.parse().ok()
}

pub(crate) fn parse_revision(name: &str) -> Option<(u64, Object)> {
    let mut parts = name.split(['-', '.']);
    let (revision, bytes) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let hash = parts.next()?.parse().ok()?;
    let key = parts.next().map(|id| KeyId::try_from(id.to_owned())).transpose().ok()?;
    (bytes <= MAX_BYTES).then_some((revision, Object { hash, bytes, stored: 0, key }))
}

impl Repository {
    /// Stores a client list, unless the bucket has it.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if it has no revision, and [`BackupError::Bucket`].
    pub async fn put_client_list(&self, list: &str) -> Result<(), BackupError> {
        let malformed = || BackupError::Settings("the client list has no revision".to_owned());
        let (revision, object) =
            (revision(list).ok_or_else(malformed)?, self.describe(list.as_bytes()));
        let name = format!("{revision}-{}-{}", object.bytes, object.name());
        for path in self.both_paths("clients", &name) {
            if self.get_at(path.clone(), &object).await.is_err() {
                self.write_at(path, object, list.to_owned().into()).await?;
            }
        }
        Ok(())
    }

    /// The client list with the highest revision. An older one never stands in for it.
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub async fn client_list(&self) -> Result<Option<String>, BackupError> {
        let listed = self.names("clients").await?;
        let parsed = listed.iter().filter_map(|name| Some((parse_revision(name)?, name)));
        let newest =
            parsed.max_by_key(|((revision, object), _)| (*revision, self.decrypts(object.key)));
        let Some(((named, object), name)) = newest else { return Ok(None) };
        let path = self.path_in("clients", name);
        let content = self.read_document("clients", name, &object).await?;
        let list = String::from_utf8_lossy(&content).into_owned();
        if revision(&list) != Some(named) {
            let why = "it has another revision than its name".to_owned();
            return Err(BackupError::Damaged { object: self.shown(&path), why });
        }
        Ok(Some(list))
    }
}
