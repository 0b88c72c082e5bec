//! An object store over a simulated bucket. The checker sees each write and delete.

use crate::{
    bucket::Object,
    contents::{Contents, marked_object, split},
    scheduler::Process,
    world::World,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result, path::Path,
};
use std::{
    collections::BTreeSet,
    fmt,
    task::Poll,
    time::{Duration, UNIX_EPOCH},
};
use tokio::time::Instant;

/// The time for which a listing may be reused: a day for a million objects.
const TTL_PER_OBJECT: Duration = Duration::from_micros(86_400);

/// One program's client of one bucket.
#[derive(Clone, Debug)]
pub struct Store {
    pub process: Process,
    pub bucket: usize,
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bucket {}", self.bucket)
    }
}

fn failure(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "simulator", source: why.into() }
}

impl Store {
    /// Sends a request. `effect` gets the index of the bucket that it reaches.
    async fn request<T>(
        &self,
        method: &str,
        path: &Path,
        effect: impl FnOnce(&mut World, usize) -> Result<T>,
    ) -> Result<T> {
        let response = self.process.request(format!("{method} {}:{path}", self.bucket), |world| {
            let bucket = world.resolve(self.bucket);
            if bucket != self.bucket {
                world.programs[self.process.id].mount_point = Some(bucket);
            }
            if world.armed.unreachable == Some(bucket) {
                return Err(failure("the connection was refused"));
            }
            effect(world, bucket)
        });
        response.await.unwrap_or_else(|| Err(failure("the connection was reset")))
    }

    /// Also returns the tick at which the bucket has responded.
    async fn listing(self, prefix: Path) -> Result<(Vec<ObjectMeta>, u64)> {
        self.request("LIST", &prefix, |world, bucket| {
            let start =
                if prefix.as_ref().is_empty() { String::new() } else { format!("{prefix}/") };
            let objects = world.buckets[bucket].objects.range(start.clone()..);
            let objects = objects.take_while(|(path, _)| path.starts_with(&start));
            let mut listed = Vec::from_iter(objects.filter_map(|(_, it)| it.visible_meta()));
            let directory = split(prefix.as_ref()).1;
            let partial = &mut world.armed.partial_listing;
            if let Some((_, nth)) = partial.take_if(|it| it.0 == directory && !listed.is_empty()) {
                let omitted = listed.remove(nth % listed.len()).location;
                world.log_as(self.process.id, format_args!("LIST leaves out {omitted}"));
            }
            Ok((listed, world.tick))
        })
        .await
    }

    /// Notes that the program has taken all `count` names of the listing at `tick`.
    fn note_listing(&self, prefix: &Path, count: usize, tick: u64) {
        let world = &mut *self.process.shared.lock();
        let program = &mut world.programs[self.process.id];
        match split(prefix.as_ref()) {
            _ if self.bucket != world.destination => {}
            (chain, ..) if chain != world.ledger.chain_id.to_string() => {}
            (_, "objects", _) => {
                program.listed = tick;
                program.listing_expires_at = Instant::now() + TTL_PER_OBJECT * count as u32;
            }
            (_, "unreadable", _) => {
                (program.marks_listed, program.marks_listed_at) = (tick, Instant::now());
            }
            _ => {}
        }
    }
}

impl World {
    fn put(&mut self, program: usize, bucket: usize, location: &Path, bytes: Bytes) {
        let path = location.as_ref();
        let is_key_id = |part: &str| part.len() == 16 && u64::from_str_radix(part, 16).is_ok();
        self.written.update(&bytes.len().to_le_bytes());
        if !path.split('.').any(is_key_id) {
            self.written.update(&bytes);
        }

        let manifest = self.buckets[bucket].manifest_of(path).map(|manifest| &manifest.contents);
        let contents = match (split(path).1, manifest) {
            ("verified", Some(Contents::Manifest { end, .. })) => Contents::Verified { end: *end },
            _ => Contents::decode(path, &bytes, &self.ledger, &self.pages),
        };
        if let Contents::Page(objects) = &contents {
            assert_eq!(self.ledger.protocol(), 3, "release 0.4 cannot read pages");
            self.pages.insert(path.to_owned(), objects.clone());
        }
        self.log_as(program, format_args!("PUT {bucket}:{path} {contents}"));
        if split(path).0 == self.ledger.chain_id.to_string() {
            let end = match &contents {
                Contents::Verified { end } => *end,
                Contents::Increment(records) => *records.end(),
                _ => 0,
            };
            self.buckets[bucket].archived_end = self.buckets[bucket].archived_end.max(end);
        }
        let meta = ObjectMeta {
            location: location.clone(),
            last_modified: (UNIX_EPOCH + Duration::from_millis(self.now_ms())).into(),
            size: bytes.len() as u64,
            e_tag: Some(self.tick.to_string()),
            version: None,
        };
        let objects = &mut self.buckets[bucket].objects;
        if let Some(marked) = marked_object(path)
            && let Some(Object { damage: Some(damage), .. }) = objects.get_mut(&marked)
        {
            damage.shown.get_or_insert(self.tick);
        }
        let was_read = objects.get(path).is_some_and(|old| old.was_read);
        let read_ms = objects.get(path).and_then(|old| old.read_ms);
        let object = Object { meta, bytes, contents, damage: None, was_read, read_ms };
        match objects.insert(path.to_owned(), object) {
            Some(old) => {
                self.judge_overwrite(bucket, path, &old);
                self.judge_removal(program, bucket, path, &old);
            }
            None => self.maybe_store_wrongly(bucket, path),
        }
        self.judge_write(program, bucket, path);
    }

    fn get(
        &mut self,
        program: usize,
        bucket: usize,
        path: &str,
        options: &GetOptions,
    ) -> Result<GetResult> {
        let now_ms = self.now_ms();
        if let Some(tampering) = self.tampered.get_mut(path).filter(|_| !options.head) {
            tampering.touched_ms = now_ms;
        }
        let object = self.buckets[bucket].objects.get_mut(path).filter(|object| object.is_listed());
        let absent = || Error::NotFound { path: path.to_owned(), source: "no such object".into() };
        let object = object.ok_or_else(absent)?;
        let (meta, bytes) = object.visible_meta().zip(object.visible_bytes()).unwrap();
        options.check_preconditions(&meta)?;
        let range = options.range.as_ref().map_or(Ok(0..meta.size), |it| it.as_range(meta.size));
        let range = range.map_err(failure)?;
        match &mut object.damage {
            _ if options.head => {}
            None => {
                (object.was_read, object.read_ms) = (true, Some(now_ms));
                self.programs[program].reads.insert((bucket, path.to_owned()), self.tick);
            }
            Some(damage) => {
                self.programs[program].met.push((bucket, path.to_owned(), damage.tick));
            }
        }
        if object.is_failing() && !options.head {
            return Err(failure("input/output error"));
        }
        let body = stream::iter([Ok(bytes.slice(range.start as usize..range.end as usize))]);
        let payload = GetResultPayload::Stream(body.boxed());
        Ok(GetResult {
            payload,
            meta,
            range,
            attributes: <_>::default(),
            extensions: <_>::default(),
        })
    }

    fn delete(&mut self, program: usize, bucket: usize, path: &str) {
        if !self.buckets[bucket].objects.get(path).is_some_and(Object::is_listed) {
            return;
        }
        let object = self.buckets[bucket].objects.remove(path).unwrap();
        self.log_as(program, format_args!("DELETE {bucket}:{path} {}", object.contents));
        self.judge_removal(program, bucket, path, &object);
        self.judge_delete(program, bucket, path, &object);
        self.judge_hold(program, bucket, path, &object);
        self.deleted_at.insert((bucket, path.to_owned()), self.tick);
        self.buckets[bucket].deleted.insert(path.to_owned(), object);
    }
}

#[async_trait]
impl ObjectStore for Store {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.request("PUT", path, |world, bucket| {
            let exists =
                world.buckets[bucket].objects.get(path.as_ref()).is_some_and(Object::is_listed);
            if exists && options.mode == PutMode::Create {
                return Err(Error::AlreadyExists {
                    path: path.to_string(),
                    source: "it exists".into(),
                });
            }
            world.put(self.process.id, bucket, path, payload.into());
            Ok(PutResult { e_tag: None, version: None, extensions: <_>::default() })
        })
        .await
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("multipart uploads are not simulated")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let (method, program) = (if options.head { "HEAD" } else { "GET" }, self.process.id);
        self.request(method, path, |world, bucket| {
            world.get(program, bucket, path.as_ref(), &options)
        })
        .await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |path: Path| {
            let store = store.clone();
            async move {
                let effect = |world: &mut World, bucket| {
                    if world.armed.refuses_deletes {
                        let source = "403 Forbidden".into();
                        return Err(Error::PermissionDenied { path: path.to_string(), source });
                    }
                    world.delete(store.process.id, bucket, path.as_ref());
                    Ok(path.clone())
                };
                store.request("DELETE", &path, effect).await
            }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix) = (self.clone(), prefix.cloned().unwrap_or_default());
        let listing = stream::once(self.clone().listing(prefix.clone()));
        let names = listing.map_ok(move |(objects, tick)| {
            let (store, prefix, count) = (store.clone(), prefix.clone(), objects.len());
            // A program that gives a listing up learns nothing from the rest of it.
            let end = stream::poll_fn(move |_| {
                store.note_listing(&prefix, count, tick);
                Poll::Ready(None)
            });
            stream::iter(objects).map(Ok).chain(end)
        });
        names.try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.cloned().unwrap_or_default();
        let (depth, mut directories) = (prefix.parts().count() + 1, BTreeSet::<Path>::new());
        let (mut objects, _) = self.clone().listing(prefix).await?;
        for nested in objects.extract_if(.., |meta| meta.location.parts().count() > depth) {
            directories.insert(nested.location.parts().take(depth).collect());
        }
        let common_prefixes = directories.into_iter().collect();
        Ok(ListResult { common_prefixes, objects, extensions: <_>::default() })
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("server-side copies are not simulated")
    }
}
