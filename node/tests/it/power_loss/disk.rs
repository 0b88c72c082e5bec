//! Builds what a disk may hold after a power loss, from the journal of `record_syncs.c`.

use rand::{RngExt, rngs::StdRng};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    path::{Path, PathBuf},
};

/// The inode and length of each file, by its path below the cluster's directory.
type Listing = BTreeMap<PathBuf, (u64, usize)>;

/// One fsync, and the files as they were when it began.
pub(super) struct Fsync {
    /// The length of the journal before it.
    pub(super) offset: u64,
    path: PathBuf,
    inode: u64,
    length: usize,
    files: Listing,
}

impl Fsync {
    fn is_of_directory(&self) -> bool {
        self.path.components().count() == 1 || self.path.ends_with("segments")
    }

    pub(super) fn id_files(&self) -> Vec<&PathBuf> {
        self.files.keys().filter(|path| path.extension().is_some_and(|it| it == "ids")).collect()
    }

    /// The kind of file that is being synced.
    pub(super) fn kind(&self) -> &str {
        match self.path.extension() {
            Some(extension) => extension.to_str().unwrap(),
            None if self.path.ends_with("segments") => "segments",
            None if self.is_of_directory() => "directory",
            None => "MANIFEST",
        }
    }
}

pub(super) fn read_journal(recording: &Path, cluster: &Path) -> Vec<Fsync> {
    let journal = fs::read_to_string(recording.join("journal")).unwrap();
    let (mut syncs, mut files, mut offset, mut read) = (Vec::new(), Listing::new(), 0, 0);
    for line in journal.lines() {
        read += line.len() as u64 + 1;
        let [kind, inode, length, path] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let path = Path::new(path).strip_prefix(cluster).unwrap().to_owned();
        let (inode, length) = (inode.parse().unwrap(), length.parse().unwrap());
        if kind == "file" {
            files.insert(path, (inode, length));
        } else {
            syncs.push(Fsync { offset, path, inode, length, files: std::mem::take(&mut files) });
            offset = read;
        }
    }
    syncs
}

/// Writes to `into` a state that a power loss during the last of `syncs` may leave.
pub(super) fn lose_power(recording: &Path, syncs: &[Fsync], into: &Path, rng: &mut StdRng) {
    let (interrupted, completed) = syncs.split_last().unwrap();
    let synced: HashMap<u64, usize> = completed.iter().map(|it| (it.inode, it.length)).collect();
    let directories = completed.iter().filter(|sync| sync.is_of_directory());
    let directories: BTreeMap<&Path, &Fsync> = directories.map(|it| (&*it.path, it)).collect();
    let durable: BTreeMap<_, _> = directories
        .iter()
        .flat_map(|(path, sync)| sync.files.iter().filter(move |(it, _)| it.parent() == Some(path)))
        .collect();
    let paths: BTreeSet<_> = interrupted.files.keys().chain(durable.keys().copied()).collect();
    // The journal lists no directories. One counts as created once its parent was synced with a
    // file in it; until then it may vanish with all its files.
    let created: BTreeSet<&Path> = completed
        .iter()
        .flat_map(|sync| {
            let parents = sync.files.keys().filter_map(|file| file.parent());
            parents.filter(|directory| directory.parent() == Some(&sync.path))
        })
        .collect();
    let loses_directories: bool = rng.random();
    let is_lost = |directory: &Path| {
        loses_directories && directory.ends_with("segments") && !created.contains(directory)
    };
    for path in paths.into_iter().filter(|path| !path.parent().is_some_and(is_lost)) {
        // Each creation, deletion and rename since the directory's last sync may be undone.
        let (now, before) = (interrupted.files.get(path), durable.get(path).copied());
        let is_unchanged = now.map(|file| file.0) == before.map(|file| file.0);
        let entry = if is_unchanged || rng.random() { now } else { before };
        let Some((inode, length)) = entry else { continue };
        let synced = synced.get(inode).copied().unwrap_or_default();
        let mut bytes = fs::read(recording.join("inodes").join(inode.to_string())).unwrap();
        bytes.truncate(synced.max(*length));
        let synced = synced.min(bytes.len());
        tear(&mut bytes, synced, rng);
        fs::create_dir_all(into.join(path).parent().unwrap()).unwrap();
        fs::write(into.join(path), bytes).unwrap();
    }
}

/// Keeps, zeroes, garbles or misplaces each unsynced page, and may drop the last ones.
fn tear(bytes: &mut Vec<u8>, synced: usize, rng: &mut StdRng) {
    let written = bytes.clone();
    let page = if rng.random() { 4096 } else { 512 };
    let loss = [0.0, 0.1, 0.5, 1.0][rng.random_range(0..4)];
    for start in (synced / page * page..written.len()).step_by(page) {
        let unsynced = &mut bytes[start.max(synced)..written.len().min(start + page)];
        if !rng.random_bool(loss) {
            continue;
        }
        match rng.random_range(0..4) {
            0 => rng.fill(unsynced),
            1 => {
                let other = written[rng.random_range(0..written.len()) / page * page..].iter();
                unsynced.iter_mut().zip(other).for_each(|(byte, other)| *byte = *other);
            }
            _ => unsynced.fill(0),
        }
    }
    match rng.random_range(0..6) {
        0 => bytes.truncate(synced),
        1 => bytes.truncate(rng.random_range(synced..=written.len())),
        _ => {}
    }
}
