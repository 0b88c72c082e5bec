//! Builds the summary of an object from its records.

use crate::{
    ReadError,
    catalog::Catalog,
    object::Replayed,
    summary::{SEED, payload_key, topic_key, vertex_key},
};
use cretoai_ledger::{decided, executed, unless_hidden};
use cretoai_search::{Builder, Reassembly};
use std::collections::BTreeSet;

/// Returns the summary of `object`, not yet sealed. `table` is its encoded table of blocks, and may
/// be empty. Hidden events are not indexed.
pub(crate) fn build(
    catalog: &Catalog,
    object: &Replayed,
    table: &[u8],
) -> Result<Vec<u8>, ReadError> {
    let mut builder = Builder::for_object(object.span.first, SEED);
    let mut reassembly = Reassembly::default();

    for start in object.chunk_starts() {
        for record in object.chunk(catalog, start)? {
            let mut indexed = builder.record();
            let mut keys = BTreeSet::new();

            executed(
                &record,
                None,
                &mut unless_hidden(&catalog.masks, |payload| {
                    if let Some((entry, event)) = reassembly.parse(payload) {
                        indexed.add_event(entry, event.as_deref());
                    }
                }),
            )?;

            // These keys serve the lookups by payload, topic and vertex.
            for leaf in decided(&record, None)?.outcomes {
                keys.insert(payload_key(leaf.payload));
                keys.extend(leaf.topic.as_ref().map(topic_key));
            }
            let headers = record.0.vertices.iter().map(|(_, vertex)| vertex.parts().0);
            keys.extend(headers.map(|header| vertex_key(header.author, header.height)));
            keys.iter().for_each(|key| indexed.add_key(key));

            builder.push(record.sequence(), Some(record.0.chain_hash), indexed);
        }
    }

    let time_ms = object.times.last().copied().unwrap_or_default();
    Ok([&time_ms.to_le_bytes()[..], &builder.encode_with(table)].concat())
}
