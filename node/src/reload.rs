//! Changes of `node.toml` that a running node takes up.
//!
//! The rule: a node takes up a file as a whole or not at all. So the hash that it reports always
//! names the configuration that it runs. The node waits until it has read the same content twice,
//! because an editor may have written only half of the file at the first time.

use crate::{
    config::{self, Config, ConfigError},
    http::server_state::ServerState,
    process::log_level,
};
use cretoai_control::api::config_hash;
use cretoai_types::Hash;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::watch;

/// How often the file is looked at. The kubelet renews a mounted ConfigMap within two minutes.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);

/// Copies from `newest` into `running` the settings that a running node can take up, one line for
/// each. A change of any other setting needs a restart.
fn taken_up(running: &Config, newest: &Config) -> Config {
    let mut config = running.clone();
    config.node.log_level.clone_from(&newest.node.log_level);
    config.consensus.max_pending_vertices = newest.consensus.max_pending_vertices;
    config.network.bootstrap_peers.clone_from(&newest.network.bootstrap_peers);
    config.storage.retention = newest.storage.retention;
    config.storage.require_archived = newest.storage.require_archived;
    config.traces.clone_from(&newest.traces);
    config
}

/// The sections in which two configurations differ.
fn differences(one: &Config, other: &Config) -> String {
    let sections = [
        ("[node]", one.node == other.node),
        ("[consensus]", one.consensus == other.consensus),
        ("[network]", one.network == other.network),
        ("[storage]", one.storage == other.storage),
        ("[crypto]", one.crypto == other.crypto),
        ("[metrics]", one.metrics == other.metrics),
    ];
    let different = sections.iter().filter(|(_, same)| !same).map(|(name, _)| *name);
    different.collect::<Vec<_>>().join(", ")
}

/// The reason why a running node does not take up a changed file.
#[derive(Debug, thiserror::Error)]
enum NotTakenUp {
    /// The file is not valid, so no node would start with it.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The file changes settings that need a restart.
    #[error(
        "{0} has changes that need a restart, so no change in this file is applied; \
         config/node.toml lists the settings that can be reloaded"
    )]
    Restart(String),
}

/// The `node.toml` that a running node follows.
#[derive(Debug)]
pub struct ConfigFile {
    path: PathBuf,
    pod_name: Option<String>,
    /// The time between two reads.
    pub(crate) interval: Duration,
    /// The content when the file was last read.
    seen: String,
    /// The newest content that was judged, whether or not the node took it up.
    read: String,
}

impl ConfigFile {
    /// Reads a configuration as [`Config::load`] does, and remembers the file to follow it.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn open(path: PathBuf, pod_name: Option<String>) -> Result<(Config, Self), ConfigError> {
        let read = config::read(&path)?;
        let config = Config::parse(&read, pod_name.as_deref())?;
        Ok((config, Self { path, pod_name, interval: DEFAULT_INTERVAL, seen: read.clone(), read }))
    }

    /// The hash of the newest content that was judged.
    pub(crate) fn hash(&self) -> Hash {
        config_hash(&self.read)
    }

    /// Returns the configuration to run after `running`, if the file has changed to `seen` and was
    /// read with this content before. Returns the error of a file only once.
    fn renew(&mut self, seen: String, running: &Config) -> Result<Option<Config>, NotTakenUp> {
        if seen != self.seen {
            self.seen = seen;
            return Ok(None);
        }
        if seen == self.read {
            return Ok(None);
        }
        self.read = seen;
        let newest = Config::parse(&self.read, self.pod_name.as_deref())?;
        let config = taken_up(running, &newest);
        if config != newest {
            return Err(NotTakenUp::Restart(differences(&config, &newest)));
        }
        Ok(Some(config))
    }

    /// Follows the file until the task is dropped.
    pub(crate) async fn follow(mut self, running: watch::Sender<Config>, server: Arc<ServerState>) {
        loop {
            tokio::time::sleep(self.interval).await;
            let bytes = tokio::fs::read(&self.path).await;
            let read = match bytes.and_then(|bytes| crate::text_file::decode(&bytes)) {
                Ok(read) => read,
                Err(error) => {
                    tracing::debug!(%error, "cannot re-read the configuration");
                    continue;
                }
            };
            let renewed = self.renew(read, &running.borrow());
            match renewed {
                Ok(None) => {}
                Ok(Some(config)) => {
                    log_level::set(&config.node.log_level);
                    running.send_replace(config);
                    server.set_config(self.hash());
                    tracing::info!(config = %self.hash(), "reloaded the configuration");
                }
                Err(error) => tracing::warn!(%error, "configuration reload rejected"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_file_is_taken_up_as_a_whole_or_not_at_all_and_refused_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        let first = "[node]\nid = 'a'\n";
        std::fs::write(&path, first).unwrap();
        let (running, mut file) = ConfigFile::open(path, None).unwrap();
        let mut renew = |text: &str| {
            let half = &text[..text.len() / 2];
            for text in [half, text] {
                assert!(file.renew(text.to_owned(), &running).unwrap().is_none(), "a first look");
            }
            file.renew(text.to_owned(), &running)
        };
        assert!(renew(first).unwrap().is_none());
        let newest = format!("{first}log_level = 'debug'\n[storage]\nretention_mb = 9\n");
        let newest = renew(&newest).unwrap().unwrap();
        assert_eq!(newest.node.log_level, "debug");
        assert_eq!(newest.storage.retention.bytes, Some(9 << 20));
        let both = format!("{first}log_level = 'debug'\n[storage]\ncache_size_mb = 9\n");
        let refused = renew(&both).unwrap_err().to_string();
        assert!(refused.starts_with("[storage] has changes that need a restart"), "{refused}");
        assert!(renew(&both).unwrap().is_none(), "the same file is not judged again");
        assert!(renew("[node]\nlog_level = 'loud'\n").is_err());
    }
}
