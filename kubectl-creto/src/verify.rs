//! `kubectl creto verify`: checks the file of a backup by its own signatures.
//!
//! A chain is the log of a ledger's records. Its validators are the nodes that sign them, a quorum
//! is the number of signatures that a decision needs, and a payload is one event of a client. The
//! chain id is the hash of the genesis, so either of them identifies the first validators.
//!
//! Invariant: all trust comes from the genesis (the signed document that founds a chain) or the
//! chain id that the caller names. No server is contacted unless `--cluster` is given.

use crate::{
    access::{Access, Scope, limited},
    error::Error,
};
use cretoai_bucket::commands::file;
use cretoai_types::{EpochPin, Hash};
use cretoai_verify::{read_genesis, verify_genesis};
use k8s_openapi::api::core::v1::ConfigMap;
use std::path::PathBuf;

/// The file to verify, and the chain that it must be of.
#[derive(clap::Args, Clone, Debug)]
pub struct Verify {
    /// The file of a backup (.tar.zst, .tar.gz) that cretoai-backup exported.
    pub file: PathBuf,
    /// The chain's genesis, or the YAML or JSON of its ConfigMap.
    #[arg(long, value_name = "FILE")]
    pub genesis: Option<PathBuf>,
    /// The id of that chain.
    #[arg(long, value_name = "ID", conflicts_with = "genesis")]
    pub chain_id: Option<Hash>,
    /// The CretoCluster whose genesis is taken. This trusts the API server.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["genesis", "chain_id"])]
    pub cluster: Option<String>,
    /// A trusted epoch and the hash of its validators. Any history with other validators in that
    /// epoch is refused.
    #[arg(long, value_name = "EPOCH:HASH")]
    pub pin: Option<EpochPin>,
}

/// Verifies the backup against the chain that the caller names, and returns what it proves.
pub async fn verify(access: &Access, args: &Verify) -> Result<String, Error> {
    let path = &args.file;
    let unproven = |reason: String| Error::Unproven { path: path.clone(), why: reason };
    let name = path.to_string_lossy();
    if ![".tar.zst", ".tar.gz", ".tgz"].iter().any(|end| name.ends_with(end)) {
        return Err(Error::NotABackup(path.clone()));
    }

    let chain_id = match (&args.genesis, &args.cluster) {
        (Some(file), _) => read_genesis(file)?.chain_id(),
        (None, Some(cluster)) => {
            let scope = access.connect().await?;
            let signed = verify_genesis(&of_cluster(&scope, cluster).await?);
            signed.map_err(|error| error.of(cluster))?.genesis.chain_id()
        }
        (None, None) => {
            args.chain_id.ok_or(Error::NoChain("--chain-id, --genesis or --cluster"))?
        }
    };

    // An epoch is a period with one set of validators, and `--pin` fixes that set for one epoch.
    let verified = file::verify_pinned(path, chain_id, args.pin)
        .map_err(|error| unproven(error.to_string()))?;
    Ok(format!(
        "backup {}: all {} payloads up to sequence {} of chain {}\na quorum of the chain's \
         validators signed where it ends\n",
        verified.id, verified.payloads, verified.sequence, verified.chain_id
    ))
}

/// Reads the genesis of a running chain from its CretoCluster's ConfigMap.
pub async fn of_cluster(scope: &Scope, cluster: &str) -> Result<Vec<u8>, Error> {
    let name = format!("{cluster}-genesis");
    let api = scope.api::<ConfigMap>();
    let map = limited(&format!("reading ConfigMap {name}"), api.get(&name)).await?;
    let genesis = map.binary_data.and_then(|mut data| data.remove("genesis"));
    genesis.map(|genesis| genesis.0).ok_or_else(|| Error::Unproven {
        path: name.into(),
        why: "it has no key `genesis`; name the genesis with --genesis".into(),
    })
}
