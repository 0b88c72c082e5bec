//! Finds a payload by its id, in the rows and in the id files.

use super::History;
use crate::{error::StorageError, ids::file::Entry, schema::rows::Location};
use cretoai_archive::BlockVersion;
use cretoai_types::{Hash, Outcome, VALIDITY_WINDOW_MS};
use std::{ops::Range, sync::Arc};

impl History {
    /// Returns the location of a payload, if it was ordered and its record is retained.
    ///
    /// # Errors
    /// When the store cannot be read. [`StorageError::IdGap`] if the payload may have executed in
    /// records whose id file is lost.
    pub fn location(&self, id: &Hash) -> Result<Option<Location>, StorageError> {
        self.location_valid_until(id, None)
    }

    /// Returns the location of a payload whose expiry may be known. With `valid_until_ms`, damage
    /// fails the lookup only if it lies in records in which the payload can have executed.
    ///
    /// # Errors
    /// The errors of [`Self::location`].
    pub fn location_valid_until(
        &self,
        id: &Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<Location>, StorageError> {
        let row = self.ids.location_row(id)?;
        if row.is_some_and(|row| row.outcome == Outcome::Executed) {
            return Ok(row);
        }

        // The row of an execution is deleted once an id file lists it, and a late retry then gets a
        // new row. The execution takes precedence.
        if let Some(executed) = self.sealed_location(id, valid_until_ms)? {
            return Ok(Some(executed));
        }

        match row {
            Some(row) if self.may_follow_pruned_execution(&row)? => Ok(None),
            row => Ok(row),
        }
    }

    /// Returns true if `row` may belong to a late retry whose execution is pruned. Reporting
    /// `Expired` would then wrongly tell the client that the payload never executed.
    fn may_follow_pruned_execution(&self, row: &Location) -> Result<bool, StorageError> {
        if row.outcome != Outcome::Expired || self.chain.block_version()? == BlockVersion::V1 {
            return Ok(false);
        }

        let Some(first) = self.chain.pruned() else { return Ok(false) };
        let pruned_ms = match self.chain.base()?.filter(|base| base.sequence.next() >= first) {
            Some(base) => base.time_ms,
            // Records are hidden shortly before the base moves.
            None => self.required_record(first)?.record.proposal.time_ms,
        };
        Ok(self.payload(row)?.valid_until_ms <= pruned_ms.saturating_add(VALIDITY_WINDOW_MS))
    }

    /// Searches the id files for the execution of a payload, newest file first. A read error counts
    /// only if the payload may have executed in the affected records.
    fn sealed_location(
        &self,
        id: &Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Option<Location>, StorageError> {
        let may_contain = |first, last| {
            valid_until_ms
                .is_none_or(|until_ms| self.segments.may_execute_in(until_ms, first, last))
        };

        loop {
            let files = self.ids.catalog.files();
            let mut failure = None;

            // A payload executes once, so a hit is the answer whatever else cannot be read.
            for file in files.iter().rev() {
                let hits = self.ids.hits(file, id).unwrap_or_else(|error| {
                    if may_contain(file.info.first, file.info.last) {
                        failure = Some(error);
                    }
                    Vec::new()
                });
                for hit in hits {
                    match self.confirm(id, hit) {
                        Ok(None) => {}
                        Ok(found) => return Ok(found),
                        Err(error) if may_contain(hit.sequence, hit.sequence) => {
                            failure = Some(error)
                        }
                        Err(_) => {}
                    }
                }
            }

            match failure {
                None => return Ok(None),
                Some(error) if Arc::ptr_eq(&files, &self.ids.catalog.files()) => return Err(error),
                // A merge or retention may have deleted a file after it was listed.
                Some(_) => {}
            }
        }
    }

    /// Returns the location of a hit in an id file, if its record is retained and the payload there
    /// has the full id.
    fn confirm(&self, id: &Hash, hit: Entry) -> Result<Option<Location>, StorageError> {
        let Entry { sequence, index, .. } = hit;
        let mut found = None;
        let has_index = |indexes: Range<u32>| indexes.contains(&index);
        self.segments.visit_sealed(sequence, has_index, |first_index, stored| {
            let vertex = stored.position;
            let position = index - first_index;
            let location =
                Location { sequence, index, vertex, position, outcome: Outcome::Executed };
            let payload = stored.payloads.get(position as usize);
            found = payload.map(|payload| (payload.to_payload(), location));
        })?;

        let chain_id =
            self.chain.past_of(sequence)?.map(|(id, _)| *id).or(self.chain.chain_id()?);
        let Some(((payload, location), chain_id)) = found.zip(chain_id) else {
            let what = format!("payload {index} of record {sequence}");
            return match self.chain.missing(sequence, what) {
                StorageError::Deleted(_) => Ok(None),
                error => Err(error),
            };
        };
        Ok((payload.id(chain_id) == *id).then_some(location))
    }
}
