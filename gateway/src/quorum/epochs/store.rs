//! The proved epoch chain on disk, so that a restart does not forget it.
//!
//! The file holds the certificates in the encoding of `GET /v1/epochs`. It is replaced atomically,
//! and verified against the genesis when it is read.

use super::Steps;
use anyhow::{Context, Error, Result, anyhow};
use cretoai_types::{EpochStep, Hash, decode, encode};
use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

pub(crate) struct Store {
    directory: PathBuf,
    file: PathBuf,
}

impl Store {
    /// The file is named after the chain, because a restore starts a new chain at epoch 0.
    pub(crate) fn new(directory: &Path, chain_id: Hash) -> Self {
        Self { directory: directory.to_owned(), file: directory.join(format!("{chain_id}.epochs")) }
    }

    pub(super) fn damaged(&self) -> Error {
        anyhow!(
            "{} is damaged; move it away, and set --pin to the current epoch for the next start",
            self.file.display()
        )
    }

    pub(super) fn load(&self) -> Result<Vec<EpochStep>> {
        match fs::read(&self.file) {
            Ok(bytes) => decode(&bytes).map_err(|_| self.damaged()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error).with_context(|| format!("reading {}", self.file.display())),
        }
    }

    pub(super) fn save(&self, chain: &Steps) -> Result<()> {
        let steps: Vec<&EpochStep> = chain.iter().map(|step| &**step).collect();
        self.replace(&encode(&steps)).with_context(|| format!("writing {}", self.file.display()))
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        cretoai_control::files::replace(&self.file, bytes)
    }
}
