//! `kubectl creto recovery-file`: all that a restore needs besides the bucket, as JSON that is
//! encrypted with a passphrase in the age format.

use crate::{
    access::{Scope, limited},
    error::Error,
};
use age::{scrypt, secrecy::SecretString};
use cretoai_crds::{
    CretoCluster, CretoClusterSpec,
    client_list::list_secret,
    recovery_file::{ANNOTATION, References, digests},
};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use kube::{
    Resource,
    api::{Patch, PatchParams},
    core::NamespaceResourceScope,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;
use std::{
    fmt::{Debug, Display},
    io::{IsTerminal, Write},
    path::{Path, PathBuf},
};

const PASSPHRASE: &str = "CRETO_RECOVERY_PASSPHRASE";
const VERSION: u32 = 1;
/// The highest scrypt cost that is accepted, as in the `age` command. The library's default would
/// refuse the file of a much faster machine.
const MAX_WORK_FACTOR: u8 = 22;

/// Which cluster, and where to.
#[derive(clap::Args, Clone, Debug)]
pub struct Save {
    /// The CretoCluster.
    pub name: String,
    /// The file, by default NAME.recovery.age. The passphrase comes from
    /// CRETO_RECOVERY_PASSPHRASE, or from the terminal.
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long)]
    pub force: bool,
}

/// The content of a recovery file.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryFile {
    version: u32,
    pub namespace: String,
    pub name: String,
    pub chain_id: String,
    pub spec: CretoClusterSpec,
    pub secrets: Vec<Secret>,
    pub config_maps: Vec<ConfigMap>,
    pub service_accounts: Vec<ServiceAccount>,
    /// Verifies old receipts. A restored chain gets a new genesis and admin key.
    genesis: Option<ConfigMap>,
    admin_key: Option<Secret>,
}

pub fn failed(why: impl Display) -> Error {
    Error::Recovery(why.to_string())
}

fn passphrase(confirm: bool) -> Result<SecretString, Error> {
    let text = match std::env::var(PASSPHRASE) {
        Ok(text) => text,
        Err(_) if std::io::stdin().is_terminal() => {
            let text = rpassword::prompt_password("Passphrase: ")?;
            if confirm && rpassword::prompt_password("Again: ")? != text {
                return Err(failed("the passphrases differ"));
            }
            text
        }
        Err(_) => String::new(),
    };
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(failed(format!("it needs a passphrase; type one, or set {PASSPHRASE}"))),
        text => Ok(text.into()),
    }
}

impl RecoveryFile {
    /// Decrypts a file.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let encrypted = std::fs::read(path).map_err(Error::file(path))?;
        let mut identity = scrypt::Identity::new(passphrase(false)?);
        identity.set_max_work_factor(MAX_WORK_FACTOR);
        let json = age::decrypt(&identity, &encrypted).map_err(|error| {
            failed(format!("{}: {error}; check the file and the passphrase", path.display()))
        })?;
        let file = serde_json::from_slice::<Self>(&json).ok().filter(|it| it.version == VERSION);
        file.ok_or_else(|| failed("this plugin cannot read it; use the release that saved it"))
    }
}

async fn fetch<K>(scope: &Scope, names: impl IntoIterator<Item = String>) -> Result<Vec<K>, Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let mut objects = Vec::new();
    for name in names {
        objects.push(
            limited(&format!("reading {} {name}", K::kind(&())), scope.api().get(&name)).await?,
        );
    }
    Ok(objects)
}

fn write(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    let mut file = tempfile::NamedTempFile::new_in(directory.unwrap_or(Path::new(".")))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(path)?.sync_all()
}

/// Writes the file, and only then records on the cluster what it holds.
pub async fn save(scope: &Scope, wanted: &Save) -> Result<String, Error> {
    let name = &wanted.name;
    let path = wanted.file.clone().unwrap_or_else(|| format!("{name}.recovery.age").into());
    if path.exists() && !wanted.force {
        return Err(failed(format!("{} exists; pass --force or another --file", path.display())));
    }
    let CretoCluster { metadata, spec, status } = scope.cluster(name).await?;
    let backup = spec.backup.as_ref().ok_or_else(|| Error::NoDestination(name.clone()))?;
    let chain_id = status.and_then(|status| status.chain_id);
    let chain_id =
        chain_id.ok_or_else(|| failed("the cluster has no chain yet; wait until it is Ready"))?;
    let references = References::of(name, &spec);
    let mut secrets = fetch(scope, references.secrets).await?;
    let config_maps = fetch(scope, references.config_maps).await?;
    let saved = serde_json::to_string(&digests(&spec, &secrets, &config_maps))?;
    let list = spec.api.iter().any(|api| api.authenticates()).then(|| list_secret(name));
    secrets.extend(fetch(scope, list).await?);
    let reader =
        backup.continuous.iter().filter_map(|it| it.history.as_ref()?.service_account_name.clone());
    let accounts = std::collections::BTreeSet::from_iter(
        reader.chain(backup.destination.service_account_name.clone()),
    );
    let file = RecoveryFile {
        version: VERSION,
        namespace: scope.namespace.clone(),
        name: name.clone(),
        chain_id,
        secrets,
        config_maps,
        service_accounts: fetch(scope, accounts).await?,
        genesis: fetch(scope, [format!("{name}-genesis")]).await?.pop(),
        admin_key: limited(
            "reading the admin key",
            scope.api().get_opt(&format!("{name}-admin-key")),
        )
        .await?,
        spec,
    };
    let recipient = scrypt::Recipient::new(passphrase(true)?);
    let encrypted = age::encrypt(&recipient, &serde_json::to_vec(&file)?).map_err(failed)?;
    write(&path, &encrypted).map_err(Error::file(&path))?;
    let metadata = json!({ "uid": metadata.uid, "annotations": { ANNOTATION: saved } });
    let (api, patch) = (scope.api::<CretoCluster>(), Patch::Merge(json!({ "metadata": metadata })));
    limited("annotating the CretoCluster", api.patch(name, &PatchParams::default(), &patch))
        .await?;
    Ok(format!(
        "saved {0}; keep it and its passphrase away from the cluster and the bucket\n\
         after a disaster: kubectl creto restore --recovery-file {0}\n",
        path.display()
    ))
}
