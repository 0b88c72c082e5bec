//! The bucket that holds the backups.

mod clouds;

use super::{environment::Environment, http::Connector, local};
use crate::{BackupError, format::key::VARIABLE};
use clap::Args;
use cretoai_args::bucket_url::{BucketUrl, Store};
use object_store::ObjectStore;
use std::{path::PathBuf, sync::Arc, time::Duration};

/// How long a failed request is repeated. The largest object has time for a second try.
pub const RETRY: Duration = Duration::from_secs(240);
/// How long the server may take to answer, besides the time for the bytes.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The address of a bucket, and static S3 credentials.
#[derive(Args, Clone)]
pub struct Bucket {
    /// The bucket: NAME or s3://NAME, gs://NAME, or az://ACCOUNT/CONTAINER, each with an optional
    /// /PREFIX. Also az://CONTAINER with AZURE_STORAGE_ACCOUNT, or file:///PATH for an existing
    /// directory.
    #[arg(long, env = "CRETO_BACKUP_BUCKET", value_name = "NAME")]
    pub bucket: String,
    /// Prefix of all object names, so that several installations can share a bucket.
    #[arg(long, env = "CRETO_BACKUP_PREFIX", value_name = "PATH", default_value = "")]
    pub prefix: String,
    /// URL of the server. The default is the cloud's public endpoint.
    #[arg(long, env = "CRETO_BACKUP_ENDPOINT", value_name = "URL")]
    pub endpoint: Option<String>,
    /// The S3 region.
    #[arg(long, env = "CRETO_BACKUP_REGION", value_name = "NAME", default_value = "us-east-1")]
    pub region: String,
    /// CA bundle (PEM) for the server's certificate. The default is the system's trust store.
    #[arg(long, env = "CRETO_BACKUP_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Use virtual-hosted-style S3 requests instead of path-style ones.
    #[arg(long, env = "CRETO_BACKUP_VIRTUAL_HOSTED")]
    pub virtual_hosted: bool,
    /// AWS KMS key for server-side encryption. The default is the bucket's setting.
    #[arg(long, env = "CRETO_BACKUP_KMS_KEY", value_name = "ID")]
    pub kms_key: Option<String>,
    /// The access key. Credentials have no arguments, which other users of a machine could read.
    #[arg(skip = std::env::var("AWS_ACCESS_KEY_ID").unwrap_or_default())]
    pub access_key_id: String,
    /// Its secret.
    #[arg(skip = std::env::var("AWS_SECRET_ACCESS_KEY").unwrap_or_default())]
    pub secret_access_key: String,
    /// The token of temporary credentials.
    #[arg(skip = std::env::var("AWS_SESSION_TOKEN").ok())]
    pub session_token: Option<String>,
    /// The key that encrypts new backups and reads encrypted ones. A text that is none is an error
    /// later, and never means that nothing is encrypted.
    #[arg(skip = std::env::var_os(VARIABLE).map(|key| key.to_string_lossy().into_owned()))]
    pub encryption_key: Option<String>,
    /// How long a request is tried again.
    #[arg(skip = RETRY)]
    pub retry: Duration,
    /// How long the server may take to answer.
    #[arg(skip = PATIENCE)]
    pub patience: Duration,
}

impl std::fmt::Debug for Bucket {
    /// Leaves out the credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bucket")
            .field("bucket", &self.bucket)
            .field("prefix", &self.prefix)
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

impl Bucket {
    /// The client, with the static credentials of this value.
    ///
    /// # Errors
    /// Those of [`Self::open_with`].
    pub fn open(&self) -> Result<Arc<dyn ObjectStore>, BackupError> {
        self.open_with(&Environment::default())
    }

    /// The client. Credentials that this value lacks come from `environment`.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if the settings are invalid.
    pub fn open_with(
        &self,
        environment: &Environment,
    ) -> Result<Arc<dyn ObjectStore>, BackupError> {
        Ok(self.connect(environment)?.0)
    }

    /// Returns the bucket's URL, and the prefix that either this URL or [`Self::prefix`] gives.
    ///
    /// # Errors
    /// [`BackupError::Settings`] if the URL is invalid, or if the two give different prefixes.
    pub fn location(&self) -> Result<(BucketUrl<'_>, &str), BackupError> {
        let url = BucketUrl::parse(&self.bucket).map_err(|error| self.invalid(error))?;
        match (url.prefix, self.prefix.trim_matches('/')) {
            (None, _) => Ok((url, &self.prefix)),
            (Some(prefix), flag) if flag.is_empty() || flag == prefix => Ok((url, prefix)),
            (Some(prefix), flag) => Err(self.invalid(format!(
                "it has the prefix {prefix:?}, but the prefix is also set to {flag:?}; give only one"
            ))),
        }
    }

    fn invalid(&self, fix: impl std::fmt::Display) -> BackupError {
        BackupError::Settings(format!("the bucket {:?} is invalid: {fix}", self.bucket))
    }

    pub(crate) fn connect(&self, environment: &Environment) -> Result<clouds::Opened, BackupError> {
        let (BucketUrl { store, name, .. }, _) = self.location()?;
        let connector = || self.connector(environment);
        match store {
            Store::Directory if self.endpoint.is_some() || self.kms_key.is_some() => {
                Err(self.invalid("a directory takes neither --endpoint nor --kms-key"))
            }
            Store::Directory => Ok((Arc::new(local::LocalStore::open(name)?), None)),
            Store::S3 => {
                clouds::s3(&Self { bucket: name.into(), ..self.clone() }, environment, connector()?)
            }
            Store::Azure { .. } | Store::Google if self.kms_key.is_some() => {
                Err(BackupError::Settings(
                    "--kms-key applies only to S3; set the key on the bucket instead".to_owned(),
                ))
            }
            Store::Azure { account } => {
                clouds::azure(self, account, name, environment, connector()?)
            }
            Store::Google => clouds::gcs(self, name, environment, connector()?),
        }
    }

    fn connector(&self, environment: &Environment) -> Result<Connector, BackupError> {
        if let Some(endpoint) = &self.endpoint {
            check_endpoint(endpoint)?;
        }
        let ca = match &self.ca {
            None => None,
            Some(path) => Some(std::fs::read(path).map_err(|source| BackupError::File {
                path: path.display().to_string(),
                source,
            })?),
        };
        Connector::new(ca.as_deref(), self.endpoint.as_deref(), self.patience, environment)
    }
}

/// `object_store` panics on an endpoint that is not a URL.
fn check_endpoint(endpoint: &str) -> Result<(), BackupError> {
    let uri = endpoint.parse::<http::Uri>().ok();
    if uri.is_some_and(|uri| matches!(uri.scheme_str(), Some("http" | "https"))) {
        return Ok(());
    }
    Err(BackupError::Settings(format!(
        "the endpoint {endpoint:?} is not a URL; use the form https://s3.example.com"
    )))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::format::manifest::Object;
    use cretoai_types::Hash;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    fn bucket(endpoint: Option<&str>, virtual_hosted: bool) -> Bucket {
        Bucket {
            bucket: "chains".into(),
            prefix: String::new(),
            endpoint: endpoint.map(Into::into),
            region: "eu-west-1".into(),
            ca: None,
            virtual_hosted,
            kms_key: None,
            access_key_id: "key".into(),
            secret_access_key: "secret".into(),
            session_token: None,
            encryption_key: None,
            retry: RETRY,
            patience: PATIENCE,
        }
    }

    /// The settings of the client for a bucket at this server.
    fn client(endpoint: Option<&str>, virtual_hosted: bool) -> String {
        format!("{:?}", bucket(endpoint, virtual_hosted).open().unwrap())
    }

    #[test]
    fn the_name_of_the_bucket_is_in_the_path_or_before_that_of_the_server() {
        for (endpoint, virtual_hosted, address) in [
            ("https://s3.example.com:9000/", false, "https://s3.example.com:9000/chains"),
            ("https://s3.example.com:9000/", true, "https://chains.s3.example.com:9000"),
            // Somebody wrote the name himself.
            ("https://chains.s3.example.com", true, "https://chains.s3.example.com"),
            ("https://chains:9000", true, "https://chains:9000"),
        ] {
            let client = client(Some(endpoint), virtual_hosted);
            assert!(client.contains(&format!("bucket_endpoint: {address:?}")), "{client}");
        }
    }

    #[test]
    fn only_aws_gets_the_checksums_that_its_locked_buckets_ask_for() {
        let aws = Some("https://s3.eu-west-1.amazonaws.com");
        for (endpoint, checksum) in [
            (None, "Some(SHA256)"),
            (aws, "Some(SHA256)"),
            (Some("https://s3.example.com"), "None"),
        ] {
            let client = client(endpoint, false);
            assert!(client.contains(&format!("checksum: {checksum}")), "{client}");
        }
    }

    #[test]
    fn retries_are_limited_by_time_alone() {
        let client = client(None, false);
        let limits = format!("max_retries: {}, retry_timeout: 240s", usize::MAX);
        assert!(client.contains(&limits), "{client}");
    }

    #[test]
    fn invalid_bucket_or_endpoint_is_rejected_with_the_fix() {
        let server = Some("https://s3.example.com");
        for (name, endpoint, fix) in [
            ("s3://chains/a/b", server, "give only one"),
            ("my chains", server, "no spaces"),
            ("ftp://chains", server, "gs://NAME"),
            ("chains", Some("s3.example.com:9000"), "not a URL"),
        ] {
            let bucket =
                Bucket { bucket: name.into(), prefix: "c".into(), ..bucket(endpoint, false) };
            let error = bucket.open().unwrap_err().to_string();
            assert!(error.contains(fix), "{name}: {error}");
        }
    }

    /// Opening a store sends no request.
    #[test]
    fn store_without_credentials_does_not_fall_back_to_instance_metadata() {
        let environment = Environment::from_iter([("AZURE_STORAGE_ACCOUNT", "account")]);
        for name in ["chains", "gs://chains", "az://chains"] {
            let bucket = Bucket {
                bucket: name.into(),
                access_key_id: String::new(),
                secret_access_key: String::new(),
                ..bucket(None, false)
            };
            let error = bucket.open_with(&environment).unwrap_err().to_string();
            assert!(
                error.contains(crate::backend::environment::INSTANCE_METADATA),
                "{name}: {error}"
            );
        }
    }

    #[tokio::test]
    async fn nothing_is_read_of_an_object_that_is_larger_than_the_manifest_says() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let mut request = [0; 4096];
                    assert!(client.read(&mut request).await.unwrap() > 0);
                    // The connection ends after the head. Only who reads on notices that.
                    let head = b"HTTP/1.1 200 OK\r\nContent-Length: 900000000\r\n\r\n";
                    client.write_all(head).await.unwrap();
                });
            }
        });
        let bucket = Bucket { retry: Duration::ZERO, ..bucket(Some(&endpoint), false) };
        let repository = bucket.repository(Hash::ZERO).unwrap();
        let object = Object { hash: Hash::ZERO, bytes: 5, stored: 5, key: None };
        let refused = repository.blobs().get(&object).await.unwrap_err();
        assert!(matches!(&refused, BackupError::Damaged { .. }), "{refused}");
        assert!(refused.to_string().contains("900000000 bytes"), "{refused}");
    }
}
