//! `cretoai-backup create`.

use super::{
    encryption::Encryption,
    survivors::{ChainDirectory, Survivor},
};
use crate::{Place, client_list, key};
use anyhow::{Context, Result, ensure};
use clap::{Args, builder::ArgPredicate};
use cretoai_backup::jobs;
use cretoai_bucket::{
    commands::create::{Created, Subject},
    format::manifest::owner,
    repository::Repository,
};
use cretoai_control::{archive::ArchiveClient, client::ControlClient};
use cretoai_types::Hash;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    net::{SocketAddr, ToSocketAddrs},
    path::PathBuf,
};

/// The value of --chain-id if --dir takes its place. It is [`Hash::ZERO`], which no chain has.
const NO_CHAIN_ID: &str = "0000000000000000000000000000000000000000000000000000000000000000";

fn optional_with_directory(flag: clap::Arg) -> clap::Arg {
    let flag = flag.required(false).required_unless_present("directory");
    flag.default_value_if("directory", ArgPredicate::IsPresent, NO_CHAIN_ID)
}

#[derive(Args)]
#[command(mut_arg("chain_id", optional_with_directory))]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    encryption: Encryption,
    /// The directory that `cretoai-node init` made. It names the chain, the control key and the
    /// nodes. Of those that respond, as many are read as it takes to get all their records.
    #[arg(long = "dir", value_name = "DIR")]
    #[arg(conflicts_with_all = ["node", "node_key", "reader", "node_name"])]
    directory: Option<PathBuf>,
    /// The node's port 9000.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    #[arg(required_unless_present = "directory")]
    node: Option<SocketAddr>,
    /// The fingerprint of the node's key.
    #[arg(long, value_name = "FINGERPRINT", required_unless_present = "directory")]
    node_key: Option<Hash>,
    /// The file with the key for which the node's archive is open.
    #[arg(long, value_name = "FILE", required_unless_present = "directory")]
    reader: Option<PathBuf>,
    /// Open the archive first. Only the control key may, so the reader is that key.
    #[arg(long)]
    open: bool,
    /// When the archive was opened. Without it, now.
    #[arg(long, env = "CRETO_ARCHIVE_OPENED", value_name = "TIME")]
    opened_at: Option<Timestamp>,
    /// The name of the cluster, whose backups are counted together. With --dir, the default is the
    /// name that all backups of the chain have.
    #[arg(long, default_value = "")]
    cluster: String,
    /// The node name to record in the manifest.
    #[arg(long, default_value = "")]
    node_name: String,
    /// The nodes prune only archived records. A first backup that starts late then reports the
    /// earlier records as missing, because another destination must have them.
    #[arg(long, env = "CRETO_BACKUP_REQUIRE_ARCHIVED")]
    require_archived: bool,
}

/// Resolves a node's host name to its first address.
fn address(text: &str) -> Result<SocketAddr, String> {
    let first = text.to_socket_addrs().map_err(|error| error.to_string())?.next();
    first.ok_or_else(|| "the host has no address".to_owned())
}

pub async fn run(mut arguments: Arguments) -> Result<Value> {
    let chain = arguments.directory.as_deref().map(ChainDirectory::open).transpose()?;
    if let Some(ChainDirectory { chain_id, .. }) = chain {
        let given = std::mem::replace(&mut arguments.place.chain_id, chain_id);
        ensure!(
            given == Hash::ZERO || given == chain_id,
            "--dir has chain {chain_id}, but --chain-id or CRETO_CHAIN_ID is {given}"
        );
    }
    let repository = arguments.place.open()?;
    arguments.encryption.check(&repository).await?;
    let mut result = match &chain {
        Some(chain) => from_survivors(&arguments, &repository, chain).await?,
        None => json!(from_named_node(&arguments, &repository).await?),
    };
    if let Some(list) = client_list()? {
        repository.documents().write_client_list(&list).await?;
    }
    // Tells the operator which variables this image understands.
    result["version"] = json!(env!("CARGO_PKG_VERSION"));
    result["key"] = json!(repository.keys().current_id());
    result["bytesRead"] = json!(repository.dir().bytes_read());
    Ok(result)
}

impl Arguments {
    fn subject(&self, repository: &Repository) -> Subject {
        Subject {
            chain_id: self.place.chain_id,
            cluster: self.cluster.clone(),
            node: self.node_name.clone(),
            opened_at: self.opened_at.unwrap_or_else(|| repository.now()),
        }
    }

    /// Makes a backup of a node whose archive is open, and closes that.
    async fn back_up(
        &self,
        node: &ArchiveClient,
        repository: &Repository,
        subject: Subject,
    ) -> Result<Created> {
        let created = jobs::create(node, repository, subject, self.require_archived).await;
        if let Err(error) = node.close().await {
            tracing::warn!(%error, "the node's archive stays open for ten minutes");
        }
        Ok(created?)
    }
}

async fn from_named_node(arguments: &Arguments, repository: &Repository) -> Result<Created> {
    let required = "--node, --node-key and --reader are required without --dir";
    let (address, node_key) = arguments.node.zip(arguments.node_key).context(required)?;
    let key = key(arguments.reader.as_deref().context(required)?)?;
    let node = ArchiveClient::new(key.clone(), address, node_key);
    super::network::await_policies(&node).await;
    let (subject, mut executed) = (arguments.subject(repository), 0);
    if arguments.open {
        executed = ControlClient::new(&key)?.identify(address).await?.1.sequence;
        node.open(key.public_key().fingerprint()).await?;
    }
    let created = arguments.back_up(&node, repository, subject).await?;
    Ok(created.naming_records_up_to(executed, repository).await?)
}

/// Returns the last record that a backup proves, in itself or in its tail.
fn proved_end(created: &Created) -> u64 {
    created.tail.map_or(created.sequence, |tail| tail.last)
}

/// Whether a node may have records that none of these backups has.
fn may_add_records(survivor: &Survivor, backups: &[Created]) -> bool {
    let lacks_older = |created: &Created| {
        survivor.first < created.first && created.first > created.expired.unwrap_or(0) + 1
    };
    backups.iter().all(|created| proved_end(created) < survivor.sequence)
        || backups.iter().all(lacks_older)
}

/// Returns the name of the cluster, if all backups of the chain have the same.
async fn only_cluster(repository: &Repository) -> Result<String> {
    let backups = repository.backups().list().await?;
    let summaries = backups.iter().flat_map(|backup| &backup.manifest);
    let names = BTreeSet::from_iter(summaries.map(|summary| owner(&summary.cluster)));
    Ok(names.first().filter(|_| names.len() == 1).copied().unwrap_or_default().to_owned())
}

/// Backs up the node that reports the most records, and then each one that may have others. A
/// node may claim more than it proves, or fail, so its report never stands for the rest.
async fn from_survivors(
    arguments: &Arguments,
    repository: &Repository,
    chain: &ChainDirectory,
) -> Result<Value> {
    let (survivors, unreachable) = chain.find_survivors().await?;
    let cluster = match arguments.cluster.as_str() {
        "" => only_cluster(repository).await?,
        given => given.to_owned(),
    };
    let (mut backups, mut nodes, mut failure) = (Vec::new(), Vec::new(), None);
    for survivor in &survivors {
        let Survivor { name, address, sequence, .. } = survivor;
        let mut report = json!({ "name": name, "address": address, "sequence": sequence });
        if may_add_records(survivor, &backups) {
            let node = ArchiveClient::new(chain.control.clone(), *address, survivor.key);
            let (cluster, node_name) = (cluster.clone(), name.clone());
            let subject = Subject { cluster, node: node_name, ..arguments.subject(repository) };
            let created = async {
                node.open(chain.control.public_key().fingerprint()).await?;
                arguments.back_up(&node, repository, subject).await
            };
            match Box::pin(created).await {
                Ok(created) => {
                    report["backup"] = json!(created.id);
                    backups.push(created);
                }
                Err(error) => {
                    tracing::warn!(node = name, "the backup of this node has failed: {error:#}");
                    report["error"] = json!(format!("{error:#}"));
                    failure = Some(error.context(format!("backing up {name}")));
                }
            }
        }
        nodes.push(report);
    }
    let executed = survivors.iter().map(|survivor| survivor.sequence).max().unwrap_or(0);
    let longest = backups.into_iter().max_by_key(|created| (proved_end(created), created.sequence));
    let mut created = match (longest, failure) {
        (Some(created), None) => created,
        (Some(created), Some(_)) if proved_end(&created) >= executed => created,
        (_, failure) => {
            let failure = failure.context("no node was backed up")?;
            return Err(failure.context(format!(
                "the bucket may lack records up to {executed}, which a node reports; repeat this, \
                 or stop that node to go on without it"
            )));
        }
    };
    created = created.naming_records_up_to(executed, repository).await?;
    if !unreachable.is_empty() {
        let warning = format!(
            "no node of this chain responds at {}; a lost validator may hold acknowledged events \
             that this backup lacks, so keep its disk",
            unreachable.join(", ")
        );
        tracing::warn!("{warning}");
        created.warnings.push(warning);
    }
    let mut result = json!(created);
    result["chainId"] = json!(chain.chain_id.to_string());
    (result["survivors"], result["unreachable"]) = (json!(nodes), json!(unreachable));
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_bucket::format::tail::TailRecords;

    fn backup(first: u64, sequence: u64, tail: Option<(u64, u64)>) -> Created {
        Created {
            id: String::new(),
            first,
            expired: None,
            sequence,
            chain_hash: String::new(),
            payloads: 0,
            size: 0,
            new_data: 0,
            restore_size: 0,
            signed_by: None,
            tail: tail.map(|(last, executed)| TailRecords { first: sequence + 1, last, executed }),
            warnings: Vec::new(),
        }
    }

    #[test]
    fn further_survivor_is_read_only_for_records_that_no_backup_proves() {
        let address = ([127, 0, 0, 1], 9000).into();
        let survivor =
            Survivor { name: String::new(), address, key: Hash::ZERO, first: 1, sequence: 70 };
        assert!(may_add_records(&survivor, &[]));
        for (created, is_needed) in [
            (backup(1, 70, None), false),
            (backup(1, 64, Some((70, 70))), false),
            (backup(1, 64, Some((69, 99))), true),
            (backup(65, 80, None), true),
            (Created { expired: Some(64), ..backup(65, 80, None) }, false),
        ] {
            let backups = [created];
            assert_eq!(may_add_records(&survivor, &backups), is_needed, "{backups:?}");
        }
    }
}
