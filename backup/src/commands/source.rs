//! The flags that name an earlier destination.

use crate::Place;
use anyhow::{Context, Result, ensure};
use clap::Args;
use cretoai_args::bucket_url::{BucketUrl, Store};
use cretoai_bucket::{
    backend::{bucket::Bucket, environment::Environment},
    repository::Repository,
};
use std::collections::BTreeMap;

/// Prefixes the variables that hold the source's credentials, if they differ from the target's.
const PREFIX: &str = "CRETO_FROM_";
const AZURE_ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT";
/// Azure's credentials. One of the target's would take precedence over another of the source's.
const AZURE_SECRETS: [&str; 3] =
    ["AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN", "AZURE_CLIENT_SECRET"];

/// The earlier destination. What is not given is taken from the present one.
#[derive(Args, Clone, Default, PartialEq, Eq)]
pub struct Source {
    /// Its bucket.
    #[arg(long, env = "CRETO_FROM_BUCKET", value_name = "NAME")]
    #[arg(help_heading = "Earlier destination")]
    from_bucket: Option<String>,
    /// Its prefix.
    #[arg(long, env = "CRETO_FROM_PREFIX", value_name = "PATH")]
    #[arg(help_heading = "Earlier destination")]
    from_prefix: Option<String>,
    /// Its server, or an empty value for the cloud's public endpoint.
    #[arg(long, env = "CRETO_FROM_ENDPOINT", value_name = "URL")]
    #[arg(help_heading = "Earlier destination")]
    from_endpoint: Option<String>,
    /// Its S3 region.
    #[arg(long, env = "CRETO_FROM_REGION", value_name = "NAME")]
    #[arg(help_heading = "Earlier destination")]
    from_region: Option<String>,
    /// Its CA bundle (PEM), or an empty value for the system's trust store.
    #[arg(long, env = "CRETO_FROM_CA", value_name = "FILE")]
    #[arg(help_heading = "Earlier destination")]
    from_ca: Option<String>,
    /// Whether it takes virtual-hosted-style S3 requests.
    #[arg(long, env = "CRETO_FROM_VIRTUAL_HOSTED", value_name = "BOOL")]
    #[arg(help_heading = "Earlier destination")]
    from_virtual_hosted: Option<bool>,
}

impl Source {
    pub fn is_given(&self) -> bool {
        *self != Self::default()
    }

    pub fn open(self, target: &Place) -> Result<Repository> {
        let (mut variables, own) = (variables_with(""), variables_with(PREFIX));
        let present = target.bucket.clone();
        let (present_url, present_prefix) = target.bucket.location()?;
        let bucket = self.from_bucket.unwrap_or_else(|| present_url.root.to_owned());
        let url = BucketUrl::parse(&bucket).context("--from-bucket is invalid")?;
        let prefix =
            self.from_prefix.unwrap_or_else(|| url.prefix.unwrap_or(present_prefix).to_owned());
        let inherited_endpoint = present.endpoint.filter(|_| url.store != Store::Directory);
        let mut bucket = Bucket {
            bucket,
            prefix,
            endpoint: self.from_endpoint.or(inherited_endpoint).filter(|url| !url.is_empty()),
            region: self.from_region.unwrap_or(present.region),
            ca: self.from_ca.map_or(present.ca, |path| (!path.is_empty()).then(|| path.into())),
            virtual_hosted: self.from_virtual_hosted.unwrap_or(present.virtual_hosted),
            kms_key: None,
            ..present
        };
        let (url, prefix) = bucket.location()?;
        let is_same_place = (url.store, url.name) == (present_url.store, present_url.name)
            && prefix.trim_matches('/') == present_prefix.trim_matches('/')
            && bucket.endpoint == target.bucket.endpoint;
        let account = own.get(AZURE_ACCOUNT);
        ensure!(
            !is_same_place || (account.is_some() && account != variables.get(AZURE_ACCOUNT)),
            "the source is this destination itself; name the earlier one with --from-bucket, \
             --from-prefix or --from-endpoint"
        );
        if let Some(key_id) = own.get("AWS_ACCESS_KEY_ID") {
            let secret = own.get("AWS_SECRET_ACCESS_KEY").cloned();
            bucket.secret_access_key =
                secret.with_context(|| format!("set {PREFIX}AWS_SECRET_ACCESS_KEY too"))?;
            bucket.access_key_id.clone_from(key_id);
            bucket.session_token = own.get("AWS_SESSION_TOKEN").cloned();
        }
        if AZURE_SECRETS.iter().any(|name| own.contains_key(*name)) {
            variables.retain(|name, _| !AZURE_SECRETS.contains(&name.as_str()));
        }
        let environment = Environment::from_iter(variables.into_iter().chain(own));
        Ok(bucket.repository_with(target.chain_id, &environment)?.with_trust(target.trust()))
    }
}

/// Returns the environment variables whose names start with `prefix`, without that prefix.
pub fn variables_with(prefix: &str) -> BTreeMap<String, String> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        Some((name.to_str()?.strip_prefix(prefix)?.to_owned(), value.into_string().ok()?))
    });
    variables.collect()
}
