//! Decodes what a program writes, without the product's code for buckets.

use crate::ledger::Ledger;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use cretoai_archive::{BlockVersion, Blocks, Frame, Increment, Lineage};
use cretoai_types::{Hash, decode};
use serde_json::Value;
use std::{collections::BTreeMap, ops::RangeInclusive};

/// The number of backup keys. Key `n` is 32 bytes of that value.
pub const KEYS: u8 = 3;

/// What an object holds while it is intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    /// Records of the true ledger. The range is empty if a restore has discarded them all.
    Records(RangeInclusive<u64>),
    Increment(RangeInclusive<u64>),
    /// An entry of the trash with the records of either.
    Trashed(RangeInclusive<u64>),
    Certificates {
        end: u64,
    },
    Manifest {
        end: u64,
        objects: Vec<String>,
    },
    /// The paths of the objects that a page names.
    Page(Vec<String>),
    /// The marker of a verified backup.
    Verified {
        end: u64,
    },
    Other,
}

/// Splits `CHAIN/DIRECTORY/NAME`.
pub fn split(path: &str) -> (&str, &str, &str) {
    let mut parts = path.splitn(3, '/');
    let mut next = || parts.next().unwrap_or_default();
    (next(), next(), next())
}

/// Returns the path of the object that the mark at `path` is about.
pub fn marked_object(path: &str) -> Option<String> {
    let (_, "unreadable", name) = split(path) else { return None };
    Some(name.trim_start_matches("failing-").replacen('.', "/", 2))
}

/// Returns the path from which the entry of the trash at `path` was removed.
pub fn original(path: &str) -> Option<String> {
    let (chain, "trash", name) = split(path) else { return None };
    Some(format!("{chain}/{}", name.rsplit_once('.')?.0.replacen('.', "/", 1)))
}

impl Contents {
    /// Decodes any object but a marker, whose meaning depends on its manifest.
    pub fn decode(
        path: &str,
        stored: &[u8],
        ledger: &Ledger,
        pages: &BTreeMap<String, Vec<String>>,
    ) -> Self {
        let (chain, directory, name) = split(path);
        let decoded = match directory {
            "trash" if name.starts_with("objects.") || name.starts_with("continuous.") => {
                Self::decode(&original(path).unwrap(), stored, ledger, pages)
                    .records()
                    .cloned()
                    .map(Self::Trashed)
            }
            "backups" => manifest(chain, name, stored, pages),
            "pages" => unpack(name, stored).and_then(|content| {
                let segments: Vec<Value> = serde_json::from_slice(&content).ok()?;
                Some(Self::Page(segments.iter().map(|object| path_of(chain, object)).collect()))
            }),
            "continuous" => unpack(name, stored).and_then(|content| {
                let (_, increment): (i64, Increment) = decode(&content).ok()?;
                records(&increment.blocks, ledger).map(Self::Increment)
            }),
            "objects" => unpack(name, stored).and_then(|content| {
                records(&content, ledger).map(Self::Records).or_else(|| {
                    let checkpoint = decode::<Lineage>(&content).ok()?.0.pop()?.checkpoint?;
                    Some(Self::Certificates { end: checkpoint.state.sequence.0 })
                })
            }),
            _ => None,
        };
        decoded.unwrap_or(Self::Other)
    }

    pub const fn records(&self) -> Option<&RangeInclusive<u64>> {
        match self {
            Self::Records(records) | Self::Increment(records) => Some(records),
            _ => None,
        }
    }

    /// Forgets the records after `end`.
    pub fn truncate(&mut self, end: u64) {
        if let Self::Records(records) | Self::Increment(records) | Self::Trashed(records) = self {
            *records = *records.start()..=end.min(*records.end());
        }
    }
}

fn path_of(chain: &str, object: &Value) -> String {
    let key = object["key"].as_str().map(|key| format!(".{key}")).unwrap_or_default();
    format!("{chain}/objects/{}{key}", object["hash"].as_str().unwrap())
}

fn manifest(
    chain: &str,
    name: &str,
    stored: &[u8],
    pages: &BTreeMap<String, Vec<String>>,
) -> Option<Contents> {
    let digits = name.strip_suffix(".json")?.rsplit('-').next()?;
    Hash::of_bytes(stored).to_string().starts_with(digits).then_some(())?;
    let manifest: Value = serde_json::from_slice(stored).ok()?;
    let paged = manifest["pages"].as_array().into_iter().flatten();
    let paged =
        paged.flat_map(|page| &pages[&format!("{chain}/pages/{}", page["hash"].as_str().unwrap())]);
    let objects = manifest["segments"].as_array()?.iter().chain([&manifest["lineage"]]);
    Some(Contents::Manifest {
        end: manifest["sequence"].as_u64()?,
        objects: paged.cloned().chain(objects.map(|object| path_of(chain, object))).collect(),
    })
}

/// Decrypts and decompresses an object whose name ends with `HASH` or `HASH.KEY`.
fn unpack(name: &str, stored: &[u8]) -> Option<Vec<u8>> {
    let hash: Hash = name.rsplit('-').next()?.split('.').next()?.parse().ok()?;
    let packed = if name.contains('.') {
        (0..KEYS).find_map(|key| decrypt(key, hash, stored))?
    } else {
        stored.to_vec()
    };
    let mut content = vec![0; zstd_safe::get_frame_content_size(&packed).ok()?? as usize];
    zstd_safe::decompress(content.as_mut_slice(), &packed).ok()?;
    (Hash::of_bytes(&content) == hash).then_some(content)
}

fn decrypt(key: u8, hash: Hash, stored: &[u8]) -> Option<Vec<u8>> {
    let key = blake3::derive_key("cretoai.io 2026 the objects of a backup", &[key; 32]);
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).unwrap());
    let (sealed, nonce) = stored.split_last_chunk::<NONCE_LEN>()?;
    let (nonce, mut sealed) = (Nonce::assume_unique_for_key(*nonce), sealed.to_vec());
    Some(key.open_in_place(nonce, Aad::from(hash.0), &mut sealed).ok()?.to_vec())
}

/// Returns the leading records of `blocks` that belong to the ledger, unless these are no blocks.
pub fn records(blocks: &[u8], ledger: &Ledger) -> Option<RangeInclusive<u64>> {
    let is_new = Blocks::new(blocks).flatten().any(|block| block.version() > BlockVersion::V1);
    assert!(!is_new || ledger.protocol() == 3, "release 0.4 cannot read block version 2");
    let frames = Blocks::new(blocks).map_while(|block| block.ok()?.frames().ok()).flatten();
    let records: Vec<_> = frames
        .filter_map(|frame| if let Frame::Record(record) = frame { Some(record) } else { None })
        .collect();
    let first = records.first()?.proposal.sequence.0;
    let genuine = records.iter().zip(first..).take_while(|(record, sequence)| {
        record.proposal.sequence.0 == *sequence && ledger.contains(record)
    });
    Some(first..=first + genuine.count() as u64 - 1)
}

impl std::fmt::Display for Contents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Records(records) | Self::Increment(records) | Self::Trashed(records) => {
                write!(f, "(records {records:?})")
            }
            Self::Certificates { end } => write!(f, "(certificates up to {end})"),
            Self::Manifest { end, objects } => write!(f, "({} objects up to {end})", objects.len()),
            Self::Page(_) | Self::Verified { .. } | Self::Other => Ok(()),
        }
    }
}
