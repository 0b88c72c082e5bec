//! Idempotency keys as people write them.

use cretoai_types::Hash;

const LONGEST: usize = 255;

/// The 16 bytes that an `Idempotency-Key` stands for in a payload's id.
///
/// 32 hexadecimal digits and a UUID are those bytes. Any other text of 1 to 255 bytes without
/// control characters stands for the first 16 bytes of its BLAKE3 hash. Surrounding spaces and
/// double quotes are not part of the key. Stored ids depend on this mapping.
#[must_use]
pub fn idempotency_key(text: &str) -> Option<[u8; 16]> {
    let text = text.trim_matches([' ', '\t']);
    let text = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    let mut key = [0; 16];
    let is_uuid = || text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    if hex::decode_to_slice(text, &mut key).is_ok()
        || (is_uuid() && hex::decode_to_slice(text.replace('-', ""), &mut key).is_ok())
    {
        return Some(key);
    }
    // The replacement character stands for bytes that were not UTF-8; distinct keys would merge.
    let is_unusable = |c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER;
    if !(1..=LONGEST).contains(&text.len()) || text.contains(is_unusable) {
        return None;
    }
    Hash::of_bytes(text.as_bytes()).0.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Option<String> {
        idempotency_key(text).map(hex::encode)
    }

    #[test]
    fn hex_and_uuid_are_their_own_bytes() {
        let digits = "8e03978e40d543e8bc936894a57f9324";
        let uuid = "8e03978e-40d5-43e8-bc93-6894a57f9324";
        for text in [digits, uuid, &uuid.to_uppercase(), &format!("\"{uuid}\"")] {
            assert_eq!(key(text).as_deref(), Some(digits), "{text}");
        }
    }

    #[test]
    fn other_text_is_hashed_in_full() {
        assert_eq!(key("abc").as_deref(), Some("6437b3ac38465133ffb63b75273a8db5"));
        let long = "x".repeat(254);
        assert_ne!(key(&format!("{long}a")), key(&format!("{long}b")));
        for unusable in ["", " ", "\"\"", "a\nb", "\u{fffd}", &format!("{long}ab")] {
            assert_eq!(key(unusable), None, "{unusable:?}");
        }
    }
}
