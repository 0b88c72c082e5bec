//! Reads YAML documents as JSON values.
//!
//! A profile compares numbers as text, so each number becomes the text that was typed. As numbers,
//! `0xC000006D`, `007` and `1.10` would lose the spelling that an event has.

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use serde_saphyr::Spanned;
use std::fmt;

pub(super) fn documents(text: &str) -> Result<Vec<Value>, String> {
    let options = serde_saphyr::options! { strict_booleans: true };
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let nodes: Vec<Spanned<Node>> = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| error.to_string())?;
    nodes.into_iter().map(|node| to_json(node, text)).collect()
}

enum Node {
    Scalar(Value),
    Number,
    Sequence(Vec<Spanned<Self>>),
    Mapping(Vec<(String, Spanned<Self>)>),
}

fn to_json(node: Spanned<Node>, text: &str) -> Result<Value, String> {
    match node.value {
        Node::Scalar(value) => Ok(value),
        Node::Number => {
            let span = node.defined.span();
            let typed = span.byte_offset().zip(span.byte_len());
            typed
                .and_then(|(start, length)| text.get(start as usize..(start + length) as usize))
                .map(Value::from)
                .ok_or_else(|| format!("quote the number in line {}", node.defined.line()))
        }
        Node::Sequence(items) => items.into_iter().map(|item| to_json(item, text)).collect(),
        Node::Mapping(pairs) => {
            pairs.into_iter().map(|(key, value)| Ok((key, to_json(value, text)?))).collect()
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a scalar, a sequence or a mapping")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_i64<E>(self, _: i64) -> Result<Node, E> {
        Ok(Node::Number)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Node, E> {
        Ok(Node::Number)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Node, E> {
        Ok(Node::Number)
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_i128<E>(self, _: i128) -> Result<Node, E> {
        Ok(Node::Number)
    }

    fn visit_u128<E>(self, _: u128) -> Result<Node, E> {
        Ok(Node::Number)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(Node::Sequence)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Node, A::Error> {
        let pairs = std::iter::from_fn(|| pairs.next_entry().transpose());
        pairs.collect::<Result<_, _>>().map(Node::Mapping)
    }
}

#[cfg(test)]
mod tests {
    use crate::profile::Profile;

    #[test]
    fn number_is_read_as_if_it_were_quoted() {
        let profile = |id: &str| {
            Profile::from_yaml(&format!(
                "\u{feff}name: é\r\n---\r\nname: b\r\nwhen: {{id: &id {id}, by: [1, *id]}}\r\n\
                 actor:\r\n  value: {id} # a comment\r\n"
            ))
        };
        for id in ["112233445566778899001", "-7", "0xC000006D", "007", "1.10", "1e3", "+02", "1_0"]
        {
            let quoted = profile(&format!("'{id}'"));
            assert!(quoted.is_ok(), "{quoted:?}");
            assert_eq!(profile(id), quoted);
        }
    }
}
