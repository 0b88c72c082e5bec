//! One test of a scan, judged without its event: by filters of words or by raw bytes.

use super::prefilter::needle;
use crate::{
    Field,
    content::{
        document::ATTRIBUTES,
        words::{address_hash, required_hashes},
    },
    index::row_group::Kind,
    language::{Number, Predicate, Test},
};
use memchr::memmem::Finder;

/// A test, with what rules it out early.
pub(super) struct Leaf {
    pub(super) test: Test,
    /// Its position among the leaves.
    pub(super) number: usize,
    /// The position of its field in the projection, if rows or columns can have that field.
    pub(super) slot: Option<usize>,
    /// Words that each entry which passes has, unless an own profile has changed it.
    pub(super) hashes: Vec<u64>,
    /// Text that the payload of each such entry has.
    pub(super) needle: Option<Finder<'static>>,
    /// Whether the needle is the name of a member, which may also be that of a pattern's group.
    is_needle_a_name: bool,
}

/// The hashes and the needle of the last name in a path.
fn by_name<'s>(
    mut steps: impl DoubleEndedIterator<Item = &'s str>,
) -> (Vec<u64>, Option<Finder<'static>>) {
    // A number may be the index of an element.
    let name = steps.rfind(|step| step.parse::<usize>().is_err());
    let name = name.filter(|name| *name != "attributes").unwrap_or_default();
    (required_hashes(name, false, false), needle(name))
}

impl Leaf {
    pub(super) fn new(test: Test, number: usize) -> Self {
        let mut is_needle_a_name = false;
        let (hashes, needle) = match &test {
            Test::Phrase(phrase) => {
                (required_hashes(&phrase.text, false, phrase.is_prefix), needle(&phrase.text))
            }
            Test::Expected { word, .. } => (Vec::from_iter(*word), None),
            Test::Contains(text) => (required_hashes(text, true, true), needle(text)),
            Test::Field(field, predicate @ (Predicate::Equals(text) | Predicate::Prefix(text))) => {
                let hashes =
                    required_hashes(text, false, matches!(predicate, Predicate::Prefix(_)));
                match field {
                    Field::Path(..) | Field::Members(..) => (hashes, needle(text)),
                    Field::Subject => (Vec::new(), needle(text)),
                    Field::Target | Field::Address => (hashes, None),
                    _ => (Vec::new(), None),
                }
            }
            Test::Field(Field::Address, Predicate::Addresses(network))
                if network.start() == network.end() =>
            {
                (Vec::from_iter(address_hash(*network.start())), None)
            }
            Test::Field(Field::Path(..) | Field::Members(..), Predicate::Wildcard(pattern)) => {
                let piece = pattern.longest_piece();
                (required_hashes(piece, true, true), needle(piece))
            }
            Test::Field(_, Predicate::Number(number)) => {
                let word = number.integer_part();
                (required_hashes(&word, false, false), needle(&word))
            }
            Test::Field(Field::Path(_, steps), _) | Test::Nested(Field::Path(_, steps), _) => {
                is_needle_a_name = true;
                by_name(steps.iter().map(String::as_str))
            }
            Test::Field(Field::Members(_, names), _) => {
                let parent = names.first().and_then(|start| start.rsplit_once('.'));
                is_needle_a_name = true;
                by_name(parent.map_or("", |(parent, _)| parent).split('.'))
            }
            _ => (Vec::new(), None),
        };
        Self { test, number, slot: None, hashes, needle, is_needle_a_name }
    }

    /// Whether it tests a path of the event's view.
    const fn reads_members(&self) -> bool {
        let (Test::Field(field, _) | Test::Nested(field, _)) = &self.test else { return false };
        field.reads_members()
    }

    /// Whether it tests the subject or an attribute, which an envelope has beside its event.
    pub(super) fn reads_head(&self) -> bool {
        match &self.test {
            Test::Field(Field::Subject, _) => true,
            Test::Field(Field::Path(path, _), _) => path.starts_with(ATTRIBUTES),
            _ => false,
        }
    }

    pub(super) fn judge_bytes(&self, kind: &Kind<'_>, haystack: Option<&[u8]>) -> Option<bool> {
        let is_blind = (self.is_needle_a_name && kind.has(Kind::LAYERED))
            || (kind.has(Kind::OWN_PATHS) && self.reads_members());
        let haystack = haystack.filter(|_| !is_blind)?;
        let may_pass = self.needle.as_ref()?.find(haystack).is_some()
            || matches!(&self.test, Test::Field(_, Predicate::Number(wanted))
                if Number::with_exponent_in(haystack).any(|number| number == *wanted));
        (!may_pass).then_some(false)
    }
}
