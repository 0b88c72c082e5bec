//! Where the events of a topic have their actor, action, outcome or time.

use cretoai_types::Topic;
use std::{fmt, str::FromStr};

/// A field that is derived from an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// Who acted.
    Actor,
    /// What they did.
    Action,
    /// How it ended.
    Outcome,
    /// When it happened.
    Time,
}

impl Field {
    const fn name(self) -> &'static str {
        match self {
            Self::Actor => "actor",
            Self::Action => "action",
            Self::Outcome => "outcome",
            Self::Time => "time",
        }
    }
}

/// A rule, written `TOPIC=FIELD:/PATH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldRule {
    /// The topic.
    pub topic: Topic,
    /// The field.
    pub field: Field,
    /// A JSON Pointer, or a slash and the key of an OTLP attribute.
    pub pointer: String,
}

impl fmt::Display for FieldRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}:{}", self.topic.as_str(), self.field.name(), self.pointer)
    }
}

impl FromStr for FieldRule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |field: Field| {
            let (topic, path) = text.split_once(&format!("={}:/", field.name()))?;
            Some(Self { topic: Topic::new(topic).ok()?, field, pointer: format!("/{path}") })
        };
        [Field::Actor, Field::Action, Field::Outcome, Field::Time]
            .into_iter()
            .find_map(parse)
            .ok_or("use TOPIC=FIELD:/PATH, where FIELD is actor, action, outcome or time")
    }
}
