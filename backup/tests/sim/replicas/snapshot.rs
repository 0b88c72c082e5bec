//! A replica at one instant, as an object store that refuses every write.

use super::history::Content;
use async_trait::async_trait;
use cretoai_bucket::clock::Clock;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use jiff::Timestamp;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    path::Path,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, UNIX_EPOCH},
};

#[derive(Default)]
pub struct Snapshot {
    /// Each object by its path, with the time that a listing shows.
    pub objects: BTreeMap<String, (u64, Content)>,
    pub now_ms: u64,
    /// The number of refused writes.
    pub writes: AtomicUsize,
}

impl Snapshot {
    pub fn holds(&self, sequence: u64) -> bool {
        let mut all = self.objects.values().flat_map(|(_, content)| &content.records);
        all.any(|records| records.contains(&sequence))
    }

    pub fn directories(&self) -> BTreeSet<&str> {
        self.objects.keys().filter_map(|path| path.split('/').next()).collect()
    }

    fn meta(&self, path: &str) -> Option<ObjectMeta> {
        let (time_ms, content) = self.objects.get(path)?;
        Some(ObjectMeta {
            location: path.into(),
            last_modified: (UNIX_EPOCH + Duration::from_millis(*time_ms)).into(),
            size: content.bytes.len() as u64,
            e_tag: None,
            version: None,
        })
    }
}

/// Lists the objects with their ages.
impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.iter().try_for_each(|(path, (time_ms, Content { records, .. }))| {
            let age = self.now_ms.saturating_sub(*time_ms) / 1000;
            writeln!(f, "{path:.6}{:.72} {records:?}, {age} s", &path[64..])
        })
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a replica")
    }
}

impl Clock for Snapshot {
    fn now(&self) -> Timestamp {
        Timestamp::from_millisecond(self.now_ms.cast_signed()).unwrap()
    }
}

#[async_trait]
impl ObjectStore for Snapshot {
    async fn put_opts(&self, path: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        Err(Error::AlreadyExists { path: path.to_string(), source: "409 Conflict".into() })
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("multipart uploads are not simulated")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let absent = || Error::NotFound { path: path.to_string(), source: "no such object".into() };
        let meta = self.meta(path.as_ref()).ok_or_else(absent)?;
        let range = options.range.map_or(0..meta.size, |range| range.as_range(meta.size).unwrap());
        let (_, content) = &self.objects[path.as_ref()];
        let body = content.bytes.slice(range.start as usize..range.end as usize);
        let payload = GetResultPayload::Stream(stream::iter([Ok(body)]).boxed());
        Ok(GetResult {
            payload,
            meta,
            range,
            attributes: <_>::default(),
            extensions: <_>::default(),
        })
    }

    fn delete_stream(
        &self,
        _: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        panic!("neither a standby nor a restore deletes")
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let start = format!("{}/", prefix.unwrap());
        let paths = self.objects.range(start.clone()..).map(|(path, _)| path);
        let listed = paths.take_while(|path| path.starts_with(&start)).flat_map(|it| self.meta(it));
        stream::iter(Vec::from_iter(listed)).map(Ok).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        assert_eq!(prefix, Some(&Path::default()), "only the chains are listed this way");
        let common_prefixes = self.directories().into_iter().map(Path::from).collect();
        Ok(ListResult { common_prefixes, objects: Vec::new(), extensions: <_>::default() })
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("server-side copies are not simulated")
    }
}
