//! What the profiles find inside an event: the content of each wrapper, the groups and pairs of a
//! line, and the text that its source has encoded.
//!
//! The derivation of the fields records the layers while it opens the event, and the view reads
//! them. What exceeds a bound is left out and noted, so that a test of it is unknown and not false.

use foldhash::fast::FixedState;
use std::hash::BuildHasher;

/// The most contents of wrappers in one event.
const MAX_CONTENTS: usize = 64;
/// The layers of an event may take this many bytes, and twice its size.
const BASE_BYTES: usize = 4 << 20;

/// The order of the layers at one depth. The first layer that has a member decides its value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Precedence {
    /// Members in their decoded form, such as the text of an array of bytes.
    DecodedMembers,
    Members,
    /// The groups and pairs that a server's own profile has captured.
    OwnCaptures,
    Captures,
}

pub(crate) enum Content {
    Json {
        object: Vec<u8>,
        /// Whether it has words that the text around it spells differently, such as after `\\n`.
        has_new_words: bool,
    },
    Pairs(Vec<(String, String)>),
}

pub(crate) struct Recorded {
    /// The number of wrappers around it, and its place among the layers of that depth.
    pub(crate) rank: (usize, Precedence),
    pub(crate) content: Content,
}

/// What a bound has kept out of the layers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Omissions {
    /// Encoded text, and so any word.
    pub(crate) text: bool,
    /// Whole layers, and so any member.
    pub(crate) members: bool,
    /// The last pairs of a line. Their names are in the text of the event.
    pub(crate) pairs: bool,
}

impl Omissions {
    pub(crate) const fn any(self) -> bool {
        self.text || self.members || self.pairs
    }
}

/// The layers of one event, without the event as it is stored. Plain JSON has none.
#[derive(Default)]
pub(crate) struct Layers {
    /// In the order of their ranks.
    pub(crate) recorded: Vec<Recorded>,
    /// The texts that the source has encoded.
    pub(crate) decoded: Vec<String>,
    pub(crate) omissions: Omissions,
    /// The hashes of the contents that have been opened. Two paths may lead to the same one.
    opened: Vec<u64>,
    bytes_left: usize,
}

impl Layers {
    /// Resets the bounds for one pass of the profiles over an event of this size.
    pub(crate) fn start_pass(&mut self, event_bytes: usize) {
        self.opened.clear();
        self.bytes_left = BASE_BYTES + 2 * event_bytes;
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.recorded.is_empty() && self.decoded.is_empty() && !self.omissions.any()
    }

    /// Notes that a part of the event stays closed.
    pub(crate) const fn omit_content(&mut self) {
        (self.omissions.text, self.omissions.members) = (true, true);
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        match self.bytes_left.checked_sub(bytes) {
            Some(left) => self.bytes_left = left,
            None => {
                self.omit_content();
                return false;
            }
        }
        true
    }

    /// Records the content of a wrapper. Returns false if it is known already or exceeds a bound.
    pub(crate) fn open(&mut self, depth: usize, content: &[u8], is_text: bool) -> bool {
        let hash = FixedState::default().hash_one(content);
        if self.opened.contains(&hash) {
            return false;
        }
        if self.opened.len() == MAX_CONTENTS {
            self.omit_content();
            return false;
        }
        self.opened.push(hash);
        if content.trim_ascii_start().starts_with(b"{") {
            if !self.reserve(content.len()) {
                return false;
            }
            // The index reads an invalid byte of a line as a letter, and a pattern as U+FFFD.
            let has_new_words = is_text
                && (content.contains(&b'\\')
                    || memchr::memmem::find(content, "\u{fffd}".as_bytes()).is_some());
            self.insert(
                (depth, Precedence::Members),
                Content::Json { object: content.to_vec(), has_new_words },
            );
        }
        true
    }

    pub(crate) fn add_pairs(&mut self, rank: (usize, Precedence), pairs: Vec<(String, String)>) {
        let bytes = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
        if !pairs.is_empty() && self.reserve(bytes) {
            self.insert(rank, Content::Pairs(pairs));
        }
    }

    pub(crate) fn add_decoded(&mut self, text: String) {
        if self.reserve(text.len()) {
            self.decoded.push(text);
        }
    }

    fn insert(&mut self, rank: (usize, Precedence), content: Content) {
        let at = self.recorded.partition_point(|other| other.rank <= rank);
        self.recorded.insert(at, Recorded { rank, content });
    }

    /// The texts with words that the stored event may not show.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &[u8]> {
        let objects = self.recorded.iter().filter_map(|layer| match &layer.content {
            Content::Json { object, has_new_words: true } => Some(&object[..]),
            _ => None,
        });
        self.decoded.iter().map(String::as_bytes).chain(objects)
    }

    /// The names and values of all groups, pairs and decoded members.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = &(String, String)> {
        self.recorded.iter().flat_map(|layer| match &layer.content {
            Content::Pairs(pairs) => &pairs[..],
            Content::Json { .. } => &[],
        })
    }
}
