//! Decoding of text files as editors and shells save them.

use anyhow::{Result, bail, ensure};
use cretoai_client::decode_text;

/// Decodes UTF-8, or UTF-16 with a byte order mark, which is what `>` writes in Windows PowerShell.
/// Errors name the cause and never quote the content, which may be a secret.
pub(crate) fn decode(bytes: &[u8]) -> Result<String> {
    let Some(text) = decode_text(bytes) else {
        let is_utf16 = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
        ensure!(!is_utf16, "the file is truncated or invalid UTF-16; save it as UTF-8");
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let line = valid.matches('\n').count() + 1;
        bail!("line {line} is not UTF-8 (perhaps Windows-1252); save the file as UTF-8");
    };
    ensure!(
        !text.contains('\0'),
        "the file contains NUL bytes (UTF-32, or UTF-16 without a byte order mark); save it as \
         UTF-8"
    );
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const TEXT: &str = "# Zürich\r\nname = 'a'\r\n";

    fn encoded(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for file in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            encoded(&marked, u16::to_le_bytes),
            encoded(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&file).unwrap(), TEXT);
        }
    }

    #[test]
    fn other_encodings_are_named_in_the_error() {
        for (file, cause) in [
            (b"\n# Z\xfcrich".to_vec(), "line 2 is not UTF-8"),
            (encoded("a = 1", u16::to_le_bytes), "UTF-16 without a byte order mark"),
            (vec![0xff, 0xfe, b'a'], "truncated"),
        ] {
            let error = decode(&file).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
