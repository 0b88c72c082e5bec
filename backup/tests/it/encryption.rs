//! A new archive needs a key, or its owner's word that it has none.

use crate::{bucket, chain::Chain, run};
use cretoai_bucket::{backend::bucket::Bucket, commands::file};
use std::{path::Path, time::Duration};
use tempfile::TempDir;

const KEY: &str = "7777777777777777777777777777777777777777777777777777777777777777";

fn url(directory: &Path) -> String {
    format!("file://{}", directory.display())
}

/// An unencrypted archive of one backup, and that backup as a file.
struct Source {
    chain: Chain,
    directory: TempDir,
    exported: TempDir,
}

impl Source {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut chain = Chain::new();
        let bucket =
            Bucket { endpoint: None, prefix: String::new(), ..bucket(&url(directory.path()), "") };
        let repository = bucket.repository(chain.id).unwrap();
        let id = chain.grow(3, 0).verified_backup(&repository, "prod").await;

        let exported = tempfile::tempdir().unwrap();
        file::export(&repository, &id, &exported.path().join("backup.tar.zst")).await.unwrap();
        Self { chain, directory, exported }
    }

    /// Runs a command that writes this chain to `destination`.
    async fn write(
        &self,
        command: &str,
        destination: &Path,
        variables: &[(&str, &str)],
    ) -> Result<String, String> {
        let key = self.exported.path().join("reader.key");
        std::fs::write(&key, [1; 32]).unwrap();
        let flags = match command {
            "import" => format!("{}/backup.tar.zst", self.exported.path().display()),
            "copy" => format!("--from-bucket={}", url(self.directory.path())),
            "archive" => format!("--node=127.0.0.1:0 --reader={}", key.display()),
            _ => format!("--node=127.0.0.1:0 --reader={} --node-key={KEY}", key.display()),
        };

        let line = format!("{command} --bucket={} {flags}", url(destination));
        let chain_id = self.chain.id.to_string();
        let variables = [variables, &[("CRETO_CHAIN_ID", &chain_id)]].concat();
        run(&Vec::from_iter(line.split(' ')), &variables).await
    }
}

#[tokio::test]
async fn no_command_starts_an_archive_without_a_key() {
    let source = Source::new().await;
    let destination = tempfile::tempdir().unwrap();
    for command in ["import", "copy", "create", "archive"] {
        let error = source.write(command, destination.path(), &[]).await.unwrap_err();
        assert!(error.contains("CRETO_BACKUP_KEY") && error.contains("--unencrypted"), "{error}");
        assert_eq!(destination.path().read_dir().unwrap().count(), 0, "{command}");
    }
}

#[tokio::test]
async fn archiver_without_a_key_waits_for_its_bucket_before_it_decides() {
    let source = Source::new().await;
    let destination = tempfile::tempdir().unwrap();
    let obstacle = destination.path().join(source.chain.id.to_string());
    std::fs::write(&obstacle, "a listing fails while this is a file").unwrap();

    let end_outage = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        std::fs::remove_file(&obstacle).unwrap();
    };
    let (outcome, ()) = tokio::join!(source.write("archive", destination.path(), &[]), end_outage);
    let error = outcome.unwrap_err();
    assert!(error.contains("a new archive needs a key"), "{error}");
}

#[tokio::test]
async fn archive_that_was_started_without_a_key_goes_on_without_a_flag() {
    let source = Source::new().await;
    for opt_out in ["CRETO_BACKUP_UNENCRYPTED", "CRETO_BACKUP_ALLOW_PLAINTEXT"] {
        let destination = tempfile::tempdir().unwrap();
        source.write("import", destination.path(), &[(opt_out, "true")]).await.unwrap();
        source.write("copy", destination.path(), &[]).await.unwrap();
    }
}

#[tokio::test]
async fn encrypted_archive_takes_no_import_without_its_key() {
    let source = Source::new().await;
    let destination = tempfile::tempdir().unwrap();
    source.write("import", destination.path(), &[("CRETO_BACKUP_KEY", KEY)]).await.unwrap();

    let error = source.write("import", destination.path(), &[]).await.unwrap_err();
    assert!(error.contains("the archive is encrypted"), "{error}");
}
