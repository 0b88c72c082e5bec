//! Text files that people type or save, in the encodings that editors and shells write.

use cretoai_args::encoding::decode_text;
use std::{borrow::Cow, io};

/// As [`decode_text`], with the error type of reading the file.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    decode_text(bytes)
        .map(Cow::into_owned)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
