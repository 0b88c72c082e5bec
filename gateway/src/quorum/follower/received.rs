//! The records that nodes have streamed, by the hash of their text.
//!
//! One node streams the payload IDs of a large record, and the others only its hash. A hash counts
//! as a report of the record that has it, once any node has sent that record. So a Byzantine sender
//! can delay a record, but cannot change what the others report.

use cretoai_client::api::RecordView;
use cretoai_http_api::{BinaryRecord, StreamForm};
use cretoai_types::Hash;
use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

/// How long a hash waits for its record. The node that has sent the hash is then asked for whole
/// records, for as long as its stream lasts.
const PATIENCE: Duration = Duration::from_millis(10);
/// The number of hashes that are kept.
const MAX_RECORDS: usize = 256;

#[derive(Default)]
pub(super) struct ReceivedRecords {
    /// The newest come first. The belief decides how long a record itself stays in memory.
    records: watch::Sender<VecDeque<(Hash, Weak<RecordView>)>>,
    /// Each stream in [`StreamForm::Binary`] holds a clone.
    binary_streams: Arc<()>,
}

/// The form of one stream. While it exists, it counts among the open streams of that form.
pub(super) struct FormGuard {
    pub(super) form: StreamForm,
    _binary_stream: Option<Arc<()>>,
}

fn find(records: &VecDeque<(Hash, Weak<RecordView>)>, hash: Hash) -> Option<Arc<RecordView>> {
    records.iter().find(|(own, _)| *own == hash)?.1.upgrade()
}

impl ReceivedRecords {
    /// Chooses the form of a new stream. It has hashes if another one has the records.
    pub(super) fn choose_form(&self) -> FormGuard {
        if Arc::strong_count(&self.binary_streams) > 1 {
            FormGuard { form: StreamForm::Hash, _binary_stream: None }
        } else {
            self.binary_form()
        }
    }

    pub(super) fn binary_form(&self) -> FormGuard {
        let stream = Arc::clone(&self.binary_streams);
        FormGuard { form: StreamForm::Binary, _binary_stream: Some(stream) }
    }

    /// Returns the record in the data of an event, unless it is malformed. Equal data of several
    /// nodes are parsed once.
    pub(super) fn parse(&self, is_binary: bool, data: &str) -> Option<Arc<RecordView>> {
        let hash = Hash::of_bytes(data.as_bytes());
        if let Some(known) = find(&self.records.borrow(), hash) {
            return Some(known);
        }

        let parsed =
            if is_binary { BinaryRecord::parse(data) } else { serde_json::from_str(data).ok() };
        let record = Arc::new(parsed?);
        self.records.send_modify(|records| {
            records.push_front((hash, Arc::downgrade(&record)));
            records.truncate(MAX_RECORDS);
        });
        Some(record)
    }

    /// Waits a moment for the record with a hash.
    pub(super) async fn wait_for(&self, hash: Hash) -> Option<Arc<RecordView>> {
        let (mut records, mut found) = (self.records.subscribe(), None);
        let has_arrived = |records: &VecDeque<_>| {
            found = find(records, hash);
            found.is_some()
        };
        timeout(PATIENCE, records.wait_for(has_arrived)).await.ok()?.ok()?;
        found
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const RECORD: &str = r#"{"sequence":1,"epoch":0,"chainHash":"","timeMs":1,"payloads":[]}"#;

    #[test]
    fn one_stream_at_a_time_is_chosen_to_have_the_records() {
        let received = ReceivedRecords::default();
        let (first, second) = (received.choose_form(), received.choose_form());
        assert_eq!([first.form, second.form], [StreamForm::Binary, StreamForm::Hash]);
        drop(first);
        assert_eq!(received.choose_form().form, StreamForm::Binary);
    }

    #[tokio::test]
    async fn hash_stands_only_for_the_record_with_that_text() {
        let (received, hash) = (ReceivedRecords::default(), Hash::of_bytes(RECORD.as_bytes()));
        let _forged = received.parse(false, &RECORD.replace(":0", ":7")).unwrap();
        assert_eq!(received.wait_for(hash).await, None);

        let (found, sent) =
            tokio::join!(received.wait_for(hash), async { received.parse(false, RECORD) });
        assert!(Arc::ptr_eq(&found.unwrap(), &sent.unwrap()));
    }
}
