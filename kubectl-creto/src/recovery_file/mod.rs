//! The recovery file: all that a restore needs besides the bucket, as JSON that is encrypted with a
//! passphrase in the age format.
//!
//! `kubectl creto recovery-file` writes it, and `restore --recovery-file` reads it. It holds the
//! spec, the objects that the spec refers to, the genesis (the signed document that founds the
//! chain) and the admin key (which signs changes of the validators).
//!
//! Among those objects are the backup key, which encrypts the backups in the bucket, the client
//! list, which names the clients of the ledger's API, and the seed, the Secret from which their
//! tokens are derived. After saving, the plugin puts digests of the file's content into an
//! annotation of the CretoCluster. The operator compares them to report an outdated file.

mod save;

pub use save::{Save, save};

use crate::{
    access::{Scope, limited},
    error::Error,
};
use age::{
    scrypt,
    secrecy::{ExposeSecret, SecretString},
};
use cretoai_control::files::sync_directory;
use cretoai_crds::{
    CretoCluster, CretoClusterSpec,
    client_list::{list_secret, seed_secret},
    ownership::{RESTORE_MANAGER, manifest_manager},
    recovery_file::{ANNOTATION, References, digests, with_next_key},
    safeguards::state_implied_opt_outs,
};
use k8s_openapi::{
    api::core::v1::{ConfigMap, Secret, ServiceAccount},
    apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry,
};
use kube::{
    Resource, ResourceExt,
    api::{Patch, PatchParams},
    core::NamespaceResourceScope,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Debug, Display},
    io::{self, ErrorKind, IsTerminal, Write},
    path::Path,
};

/// The environment variable with the passphrase.
const PASSPHRASE: &str = "CRETO_RECOVERY_PASSPHRASE";
/// The version that is written.
const VERSION: u32 = 2;
/// The version in whose spec an absent field means "off", and not the default.
const VERSION_WITHOUT_DEFAULTS: u32 = 1;
/// The highest scrypt cost that is accepted, as in the `age` command. The library's default would
/// refuse the file of a much faster machine.
const MAX_WORK_FACTOR: u8 = 22;
/// The lowest scrypt cost that is written, which is the default of the `age` command. The library
/// chooses the cost by the speed of the machine.
const MIN_WORK_FACTOR: u8 = 18;
/// A passphrase with fewer characters, or fewer distinct ones, gets a warning.
const ADVISED_LENGTH: usize = 16;
const ADVISED_DISTINCT: usize = 8;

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
    /// Absent in the files of 0.3.
    #[serde(default)]
    pub manifest: Manifest,
}

/// What ties a CretoCluster to the tool that applies its manifest.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Manifest {
    /// Helm and Argo CD recognize their resources by labels and annotations.
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// The tool's field manager, and the fields that its manifest sets.
    pub manager: Option<ManagedFieldsEntry>,
}

impl Manifest {
    pub fn of(cluster: &CretoCluster) -> Self {
        let mut annotations = cluster.annotations().clone();
        // These are requests and notes about the old chain.
        annotations.retain(|key, _| !key.starts_with("cretoai.io/"));
        let manager = manifest_manager(cluster.managed_fields()).cloned();
        Self { labels: cluster.labels().clone(), annotations, manager }
    }
}

/// Returns the error for a recovery file that cannot be saved, read or used.
pub fn failed(reason: impl Display) -> Error {
    Error::Recovery(reason.to_string())
}

/// Reads the passphrase from the environment, or else from the terminal, twice with `confirm`.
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
        "" => Err(failed(format!(
            "the recovery file needs a passphrase; type one, or set {PASSPHRASE}"
        ))),
        text => Ok(text.into()),
    }
}

fn is_weak(passphrase: &str) -> bool {
    passphrase.chars().count() < ADVISED_LENGTH
        || BTreeSet::from_iter(passphrase.chars()).len() < ADVISED_DISTINCT
}

/// Reads the cost from the second line of an age file, which is `-> scrypt SALT COST`.
fn work_factor(encrypted: &[u8]) -> Option<u8> {
    String::from_utf8_lossy(encrypted).lines().nth(1)?.rsplit(' ').next()?.parse().ok()
}

/// Encrypts at the scrypt cost that the library chose for this machine, but within the limits.
///
/// The library shows its choice only in an encrypted file, so a cost outside the limits means
/// encrypting a second time.
fn encrypt(mut recipient: scrypt::Recipient, content: &[u8]) -> Result<Vec<u8>, Error> {
    let encrypted = age::encrypt(&recipient, content).map_err(failed)?;
    let cost = work_factor(&encrypted).ok_or_else(|| failed("age wrote no scrypt cost"))?;
    if (MIN_WORK_FACTOR..=MAX_WORK_FACTOR).contains(&cost) {
        return Ok(encrypted);
    }
    recipient.set_work_factor(cost.clamp(MIN_WORK_FACTOR, MAX_WORK_FACTOR));
    age::encrypt(&recipient, content).map_err(failed)
}

impl RecoveryFile {
    /// Decrypts a file. Also returns its passphrase.
    pub fn read(path: &Path) -> Result<(Self, SecretString), Error> {
        let encrypted = std::fs::read(path).map_err(Error::file(path))?;
        let confirm = false;
        let passphrase = passphrase(confirm)?;
        Ok((Self::decrypt(path, &encrypted, passphrase.clone())?, passphrase))
    }

    /// Reads the objects that `cluster` depends on.
    pub async fn collect(scope: &Scope, cluster: CretoCluster) -> Result<Self, Error> {
        let genesis = format!("{}-genesis", cluster.name_any());
        let file = Self::collect_remains(scope, cluster).await?;
        if file.genesis.is_none() {
            return Err(failed(format!(
                "ConfigMap {genesis} is missing; see `kubectl creto status`"
            )));
        }
        Ok(file)
    }

    /// Reads the objects that `cluster` depends on, even if its genesis is deleted already. A
    /// restore takes the genesis from the bucket.
    pub async fn collect_remains(scope: &Scope, cluster: CretoCluster) -> Result<Self, Error> {
        let name = cluster.name_any();
        let manifest = Manifest::of(&cluster);
        let CretoCluster { spec, status, .. } = cluster;
        let backup = spec.backup.as_ref().ok_or_else(|| Error::NoDestination(name.clone()))?;
        // `status.safeguards` records the protective settings in force. Here it only shows the
        // operator's age: one that writes it also creates the seed and the client list for every
        // cluster.
        let has_safeguards = status.as_ref().is_some_and(|status| status.safeguards.is_some());
        let chain_id = status.and_then(|status| status.chain_id);
        let chain_id = chain_id
            .ok_or_else(|| failed("the cluster has no chain yet; wait until it is Ready"))?;

        // These are the Secrets and ConfigMaps that the spec names or implies, apart from the
        // client list, which is added below.
        let references = References::of(&name, &spec);
        // The history reader, the pod that serves old records from the bucket, may have a
        // ServiceAccount of its own.
        let history = backup.continuous.as_ref().and_then(|continuous| continuous.history.as_ref());
        let reader = history.and_then(|history| history.service_account_name.clone());
        let service_account_names =
            reader.into_iter().chain(backup.destination.service_account_name.clone());
        let secrets = scope.api();
        let admin_key = format!("{name}-admin-key");
        let config_maps = scope.api();
        let genesis = format!("{name}-genesis");

        let mut names = references.secrets;
        names.insert(list_secret(&name));
        // People save a file just before they upgrade the operator. That of 0.9 created these two
        // Secrets only for a gateway that authenticates its callers, so do not require them.
        if !has_safeguards && spec.effective(&name).api.is_none_or(|api| !api.authenticates()) {
            names.remove(&seed_secret(&name));
            names.remove(&list_secret(&name));
        }

        let named: Vec<Secret> = fetch(scope, names).await?;
        Ok(Self {
            version: VERSION,
            namespace: scope.namespace.clone(),
            chain_id,
            // The operator uses a backup key that it has generated only once a recovery file has
            // it. Until then the Secret holds it under another name. It is saved as the key in use,
            // which it is about to become.
            secrets: named.iter().map(with_next_key).collect(),
            config_maps: fetch(scope, references.config_maps).await?,
            service_accounts: fetch(scope, BTreeSet::from_iter(service_account_names)).await?,
            genesis: limited("reading the genesis", config_maps.get_opt(&genesis)).await?,
            admin_key: limited("reading the admin key", secrets.get_opt(&admin_key)).await?,
            name,
            spec,
            manifest,
        })
    }

    /// Returns the annotation by which the operator tells whether this file is current.
    pub fn annotation(&self) -> Result<String, Error> {
        let digests = digests(&self.name, &self.spec, &self.secrets, &self.config_maps);
        Ok(serde_json::to_string(&digests)?)
    }

    /// Encrypts and writes the file.
    ///
    /// With `replace`, an existing file is overwritten. It is first copied if it may have keys that
    /// the new file lacks.
    pub fn write(
        &self,
        path: &Path,
        passphrase: &SecretString,
        replace: bool,
    ) -> Result<(), Error> {
        let recipient = scrypt::Recipient::new(passphrase.clone());
        let encrypted = encrypt(recipient, &serde_json::to_vec(self)?)?;
        if replace {
            keep_old(path, self, passphrase.clone())?;
        }
        write(path, &encrypted, replace).map_err(Error::file(path))
    }

    fn decrypt(path: &Path, encrypted: &[u8], passphrase: SecretString) -> Result<Self, Error> {
        let mut identity = scrypt::Identity::new(passphrase);
        identity.set_max_work_factor(MAX_WORK_FACTOR);
        let json = age::decrypt(&identity, encrypted).map_err(|error| {
            failed(format!("{}: {error}; check the file and the passphrase", path.display()))
        })?;
        match serde_json::from_slice::<Self>(&json) {
            Ok(file) if file.version == VERSION => Ok(file),
            Ok(mut file) if file.version == VERSION_WITHOUT_DEFAULTS => {
                // Write "off" into the absent fields, which would otherwise get today's defaults.
                state_implied_opt_outs(&mut file.spec);
                Ok(file)
            }
            _ => Err(failed(
                "this plugin cannot read the recovery file; use the release that saved it",
            )),
        }
    }

    /// Names what would be lost if this file took the place of `old`.
    fn lacks(&self, old: &Self) -> Vec<String> {
        let mut lost = Vec::new();
        if old.chain_id != self.chain_id {
            lost.push(format!("chain {}", old.chain_id));
        }
        if old.genesis.is_some() && self.genesis.is_none() {
            lost.push("genesis".to_owned());
        }
        let destination = |file: &Self| file.spec.backup.clone().map(|backup| backup.destination);
        if destination(old) != destination(self) {
            lost.push("backup destination".to_owned());
        }
        for secret in old.secrets.iter().chain(&old.admin_key) {
            let name = secret.name_any();
            let mut own = self.secrets.iter().chain(&self.admin_key);
            if !own.any(|new| new.name_any() == name && new.data == secret.data) {
                lost.push(format!("Secret {name}"));
            }
        }
        lost
    }
}

/// Reads the named objects. It fails if one is missing.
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

/// Writes a file atomically and durably. Only its owner can read it.
fn write(path: &Path, content: &[u8], replace: bool) -> io::Result<()> {
    let directory = path.with_file_name(".");
    let mut file = tempfile::NamedTempFile::new_in(&directory)?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    if replace { file.persist(path) } else { file.persist_noclobber(path) }?;
    // Some file systems cannot sync a directory, and a write-only directory cannot be opened for
    // that. The file is written all the same.
    sync_directory(&directory).or_else(|error| match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

/// Copies the file at `path` to a free name beside it, unless `new` is known to have all its keys.
fn keep_old(path: &Path, new: &RecoveryFile, passphrase: SecretString) -> Result<(), Error> {
    let encrypted = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        content => content.map_err(Error::file(path))?,
    };
    let reason =
        match RecoveryFile::decrypt(path, &encrypted, passphrase).map(|old| new.lacks(&old)) {
            Ok(lost) if lost.is_empty() => return Ok(()),
            Ok(lost) => format!("the new one lacks its {}", lost.join(", ")),
            Err(_) => "it cannot be read with this passphrase".to_owned(),
        };

    let mut names = (1..=u32::MAX).map(|number| path.with_added_extension(number.to_string()));
    let kept = names.find(|name| name.symlink_metadata().is_err());
    let kept = kept.ok_or_else(|| failed("no name is free for the old recovery file"))?;
    let replace = false;
    write(&kept, &encrypted, replace).map_err(Error::file(&kept))?;
    eprintln!(
        "warning: the old file is kept as {}, because {reason}; earlier backups may need it",
        kept.display()
    );
    Ok(())
}

/// Asks for the passphrase of a new file, and warns of a weak one.
pub fn new_passphrase() -> Result<SecretString, Error> {
    let confirm = true;
    let passphrase = passphrase(confirm)?;
    if is_weak(passphrase.expose_secret()) {
        eprintln!(
            "warning: the passphrase is weak, and whoever gets the file can guess it offline; use \
             at least {ADVISED_LENGTH} random characters, or six random words"
        );
    }
    Ok(passphrase)
}

impl RecoveryFile {
    /// Writes the file, and only then records what it holds on the CretoCluster with this `uid`.
    /// That order matters, because the annotation lets the operator use a generated backup key.
    pub async fn store(
        &self,
        scope: &Scope,
        uid: Option<String>,
        (path, passphrase): (&Path, &SecretString),
        replace: bool,
    ) -> Result<(), Error> {
        self.write(path, passphrase, replace)?;

        let metadata = json!({ "uid": uid, "annotations": { ANNOTATION: self.annotation()? } });
        let api = scope.api::<CretoCluster>();
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let parameters =
            PatchParams { field_manager: Some(RESTORE_MANAGER.into()), ..PatchParams::default() };
        limited("annotating the CretoCluster", api.patch(&self.name, &parameters, &patch)).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn cheap_recipient() -> scrypt::Recipient {
        let mut recipient = scrypt::Recipient::new("right".into());
        recipient.set_work_factor(2);
        recipient
    }

    #[test]
    fn slow_machine_encrypts_at_the_minimum_cost() {
        assert_eq!(work_factor(&encrypt(cheap_recipient(), b"{}").unwrap()), Some(18));
    }

    #[test]
    fn short_or_repetitive_passphrase_is_weak() {
        assert!(is_weak("Tr0ub4dor&3") && is_weak(&"abc".repeat(10)));
        assert!(!is_weak("lantern oxide meadow crisp violin harbour"));
    }

    #[test]
    fn old_file_is_kept_unless_the_new_one_has_all_its_keys() {
        let secret = |name| json!({ "metadata": { "name": name }, "data": { "key": "b2xk" } });
        let old = json!({
            "version": VERSION, "namespace": "team", "name": "prod", "chainId": "old",
            "spec": { "replicas": 4, "backup": { "destination": { "s3": { "bucket": "old" } } } },
            "secrets": [secret("backup-key")], "adminKey": secret("admin"),
            "configMaps": [], "serviceAccounts": [], "genesis": { "metadata": {} },
        });
        let encrypted = age::encrypt(&cheap_recipient(), old.to_string().as_bytes()).unwrap();
        for (pointer, value, passphrase, is_kept) in [
            ("/spec/replicas", json!(7), "right", false),
            ("/spec/replicas", json!(7), "other", true),
            ("/spec/backup/destination/s3/bucket", json!("new"), "right", true),
            ("/chainId", json!("new"), "right", true),
            ("/secrets/0/data/key", json!("bmV3"), "right", true),
            ("/secrets", json!([]), "right", true),
            ("/genesis", json!(null), "right", true),
            ("/adminKey", json!(null), "right", true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("prod.age");
            let mut new = old.clone();
            *new.pointer_mut(pointer).unwrap() = value;
            std::fs::write(&path, &encrypted).unwrap();
            keep_old(&path, &serde_json::from_value(new).unwrap(), passphrase.into()).unwrap();
            let kept = std::fs::read(directory.path().join("prod.age.1")).ok();
            assert_eq!(kept.as_ref(), is_kept.then_some(&encrypted), "{pointer}");
        }
    }
}
