//! Decimal numbers that compare exactly, whatever their spelling and their number of digits.

use std::cmp::Ordering;

/// The longest integer part by which an index knows a number.
const MAX_INDEXED_DIGITS: usize = 40;

/// The number `sign * 0.digits * 10^exponent`. Equal numbers have equal members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Number {
    sign: i8,
    exponent: i64,
    /// Without leading and trailing zeros.
    digits: String,
}

impl Number {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.parse::<f64>().ok().filter(|float| float.is_finite())?;
        let unsigned = text.trim_start_matches(['-', '+']);
        let (mantissa, power) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = [whole, fraction].concat();
        let Some(zeros) = digits.find(|digit| digit != '0') else { return Some(Self::default()) };
        digits.truncate(digits.trim_end_matches('0').len());
        digits.drain(..zeros);
        let exponent = power.parse::<i64>().ok()?.checked_add(whole.len() as i64 - zeros as i64)?;
        Some(Self { sign: if text.starts_with('-') { -1 } else { 1 }, exponent, digits })
    }

    /// The value of a JSON number. A string has none.
    pub(crate) fn from_json(value: &[u8]) -> Option<Self> {
        match value.strip_prefix(b"-").unwrap_or(value) {
            [b'0', b'0'..=b'9', ..] => None,
            [b'0'..=b'9', ..] => Self::parse(str::from_utf8(value).ok()?),
            _ => None,
        }
    }

    /// The word that every JSON spelling without an exponent has. It is empty for a huge number.
    pub(crate) fn integer_part(&self) -> String {
        match usize::try_from(self.exponent) {
            Ok(0) | Err(_) => "0".into(),
            Ok(length @ ..=MAX_INDEXED_DIGITS) => format!("{:0<length$.length$}", self.digits),
            Ok(_) => String::new(),
        }
    }

    /// At least the JSON numbers in a text that have an exponent. This takes linear time.
    pub(crate) fn with_exponent_in(text: &[u8]) -> impl Iterator<Item = Self> {
        memchr::memchr3_iter(b':', b',', b'[', text).filter_map(|at| {
            let mut rest = &text[at + 1..];
            // In JSON inside a string, white space is escaped.
            while let [..=b' ' | b'\\' | b'n' | b'r' | b't', tail @ ..] = rest {
                rest = tail;
            }
            let (mut length, mut has_exponent) = (0, false);
            while let Some(byte @ (b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E')) =
                rest.get(length)
            {
                has_exponent |= byte.is_ascii_alphabetic();
                length += 1;
            }
            if has_exponent { Self::from_json(&rest[..length]) } else { None }
        })
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
