//! Deletes one object for good, because a person has named it.
//!
//! 1. The object is an entry of the trash, or else damaged or unreadable.
//! 2. Nothing goes while a backup is held, apart from the bad manifest of another backup.
//! 3. An intact entry with the only copy of a record goes only if the person names its records.
//! 4. Whatever else may be an only copy goes only if the person waives the check: an entry without
//!    known records, and an object of records that cannot be read. Otherwise a shell without the
//!    backup key, or without access to the KMS key, would get around rule 3.

use crate::{
    holds::holds,
    moves::kept,
    purge::Purge,
    settings::Settings,
    store::{Class, Decoder, Error, Read, Records, TRASH, directory},
    verdict::{Reason, Verdict},
};

/// What a person gives up beyond needless and damaged objects. The default is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    /// The records whose only copy may go.
    pub records: Option<Records>,
    /// Whether an object may go that may be an only copy, and has no known records.
    pub is_unchecked: bool,
}

impl Consent {
    fn covers(&self, verdict: &Verdict) -> bool {
        match verdict {
            Verdict::Deleted | Verdict::NotDue | Verdict::Kept(Reason::Damaged, _) => true,
            Verdict::Kept(_, None) => self.is_unchecked,
            Verdict::Kept(_, Some(own)) => self
                .records
                .as_ref()
                .is_some_and(|named| named.contains(own.start()) && named.contains(own.end())),
        }
    }
}

/// Deletes an object if the rules allow that. `has_hold` is as in [`Settings`].
///
/// # Errors
/// [`Error::Refused`] if rule 1 does not apply to the object, and [`Error::Store`].
pub async fn discard<D: Decoder>(
    store: &D,
    key: &str,
    consent: &Consent,
    has_hold: bool,
) -> Result<Verdict, Error<D::Error>> {
    let is_entry = directory(key) == TRASH;
    let read = store.read(key).await?;
    let may_have_records = matches!(read, Read::Unreadable(_))
        && (directory(key) == "objects" || Class::of(key) == Class::Increment);
    let is_allowed = match (Class::of(key), read) {
        (_, Read::Missing) => false,
        (Class::Recoverable | Class::Increment, read) => kept(store, key, &read).await.is_none(),
        _ => is_entry,
    };
    if !is_allowed {
        return Err(Error::Refused);
    }
    let holds = holds(store).await?;
    let is_held = if matches!(directory(key), "backups" | "catalog") {
        holds.iter().any(|id| key.contains(id))
    } else {
        has_hold || !holds.is_empty()
    };
    if is_held {
        return Ok(Verdict::Kept(Reason::Held, None));
    }
    if may_have_records && !consent.is_unchecked {
        return Ok(Verdict::Kept(Reason::Unreadable, None));
    }
    if is_entry {
        let verdict = Purge::begin(store, Settings::default()).await?.judge(key).await?;
        if !consent.covers(&verdict) {
            return Ok(verdict);
        }
    }
    store.delete(key).await?;
    Ok(Verdict::Deleted)
}
