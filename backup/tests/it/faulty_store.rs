//! A bucket in memory whose reads can fail, or let something else happen.

use crate::chain::Chain;
use async_trait::async_trait;
use cretoai_bucket::repository::Repository;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    memory::InMemory, path::Path,
};
use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

#[derive(Debug, Default)]
pub struct Faults {
    /// The objects that fail each read until they are written again, as on a bad sector.
    pub failing: BTreeSet<Path>,
    /// An object whose next write stores as many zeros.
    pub bad_write: Option<Path>,
    /// The number of the next reads that fail, whatever their object.
    pub outage: usize,
    /// An object that vanishes during the next read of a page.
    pub vanishes_with_page: Option<Path>,
    /// An object, and all that the bucket holds from its next read on.
    pub changes_with: Option<(Path, InMemory)>,
    /// An object whose reads take a minute.
    pub slow: Option<Path>,
    /// A directory whose listings take two minutes.
    pub slow_listing: Option<Path>,
    /// A directory whose listings fail.
    pub unlistable: Option<Path>,
    /// Whether every listing gets a 404, as from a proxy without a route.
    pub listings_not_found: bool,
    /// The time by which the entries of the trash are listed as older than they are.
    pub trash_age: Duration,
    /// The objects that were read and the directories that were listed.
    pub requests: Vec<Path>,
}

#[derive(Debug, Default)]
pub struct FaultyStore {
    pub intact: InMemory,
    faults: Mutex<Faults>,
}

impl FaultyStore {
    pub fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap()
    }

    /// The repository of a program that has just started.
    pub fn process(self: &Arc<Self>, chain: &Chain) -> Repository {
        Repository::new(self.clone(), "bucket", "", chain.id, None)
    }

    /// Returns how often `path` was read or listed since the last call.
    pub fn take_requests(&self, path: &Path) -> usize {
        self.faults().requests.drain(..).filter(|requested| requested == path).count()
    }

    async fn replace_all(&self, new: &InMemory) -> Result<()> {
        for old in self.intact.list(None).try_collect::<Vec<_>>().await? {
            self.intact.delete(&old.location).await?;
        }
        for ObjectMeta { location, .. } in new.list(None).try_collect::<Vec<_>>().await? {
            self.intact.put(&location, new.get(&location).await?.bytes().await?.into()).await?;
        }
        Ok(())
    }

    /// The paths in one of the chain's directories.
    pub async fn paths(&self, chain: &Chain, directory: &str) -> Vec<Path> {
        let listed = self.intact.list(Some(&format!("{}/{directory}", chain.id).into()));
        listed.map_ok(|found| found.location).try_collect().await.unwrap()
    }

    /// The path of the object in which the backup `id` has a record.
    pub async fn path_of(self: &Arc<Self>, chain: &Chain, id: &str, record: u64) -> Path {
        let segments = self.process(chain).backups().manifest(id).await.unwrap().segments;
        let segment = segments.iter().find(|segment| segment.last >= record).unwrap();
        format!("{}/objects/{}", chain.id, segment.object.name()).into()
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.intact.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        body: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.faults().failing.remove(path);
        let is_bad = self.faults().bad_write.take_if(|bad| bad == path).is_some();
        let body = if is_bad { vec![0; body.content_length()].into() } else { body };
        self.intact.put_opts(path, body, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.intact.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let (fails, vanishing) = {
            let mut faults = self.faults();
            let fails = faults.outage > 0 || faults.failing.contains(path);
            faults.requests.push(path.clone());
            faults.outage = faults.outage.saturating_sub(1);
            (fails, faults.vanishes_with_page.take_if(|_| path.as_ref().contains("/pages/")))
        };
        if let Some(vanishing) = vanishing {
            self.intact.delete(&vanishing).await?;
        }
        let change = self.faults().changes_with.take_if(|(trigger, _)| trigger == path);
        if let Some((_, new)) = change {
            self.replace_all(&new).await?;
        }
        if self.faults().slow.as_ref() == Some(path) {
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        if fails {
            return Err(Error::Generic { store: "test", source: "input/output error".into() });
        }
        self.intact.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.intact.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let mut faults = self.faults();
        faults.requests.extend(prefix.cloned());
        let is_named = |directory: &Option<Path>| prefix.is_some() && directory.as_ref() == prefix;
        if faults.listings_not_found {
            let error = Error::NotFound { path: String::new(), source: "404 Not Found".into() };
            return stream::iter([Err(error)]).boxed();
        }
        if is_named(&faults.unlistable) {
            return stream::iter([Err(Error::Generic { store: "test", source: "timeout".into() })])
                .boxed();
        }
        let (listed, is_slow) = (self.intact.list(prefix), is_named(&faults.slow_listing));
        let trash_age = faults.trash_age;
        let listed = listed.map_ok(move |mut found| {
            if found.location.as_ref().contains("/trash/") {
                found.last_modified -= trash_age;
            }
            found
        });
        let delayed = async move {
            if is_slow {
                tokio::time::sleep(Duration::from_secs(120)).await;
            }
            listed
        };
        stream::once(delayed).flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.intact.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.intact.copy_opts(from, to, options).await
    }
}
