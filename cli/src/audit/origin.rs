//! `cretoai audit add-origin`: only the auditor can let another log replace the policy's.

use super::directory::{Origin, Settings};
use crate::print;
use anyhow::Result;
use cretoai_control::clock::unix_ms;
use cretoai_verify::extract::parse_time;
use serde_json::json;
use std::path::PathBuf;

#[derive(clap::Args)]
pub(crate) struct Add {
    /// The directory from `cretoai audit init`. It must have a policy.
    directory: PathBuf,
    /// The new log's key, ORIGIN+ID+BASE64. The policy's witnesses stay the same.
    key: String,
    /// From when the new log counts, and the one before no longer does. A past time means now.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: u64,
}

impl Add {
    pub(super) fn run(&self, json: bool) -> Result<()> {
        let mut settings = Settings::read(&self.directory)?;
        let origin = Origin {
            key: self.key.trim().to_owned(),
            since_ms: self.since,
            added_ms: Some(unix_ms()),
        };
        settings.origins.push(origin.clone());
        settings.policies(&self.directory)?;
        settings.write(&self.directory)?;
        if Some(self.since) < origin.added_ms {
            eprintln!(
                "cretoai: warning: the new log counts only from now on; until now, only the old \
                 log and your monitors do"
            );
        }
        let text = if json { json!(origin).to_string() } else { origin.note()? };
        print(format!("{text}\n").as_bytes())
    }
}
