//! Writes objects, moves them to the trash, and takes them back.

use crate::store::{Class, Error, Integrity, Read, Store, TRASH, directory, original};
use bytes::Bytes;

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The bytes were stored.
    Stored,
    /// The bucket already has the object, with this size.
    Kept(usize),
}

/// Writes an object. If its name determines its content, it replaces only an object that fails a
/// read, and only with intact bytes. A failing disk can therefore not damage a good copy.
///
/// # Errors
/// [`Error::Refused`] for other bytes and for this crate's own objects,
/// [`Error::UnknownDirectory`] and [`Error::Store`].
pub async fn write<S: Store>(
    store: &S,
    key: &str,
    bytes: Bytes,
) -> Result<Written, Error<S::Error>> {
    match Class::of(key) {
        Class::Internal => return Err(Error::Refused),
        Class::Unknown => return Err(Error::UnknownDirectory),
        Class::Marker | Class::Disposable => {
            return Ok(store.put(key, bytes).await.and(Ok(Written::Stored))?);
        }
        Class::Recoverable | Class::Increment | Class::Permanent => {}
    }
    let read = store.read(key).await?;
    // The request may arrive late, so the bucket has to check the absence itself.
    if matches!(read, Read::Missing) && store.create(key, bytes.clone()).await? {
        return Ok(Written::Stored);
    }
    if let Some(kept) = kept(store, key, &read).await {
        return Ok(kept);
    }
    // Another program may have written it just now, or the response was damaged on its way.
    if let Some(kept) = kept(store, key, &store.read(key).await?).await {
        return Ok(kept);
    }
    if store.integrity(key, &bytes).await != Integrity::Intact {
        return Err(Error::Refused);
    }
    store.put(key, bytes.clone()).await?;
    // A removal may have copied the bad bytes, and its delete may yet hit these.
    if store.list(TRASH).await?.iter().any(|entry| original(&entry.key).as_deref() == Some(key)) {
        add_entry(store, key, &bytes).await?;
    }
    Ok(Written::Stored)
}

/// Returns the size of an object that was found, unless it is damaged.
pub(crate) async fn kept<S: Store>(store: &S, key: &str, read: &Read<S::Error>) -> Option<Written> {
    let Read::Found(stored) = read else { return None };
    (store.integrity(key, stored).await != Integrity::Damaged)
        .then_some(Written::Kept(stored.len()))
}

/// Removes an object. One that records depend on is first copied to a new entry of the trash.
///
/// # Errors
/// Any [`Error`]. The object then stays, or is in the trash.
pub async fn remove<S: Store>(store: &S, key: &str) -> Result<(), Error<S::Error>> {
    match Class::of(key) {
        Class::Disposable => return Ok(store.delete(key).await?),
        Class::Permanent | Class::Marker | Class::Internal => return Err(Error::Refused),
        Class::Unknown => return Err(Error::UnknownDirectory),
        Class::Recoverable | Class::Increment => {}
    }
    // A bucket that refuses deletes must not collect copies. Missing permissions fail this request
    // at once, and a retention policy does for one period after it has refused an object.
    let refusal = format!("probes/refused-{}", directory(key));
    store.delete(&refusal).await?;
    let bytes = match store.read(key).await? {
        Read::Found(bytes) => bytes,
        Read::Missing => return Ok(()),
        Read::Unreadable(error) => return Err(Error::NotCopied(error)),
    };
    let integrity = store.integrity(key, &bytes).await;
    // A backup may upload these records again, and a late delete would then hit their only copy.
    if integrity == Integrity::Damaged && directory(key) == "objects" {
        return Err(Error::Damaged);
    }
    let entry = add_entry(store, key, &bytes).await?;
    // Without a matching hash, only a second read shows that these still are the stored bytes.
    if integrity != Integrity::Intact {
        match store.read(key).await? {
            Read::Found(stored) if stored == bytes => {}
            // Another program has removed it, so no original makes the entry needless.
            Read::Missing => return Ok(()),
            Read::Found(_) | Read::Unreadable(_) => {
                store.delete(&entry).await?;
                return Err(Error::BadCopy);
            }
        }
    }
    // The entry stays after a failure, because the request may still take effect.
    if let Err(error) = store.delete(key).await {
        drop(store.put(&refusal, Bytes::from_static(b"refused")).await);
        return Err(error.into());
    }
    Ok(())
}

/// Writes a new entry for an object, reads it back, and returns its key.
async fn add_entry<S: Store>(
    store: &S,
    key: &str,
    bytes: &Bytes,
) -> Result<String, Error<S::Error>> {
    let (name, seconds) = (key.replacen('/', ".", 1), store.delay().as_secs());
    let entry = format!("{TRASH}/{name}.{:016x}-{seconds}s", store.nonce());
    store.put(&entry, bytes.clone()).await.map_err(Error::NotCopied)?;
    if matches!(store.read(&entry).await?, Read::Found(stored) if stored == *bytes) {
        return Ok(entry);
    }
    store.delete(&entry).await?;
    Err(Error::BadCopy)
}

/// Copies an entry to its original place, and returns whether that wrote anything. The entry stays,
/// because the delete of the original may still be on its way.
///
/// # Errors
/// [`Error::Refused`] if this is no entry, and those of [`write()`].
pub async fn take_back<S: Store>(store: &S, entry: &str) -> Result<bool, Error<S::Error>> {
    let key = original(entry).ok_or(Error::Refused)?;
    let Read::Found(bytes) = store.read(entry).await? else { return Ok(false) };
    Ok(store.integrity(&key, &bytes).await != Integrity::Damaged
        && write(store, &key, bytes).await? == Written::Stored)
}
