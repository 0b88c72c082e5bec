//! Deserializers for the values of `node.toml`, for `#[serde(deserialize_with)]`.
//!
//! An error shows the value and says what to write instead. `serde_path_to_error` adds the key.

use cretoai_control::peer_address::PeerAddress;
use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::{fmt, marker::PhantomData, path::PathBuf, str::FromStr};
use toml::Value;

/// The most items in a list. No chain has as many members, so a longer list is a mistake.
const MAX_ITEMS: usize = 64;
/// An error shows at most this many characters of a value.
const MAX_SHOWN: usize = 120;

fn refused<E: Error>(value: &Value, fix: impl fmt::Display) -> E {
    let mut shown = value.to_string();
    if let Some((end, _)) = shown.char_indices().nth(MAX_SHOWN) {
        shown.replace_range(end.., "…");
    }
    E::custom(format!("{shown} is refused; {fix}"))
}

/// Deserializes a value that `convert` accepts.
fn converted<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    fix: &str,
    convert: impl FnOnce(&Value) -> Option<T>,
) -> Result<T, D::Error> {
    let value = Value::deserialize(deserializer)?;
    convert(&value).ok_or_else(|| refused(&value, fix))
}

/// Deserializes a string that `parse` accepts.
pub(super) fn parsed<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    fix: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<T, D::Error> {
    let text = string(deserializer)?;
    let result = parse(&text);
    result.ok_or_else(|| refused(&Value::String(text), fix))
}

pub(super) fn string<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let fix = "write a string in double quotes";
    converted(deserializer, fix, |value| value.as_str().map(str::to_owned))
}

pub(super) fn boolean<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    converted(deserializer, "write true or false, without quotes", Value::as_bool)
}

pub(super) fn number<'de, D: Deserializer<'de>, const MIN: u64, const MAX: u64>(
    deserializer: D,
) -> Result<u64, D::Error> {
    let fix = format!("write a whole number from {MIN} to {MAX}");
    converted(deserializer, &fix, |value| {
        let number = u64::try_from(value.as_integer()?).ok()?;
        (MIN..=MAX).contains(&number).then_some(number)
    })
}

pub(super) fn port<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u16, D::Error> {
    converted(deserializer, "write a whole number from 1 to 65535", |value| {
        let port = u16::try_from(value.as_integer()?).ok()?;
        (port != 0).then_some(port)
    })
}

/// Deserializes a fraction that is more than half.
pub(super) fn majority<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    let fix = "write a fraction above 0.5 and at most 1; 0.67 means 2f+1 of 3f+1";
    converted(deserializer, fix, |value| {
        let whole = value.as_integer().map(|number| number as f64);
        let fraction = value.as_float().or(whole)?;
        (fraction > 0.5 && fraction <= 1.0).then_some(fraction)
    })
}

pub(super) fn directory<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<PathBuf>, D::Error> {
    let parse = |text: &str| {
        let is_path = !text.is_empty() && !text.contains('\0');
        is_path.then(|| PathBuf::from(text))
    };
    parsed(deserializer, "write the path of a directory", parse).map(Some)
}

pub(super) fn one_of<'de, D: Deserializer<'de>>(
    deserializer: D,
    choices: &[&str],
) -> Result<String, D::Error> {
    let fix = format!("write one of \"{}\"", choices.join("\", \""));
    parsed(deserializer, &fix, |text| choices.contains(&text).then(|| text.to_owned()))
}

/// Deserializes a key that has only one supported value.
pub(super) fn only<'de, D: Deserializer<'de>>(
    deserializer: D,
    supported: &str,
    why: &str,
) -> Result<(), D::Error> {
    let fix = format!("{why}, so write \"{supported}\"");
    parsed(deserializer, &fix, |text| (text == supported).then_some(()))
}

/// Refuses a list that has more than [`MAX_ITEMS`].
pub(super) fn bounded<T, E: Error>(items: Vec<T>) -> Result<Vec<T>, E> {
    let count = items.len();
    if count > MAX_ITEMS {
        return Err(E::custom(format!("a list of {count} is refused; write at most {MAX_ITEMS}")));
    }
    Ok(items)
}

fn list<'de, D: Deserializer<'de>>(deserializer: D, fix: &str) -> Result<Vec<Value>, D::Error> {
    let items = converted(deserializer, fix, |value| value.as_array().cloned())?;
    bounded(items)
}

/// Deserializes a list of addresses with ports.
pub(super) fn addresses<'de, D: Deserializer<'de>, T: FromStr>(
    deserializer: D,
    example: &str,
) -> Result<Vec<T>, D::Error> {
    let fix = format!("write a list of addresses with ports: [\"{example}\"]");
    let items = list(deserializer, &fix)?;

    let parse = |item: &Value| -> Result<T, D::Error> {
        let address = item.as_str().and_then(|text| text.parse::<T>().ok());
        address.ok_or_else(|| refused(item, &fix))
    };
    items.iter().map(parse).collect()
}

pub(super) fn peers<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<PeerAddress>, D::Error> {
    let items = list(deserializer, "write a list: [\"/dns/prod-0.prod-nodes/udp/9001/quic\"]")?;

    let parse = |item: &Value| -> Result<PeerAddress, D::Error> {
        let Some(text) = item.as_str() else {
            return Err(refused(item, "each address is a string in double quotes"));
        };
        text.parse::<PeerAddress>().map_err(|error| refused(item, error))
    };
    items.iter().map(parse).collect()
}

/// Deserializes a struct from a table only. A derived struct would also take its fields from an
/// array, by their position.
pub(super) fn section<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    deserializer.deserialize_map(SectionVisitor::<T>(PhantomData))
}

struct SectionVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for SectionVisitor<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a section, with its name in single brackets")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}
