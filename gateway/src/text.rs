//! Decoding of text files as editors and shells save them.

use anyhow::{Context, Result, anyhow, ensure};

/// Decodes UTF-8, or UTF-16 with a byte order mark, which is what `>` writes in Windows PowerShell.
/// Errors never quote the content, which may be a secret.
pub(crate) fn decode(bytes: &[u8]) -> Result<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let valid = bytes.iter().take(error.utf8_error().valid_up_to());
            let line = valid.filter(|byte| **byte == b'\n').count() + 1;
            anyhow!("line {line} is not UTF-8 (perhaps Windows-1252); save the file as UTF-8")
        })?,
    };
    ensure!(
        !text.contains('\0'),
        "the file contains NUL bytes (UTF-32, or UTF-16 without a byte order mark); save it as \
         UTF-8"
    );
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.context("the file is truncated or invalid UTF-16; save it as UTF-8")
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
