//! Writes the ZIP file that an owner hands to an auditor. `docs/reference/audits.md` specifies it.

use super::orders::OrderProof;
use std::{
    fs::File,
    io::{self, BufWriter, Read, Seek, Write},
    path::Path,
};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

/// Names and compresses the members of a bundle.
pub struct BundleWriter<W: Write + Seek> {
    archive: ZipWriter<BufWriter<W>>,
    extracts: usize,
}

impl<W: Write + Seek> BundleWriter<W> {
    /// Starts a bundle in an empty file.
    pub fn new(file: W) -> Self {
        Self { archive: ZipWriter::new(BufWriter::new(file)), extracts: 0 }
    }

    fn add(&mut self, name: &str, mut content: impl Read, size: u64) -> io::Result<()> {
        let options = SimpleFileOptions::default().compression_method(CompressionMethod::Deflated);
        // Deflate can grow its input a little.
        self.archive.start_file(name, options.large_file(size > 1 << 31))?;
        io::copy(&mut content, &mut self.archive).map(drop)
    }

    /// Adds the extract of the next topic.
    ///
    /// # Errors
    /// An I/O error.
    pub fn add_extract(&mut self, path: &Path) -> io::Result<()> {
        self.extracts += 1;
        self.add(&format!("{}.extract", self.extracts), File::open(path)?, path.metadata()?.len())
    }

    /// Adds the witnessed anchors, which have `size` bytes.
    ///
    /// # Errors
    /// An I/O error, or the bundle has them already.
    pub fn add_anchors(&mut self, anchors: impl Read, size: u64) -> io::Result<()> {
        self.add("witnessed.anchors", anchors, size)
    }

    /// Adds the proofs of the orders that the erased rows cite.
    ///
    /// # Errors
    /// An I/O error, the orders are too many, or the bundle has them already.
    pub fn add_orders(&mut self, orders: &[OrderProof]) -> io::Result<()> {
        let mut bytes = Vec::new();
        OrderProof::write_all(orders, &mut bytes)?;
        self.add("erasure.orders", &bytes[..], bytes.len() as u64)
    }

    /// Adds the genesis files of restored chains, and returns the complete file.
    ///
    /// # Errors
    /// An I/O error.
    pub fn finish(mut self, geneses: impl IntoIterator<Item = Vec<u8>>) -> io::Result<W> {
        for (nth, genesis) in (1..).zip(geneses) {
            self.add(&format!("{nth}.genesis"), &genesis[..], genesis.len() as u64)?;
        }
        self.archive.finish()?.into_inner().map_err(io::IntoInnerError::into_error)
    }
}
