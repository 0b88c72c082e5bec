//! The schema of a backup destination: a bucket of S3, Azure or Google, and how pods authenticate
//! to it. [`Destination::store`] gives the operator and the plugin one view of all three.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Location of backups: exactly one of `s3`, `azure` and `gcs`.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "(has(self.s3) ? 1 : 0) + (has(self.azure) ? 1 : 0) + (has(self.gcs) ? 1 : 0) == 1"
).message("a destination needs exactly one of s3, azure and gcs"))]
pub struct Destination {
    /// A bucket of Amazon S3 or a compatible server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// A container of Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Azure>,
    /// A bucket of Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Gcs>,
    /// Secret in this namespace whose key CRETO_BACKUP_KEY holds 64 hexadecimal digits. Backups are
    /// encrypted with it before the upload, and cannot be read without it. For `spec.backup`, the
    /// default is `NAME-backup-key`, which the operator generates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub encryption_secret: Option<String>,
    /// ServiceAccount of the Jobs that access this destination, for workload identity. Its
    /// Kubernetes API token is not mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Allows credentials from the cloud's metadata service: an EC2 instance role, an Azure managed
    /// identity, or GKE Workload Identity. The default is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_metadata: Option<bool>,
}

/// A bucket of Amazon S3 or a compatible server.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// Name of the bucket, which must exist.
    #[schemars(length(min = 3, max = 63))]
    pub bucket: String,
    /// Prefix of all object names, so that several installations can share a bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200))]
    pub prefix: Option<String>,
    /// URL of the server, without the bucket, such as "https://minio.storage.svc:9000". The default
    /// is the AWS endpoint of the region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 300))]
    #[x_kube(validation = endpoint_rule())]
    pub endpoint: Option<String>,
    /// Region of the bucket.
    #[serde(default = "default_region")]
    #[schemars(length(min = 1, max = 64))]
    pub region: String,
    /// Secret in this namespace with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally
    /// AWS_SESSION_TOKEN. Omit it for IRSA or EKS Pod Identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// ConfigMap in this namespace whose key "ca.crt" holds the server's CA or its self-signed
    /// certificate. The default is the image's trust store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_config_map: Option<String>,
    /// Use virtual-hosted-style requests instead of path-style ones.
    #[serde(default)]
    pub virtual_hosted: bool,
    /// ID or alias of the AWS KMS key for server-side encryption. The default is the bucket's
    /// setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub kms_key_id: Option<String>,
}

/// A container of Azure Blob Storage.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Azure {
    /// Name of the storage account.
    #[schemars(length(min = 3, max = 24))]
    #[x_kube(validation = Rule::new("self.matches('^[a-z0-9]+$')")
        .message("account is the storage account's name alone: lower-case letters and digits"))]
    pub account: String,
    /// Name of the container, which must exist.
    #[schemars(length(min = 3, max = 63))]
    #[x_kube(validation = name_rule())]
    pub container: String,
    /// Prefix, server and credentials.
    #[serde(flatten)]
    pub access: Access,
}

/// A bucket of Google Cloud Storage.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Gcs {
    /// Name of the bucket, which must exist.
    #[schemars(length(min = 3, max = 222))]
    #[x_kube(validation = name_rule())]
    pub bucket: String,
    /// Prefix, server and credentials.
    #[serde(flatten)]
    pub access: Access,
}

// The fields that Azure and Google share. A doc comment would become the description of both.
#[allow(missing_docs)]
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Access {
    /// Prefix of all object names, so that several installations can share a bucket or container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200))]
    pub prefix: Option<String>,
    /// URL of the server. The default is "https://ACCOUNT.blob.core.windows.net" for Azure, and
    /// "https://storage.googleapis.com" for Google.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 300))]
    #[x_kube(validation = endpoint_rule())]
    pub endpoint: Option<String>,
    /// Secret in this namespace. Azure: AZURE_STORAGE_KEY, or AZURE_STORAGE_SAS_TOKEN, or
    /// AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET. Google: a JSON key in
    /// GOOGLE_SERVICE_ACCOUNT_KEY. Omit it for workload identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// ConfigMap in this namespace whose key "ca.crt" holds the server's CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_config_map: Option<String>,
}

impl Access {
    /// Returns the fields in the order in which `Destination::store` unpacks them.
    const fn settings(&self) -> [&Option<String>; 4] {
        [&self.prefix, &self.endpoint, &self.credentials_secret, &self.ca_config_map]
    }
}

fn default_region() -> String {
    "us-east-1".to_string()
}

fn endpoint_rule() -> kube::core::Rule {
    kube::core::Rule::new("self.startsWith('https://') || self.startsWith('http://')")
        .message("an endpoint starts with https:// (or http:// inside the cluster); add it")
}

fn name_rule() -> kube::core::Rule {
    kube::core::Rule::new("self.matches('^[a-z0-9._-]+$')")
        .message("give the name alone, in lower case and without a scheme; a path goes into prefix")
}

/// Returns a rule for the S3 settings of a destination. Stored objects may violate it, so an
/// unchanged destination passes.
fn s3_rule(is_valid: &str, message: &str) -> kube::core::Rule {
    let unchanged = "(oldSelf.hasValue() && oldSelf.value() == self)";
    let rule = kube::core::Rule::new(format!("!has(self.s3) || {is_valid} || {unchanged}"));
    rule.message(message).optional_old_self(true)
}

/// Returns the rule that rejects a URL or a path as the name of an S3 bucket.
pub(crate) fn s3_bucket_rule() -> kube::core::Rule {
    s3_rule(
        "!self.s3.bucket.matches('[/ ]')",
        "s3.bucket is the name alone, without s3:// or spaces; a path goes into s3.prefix",
    )
}

/// Returns the rule that rejects an S3 endpoint with a path that contains the bucket's name.
pub(crate) fn s3_endpoint_rule() -> kube::core::Rule {
    s3_rule(
        "!has(self.s3.endpoint) || !self.s3.endpoint.matches('//[^/]+/[^/]') || \
         !(self.s3.endpoint + '/').contains('/' + self.s3.bucket + '/')",
        "s3.endpoint is the server's URL; remove the bucket from it, and put a path into s3.prefix",
    )
}

/// The settings that all stores have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Store<'a> {
    /// The bucket as `--bucket` of the program `cretoai-backup` takes it: the bare name for S3,
    /// `az://CONTAINER` for Azure, and `gs://BUCKET` for Google.
    pub bucket: String,
    /// The prefix of all object names.
    pub prefix: Option<&'a str>,
    /// The server's URL.
    pub endpoint: Option<&'a str>,
    /// The Secret with the credentials.
    pub credentials_secret: Option<&'a str>,
    /// The ConfigMap with the server's CA.
    pub ca_config_map: Option<&'a str>,
}

impl Destination {
    /// Returns the settings of whichever store is set.
    #[must_use]
    pub fn store(&self) -> Store<'_> {
        let (bucket, settings) = match (&self.s3, &self.azure, &self.gcs) {
            (Some(S3 { bucket, prefix, endpoint, credentials_secret, ca_config_map, .. }), ..) => {
                (bucket.clone(), [prefix, endpoint, credentials_secret, ca_config_map])
            }
            (_, Some(azure), _) => (format!("az://{}", azure.container), azure.access.settings()),
            (.., Some(gcs)) => (format!("gs://{}", gcs.bucket), gcs.access.settings()),
            // The schema requires one store, so this is only a default value.
            (None, None, None) => return Store::default(),
        };
        let [prefix, endpoint, credentials_secret, ca_config_map] = settings.map(Option::as_deref);
        Store { bucket, prefix, endpoint, credentials_secret, ca_config_map }
    }

    /// Returns the keys of the credentials Secret, and whether each is optional.
    #[must_use]
    pub const fn credential_keys(&self) -> &'static [(&'static str, bool)] {
        match (&self.s3, &self.azure) {
            (Some(_), _) => &[
                ("AWS_ACCESS_KEY_ID", false),
                ("AWS_SECRET_ACCESS_KEY", false),
                ("AWS_SESSION_TOKEN", true),
            ],
            (None, Some(_)) => &[
                ("AZURE_STORAGE_KEY", true),
                ("AZURE_STORAGE_SAS_TOKEN", true),
                ("AZURE_TENANT_ID", true),
                ("AZURE_CLIENT_ID", true),
                ("AZURE_CLIENT_SECRET", true),
            ],
            // What is neither S3 nor Azure is Google.
            (None, None) => &[("GOOGLE_SERVICE_ACCOUNT_KEY", false)],
        }
    }

    /// Returns the location as a URL, such as `s3://chains/prod`. It identifies the destination,
    /// whatever its credentials are.
    #[must_use]
    pub fn location(&self) -> String {
        let Store { bucket, prefix, endpoint, .. } = self.store();
        // The parts are joined by slashes below, which completes `s3:/` to `s3://`.
        let (server, name) = match (&self.s3, &self.azure, &self.gcs) {
            (None, Some(azure), _) => (format!("az://{}", azure.account), &azure.container),
            (None, None, Some(gcs)) => ("gs:/".to_owned(), &gcs.bucket),
            _ => ("s3:/".to_owned(), &bucket),
        };
        let server = endpoint.map_or(server.as_str(), |endpoint| endpoint.trim_end_matches('/'));
        [Some(server), Some(name), prefix].into_iter().flatten().collect::<Vec<_>>().join("/")
    }
}

/// Stores destinations as JSON strings, because each copy of their schema adds 11 kB to a CRD.
pub(crate) mod as_json {
    use super::Destination;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(
        list: &[Destination],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer
            .collect_seq(list.iter().map(|destination| serde_json::json!(destination).to_string()))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Destination>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer)?;
        texts.iter().map(|text| serde_json::from_str(text).map_err(D::Error::custom)).collect()
    }
}
