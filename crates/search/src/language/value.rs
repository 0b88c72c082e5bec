//! What the value of a term may stand for beside its text: a pattern, a network or a period.
//!
//! OpenSearch goes by the type of the field. Events have no schema, so the spelling decides.

use super::{Field, Number, Predicate};
use crate::time::zoned_ms;
use jiff::{civil::Date, tz::TimeZone};
use std::{
    net::IpAddr,
    ops::{Range, RangeInclusive},
};

const DAY_MS: u64 = 86_400_000;

/// The texts before, between and after the stars of a pattern. Only the outer two may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wildcard(pub(crate) Vec<String>);

impl Wildcard {
    /// The pattern `*`.
    pub(crate) fn any() -> Self {
        Self(vec![String::new(); 2])
    }

    pub(crate) fn matches(&self, value: &str) -> bool {
        Self::fits(&self.0, value)
    }

    /// Takes the first occurrence of each piece, so it needs linear time and never backtracks.
    pub(crate) fn fits(pieces: &[String], value: &str) -> bool {
        let [first, middle @ .., last] = pieces else { return false };
        let inner = value.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
        let rest = inner.and_then(|inner| {
            middle.iter().try_fold(inner, |rest, piece| {
                // Preparing a search costs the length of the piece.
                (piece.len() <= rest.len()).then(|| Some(rest.split_once(piece)?.1))?
            })
        });
        rest.is_some()
    }

    /// Splits it at white space. A part without a star has a single piece.
    pub(super) fn split_whitespace(&self) -> Vec<Self> {
        let mut parts = vec![Vec::new()];
        for piece in &self.0 {
            let mut words = piece.split(char::is_whitespace).map(String::from);
            if let Some(open) = parts.last_mut() {
                open.extend(words.next());
            }
            parts.extend(words.map(|word| vec![word]));
        }
        parts.into_iter().map(Self).collect()
    }

    pub(crate) fn longest_piece(&self) -> &str {
        self.0.iter().max_by_key(|piece| piece.len()).map_or("", String::as_str)
    }
}

/// An IP address as a number. One of IPv4 is mapped into IPv6.
pub(crate) fn address(text: &str) -> Option<u128> {
    Some(match text.parse().ok()? {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    })
}

/// The addresses of a network in CIDR notation.
pub(super) fn network(text: &str) -> Option<RangeInclusive<u128>> {
    let (base, prefix) = text.split_once('/')?;
    let width: u32 = if base.contains(':') { 128 } else { 32 };
    let host_bits = width.checked_sub(prefix.parse().ok()?)?;
    let (base, mask) = (address(base)?, u128::MAX.checked_shl(host_bits).unwrap_or(0));
    Some(base & mask..=base | !mask)
}

/// Whether a value is a network in CIDR notation.
pub(crate) fn is_network(text: &str) -> bool {
    network(text).is_some()
}

/// The length of the last unit that an ISO 8601 date or time names, in milliseconds.
pub(super) fn precision_ms(text: &str) -> Option<u64> {
    match text.as_bytes().split_at_checked(10)? {
        ([_, _, _, _, b'-', _, _, b'-', _, _], time) => match time {
            [] => Some(DAY_MS),
            [b'T', _, _, b':', _, _, b':', _, _, b'.' | b',', ..] => Some(1),
            [b'T', _, _, b':', _, _, b':', ..] => Some(1_000),
            [b'T', _, _, b':', ..] => Some(60_000),
            [b'T', ..] => Some(3_600_000),
            _ => None,
        },
        _ => None,
    }
}

/// The whole day, hour, minute or second that a text names.
pub(super) fn period(text: &str, zone: &TimeZone) -> Option<Range<u64>> {
    let length = precision_ms(text)?;
    let start = zoned_ms(text, zone)?;
    if length < DAY_MS {
        return Some(start..start + length);
    }
    // A day on which the clocks change is longer or shorter.
    let next_day = text.parse::<Date>().ok()?.tomorrow().ok();
    let end = next_day.and_then(|day| zoned_ms(&day.to_string(), zone));
    Some(start..end.unwrap_or(start + length))
}

/// What else than its own text a value matches in a field.
pub(super) fn typed(field: &Field, text: &str) -> Option<Predicate> {
    if let Some(network) = network(text) {
        return Some(Predicate::Addresses(network));
    }
    match (field, address(text)) {
        (Field::Path(..) | Field::Address, Some(address)) if text.contains(':') => {
            Some(Predicate::Addresses(address..=address))
        }
        // Unlike a range, a text can use the filters of words.
        (Field::Path(..), Some(_)) => Some(Predicate::Equals(format!("::ffff:{text}"))),
        (Field::Path(..), None) => Number::parse(text)
            .map(Predicate::Number)
            .or_else(|| period(text, &TimeZone::UTC).map(Predicate::Times)),
        _ => None,
    }
}
