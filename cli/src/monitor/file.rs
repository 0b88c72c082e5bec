//! A monitor's files: the anchors, the proof of the last one, and the proofs of a conflict.

use crate::files;
use anyhow::{Context, Result, ensure};
use cretoai_control::clock::unix_ms;
use cretoai_verify::anchor::{Anchor, Anchors, MONITOR_HEADER, Observation, RecordProof};
use std::{
    fs::{self, File},
    io::{ErrorKind, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    time::SystemTime,
};

/// A file's length and modification time, which reveal that another program has changed it.
#[derive(PartialEq)]
struct Stamp {
    length: u64,
    modified: SystemTime,
}

impl Stamp {
    fn of(file: &File) -> Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self { length: metadata.len(), modified: metadata.modified()? })
    }
}

pub(super) struct AnchorFile {
    path: PathBuf,
    /// The file that gets the anchors. It is `path`, unless that has become unusable.
    target: PathBuf,
    file: File,
    /// The state of the file after this monitor's last write.
    stamp: Stamp,
    next_index: u64,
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
        let mut file = open_or_create(path)?;
        // On Windows, a lock on the file itself would keep `verify` from reading it.
        let lock = File::create(path.with_added_extension("lock"))?;
        lock.try_lock().context("another monitor has it open")?;
        let text = read_anchors(&mut file)?;
        let mut opened = Self {
            path: path.to_owned(),
            target: path.to_owned(),
            stamp: Stamp::of(&file)?,
            file,
            next_index: 0,
            _lock: lock,
            first: None,
            last: None,
        };
        opened.resume(&text)?;
        Ok(opened)
    }

    /// Prepares to append to the open file, whose content is `text`.
    fn resume(&mut self, text: &str) -> Result<()> {
        let file = &mut self.file;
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
        self.stamp = Stamp::of(file)?;
        keep_unlisted_proof(&self.path, text.lines().rev().filter_map(parse), self.last)?;
        let last = text.lines().rev().find_map(parse);
        self.next_index = last.map_or(0, |it| it.index + 1);
        // The server must continue what this monitor has seen, even if the file has lost that.
        self.first = self.first.or_else(|| text.lines().find_map(parse));
        self.last = self.last.or(last);
        Ok(())
    }

    /// Switches to the file that has the path now.
    ///
    /// An editor, rsync or a restore replaces a file with a new one. Anchors that went on into the
    /// open file would be lost at exit. That file may also be the last copy of the earlier ones.
    pub(super) fn reopen(&mut self) -> Result<()> {
        let reopened = match open_or_create(&self.target) {
            Ok(file) if Stamp::of(&file)? == self.stamp => {
                self.file = file;
                Ok(())
            }
            changed => self.switch_to(changed),
        };
        reopened.with_context(|| format!("cannot append to {}", self.target.display()))
    }

    /// Saves the open file's anchors if the changed file lacks them. If that file is unusable, the
    /// monitor goes on in the saved one, because missed anchors cannot be made afterwards.
    fn switch_to(&mut self, changed: Result<File>) -> Result<()> {
        let name = self.target.display().to_string();
        let kept = self.path.with_added_extension(format!("{}.anchors", unix_ms()));
        let former = read_all(&mut self.file)?;
        if (former.len() as u64) < self.stamp.length {
            eprintln!("cretoai: warning: {name} was shortened in place, so it has lost anchors");
        }
        let with_text = |mut file| anyhow::Ok((read_anchors(&mut file)?, file));
        let (text, file) = match changed.and_then(with_text) {
            Ok((text, file)) if text.as_bytes().starts_with(&former) => (text, file),
            Ok((_, file)) => {
                files::write(&kept, &former)?;
                let kept = kept.display();
                eprintln!("cretoai: warning: {name} has lost anchors; they are kept as {kept}");
                // The other program may have filled the file while that copy was synced.
                with_text(file)?
            }
            Err(error) => {
                // If the damage was done in place, the unusable file still has those bytes.
                let is_intact = Anchors::decode(&former, None).is_ok();
                files::write(&kept, if is_intact { &former } else { b"" })?;
                self.target = kept;
                eprintln!(
                    "cretoai: warning: cannot append to {name}: {error:#}; the anchors go on in {}",
                    self.target.display()
                );
                with_text(open_or_create(&self.target)?)?
            }
        };
        self.file = file;
        self.resume(&text)
    }

    pub(super) fn append(
        &mut self,
        anchor: Anchor,
        seen_ms: u64,
        proof: Option<&RecordProof>,
    ) -> Result<Observation> {
        self.reopen()?;
        // The bytes are compared, and not the anchors, so that a damaged proof is also replaced
        // while the ledger is idle.
        let proof_path = self.path.with_added_extension("record");
        if let Some(proof) = proof.map(RecordProof::encode)
            && !fs::read(&proof_path).is_ok_and(|stored| stored == proof)
        {
            files::write(&proof_path, &proof)?;
        }
        let line = Observation::new(self.next_index, seen_ms, anchor);
        let written = (self.file.seek(SeekFrom::End(0)))
            .and_then(|_| self.file.write_all(format!("{line}\n").as_bytes()))
            .and_then(|()| self.file.sync_data());
        written.with_context(|| format!("writing {}", self.target.display()))?;
        self.stamp = Stamp::of(&self.file)?;
        self.next_index += 1;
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

/// Returns the text of a monitor's file, or of an empty one.
fn read_anchors(file: &mut File) -> Result<String> {
    let text = String::from_utf8(read_all(file)?)?;
    if !text.is_empty() {
        Anchors::decode(text.as_bytes(), None)?;
    }
    Ok(text)
}

/// Returns whether the proof is about the anchor's record. It checks no signature.
fn is_proof_of(proof: &RecordProof, anchor: Anchor) -> bool {
    proof.header.proposal.sequence == anchor.sequence
        && proof.header.anchor(anchor.chain_id) == anchor
}

/// Saves the stored proof if no line has its record, because the next anchor would overwrite it.
/// For example, the anchors were restored from an old copy, and the proof is the only evidence of a
/// later record. The proof of a running monitor's `last` anchor also stays in place, because a
/// conflict at the next poll needs it.
fn keep_unlisted_proof(
    path: &Path,
    mut lines: impl Iterator<Item = Observation>,
    last: Option<Observation>,
) -> Result<()> {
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
    if last.is_some_and(|last| is_proof_of(&proof, last.anchor)) {
        files::write(&kept, &proof.encode())?;
    } else {
        fs::rename(&proof_path, &kept)
            .with_context(|| format!("renaming {}", proof_path.display()))?;
    }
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
mod tests;
