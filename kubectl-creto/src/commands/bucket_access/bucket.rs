//! Reads a destination's bucket from this machine, so that a restore is checked before anything is
//! created. The restore itself runs in the cluster and verifies everything again.
//!
//! A destination is the part of a spec that names a bucket and the Secrets for it. The bucket has
//! one directory for each chain, which is opened as a `Repository`. A ledger has several chains
//! once it has been restored, because each restore starts a new one. The backup key encrypts the
//! objects. An increment is a batch of records that was uploaded between backups.

use cretoai_bucket::{
    BackupError,
    backend::{
        bucket::Bucket,
        environment::{Environment, INSTANCE_METADATA},
    },
    commands::rollback::Family,
    format::{
        increment::continued_to,
        key::{OLD_KEYS, VARIABLE as KEY},
    },
    repository::Repository,
};
use cretoai_crds::Destination;
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;
use std::{collections::BTreeMap, fmt::Write, time::Duration};
use tempfile::NamedTempFile;

/// The retry period and response timeout. It is short, because the endpoint may be reachable only
/// inside the cluster, and a failed attempt then leads to the proxy pod.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The prefixes of the environment variables from which the object stores take credentials, such as
/// the path of a login's file.
const IDENTITY_VARIABLES: [&str; 5] =
    ["AWS_", "AZURE_", "GOOGLE_", "IDENTITY_ENDPOINT", INSTANCE_METADATA];

/// The local end of the port-forward to a proxy pod, through which a bucket is read.
#[derive(Clone)]
pub struct Route {
    /// An S3 endpoint that reads with the destination's identity.
    pub url: String,
    /// The token that the proxy requires.
    pub token: String,
}

/// Returns the destination's credentials and encryption keys from this process's environment.
pub fn local_credentials(destination: &Destination) -> BTreeMap<String, String> {
    let names = destination.credential_keys().iter().map(|(name, _)| *name).chain([KEY, OLD_KEYS]);
    let set = names.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?)));
    set.filter(|(_, value)| !value.trim().is_empty()).collect()
}

/// A bucket, with the credentials and keys to read it.
pub struct Reader {
    bucket: Bucket,
    variables: BTreeMap<String, String>,
    /// The file that `bucket.ca` names. It is held here because dropping it deletes it.
    _ca: Option<NamedTempFile>,
}

impl Reader {
    /// Creates a reader with the credentials from the destination's Secrets among `saved`, or else
    /// from this process. Any of the Secrets may add to the key ring, which has the earlier backup
    /// keys.
    pub fn with(destination: &Destination, saved: &[Secret], config_maps: &[ConfigMap]) -> Self {
        let store = destination.store();
        let s3 = destination.s3.as_ref();
        let mut variables = local_credentials(destination);
        variables.extend(std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok()?;
            let is_relevant = IDENTITY_VARIABLES.iter().any(|start| name.starts_with(start))
                || name.to_uppercase().ends_with("_PROXY");
            is_relevant.then_some((name, value.into_string().ok()?))
        }));

        // One Secret supplies the store's credentials, and the other only the backup key. Each
        // overrides this process's variables, and also unsets those that it lacks.
        let credentials = (store.credentials_secret, false);
        let backup_key = (destination.encryption_secret.as_deref(), true);
        for (name, holds_backup_key) in [credentials, backup_key] {
            let Some(secret) = saved.iter().find(|secret| name == Some(&secret.name_any())) else {
                continue;
            };
            let keys = destination.credential_keys().iter().map(|(key, _)| *key).chain([KEY]);
            for key in keys.filter(|key| (*key == KEY) == holds_backup_key) {
                match secret.data.as_ref().and_then(|data| data.get(key)) {
                    Some(value) => {
                        variables.insert(key.into(), String::from_utf8_lossy(&value.0).into())
                    }
                    None => variables.remove(key),
                };
            }
        }

        let rings = saved.iter().filter_map(|secret| secret.data.as_ref()?.get(OLD_KEYS));
        if destination.encryption_secret.is_some() {
            for ring in rings {
                variables
                    .entry(OLD_KEYS.into())
                    .or_default()
                    .extend([",", &String::from_utf8_lossy(&ring.0)]);
            }
        }

        let ca = config_maps
            .iter()
            .find(|map| store.ca_config_map == Some(&map.name_any()))
            .and_then(|ca| {
                let file = NamedTempFile::new().ok()?;
                std::fs::write(&file, ca.data.as_ref()?.get("ca.crt")?).ok().map(|()| file)
            });

        let bucket = Bucket {
            bucket: store.bucket,
            prefix: store.prefix.unwrap_or_default().to_owned(),
            endpoint: store.endpoint.map(str::to_owned),
            region: s3.map_or("us-east-1", |s3| &s3.region).to_owned(),
            ca: ca.as_ref().map(|file| file.path().into()),
            virtual_hosted: s3.is_some_and(|s3| s3.virtual_hosted),
            // A KMS key is needed only for writing.
            kms_key: None,
            access_key_id: variables.remove("AWS_ACCESS_KEY_ID").unwrap_or_default(),
            secret_access_key: variables.remove("AWS_SECRET_ACCESS_KEY").unwrap_or_default(),
            session_token: variables.remove("AWS_SESSION_TOKEN"),
            encryption_key: variables.remove(KEY),
            retry: TIMEOUT,
            patience: TIMEOUT,
        };
        let account = destination.azure.as_ref().map(|azure| azure.account.clone());
        variables.extend(account.map(|account| ("AZURE_STORAGE_ACCOUNT".to_owned(), account)));
        Self { bucket, variables, _ca: ca }
    }

    fn environment(&self) -> Environment {
        self.variables.iter().collect()
    }

    /// Makes the reader use the proxy pod, if there is a `route`.
    pub fn through(mut self, route: Option<&Route>) -> Self {
        let Some(Route { url, token }) = route else { return self };
        // The route ends at a local port, which must not be reached through an HTTP proxy.
        self.variables.retain(|name, _| !name.to_uppercase().ends_with("_PROXY"));

        // The pod presents any store as S3, and uses its own credentials. So the bucket's URL is
        // cut down to its bare name, and the token takes the place of both S3 credentials.
        let name = self.bucket.bucket.rsplit('/').next().unwrap_or_default().to_owned();
        self.bucket = Bucket {
            bucket: name,
            endpoint: Some(url.clone()),
            ca: None,
            virtual_hosted: false,
            access_key_id: token.clone(),
            secret_access_key: token.clone(),
            session_token: None,
            ..self.bucket
        };
        self.with_long_timeout()
    }

    /// Opens the directory of `chain` in the bucket.
    pub fn repository(&self, chain: Hash) -> Result<Repository, BackupError> {
        self.bucket.repository_with(chain, &self.environment())
    }

    /// Waits longer for the bucket, for a caller that cannot do without it.
    pub fn with_long_timeout(mut self) -> Self {
        self.bucket.retry = TIMEOUT * 10;
        self.bucket.patience = TIMEOUT * 10;
        self
    }

    /// Lists the chains that have a directory in the bucket.
    pub async fn chains(&self) -> Result<Vec<Hash>, BackupError> {
        self.bucket.chains(&self.environment()).await
    }

    /// Reads all chains of the bucket, and which of them continues which.
    pub async fn family(&self) -> Result<Family, BackupError> {
        let chains = self.chains().await?.into_iter();
        let chains = chains.map(|chain| Ok((chain, self.repository(chain)?)));
        Family::read(&chains.collect::<Result<Vec<_>, BackupError>>()?).await
    }

    /// Returns the output of `restore --list`: the verified backups of each chain, one per line.
    pub async fn list(&self) -> Result<String, BackupError> {
        let mut text = String::new();
        let family = self.family().await?;

        for chain in self.chains().await? {
            let repository = self.repository(chain)?;
            writeln!(text, "chain {chain}").unwrap_or_default();
            if let Some(next) = family.successors(chain).last() {
                writeln!(text, "  continued by {}", next.chain_id).unwrap_or_default();
            }

            // A backup is continued only by increments under its own backup key. So they are listed
            // again whenever the key differs from that of the previous backup.
            let mut key = None;
            let mut increments = repository.increments().list_with_key(None).await?;
            for backup in
                repository.backups().list().await?.into_iter().filter(|backup| backup.verified)
            {
                // The manifest defines a backup, so one without a readable manifest is not offered.
                let Ok(manifest) = backup.manifest else { continue };
                if manifest.key != key {
                    key = manifest.key;
                    increments = repository.increments().list_with_key(manifest.key).await?;
                }
                let archived = continued_to(&manifest, &increments);
                let archived = archived.map(|to| format!(", archived to {to}")).unwrap_or_default();
                let range =
                    format!("sequences {} to {}{archived}", manifest.first, manifest.sequence);
                writeln!(text, "  {}  {}  {range}", backup.id, manifest.cluster)
                    .unwrap_or_default();
            }
        }

        Ok(if text.is_empty() {
            "the bucket has no backups under this prefix\n".into()
        } else {
            text
        })
    }
}
