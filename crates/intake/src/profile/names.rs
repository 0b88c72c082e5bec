//! A filter of member names. Every event is asked for most paths of all profiles, and has few of them.

/// A set of names and of first steps of dotted paths, with false positives.
///
/// A name shares its bit with each path that it can begin, whether or not the name contains dots.
#[derive(Clone, Copy, Debug)]
pub struct NameFilter([u64; 4]);

/// The bit of short names, and of those that start with punctuation.
const UNFILTERED: usize = 0;

#[inline]
const fn bit(name: &str) -> usize {
    match *name.as_bytes() {
        [a, b, c, ..] if a > b'/' && b != b'.' && c != b'.' => {
            (a as usize * 49 + b as usize * 7 + c as usize) % 256
        }
        _ => UNFILTERED,
    }
}

impl NameFilter {
    /// The filter of an event without members. It still passes the names that no filter rules out.
    pub const NO_MEMBERS: Self = Self([1 << UNFILTERED, 0, 0, 0]);
    pub(super) const EMPTY: Self = Self([0; 4]);

    /// Adds a name.
    #[inline]
    pub const fn insert(&mut self, name: &str) {
        let bit = bit(name);
        self.0[bit / 64] |= 1 << (bit % 64);
    }

    /// Whether it may have a name.
    #[inline]
    #[must_use]
    pub const fn may_contain(&self, name: &str) -> bool {
        let bit = bit(name);
        self.0[bit / 64] >> (bit % 64) & 1 == 1
    }

    /// Whether it may have a name of the other.
    #[inline]
    #[must_use]
    pub const fn intersects(&self, Self(other): &Self) -> bool {
        let own = &self.0;
        (own[0] & other[0]) | (own[1] & other[1]) | (own[2] & other[2]) | (own[3] & other[3]) != 0
    }
}

impl Default for NameFilter {
    fn default() -> Self {
        Self::NO_MEMBERS
    }
}
