//! The JSON of the intake and search routes.

use crate::{
    Tape, Tokens,
    envelope::{ContentRef, Head, StoredRef, read_ref},
    sha256_text,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use cretoai_types::{Hash, Payload};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, collections::BTreeMap, fmt, mem::take, str::FromStr};

/// The position of a payload in the ledger. Its text, `SEQUENCE-INDEX`, is the cursor of searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    /// The sequence of the record.
    pub sequence: u64,
    /// The position in the record, from 0.
    pub index: u32,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.sequence, self.index)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(sequence, index): (&str, &str)| {
            Some(Self { sequence: sequence.parse().ok()?, index: index.parse().ok()? })
        };
        text.split_once('-').and_then(parse).ok_or("is not a cursor, such as 1042-7")
    }
}

/// What a retry of an intake request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Delivery {
    /// It may add copies.
    AtLeastOnce,
    /// It adds nothing, if it has the same body, `Idempotency-Key` and `Valid-Until`.
    ExactlyOnce,
}

/// The result of an intake request. All its events are final.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IntakeResult {
    /// The number of the request's entries.
    pub entries: u64,
    /// How many events were not valid in their format, if any. They are stored as they came.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub opaque: Option<u64>,
    /// The ids of the entries, in order, if the request has `ids=true`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ids: Option<Vec<String>>,
    /// What a retry does, if the request has an `Idempotency-Key`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub delivery: Option<Delivery>,
    /// Present if the request seems to hold a batch that became one entry. It says what would split
    /// such a request.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub warning: Option<String>,
}

/// An entry, or a raw payload with a topic. A raw payload has no `sender`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct EntryView {
    /// The id of its payload.
    pub id: String,
    /// The sequence of its record.
    pub sequence: u64,
    /// Its position in that record, from 0.
    pub index: u32,
    /// The time of that record, Unix milliseconds.
    pub time_ms: u64,
    /// Its topic.
    pub topic: String,
    /// The authenticated caller, according to the server that accepted the event.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sender: Option<String>,
    /// What the event is about; its HMAC if the topic stores digests only.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub subject: Option<String>,
    /// Who acted, according to the event.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub actor: Option<String>,
    /// What they did.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub action: Option<String>,
    /// How it ended.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub outcome: Option<String>,
    /// The time that the event names, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub event_time_ms: Option<u64>,
    /// The start of the event's message, such as the body of an OTLP record.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub message: Option<String>,
    /// The media type of the event.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub content_type: Option<String>,
    /// The attributes of a CloudEvent that was sent in binary mode, or the parameters of HEC.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub attributes: Option<BTreeMap<String, String>>,
    /// SHA-256 of the event, hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sha256: Option<String>,
    /// HMAC-SHA-256 of the event, if the topic stores digests only.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hmac_sha256: Option<String>,
    /// The size of the event, in bytes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub size: Option<u64>,
    /// The number of parts of a large event. `GET /v1/entries/{id}` returns its bytes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub parts: Option<u64>,
    /// The event in Base64, unless it is stored in parts or as a digest.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub data: Option<String>,
}

/// The derived fields that the JSON of an entry has beside those of [`EntryView`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EntryDetails {
    /// All identifiers of the actor, the most readable first. The filter `actor` matches each.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub actor_ids: Vec<String>,
    /// How it ended: `success`, `failure` or `denied`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub result: Option<String>,
    /// What was acted on.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub target: Option<String>,
    /// The address from which the actor acted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub address: Option<String>,
    /// The source profile that recognized the event.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub profile: Option<String>,
    /// True if the derived fields are unknown, because a profile exceeded its budget on the event.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub unevaluated: bool,
    /// True if the event cannot be reassembled, because one of its parts is pruned or hidden.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub incomplete: bool,
}

/// A payload at the position where it executed.
#[derive(Clone, Copy, Debug)]
pub struct ExecutedPayload<'a> {
    /// The chain that ordered it.
    pub chain_id: Hash,
    /// Its position.
    pub at: Cursor,
    /// The time of its record, Unix milliseconds.
    pub time_ms: u64,
    /// The payload.
    pub payload: &'a Payload,
}

/// The event of a payload if it has one, and the tokens of that event if it is JSON.
type TokenizedEvent<'a> = (Option<Cow<'a, [u8]>>, Option<Tokens<'a>>);

impl<'a> ExecutedPayload<'a> {
    /// Its view, unless it is a part or has no topic.
    #[must_use]
    pub fn view(self) -> Option<EntryView> {
        let Self { chain_id, at, time_ms, payload } = self;
        let topic = payload.topic.as_ref()?.as_str();
        EntryView::new(&payload.id(chain_id), at, time_ms, topic, &payload.data)
    }

    /// Its view without `id` and `data`, which are costly, and the bytes of `data`.
    #[must_use]
    pub fn parse(self) -> Option<(EntryView, Option<Vec<u8>>)> {
        let mut view = EntryView::default();
        let event = self.parse_into(&mut view)?;
        Some((view, event.map(Cow::into_owned)))
    }

    /// As [`Self::parse`], but overwrites a view and reuses its memory. A loop over JSON events
    /// thus allocates nothing.
    pub fn parse_into(self, view: &mut EntryView) -> Option<Option<Cow<'a, [u8]>>> {
        let topic = self.payload.topic.as_ref()?.as_str();
        view.load(self.at, self.time_ms, topic, &self.payload.data, |_| false)
    }

    /// As [`Self::parse_into`], and also returns the tokens of a JSON event of the usual form. The
    /// pass that finds them validates the envelope too.
    pub fn parse_with_tokens(
        self,
        view: &mut EntryView,
        tape: &'a mut Tape,
    ) -> Option<TokenizedEvent<'a>> {
        let (topic, mut tokens) = (self.payload.topic.as_ref()?.as_str(), None);
        let event = view.load(self.at, self.time_ms, topic, &self.payload.data, |data| {
            tokens = { tape }.tokenize(data);
            tokens.is_some()
        })?;
        Some((event, tokens))
    }

    /// Turns the result of [`Self::parse`] into that of [`Self::view`].
    #[must_use]
    pub fn complete(self, entry: EntryView, event: Option<Vec<u8>>) -> EntryView {
        let id = self.payload.id(self.chain_id).to_string();
        EntryView { id, data: event.map(|event| STANDARD.encode(event)), ..entry }
    }
}

/// A copy of `text` in the memory of an earlier value.
fn recycled(earlier: Option<String>, text: &str) -> String {
    let mut copy = earlier.unwrap_or_default();
    text.clone_into(&mut copy);
    copy
}

impl EntryView {
    /// The view of an executed payload. A part has none.
    #[must_use]
    pub fn new(id: &Hash, at: Cursor, time_ms: u64, topic: &str, payload: &[u8]) -> Option<Self> {
        let mut view = Self::default();
        let event = view.load(at, time_ms, topic, payload, |_| false)?;
        Some(Self { id: id.to_string(), data: event.map(|event| STANDARD.encode(event)), ..view })
    }

    fn load<'a>(
        &mut self,
        at: Cursor,
        time_ms: u64,
        topic: &str,
        payload: &'a [u8],
        is_valid: impl FnOnce(&'a str) -> bool,
    ) -> Option<Option<Cow<'a, [u8]>>> {
        let earlier = take(self);
        (self.sequence, self.index, self.time_ms) = (at.sequence, at.index, time_ms);
        self.topic = recycled(Some(earlier.topic), topic);
        let entry = match read_ref(payload, is_valid) {
            Some(StoredRef::Entry(entry)) => entry,
            Some(StoredRef::Part(_)) => return None,
            None => {
                self.sha256 = Some(recycled(earlier.sha256, sha256_text(payload).as_str()));
                self.size = Some(payload.len() as u64);
                return Some(Some(payload.into()));
            }
        };
        self.sender = Some(recycled(earlier.sender, &entry.sender));
        self.subject = entry.subject.map(|subject| recycled(earlier.subject, &subject));
        self.content_type = Some(recycled(earlier.content_type, &entry.content_type));
        self.attributes = Some(entry.attributes).filter(|all| !all.is_empty());
        let digest = Some(recycled(earlier.sha256, &entry.digest));
        Some(match entry.content {
            ContentRef::Inline(event) => {
                (self.sha256, self.size) = (digest, Some(event.len() as u64));
                Some(event)
            }
            ContentRef::Withheld => {
                self.hmac_sha256 = digest;
                None
            }
            ContentRef::Parts { size, ids } => {
                (self.sha256, self.size) = (digest, Some(size as u64));
                self.parts = Some(ids.len() as u64);
                None
            }
        })
    }

    /// Overwrites the view as [`ExecutedPayload::parse_into`] does for an entry with this head and
    /// an event of `size` bytes, but leaves `sha256` out.
    pub fn load_head(&mut self, at: Cursor, time_ms: u64, topic: &str, head: &Head<'_>, size: u64) {
        let earlier = take(self);
        (self.sequence, self.index, self.time_ms) = (at.sequence, at.index, time_ms);
        self.topic = recycled(Some(earlier.topic), topic);
        self.sender = Some(recycled(earlier.sender, &head.sender));
        self.subject = head.subject().map(|subject| recycled(earlier.subject, subject));
        self.content_type = Some(recycled(earlier.content_type, &head.content_type));
        self.size = Some(size);
    }

    /// The SHA-256 of the file that a raw payload of `cretoai notarize` stands for.
    #[must_use]
    pub fn notarized(&self) -> Option<String> {
        self.notarized_in(&self.event()?).map(str::to_owned)
    }

    /// As [`Self::notarized`], for a caller that has the bytes of `data`.
    #[must_use]
    pub fn notarized_in<'a>(&self, event: &'a [u8]) -> Option<&'a str> {
        let digest = event.strip_prefix(b"sha256:")?;
        str::from_utf8(digest).ok().filter(|digest| self.sender.is_none() && digest.len() == 64)
    }

    /// Its position in the ledger.
    #[must_use]
    pub const fn cursor(&self) -> Cursor {
        Cursor { sequence: self.sequence, index: self.index }
    }

    /// The bytes of `data`.
    #[must_use]
    pub fn event(&self) -> Option<Vec<u8>> {
        STANDARD.decode(self.data.as_ref()?).ok()
    }
}

/// A page of search results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EntryPage {
    /// The entries, in the requested order.
    pub entries: Vec<EntryView>,
    /// The `cursor` of the next page. Only its absence ends a search, a short page does not.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub next: Option<String>,
    /// The first sequence that the search covers.
    pub from: u64,
    /// The last sequence that the search covers.
    pub to: u64,
    /// False if the search includes records that this server does not hold or cannot read.
    pub complete: bool,
    /// Why the page may lack entries that the caller expects.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub warning: Option<String>,
}
