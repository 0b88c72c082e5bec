//! The objects of one bucket, with the truth about each.

use crate::{
    contents::{Contents, split},
    violation::Actor,
};
use bytes::Bytes;
use object_store::ObjectMeta;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    Lost,
    Emptied,
    Truncated,
    /// One bit has flipped, so the size is unchanged.
    Altered,
    /// Each read fails with an I/O error, as on a bad sector. Its bytes and its metadata are
    /// intact.
    Failing,
}

impl Harm {
    /// Whether only a read shows it.
    pub const fn is_hidden(self) -> bool {
        matches!(self, Self::Altered | Self::Failing)
    }
}

#[derive(Clone, Copy)]
pub struct Damage {
    pub harm: Harm,
    pub tick: u64,
    /// The tick from which it shows in a mark, or should, because a program has met it.
    pub shown: Option<u64>,
    /// A program that has read them, and then had an undisturbed chance to report it.
    pub met_by: Option<Actor>,
}

#[derive(Clone)]
pub struct Object {
    /// The metadata and the bytes as they were written.
    pub meta: ObjectMeta,
    pub bytes: Bytes,
    pub contents: Contents,
    pub damage: Option<Damage>,
    /// Whether a program has ever read it intact from this bucket.
    pub was_read: bool,
    /// The true time at which a program last read it intact, here or where a tool has copied it
    /// from.
    pub read_ms: Option<u64>,
}

impl Object {
    pub const fn is_intact(&self) -> bool {
        self.damage.is_none()
    }

    /// The tick at which a program wrote it.
    pub fn written(&self) -> u64 {
        self.meta.e_tag.as_ref().unwrap().parse().unwrap()
    }

    pub fn is_failing(&self) -> bool {
        self.damage.is_some_and(|damage| damage.harm == Harm::Failing)
    }

    pub fn is_listed(&self) -> bool {
        self.damage.is_none_or(|damage| damage.harm != Harm::Lost)
    }

    pub fn holds(&self, sequence: u64) -> bool {
        self.contents.records().is_some_and(|records| records.contains(&sequence))
    }

    pub fn harm(&mut self, harm: Harm, tick: u64) {
        self.damage = Some(Damage { harm, tick, shown: None, met_by: None });
    }

    /// What a listing shows.
    pub fn visible_meta(&self) -> Option<ObjectMeta> {
        let Some(Damage { harm, tick, .. }) = self.damage else { return Some(self.meta.clone()) };
        let size = match harm {
            Harm::Lost => return None,
            Harm::Emptied => 0,
            Harm::Truncated => self.meta.size / 2,
            Harm::Altered => self.meta.size,
            Harm::Failing => return Some(self.meta.clone()),
        };
        Some(ObjectMeta { size, e_tag: Some(tick.to_string()), ..self.meta.clone() })
    }

    /// What a read returns.
    pub fn visible_bytes(&self) -> Option<Bytes> {
        let size = self.visible_meta()?.size as usize;
        if self.damage.is_none_or(|damage| damage.harm != Harm::Altered) {
            return Some(self.bytes.slice(..size));
        }
        let mut bytes = self.bytes.to_vec();
        bytes.iter_mut().skip(size / 2).take(1).for_each(|byte| *byte ^= 1);
        Some(bytes.into())
    }
}

#[derive(Clone, Default)]
pub struct Bucket {
    /// By path. A lost object stays here, so that it can be put back.
    pub objects: BTreeMap<String, Object>,
    /// The objects that programs have deleted, as a versioned bucket keeps them.
    pub deleted: BTreeMap<String, Object>,
    /// The last record that a verified backup or an increment has ever held here.
    pub archived_end: u64,
}

impl Bucket {
    /// Whether each sequence up to `end` has an intact copy, by sequence.
    pub fn intact_records(&self, end: u64) -> Vec<bool> {
        let mut is_intact = vec![false; end as usize + 1];
        for object in self.objects.values().filter(|object| object.is_intact()) {
            // While an abandoned chain runs, its successor may have later records.
            let records = object.contents.records().cloned().into_iter().flatten();
            for sequence in records.take_while(|sequence| *sequence <= end) {
                is_intact[sequence as usize] = true;
            }
        }
        is_intact
    }

    /// Whether an intact entry of the trash has the record.
    pub fn is_in_trash(&self, sequence: u64) -> bool {
        self.objects.values().any(|object| object.is_intact() && matches!(&object.contents, Contents::Trashed(records) if records.contains(&sequence)))
    }

    /// The objects in the directory of `chain` that a listing shows.
    pub fn listed<'a>(&'a self, chain: &'a str) -> impl Iterator<Item = (&'a String, &'a Object)> {
        self.objects
            .iter()
            .filter(move |(path, object)| path.starts_with(chain) && object.is_listed())
    }

    /// The chains in whose directories the object at `path` is marked as unreadable.
    pub fn marked_by(&self, path: &str) -> Vec<&str> {
        let name = path.replace('/', ".");
        let marks =
            self.objects.iter().filter(|(path, mark)| path.ends_with(&name) && mark.is_listed());
        // In a bucket that refuses deletes, a later marker cancels the mark.
        let is_cancelled = |path: &str, mark: &Object| {
            self.objects.get(&format!("{path}.repaired")).is_some_and(|marker| {
                marker.is_listed() && marker.meta.last_modified >= mark.meta.last_modified
            })
        };
        let valid = marks.filter(|(path, mark)| !is_cancelled(path, mark));
        valid.map(|(path, _)| split(path).0).collect()
    }

    /// Whether an intact increment has the record, or an intact object of a verified backup.
    pub fn is_named(&self, sequence: u64) -> bool {
        let has_it = |object: &Object| object.is_intact() && object.holds(sequence);
        self.listed("").any(|(path, object)| match (&object.contents, self.manifest_of(path)) {
            (Contents::Increment(_), _) => has_it(object),
            (
                Contents::Verified { .. },
                Some(Object { contents: Contents::Manifest { objects, .. }, damage: None, .. }),
            ) => objects.iter().filter_map(|path| self.objects.get(path)).any(has_it),
            _ => false,
        })
    }

    /// Whether a verified backup of `chain` has the record in an intact object, and no page of the
    /// chain has lost both copies. An empty `chain` stands for all.
    pub fn is_backed_up(&self, chain: &str, sequence: u64) -> bool {
        let mut own = self.clone();
        own.objects.retain(|path, _| path.starts_with(chain) && split(path).1 != "continuous");
        let mut pages = own.objects.keys().filter(|path| split(path).1 == "pages");
        pages.all(|path| own.other_copy(path).is_some()) && own.is_named(sequence)
    }

    /// The intact other copy of a manifest, a page, certificates or an erasure order.
    pub fn other_copy(&self, path: &str) -> Option<String> {
        if let (chain, "erasures", name) = split(path) {
            let other =
                name.strip_prefix("copy-").map_or_else(|| format!("copy-{name}"), str::to_owned);
            return Some(format!("{chain}/erasures/{other}"))
                .filter(|other| self.objects.get(other).is_some_and(Object::is_intact));
        }
        let is_described =
            ["backups", "catalog", "pages", "objects", "replicas"].contains(&split(path).1);
        let bytes = &self.objects[path].bytes;
        let mut copies = self.listed(split(path).0).filter(|(path, other)| {
            other.is_intact() && other.bytes == bytes && split(path).1 != "trash"
        });
        copies.next().filter(|_| is_described).map(|(path, _)| path.clone())
    }

    /// Whether a page of a manifest has no intact copy.
    pub fn has_lost_page(&self) -> bool {
        self.objects.iter().any(|(path, object)| {
            split(path).1 == "pages" && !object.is_intact() && self.other_copy(path).is_none()
        })
    }

    /// The manifest that belongs to the marker at `path`.
    pub fn manifest_of(&self, path: &str) -> Option<&Object> {
        let (chain, _, id) = split(path);
        self.objects.get(&format!("{chain}/backups/{id}.json"))
    }
}
