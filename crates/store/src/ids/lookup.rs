//! Finds a payload by its id, in the rows and in the id files.

use super::{
    catalog::{IdFile, containing},
    file::{Entry, short_hash},
};
use crate::{History, Location, PAYLOADS, StorageError, sync::lock};
use cretoai_archive::BlockVersion;
use cretoai_types::{Hash, Outcome, Sequence, VALIDITY_WINDOW_MS};
use std::{ops::Range, sync::Arc};

impl History {
    /// The place of a payload, if it was ordered and its record is still here.
    ///
    /// # Errors
    /// When the store cannot be read. [`StorageError::IdGap`] if the payload may have executed in
    /// records whose id file is lost.
    pub fn location(&self, id: &Hash) -> Result<Option<Location>, StorageError> {
        self.location_valid_until(id, None)
    }

    /// As [`Self::location`]. If the payload's `valid_until_ms` is known, damage fails the lookup
    /// only if it lies in records in which the payload can have executed.
    ///
    /// # Errors
    /// As [`Self::location`].
    pub fn location_valid_until(
        &self,
        id: &Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<Location>, StorageError> {
        let row = self.location_row(id)?;
        if row.is_some_and(|row| row.outcome == Outcome::Executed) {
            return Ok(row);
        }
        // Once an execution has lost its row, a late retry gets one. The execution still counts.
        if let Some(executed) = self.sealed_location(id, valid_until_ms)? {
            return Ok(Some(executed));
        }
        match row {
            Some(row) if self.may_follow_pruned_execution(&row)? => Ok(None),
            row => Ok(row),
        }
    }

    /// The row of a payload in a retained record. Reads no id file and no segment.
    pub(crate) fn location_row(&self, id: &Hash) -> Result<Option<Location>, StorageError> {
        let Some(location) = self.get::<Location>(PAYLOADS, &id.0)? else { return Ok(None) };
        let base = self.base()?.map_or(Sequence(0), |base| base.sequence);
        Ok(Some(location).filter(|location| location.sequence > base))
    }

    /// Whether a row may be that of a late retry whose execution is pruned. `Expired` would then
    /// tell the client that the payload never executed.
    fn may_follow_pruned_execution(&self, row: &Location) -> Result<bool, StorageError> {
        if row.outcome != Outcome::Expired || self.block_version()? == BlockVersion::V1 {
            return Ok(false);
        }
        let Some(first) = self.pruned() else { return Ok(false) };
        let pruned_ms = match self.base()?.filter(|base| base.sequence.next() >= first) {
            Some(base) => base.time_ms,
            // Records are hidden shortly before the base moves.
            None => self.required_record(first)?.record.proposal.time_ms,
        };
        Ok(self.payload(row)?.valid_until_ms <= pruned_ms.saturating_add(VALIDITY_WINDOW_MS))
    }

    /// The number of files that a lookup of an unknown id reads.
    #[must_use]
    pub fn id_file_count(&self) -> usize {
        self.ids.files().len()
    }

    /// Whether a payload with this validity can have executed in some sealed records. The catalog
    /// has the times of their segments, so no file is read.
    fn may_execute_in(&self, valid_until_ms: u64, first: Sequence, last: Sequence) -> bool {
        let catalog = lock(&self.segments.catalog);
        let earliest_ms = catalog.containing(first).map_or(0, |info| info.first_time_ms);
        let latest_ms = catalog.containing(last).map_or(u64::MAX, |info| info.last_time_ms);
        let window = earliest_ms..=latest_ms.saturating_add(VALIDITY_WINDOW_MS);
        (window.contains(&valid_until_ms) || planted!(GapFailsEveryLookup))
            && !planted!(GapHidesPayloads)
    }

    fn sealed_location(
        &self,
        id: &Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<Location>, StorageError> {
        let matters =
            |first, last| valid_until_ms.is_none_or(|it| self.may_execute_in(it, first, last));
        loop {
            let (files, mut failure) = (self.ids.files(), None);
            // A payload executes once, so a hit is the answer whatever else cannot be read.
            for file in files.iter().rev() {
                let hits = self.hits(file, id).unwrap_or_else(|error| {
                    if matters(file.info.first, file.info.last) {
                        failure = Some(error);
                    }
                    Vec::new()
                });
                for hit in hits {
                    match self.confirm(id, hit) {
                        Ok(None) => {}
                        Ok(found) => return Ok(found),
                        Err(error) if matters(hit.sequence, hit.sequence) => failure = Some(error),
                        Err(_) => {}
                    }
                }
            }
            match failure {
                None => return Ok(None),
                Some(error) if Arc::ptr_eq(&files, &self.ids.files()) => return Err(error),
                // A merge or retention may have deleted a file after it was listed.
                Some(_) => {}
            }
        }
    }

    fn hits(&self, file: &IdFile, id: &Hash) -> Result<Vec<Entry>, StorageError> {
        self.read_id_file(file, |opened| {
            let fences = match file.fences.get() {
                Some(fences) => fences,
                None => {
                    let fences = file.info.fences(&opened)?;
                    file.fences.get_or_init(|| fences)
                }
            };
            file.info.find(&opened, fences, short_hash(id))
        })
    }

    /// The location of a hit, if it is retained and the payload there has the full id.
    fn confirm(&self, id: &Hash, hit: Entry) -> Result<Option<Location>, StorageError> {
        let (Entry { sequence, index, .. }, mut found) = (hit, None);
        let is_wanted = |indexes: Range<u32>| indexes.contains(&index);
        self.visit_sealed(sequence, is_wanted, |first_index, stored| {
            let (vertex, position) = (stored.position, index - first_index);
            let location =
                Location { sequence, index, vertex, position, outcome: Outcome::Executed };
            found = stored.payloads.get(position as usize).map(|at| (at.to_payload(), location));
        })?;
        let chain_id = self.past_of(sequence)?.map(|(id, _)| *id).or(self.chain_id()?);
        let Some(((payload, location), chain_id)) = found.zip(chain_id) else {
            return match self.missing(sequence, format!("payload {index} of record {sequence}")) {
                StorageError::Deleted(_) => Ok(None),
                error => Err(error),
            };
        };
        Ok((payload.id(chain_id) == *id).then_some(location))
    }

    /// Whether the index lists an executed payload at its position. A gap passes, because
    /// [`Self::check_id_files`] reports it once for all its payloads.
    pub(crate) fn is_indexed(
        &self,
        id: &Hash,
        sequence: Sequence,
        index: u32,
    ) -> Result<bool, StorageError> {
        let (row, files) = (self.location_row(id)?, self.ids.files());
        let is_in_row = row.is_some_and(|row| (row.sequence, row.index) == (sequence, index));
        let Some(file) = containing(&files, sequence) else { return Ok(is_in_row) };
        if !is_in_row && row.is_some_and(|row| row.outcome == Outcome::Executed) {
            return Ok(false);
        }
        match self.hits(file, id) {
            Err(StorageError::IdGap { .. }) => Ok(true),
            hits => Ok(hits?.contains(&Entry { hash: short_hash(id), sequence, index })),
        }
    }
}
