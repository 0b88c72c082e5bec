//! The journal of an import, with one line of JSON for each payload.
//!
//! A payload's idempotency key is synced to the journal before it is sent, so that a later run
//! repeats the same submission instead of making a second one. A batch is journaled only after the
//! previous one has executed. Every run must therefore pass the same batches in the same order.

use anyhow::{Context, Result, ensure};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_client::Naming;
use cretoai_control::files::open_private;
use cretoai_types::{Hash, Payload};
use serde::{Deserialize, Serialize};
use std::{
    fs::{File, OpenOptions},
    io::{BufRead, BufReader, ErrorKind, Write},
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a submission is valid.
pub const VALIDITY: Duration = Duration::from_secs(30);

/// Where a payload was in the old chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// Its ID there.
    pub id: String,
    /// The sequence of its record.
    pub sequence: u64,
    /// Its position in that record.
    pub index: u32,
    /// The time of that record, in Unix milliseconds.
    pub time_ms: u64,
}

/// A line of the journal.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    old: Origin,
    id: String,
    idempotency_key: String,
    valid_until: u64,
}

impl Entry {
    /// Gives a payload this entry's key and validity, and returns whether it then has its ID.
    fn names(&self, payload: &mut Payload, chain_id: Hash) -> Result<bool> {
        payload.valid_until_ms = self.valid_until;
        hex::decode_to_slice(&self.idempotency_key, &mut payload.key)?;
        Ok(self.id == payload.id(chain_id).to_string())
    }
}

/// A locked journal. It is read from its start, and then appended to.
pub struct Journal {
    path: PathBuf,
    chain_id: Hash,
    reader: BufReader<File>,
    /// The offset after the last entry that was read.
    offset: u64,
}

impl Journal {
    /// Opens or creates the journal of an import into the chain `chain_id`.
    ///
    /// # Errors
    /// The file cannot be opened, or another import is using it.
    pub fn open(path: &Path, chain_id: Hash) -> Result<Self> {
        let open = || {
            let file = open_private(path, OpenOptions::new().read(true).append(true).create(true))?;
            file.try_lock().context("another import is using it")?;
            File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all()?;
            anyhow::Ok(BufReader::new(file))
        };
        let reader = open().with_context(|| format!("opening {}", path.display()))?;
        Ok(Self { path: path.to_owned(), chain_id, reader, offset: 0 })
    }

    /// Returns the origin in the first line of a file, if that is an entry. [`Self::import`] deals
    /// with any other line.
    pub(crate) fn first_origin(path: &Path) -> Result<Option<Origin>> {
        Ok(Self::first_entry(path)?.map(|entry| entry.old))
    }

    /// Whether a file has an entry that an import of `first` into `chain_id` has not written.
    pub(crate) fn is_foreign(path: &Path, mut first: Payload, chain_id: Hash) -> Result<bool> {
        Self::first_entry(path)?.map_or(Ok(false), |entry| Ok(!entry.names(&mut first, chain_id)?))
    }

    fn first_entry(path: &Path) -> Result<Option<Entry>> {
        let mut line = String::new();
        match File::open(path).and_then(|file| BufReader::new(file).read_line(&mut line)) {
            Ok(_) => Ok(serde_json::from_str::<Entry>(&line).ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
        }
    }

    /// Makes each payload of `batch` execute, unless an earlier run has, and returns the new IDs.
    ///
    /// `submit` gets the start of the batch or all of it. It returns the number of leading payloads
    /// that have executed, once it has established that the others never can.
    ///
    /// # Errors
    /// Those of `submit`, and a journal that cannot be written or belongs to another import.
    pub async fn import(
        &mut self,
        batch: Vec<(Origin, Payload)>,
        submit: impl AsyncFn(&[Payload]) -> Result<usize>,
    ) -> Result<Vec<Hash>> {
        let (origins, mut payloads): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let mut offsets = Vec::new();
        for (old, payload) in origins.iter().zip(&mut payloads) {
            let offset = self.offset;
            let Some(entry) = self.read_entry()? else { break };
            ensure!(
                entry.old == *old && entry.names(payload, self.chain_id)?,
                "{} belongs to another export or another chain; name a new file with --journal",
                self.path.display()
            );
            offsets.push(offset);
        }
        let mut executed = offsets.len();
        if executed > 0 && self.reader.fill_buf()?.is_empty() {
            executed = submit(&payloads[..executed]).await?.min(executed);
            offsets.get(executed).map_or(Ok(()), |offset| self.truncate(*offset))?;
        }
        if executed < payloads.len() {
            self.append(origins.into_iter().zip(&mut payloads).skip(executed))?;
            ensure!(
                submit(&payloads).await? == payloads.len(),
                "a payload expired before it was final; check the chain's quorum, and the clock of \
                 this machine"
            );
        }
        Ok(Payload::ids(&payloads, self.chain_id))
    }

    /// Reads the next entry of an earlier run.
    fn read_entry(&mut self) -> Result<Option<Entry>> {
        let mut line = String::new();
        self.reader.read_line(&mut line).context("reading the journal")?;
        if line.is_empty() {
            return Ok(None);
        }
        // The payload of a torn entry was never sent.
        if !line.ends_with('\n') {
            ensure!(r#"{"old":"#.bytes().zip(line.bytes()).all(|(a, b)| a == b), "not a journal");
            return self.truncate(self.offset).map(|()| None);
        }
        self.offset += line.len() as u64;
        Ok(Some(serde_json::from_str(&line).context("the journal has a line that is no entry")?))
    }

    fn truncate(&self, length: u64) -> Result<()> {
        self.reader.get_ref().set_len(length).context("truncating the journal")
    }

    /// Gives each payload a new idempotency key and validity, and syncs them.
    fn append<'a>(&mut self, new: impl Iterator<Item = (Origin, &'a mut Payload)>) -> Result<()> {
        // With one validity, no payload can execute after an earlier one has expired.
        let (valid_until, mut lines) = (Naming::valid_for(VALIDITY).valid_until_ms, String::new());
        for (old, payload) in new {
            (payload.key, payload.valid_until_ms) = (Naming::valid_for(VALIDITY).key, valid_until);
            let (id, idempotency_key) =
                (payload.id(self.chain_id).to_string(), hex::encode(payload.key));
            lines += &serde_json::to_string(&Entry { old, id, idempotency_key, valid_until })?;
            lines.push('\n');
        }
        let file = self.reader.get_mut();
        file.write_all(lines.as_bytes())
            .and_then(|()| file.sync_data())
            .context("writing the journal")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::cell::RefCell;

    /// Imports the bytes 0 to 5 in two batches, and fails once the ledger has `limit` payloads.
    /// The payloads in `expired` can no longer execute.
    async fn run(
        path: &Path,
        ledger: &RefCell<Vec<Payload>>,
        limit: usize,
        expired: &str,
    ) -> Result<Vec<Hash>> {
        let submit = async |payloads: &[Payload]| {
            for (count, payload) in payloads.iter().enumerate() {
                ensure!(ledger.borrow().len() < limit, "killed");
                if ledger.borrow().contains(payload) {
                    continue;
                } else if expired.contains(&payload.id(Hash::ZERO).to_string()) {
                    return Ok(count);
                }
                ledger.borrow_mut().push(payload.clone());
            }
            Ok(payloads.len())
        };
        let item = |byte: u8| {
            let old = Origin { id: byte.to_string(), sequence: 1, index: byte.into(), time_ms: 0 };
            (old, Payload { key: [0; 16], valid_until_ms: 0, topic: None, data: vec![byte] })
        };
        let (mut journal, mut ids) = (Journal::open(path, Hash::ZERO)?, Vec::new());
        for batch in [0..3, 3..6] {
            ids.extend(journal.import(batch.map(item).collect(), &submit).await?);
        }
        Ok(ids)
    }

    #[tokio::test]
    async fn import_that_is_killed_at_any_payload_executes_each_once_and_in_order() {
        for (limit, has_expired) in (0..6).flat_map(|limit| [(limit, false), (limit, true)]) {
            let (file, ledger) = (tempfile::NamedTempFile::new().unwrap(), RefCell::default());
            run(file.path(), &ledger, limit, "").await.unwrap_err();
            let journaled = std::fs::read_to_string(&file).unwrap();
            for _ in 0..2 {
                let expired = if has_expired { &journaled } else { "" };
                let ids = run(file.path(), &ledger, usize::MAX, expired).await.unwrap();
                assert_eq!(ids, Payload::ids(&ledger.borrow(), Hash::ZERO), "{limit}");
            }
            assert!(ledger.take().iter().map(|payload| payload.data[0]).eq(0..6));
            assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 6);
        }
    }
}
