//! The rules of intake topics, and the flags that set them.

use crate::{FieldRule, profile::Profile};
use clap::Args;
use cretoai_types::Topic;
use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc};

/// The size of the shortest salt, in bytes.
const MIN_SALT_BYTES: usize = 16;

/// Returns the salt in the text of a variable or a file, unless it is too short.
#[must_use]
pub fn salt_of(text: &str) -> Option<&str> {
    // A salt from a file or a Secret often ends in a newline.
    Some(text.trim_end()).filter(|salt| salt.len() >= MIN_SALT_BYTES)
}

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
    /// Take the actor, action, outcome or time of a topic's events from this JSON Pointer or OTLP
    /// attribute, such as orders=actor:/clerk/id. It also applies to stored entries.
    #[arg(long, env = "CRETO_INTAKE_FIELDS", value_delimiter = '\n')]
    #[arg(value_name = "TOPIC=FIELD:/PATH")]
    pub intake_field: Vec<FieldRule>,
    /// A YAML file of source profiles, which are tried before the shipped ones. They also apply to
    /// stored entries. Repeat for more files.
    #[arg(long, env = "CRETO_INTAKE_PROFILE_FILES", value_name = "FILE", value_delimiter = '\n')]
    pub intake_profile_file: Vec<PathBuf>,
    /// Further source profiles, as YAML text.
    #[arg(long, env = "CRETO_INTAKE_PROFILES", value_name = "YAML", hide_env_values = true)]
    #[arg(allow_hyphen_values = true)]
    pub intake_profiles: Option<String>,
    /// Report a sender as silent after this long without an entry, such as billing=15m.
    #[arg(long, env = "CRETO_INTAKE_EXPECTED_INTERVALS", value_delimiter = '\n')]
    #[arg(value_name = "SENDER=DURATION", value_parser = expected_interval)]
    pub intake_expected_interval: Vec<(String, u64)>,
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

/// A server's rules. Topics that are not reserved accept both entries and raw payloads.
#[derive(Clone, Default)]
pub struct Rules {
    topics: Arc<BTreeMap<Topic, TopicRule>>,
    /// The rules for derived fields.
    pub fields: Arc<[FieldRule]>,
    /// The server's own source profiles.
    pub profiles: Arc<[Arc<Profile>]>,
    /// The longest normal pause of some senders, in milliseconds.
    pub expected_intervals: Arc<BTreeMap<String, u64>>,
}

impl Rules {
    /// The topics that store digests only.
    pub fn digest_topics(&self) -> impl Iterator<Item = &str> {
        self.topics.iter().filter(|(_, rule)| rule.salt.is_some()).map(|(topic, _)| topic.as_str())
    }

    /// The rule of a topic, if it is reserved.
    #[must_use]
    pub fn get(&self, topic: &Topic) -> Option<&TopicRule> {
        self.topics.get(topic)
    }

    /// The rule by which the requests of any topic are split. Unless it names the array of events,
    /// a profile of that topic may.
    #[must_use]
    pub fn splitting(&self, topic: &Topic) -> TopicRule {
        let rule = self.get(topic).cloned().unwrap_or_default();
        let names_topic =
            |profile: &&Arc<Profile>| profile.topics.iter().any(|name| name == topic.as_str());
        let mut arrays = self.profiles.iter().filter(names_topic).flat_map(|own| &own.events);
        TopicRule { events: rule.events.clone().or_else(|| arrays.next().cloned()), ..rule }
    }
}

fn expected_interval(text: &str) -> Result<(String, u64), &'static str> {
    let parse = |(sender, interval): (&str, &str)| {
        let interval = cretoai_args::duration::parse(interval);
        let ms = u64::try_from(interval.ok()?.as_millis()).ok()?;
        (ms > 0 && !sender.is_empty()).then(|| (sender.to_owned(), ms))
    };
    text.rsplit_once('=').and_then(parse).ok_or("use SENDER=DURATION, such as billing=15m")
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
        let salt = self.intake_salt.as_deref().and_then(salt_of);
        for topic in &self.intake_digest_topic {
            let salt = salt.ok_or_else(|| {
                format!(
                    "--intake-digest-topic {topic} needs a salt of at least {MIN_SALT_BYTES} \
                     bytes; set CRETO_INTAKE_SALT to the output of `openssl rand -hex 32`"
                )
            })?;
            rules.entry(topic.clone()).or_default().salt = Some(salt.as_bytes().into());
        }
        let mut profiles = Profile::from_files(&self.intake_profile_file)
            .map_err(|why| format!("--intake-profile-file: {why}"))?;
        if let Some(text) = self.intake_profiles.as_deref().filter(|text| !text.trim().is_empty()) {
            let failed = |why| format!("--intake-profiles (spec.api.intake.profiles): {why}");
            profiles.extend(Profile::from_yaml(text).map_err(failed)?.into_iter().map(Arc::new));
            Profile::check_all(&profiles).map_err(failed)?;
        }
        Ok(Rules {
            profiles: profiles.into(),
            topics: Arc::new(rules),
            fields: self.intake_field.as_slice().into(),
            expected_intervals: Arc::new(self.intake_expected_interval.iter().cloned().collect()),
        })
    }
}
