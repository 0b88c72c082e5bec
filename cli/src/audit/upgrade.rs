//! `cretoai audit upgrade`: gives an older directory the requirements of a new one.

use super::{
    directory::Settings,
    requirements::{REQUIREMENTS, Requirements},
};
use crate::print;
use anyhow::Result;
use cretoai_types::{Topic, quoted};
use serde_json::json;
use std::path::PathBuf;

#[derive(clap::Args)]
pub(crate) struct Upgrade {
    /// The directory from `cretoai audit init`.
    directory: PathBuf,
    /// A topic that may hold digests instead of content. Repeat it for each; it replaces the list.
    #[arg(long = "digest-topic", value_name = "TOPIC")]
    digest_topics: Vec<Topic>,
}

impl Upgrade {
    pub(super) fn run(&self, json: bool) -> Result<()> {
        let settings = Settings::read(&self.directory)?;
        let requirements = match Requirements::read(&self.directory)? {
            Some(existing) if self.digest_topics.is_empty() => existing,
            _ => Requirements::new(&self.digest_topics, &settings.topics)?,
        };
        requirements.write(&self.directory)?;
        let topics: Vec<_> = requirements.digest_topics.iter().map(|topic| quoted(topic)).collect();
        let text = if json {
            json!(requirements).to_string()
        } else {
            format!(
                "wrote {}: each erased row needs a proved order; topics that may hold digests: {}",
                self.directory.join(REQUIREMENTS).display(),
                if topics.is_empty() { "none".to_owned() } else { topics.join(", ") }
            )
        };
        print(format!("{text}\n").as_bytes())
    }
}
