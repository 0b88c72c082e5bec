//! A monitor's files: the anchors, the proof of the last one, and the proofs of a conflict.

use crate::files;
use anyhow::{Context, Result, ensure};
use cretoai_control::clock::unix_ms;
use cretoai_verify::anchor::{Anchor, Anchors, MONITOR_HEADER, Observation, RecordProof};
use std::{
    fs::{self, File},
    io::{ErrorKind, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

pub(super) struct AnchorFile {
    path: PathBuf,
    file: File,
    /// The length of the file after this monitor's last write.
    length: u64,
    _lock: File,
    pub(super) first: Option<Observation>,
    pub(super) last: Option<Observation>,
}

impl AnchorFile {
    /// Locks the file, and drops a line that a crash left incomplete.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let conflict = path.with_added_extension("conflict");
        ensure!(
            !conflict.exists(),
            "conflict: an earlier run kept its proofs in {}; if it only reached a wrong server, \
             move that directory away and delete the file's last line if it is of that server's \
             chain; otherwise keep both, and start another --file, or another --name of \
             `audit watch`",
            conflict.display()
        );
        Self::lock(path).with_context(|| format!("cannot append to {}", path.display()))
    }

    fn lock(path: &Path) -> Result<Self> {
        let file = open_or_create(path)?;
        // On Windows, a lock on the file itself would keep `verify` from reading it.
        let lock = File::create(path.with_added_extension("lock"))?;
        lock.try_lock().context("another monitor has it open")?;
        let path = path.to_owned();
        let mut opened = Self { path, file, length: 0, _lock: lock, first: None, last: None };
        opened.read()?;
        Ok(opened)
    }

    fn read(&mut self) -> Result<()> {
        let file = &mut self.file;
        let text = String::from_utf8(read_all(file)?)?;
        if !text.is_empty() {
            Anchors::decode(text.as_bytes(), None)?;
        }
        let parse = |line: &str| Observation::parse(line.trim_ascii_end());
        let mut end = text.trim_ascii_end().len();
        if let Some((before, _)) = text[..end].rsplit_once('\n').filter(|it| parse(it.1).is_none())
        {
            end = before.len();
        }
        if &text[end..] != "\n" {
            file.set_len(end as u64)?;
            file.seek(SeekFrom::End(0))?;
            writeln!(file, "{}", if end == 0 { MONITOR_HEADER } else { "" })?;
        }
        self.length = file.stream_position()?;
        keep_unlisted_proof(&self.path, text.lines().rev().filter_map(parse))?;
        self.first = text.lines().find_map(parse);
        self.last = text.lines().rev().find_map(parse);
        Ok(())
    }

    /// Switches to the file that has the path now, and reads it again if its length has changed.
    ///
    /// An editor, rsync or a restore replaces a file with a new one. Anchors that went on into the
    /// open file would be lost at exit. That file may also be the last copy of the earlier ones.
    fn reopen(&mut self) -> Result<()> {
        let mut current = open_or_create(&self.path)?;
        if current.seek(SeekFrom::End(0))? == self.length {
            self.file = current;
            return Ok(());
        }
        let mut warning = format!("another program has changed {}", self.path.display());
        let former = read_all(&mut self.file)?;
        if !read_all(&mut current)?.starts_with(&former) {
            let kept = self.path.with_added_extension(format!("{}.anchors", unix_ms()));
            files::write(&kept, &former)?;
            warning += &format!("; its former anchors are kept as {}", kept.display());
        }
        eprintln!("cretoai: warning: {warning}");
        self.file = current;
        self.read()
    }

    pub(super) fn append(
        &mut self,
        anchor: Anchor,
        seen_ms: u64,
        proof: Option<&RecordProof>,
    ) -> Result<Observation> {
        self.reopen().with_context(|| format!("cannot append to {}", self.path.display()))?;
        // The bytes are compared, and not the anchors, so that a damaged proof is also replaced
        // while the ledger is idle.
        let proof_path = self.path.with_added_extension("record");
        if let Some(proof) = proof.map(RecordProof::encode)
            && !fs::read(&proof_path).is_ok_and(|stored| stored == proof)
        {
            files::write(&proof_path, &proof)?;
        }
        let line = Observation::new(self.last.map_or(0, |it| it.index + 1), seen_ms, anchor);
        let written = self.file.write_all(format!("{line}\n").as_bytes());
        let written = written.and_then(|()| self.file.sync_data());
        let length = written.and_then(|()| self.file.stream_position());
        self.length = length.with_context(|| format!("writing {}", self.path.display()))?;
        self.first.get_or_insert(line);
        Ok(*self.last.insert(line))
    }

    /// Returns the directory that holds both proofs. It stops all later runs.
    pub(super) fn keep_conflict(
        &mut self,
        seen: &[Anchor],
        seen_ms: u64,
        served: Option<&RecordProof>,
    ) -> Result<PathBuf> {
        let directory = self.path.with_added_extension("conflict");
        let last = self.last.context("nothing was anchored yet; check --genesis and --server")?;
        let proof_path = self.path.with_added_extension("record");
        let anchored = fs::read(&proof_path).ok();
        // An auditor may copy only this file.
        for anchor in seen {
            self.append(*anchor, seen_ms, None)?;
        }
        fs::create_dir_all(&directory)?;
        if let Some(anchored) = &anchored {
            files::write(&directory.join("anchored.record"), anchored)?;
        }
        let proof = anchored.and_then(|bytes| RecordProof::decode(&bytes).ok());
        if !last.anchor.is_genesis() && proof.is_none_or(|it| !is_proof_of(&it, last.anchor)) {
            eprintln!(
                "cretoai: warning: {} is missing or damaged, so anchored record {} has no proof",
                proof_path.display(),
                last.anchor.sequence
            );
        }
        if let Some(served) = served {
            files::write(&directory.join("served.record"), &served.encode())?;
        }
        Ok(directory)
    }
}

fn open_or_create(path: &Path) -> Result<File> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    ensure!(file.metadata()?.is_file(), "it is not a regular file");
    Ok(file)
}

fn read_all(file: &mut File) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns whether the proof is about the anchor's record. It checks no signature.
fn is_proof_of(proof: &RecordProof, anchor: Anchor) -> bool {
    proof.header.proposal.sequence == anchor.sequence
        && proof.header.anchor(anchor.chain_id) == anchor
}

/// Renames the stored proof if no line has its record, because the next anchor would overwrite it.
/// For example, the anchors were restored from an old copy, and the proof is the only evidence of a
/// later record.
fn keep_unlisted_proof(path: &Path, mut lines: impl Iterator<Item = Observation>) -> Result<()> {
    let proof_path = path.with_added_extension("record");
    let proof: Result<RecordProof> = match fs::read(&proof_path) {
        Ok(bytes) => RecordProof::decode(&bytes).map_err(Into::into),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => Err(error.into()),
    };
    let proof = match proof {
        Ok(proof) => proof,
        // A monitor that stopped here would miss anchors, which cannot be made afterwards.
        Err(error) => {
            eprintln!("cretoai: warning: {} will be replaced: {error}", proof_path.display());
            return Ok(());
        }
    };
    if lines.any(|line| is_proof_of(&proof, line.anchor)) {
        return Ok(());
    }
    let kept = path.with_added_extension(format!("{}.record", unix_ms()));
    fs::rename(&proof_path, &kept).with_context(|| format!("renaming {}", proof_path.display()))?;
    eprintln!(
        "cretoai: warning: {} lacks the anchor of record {}, so it may have lost lines; \
         that record's proof is kept as {}",
        path.display(),
        proof.header.proposal.sequence,
        kept.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::{Hash, Sequence};

    fn anchor() -> Anchor {
        Anchor::new(Hash::ZERO, Sequence(1), Hash::ZERO, 1)
    }

    #[test]
    fn torn_line_is_replaced_and_any_other_file_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("chain.anchors");
        let append = || AnchorFile::open(&path)?.append(anchor(), 2, None).map(|line| line.index);
        assert_eq!([append().unwrap(), append().unwrap()], [0, 1]);
        let whole = fs::read_to_string(&path).unwrap();
        for (cut, index) in [(1, 2), (2, 1), (100, 1)] {
            fs::write(&path, &whole[..whole.len() - cut]).unwrap();
            assert_eq!([append().unwrap(), append().unwrap()], [index, index + 1]);
        }
        let running = AnchorFile::open(&path).unwrap();
        assert!(append().is_err());
        drop(running);
        fs::write(&path, "notes").unwrap();
        assert!(append().is_err() && fs::read(&path).unwrap() == b"notes");
    }

    /// Takes two anchors, lets another program act, and takes two more. Returns the times in the
    /// file, and those in the files of former anchors.
    fn times_after(change: impl FnOnce(&Path)) -> (Vec<u64>, Vec<u64>) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("chain.anchors");
        let mut running = AnchorFile::open(&path).unwrap();
        let mut append = |seen_ms| running.append(anchor(), seen_ms, None).unwrap().seen_ms;
        assert_eq!([1, 2].map(&mut append), [1, 2]);
        change(&path);
        assert_eq!([8, 9].map(&mut append), [8, 9]);
        let times = |path: &Path| {
            let text = fs::read_to_string(path).unwrap();
            Anchors::decode(text.as_bytes(), None).unwrap();
            Vec::from_iter(text.lines().filter_map(Observation::parse).map(|line| line.seen_ms))
        };
        let files = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
        let former = files.filter(|it| *it != path && it.extension() == path.extension());
        (times(&path), former.flat_map(|it| times(&it)).collect())
    }

    /// Replaces the file with a new one that has its first lines.
    fn replace(path: &Path, lines: usize) {
        let text = fs::read_to_string(path).unwrap();
        files::write(path, String::from_iter(text.split_inclusive('\n').take(lines)).as_bytes())
            .unwrap();
    }

    #[test]
    fn anchors_follow_the_path_of_a_file_that_is_replaced_or_deleted() {
        assert_eq!(times_after(|path| replace(path, 3)), (vec![1, 2, 8, 9], vec![]));
        assert_eq!(times_after(|path| replace(path, 2)), (vec![1, 8, 9], vec![1, 2]));
        assert_eq!(times_after(|path| fs::remove_file(path).unwrap()), (vec![8, 9], vec![1, 2]));
        assert_eq!(times_after(|path| fs::write(path, "").unwrap()), (vec![8, 9], vec![]));
    }

    #[test]
    fn anchor_of_a_monitor_that_got_past_the_lock_is_not_overwritten() {
        let times = times_after(|path| {
            fs::remove_file(path.with_added_extension("lock")).unwrap();
            AnchorFile::open(path).unwrap().append(anchor(), 5, None).unwrap();
        });
        assert_eq!(times, (vec![1, 2, 5, 8, 9], vec![]));
    }
}
