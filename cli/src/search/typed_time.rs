//! A time in a flag, whose meaning depends on a `--time-zone` that may come after it.

use anyhow::{Result, anyhow};
use cretoai_control::clock::unix_ms;
use cretoai_verify::time::{parse_at, parse_in};
use jiff::tz::TimeZone;
use std::str::FromStr;

/// The text of a valid time.
#[derive(Clone, Debug)]
pub(super) struct TypedTime(String);

impl FromStr for TypedTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_at(text, unix_ms()).map(|_| Self(text.to_owned()))
    }
}

/// Unix milliseconds. A time that names no zone is in `zone`.
pub(super) fn resolve(time: Option<&TypedTime>, zone: &TimeZone) -> Result<Option<u64>> {
    let parse = |TypedTime(text): &TypedTime| {
        parse_in(text, unix_ms(), zone).map_err(|reason| anyhow!("{text:?}: {reason}"))
    };
    time.map(parse).transpose()
}
