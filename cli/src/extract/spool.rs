//! Output that reaches its destination only when it is committed, and is deleted otherwise.

use crate::{files::sync_parent, terminal};
use anyhow::{Context, Result, ensure};
use cretoai_control::files::create_private;
use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;

pub(crate) struct Spool {
    path: PathBuf,
    /// Whether the destination is written through, as a pipe or a device must be, or replaced.
    pub(super) is_stream: bool,
    file: BufWriter<NamedTempFile>,
}

pub(super) fn is_stdout(path: &Path) -> bool {
    path == Path::new("-") || path == Path::new("/dev/stdout")
}

impl Spool {
    pub(crate) fn new(path: &Path) -> Result<Self> {
        ensure!(!path.is_dir(), "{} is a directory; name a file", path.display());
        let is_stream =
            is_stdout(path) || fs::symlink_metadata(path).is_ok_and(|old| !old.is_file());
        // A temporary file is for its owner alone, and keeps that mode under its final name.
        let mut builder = tempfile::Builder::new();
        builder.prefix(".cretoai-").suffix(".unverified");
        let file = if is_stream {
            builder.tempfile()
        } else {
            builder.tempfile_in(Path::new(".").join(path).parent().unwrap_or(Path::new(".")))
        };
        let file = file.with_context(|| format!("writing {}", path.display()))?;
        Ok(Self { path: path.to_owned(), is_stream, file: BufWriter::new(file) })
    }

    /// Reads what was written so far.
    pub(super) fn read(&mut self) -> io::Result<BufReader<File>> {
        self.file.flush()?;
        self.file.get_ref().reopen().map(BufReader::new)
    }

    /// Overwrites the first bytes of what was written.
    pub(super) fn replace_start(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().reopen()?.write_all(bytes)
    }

    pub(crate) fn commit(self) -> Result<()> {
        let context = format!("writing {}", self.path.display());
        self.deliver().context(context)
    }

    fn deliver(mut self) -> io::Result<()> {
        if is_stdout(&self.path) {
            return terminal::copy(self.read()?, &mut io::stdout().lock());
        }
        if self.is_stream {
            return terminal::copy(self.read()?, &mut create_private(&self.path)?);
        }
        let file = self.file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.as_file().sync_all()?;
        file.persist(&self.path).map_err(|error| error.error)?;
        sync_parent(&self.path)
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
