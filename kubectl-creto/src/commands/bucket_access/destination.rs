//! The flags of `kubectl creto restore` that name a backup's bucket when no resource records it any
//! more, and their conversion into the `Destination` of a CretoCluster.
//!
//! A `Destination` has exactly one of `s3`, `gcs` and `azure`. The identity is how a pod
//! authenticates to that store: with a Secret, a ServiceAccount or the cloud's metadata service.
//! The encryption key is separate from it, and decrypts the backups.

use cretoai_args::bucket_url::{BucketUrl, Store};
use cretoai_crds::{Access, Azure, Destination, Gcs, S3};

/// A bucket, and the objects of this namespace that give access to it.
#[derive(clap::Args, Clone, Debug, Default)]
#[command(next_help_heading = "Location of the backup")]
pub struct Location {
    /// The bucket and prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://ACCOUNT/CONTAINER/PREFIX. With --recovery-file, these flags override the file's.
    #[arg(long, value_name = "URL", value_parser = bucket)]
    pub bucket: Option<Destination>,
    /// URL of the server. The default is the cloud's public endpoint.
    #[arg(long, value_name = "URL", requires = "bucket")]
    pub endpoint: Option<String>,
    /// The S3 region.
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub region: Option<String>,
    /// Use virtual-hosted-style S3 requests.
    #[arg(long, requires = "bucket")]
    pub virtual_hosted: bool,
    /// The Secret with the store's credentials.
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub credentials_secret: Option<String>,
    /// Store the credentials and CRETO_BACKUP_KEY from this shell's environment in the Secret
    /// NEW-bucket, and use that.
    #[arg(long, requires = "bucket", conflicts_with = "credentials_secret")]
    pub credentials_from_env: bool,
    /// The ServiceAccount for workload identity.
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub service_account: Option<String>,
    /// Allow credentials from the cloud's metadata service.
    #[arg(long, requires = "bucket")]
    pub instance_metadata: bool,
    /// The ConfigMap with the server's CA.
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub ca_config_map: Option<String>,
    /// The Secret with the key that encrypted the backup.
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub encryption_secret: Option<String>,
}

/// Parses the URL of --bucket into a destination without credentials.
fn bucket(url: &str) -> Result<Destination, String> {
    let url = BucketUrl::parse(url).map_err(|error| error.to_string())?;
    let bucket = url.name.to_owned();
    let prefix = url.prefix.map(str::to_owned);
    let access = |prefix| Access { prefix, ..Access::default() };

    let mut destination = Destination::default();
    match url.store {
        Store::S3 => {
            destination.s3 = Some(S3 {
                bucket,
                prefix,
                endpoint: None,
                region: "us-east-1".into(),
                credentials_secret: None,
                ca_config_map: None,
                virtual_hosted: false,
                kms_key_id: None,
            });
        }
        Store::Google => destination.gcs = Some(Gcs { bucket, access: access(prefix) }),
        Store::Azure { account: Some(account) } => {
            let account = account.to_owned();
            let container = bucket;
            destination.azure = Some(Azure { account, container, access: access(prefix) });
        }
        // The restore runs in a pod, which can neither read a directory of this machine nor take
        // the Azure account from this machine's environment.
        Store::Azure { account: None } | Store::Directory => {
            let forms = "s3://BUCKET, gs://BUCKET or az://ACCOUNT/CONTAINER";
            return Err(format!("use {forms}, and --endpoint for the server's URL"));
        }
    }
    Ok(destination)
}

impl Location {
    /// Returns the destination that the flags describe, if --bucket is given.
    pub fn destination(&self) -> Option<Destination> {
        let mut destination = self.bucket.clone()?;
        let common =
            || (self.endpoint.clone(), self.credentials_secret.clone(), self.ca_config_map.clone());

        if let Some(s3) = &mut destination.s3 {
            (s3.endpoint, s3.credentials_secret, s3.ca_config_map) = common();
            s3.virtual_hosted = self.virtual_hosted;
            if let Some(region) = &self.region {
                s3.region.clone_from(region);
            }
        }

        let azure = destination.azure.iter_mut().map(|azure| &mut azure.access);
        for access in azure.chain(destination.gcs.iter_mut().map(|gcs| &mut gcs.access)) {
            (access.endpoint, access.credentials_secret, access.ca_config_map) = common();
        }

        Some(Destination {
            encryption_secret: self.encryption_secret.clone(),
            service_account_name: self.service_account.clone(),
            instance_metadata: self.instance_metadata.then_some(true),
            ..destination
        })
    }

    /// Returns the destination if --bucket is given, with the values of `saved` for missing flags.
    /// `saved` is usually the destination in a recovery file, the encrypted copy of a cluster's
    /// spec and Secrets.
    ///
    /// The encryption key is always inherited. The server and the identity are inherited only
    /// within the same kind of store, and the identity only if no flag names one.
    pub fn over(&self, saved: &Destination) -> Option<Destination> {
        let bucket = self.bucket.as_ref()?;
        let mut merged = self.clone();
        merged.encryption_secret = merged.encryption_secret.or(saved.encryption_secret.clone());
        // A store that is neither S3 nor GCS is Azure.
        let is_same_kind = bucket.s3.is_some() == saved.s3.is_some()
            && bucket.gcs.is_some() == saved.gcs.is_some();
        if !is_same_kind {
            return merged.destination();
        }

        let store = saved.store();
        merged.endpoint = merged.endpoint.or(store.endpoint.map(str::to_owned));
        merged.ca_config_map = merged.ca_config_map.or(store.ca_config_map.map(str::to_owned));
        let flags_name_identity = self.credentials_secret.is_some()
            || self.service_account.is_some()
            || self.instance_metadata;
        if !flags_name_identity {
            merged.credentials_secret = store.credentials_secret.map(str::to_owned);
            merged.service_account.clone_from(&saved.service_account_name);
            merged.instance_metadata = saved.instance_metadata == Some(true);
        }

        let mut destination = merged.destination()?;
        if let Some((new, old)) = destination.s3.as_mut().zip(saved.s3.as_ref()) {
            new.region = self.region.clone().unwrap_or_else(|| old.region.clone());
            new.virtual_hosted |= old.virtual_hosted;
            // A KMS key belongs to one region of one provider.
            if (&new.region, &new.endpoint) == (&old.region, &old.endpoint) {
                new.kms_key_id.clone_from(&old.kms_key_id);
            } else if old.kms_key_id.is_some() {
                eprintln!("warning: the saved kmsKeyId is left out; set that of the new location");
            }
        }
        Some(destination)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn flags_override_the_saved_location_field_by_field() {
        use serde_json::json;
        let s3 = json!({
            "bucket": "east", "prefix": "prod", "region": "us-east-2", "virtualHosted": true,
            "endpoint": "https://s3.example", "credentialsSecret": "bucket", "kmsKeyId": "k",
        });
        let saved = json!({ "s3": s3, "encryptionSecret": "key" });
        let over = |url, flags: Location| {
            let flags = Location { bucket: bucket(url).ok(), ..flags };
            json!(flags.over(&serde_json::from_value(saved.clone()).unwrap()))
        };

        let mut expected = saved.clone();
        expected["s3"]["bucket"] = json!("west");
        assert_eq!(over("s3://west/prod", Location::default()), expected);

        let region = Some("us-west-1".into());
        let service_account = Some("backup".into());
        let s3 = json!({
            "bucket": "west", "region": "us-west-1", "virtualHosted": true,
            "endpoint": "https://s3.example",
        });
        assert_eq!(
            over("s3://west", Location { region, service_account, ..Location::default() }),
            json!({ "s3": s3, "encryptionSecret": "key", "serviceAccountName": "backup" })
        );

        let other_store = json!({ "gcs": { "bucket": "west" }, "encryptionSecret": "key" });
        assert_eq!(over("gs://west", Location::default()), other_store);
    }

    #[test]
    fn bucket_url_is_the_place_that_a_status_shows() {
        for url in ["s3://b", "s3://b/p/q", "gs://b/p", "az://a/c", "az://a/c/p/q"] {
            assert_eq!(bucket(&format!("{url}/")).unwrap().location(), url);
        }
        for url in ["https://s3.example.com/b", "az://container"] {
            assert!(bucket(url).unwrap_err().contains("--endpoint"), "{url}");
        }
    }
}
