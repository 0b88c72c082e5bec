//! A read-only client that shows the objects in the trash at their original paths.
//!
//! Manifests appear only if their removal was a mistake, so that a pruned or deleted backup stays
//! gone. An object from the trash is listed with the time 0, so that it never looks like a new one.
//!
//! Whatever is removed after the overlay was opened can still be read by its name. For example, a
//! copy that takes two days finds the manifest with which it began, although merges have replaced
//! it.

use super::{ChainDir, Entry, LIST_PAGE, listing_error};
use crate::format::Directory;
use async_trait::async_trait;
use futures::{
    StreamExt, TryStreamExt,
    future::ready,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, path::Path,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The directories whose removed objects appear in listings.
const DIRECTORIES: [Directory; 4] =
    [Directory::Objects, Directory::Pages, Directory::Continuous, Directory::Tails];
/// The other directories whose objects leave through the trash.
const METADATA: [Directory; 4] =
    [Directory::Backups, Directory::Catalog, Directory::Replicas, Directory::Cutoffs];

/// The entries of one chain, by the paths of their originals.
type Entries = Arc<BTreeMap<Path, ObjectMeta>>;

impl ChainDir {
    /// Returns this directory with the `entries` of its trash in their places. The manifests of
    /// `backups` appear too. Without `shows_earlier`, only what is removed from now on does.
    pub(crate) fn overlaid(
        &self,
        entries: &[Entry],
        backups: BTreeSet<String>,
        shows_earlier: bool,
    ) -> Self {
        let earlier = entries.iter().map(|entry| entry.found.location.clone()).collect();
        let overlay = Overlay {
            live: Arc::clone(&self.store),
            depth: self.root.parts().count(),
            backups: backups.into(),
            chains: Arc::default(),
            opened: Arc::new((self.root.clone(), earlier)),
            shows_earlier,
        };
        overlay.remember(self.root.clone(), entries);

        let live_store = Some(Arc::clone(&self.store));
        Self { store: Arc::new(overlay), live_store, ..self.clone() }
    }

    /// Undoes [`Self::overlaid`].
    pub(crate) fn without_trash(&self) -> Self {
        let store = Arc::clone(self.live_store.as_ref().unwrap_or(&self.store));
        Self { store, live_store: None, ..self.clone() }
    }

    /// Returns true if reads through this directory also find what is in the trash.
    pub(crate) const fn shows_trash(&self) -> bool {
        self.live_store.is_some()
    }

    /// Returns true if the trash is known to fill a page of a listing. If the listing fails, the
    /// caller goes on to `Repository::with_trash`, which reports that.
    pub(crate) async fn has_long_trash(&self) -> bool {
        let directory = self.root.clone().join(Directory::Trash);
        let page: Result<Vec<ObjectMeta>> =
            self.store.list(Some(&directory)).take(LIST_PAGE).try_collect().await;
        page.is_ok_and(|page| page.len() == LIST_PAGE)
    }
}

/// A client that falls back to the trash for what the bucket lacks.
#[derive(Clone, Debug)]
struct Overlay {
    /// The client of the bucket itself.
    live: Arc<dyn ObjectStore>,
    /// The number of parts in the path of a chain's directory.
    depth: usize,
    /// The backups whose manifests appear.
    backups: Arc<BTreeSet<String>>,
    /// The entries that appear, by the directory of their chain.
    chains: Arc<Mutex<BTreeMap<Path, Entries>>>,
    /// The directory of the chain for which the overlay was opened, and its entries then.
    opened: Arc<(Path, BTreeSet<Path>)>,
    /// Whether those entries appear, and those of other chains.
    shows_earlier: bool,
}

impl Overlay {
    /// Returns true if the entry for `DIRECTORY/NAME` appears in listings.
    fn lists(&self, directory: Directory, name: &str) -> bool {
        DIRECTORIES.contains(&directory)
            || directory.backup_id(name).is_some_and(|id| self.backups.contains(id))
    }

    /// Caches and returns those `entries` of the chain at `root` that the overlay shows.
    fn remember(&self, root: Path, entries: &[Entry]) -> Entries {
        let (own_root, earlier) = &*self.opened;
        let mut shown = Vec::from_iter(entries.iter().filter(|entry| {
            let is_removed_since = root == *own_root && !earlier.contains(&entry.found.location);
            is_removed_since || (self.shows_earlier && self.lists(entry.directory, &entry.name))
        }));

        // Of several entries for one object, the last one counts.
        shown.sort_by_key(|entry| (entry.found.size, entry.found.last_modified));
        let by_path = shown.into_iter().map(|Entry { directory, name, found }| {
            (root.clone().join(*directory).join(&**name), found.clone())
        });
        let entries = Arc::new(BTreeMap::from_iter(by_path));

        lock(&self.chains).insert(root, Arc::clone(&entries));
        entries
    }

    /// Returns the entries of the chain that has `path`. With `is_sought`, it lists them again
    /// unless `path` is among them, because it may have been removed just now.
    async fn entries(&self, path: &Path, is_sought: bool) -> Result<Entries> {
        let root: Path = path.parts().take(self.depth).collect();
        let cached = lock(&self.chains).get(&root).cloned();

        let directory = path.parts().nth(self.depth);
        let directory = directory.and_then(|name| Directory::parse(name.as_ref()));
        let is_shown = directory.is_some_and(|directory| {
            DIRECTORIES.contains(&directory)
                || (is_sought && root == self.opened.0 && METADATA.contains(&directory))
        });
        if !is_shown
            || cached.as_ref().is_some_and(|cached| !is_sought || cached.contains_key(path))
        {
            return Ok(cached.unwrap_or_default());
        }

        let trash = root.clone().join(Directory::Trash);
        let listed: Vec<_> =
            self.live.list(Some(&trash)).map_err(listing_error).try_collect().await?;
        let entries = Vec::from_iter(listed.into_iter().filter_map(Entry::of));
        Ok(self.remember(root, &entries))
    }

    /// Appends to a listing the entries of `directory` after `offset` that it lacks.
    fn complete(
        &self,
        listed: BoxStream<'static, Result<ObjectMeta>>,
        directory: Option<&Path>,
        offset: Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let directory = directory.filter(|path| path.parts().count() == self.depth + 1).cloned();
        let Some(directory) = directory else { return listed };

        let overlay = self.clone();
        let completed = async move {
            let entries = overlay.entries(&directory, false).await?;
            let own = entries.iter().filter(|(path, _)| {
                let names = directory.filename().and_then(Directory::parse).zip(path.filename());
                path.prefix_matches(&directory)
                    && **path > offset
                    && names.is_some_and(|(directory, name)| overlay.lists(directory, name))
            });

            // The listing strikes out each path that it yields, and the rest follows at its end.
            let absent = BTreeMap::from_iter(own.map(|(path, meta)| (path.clone(), meta.clone())));
            let absent = Arc::new(Mutex::new(absent));
            let rest = Arc::clone(&absent);
            let rest = stream::once(ready(())).flat_map(move |()| {
                stream::iter(std::mem::take(&mut *lock(&rest))).map(|(location, found)| {
                    Ok(ObjectMeta { location, last_modified: <_>::default(), ..found })
                })
            });
            let listed =
                listed.inspect_ok(move |found| drop(lock(&absent).remove(&found.location)));
            Ok::<_, Error>(listed.chain(rest).boxed())
        };
        stream::once(completed).try_flatten().boxed()
    }
}

impl fmt::Display for Overlay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.live.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for Overlay {
    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        match self.live.get_opts(path, options.clone()).await {
            // Ceph responds with 403 for a missing object if listing is limited to a prefix.
            Err(absent @ (Error::NotFound { .. } | Error::PermissionDenied { .. })) => {
                match self.entries(path, true).await?.get(path) {
                    Some(entry) => self.live.get_opts(&entry.location, options).await,
                    None => Err(absent),
                }
            }
            read => read,
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.complete(self.live.list(prefix), prefix, Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.complete(self.live.list_with_offset(prefix, offset), prefix, offset.clone())
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.live.list_with_delimiter(prefix).await
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        Err(read_only())
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(read_only())
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        paths.map(|_| Err(read_only())).boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(read_only())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read_only() -> Error {
    Error::NotSupported { source: "the view of the trash is read-only".into() }
}
