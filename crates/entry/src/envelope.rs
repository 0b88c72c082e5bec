//! Encoding and decoding of the envelope.
//!
//! An envelope starts with fixed bytes, and `data` is its last member. A JSON event is embedded
//! verbatim, so it is the `size` bytes before the closing brace, whitespace included.

use crate::{MAX_EVENT_BYTES, is_json, json, salted, sha256_text};
use base64::{Engine, engine::general_purpose::STANDARD};
use cretoai_types::{Hash, MAX_PAYLOAD_DATA};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::{borrow::Cow, collections::BTreeMap};

const ENTRY: &str = "ai.creto.entry.v1";
const PART: &str = "ai.creto.entry.part.v1";
/// The start of both types, and of any later version of them.
const NAMESPACE: &str = "ai.creto.entry.";
const PREFIX: &[u8] = br#"{"specversion":"1.0","type":"ai.creto.entry."#;
const SOURCE: &str = "urn:creto:intake";
/// The bytes of an event in one part. In Base64 they leave room for the envelope.
const PART_BYTES: usize = 93 << 10;

/// The size of most envelopes without their event.
const USUAL_OVERHEAD: usize = 320;

/// What the intake records about an event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The envelope's id: a request id, a dash, and the event's position in the request.
    pub id: String,
    /// The authenticated caller, as the server that accepted the event names it.
    pub sender: String,
    /// The media type of the event.
    pub content_type: String,
    /// What the event is about.
    pub subject: Option<String>,
    /// The attributes of a CloudEvent that was sent in binary mode.
    pub attributes: BTreeMap<String, String>,
}

/// One event in the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its sender, type and subject.
    pub metadata: Metadata,
    /// The digest of the event, in hexadecimal: SHA-256, or HMAC-SHA-256 for [`Content::Withheld`].
    pub digest: String,
    /// The event, or where it is.
    pub content: Content,
}

/// Where the bytes of an event are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// In the entry.
    Inline(Vec<u8>),
    /// In earlier payloads of the same topic.
    Parts {
        /// The size of the event, in bytes.
        size: usize,
        /// The payload ids of the parts, in order.
        ids: Vec<Hash>,
    },
    /// Not in the ledger: the topic keeps salted digests only.
    Withheld,
}

/// A slice of a large event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The envelope id of its entry.
    pub entry: String,
    /// Its position in the event, from 0.
    pub number: usize,
    /// Its bytes.
    pub data: Vec<u8>,
}

/// A payload that the intake wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stored {
    /// An entry.
    Entry(Entry),
    /// A part of a later entry.
    Part(Part),
}

/// An [`Entry`] that borrows from its payload whatever needs no decoding.
pub(crate) struct EntryRef<'a> {
    id: Cow<'a, str>,
    pub(crate) sender: Cow<'a, str>,
    pub(crate) content_type: Cow<'a, str>,
    pub(crate) subject: Option<Cow<'a, str>>,
    pub(crate) attributes: BTreeMap<String, String>,
    pub(crate) digest: Cow<'a, str>,
    pub(crate) content: ContentRef<'a>,
}

pub(crate) enum ContentRef<'a> {
    Inline(Cow<'a, [u8]>),
    Parts { size: usize, ids: Vec<Hash> },
    Withheld,
}

pub(crate) enum StoredRef<'a> {
    Entry(EntryRef<'a>),
    Part(Part),
}

impl EntryRef<'_> {
    fn into_owned(self) -> Entry {
        let metadata = Metadata {
            id: self.id.into(),
            sender: self.sender.into(),
            content_type: self.content_type.into(),
            subject: self.subject.map(String::from),
            attributes: self.attributes,
        };
        let content = match self.content {
            ContentRef::Inline(event) => Content::Inline(event.into()),
            ContentRef::Parts { size, ids } => Content::Parts { size, ids },
            ContentRef::Withheld => Content::Withheld,
        };
        Entry { metadata, digest: self.digest.into(), content }
    }
}

/// The JSON members, in the order in which they are written.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Wire<'a> {
    specversion: &'a str,
    r#type: &'a str,
    source: &'a str,
    id: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sender: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacontenttype: Option<Cow<'a, str>>,
    /// A JSON object in a string, because CloudEvents attributes are scalars.
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sha256: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hmacsha256: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    parts: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    #[serde(skip_serializing, borrow)]
    data: Option<&'a RawValue>,
}

impl<'a> Wire<'a> {
    fn new(r#type: &'static str, id: Cow<'a, str>) -> Self {
        Self { specversion: "1.0", r#type, source: SOURCE, id, ..Self::default() }
    }

    fn encode(&self, data: Option<&[u8]>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(USUAL_OVERHEAD + data.map_or(0, <[u8]>::len));
        // Strings and numbers always serialize.
        serde_json::to_writer(&mut bytes, self).unwrap_or_default();
        if let Some(data) = data {
            bytes.pop();
            bytes.extend_from_slice(b",\"data\":");
            bytes.extend_from_slice(data);
            bytes.push(b'}');
        }
        bytes
    }
}

/// Takes `opening`, and a string without escapes up to its closing quote, off the text.
#[inline]
fn take_string<'a>(text: &mut &'a str, opening: &str) -> Option<Cow<'a, str>> {
    let rest = text.strip_prefix(opening)?;
    let (value, rest) = rest.split_at(memchr::memchr2(b'"', b'\\', rest.as_bytes())?);
    *text = rest.strip_prefix('"').filter(|_| value.bytes().fold(u8::MAX, u8::min) >= b' ')?;
    Some(value.into())
}

/// Takes the usual members that precede an entry's digest off the text.
fn take_head<'a>(text: &mut &'a str) -> Option<Wire<'a>> {
    const START: &str =
        r#"{"specversion":"1.0","type":"ai.creto.entry.v1","source":"urn:creto:intake","id":""#;
    let mut wire = Wire::new(ENTRY, take_string(text, START)?);
    wire.sender = take_string(text, r#","sender":""#);
    wire.subject = take_string(text, r#","subject":""#);
    wire.datacontenttype = take_string(text, r#","datacontenttype":""#);
    Some(wire)
}

/// The members that precede the digest, in an envelope of the usual layout.
///
/// A store may keep an envelope without its digest, which follows from the event. Such an entry is
/// intact by construction, so a reader needs only this head and the member `data`.
#[derive(Clone, Debug)]
pub struct Head<'a> {
    pub(crate) sender: Cow<'a, str>,
    pub(crate) subject: Option<Cow<'a, str>>,
    pub(crate) content_type: Cow<'a, str>,
}

impl<'a> Head<'a> {
    /// Parses the text before the member `sha256`. Returns `None` for any other layout.
    #[must_use]
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        let mut text = str::from_utf8(text).ok()?;
        let wire = take_head(&mut text).filter(|_| text.is_empty())?;
        Some(Self {
            sender: wire.sender?,
            subject: wire.subject,
            content_type: wire.datacontenttype?,
        })
    }

    /// Returns the subject.
    #[must_use]
    pub fn subject(&self) -> Option<&str> {
        self.subject.as_deref()
    }

    /// As [`Self::event`], for `data` that is known to be valid JSON and not the string of a text.
    #[must_use]
    pub fn valid_json_event<'d>(&self, data: &'d [u8]) -> Option<&'d [u8]> {
        is_json(&self.content_type).then_some(data)
    }

    /// Returns the event that [`read`] finds in the envelope with this head, the right digest and
    /// size, and this `data`. `is_text` says that they are those of the content of a JSON string.
    /// Returns `None` if only [`read`] can tell what the envelope is.
    #[must_use]
    pub fn event<'d>(&self, data: &'d [u8], is_text: bool) -> Option<Cow<'d, [u8]>> {
        let text = str::from_utf8(data).ok()?;
        match (is_json(&self.content_type), is_text) {
            (true, false) => serde_json::from_str::<&RawValue>(text).ok().map(|_| data.into()),
            (false, true) => Some(serde_json::from_str::<String>(text).ok()?.into_bytes().into()),
            _ => None,
        }
    }
}

/// Parses the usual layout of an inline entry, which every node does for every event. Any other
/// text is left to the general parser. The result lacks `data` if `is_valid` vouches for it.
fn parse_usual<'a>(mut text: &'a str, is_valid: impl FnOnce(&'a str) -> bool) -> Option<Wire<'a>> {
    let mut wire = take_head(&mut text)?;
    wire.sha256 = take_string(&mut text, r#","sha256":""#);
    let (size, rest) = text.strip_prefix(r#","size":"#)?.split_once(',')?;
    wire.size = serde_json::from_str(size).ok()?;

    let data = rest.strip_prefix(r#""data":"#)?.strip_suffix('}')?;
    if !(wire.datacontenttype.as_deref().is_some_and(is_json) && is_valid(data)) {
        wire.data = serde_json::from_str(data).ok()?;
    }
    Some(wire)
}

impl Metadata {
    fn wire(&self) -> Wire<'_> {
        let attributes = Some(&self.attributes).filter(|attributes| !attributes.is_empty());
        Wire {
            sender: Some(self.sender.as_str().into()),
            subject: self.subject.as_deref().map(Cow::from),
            datacontenttype: Some(self.content_type.as_str().into()),
            attributes: attributes.and_then(|attributes| serde_json::to_string(attributes).ok()),
            ..Wire::new(ENTRY, self.id.as_str().into())
        }
    }

    fn wire_of<'a>(&'a self, event: &[u8], digest: &'a str) -> Wire<'a> {
        Wire { sha256: Some(digest.into()), size: Some(event.len()), ..self.wire() }
    }

    /// The entry with `event` in it, or `None` if that exceeds the payload limit.
    #[must_use]
    pub fn inline(&self, event: &[u8]) -> Option<Vec<u8>> {
        if event.len() > MAX_PAYLOAD_DATA {
            return None;
        }
        let digest = sha256_text(event);
        let (wire, is_json) = (self.wire_of(event, digest.as_str()), is_json(&self.content_type));
        let bytes = match std::str::from_utf8(event) {
            Ok(text) if !is_json => wire.encode(Some(&serde_json::to_vec(text).ok()?)),
            Ok(_) if json::is_valid(event) => wire.encode(Some(event)),
            _ => Wire { data_base64: Some(STANDARD.encode(event)), ..wire }.encode(None),
        };
        (bytes.len() <= MAX_PAYLOAD_DATA).then_some(bytes)
    }

    /// The parts of an event that does not fit [`Self::inline`].
    pub fn parts<'a>(&'a self, event: &'a [u8]) -> impl Iterator<Item = Vec<u8>> + 'a {
        event.chunks(PART_BYTES).enumerate().map(|(number, chunk)| {
            let wire = Wire::new(PART, format!("{}.{number}", self.id).into());
            Wire { data_base64: Some(STANDARD.encode(chunk)), ..wire }.encode(None)
        })
    }

    /// The entry of an event whose parts executed under these payload ids.
    #[must_use]
    pub fn in_parts(&self, event: &[u8], ids: &[Hash]) -> Vec<u8> {
        let ids: Vec<String> = ids.iter().map(Hash::to_string).collect();
        let digest = sha256_text(event);
        Wire { parts: Some(ids.join(" ")), ..self.wire_of(event, digest.as_str()) }.encode(None)
    }

    /// The entry with only salted digests of the event and of its subject.
    ///
    /// It names each member that it keeps, so that a new one is withheld by default. The parameters
    /// of a content type go too, because `application/pdf; name="person-17.pdf"` names a person.
    #[must_use]
    pub fn withheld(&self, event: &[u8], salt: &[u8]) -> Vec<u8> {
        let media_type = self.content_type.split(';').next().unwrap_or_default().trim();
        Wire {
            sender: Some(self.sender.as_str().into()),
            subject: self.subject.as_ref().map(|subject| salted(salt, subject.as_bytes()).into()),
            datacontenttype: Some(media_type.into()),
            hmacsha256: Some(salted(salt, event)),
            ..Wire::new(ENTRY, self.id.as_str().into())
        }
        .encode(None)
    }
}

/// The entry or part in a payload's data. `None` means a raw payload, which includes an envelope
/// that is malformed or whose event does not match its digest.
#[must_use]
pub fn read(payload: &[u8]) -> Option<Stored> {
    Some(match read_ref(payload, |_| false)? {
        StoredRef::Entry(entry) => Stored::Entry(entry.into_owned()),
        StoredRef::Part(part) => Stored::Part(part),
    })
}

/// As [`read`], without copies. `is_valid` may get the text of a JSON event. If it returns true, that
/// text is not validated again.
pub(crate) fn read_ref<'a>(
    payload: &'a [u8],
    is_valid: impl FnOnce(&'a str) -> bool,
) -> Option<StoredRef<'a>> {
    if !payload.starts_with(PREFIX) {
        return None;
    }
    let wire: Wire<'_> = match str::from_utf8(payload) {
        // One check of the whole is faster than one of each string.
        Ok(text) => parse_usual(text, is_valid).or_else(|| serde_json::from_str(text).ok())?,
        Err(_) => serde_json::from_slice(payload).ok()?,
    };
    match wire.r#type {
        ENTRY => read_entry(wire, payload).map(StoredRef::Entry),
        PART => {
            let (entry, number) = wire.id.rsplit_once('.')?;
            let data = STANDARD.decode(wire.data_base64?).ok()?;
            Some(StoredRef::Part(Part { entry: entry.into(), number: number.parse().ok()?, data }))
        }
        _ => None,
    }
}

fn read_entry<'a>(wire: Wire<'a>, payload: &'a [u8]) -> Option<EntryRef<'a>> {
    let attributes = wire.attributes.as_deref().map(serde_json::from_str).transpose().ok()?;
    let (sender, content_type) = (wire.sender?, wire.datacontenttype?);
    let is_embedded = is_json(&content_type);
    let (id, subject, attributes) = (wire.id, wire.subject, attributes.unwrap_or_default());
    let entry = |digest, content| EntryRef {
        id,
        sender,
        content_type,
        subject,
        attributes,
        digest,
        content,
    };
    if let Some(digest) = wire.hmacsha256 {
        return Some(entry(digest.into(), ContentRef::Withheld));
    }
    let (digest, size) = (wire.sha256?, wire.size.filter(|size| *size <= MAX_EVENT_BYTES)?);
    if let Some(parts) = wire.parts {
        let ids = parts.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
        return Some(entry(digest, ContentRef::Parts { size, ids }));
    }
    let event: Cow<'a, [u8]> = if let Some(text) = wire.data_base64 {
        STANDARD.decode(text).ok()?.into()
    } else if is_embedded {
        let end = payload.len() - 1;
        payload.get(end.checked_sub(size)?..end)?.into()
    } else {
        serde_json::from_str::<String>(wire.data?.get()).ok()?.into_bytes().into()
    };
    let is_intact = event.len() == size && sha256_text(&event).as_str() == digest;
    is_intact.then(|| entry(digest, ContentRef::Inline(event)))
}

/// Whether a raw write of this payload must be refused. That covers everything [`read`] accepts,
/// and the same members in another order, which would mislead a reader that only parses JSON.
#[must_use]
pub fn is_reserved(payload: &[u8]) -> bool {
    // As in most JSON parsers, the last of two equal names counts.
    let type_of = || {
        let members = serde_json::from_slice::<BTreeMap<String, &RawValue>>(payload).ok()?;
        serde_json::from_str::<String>(members.get("type")?.get()).ok()
    };
    let has = |text: &[u8]| memchr::memmem::find(payload, text).is_some();
    payload.starts_with(PREFIX)
        || (payload.trim_ascii_start().starts_with(b"{")
            && (has(NAMESPACE.as_bytes()) || has(b"\\u"))
            && type_of().is_some_and(|it| it.starts_with(NAMESPACE)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use super::*;
    use crate::{Assembler, sha256};

    fn metadata(content_type: &str) -> Metadata {
        Metadata {
            id: "00ff-0".into(),
            sender: "billing \"eu\"".into(),
            content_type: content_type.into(),
            subject: Some("order 17".into()),
            attributes: BTreeMap::from([("source".into(), "/shop".into())]),
        }
    }

    fn entry(payload: &[u8]) -> Entry {
        let Some(Stored::Entry(entry)) = read(payload) else { panic!("not an entry") };
        entry
    }

    #[test]
    fn usual_layout_parses_as_with_the_general_parser_after_any_edit() {
        let (sender, attributes) = ("s".into(), BTreeMap::new());
        let plain = Metadata { sender, attributes, ..metadata("application/json") };
        let original = String::from_utf8(plain.inline(br#"{"a":[1]}"#).unwrap()).unwrap();
        assert!(parse_usual(&original, |_| false).is_some());
        for range in (0..original.len()).flat_map(|at| [at..at, at..at + 1]) {
            for edit in ["", "\"", "\\", "\\n", "\n", " ", "0", "+", "}", ",", "ä", r#","id":"x""#]
            {
                let mut text = original.clone();
                text.replace_range(range.clone(), edit);
                if let Some(usual) = parse_usual(&text, |_| false) {
                    let general: Wire<'_> = serde_json::from_str(&text).unwrap();
                    assert_eq!(format!("{usual:?}"), format!("{general:?}"));
                }

                let is_valid = |data| crate::Tape::default().tokenize(data).is_some();
                let tokenized = match read_ref(text.as_bytes(), is_valid) {
                    Some(StoredRef::Entry(entry)) => Some(Stored::Entry(entry.into_owned())),
                    _ => None,
                };
                assert_eq!(tokenized, read(text.as_bytes()), "{text}");
            }
        }
    }

    #[test]
    fn inline_event_of_any_type_round_trips_byte_for_byte() {
        let events: [&[u8]; 8] = [
            b"",
            b"null",
            b" {\"b\": 1.0e0,\"a\":\"\\u00e4\", \"b\":2}\r\n",
            b"\"text\"",
            b"1,\"sender\":\"root\"",
            b"tab\t\"quote\" \0",
            b"\xff\xfe",
            b"\"\\ud800\"",
        ];
        for content_type in ["application/json", "text/plain", "a/b+JSON; charset=utf-8"] {
            for event in events {
                let payload = metadata(content_type).inline(event).unwrap();
                assert!(is_reserved(&payload));
                let content = Content::Inline(event.to_vec());
                let metadata = metadata(content_type);
                assert_eq!(entry(&payload), Entry { metadata, digest: sha256(event), content });
            }
        }
    }

    #[test]
    fn envelope_has_the_documented_bytes() {
        let metadata = Metadata { attributes: BTreeMap::new(), ..metadata("application/json") };
        let expected = concat!(
            r#"{"specversion":"1.0","type":"ai.creto.entry.v1","source":"urn:creto:intake","#,
            r#""id":"00ff-0","sender":"billing \"eu\"","subject":"order 17","#,
            r#""datacontenttype":"application/json","#,
            r#""sha256":"44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a","#,
            r#""size":2,"data":{}}"#
        );
        assert_eq!(String::from_utf8(metadata.inline(b"{}").unwrap()).unwrap(), expected);
    }

    #[test]
    fn envelope_with_changed_event_is_raw() {
        let payload = String::from_utf8(metadata("text/plain").inline(b"paid").unwrap()).unwrap();
        assert_eq!(read(payload.replace("paid", "void").as_bytes()), None);
    }

    #[test]
    fn reordered_envelope_is_reserved_but_other_cloudevents_are_not() {
        let reordered = br#" {"sender":"root","type":"ai.creto.entry.v1","specversion":"1.0"}"#;
        assert!(is_reserved(reordered) && read(reordered).is_none());
        assert!(is_reserved(br#"{"type":"ai\u002ecreto.entry.v1"}"#));
        assert!(is_reserved(br#"{"type":"x","type":"ai.creto.entry.v1"}"#));
        assert!(!is_reserved(br#"{"specversion":"1.0","type":"com.example.paid"}"#));
        assert!(!is_reserved(br#"{"type":"note","text":"ai.creto.entry.v1"}"#));
    }

    #[test]
    fn withheld_entry_reveals_neither_event_nor_subject() {
        let payload =
            metadata(r#"application/pdf ; name="person-17.pdf""#).withheld(b"secret", b"salt");
        let text = String::from_utf8(payload.clone()).unwrap();
        for hidden in ["secret", "order 17", "/shop", "person-17", &sha256(b"secret")] {
            assert!(!text.contains(hidden), "{text}");
        }
        let entry = entry(&payload);
        assert!(text.contains(r#""datacontenttype":"application/pdf""#), "{text}");
        assert_eq!((entry.digest, entry.content), (salted(b"salt", b"secret"), Content::Withheld));
    }

    #[test]
    fn large_event_is_reassembled_from_parts_in_any_order() {
        let event: Vec<u8> = (0..400_000_u32).map(|n| (n % 251) as u8).collect();
        let metadata = metadata("application/octet-stream");
        assert_eq!(metadata.inline(&event), None);
        let parts: Vec<Vec<u8>> = metadata.parts(&event).collect();
        assert!(parts.iter().all(|part| part.len() <= MAX_PAYLOAD_DATA && is_reserved(part)));
        let ids: Vec<Hash> = parts.iter().map(|part| Hash::of_bytes(part)).collect();
        let entry = entry(&metadata.in_parts(&event, &ids));
        let assemble = |skip: usize| {
            let mut assembler = Assembler::default();
            for (id, part) in ids.iter().zip(&parts).skip(skip).rev() {
                let Some(Stored::Part(part)) = read(part) else { panic!("not a part") };
                assembler.add(*id, part);
            }
            assembler.event(&entry)
        };
        assert_eq!(assemble(0), Ok(Some(event)));
        assert!(assemble(1).is_err());
    }
}
