//! Direct access to the files of a store, and damage to them and to responses.

use cretoai_archive::{BlockEncoder, Blocks, Frame};
use cretoai_consensus::Message;
use cretoai_store::Others;
use cretoai_types::{decode, encode};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The database as other releases see it.
pub fn raw(path: &Path) -> rocksdb::DB {
    let options = rocksdb::Options::default();
    let names = rocksdb::DB::list_cf(&options, path).unwrap();
    rocksdb::DB::open_cf(&options, path, names).unwrap()
}

/// The files beside the tables that hold the bodies of vertices.
pub const BODIES: &str = "blob";

/// The node's own files, for large vertices.
pub const SEGMENTS: &str = "own";

/// The tables of a column family, or the files of [`BODIES`] or [`SEGMENTS`], oldest first.
pub fn parts(folder: &Path, family: &str) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = if [BODIES, SEGMENTS].contains(&family) {
        let ending = if family == BODIES { "blob" } else { "vertices" };
        let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == ending)).collect()
    } else {
        let options = rocksdb::Options::default();
        let names = rocksdb::DB::list_cf(&options, folder).unwrap();
        let store = rocksdb::DB::open_cf_for_read_only(&options, folder, names, false).unwrap();
        let tables = store.live_files().unwrap().into_iter();
        let tables = tables.filter(|table| table.column_family_name == family);
        tables.map(|table| folder.join(table.name.trim_start_matches('/'))).collect()
    };
    paths.sort();
    paths
}

/// Flips a bit behind the first third of a file. The filter and the index are behind the rows.
pub fn flip_in(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes.len() / 3;
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Flips a bit in every part of these. Returns the number of parts.
pub fn flip(folder: &Path, families: &[&str]) -> usize {
    let paths: Vec<PathBuf> = families.iter().flat_map(|family| parts(folder, family)).collect();
    paths.iter().for_each(|path| flip_in(path));
    paths.len()
}

/// A response with its frames changed or removed, in blocks whose checksums match.
pub fn forged(response: &[u8], mut forge: impl FnMut(&mut Frame) -> bool) -> Vec<u8> {
    let page = decode::<Option<Vec<u8>>>(response).unwrap().unwrap();
    let mut blocks = Vec::new();
    for block in Blocks::new(page.as_slice()).map(Result::unwrap) {
        let (mut frames, mut encoder) = (block.frames().unwrap(), BlockEncoder::default());
        frames.retain_mut(&mut forge);
        let (domain, mut chain_hash) = (block.info().domain, block.info().chain_hash);
        for frame in frames {
            match &frame {
                Frame::Record(record) => chain_hash = record.chain_hash(&domain),
                Frame::Checkpoint(it) if it.state.chain_hash != chain_hash => continue,
                _ => {}
            }
            // A frame that does not continue the one before starts a block of its own.
            blocks.extend(encoder.push(domain, frame.clone()).unwrap_or_else(|_| {
                let before = std::mem::take(&mut encoder).flush().unwrap_or_default();
                before.into_iter().chain(encoder.push(domain, frame).unwrap_or_default()).collect()
            }));
        }
        blocks.extend(encoder.flush().unwrap_or_default());
    }
    encode(&Some(blocks.iter().flat_map(|block| block.as_bytes()).copied().collect::<Vec<u8>>()))
}

/// Removes all rows of the topic index, with its marker.
pub fn forget(path: &Path) {
    let db = raw(path);
    let family = db.cf_handle("index_height").unwrap();
    db.delete_range_cf(&family, [255_u8, 0], [255, 255]).unwrap();
}

/// No other validator is there.
pub struct Nobody;

impl Others for Nobody {
    fn count(&self) -> usize {
        0
    }

    fn ask(&mut self, _: usize, _: Message) -> Vec<Message> {
        vec![]
    }
}
