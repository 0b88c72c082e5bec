//! Navigation in JSON text without building a tree.

use crate::{MAX_DEPTH, Rejection};
use serde::{
    Deserializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;
use std::fmt;

/// Rejects valid JSON that is nested deeper than common parsers allow.
pub(crate) fn check_depth(json: &str) -> Result<(), Rejection> {
    // Most events have too few brackets, and counting them is much faster than the scan.
    if json.bytes().filter(|byte| matches!(byte, b'[' | b'{')).count() <= MAX_DEPTH {
        return Ok(());
    }
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    for byte in json.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'[' | b'{' if depth == MAX_DEPTH => return Err(Rejection::TooDeep),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

/// Calls `each` with the elements of the array `json`. `what` names it in a rejection.
pub(crate) fn elements<'a>(
    json: &'a str,
    what: &str,
    each: impl FnMut(&'a str) -> Result<(), Rejection>,
) -> Result<(), Rejection> {
    struct Elements<'r, F>(F, &'r mut Option<Rejection>);

    impl<'a, F: FnMut(&'a str) -> Result<(), Rejection>> Visitor<'a> for Elements<'_, F> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array")
        }

        fn visit_seq<A: SeqAccess<'a>>(mut self, mut array: A) -> Result<(), A::Error> {
            while let Some(element) = array.next_element::<&RawValue>()? {
                if let Err(rejection) = (self.0)(element.get()) {
                    *self.1 = Some(rejection);
                    return Err(A::Error::custom("rejected"));
                }
            }
            Ok(())
        }
    }

    let mut rejection = None;
    let visited =
        serde_json::Deserializer::from_str(json).deserialize_seq(Elements(each, &mut rejection));
    visited.map_err(|_| {
        rejection.unwrap_or_else(|| Rejection::Malformed(format!("{what} is not an array")))
    })
}

/// The named members of `json`, if it is an object. A null member counts as absent.
pub(crate) fn members<'a, const N: usize>(
    json: &'a str,
    names: [&str; N],
) -> Option<[Option<&'a str>; N]> {
    struct Members<'n, const N: usize>([&'n str; N]);

    impl<'a, const N: usize> Visitor<'a> for Members<'_, N> {
        type Value = [Option<&'a str>; N];

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<Self::Value, A::Error> {
            let mut found = [None; N];
            while let Some((key, value)) = object.next_entry::<String, &RawValue>()? {
                for (slot, _) in found.iter_mut().zip(self.0).filter(|(_, name)| *name == key) {
                    *slot = Some(value.get()).filter(|value| *value != "null");
                }
            }
            Ok(found)
        }
    }

    serde_json::Deserializer::from_str(json).deserialize_map(Members(names)).ok()
}

pub(crate) fn member<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    // Without escapes, a member's name is in the text as it is.
    if !json.contains(name) && !json.contains('\\') {
        return None;
    }
    let [value] = members(json, [name])?;
    value
}

/// The text of a string or a number.
pub(crate) fn scalar(json: &str) -> Option<String> {
    match json.bytes().next()? {
        b'"' => serde_json::from_str(json).ok(),
        b'-' | b'0'..=b'9' => Some(json.to_owned()),
        _ => None,
    }
}

/// The string or number at a JSON Pointer (RFC 6901).
pub(crate) fn pointer(json: &str, pointer: &str) -> Option<String> {
    let mut value = json;
    for token in pointer.split('/').skip(1) {
        value = if value.trim_start().starts_with('[') {
            let (wanted, mut found) = (token.parse::<usize>().ok()?, None);
            let mut positions = 0..;
            let visit = |element| {
                found = found.or((positions.next() == Some(wanted)).then_some(element));
                Ok(())
            };
            elements(value, token, visit).ok()?;
            found?
        } else {
            member(value, &token.replace("~1", "/").replace("~0", "~"))?
        };
    }
    scalar(value)
}
