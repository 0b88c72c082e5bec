//! The body of block version 2: that of version 1, without the predictable parts of envelopes.
//!
//! An entry's digest, size and subject follow from its event, and most other fields from the entry
//! before it. A payload is predicted only if that reproduces it byte for byte.
//!
//! These rules are frozen with the block version. They deliberately share no code with the intake,
//! whose envelope may change. `docs/reference/segments.md` specifies them.

use super::payloads;
use aws_lc_rs::digest::SHA256;
use bytes::Bytes;
use memchr::{memchr, memmem};
use std::sync::LazyLock;

/// How a new body of version 2 is shown to decode to its frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Check {
    /// The encoder hashes each event, and then decodes the body and compares it.
    #[default]
    ByEncoder,
    /// The encoder believes the digests of envelopes. Its caller replays the block.
    ByReplay,
}

const START: &[u8] =
    br#"{"specversion":"1.0","type":"ai.creto.entry.v1","source":"urn:creto:intake","id":""#;
const SUBJECT: &[u8] = br#","subject":""#;
const DIGEST: &[u8] = br#","sha256":""#;
const SIZE: &[u8] = br#"","size":"#;
const DATA: &[u8] = br#","data":"#;
pub(super) const KEY_BYTES: usize = 16;
const DIGEST_DIGITS: usize = 64;

/// An entry's flags. Bits 0 to 3 mark the [`Entry::parts`] that differ from the previous entry's.
const PARTS: u8 = 0b1111;
const HAS_GAP: u8 = 1 << 4;
const HAS_POSITION: u8 = 1 << 5;
const HAS_SUBJECT: u8 = 1 << 6;
const IS_TEXT: u8 = 1 << 7;

/// The fields from which a payload is rebuilt.
#[derive(Clone, Copy, Default)]
pub(super) struct Entry<'b> {
    pub(super) key: &'b [u8],
    /// Validity and topic, the request id, and the text before and after the subject.
    pub(super) parts: [&'b [u8]; 4],
    /// The event's position in its request.
    pub(super) position: usize,
    /// The subject's offset in `data` and its length. With length 0 it ends at the next quote.
    subject: Option<(usize, usize)>,
    /// Whether `data` is the event as a JSON string, instead of the event itself.
    pub(super) is_text: bool,
    pub(super) data: &'b [u8],
}

/// The variable pieces of an envelope, except for its digest.
#[derive(Clone, Copy)]
pub(super) struct Envelope<'b> {
    pub(super) request: &'b [u8],
    pub(super) position: usize,
    /// The text before the subject, the subject, and the text after it.
    pub(super) members: [&'b [u8]; 3],
    /// The size of the event, in bytes.
    pub(super) size: usize,
    pub(super) data: &'b [u8],
}

impl Envelope<'_> {
    /// The length of the text that [`Self::write`] appends.
    pub(super) fn encoded_len(&self) -> usize {
        let digits = |number: usize| number.checked_ilog10().unwrap_or(0) as usize + 1;
        let fixed = START.len() + DIGEST.len() + DIGEST_DIGITS + SIZE.len() + DATA.len() + 1;
        let members: usize = self.members.iter().map(|piece| piece.len()).sum();
        let numbers = digits(self.position) + digits(self.size);
        fixed + self.request.len() + members + numbers + self.data.len()
    }

    /// Appends the text that precedes the member `sha256`.
    pub(super) fn write_head(&self, output: &mut Vec<u8>) {
        let ([before, subject, after], mut digits) = (self.members, [0; 20]);
        for piece in [START, self.request, decimal(self.position, &mut digits)] {
            output.extend_from_slice(piece);
        }
        [before, subject, after].iter().for_each(|piece| output.extend_from_slice(piece));
    }

    /// Appends the whole envelope.
    pub(super) fn write(&self, digest: &[u8; 32], output: &mut Vec<u8>) {
        self.write_head(output);
        let (mut hex, mut digits) = (const_hex::Buffer::<32>::new(), [0; 20]);
        let (hex, size) = (hex.format(digest).as_bytes(), decimal(self.size, &mut digits));
        for piece in [DIGEST, hex, SIZE, size, DATA, self.data, b"}"] {
            output.extend_from_slice(piece);
        }
    }
}

/// Whether the data of a payload starts as an envelope that can be predicted.
pub(super) fn is_entry(data: &[u8]) -> bool {
    data.starts_with(START)
}

pub(super) fn sha256(event: &[u8]) -> [u8; 32] {
    #[cfg(feature = "counters")]
    crate::counters::DIGESTS.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let mut bytes = [0; 32];
    bytes.copy_from_slice(aws_lc_rs::digest::digest(&SHA256, event).as_ref());
    bytes
}

impl<'b> Entry<'b> {
    /// Guesses the fields of an encoded payload, which ends with `envelope`. Also returns the
    /// digest that the envelope claims.
    fn guess(payload: &'b [u8], envelope: &'b [u8]) -> Option<(Self, [u8; 32])> {
        static FINDERS: LazyLock<[memmem::Finder<'_>; 2]> =
            LazyLock::new(|| [DIGEST, SUBJECT].map(memmem::Finder::new));
        let mut rest = envelope.strip_prefix(START)?.strip_suffix(b"}")?;
        let (key, topic) = payload[..payload.len() - envelope.len() - 4].split_at(KEY_BYTES);
        let id = rest.split_off(..memchr(b'"', rest)?)?;
        let (request, position) = id.split_at(memchr::memrchr(b'-', id)? + 1);
        let members = rest.split_off(..FINDERS[0].find(rest)?)?;
        let digits = rest.split_off(..DIGEST.len() + DIGEST_DIGITS)?;
        let digest = const_hex::decode_to_array(&digits[DIGEST.len()..]).ok()?;
        rest = rest.strip_prefix(SIZE)?;
        let size = parse_decimal(rest.split_off(..memchr(b',', rest)?)?)?;
        let data = rest.strip_prefix(DATA)?;
        let found = FINDERS[1].find(members).and_then(|start| {
            let (before, mut after) = members.split_at(start + SUBJECT.len());
            let subject = after.split_off(..memchr(b'"', after).filter(|end| *end > 0)?)?;
            let offset = memmem::find(data, subject)?;
            let is_quoted = data.get(offset + subject.len()) == Some(&b'"');
            Some((before, Some((offset, if is_quoted { 0 } else { subject.len() })), after))
        });
        let (before, subject, after) = found.unwrap_or((members, None, &[]));
        let (parts, position) = ([topic, request, before, after], parse_decimal(position)?);
        Some((Self { key, parts, position, subject, is_text: size != data.len(), data }, digest))
    }

    /// Returns the pieces of the envelope, and the event. That of a text is written to `scratch`.
    pub(super) fn resolve<'s>(&self, scratch: &'s mut Vec<u8>) -> Option<(Envelope<'b>, &'s [u8])>
    where
        'b: 's,
    {
        let Self { parts: [_, request, before, after], position, data, .. } = *self;
        let subject = match self.subject {
            None => &data[..0],
            Some((offset, length)) => {
                let rest = data.get(offset..)?;
                rest.get(..if length == 0 { memchr(b'"', rest)? } else { length })?
            }
        };
        let event = if self.is_text { unquote(data, scratch)? } else { data };
        let members = [before, subject, after];
        Some((Envelope { request, position, members, size: event.len(), data }, event))
    }

    /// Appends the encoded payload. Unless a digest is given, the event is hashed.
    fn write(
        &self,
        digest: Option<[u8; 32]>,
        output: &mut Vec<u8>,
        scratch: &mut Vec<u8>,
    ) -> Option<()> {
        let (envelope, event) = self.resolve(scratch)?;
        let length = u32::try_from(envelope.encoded_len()).ok()?;
        for piece in [self.key, self.parts[0], &length.to_le_bytes()] {
            output.extend_from_slice(piece);
        }
        envelope.write(&digest.unwrap_or_else(|| sha256(event)), output);
        Some(())
    }
}

fn parse_decimal(digits: &[u8]) -> Option<usize> {
    Some(str::from_utf8(digits).ok()?.parse::<u32>().ok()? as usize)
}

fn decimal(mut number: usize, digits: &mut [u8; 20]) -> &[u8] {
    let start = digits.iter_mut().rposition(|digit| {
        (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
        number == 0
    });
    &digits[start.unwrap_or_default()..]
}

/// The content of a JSON string whose escapes each stand for one byte.
pub(super) fn unquote<'s>(string: &[u8], text: &'s mut Vec<u8>) -> Option<&'s [u8]> {
    let mut rest = string.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    text.clear();
    while let Some(at) = memchr(b'\\', rest) {
        text.extend_from_slice(rest.split_off(..at)?);
        text.push(match rest.split_off(..2)?[1] {
            byte @ (b'"' | b'\\') => byte,
            b'b' => 8,
            b't' => 9,
            b'n' => 10,
            b'f' => 12,
            b'r' => 13,
            b'u' => match const_hex::decode_to_array(rest.split_off(..4)?).ok()? {
                [0, byte @ ..0x80] => byte,
                _ => return None,
            },
            _ => return None,
        });
    }
    text.extend_from_slice(rest);
    Some(text)
}

fn put_number(output: &mut Vec<u8>, number: usize) {
    crate::varint::put(output, number as u64);
}

fn take_number(input: &mut &[u8]) -> Option<usize> {
    Some(u32::try_from(crate::varint::take(input)?).ok()? as usize)
}

fn put_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    put_number(output, bytes.len());
    output.extend_from_slice(bytes);
}

fn take_bytes<'b>(input: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = take_number(input)?;
    input.split_off(..length)
}

/// Splits a body of version 1 into sections, which compress best separately. Returns `None` unless
/// they are shorter than the body.
pub(super) fn pack(body: &Bytes, check: Check) -> Option<[Vec<u8>; 5]> {
    let mut sections: [Vec<u8>; 5] = Default::default();
    let [literals, control, numbers, keys, events] = &mut sections;
    let (mut previous, mut end) = (Entry::default(), 0);
    let (mut rebuilt, mut scratch) = (Vec::new(), Vec::new());
    payloads::parse(body, |range, envelope| {
        let (gap, payload) = (&body[end..range.start], &body[range.clone()]);
        let Some((entry, claimed)) = Entry::guess(payload, envelope) else { return };
        let digest = (check == Check::ByReplay).then_some(claimed);
        rebuilt.clear();
        if entry.write(digest, &mut rebuilt, &mut scratch).is_none() || rebuilt != payload {
            return;
        }
        let flags = control.len();
        control.push(if entry.is_text { IS_TEXT } else { 0 });
        for (bit, (part, before)) in entry.parts.into_iter().zip(previous.parts).enumerate() {
            if part != before {
                control[flags] |= 1 << bit;
                put_bytes(control, part);
            }
        }
        if !gap.is_empty() {
            control[flags] |= HAS_GAP;
            put_number(control, gap.len());
            literals.extend_from_slice(gap);
        }
        if previous.position.checked_add(1) != Some(entry.position) {
            control[flags] |= HAS_POSITION;
            put_number(control, entry.position);
        }
        if let Some((offset, length)) = entry.subject {
            control[flags] |= HAS_SUBJECT;
            put_number(control, length);
            put_number(numbers, offset);
        }
        put_number(numbers, entry.data.len());
        keys.extend_from_slice(entry.key);
        events.extend_from_slice(entry.data);
        (previous, end) = (entry, range.end);
    })?;
    if control.is_empty() {
        return None;
    }
    literals.extend_from_slice(&body[end..]);
    let sections = sections.map(|content| {
        let mut section = Vec::with_capacity(content.len() + 4);
        put_bytes(&mut section, &content);
        section
    });
    (sections.iter().map(Vec::len).sum::<usize>() < body.len()).then_some(sections)
}

/// An entry of a packed body.
pub(super) struct Predicted<'b> {
    /// The number of literal bytes that precede it in the body.
    pub(super) offset: usize,
    /// Whether one of its parts differs from that of the entry before it.
    pub(super) has_new_parts: bool,
    pub(super) entry: Entry<'b>,
}

/// Passes the entries of concatenated sections to `visit`, in order, and returns the literal bytes
/// around them. Returns `None` if the sections are malformed, or if `visit` does.
pub(super) fn read_sections<'b>(
    mut packed: &'b [u8],
    mut visit: impl FnMut(&'b [u8], Predicted<'b>) -> Option<()>,
) -> Option<&'b [u8]> {
    let mut next = || take_bytes(&mut packed);
    let (literals, mut sections) = (next()?, [next()?, next()?, next()?, next()?]);
    let [control, numbers, keys, events] = &mut sections;
    let (mut entry, mut offset) = (Entry::default(), 0_usize);
    while let Some(&flags) = control.split_off_first() {
        for (bit, part) in entry.parts.iter_mut().enumerate() {
            if flags & (1 << bit) != 0 {
                *part = take_bytes(control)?;
            }
        }
        if flags & HAS_GAP != 0 {
            offset = offset.checked_add(take_number(control)?)?;
        }
        entry.position = match flags & HAS_POSITION {
            0 => entry.position.checked_add(1)?,
            _ => take_number(control)?,
        };
        entry.subject = match flags & HAS_SUBJECT {
            0 => None,
            _ => Some((take_number(numbers)?, take_number(control)?)),
        };
        entry.is_text = flags & IS_TEXT != 0;
        entry.key = keys.split_off(..KEY_BYTES)?;
        entry.data = events.split_off(..take_number(numbers)?)?;
        visit(literals, Predicted { offset, has_new_parts: flags & PARTS != 0, entry })?;
    }
    (packed.is_empty() && sections.iter().all(|section| section.is_empty())).then_some(literals)
}

/// Restores a body of `length` bytes from its concatenated sections. Returns `None` if they are
/// malformed or describe another length.
pub(super) fn unpack(packed: &[u8], length: usize) -> Option<Vec<u8>> {
    let (mut body, mut scratch, mut copied) = (Vec::with_capacity(length), Vec::new(), 0);
    let literals = read_sections(packed, |literals, Predicted { offset, entry, .. }| {
        body.extend_from_slice(literals.get(std::mem::replace(&mut copied, offset)..offset)?);
        entry.write(None, &mut body, &mut scratch)?;
        // Repeating a long part costs one byte, so a small input could fill all memory.
        (body.len() <= length).then_some(())
    })?;
    body.extend_from_slice(literals.get(copied..)?);
    (body.len() == length).then_some(body)
}
