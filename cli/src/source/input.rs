//! Finds files, and removes their compression and character encoding.

use super::Format;
use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::digest;
use cretoai_intake::{Encoding as Compression, declared_encoding, zstd_error};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::read::MultiGzDecoder;
use std::{
    cell::RefCell,
    collections::{BTreeSet, HashSet},
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
};
use tempfile::NamedTempFile;
use walkdir::{DirEntry, WalkDir};
use zstd_safe::{DCtx, InBuffer, OutBuffer};

/// The start of a text, from which its format is detected.
const HEAD_BYTES: u64 = 256 << 10;
const BUFFER_BYTES: usize = 64 << 10;
/// The offsets and signatures of files that hold no text.
const CONTAINERS: [(usize, &[u8], &str); 7] = [
    (0, b"PK\x03\x04", "a ZIP archive or a workbook; unpack it, or save it as CSV"),
    (0, b"\xd0\xcf\x11\xe0", "a workbook; save it as CSV"),
    (0, b"\xfd7zXZ\0", "compressed with xz; decompress it"),
    (4, b"1AY&SY", "compressed with bzip2; decompress it"),
    (257, b"ustar", "a tar archive; unpack it"),
    (0, b"ElfFile\0", "an EVTX file; convert it to JSON"),
    (0, b"PAR1\x15", "a Parquet file; convert it to JSON"),
];

/// A file, up to the size that it had when it was listed.
#[derive(Clone)]
pub(crate) struct Input {
    /// Its path as the user gave it.
    pub(crate) name: String,
    /// Its canonical path, or `-` for a pipe.
    pub(crate) path: PathBuf,
    pub(crate) size: u64,
    /// A pipe can be read only once.
    copy: Option<Arc<NamedTempFile>>,
    pub(crate) reading: Reading,
}

/// What happens to a last record that has no line end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tail {
    /// It is an event, or an error if it is invalid.
    #[default]
    Complete,
    /// It waits for a later import if it is visibly cut, such as a JSON object that is not closed.
    WaitsIfCut,
    /// It waits for a later import.
    Waits,
}

/// How one file is cut into events, beside the flags.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// It does not apply to a compressed file or a pipe, which cannot grow.
    pub(crate) tail: Tail,
    /// The number of bytes to read, after decompression.
    pub(crate) limit: Option<u64>,
    /// Whether each line without indentation starts an event, as in the imports of 0.4.
    pub(crate) ignores_timestamps: bool,
}

fn is_hidden(entry: &DirEntry) -> bool {
    entry.depth() > 0 && entry.file_name().as_encoded_bytes().starts_with(b".")
}

/// The files at some paths, each once. Directories are read in the order of their names, without
/// hidden files.
pub(crate) fn list(paths: &[PathBuf], excluded: &[String]) -> Result<Vec<Input>> {
    let (mut inputs, mut seen) = (Vec::new(), HashSet::new());
    for path in paths {
        let reading = || format!("reading {}", path.display());
        if path == Path::new("-") {
            inputs.push(Input::spool(path, io::stdin()).with_context(reading)?);
            continue;
        }
        let kind = fs::metadata(path).with_context(reading)?;
        if !kind.is_dir() && !kind.is_file() {
            let pipe = File::open(path).with_context(reading)?;
            inputs.push(Input::spool(path, pipe).with_context(reading)?);
            continue;
        }
        let walk = WalkDir::new(path).follow_links(true).sort_by_file_name().into_iter();
        for entry in walk.filter_entry(|entry| !is_hidden(entry)) {
            let entry = entry?;
            let name = entry.path().display().to_string();
            let is_excluded = entry.depth() > 0 && excluded.iter().any(|text| name.contains(text));
            if entry.file_type().is_file() && !is_excluded {
                let (path, size) = (fs::canonicalize(entry.path())?, entry.metadata()?.len());
                if seen.insert(path.clone()) {
                    inputs.push(Input {
                        name,
                        path,
                        size,
                        copy: None,
                        reading: Reading::default(),
                    });
                }
            }
        }
    }
    ensure!(!inputs.is_empty(), "there is no file to read");
    Ok(inputs)
}

/// A file that digests what is read from it, as long as it has a context.
#[derive(Clone)]
struct Digested(Rc<RefCell<(io::Take<File>, Option<digest::Context>)>>);

impl Read for Digested {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (file, digest) = &mut *self.0.borrow_mut();
        let size = file.read(buffer)?;
        if let Some(digest) = digest {
            digest.update(&buffer[..size]);
        }
        Ok(size)
    }
}

struct ZstdDecoder<R> {
    input: R,
    context: DCtx<'static>,
    is_in_frame: bool,
}

impl<R: BufRead> Read for ZstdDecoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let compressed = self.input.fill_buf()?;
            let is_end = compressed.is_empty();
            if buffer.is_empty() || (is_end && !self.is_in_frame) {
                return Ok(0);
            }
            let (mut input, mut output) = (InBuffer::around(compressed), OutBuffer::around(buffer));
            let expected = self.context.decompress_stream(&mut output, &mut input);
            let expected = expected.map_err(zstd_error).map_err(io::Error::other)?;
            let (consumed, written) = (input.pos(), output.pos());
            self.input.consume(consumed);
            self.is_in_frame = expected != 0;
            if written > 0 {
                return Ok(written);
            }
            if is_end && self.is_in_frame {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "its zstd is truncated"));
            }
        }
    }
}

/// The start of a stream, and all of it.
fn peek(mut stream: Box<dyn Read>, size: u64) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut head = Vec::new();
    stream.by_ref().take(size).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(io::Cursor::new(head).chain(stream))))
}

/// The encoding of XML without a byte order mark, which its first bytes show or declare.
fn xml_encoding(start: &[u8]) -> Option<&'static Encoding> {
    match start {
        [b'<', 0, 1..=0xff, 0, ..] => Some(UTF_16LE),
        [0, b'<', 0, 1..=0xff, ..] => Some(UTF_16BE),
        _ => declared_encoding(start),
    }
}

/// The bytes of a file, without its compression.
struct Decompressed {
    file: Digested,
    /// The names of the compressions that were removed.
    layers: Vec<String>,
    /// The first bytes of `stream`.
    start: Vec<u8>,
    stream: Box<dyn Read>,
}

/// The text of a file, without a BOM.
pub(super) struct Opened {
    pub(super) text: Box<dyn BufRead>,
    pub(super) head: Vec<u8>,
    /// The names of the compressions and the encoding that were removed.
    pub(super) layers: Vec<String>,
    pub(super) reading: Reading,
    file: Digested,
}

impl Opened {
    pub(super) fn skip_sha256(&self) {
        self.file.0.borrow_mut().1 = None;
    }

    pub(super) fn sha256(&mut self) -> io::Result<Option<String>> {
        io::copy(&mut self.file, &mut io::sink())?;
        Ok(self.file.0.borrow_mut().1.take().map(|digest| hex::encode(digest.finish())))
    }
}

impl Input {
    fn spool(name: &Path, mut pipe: impl Read) -> io::Result<Self> {
        let mut copy = NamedTempFile::new()?;
        let size = io::copy(&mut pipe, &mut copy)?;
        let (copy, reading) = (Some(Arc::new(copy)), Reading::default());
        Ok(Self { name: name.display().to_string(), path: "-".into(), size, copy, reading })
    }

    /// The path at which its bytes are. That of a pipe is a temporary copy.
    pub(crate) fn readable_path(&self) -> &Path {
        self.copy.as_deref().map_or(&self.path, NamedTempFile::path)
    }

    /// Opens the file, and removes its compression.
    fn decompress(&self) -> Result<Decompressed> {
        let file = File::open(self.readable_path())?;
        let state = (file.take(self.size), Some(digest::Context::new(&digest::SHA256)));
        let (file, mut layers) = (Digested(Rc::new(RefCell::new(state))), Vec::new());
        let (mut start, mut stream) = peek(Box::new(file.clone()), 512)?;
        // Firehose compresses what CloudWatch has compressed.
        while let Some(compression) = Compression::detect(&start).filter(|_| layers.len() < 2) {
            let (name, decoder): (_, Box<dyn Read>) = if compression == Compression::Gzip {
                ("gzip", Box::new(MultiGzDecoder::new(stream)))
            } else {
                let (input, context) = (BufReader::new(stream), DCtx::create());
                ("zstd", Box::new(ZstdDecoder { input, context, is_in_frame: false }))
            };
            layers.push(name.to_owned());
            (start, stream) =
                peek(decoder, 512).with_context(|| format!("its {name} is damaged"))?;
        }
        Ok(Decompressed { file, layers, start, stream })
    }

    /// Returns the SHA-256 of the first bytes after decompression, for each of the sizes that the
    /// file reaches. A log that has grown since an import still starts with the imported bytes.
    pub(crate) fn prefix_digests(&self, sizes: &BTreeSet<u64>) -> Result<HashSet<String>> {
        let mut stream = BufReader::with_capacity(BUFFER_BYTES, self.decompress()?.stream);
        let (mut context, mut offset) = (digest::Context::new(&digest::SHA256), 0);
        let mut digests = HashSet::new();
        for &size in sizes {
            while offset < size {
                let buffer = stream.fill_buf()?;
                if buffer.is_empty() {
                    return Ok(digests);
                }
                let count = (buffer.len() as u64).min(size - offset) as usize;
                context.update(&buffer[..count]);
                stream.consume(count);
                offset += count as u64;
            }
            digests.insert(hex::encode(context.clone().finish()));
        }
        Ok(digests)
    }

    /// If the user has named a `format`, NUL bytes are no reason to refuse the file.
    pub(super) fn open(
        &self,
        encoding: Option<&'static Encoding>,
        format: Option<Format>,
    ) -> Result<Opened> {
        let Decompressed { file, mut layers, start, mut stream } = self.decompress()?;
        let can_grow = (layers.is_empty() && self.copy.is_none()) || self.reading.limit.is_some();
        let tail = if can_grow { self.reading.tail } else { Tail::Complete };
        stream = Box::new(stream.take(self.reading.limit.unwrap_or(u64::MAX)));
        for (offset, signature, what) in CONTAINERS {
            let fits = start.get(offset..).is_some_and(|rest| rest.starts_with(signature));
            ensure!(!fits, "it is {what}");
        }
        let (marked, mark_bytes) = Encoding::for_bom(&start).unzip();
        stream.read_exact(&mut [0; 3][..mark_bytes.unwrap_or(0)])?;
        let of_xml = xml_encoding(&start).filter(|_| matches!(format, None | Some(Format::Xml)));
        if let Some(encoding) = marked.or(encoding).or(of_xml).filter(|encoding| *encoding != UTF_8)
        {
            layers.push(encoding.name().to_owned());
            stream =
                Box::new(DecodeReaderBytesBuilder::new().encoding(Some(encoding)).build(stream));
        }
        let (head, stream) = peek(stream, HEAD_BYTES)?;
        if cretoai_intake::WideEncoding::detect(&head).is_some() {
            bail!("it is UTF-16 without a BOM, or UTF-32; pass --encoding utf-16le, or convert it");
        }
        ensure!(
            format.is_some() || !head.contains(&0),
            "it has NUL bytes; leave it out with --exclude, or pass --format lines if it is text"
        );
        let text = Box::new(BufReader::with_capacity(BUFFER_BYTES, stream));
        Ok(Opened { text, head, layers, reading: Reading { tail, ..self.reading }, file })
    }
}
