//! What an auditor's directory requires of rows without content: a proved order for each erased
//! row, and digests only in the agreed topics.
//!
//! The requirements have a file of their own. A directory without it keeps the verdicts of the
//! release that made it, and older programs can still use a new directory.

use crate::{LARGEST_FILE, files, read};
use anyhow::{Context, Result, ensure};
use cretoai_args::encoding::decode_text_lossy;
use cretoai_types::{Topic, quoted};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{collections::BTreeSet, path::Path};

pub(super) const REQUIREMENTS: &str = "requirements.json";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Requirements {
    version: u32,
    pub(super) digest_topics: BTreeSet<String>,
}

impl Requirements {
    pub(super) fn new(digest_topics: &[Topic], audited: &[String]) -> Result<Self> {
        let digest_topics: BTreeSet<_> = digest_topics.iter().map(ToString::to_string).collect();
        for topic in &digest_topics {
            ensure!(audited.contains(topic), "--digest-topic {} is not audited", quoted(topic));
        }
        Ok(Self { version: 1, digest_topics })
    }

    pub(super) fn read(directory: &Path) -> Result<Option<Self>> {
        let path = directory.join(REQUIREMENTS);
        if !path.try_exists()? {
            return Ok(None);
        }
        let damaged = || format!("{} is damaged, or of a later version", path.display());
        let bytes = read(&path, LARGEST_FILE)?;
        let own: Self = serde_json::from_str(&decode_text_lossy(&bytes)).with_context(damaged)?;
        ensure!(own.version == 1, damaged());
        Ok(Some(own))
    }

    pub(super) fn write(&self, directory: &Path) -> Result<()> {
        files::write(&directory.join(REQUIREMENTS), format!("{:#}\n", json!(self)).as_bytes())
    }
}
