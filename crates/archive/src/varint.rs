//! Unsigned LEB128: seven bits in each byte, the lowest first.

/// Appends a number.
#[inline]
pub fn put(output: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }
    output.push(number as u8);
}

/// Takes a number off `input`. Returns `None` if it is truncated or exceeds 64 bits.
#[inline]
pub fn take(input: &mut &[u8]) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    while let [byte, rest @ ..] = *input
        && (shift < 63 || *byte <= 1)
    {
        number |= u64::from(byte & 0x7F) << shift;
        (*input, shift) = (rest, shift + 7);
        if *byte < 0x80 {
            return Some(number);
        }
    }
    None
}
