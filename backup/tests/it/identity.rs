//! Each source of credentials, against token endpoints on loopback. A case that allows instance
//! metadata also overrides every address of that service.

use crate::{
    bucket,
    chain::Chain,
    exercise,
    mock::{ISSUED, Mock, POD_TOKEN},
    run,
};
use aws_lc_rs::{
    encoding::AsDer,
    rsa::{KeyPair, KeySize},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use cretoai_bucket::backend::environment::{Environment, INSTANCE_METADATA};

#[tokio::test]
async fn each_credential_source_reaches_the_bucket() {
    let mock = Mock::start(ISSUED).await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, POD_TOKEN).unwrap();
    let (token, url) = (token.path().to_str().unwrap(), mock.url.as_str());
    let host = url.trim_start_matches("http://");
    let [sts, agent, managed] =
        ["sts", "pod-identity", "managed-identity"].map(|path| format!("{url}/{path}"));
    let sas = format!("?sv=2024-01-01&sig={ISSUED}\r\n");
    let common = [
        ("CRETO_BACKUP_ENDPOINT", url),
        ("AWS_ENDPOINT_URL_STS", &sts),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url),
        ("AZURE_STORAGE_ACCOUNT", "account"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_AUTHORITY_HOST", url),
        ("IDENTITY_ENDPOINT", &managed),
        ("GCE_METADATA_HOST", host),
        ("GCE_METADATA_IP", host),
    ];
    let list = async |bucket: &str, variables: &[(&str, &str)]| {
        run(&["list", "--bucket", bucket], &[&common[..], variables].concat()).await
    };
    let metadata = [(INSTANCE_METADATA, "true")];
    let pod_identity = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", agent.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token),
    ];
    let cases: [(&str, &[(&str, &str)]); 8] = [
        ("chains", &[("AWS_WEB_IDENTITY_TOKEN_FILE", token), ("AWS_ROLE_ARN", "arn:role")]),
        ("s3://chains", &pod_identity),
        ("chains", &metadata),
        ("az://chains", &[("AZURE_FEDERATED_TOKEN_FILE", token)]),
        ("az://chains", &[("AZURE_CLIENT_SECRET", "secret")]),
        ("az://chains", &[("AZURE_STORAGE_SAS_TOKEN", &sas)]),
        ("az://chains", &metadata),
        ("gs://chains", &metadata),
    ];
    for (bucket, variables) in cases {
        assert_eq!(list(bucket, variables).await.as_deref(), Ok("[]\n"), "{variables:?}");
    }
    for bucket in ["chains", "az://chains", "gs://chains"] {
        let error = list(bucket, &[]).await.unwrap_err();
        assert!(error.contains("no credentials"), "{bucket}: {error}");
    }
    let other_role = [("AWS_WEB_IDENTITY_TOKEN_FILE", token), ("AWS_ROLE_ARN", "arn:other")];
    let error = list("chains", &other_role).await.unwrap_err();
    assert!(error.contains("trusts this ServiceAccount") && !error.contains(POD_TOKEN), "{error}");
}

#[tokio::test]
async fn google_cloud_storage_with_a_service_account_key_passes_the_backup_cycle() {
    let mock = Mock::start("Bearer ey").await;
    let der = KeyPair::generate(KeySize::Rsa2048).unwrap().as_der().unwrap();
    let pem = BASE64_STANDARD.encode(der.as_ref());
    let key = serde_json::json!({
        "private_key": format!("-----BEGIN PRIVATE KEY-----\n{pem}\n-----END PRIVATE KEY-----\n"),
        "private_key_id": "1",
        "client_email": "backup@example.com",
    });
    let key = format!("\u{feff}{key:#}\r\n");
    let environment = Environment::from_iter([("GOOGLE_SERVICE_ACCOUNT_KEY", key)]);
    let bucket = bucket("gs://chains", &mock.url);
    exercise(&bucket.repository_with(Chain::new().id, &environment).unwrap()).await;
}
