//! The matches of a scan, with their events as they are stored, and their binary encoding.
//!
//! Invariant: equal lists have equal encodings, so that a node can vouch for a page by its hash.

use crate::{Field, PayloadBuffer, PayloadForm, ScanPayload, columnar::column_name};
use base64::{Engine, engine::general_purpose::STANDARD};
use borsh::{BorshDeserialize, BorshSerialize};
use bytes::{Bytes, BytesMut};
use cretoai_entry::{Cursor, EntryView};
use std::{borrow::Cow, io, sync::Arc};

/// Events share buffers that grow to this size.
const BUFFER_BYTES: usize = 64 << 10;
/// The most columns of [`Listing::Values`], and the size of their names, which a header carries.
const MAX_COLUMNS: usize = 24;
const MAX_NAME_BYTES: usize = 1 << 10;

/// Whether an index may have the values of a column.
pub(crate) fn is_indexed(column: &Field) -> bool {
    use Field::{Action, Actor, EventTime, Outcome, RecordTime, Result, Sender, Topic};
    match column {
        Topic | Sender | RecordTime | Actor | Action | Outcome | Result | EventTime => true,
        _ => !matches!(column.name(), "id" | "event") && column_name(column).is_some(),
    }
}

/// What the pages of a scan may hold. A server that knows only [`Self::Plain`] satisfies all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Listing {
    /// Whole entries, up to the search's limit.
    #[default]
    Plain,
    /// Whole entries, beyond the search's limit.
    Long,
    /// As [`Self::Long`], and an entry that has its event may lack `id`, `sha256` and `subject`.
    Brief,
    /// As [`Self::Brief`], and an entry may have only the values of these columns.
    Values(Arc<[Field]>),
}

impl Listing {
    /// Returns [`Self::Values`], if there are few columns and an index may have all of them.
    #[must_use]
    pub fn of_values(columns: &[Field]) -> Option<Self> {
        let name_bytes: usize = columns.iter().map(|column| column.name().len() + 1).sum();
        let is_small = (1..=MAX_COLUMNS).contains(&columns.len()) && name_bytes <= MAX_NAME_BYTES;
        (is_small && columns.iter().all(is_indexed)).then(|| Self::Values(columns.into()))
    }
}

/// What [`Listing::Brief`] leaves out.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
struct Identity {
    id: [u8; 32],
    sha256: [u8; 32],
    subject: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Inline {
    at: Cursor,
    time_ms: u64,
    identity: Option<Identity>,
    /// The event, or the encoded values of [`Listing::Values`].
    event: Bytes,
    has_values: bool,
}

/// An entry in a page. It becomes an [`EntryView`] only where JSON is needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedEntry {
    /// With `inline`, the members that consecutive entries share. Otherwise the whole entry.
    base: Arc<EntryView>,
    inline: Option<Inline>,
}

/// An encoded list is a sequence of frames. `Base` and `Record` apply to the frames after them.
#[derive(BorshSerialize, BorshDeserialize)]
enum Frame<'a> {
    /// An [`EntryView`] as JSON.
    Base(Vec<u8>),
    Record {
        sequence: u64,
        time_ms: u64,
    },
    /// An entry whose event follows the frame.
    Inline {
        index: u32,
        identity: Option<Cow<'a, Identity>>,
        size: u32,
    },
    /// An entry that equals the base.
    Whole,
    /// An entry whose values follow the frame.
    Values {
        index: u32,
        size: u32,
    },
}

impl From<EntryView> for ListedEntry {
    fn from(view: EntryView) -> Self {
        Self { base: Arc::new(view), inline: None }
    }
}

impl From<ListedEntry> for EntryView {
    fn from(entry: ListedEntry) -> Self {
        let mut view = Arc::unwrap_or_clone(entry.base);
        if let Some(inline) = entry.inline {
            inline.assign_to(&mut view, true);
        }
        view
    }
}

impl Inline {
    /// Overwrites the members that entries do not share, and reuses their memory.
    fn assign_to(&self, view: &mut EntryView, with_data: bool) {
        (view.sequence, view.index) = (self.at.sequence, self.at.index);
        (view.time_ms, view.size) = (self.time_ms, Some(self.event.len() as u64));
        if let Some(Identity { id, sha256, subject }) = &self.identity {
            for (bytes, text) in [(id, &mut view.id), (sha256, view.sha256.get_or_insert_default())]
            {
                text.clear();
                text.push_str(const_hex::Buffer::<32>::new().format(bytes));
            }
            view.subject.clone_from(subject);
        } else {
            (view.id, view.sha256, view.subject) = Default::default();
        }
        let mut data = view.data.take().unwrap_or_default();
        if with_data {
            data.clear();
            STANDARD.encode_string(&self.event, &mut data);
            view.data = Some(data);
        }
    }
}

impl ListedEntry {
    /// Its position in the ledger.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        self.inline.as_ref().map_or_else(|| self.base.cursor(), |inline| inline.at)
    }

    /// Its encoded values, if [`Listing::Values`] has listed it by those. It then has no view.
    #[must_use]
    pub fn values(&self) -> Option<&[u8]> {
        self.inline.as_ref().filter(|inline| inline.has_values).map(|inline| &inline.event[..])
    }

    /// Whether its event is stored in parts.
    #[must_use]
    pub fn is_in_parts(&self) -> bool {
        self.base.parts.is_some()
    }

    /// The size of its event in Base64, by which pages end.
    #[must_use]
    pub fn data_len(&self) -> usize {
        match &self.inline {
            Some(inline) => inline.event.len().div_ceil(3) * 4,
            None => self.base.data.as_ref().map_or(0, String::len),
        }
    }

    /// The bytes that it adds to a page. A long one also counts attributes, which may be large.
    pub(crate) fn weight(&self, listing: &Listing) -> usize {
        let attributes = self.base.attributes.iter().filter(|_| *listing != Listing::Plain);
        let sizes = attributes.flatten().map(|(name, value)| name.len() + value.len());
        self.data_len() + sizes.sum::<usize>()
    }

    /// Appends the encoding of a list.
    ///
    /// # Errors
    /// An entry cannot be serialized.
    pub fn encode_all(entries: &[Self], out: &mut Vec<u8>) -> io::Result<()> {
        out.reserve(entries.iter().map(|entry| entry.data_len() + size_of::<Identity>()).sum());
        let (mut base, mut record) = (None, None);
        for entry in entries {
            if base.replace(&entry.base) != Some(&entry.base) {
                Frame::Base(serde_json::to_vec(&*entry.base)?).serialize(out)?;
            }
            let Some(Inline { at, time_ms, identity, event, has_values }) = &entry.inline else {
                Frame::Whole.serialize(out)?;
                continue;
            };
            if record.replace((at.sequence, time_ms)) != Some((at.sequence, time_ms)) {
                Frame::Record { sequence: at.sequence, time_ms: *time_ms }.serialize(out)?;
            }
            let (identity, size) = (identity.as_ref().map(Cow::Borrowed), event.len() as u32);
            let index = at.index;
            let frame = if *has_values {
                Frame::Values { index, size }
            } else {
                Frame::Inline { index, identity, size }
            };
            frame.serialize(out)?;
            out.extend_from_slice(event);
        }
        Ok(())
    }

    /// Decodes a list, unless it is malformed. Its events stay in the buffer.
    #[must_use]
    pub fn decode_all(encoded: &Bytes) -> Option<Vec<Self>> {
        let (mut rest, mut entries) = (&encoded[..], Vec::new());
        let (mut base, mut record) = (None::<Arc<EntryView>>, None);
        while !rest.is_empty() {
            let (index, identity, size, has_values) = match Frame::deserialize(&mut rest).ok()? {
                Frame::Base(json) => {
                    base = Some(Arc::new(serde_json::from_slice(&json).ok()?));
                    continue;
                }
                Frame::Record { sequence, time_ms } => {
                    record = Some((sequence, time_ms));
                    continue;
                }
                Frame::Whole => {
                    entries.push(Self { base: base.clone()?, inline: None });
                    continue;
                }
                Frame::Inline { index, identity, size } => (index, identity, size, false),
                Frame::Values { index, size } => (index, None, size, true),
            };

            let (sequence, time_ms) = record?;
            let inline = Inline {
                at: Cursor { sequence, index },
                time_ms,
                identity: identity.map(Cow::into_owned),
                event: encoded.slice_ref(rest.split_off(..size as usize)?),
                has_values,
            };
            entries.push(Self { base: base.clone()?, inline: Some(inline) });
        }
        Some(entries)
    }
}

/// Lends the views of listed entries, one at a time and in the same memory.
#[derive(Default)]
pub struct ViewBuffer {
    base: Arc<EntryView>,
    view: EntryView,
}

impl ViewBuffer {
    /// Returns an entry and its event. Unless `with_data`, the view may lack `data`. A caller that
    /// assigns derived fields must do so for every entry.
    pub fn load<'a>(
        &mut self,
        entry: &'a ListedEntry,
        with_data: bool,
    ) -> (&mut EntryView, Option<Cow<'a, [u8]>>) {
        if entry.inline.is_none() || self.base != entry.base {
            self.view.clone_from(&entry.base);
        }
        self.base = Arc::clone(&entry.base);
        let event = match &entry.inline {
            Some(inline) => {
                inline.assign_to(&mut self.view, with_data);
                Some(Cow::Borrowed(&inline.event[..]))
            }
            None => self.view.event().map(Cow::Owned),
        };
        (&mut self.view, event)
    }
}

/// Makes listed entries that share their memory.
#[derive(Default)]
pub(crate) struct Lister {
    base: Arc<EntryView>,
    /// The base of the entries that have only values.
    empty: Arc<EntryView>,
    buffer: BytesMut,
    /// The size of all events so far. A few matches thus hold no large buffer.
    copied: usize,
    rebuilt: PayloadBuffer,
}

impl Lister {
    /// `view` and `event` are those of the payload. The view of a packed one needs no digest.
    pub(crate) fn list(
        &mut self,
        payload: ScanPayload<'_>,
        view: &EntryView,
        event: Option<&[u8]>,
        listing: &Listing,
    ) -> ListedEntry {
        let Some(event) = event else {
            return self.rebuilt.load(payload).complete(view.clone(), None).into();
        };
        let (EntryView { topic, sender, content_type, attributes, .. }, base) = (view, &self.base);
        if (topic, sender, content_type, attributes)
            != (&base.topic, &base.sender, &base.content_type, &base.attributes)
        {
            self.base = Arc::new(EntryView {
                topic: topic.clone(),
                sender: sender.clone(),
                content_type: content_type.clone(),
                attributes: attributes.clone(),
                ..EntryView::default()
            });
        }
        let identity = matches!(listing, Listing::Plain | Listing::Long).then(|| Identity {
            id: self.rebuilt.load(payload).payload.id(payload.chain_id).0,
            sha256: match payload.form {
                PayloadForm::Packed(packed) => packed.digest(),
                // An event is present only if it matches its digest, which is thus well-formed.
                PayloadForm::Whole(_) => {
                    let text = view.sha256.as_deref().unwrap_or_default();
                    const_hex::decode_to_array(text).unwrap_or_default()
                }
            },
            subject: view.subject.clone(),
        });
        let (at, time_ms, event) = (payload.at, payload.time_ms, self.copy(event));
        let inline = Inline { at, time_ms, identity, event, has_values: false };
        ListedEntry { base: Arc::clone(&self.base), inline: Some(inline) }
    }

    /// Lists an entry by its encoded values.
    pub(crate) fn list_values(&mut self, at: Cursor, time_ms: u64, values: &[u8]) -> ListedEntry {
        let inline =
            Inline { at, time_ms, identity: None, event: self.copy(values), has_values: true };
        ListedEntry { base: Arc::clone(&self.empty), inline: Some(inline) }
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if self.buffer.capacity() < bytes.len() {
            self.buffer = BytesMut::with_capacity(self.copied.min(BUFFER_BYTES).max(bytes.len()));
        }
        self.copied += bytes.len();
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_entry::{ExecutedPayload, Metadata};
    use cretoai_types::{Hash, Payload};
    use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

    fn random_payload(rng: &mut StdRng) -> Payload {
        let mut pick =
            |usual: &str, rare: &str| String::from(if rng.random_bool(0.8) { usual } else { rare });
        let topic = pick("t", "u").parse().ok();
        let metadata = Metadata {
            id: "0-0".into(),
            sender: pick("shop", "a \"b\""),
            content_type: pick("application/json", "text/plain"),
            subject: rng.random_bool(0.5).then(|| "ä".repeat(rng.random_range(0..3))),
            attributes: rng
                .random_bool(0.2)
                .then(|| ("a".into(), "b".into()))
                .into_iter()
                .collect(),
        };
        let event = *[&b""[..], b"{}", b" [1]\n", b"\xff"].choose(rng).unwrap();
        let data = match rng.random_range(0..9) {
            0 => metadata.withheld(event, b"salt"),
            1 => metadata.in_parts(event, &[Hash::ZERO]),
            2 => b"raw".to_vec(),
            _ => metadata.inline(event).unwrap(),
        };
        Payload { key: rng.random(), valid_until_ms: 0, topic, data }
    }

    /// The views of seeded payloads, and their encoding by listers that each take some of them.
    fn encoded(count: u32, listing: &Listing, per_lister: u32) -> (Vec<EntryView>, Bytes) {
        let (mut rng, mut lister) = (StdRng::seed_from_u64(1), Lister::default());
        let (mut view, mut views, mut listed) = (EntryView::default(), Vec::new(), Vec::new());
        for index in 0..count {
            let (at, payload) =
                (Cursor { sequence: (index / 5).into(), index }, &random_payload(&mut rng));
            let executed =
                ExecutedPayload { chain_id: Hash::ZERO, at, time_ms: 9 * at.sequence, payload };
            if index.is_multiple_of(per_lister) {
                lister = Lister::default();
            }
            let event = executed.parse_into(&mut view).unwrap();
            listed.push(lister.list(executed.into(), &view, event.as_deref(), listing));
            views.push(executed.view().unwrap());
        }
        let mut out = Vec::new();
        ListedEntry::encode_all(&listed, &mut out).unwrap();
        (views, out.into())
    }

    #[test]
    fn decoded_entries_equal_their_views_however_the_scan_was_divided() {
        for listing in [Listing::Plain, Listing::Brief] {
            let (views, bytes) = encoded(500, &listing, 500);
            assert_eq!(bytes, encoded(500, &listing, 3).1);
            let (listed, mut buffer) =
                (ListedEntry::decode_all(&bytes).unwrap(), ViewBuffer::default());
            assert_eq!(listed.len(), views.len());
            for (entry, mut view) in listed.into_iter().zip(views) {
                if listing == Listing::Brief && view.data.is_some() {
                    (view.id, view.sha256, view.subject) = Default::default();
                }
                let (lent, event) = buffer.load(&entry, true);
                assert_eq!((&*lent, event.map(Cow::into_owned)), (&view, view.event()));
                assert_eq!(
                    entry.weight(&Listing::Plain),
                    view.data.as_ref().map_or(0, String::len)
                );
                assert_eq!(EntryView::from(entry), view);
            }
        }
    }

    #[test]
    fn damaged_list_is_refused_or_differs() {
        let (_, bytes) = encoded(10, &Listing::Plain, 10);
        let whole = ListedEntry::decode_all(&bytes);
        for at in 0..bytes.len() {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 0x80;
            for damaged in [bytes.slice(..at), flipped.into()] {
                assert_ne!(ListedEntry::decode_all(&damaged), whole, "{at}");
            }
        }
    }
}
