//! Numbers and IP addresses as integers, for a column with more values than its dictionary holds.
//!
//! A value is split into an integer and a [`Notation`], which has the rest of its spelling. For
//! example, `-12.50` is the integer 1250 with a minus and two decimals. A column has few notations,
//! and stores each once.
//!
//! Invariant: a value is split only if its notation writes it back byte for byte.

use super::cell::Cell;
use crate::{content::document::Leaf, encoding::damaged};
use borsh::{BorshDeserialize, BorshSerialize};
use std::{
    io::{self, Write},
    net::{Ipv4Addr, Ipv6Addr},
};

/// The longest IPv6 address is shorter, and so is a number of 38 digits with its exponent.
const MAX_TEXT_BYTES: usize = 48;

/// How an event holds the text of a value.
#[derive(Clone, Copy, PartialEq, Eq, Hash, BorshSerialize, BorshDeserialize)]
enum Container {
    JsonNumber,
    JsonString,
    /// A derived field, a group of a pattern, or an attribute of an OTLP record.
    Text,
}

#[derive(Clone, PartialEq, Eq, Hash, BorshSerialize, BorshDeserialize)]
enum Format {
    Decimal {
        is_negative: bool,
        /// The number of digits if the first one is a zero, and otherwise 0.
        width: u8,
        /// The number of digits after the decimal point.
        scale: u8,
        /// The text from the `e` on, if there is one.
        exponent: String,
    },
    Ipv4,
    /// The canonical form of RFC 5952.
    Ipv6,
    /// Eight groups of four digits.
    FullIpv6,
}

/// All that a value has beside its integer.
#[derive(Clone, PartialEq, Eq, Hash, BorshSerialize, BorshDeserialize)]
pub(super) struct Notation {
    container: Container,
    format: Format,
}

impl Format {
    /// Guesses the format and the integer of a text.
    fn parse(text: &str) -> Option<(Self, u128)> {
        const FULL_IPV6_BYTES: usize = 39;
        if let Some(decimal) = Self::parse_decimal(text) {
            return Some(decimal);
        }
        if !text.contains(':') {
            return Some((Self::Ipv4, text.parse::<Ipv4Addr>().ok()?.to_bits().into()));
        }
        let format = if text.len() == FULL_IPV6_BYTES { Self::FullIpv6 } else { Self::Ipv6 };
        Some((format, text.parse::<Ipv6Addr>().ok()?.to_bits()))
    }

    fn parse_decimal(text: &str) -> Option<(Self, u128)> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) =
            unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
        if !exponent.is_empty() {
            exponent[1..].parse::<i16>().ok()?;
        }

        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if whole.is_empty() {
            return None;
        }
        let integer = whole.chars().chain(fraction.chars()).try_fold(0_u128, |sum, digit| {
            sum.checked_mul(10)?.checked_add(digit.to_digit(10)?.into())
        })?;
        let width = if whole.starts_with('0') { whole.len() + fraction.len() } else { 0 };
        let format = Self::Decimal {
            is_negative: unsigned.len() < text.len(),
            width: width.try_into().ok()?,
            scale: fraction.len().try_into().ok()?,
            exponent: exponent.into(),
        };
        Some((format, integer))
    }

    /// Appends the text of an integer.
    fn write(&self, integer: u128, text: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Decimal { is_negative, width, scale, exponent } => {
                let (sign, width) = (if *is_negative { "-" } else { "" }, usize::from(*width));
                write!(text, "{sign}{integer:0width$}")?;
                if *scale > 0 {
                    let point = text.len().checked_sub((*scale).into()).ok_or_else(damaged)?;
                    text.insert(point, b'.');
                }
                text.write_all(exponent.as_bytes())
            }
            Self::Ipv4 => write!(text, "{}", Ipv4Addr::from_bits(integer as u32)),
            Self::Ipv6 => write!(text, "{}", Ipv6Addr::from_bits(integer)),
            Self::FullIpv6 => {
                let [first, others @ ..] = Ipv6Addr::from_bits(integer).segments();
                write!(text, "{first:04x}")?;
                others.iter().try_for_each(|group| write!(text, ":{group:04x}"))
            }
        }
    }
}

impl Notation {
    /// Splits a cell whose only value is a number or an address. `buffer` is overwritten.
    pub(super) fn split(cell: Cell<'_>, buffer: &mut Vec<u8>) -> Option<(Self, u128)> {
        let (container, text) = match cell.values().next()? {
            Leaf::Text(text) => (Container::Text, text.as_bytes()),
            Leaf::Json([b'"', text @ .., b'"']) => (Container::JsonString, text),
            Leaf::Json(text) => (Container::JsonNumber, text),
        };
        if text.len() > MAX_TEXT_BYTES {
            return None;
        }

        let (format, integer) = Format::parse(str::from_utf8(text).ok()?)?;
        let notation = Self { container, format };
        notation.write(integer, buffer).ok()?;
        (*buffer == cell.0).then_some((notation, integer))
    }

    /// Overwrites `cell` with the cell of an integer.
    pub(super) fn write(&self, integer: u128, cell: &mut Vec<u8>) -> io::Result<()> {
        let quote: &[u8] = if self.container == Container::JsonString { b"\"" } else { b"" };
        cell.clear();
        cell.extend_from_slice(quote);
        self.format.write(integer, cell)?;
        cell.extend_from_slice(quote);
        Cell::prepend_head(self.container == Container::Text, cell);
        Ok(())
    }
}

/// Appends the zigzag-coded difference to the previous integer as a varint, and then replaces that
/// integer.
pub(super) fn put_difference(integer: u128, previous: &mut u128, output: &mut Vec<u8>) {
    let difference = integer.wrapping_sub(std::mem::replace(previous, integer)).cast_signed();
    let mut rest = ((difference << 1) ^ (difference >> 127)).cast_unsigned();
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

/// Reads an integer that [`put_difference`] has written.
pub(super) fn take_difference(bytes: &mut &[u8], previous: &mut u128) -> io::Result<u128> {
    let mut zigzag = 0_u128;
    for shift in (0..u128::BITS).step_by(7) {
        let byte = *bytes.split_off_first().ok_or_else(damaged)?;
        zigzag |= u128::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            *previous = previous.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
            return Ok(*previous);
        }
    }
    Err(damaged())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn integer_of(values: &[Leaf<'_>]) -> Option<u128> {
        let mut cell = Vec::new();
        values.iter().for_each(|value| Cell::append(*value, &mut cell));
        Notation::split(Cell(&cell), &mut Vec::new()).map(|(_, integer)| integer)
    }

    #[test]
    fn numbers_and_addresses_are_split_in_each_container() {
        for (text, integer) in [
            ("0", 0),
            ("-0", 0),
            ("007", 7),
            ("-12.50", 1_250),
            ("0.001", 1),
            ("1.5E-7", 15),
            ("18446744073709551616", 1 << 64),
            ("10.0.1.2", 0x0a00_0102),
            ("::1", 1),
            ("::ffff:10.0.1.2", 0xffff_0a00_0102),
            ("0000:0000:0000:0000:0000:0000:0001:000a", 0x1_000a),
        ] {
            let quoted = format!("\"{text}\"");
            for value in
                [Leaf::Json(text.as_bytes()), Leaf::Json(quoted.as_bytes()), Leaf::Text(text)]
            {
                assert_eq!(integer_of(&[value]), Some(integer), "{text}");
            }
        }
    }

    #[test]
    fn other_texts_and_several_values_stay_whole() {
        let long = "9".repeat(40);
        for text in
            ["", "-", ".", "1.", ".5", "+1", "1e", "1ex", "1.2.3", "::A", "0::1", "é", &long]
        {
            assert_eq!(integer_of(&[Leaf::Text(text)]), None, "{text}");
        }
        assert_eq!(integer_of(&[Leaf::Json(b"1"), Leaf::Json(b"2")]), None);
    }

    #[test]
    fn differences_of_any_size_are_read_back() {
        let integers = [0, 1, u128::MAX, 0, 1 << 127, 5, 4, u128::MAX >> 1];
        let (mut bytes, mut previous) = (Vec::new(), 0);
        integers.iter().for_each(|integer| put_difference(*integer, &mut previous, &mut bytes));

        let (mut rest, mut previous) = (&bytes[..], 0);
        assert_eq!(integers.map(|_| take_difference(&mut rest, &mut previous).unwrap()), integers);
        assert!(take_difference(&mut rest, &mut previous).is_err());
        assert!(take_difference(&mut &[0xff; 20][..], &mut previous).is_err());
    }
}
