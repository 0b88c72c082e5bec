//! The README's manifest, which the demo and a scenario apply as a new user would.

use crate::{
    k8s::kubectl,
    s3::{ACCESS_KEY, SECRET_KEY},
    settings::Settings,
};
use anyhow::{Context, Result, ensure};
use std::{net::SocketAddr, path::Path};

/// Returns the CretoCluster in `README.md` of the working directory, with the address of an S3
/// server. Without a server, the manifest ends before `backup`.
pub fn manifest(s3: Option<SocketAddr>) -> Result<String> {
    let readme = std::fs::read_to_string("README.md").context("reading README.md")?;
    let (_, rest) = readme.split_once("<<EOF\n").context("README.md applies no manifest")?;
    let (manifest, _) = rest.split_once("EOF\n").context("the README's manifest has no end")?;

    let Some(s3) = s3 else {
        let (start, _) = manifest.split_once("  backup:\n").context("it has no spec.backup")?;
        return Ok(start.to_owned());
    };
    ensure!(manifest.contains("s3: {"), "the README's manifest names no bucket:\n{manifest}");
    Ok(manifest.replace("s3: {", &format!("s3: {{endpoint: \"http://{s3}\", ")))
}

/// Applies the Secret `bucket`, which the manifest names. Its file is left in `directory`.
pub async fn apply_credentials(
    settings: &Settings,
    namespace: &str,
    directory: &Path,
) -> Result<()> {
    let secret = format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: bucket}}, stringData: \
         {{AWS_ACCESS_KEY_ID: {ACCESS_KEY}, AWS_SECRET_ACCESS_KEY: {SECRET_KEY}}}}}"
    );
    // kubectl takes a file that starts with a brace for JSON.
    apply(settings, namespace, &directory.join("bucket.yaml"), &format!("---\n{secret}")).await?;
    Ok(())
}

/// Writes `manifest` to `file`, runs `kubectl apply`, and returns its output.
pub async fn apply(
    settings: &Settings,
    namespace: &str,
    file: &Path,
    manifest: &str,
) -> Result<String> {
    std::fs::write(file, manifest).with_context(|| format!("writing {}", file.display()))?;
    kubectl(settings, &["apply", "-n", namespace, "-f", &file.to_string_lossy()]).await
}
