//! Carries out a person's order to delete one object for good.

use super::{ChainDecoder, KeptEntry, has_any_hold};
use crate::{
    BackupError, commands::trash::ancestor_stores, format::Directory, repository::Repository,
};
use cretoai_trash::{Consent, Error, Reason, Verdict};

/// Deletes an entry of the trash for good, or an object that is damaged or cannot be read. Only a
/// person may decide that. `name` is its path, or its `DIRECTORY/NAME` in this chain.
///
/// # Errors
/// [`BackupError::Settings`] for any other object, under a hold, and for one that `consent`
/// does not cover; and [`BackupError::Bucket`].
pub async fn discard(
    repository: &Repository,
    name: &str,
    consent: &Consent,
) -> Result<(), BackupError> {
    let mut parts = name.rsplit('/');
    let file = parts.next().unwrap_or_default();
    let directory = parts.next().unwrap_or(Directory::Trash.name());
    let chain = parts.next().and_then(|chain| chain.parse().ok());
    let chain = chain.map_or_else(|| repository.clone(), |id| repository.of_chain(id));
    let path = chain.dir().root.clone().join(directory).join(file);

    let (mut store, key) = ChainDecoder::locate(repository, &path);
    store.marks_damage = false;
    let has_hold = chain.dir().root != repository.dir().root && {
        let ancestors = Box::pin(ancestor_stores(repository)).await?;
        has_any_hold(repository, &ancestors).await?
    };

    let explanation = match Box::pin(cretoai_trash::discard(&store, &key, consent, has_hold)).await
    {
        Ok(Verdict::Kept(Reason::Held, _)) => {
            "stays while a backup is held; `cretoai-backup list` shows the holds. Before you \
             release one for this, stop the archiver and all backups, which would delete what it \
             keeps, and hold it again afterwards"
                .to_owned()
        }
        Ok(Verdict::Kept(reason, records)) => {
            explain_kept(&KeptEntry { path: name.to_owned(), reason, records, has_hold })
        }
        Ok(Verdict::Deleted | Verdict::NotDue) => return Ok(()),
        Err(Error::Refused) => "is neither in the trash nor a damaged object; name a path that \
                                `prune` or `copy` has printed"
            .to_owned(),
        Err(error) => return Err(repository.dir().explain("removing", &path, error)),
    };
    Err(BackupError::Settings(format!("{} {explanation}", repository.dir().display_path(&path))))
}

/// Returns why an entry was not discarded, and the flag that gives it up, to follow its path.
fn explain_kept(entry: &KeptEntry) -> String {
    let Some(records) = &entry.records else {
        // `discard` takes no age, so the explanation of a setting would name the wrong flag.
        let explanation = if entry.reason.is_setting() {
            "`cretoai-backup withdraw-cutoff` may need it"
        } else {
            entry.explanation()
        };
        return format!("stays, because {explanation}; to give it up for good, pass --unchecked");
    };

    let first = records.start();
    let last = records.end();
    let remedy = match entry.reason {
        Reason::Fork => "they belong to a fork",
        Reason::LastCopy => "`cretoai-backup repair` brings them back",
        _ => "they have expired, and `cretoai-backup withdraw-cutoff` brings them back",
    };
    format!(
        "has the only copy of some of records {first} to {last}; {remedy}. To give them up, pass \
         --accept-loss {first}-{last}"
    )
}
