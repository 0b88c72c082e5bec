//! Text files that people type or save, in the encodings that editors and shells write.

use std::{borrow::Cow, io};

/// Decodes UTF-8, or UTF-16 with a byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    // UTF-16 without a mark passes for UTF-8 with zero bytes.
    let text = cretoai_client::decode_text(bytes).filter(|text| !text.contains('\0'));
    text.map(Cow::into_owned).ok_or_else(|| {
        let why = "the file is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8";
        io::Error::new(io::ErrorKind::InvalidData, why)
    })
}
