//! Builds the client for S3, Azure Blob Storage or Google Cloud Storage, with its credentials.

use super::Bucket;
use crate::{
    BackupError,
    backend::{
        environment::{Environment, credential},
        http::Connector,
        s3::S3Api,
    },
};
use object_store::{
    BackoffConfig, ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as AwsKey, Checksum, S3ConditionalPut},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::GoogleCloudStorageBuilder,
};
use std::{sync::Arc, time::Duration};

/// A client, and for S3 the API of locks and versions.
pub(crate) type Opened = (Arc<dyn ObjectStore>, Option<S3Api>);

/// Retries end by time alone: the jittered backoff tends to shrink, so a count would end them
/// early.
fn retry(bucket: &Bucket) -> RetryConfig {
    let init_backoff = Duration::from_millis(250);
    let backoff = BackoffConfig { init_backoff, ..BackoffConfig::default() };
    RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: bucket.retry }
}

fn invalid(error: object_store::Error) -> BackupError {
    BackupError::Settings(error.to_string())
}

pub(crate) fn s3(
    bucket: &Bucket,
    environment: &Environment,
    connector: Connector,
) -> Result<Opened, BackupError> {
    let Bucket { bucket: name, region, virtual_hosted, .. } = bucket;
    let mut builder = aws_credentials(bucket, environment)?
        .with_bucket_name(name)
        .with_region(region)
        .with_virtual_hosted_style_request(*virtual_hosted)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        // Not every server supports DeleteObjects.
        .with_disable_bulk_delete(true)
        .with_retry(retry(bucket))
        .with_http_connector(connector.clone());
    let address = bucket.endpoint.as_deref().map(|endpoint| s3_address(bucket, endpoint));
    if let Some(address) = &address {
        builder = builder.with_endpoint(address).with_allow_http(address.starts_with("http://"));
    }
    // AWS requires a checksum under Object Lock, and some other servers reject this one. Those that
    // ask for a checksum get Content-MD5 from the connector.
    if address.as_ref().is_none_or(|address| address.contains(".amazonaws.com")) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if let Some(key) = &bucket.kms_key {
        builder = builder.with_sse_kms_encryption(key);
    }
    let store = builder.build().map_err(invalid)?;
    let url = match (address, virtual_hosted) {
        (Some(address), true) => address,
        (Some(address), false) => format!("{address}/{name}"),
        (None, true) => format!("https://{name}.s3.{region}.amazonaws.com"),
        (None, false) => format!("https://s3.{region}.amazonaws.com/{name}"),
    };
    let credentials = Arc::clone(store.credentials());
    connector.sign_with(Arc::clone(&credentials), region);
    Ok((
        Arc::new(store),
        Some(S3Api { url, region: region.clone(), credentials, connector, retry: bucket.retry }),
    ))
}

/// The endpoint, with the bucket in its host name if requests are virtual-hosted.
fn s3_address(bucket: &Bucket, endpoint: &str) -> String {
    let endpoint = endpoint.trim_end_matches('/');
    // A bucket may have the name of a host, such as backups.example.com.
    let is_named = |host: &str| {
        let rest = host.strip_prefix(bucket.bucket.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', ':']))
    };
    match endpoint.split_once("://") {
        Some((scheme, host)) if bucket.virtual_hosted && !is_named(host) => {
            format!("{scheme}://{}.{host}", bucket.bucket)
        }
        _ => endpoint.to_owned(),
    }
}

/// Static keys, then web identity (IRSA), then EKS Pod Identity, then the instance role.
fn aws_credentials(
    bucket: &Bucket,
    environment: &Environment,
) -> Result<AmazonS3Builder, BackupError> {
    let mut builder = AmazonS3Builder::new();
    let id = credential("AWS_ACCESS_KEY_ID", &bucket.access_key_id)?;
    let secret = credential("AWS_SECRET_ACCESS_KEY", &bucket.secret_access_key)?;
    if id.is_empty() != secret.is_empty() {
        return Err(BackupError::Settings(
            "incomplete credentials: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in \
             Kubernetes in the Secret that credentialsSecret names"
                .to_owned(),
        ));
    }
    if !id.is_empty() {
        let token = credential("AWS_SESSION_TOKEN", bucket.session_token.as_deref().unwrap_or(""))?;
        if !token.is_empty() {
            builder = builder.with_token(token);
        }
        return Ok(builder.with_access_key_id(id).with_secret_access_key(secret));
    }
    let both = |one, other| environment.get(one).zip(environment.get(other));
    if let Some((file, role)) = both("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN") {
        let session = environment.get("AWS_ROLE_SESSION_NAME").unwrap_or("cretoai-backup");
        if let Some(endpoint) = environment.get("AWS_ENDPOINT_URL_STS") {
            builder = builder.with_config(AwsKey::StsEndpoint, endpoint);
        }
        return Ok(builder
            .with_config(AwsKey::WebIdentityTokenFile, file)
            .with_config(AwsKey::RoleArn, role)
            .with_config(AwsKey::RoleSessionName, session));
    }
    if let Some((uri, file)) =
        both("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
    {
        return Ok(builder
            .with_config(AwsKey::ContainerCredentialsFullUri, uri)
            .with_config(AwsKey::ContainerAuthorizationTokenFile, file));
    }
    environment.require_instance_metadata("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")?;
    if let Some(endpoint) = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
    }
    Ok(builder)
}

/// An account key, then a SAS token, then workload identity, then a client secret, then the managed
/// identity.
pub(crate) fn azure(
    bucket: &Bucket,
    account: Option<&str>,
    container: &str,
    environment: &Environment,
    connector: Connector,
) -> Result<Opened, BackupError> {
    let account =
        account.or(environment.credential("AZURE_STORAGE_ACCOUNT")?).ok_or_else(|| {
            let why = "AZURE_STORAGE_ACCOUNT is not set; set it to the name of the storage account";
            BackupError::Settings(why.to_owned())
        })?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(container)
        .with_client_options(ClientOptions::new().with_allow_http(true))
        .with_retry(retry(bucket))
        .with_http_connector(connector);
    if let Some(endpoint) = &bucket.endpoint {
        builder = builder.with_endpoint(endpoint.trim_end_matches('/').to_owned());
    }
    if let Some(host) = environment.get("AZURE_AUTHORITY_HOST") {
        builder = builder.with_authority_host(host.trim_end_matches('/'));
    }
    let client = environment.get("AZURE_CLIENT_ID");
    if let Some(client) = client {
        builder = builder.with_client_id(client);
    }
    let tenant = client.and(environment.get("AZURE_TENANT_ID"));
    builder = if let Some(key) = environment.credential("AZURE_STORAGE_KEY")? {
        builder.with_access_key(key)
    } else if let Some(token) = environment.credential("AZURE_STORAGE_SAS_TOKEN")? {
        builder.with_config(AzureConfigKey::SasKey, token)
    } else if let Some((tenant, file)) = tenant.zip(environment.get("AZURE_FEDERATED_TOKEN_FILE")) {
        builder.with_tenant_id(tenant).with_federated_token_file(file)
    } else if let Some((tenant, secret)) = tenant.zip(environment.get("AZURE_CLIENT_SECRET")) {
        builder.with_tenant_id(tenant).with_client_secret(secret)
    } else {
        environment.require_instance_metadata("AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN")?;
        match environment.get("IDENTITY_ENDPOINT") {
            Some(endpoint) => builder.with_msi_endpoint(endpoint),
            None => builder,
        }
    };
    Ok((Arc::new(builder.build().map_err(invalid)?), None))
}

/// A service account key, then a credentials file, then the metadata server, which is how GKE
/// provides workload identity.
pub(crate) fn gcs(
    bucket: &Bucket,
    name: &str,
    environment: &Environment,
    connector: Connector,
) -> Result<Opened, BackupError> {
    // Batches need the JSON API, and an endpoint may offer only the XML API.
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_disable_bulk_delete(true)
        .with_bucket_name(name)
        .with_retry(retry(bucket))
        .with_http_connector(connector);
    if let Some(endpoint) = &bucket.endpoint {
        builder = builder.with_base_url(endpoint.trim_end_matches('/'));
    }
    if let Some(key) = environment.get("GOOGLE_SERVICE_ACCOUNT_KEY") {
        builder = builder.with_service_account_key(key);
    } else if let Some(file) = environment.get("GOOGLE_APPLICATION_CREDENTIALS") {
        builder = builder.with_application_credentials(file);
    } else {
        let alternatives = "GOOGLE_SERVICE_ACCOUNT_KEY or GOOGLE_APPLICATION_CREDENTIALS";
        environment.require_instance_metadata(alternatives)?;
    }
    Ok((Arc::new(builder.build().map_err(invalid)?), None))
}
