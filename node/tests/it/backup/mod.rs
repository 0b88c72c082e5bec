//! A real node backed up to a real S3 server, SeaweedFS. A backup is made, verified, grown and
//! exported, and a damaged one is refused.

mod bad_days;
mod continuous;
mod encrypted;
mod history;
mod last_copy;
mod pruned;
mod restore;
mod time_ahead;

use crate::cluster::{Addresses, CLUSTER, Running, addresses, birth, http, start, until};
use cretoai_bucket::{
    BackupError,
    backend::bucket::{Bucket, PATIENCE, RETRY},
    commands::{
        create::{Created, Subject, create},
        file,
        prune::{Retention, prune},
        verify::verify,
    },
    repository::Repository,
};
use cretoai_control::{
    archive::ArchiveClient,
    client::{ControlClient, ControlError},
    keys::SecretKey,
};
use cretoai_test_support::paths;
use cretoai_types::{Hash, PublicKey, SignedGenesis};
use futures::future::join_all;
use std::{
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::SystemTime,
};

const BUCKET: &str = "backups";

/// The S3 server. `make tools` installs it.
struct S3 {
    /// `None` for the server at `CRETO_TEST_S3`, which all tests of `make test` share.
    process: Option<Child>,
    address: SocketAddr,
    prefix: String,
    _folder: tempfile::TempDir,
}

impl S3 {
    async fn start() -> Self {
        Self::at(std::env::var("CRETO_TEST_S3").ok().map(|it| it.parse().unwrap())).await
    }

    /// A server of its own, for a test that allows no slow response.
    async fn exclusive() -> Self {
        Self::at(None).await
    }

    async fn at(shared: Option<SocketAddr>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let free: Vec<SocketAddr> =
            addresses(3).iter().flat_map(|a| [a.control, a.clients, a.metrics, a.quic]).collect();
        let (address, prefix) =
            (shared.unwrap_or(free[0]), format!("some/{:x}", rand::random::<u64>()));
        let mut command = Command::new(paths::from_package("../scripts/lib/s3-server"));
        command
            .arg(address.ip().to_string())
            .arg(folder.path())
            .arg(BUCKET)
            .args(free[..10].iter().map(|free| free.port().to_string()))
            .env("AWS_ACCESS_KEY_ID", "key")
            .env("AWS_SECRET_ACCESS_KEY", "secret")
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let process = shared.is_none().then(|| command.spawn().unwrap());
        let server = Self { process, address, prefix, _folder: folder };
        // Retries would back off for up to 15 seconds while the server starts.
        let probe = Bucket { retry: std::time::Duration::ZERO, ..server.bucket() };
        let repository = probe.repository(Hash::ZERO).unwrap();
        until("the S3 server", async || repository.backups().list().await.ok()).await;
        server
    }

    fn bucket(&self) -> Bucket {
        Bucket {
            bucket: BUCKET.into(),
            prefix: self.prefix.clone(),
            endpoint: Some(format!("http://{}", self.address)),
            region: "us-east-1".into(),
            ca: None,
            virtual_hosted: false,
            kms_key: None,
            access_key_id: "key".into(),
            secret_access_key: "secret".into(),
            session_token: None,
            encryption_key: None,
            retry: RETRY,
            patience: PATIENCE,
        }
    }

    fn repository(&self, chain: Hash) -> Repository {
        self.bucket().repository(chain).unwrap()
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }
}

/// A chain of one node.
struct Chain {
    own: Addresses,
    key: PublicKey,
    id: Hash,
    genesis: SignedGenesis,
    node: Running,
    volume: tempfile::TempDir,
}

impl Chain {
    async fn born() -> Self {
        let volume = tempfile::tempdir().unwrap();
        let all = addresses(1);
        let admin = SecretKey::from_seed(&[42; 32]).unwrap();
        let client = ControlClient::new(&admin).unwrap();
        let node = start(0, volume.path(), &all, &admin);
        let (signed, keys) = birth(&client, &all, &admin).await;
        let (own, key) = (all[0], keys[0].clone());
        let id = signed.genesis.chain_id();
        Self { own, key, id, genesis: signed, node, volume }
    }

    /// Submits payloads, and waits until they are final. Returns their ids.
    async fn grow(&self, payloads: u8) -> Vec<String> {
        let mut ids = Vec::new();
        for n in 0..payloads {
            let (status, body) = until("a final payload", async || {
                let line = "POST /v1/payloads?wait=20000&topic=backed%20up";
                let answer = http(self.own.clients, line, &[n; 900]).await;
                (answer.0 != 503).then_some(answer)
            })
            .await;
            assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
            let json: serde_json::Value = serde_json::from_slice(&body).unwrap();
            ids.push(json["id"].as_str().unwrap().to_owned());
        }
        ids
    }

    /// Submits so many MiB of payloads that cannot be compressed.
    async fn fill(&self, mib: usize) {
        let payload = async || {
            let mut body = vec![0_u8; 128 << 10];
            rand::fill(&mut body[..]);
            until("a final payload", async || {
                let answer = http(self.own.clients, "POST /v1/payloads?wait=20000", &body).await;
                (answer.0 == 200).then_some(())
            })
            .await;
        };
        for _ in 0..mib {
            join_all((0..8).map(|_| payload())).await;
        }
    }

    /// The archive for the holder of the control key.
    fn control(&self) -> ArchiveClient {
        let control = SecretKey::from_seed(&[42; 32]).unwrap();
        ArchiveClient::new(control, self.own.control, self.key.fingerprint())
    }

    /// Waits until a backup has read the whole archive.
    async fn until_read(&self) {
        let control = self.control();
        until("the end of the archive", async || {
            let read = control.progress().await.ok()?;
            (read.sequence == read.end).then_some(())
        })
        .await;
    }

    /// Opens the archive for a new reader key, as the operator does.
    async fn reader(&self, seed: u8) -> ArchiveClient {
        let reader = SecretKey::from_seed(&[seed; 32]).unwrap();
        self.control().open(reader.public_key().fingerprint()).await.unwrap();
        ArchiveClient::new(reader, self.own.control, self.key.fingerprint())
    }

    async fn backup(&self, seed: u8, to: &Repository) -> Result<Created, BackupError> {
        let subject = subject(self.id);
        let reader = self.reader(seed).await;
        let created = create(&reader, to, subject).await;
        reader.close().await.unwrap();
        created
    }
}

/// The subject of a backup whose archive is opened now.
fn subject(chain_id: Hash) -> Subject {
    let opened_at = SystemTime::now().try_into().unwrap();
    Subject { chain_id, cluster: "ns/prod".into(), node: "node-0".into(), opened_at }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_is_backed_up_grows_and_every_backup_is_proven_or_refused() {
    let (s3, chain) = tokio::join!(S3::start(), Chain::born());
    let repository = s3.repository(chain.id);
    chain.grow(5).await;

    // No checkpoint covers the last payload yet.
    let first = chain.backup(1, &repository).await.unwrap();
    assert_eq!(first.payloads, 5);
    assert!(first.new_data > 0 && first.new_data == first.size, "{first:?}");
    let proven = verify(&repository, &first.id, None).await.unwrap();
    assert_eq!((proven.sequence, proven.payloads), (first.sequence, 5));

    // Without new records, nothing is uploaded. With new records, the next backup has them.
    let same = chain.backup(2, &repository).await.unwrap();
    assert_eq!((same.sequence, same.new_data), (first.sequence, 0));
    chain.grow(2).await;
    let grown = chain.backup(3, &repository).await.unwrap();
    assert_eq!(grown.payloads, 7);
    assert!(grown.sequence > first.sequence);
    verify(&repository, &grown.id, grown.chain_hash.parse().ok()).await.unwrap();

    // The id and the chain hash name one backup: an older one is not taken for a newer one.
    let older = verify(&repository, &first.id, grown.chain_hash.parse().ok()).await.unwrap_err();
    assert!(older.to_string().contains(&first.id), "{older}");

    // One file, and back into another place.
    let folder = tempfile::tempdir().unwrap();
    for name in ["backup.tar.zst", "backup.tar.gz"] {
        let path = folder.path().join(name);
        file::export(&repository, &grown.id, &path).await.unwrap();
        assert_eq!(file::verify(&path, chain.id).unwrap().payloads, 7, "{name}");
        let other = file::verify(&path, Hash([7; 32])).unwrap_err().to_string();
        assert!(other.contains(&chain.id.to_string()), "{other}");
        let prefix = format!("from/{name}");
        let elsewhere = Bucket { prefix, ..s3.bucket() }.repository(chain.id).unwrap();
        assert_eq!(file::import(&elsewhere, &path).await.unwrap(), grown.id);
        assert_eq!(verify(&elsewhere, &grown.id, None).await.unwrap().payloads, 7, "{name}");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes.truncate(bytes.len() - 20);
        let cut = folder.path().join(format!("cut-{name}"));
        std::fs::write(&cut, bytes).unwrap();
        file::verify(&cut, chain.id).unwrap_err();
        let nowhere = Bucket { prefix: "cut".into(), ..s3.bucket() };
        let nowhere = nowhere.repository(chain.id).unwrap();
        file::import(&nowhere, &cut).await.unwrap_err();
        assert_eq!(nowhere.backups().list().await.unwrap(), []);
    }

    // Only verified backups count for retention, and the newest stays.
    let gone = prune(&repository, Retention { count: Some(1), max_age: None }, None, &[]).await;
    let mut others = vec![first.id.clone(), same.id.clone()];
    others.sort();
    others.dedup();
    assert_eq!((gone.backups, gone.objects, gone.failure), (others, 0, None));
    verify(&repository, &grown.id, None).await.unwrap();

    // A missing object and one with another content are named.
    let manifest = repository.backups().manifest(&grown.id).await.unwrap();
    let object = manifest.segments[0].object;
    repository.blobs().remove(&object.name()).await.unwrap();
    let missing = verify(&repository, &grown.id, None).await.unwrap_err();
    assert!(missing.to_string().contains(&object.hash.to_string()), "{missing}");
    chain.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reader_of_an_archive_may_read_it_while_it_is_open_and_nothing_else() {
    let chain = Chain::born().await;
    chain.grow(1).await;
    let reader = chain.reader(7).await;
    assert!(!reader.lineage().await.unwrap().is_empty());
    assert!(!reader.records(1).await.unwrap().is_empty());
    let control = chain.control();
    let read = control.progress().await.unwrap();
    assert!(read.sequence > 0 && read.sequence == read.end, "{read:?}");
    // So whoever holds the control key makes a backup without an operator.
    assert!(!control.lineage().await.unwrap().is_empty());
    assert!(!control.records(1).await.unwrap().is_empty());
    let strange = ControlClient::new(&SecretKey::from_seed(&[7; 32]).unwrap()).unwrap();
    let status = strange.status(chain.own.control, &chain.key).await;
    assert!(matches!(status, Err(ControlError::Refused { status, .. }) if status == 403));
    let attested = strange.attest(chain.own.control, &[1; 32], CLUSTER).await;
    assert!(matches!(attested, Err(ControlError::Refused { status, .. }) if status == 403));
    reader.close().await.unwrap();
    let closed = control.progress().await;
    assert!(matches!(closed, Err(ControlError::Refused { status, .. }) if status == 409));
    let closed = reader.lineage().await.unwrap_err();
    assert!(matches!(closed, ControlError::Handshake { .. }), "{closed}");
    chain.node.stop().await;
}
