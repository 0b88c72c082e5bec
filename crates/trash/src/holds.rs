//! Reads and ends the holds of one chain.
//!
//! A hold is a marker in the bucket, so nothing that deletes has to believe its caller about it.
//! `cretoai-backup hold` writes `held/ID`. The archiver and the verification write
//! `annotated/OWNER.ID` for a CretoBackup that has the hold annotation.

use crate::store::{ANNOTATED, HELD, Store};
use std::collections::BTreeSet;

/// Returns the IDs of the backups that are held in either way.
///
/// # Errors
/// A listing failed.
pub async fn holds<S: Store>(store: &S) -> Result<BTreeSet<String>, S::Error> {
    let markers = [store.list(HELD).await?, store.list(ANNOTATED).await?].concat();
    let ids = markers.iter().filter_map(|marker| marker.key.rsplit(['/', '.']).next());
    Ok(ids.map(str::to_owned).collect())
}

/// Deletes the hold of a backup, because a person has released it.
///
/// # Errors
/// The request failed.
pub async fn release_hold<S: Store>(store: &S, id: &str) -> Result<(), S::Error> {
    store.delete(&format!("{HELD}/{id}")).await
}

/// Deletes the marker `OWNER.ID` of a hold annotation, because a person has ended that hold.
///
/// # Errors
/// The request failed.
pub async fn release_annotated_hold<S: Store>(store: &S, name: &str) -> Result<(), S::Error> {
    store.delete(&format!("{ANNOTATED}/{name}")).await
}
