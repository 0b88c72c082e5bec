//! Replaces the summaries that an erasure order has changed, and those whose fields are of another
//! release. Each serves searches until its replacement is complete.

use super::{
    STEP_BYTES, STEP_RECORDS, SearchIndex,
    index::{Refresh, store},
    source::Source,
};
use cretoai_search::{Builder, Part};
use std::io;

impl SearchIndex {
    /// The records of the newest summary of another version.
    pub(super) fn outdated(&self) -> Option<(u64, u64)> {
        let newest = self.read(|index| {
            let extent = index.summaries.values().rfind(|summary| !summary.is_current())?.extent();
            Some((extent.start, extent.end))
        });
        newest.ok().flatten()
    }

    /// The records of the newest summary that an order has changed.
    pub(super) fn stale(&self) -> Option<(u64, u64)> {
        let newest = self.read(|index| {
            let extent = index.summaries.get(index.stale.keys().next_back()?)?.extent();
            Some((extent.start, extent.end))
        });
        newest.ok().flatten()
    }

    /// Does a bounded amount of work. Returns whether there may be more.
    pub(super) fn refresh(&self, source: &impl Source, first: u64) -> io::Result<bool> {
        // A stale summary has traces of hidden entries, and its replacement is no larger.
        let next = self.stale().or_else(|| self.outdated().filter(|_| source.has_space()));
        let Some((start, end)) = next else { return Ok(false) };
        let resumed = self.write(|index| index.refresh.take())?;
        let mut builder = match resumed {
            Some(own) if own.start == start && own.builder.extent().end >= first => own.builder,
            _ => Builder::new(start.max(first), rand::random()),
        };
        let mut bytes = 0;
        for sequence in (builder.extent().end..end).take(STEP_RECORDS as usize) {
            let mut record = builder.record();
            let read = source.events(sequence, &mut |entry, event, tokens| {
                bytes += event.map_or(0, <[u8]>::len) as u64 + 256;
                record.add_tokenized(entry, event, tokens);
            });
            // Retention deleted the record while it was read, an order came, or the node stops.
            if source.held().is_none_or(|(first, _)| first > sequence) || !self.has_masks_of(source)
            {
                return Ok(true);
            }
            builder.push(sequence, read.ok().flatten(), record);
            if bytes >= STEP_BYTES {
                break;
            }
        }
        self.write(|index| {
            if builder.extent().end < end {
                index.refresh = Some(Refresh { start, builder });
                return Ok(true);
            }
            // The new file may have the old one's name, so no search may read meanwhile.
            let stored =
                index.remove(start).and_then(|()| store(&self.directory, &builder, &index.masks));
            let result = stored.map(|summary| {
                index.summaries.extend(summary.map(|summary| (summary.extent().start, summary)));
            });
            self.coverage.send_modify(|covered| covered.start = index.covered_before(covered.end));
            result.map(|()| true)
        })?
    }
}
