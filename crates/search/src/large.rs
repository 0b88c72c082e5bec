//! Events in parts, for a reader that passes over the payloads in order.

use cretoai_entry::{Assembler, Content, EntryView, ExecutedPayload, Stored, read};
use cretoai_types::{Hash, encode};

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
        // As in `assemble`, a part counts only for the entries of its own topic.
        let in_topic = |id: Hash| Hash::of_bytes(&encode(&(id, &executed.payload.topic)));
        match read(&executed.payload.data)? {
            Stored::Part(part) => {
                self.0.add(in_topic(executed.payload.id(executed.chain_id)), part);
                None
            }
            Stored::Entry(mut entry) => {
                if let Content::Parts { ids, .. } = &mut entry.content {
                    ids.iter_mut().for_each(|id| *id = in_topic(*id));
                }
                Some((parsed?.0, self.0.event(&entry).ok().flatten()))
            }
        }
    }
}
