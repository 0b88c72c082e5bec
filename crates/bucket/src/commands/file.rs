//! Exports, imports and verifies a backup as one file.
//!
//! The file is a tar archive, compressed with zstd or gzip. It holds the backup's ID, its manifest,
//! the objects in the order in which the manifest names them, and then the erasure orders of its
//! lineage.

use crate::{
    BackupError,
    format::{
        Directory,
        content::Content,
        manifest::{MAX_OBJECT, Manifest, Object},
        order::ChainOrder,
        view::ManifestView,
    },
    inventory::backup_orders,
    listing::Paging,
    replay::{
        check::{Check, Verified, check_snapshot},
        lineage::{decode_lineage, read_lineage},
    },
    repository::Repository,
    trust::Trust,
};
use bytes::Bytes;
use cretoai_types::{EpochPin, Hash, decode, encode};
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Write},
    path::Path,
};
use tempfile::NamedTempFile;

/// The name of the entry that holds the manifest.
const MANIFEST: &str = "backup.json";
/// The name of the entry that holds the ID, so that a renamed file stays the same backup.
const ID: &str = "id";
/// The size of the pieces that are compressed on their own.
const PIECE_BYTES: usize = 1 << 20;

/// The compression of a file, which its name determines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Zstd,
    Gzip,
}

impl Format {
    fn of(path: &Path) -> Result<Self, BackupError> {
        let name = path.to_string_lossy();
        if name.ends_with(".tar.zst") {
            Ok(Self::Zstd)
        } else if name.ends_with(".tar.gz") || name.ends_with(".tgz") {
            Ok(Self::Gzip)
        } else {
            let reason = format!(
                "{name} ends with neither .tar.zst nor .tar.gz, so its format is not known; rename \
                 it"
            );
            Err(BackupError::Settings(reason))
        }
    }
}

/// Compresses each piece into a zstd frame of its own. Together they form an ordinary zstd file.
struct ZstdWriter<W: Write> {
    output: W,
    piece: Vec<u8>,
}

impl<W: Write> ZstdWriter<W> {
    fn finish(mut self) -> io::Result<W> {
        self.pack()?;
        Ok(self.output)
    }

    fn pack(&mut self) -> io::Result<()> {
        let packed = crate::format::pack::pack(&self.piece).map_err(io::Error::other)?;
        self.piece.clear();
        self.output.write_all(&packed)
    }
}

impl<W: Write> Write for ZstdWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= PIECE_BYTES {
            self.pack()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Reads a zstd file of any number of frames.
struct ZstdReader<R: Read> {
    input: R,
    context: zstd_safe::DCtx<'static>,
    /// The compressed bytes that were read last.
    packed: Vec<u8>,
    /// The offset of the first of them that is not yet decompressed.
    offset: usize,
    /// Whether the last frame is complete, so that the file may end here.
    is_at_frame_end: bool,
}

impl<R: Read> ZstdReader<R> {
    fn new(input: R) -> Self {
        let context = zstd_safe::DCtx::create();
        Self { input, context, packed: Vec::new(), offset: 0, is_at_frame_end: true }
    }
}

impl<R: Read> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }

        loop {
            let mut input =
                zstd_safe::InBuffer::around(self.packed.get(self.offset..).unwrap_or(&[]));
            let mut output = zstd_safe::OutBuffer::around(&mut *buffer);
            let has_input = !input.src.is_empty();
            if has_input || !self.is_at_frame_end {
                let remaining = self
                    .context
                    .decompress_stream(&mut output, &mut input)
                    .map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
                self.is_at_frame_end = remaining == 0;
                self.offset += input.pos();
                if output.pos() > 0 {
                    return Ok(output.pos());
                }
            }
            if self.offset < self.packed.len() {
                continue;
            }

            self.packed.resize(PIECE_BYTES, 0);
            let read = self.input.read(&mut self.packed)?;
            self.packed.truncate(read);
            self.offset = 0;
            if read == 0 {
                let cut = io::Error::new(io::ErrorKind::UnexpectedEof, "the file was cut off");
                return if self.is_at_frame_end { Ok(0) } else { Err(cut) };
            }
        }
    }
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> BackupError + '_ {
    move |source| BackupError::File { path: path.display().to_string(), source }
}

/// Returns true if an erasure order hides an entry of the backup `id`. An export of the backup has
/// that entry's content.
///
/// # Errors
/// The backup or its orders cannot be read.
pub async fn has_hidden(repository: &Repository, id: &str) -> Result<bool, BackupError> {
    let manifest = repository.backups().view_with(id, Paging::Eager).await?;
    let lineage = read_lineage(repository, id, &manifest.lineage).await?;
    let orders = backup_orders(repository, &manifest, &lineage).await?;
    orders.check(manifest.first())?;
    Ok(orders.masks().last_hidden(manifest.first()..=manifest.sequence).is_some())
}

/// Writes the backup `id` into a file that must not exist, and returns the file's size. The file is
/// not encrypted, so its permissions keep other users from reading it.
///
/// # Errors
/// [`BackupError`].
pub async fn export(repository: &Repository, id: &str, path: &Path) -> Result<u64, BackupError> {
    let format = Format::of(path)?;
    let io_error = file_error(path);
    if path.exists() {
        return Err(io_error(io::ErrorKind::AlreadyExists.into()));
    }

    let mut manifest = repository.backups().view_with(id, Paging::Eager).await?;
    let lineage = read_lineage(repository, id, &manifest.lineage).await?;
    if repository.trust().pin.is_some() {
        repository.trust().check_pin(&format!("backup {id}"), &lineage)?;
    }
    let orders = backup_orders(repository, &manifest, &lineage).await?;
    orders.check(manifest.first())?;
    let orders = orders.readable;

    // A file has no pages. An import makes the same ones again, and so restores the ID.
    let has_pages = !std::mem::take(&mut manifest.pages).is_empty();
    let manifest = manifest.to_stored();
    let id = &if has_pages { manifest.id() } else { id.to_owned() };

    // The file gets its name once it is complete. Until then, a failure deletes it.
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    let temporary =
        NamedTempFile::new_in(directory.unwrap_or(Path::new("."))).map_err(&io_error)?;
    let file = BufWriter::new(temporary);
    let file = match format {
        Format::Zstd => {
            let encoder = ZstdWriter { output: file, piece: Vec::new() };
            let encoder = write(repository, id, &manifest, &orders, encoder, &io_error).await?;
            encoder.finish().map_err(&io_error)?
        }
        Format::Gzip => {
            let encoder = GzEncoder::new(file, Compression::fast());
            let encoder = write(repository, id, &manifest, &orders, encoder, &io_error).await?;
            encoder.finish().map_err(&io_error)?
        }
    };

    let temporary = file.into_inner().map_err(|error| io_error(error.into_error()))?;
    temporary.as_file().sync_all().map_err(&io_error)?;
    let file = temporary.persist_noclobber(path).map_err(|error| io_error(error.error))?;
    Ok(file.metadata().map_err(&io_error)?.len())
}

/// Writes the tar archive into `output`, and returns `output`.
async fn write<W: Write>(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
    orders: &[ChainOrder],
    output: W,
    io_error: &impl Fn(io::Error) -> BackupError,
) -> Result<W, BackupError> {
    let mut tar = tar::Builder::new(output);
    let mut add = |name: &str, content: &[u8]| {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        tar.append_data(&mut header, name, content).map_err(io_error)
    };

    add(ID, id.as_bytes())?;
    add(MANIFEST, &manifest.encode())?;
    for object in manifest.objects() {
        let content = repository.blobs().get(object).await?;
        add(&Directory::Objects.key(object.hash), &content)?;
    }
    for order in orders {
        let content = encode(order);
        add(&order_name(&content), &content)?;
    }
    tar.into_inner().map_err(io_error)
}

fn order_name(content: &[u8]) -> String {
    Directory::Erasures.key(Hash::of_bytes(content))
}

/// Decodes a file of the archive, if it is an intact order.
fn decode_order(name: &str, content: &[u8]) -> Option<ChainOrder> {
    if matches!(Directory::split_key(name), Some((Directory::Erasures, _)))
        && name == order_name(content)
    {
        decode(content).ok()
    } else {
        None
    }
}

/// Reads the manifest of a file, and with it the id and the chain of its backup.
///
/// # Errors
/// [`BackupError`].
pub fn inspect(path: &Path) -> Result<(String, Manifest), BackupError> {
    let mut archive = tar::Archive::new(open(path)?);
    let mut entries = entries(path, &mut archive)?;
    read_header(path, &mut entries)
}

fn open(path: &Path) -> Result<Box<dyn Read>, BackupError> {
    let format = Format::of(path)?;
    let file = BufReader::new(File::open(path).map_err(file_error(path))?);
    Ok(match format {
        Format::Zstd => Box::new(ZstdReader::new(file)),
        Format::Gzip => Box::new(MultiGzDecoder::new(file)),
    })
}

fn damaged(path: &Path, reason: impl Into<String>) -> BackupError {
    BackupError::Damaged { object: path.display().to_string(), why: reason.into() }
}

/// Returns the entries of an archive. Extensions of the format, such as long names, count as
/// entries here. No backup has them, and the library would read one of any size into memory.
fn entries<'a>(
    path: &Path,
    archive: &'a mut tar::Archive<Box<dyn Read>>,
) -> Result<tar::Entries<'a, Box<dyn Read>>, BackupError> {
    Ok(archive.entries().map_err(file_error(path))?.raw(true))
}

/// Reads the first two entries, which are the backup's ID and its manifest.
fn read_header<R: Read>(
    path: &Path,
    entries: &mut tar::Entries<'_, R>,
) -> Result<(String, Manifest), BackupError> {
    let (name, id) = next(path, entries)?.ok_or_else(|| damaged(path, "it is empty"))?;
    let manifest = next(path, entries)?.filter(|(other, _)| name == ID && other == MANIFEST);
    let (_, manifest) = manifest.ok_or_else(|| damaged(path, "it is not an exported backup"))?;

    let id = String::from_utf8_lossy(&id).into_owned();
    let manifest = Manifest::read(&id, &manifest).map_err(|reason| damaged(path, reason))?;
    Ok((id, manifest))
}

/// Reads the name and the content of the next entry. It refuses one that is larger than any object.
fn next<R: Read>(
    path: &Path,
    entries: &mut tar::Entries<'_, R>,
) -> Result<Option<(String, Vec<u8>)>, BackupError> {
    let io_error = file_error(path);
    let Some(entry) = entries.next() else { return Ok(None) };
    let mut entry = entry.map_err(&io_error)?;
    let name = entry.path().map_err(&io_error)?.to_string_lossy().into_owned();
    if entry.size() > MAX_OBJECT {
        return Err(damaged(path, format!("{name} is larger than any object")));
    }

    let mut content = Vec::new();
    entry.read_to_end(&mut content).map_err(&io_error)?;
    Ok(Some((name, content)))
}

/// Puts the backup of a file into a bucket, encrypted with the repository's key, and returns its
/// ID. If the backup had another key before, it gets another ID.
///
/// # Errors
/// [`BackupError`]; then there is no such backup in the bucket.
pub async fn import(repository: &Repository, path: &Path) -> Result<String, BackupError> {
    let mut archive = tar::Archive::new(open(path)?);
    let mut entries = entries(path, &mut archive)?;
    let (_, mut manifest) = read_header(path, &mut entries)?;

    let key = repository.keys().current_id();
    if key.is_none() {
        // Encrypted records never go out unencrypted.
        for object in manifest.objects() {
            repository.keys().key_of(object)?;
        }
    }
    manifest.lineage.key = key;
    if let Some(snapshot) = &mut manifest.snapshot {
        snapshot.key = key;
    }
    for segment in &mut manifest.segments {
        segment.object.key = key;
    }

    let mut missing_objects: Vec<Object> = manifest.objects().copied().collect();
    let mut orders = Vec::new();
    while let Some((name, content)) = next(path, &mut entries)? {
        if let Some(order) = decode_order(&name, &content) {
            orders.push(order);
            continue;
        }

        let hash = name
            .strip_prefix(&Directory::Objects.key(""))
            .and_then(|name| name.parse::<Hash>().ok());
        let object = missing_objects.iter().find(|object| Some(object.hash) == hash).copied();
        let object =
            object.ok_or_else(|| damaged(path, format!("{name} does not belong to it")))?;
        let content = Bytes::from(content);
        if Hash::of_bytes(&content) != object.hash {
            return Err(damaged(path, format!("the content of {name} does not match its name")));
        }

        // The bucket may have the object, but its copy may be the damage that this import repairs.
        repository.blobs().write(content).await?;
        missing_objects.retain(|missing| missing.hash != object.hash);
    }
    if let Some(object) = missing_objects.first() {
        return Err(damaged(path, format!("objects/{} is missing", object.hash)));
    }

    repository.orders().remember(orders);
    repository.orders().store().await?;
    // The file of an earlier release has an id of another form.
    repository.manifests().publish_view(&ManifestView::of_stored(&manifest)).await
}

/// Verifies the backup of a file: recomputes every hash, and replays the chain `chain` up to the
/// checkpoint that a quorum signed. It needs no bucket, and holds one object at a time.
///
/// # Errors
/// [`BackupError`], with what is wrong.
pub fn verify(path: &Path, chain: Hash) -> Result<Verified, BackupError> {
    verify_pinned(path, chain, None)
}

/// Verifies the backup of a file, as [`verify`] does. With a `pin`, the backup must also be signed
/// in that epoch or a later one.
///
/// # Errors
/// [`BackupError`], with what is wrong.
pub fn verify_pinned(
    path: &Path,
    chain: Hash,
    pin: Option<EpochPin>,
) -> Result<Verified, BackupError> {
    let mut archive = tar::Archive::new(open(path)?);
    let mut entries = entries(path, &mut archive)?;
    let (id, manifest) = read_header(path, &mut entries)?;
    if manifest.chain_id != chain {
        return Err(damaged(path, format!("it is of chain {}, not {chain}", manifest.chain_id)));
    }

    let mut content = |object: &Object| {
        let missing = || damaged(path, format!("objects/{} is missing", object.hash));
        let (name, content) = next(path, &mut entries)?.ok_or_else(missing)?;
        if Hash::of_bytes(&content) != object.hash {
            let reason =
                format!("{name} is in the place of {}, which the manifest names next", object.hash);
            return Err(damaged(path, reason));
        }
        Ok(content)
    };

    let lineage = decode_lineage(&id, &manifest.lineage, &content(&manifest.lineage)?)?;
    Trust { pin, confirmed: None }.check_pin(&format!("backup {id}"), &lineage)?;

    let view = ManifestView::of_stored(&manifest);
    let mut check = Check::of(&id, &view, &lineage)?;
    if let Some(object) = &manifest.snapshot {
        check_snapshot(&lineage, chain, &content(object)?)
            .map_err(|reason| damaged(path, reason))?;
    }
    for segment in &manifest.segments {
        check.take(segment, &Content::of(segment, content(&segment.object)?.into()), drop)?;
    }

    // Only reading the file to its end shows that it was cut off.
    while let Some((name, bytes)) = next(path, &mut entries)? {
        if decode_order(&name, &bytes).is_none() {
            return Err(damaged(path, format!("{name} does not belong to it")));
        }
    }
    check.finish()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::format::manifest::VERSION;
    use object_store::{ObjectStoreExt, memory::InMemory};
    use std::sync::Arc;

    /// A backup without records.
    fn manifest(chain_id: Hash, lineage: Object) -> Manifest {
        Manifest {
            version: VERSION,
            chain_id,
            cluster: "ns/prod".into(),
            node: "prod-2".into(),
            made_at: "2026-12-17T16:45:00Z".parse().unwrap(),
            sequence: 0,
            chain_hash: Hash([2; 32]),
            lineage,
            snapshot: None,
            erasures: Vec::new(),
            pages: Vec::new(),
            start: None,
            segments: Vec::new(),
        }
    }

    #[tokio::test]
    async fn a_file_replaces_what_is_damaged_in_the_bucket() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup.tar.gz");
        let chain = Hash([1; 32]);
        let store = Arc::new(InMemory::new());
        let bucket = Repository::new(store.clone(), "bucket", "", chain, None);
        let content = Bytes::from(encode(&cretoai_archive::Lineage(Vec::new())));
        let (lineage, _) = bucket.blobs().write(content.clone()).await.unwrap();
        let id = bucket.manifests().publish(&manifest(chain, lineage)).await.unwrap();
        export(&bucket, &id, &path).await.unwrap();
        let location = format!("{chain}/objects/{}", lineage.name());
        store.put(&location.into(), "damage".into()).await.unwrap();
        bucket.blobs().get(&lineage).await.unwrap_err();
        assert_eq!(import(&bucket, &path).await.unwrap(), id);
        assert_eq!(bucket.blobs().get(&lineage).await.unwrap(), content);
    }

    #[tokio::test]
    async fn a_file_of_an_earlier_release_gets_the_id_under_which_it_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup.tar.gz");
        let chain = Hash([1; 32]);
        let content = b"lineage";
        let lineage = Object { hash: Hash::of_bytes(content), bytes: 7, stored: 7, key: None };
        let manifest = manifest(chain, lineage);
        let id = manifest.id().replacen("000z", "z", 1);
        let file = GzEncoder::new(File::create(&path).unwrap(), Compression::fast());
        let mut tar = tar::Builder::new(file);
        let object = format!("objects/{}", manifest.lineage.hash);
        for (name, content) in [
            (ID, id.as_bytes()),
            (MANIFEST, manifest.encode().as_slice()),
            (object.as_str(), content.as_slice()),
        ] {
            let mut header = tar::Header::new_ustar();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, content).unwrap();
        }
        tar.into_inner().unwrap().finish().unwrap();
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", chain, None);
        let imported = import(&bucket, &path).await.unwrap();
        assert_eq!(bucket.backups().manifest(&imported).await.unwrap(), manifest);
    }

    #[test]
    fn a_long_name_is_not_read_into_memory() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup.tar.gz");
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::GNULongName);
        header.set_path(ID).unwrap();
        header.set_size(MAX_OBJECT + 1);
        header.set_cksum();
        let mut file = GzEncoder::new(File::create(&path).unwrap(), Compression::fast());
        file.write_all(header.as_bytes()).unwrap();
        file.finish().unwrap();
        let error = inspect(&path).unwrap_err().to_string();
        assert!(error.contains("larger than any object"), "{error}");
    }
}
