//! Events in parts, for a reader that passes over the payloads in order.

use cretoai_entry::{Assembler, EntryView, ExecutedPayload, Stored, read};

/// Keeps parts until their entry arrives.
#[derive(Default)]
pub struct Reassembly(Assembler);

impl Reassembly {
    /// As [`ExecutedPayload::parse`], with the event of an entry whose parts have passed here.
    pub fn parse(&mut self, executed: ExecutedPayload<'_>) -> Option<(EntryView, Option<Vec<u8>>)> {
        let parsed = executed.parse();
        if parsed.as_ref().is_some_and(|(entry, _)| entry.parts.is_none()) {
            return parsed;
        }
        match read(&executed.payload.data)? {
            Stored::Part(part) => {
                self.0.add(executed.payload.id(executed.chain_id), part);
                None
            }
            Stored::Entry(entry) => Some((parsed?.0, self.0.event(&entry).ok().flatten())),
        }
    }
}
