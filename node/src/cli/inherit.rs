//! What a new node takes over from the existing nodes of its ledger: their gateway and settings.
//!
//! A node without the file `gateway` serves every caller, so a new one would open a closed ledger.
//! The running nodes know their gateway best, because the file is often written only on their
//! hosts.
//!
//! A setting is taken over if all nodes have the same value. Otherwise the new node has the
//! default: if one node keeps all records and the others prune, their limit must not spread to it.
//! The default of `storage.require_archived` only prevents deletions, so it needs no warning.

use super::chain::{CONFIG_FILE, ChainArguments};
use crate::http::door::Door;
use anyhow::{Context, Result};
use cretoai_control::client::ControlClient;
use cretoai_types::Hash;
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};
use toml::{Table, Value};

/// Values of `node.toml`, by section and key.
pub(super) type Settings = BTreeMap<(String, String), Value>;

/// The settings that belong to one node, its host or the validators of its time.
const NOT_SHARED: [(&str, &str); 13] = [
    ("consensus", "quorum_threshold"),
    ("consensus", "trusted_checkpoint"),
    ("crypto", "key_path"),
    ("metrics", "port"),
    ("network", "bootstrap_peers"),
    ("network", "control_key"),
    ("network", "dht_port"),
    ("network", "listen_addr"),
    ("network", "nat"),
    ("network", "quic_port"),
    ("node", "data_dir"),
    ("node", "id"),
    ("storage", "path"),
];
const REQUIRE_ARCHIVED: (&str, &str) = ("storage", "require_archived");

/// What the existing nodes pass on.
#[derive(Clone, Debug, Default)]
pub(super) struct Inherited {
    /// The fingerprint of the only caller that they serve.
    pub(super) gateway: Option<Hash>,
    pub(super) settings: Settings,
    /// The settings that they have, and that a new node does not get.
    pub(super) left_out: BTreeSet<(String, String)>,
}

impl Inherited {
    /// Reads the directory of a chain, and asks those of its nodes that run.
    pub(super) async fn read(chain: &ChainArguments) -> Result<Self> {
        let (mut all, mut gateways) = (Vec::new(), Vec::new());
        for directory in chain.node_directories()? {
            all.push(shared_settings(&directory.join(CONFIG_FILE))?);
            gateways.extend(Door::open(&directory)?.gateway());
        }
        // The gateway's own files may be in a subdirectory of that name.
        let is_saved = chain.directory.join("gateway").is_file();
        let saved = if is_saved { Door::open(&chain.directory)?.gateway() } else { None };
        let gateway = most_common(reported_gateways(chain).await?).flatten();
        let gateway = gateway.or(saved).or_else(|| most_common(gateways));
        Ok(Self { gateway, ..Self::of_settings(&all) })
    }

    fn of_settings(all: &[Settings]) -> Self {
        let mut inherited = Self::default();
        for (name, value) in all.iter().flatten() {
            if all.iter().all(|other| other.get(name) == Some(value)) {
                inherited.settings.insert(name.clone(), value.clone());
            } else if !is_named(name, REQUIRE_ARCHIVED) {
                inherited.left_out.insert(name.clone());
            }
        }
        inherited
    }

    /// Leaves out the settings of a section.
    pub(super) fn leave_out(&mut self, section: &str) {
        let removed = self.settings.extract_if(.., |(own, _), _| own == section);
        self.left_out.extend(removed.map(|(name, _)| name));
    }

    /// Returns the text of a `node.toml` with these settings in it.
    pub(super) fn applied_to(&self, text: String) -> Result<String> {
        let original: Table = text.parse()?;
        let mut merged = original.clone();
        for ((section, key), value) in &self.settings {
            let section = merged.entry(section).or_insert_with(|| Table::new().into());
            section
                .as_table_mut()
                .context("a section is no table")?
                .insert(key.clone(), value.clone());
        }
        if merged == original {
            return Ok(text);
        }
        Ok(format!(
            "# Made by `cretoai-node`, with the settings that the ledger's other nodes share. A \
             key that is\n# not here has its default.\n{}",
            toml::to_string_pretty(&merged)?
        ))
    }

    /// Writes the file `gateway` into the directory of a new node, if there is a gateway.
    pub(super) fn close(&self, directory: &Path) -> Result<()> {
        let writing = || format!("writing the file gateway in {}", directory.display());
        Door::open(directory)?.admit(self.gateway).with_context(writing)
    }

    /// Tells whom a new node serves, and which settings it has taken over from `source`.
    pub(super) fn describe(&self, source: &Path) -> String {
        let mut text = match self.gateway {
            Some(gateway) => format!("A new node serves only the gateway {gateway}.\n"),
            None => OPEN_WARNING.to_owned(),
        };
        let files = source.join("*").join(CONFIG_FILE);
        if !self.settings.is_empty() {
            text += &format!(
                "It has these settings from {}, but none that was changed only on a host: {}.\n",
                files.display(),
                names(self.settings.keys())
            );
        }
        if !self.left_out.is_empty() {
            text += &format!(
                "Warning: these settings differ among the nodes, or do not fit the new host, so it \
                 has their defaults: {}.\n",
                names(&self.left_out)
            );
        }
        text
    }
}

/// Says that a new node has no gateway, and how to give it one.
const OPEN_WARNING: &str = "Warning: no gateway is known, so a new node is open: anyone \
    who reaches its port 8080 can read and write. To close it, write the fingerprint that your \
    gateway logs to the file `gateway` in the node's directory before you start it. Otherwise it \
    needs --anonymous, unless it listens at a loopback address.\n";

fn is_named((section, key): &(String, String), name: (&str, &str)) -> bool {
    (section.as_str(), key.as_str()) == name
}

fn names<'a>(names: impl IntoIterator<Item = &'a (String, String)>) -> String {
    Vec::from_iter(names.into_iter().map(|(section, key)| format!("{section}.{key}"))).join(", ")
}

/// Returns the value that occurs most often. Of equally common ones it returns the greatest, so a
/// gateway wins over `None`.
pub(super) fn most_common<T: Ord>(values: impl IntoIterator<Item = T>) -> Option<T> {
    let mut counts = BTreeMap::<T, usize>::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(value, _)| value)
}

fn shared_settings(file: &Path) -> Result<Settings> {
    let reading = || format!("reading {}", file.display());
    let table: Table =
        fs::read_to_string(file).with_context(reading)?.parse().with_context(reading)?;
    let mut settings = Settings::new();
    for (section, keys) in &table {
        let keys = keys.as_table().into_iter().flatten();
        settings.extend(keys.map(|(key, value)| ((section.clone(), key.clone()), value.clone())));
    }
    settings.retain(|name, _| !NOT_SHARED.iter().any(|own| is_named(name, *own)));
    Ok(settings)
}

/// Returns the gateway of each node of the chain that responds.
async fn reported_gateways(chain: &ChainArguments) -> Result<Vec<Option<Hash>>> {
    let genesis = chain.genesis()?.genesis;
    let hosts = chain.hosts(genesis.members.iter().map(|member| member.name.as_str()))?;
    // After a disaster, the directory may be a copy without its keys.
    let Ok(key) = chain.control_key() else { return Ok(Vec::new()) };
    let (client, chain_id) = (ControlClient::new(&key)?, genesis.chain_id().to_string());
    // The host of a lost node may no longer resolve.
    let resolved = join_all(hosts.iter().map(tokio::net::lookup_host)).await;
    let requests = resolved.into_iter().flatten().flatten().map(|address| client.identify(address));
    let statuses = join_all(requests).await.into_iter().flatten().map(|(_, status)| status);
    let own = statuses.filter(|status| status.chain_id.as_ref() == Some(&chain_id));
    Ok(own.map(|status| status.gateway.and_then(|text| text.parse().ok())).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn opt_out_of_only_some_nodes_is_not_taken_over() {
        let directory = tempfile::tempdir().unwrap();
        let all = [
            "retention_hours = 5\nrequire_archived = false\nreserve_mb = 9\npath = '/a'",
            "retention_hours = 5\nrequire_archived = false\nreserve_mb = 9\npath = '/a'",
            "reserve_mb = 9\npath = '/a'",
        ]
        .map(|keys| {
            let file = directory.path().join(CONFIG_FILE);
            fs::write(&file, format!("[storage]\n{keys}")).unwrap();
            shared_settings(&file).unwrap()
        });
        let inherited = Inherited::of_settings(&all);
        let merged: Table = inherited.applied_to(String::new()).unwrap().parse().unwrap();
        assert_eq!(merged, "[storage]\nreserve_mb = 9".parse().unwrap());
        assert_eq!(names(&inherited.left_out), "storage.retention_hours");
    }

    #[test]
    fn gateway_wins_a_tie_but_not_against_a_majority() {
        let gateway = Some(Hash([7; 32]));
        assert_eq!(most_common([gateway, None]), Some(gateway));
        assert_eq!(most_common([gateway, None, None]), Some(None));
    }
}
