//! What the names of an event's members rule out. Most events of a source have the same names, so
//! each thread caches this, and the shipped profiles then test only values.
//!
//! Invariant: a shape skips only work that would find nothing, and none that a limited budget pays
//! for. Fields thus never depend on the cache.

use crate::content::{
    document::{Document, after},
    generic_names::FieldSet,
};
use cretoai_intake::profile::{Path, Pattern, Profile, Test, shipped_profiles};
use foldhash::fast::RandomState;
use std::{cell::RefCell, collections::HashMap, rc::Rc};

/// A full cache is cleared. A shape takes its names twice, and a byte for each shipped path.
const MAX_SHAPES: usize = 128;
const MAX_NAME_BYTES: usize = 2 << 10;
/// Follows each name. An event with it in a name has no shape.
const TERMINATOR: char = '\0';

#[derive(Default)]
struct Cache {
    shapes: HashMap<String, Rc<Shape>, RandomState>,
    /// The buffer for the names of the current event.
    key: String,
}

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::default();
}

/// A sequence of member names.
pub(crate) struct Shape {
    names: String,
    /// The shipped profiles that may recognize such an event, in their order.
    pub(crate) profiles: Vec<&'static Profile>,
    /// The fields that its names may supply in another spelling.
    pub(crate) offered: FieldSet,
    /// By the number of a path, whether a name fits it. It is filled on demand.
    fits: RefCell<Vec<Option<bool>>>,
}

impl Shape {
    /// Returns the shape of an event, unless it has no names or too many.
    pub(crate) fn of(document: &Document<'_>) -> Option<Rc<Self>> {
        if document.is_empty() {
            return None;
        }
        CACHE.with_borrow_mut(|Cache { shapes, key }| {
            key.clear();
            for name in document.all_names() {
                if key.len() + name.len() >= MAX_NAME_BYTES || name.contains(TERMINATOR) {
                    return None;
                }
                key.push_str(&name);
                key.push(TERMINATOR);
            }
            if let Some(shape) = shapes.get(key) {
                return Some(Rc::clone(shape));
            }
            if shapes.len() >= MAX_SHAPES {
                shapes.clear();
            }
            let shape = Rc::new(Self::new(key.clone(), document));
            shapes.insert(key.clone(), Rc::clone(&shape));
            Some(shape)
        })
    }

    fn new(names: String, document: &Document<'_>) -> Self {
        let offered = FieldSet::offered_by(document.all_names());
        let shape = Self { names, profiles: Vec::new(), offered, fits: RefCell::default() };
        let may_pass = |(path, test): &(Path, Test)| {
            matches!(test, Test::Exists(false))
                || (document.names.intersects(&path.starts) && shape.may_have(path))
        };
        let may_hold = |profile: &&Profile| {
            let Profile { when, from, patterns, pairs, .. } = profile;
            // An event with names is no text, so patterns need a member to read.
            let reads_text = !patterns.is_empty() || pairs.is_some();
            (!reads_text || from.iter().any(|path| shape.may_have(path)))
                && (when.is_empty() || when.iter().any(|tests| tests.iter().all(may_pass)))
        };
        Self { profiles: shipped_profiles().iter().filter(may_hold).collect(), ..shape }
    }

    /// Whether a path may have a value.
    #[inline]
    pub(crate) fn may_have(&self, path: &Path) -> bool {
        path.name.starts_with('$')
            || self
                .any_name(path, |name| path.steps.iter().any(|steps| after(steps, name).is_some()))
    }

    /// Whether the test of the path `$names` with this pattern may pass.
    pub(crate) fn may_match(&self, path: &Path, pattern: &Pattern) -> bool {
        self.any_name(path, |name| pattern.compiled().is_ok_and(|own| own.regex.is_match(name)))
    }

    /// `fits` must be the same function in every call for a path.
    #[inline]
    fn any_name(&self, path: &Path, fits: impl Fn(&str) -> bool) -> bool {
        let Some(number) = path.number else { return true };
        let mut known = self.fits.borrow_mut();
        if known.len() <= number {
            known.resize(number + 1, None);
        }
        *known[number].get_or_insert_with(|| self.names.split_terminator(TERMINATOR).any(fits))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn shape(event: &str) -> Option<Rc<Shape>> {
        Shape::of(&Document::parse("", event.as_bytes()))
    }

    #[test]
    fn equal_names_share_a_shape_that_rules_out_most_profiles() {
        let first = shape(r#"{"user":"a","action":"b"}"#).unwrap();
        assert!(Rc::ptr_eq(&first, &shape(r#"{"user":{},"action":7}"#).unwrap()));
        assert!(first.profiles.iter().map(|profile| &profile.name).eq(["generic"]));
        assert!(shape(r#"{"user\u0000action":1}"#).is_none());
    }

    #[test]
    fn cache_is_bounded() {
        for number in 0..3 * MAX_SHAPES {
            shape(&format!(r#"{{"{number}":1}}"#)).unwrap();
            assert!(CACHE.with_borrow(|cache| cache.shapes.len()) <= MAX_SHAPES);
        }
        assert!(shape(&format!(r#"{{"{}":1}}"#, "n".repeat(MAX_NAME_BYTES))).is_none());
    }
}
