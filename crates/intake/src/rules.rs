//! The rules of intake topics, and the flags that set them.

use clap::Args;
use cretoai_types::Topic;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// The size of the shortest salt, in bytes.
const MIN_SALT_BYTES: usize = 16;

/// The flags of a server that has an intake. In the environment, newlines separate the values,
/// because a topic may contain a comma.
#[derive(Clone, Default, Args)]
pub struct IntakeArguments {
    /// Reserve a topic for the intake: raw writes to it are refused. Repeat for more topics.
    #[arg(long, env = "CRETO_INTAKE_TOPICS", value_name = "TOPIC", value_delimiter = '\n')]
    pub intake_topic: Vec<Topic>,
    /// Reserve a topic, and take the subject of its events from this JSON Pointer or OTLP
    /// attribute, such as orders=/order/id.
    #[arg(long, env = "CRETO_INTAKE_SUBJECTS", value_name = "TOPIC=/PATH", value_delimiter = '\n')]
    pub intake_subject: Vec<String>,
    /// Reserve a topic, and store each element of the array at this JSON Pointer as an event, such
    /// as cloudtrail=/Records.
    #[arg(long, env = "CRETO_INTAKE_EVENTS", value_name = "TOPIC=/PATH", value_delimiter = '\n')]
    pub intake_events: Vec<String>,
    /// Reserve a topic, and store only salted digests of its events and subjects.
    #[arg(long, env = "CRETO_INTAKE_DIGEST_TOPICS", value_name = "TOPIC", value_delimiter = '\n')]
    pub intake_digest_topic: Vec<Topic>,
    /// The secret salt of those digests, at least 16 bytes. Prefer the environment variable.
    #[arg(long, env = "CRETO_INTAKE_SALT", value_name = "TEXT", hide_env_values = true)]
    pub intake_salt: Option<String>,
}

impl fmt::Debug for IntakeArguments {
    /// Leaves out the salt.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IntakeArguments").finish_non_exhaustive()
    }
}

/// The rule of one reserved topic.
#[derive(Clone, Default)]
pub struct TopicRule {
    /// Where an event has its subject.
    pub subject: Option<String>,
    /// Where a JSON document has its array of events.
    pub events: Option<String>,
    /// The salt, if the topic stores digests only.
    pub salt: Option<Arc<[u8]>>,
}

/// The reserved topics. Other topics accept both entries and raw payloads.
#[derive(Clone, Default)]
pub struct Rules(Arc<BTreeMap<Topic, TopicRule>>);

impl Rules {
    /// The rule of a topic, if it is reserved.
    #[must_use]
    pub fn get(&self, topic: &Topic) -> Option<&TopicRule> {
        self.0.get(topic)
    }
}

fn topic_and_pointer(flag: &str, value: &str) -> Result<(Topic, String), String> {
    value
        .split_once("=/")
        .and_then(|(topic, path)| Some((Topic::new(topic).ok()?, format!("/{path}"))))
        .ok_or_else(|| {
            format!("--intake-{flag} {value:?} is not TOPIC=/PATH, such as orders=/order/id")
        })
}

impl IntakeArguments {
    /// The rules that the flags describe.
    ///
    /// # Errors
    /// A message that names the wrong flag.
    pub fn rules(&self) -> Result<Rules, String> {
        let mut rules = BTreeMap::<Topic, TopicRule>::new();
        rules.extend(self.intake_topic.iter().map(|topic| (topic.clone(), TopicRule::default())));
        for value in &self.intake_subject {
            let (topic, pointer) = topic_and_pointer("subject", value)?;
            rules.entry(topic).or_default().subject = Some(pointer);
        }
        for value in &self.intake_events {
            let (topic, pointer) = topic_and_pointer("events", value)?;
            rules.entry(topic).or_default().events = Some(pointer);
        }
        // A salt from a file or a Secret often ends in a newline.
        let salt = self.intake_salt.as_deref().map(str::trim_end);
        for topic in &self.intake_digest_topic {
            let salt = salt.filter(|salt| salt.len() >= MIN_SALT_BYTES).ok_or_else(|| {
                format!(
                    "--intake-digest-topic {topic} needs a salt of at least {MIN_SALT_BYTES} \
                     bytes; set CRETO_INTAKE_SALT to the output of `openssl rand -hex 32`"
                )
            })?;
            rules.entry(topic.clone()).or_default().salt = Some(salt.as_bytes().into());
        }
        Ok(Rules(Arc::new(rules)))
    }
}
