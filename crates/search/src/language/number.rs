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
        let mut from = 0;
        let marks = std::iter::from_fn(move || {
            from = next_exponent_mark(text, from)?;
            Some(from)
        });
        marks.filter_map(|mark| {
            let is_mantissa = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'.' | b'-');
            let start = mark - text[..mark].iter().rev().take_while(is_mantissa).count();
            // In JSON inside a string, white space is escaped.
            let is_space = |byte: &&u8| matches!(byte, 0..=b' ' | b'\\' | b'n' | b'r' | b't');
            let before = text[..start].iter().rev().find(|byte| !is_space(byte));
            before.filter(|byte| matches!(byte, b':' | b',' | b'['))?;
            let is_power = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'+' | b'-');
            let digits = text[mark + 1..].iter().take_while(is_power).count();
            Self::from_json(&text[start..=mark + digits])
        })
    }
}

/// The offset of the first `e` or `E` after `from` that follows a digit or a point.
fn next_exponent_mark(text: &[u8], mut from: usize) -> Option<usize> {
    const LANES: usize = 16;
    let is_mark = |before: u8, byte: u8| matches!(before, b'.'..=b'9') & (byte | 0x20 == b'e');
    // Most chunks have none, and a test without branches is vectorized.
    while let Some(chunk) = text[from..].first_chunk::<{ LANES + 1 }>()
        && !(0..LANES).fold(false, |found, at| found | is_mark(chunk[at], chunk[at + 1]))
    {
        from += LANES;
    }
    text[from..].windows(2).position(|pair| is_mark(pair[0], pair[1])).map(|at| from + at + 1)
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

#[cfg(test)]
mod tests {
    use super::Number;

    #[test]
    fn numbers_with_an_exponent_are_found_at_every_offset_and_hexadecimal_is_not() {
        let cases = [
            (r#""a":4.03e2,"b":"403e0""#, vec!["403"]),
            (r"[-4E+2,\n 40300e-2]", vec!["-400", "403"]),
            (r#""id":"ab4e2-4e2","n":1e1"#, vec!["10"]),
            (r#""n":403,"e":1"#, vec![]),
        ];
        for (indent, (text, numbers)) in (0..40).flat_map(|at| cases.clone().map(|it| (at, it))) {
            let text = " ".repeat(indent) + text + &" ".repeat(indent % 20);
            let found = Number::with_exponent_in(text.as_bytes()).map(Some);
            assert!(found.eq(numbers.into_iter().map(Number::parse)), "{text}");
        }
    }
}
