//! Restores into nodes that have no chain yet, whole and up to a point, and the chains that go on
//! from there.

use super::{Chain, S3};
use crate::cluster::{Addresses, CLUSTER, Running, addresses, http, start, until};
use cretoai_bucket::{
    BackupError,
    commands::{restore::restore, verify::verify},
    format::point::Point,
};
use cretoai_control::{
    api::{Attestation, decode_base64},
    archive::ArchiveClient,
    client::{ControlClient, ControlError},
    keys::{MlDsa87, SecretKey},
};
use cretoai_node::storage::Storage;
use cretoai_store_harness::{Nobody, open, options};
use cretoai_types::{
    AdminPolicy, Genesis, GenesisMember, Hash, Origin, PublicKey, Receipt, SignedGenesis, decode,
};
use std::path::Path;

/// A node without a chain.
pub(super) struct Empty {
    own: Addresses,
    control: SecretKey,
    client: ControlClient,
    node: Running,
    key: PublicKey,
    attestation: Attestation,
    archive: ArchiveClient,
    pub(super) writer: ArchiveClient,
    volume: tempfile::TempDir,
}

impl Empty {
    pub(super) async fn start() -> Self {
        let volume = tempfile::tempdir().unwrap();
        let all = addresses(1);
        let own = all[0];
        let control = SecretKey::from_seed(&[42; 32]).unwrap();
        let client = ControlClient::new(&control).unwrap();
        let node = start(0, volume.path(), &all, &control);
        let attested = async || client.attest(own.control, &[1; 32], CLUSTER).await.ok();
        let (key, attestation) = until("attestation", attested).await;
        let speaks = |speaker| ArchiveClient::new(speaker, own.control, key.fingerprint());
        let archive = speaks(control.clone());
        let writer = speaks(SecretKey::from_seed(&[8; 32]).unwrap());
        Self { own, control, client, node, key, attestation, archive, writer, volume }
    }

    /// Lets the writer bring the archive of a chain.
    pub(super) async fn open(&self, chain: Hash) {
        let writer = SecretKey::from_seed(&[8; 32]).unwrap().public_key().fingerprint();
        self.archive.open_restore(writer, chain).await.unwrap();
    }

    fn genesis(&self, created_ms: u64) -> Genesis {
        let proof = self.attestation.possession_signature().unwrap();
        let name = self.attestation.pod_name.clone();
        let member = GenesisMember { name, key: self.key.clone(), proof };
        let admins = AdminPolicy::one(self.control.public_key().clone());
        Genesis::new(CLUSTER, admins, vec![member], created_ms)
    }

    /// Begins a chain that continues what was restored of the chain `old`.
    pub(super) async fn continues(self, old: Hash) -> Chain {
        let restored = self.archive.restored().await.unwrap();
        let checkpoint = decode_base64(&restored.checkpoint.unwrap()).unwrap();
        let mut genesis = self.genesis(restored.time_ms);
        genesis.origin = Some(Origin {
            chain_id: old,
            checkpoint: decode(&checkpoint).unwrap(),
            // An operator waits a minute longer; nobody sends an old payload here.
            time_ms: restored.time_ms,
        });
        let genesis = SignedGenesis::sign(genesis, &[&self.control]);
        let Self { own, client, node, key, volume, .. } = self;
        client.put_genesis(own.control, &key, &genesis).await.unwrap();
        let id = genesis.genesis.chain_id();
        Chain { own, key, id, genesis, node, volume }
    }
}

/// The checks of `cretoai verify` with the genesis of the chain that was restored from that of the
/// receipt, and with one that does not go on from it.
fn verify_files(receipt: &[u8], old: &SignedGenesis, new: &SignedGenesis) {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, bytes: &[u8]| {
        let path = folder.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        path
    };
    let receipt = file("receipt", receipt);
    let (old, new) = (file("old", &old.encode()), file("new", &new.encode()));
    let genesis = cretoai_verify::read_genesis(&old).unwrap();
    let verify = |restored: &Path| {
        let mut checks = cretoai_verify::Options::default();
        checks.restored.push(restored.to_owned());
        match checks.verify(&receipt, &genesis) {
            Ok(report) => (true, report.to_string()),
            Err(error) => (false, error.to_string()),
        }
    };
    let (kept, told) = verify(&new);
    assert!(kept && told.contains("continues that history"), "{told}");
    let (kept, told) = verify(&old);
    assert!(!kept && told.contains("is not part of chain"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_chain_goes_on_from_the_backup_of_an_old_one() {
    let (s3, old) = tokio::join!(S3::start(), Chain::born());
    let repository = s3.repository(old.id);
    let ids = old.grow(5).await;
    let made = old.backup(1, &repository).await.unwrap();
    let receipt = http(old.own.clients, &format!("GET /v1/receipts/{}", ids[0]), b"").await.1;
    let old_genesis = old.genesis.clone();
    old.node.stop().await;

    // A node without a chain takes that archive, and from this writer only.
    let empty = Empty::start().await;
    let bring = async || {
        restore(&repository, &made.id, None, None, vec![empty.writer.clone()]).await.map(drop)
    };
    bring().await.unwrap_err();
    empty.open(old.id).await;
    bring().await.unwrap();
    // Repeating the restore changes nothing.
    bring().await.unwrap();
    let restored = empty.archive.restored().await.unwrap();
    assert_eq!((restored.sequence, &restored.chain_hash), (made.sequence, &made.chain_hash));

    // The node takes only a genesis that continues the restored chain.
    let genesis = SignedGenesis::sign(empty.genesis(restored.time_ms), &[&empty.control]);
    let refused = empty.client.put_genesis(empty.own.control, &empty.key, &genesis).await;
    assert!(matches!(refused, Err(ControlError::Refused { status, .. }) if status == 409));
    let new = empty.continues(old.id).await;
    let own = new.own;
    // A backup of the new chain has the old one, even before the first new payload.
    let repository = s3.repository(new.id);
    let early = new.backup(3, &repository).await.unwrap();
    assert_eq!(early.payloads as usize, ids.len());
    // But no third chain could continue it, because no quorum has signed anything in the new one.
    let refused = restore(&repository, &early.id, None, None, Vec::new()).await.unwrap_err();
    assert!(refused.to_string().contains(&old.id.to_string()), "{refused}");
    let later = new.grow(3).await;
    for (n, id) in ids.iter().enumerate() {
        let read = http(own.clients, &format!("GET /v1/payloads/{id}"), b"").await;
        assert_eq!(read, (200, vec![n as u8; 900]));
    }
    // The old records are found by their topic, too.
    let listed = http(own.clients, "GET /v1/records?topic=backed%20up", b"").await.1;
    let listed = String::from_utf8(listed).unwrap();
    assert!(ids.iter().chain(&later).all(|id| listed.contains(id)), "{listed}");
    // The receipt from before verifies, and so does one that the new node gives for the old chain.
    let again = http(own.clients, &format!("GET /v1/receipts/{}", ids[4]), b"").await;
    assert_eq!(again.0, 200, "{}", String::from_utf8_lossy(&again.1));
    for receipt in [&receipt, &again.1] {
        let receipt = Receipt::decode(receipt).unwrap();
        receipt.verify(&old_genesis.genesis, &MlDsa87).unwrap();
        assert!(receipt.is_kept_by(&new.genesis.genesis));
    }
    verify_files(&again.1, &old_genesis, &new.genesis);
    // The new node also proves the time of that payload.
    let receipt = Receipt::decode(&again.1).unwrap();
    let path = format!("GET /v1/records/{}/proposal", receipt.sequence);
    let proposal = decode(&http(own.clients, &path, b"").await.1).unwrap();
    let proof = cretoai_verify::Proof::new(receipt, [0; 16], 0, Some(proposal)).encode();
    cretoai_verify::Verified::new(&proof, &old_genesis.genesis).unwrap();
    // An extract has the payloads of both chains.
    let path = "GET /v1/extracts/backed%20up";
    let mut file = http(own.clients, path, b"").await.1;
    let header = cretoai_verify::extract::Header::read("x".as_ref(), &file[..]).unwrap();
    let records = format!("{path}?cursor=1.0.{}", header.receipt.sequence);
    file.extend(http(own.clients, &records, b"").await.1);
    let (checks, genesis) = (cretoai_verify::Options::default(), &new.genesis.genesis);
    let summary = checks.verify_extract("x".as_ref(), &file[..], genesis, |_| Ok(())).unwrap();
    assert_eq!(summary.payloads as usize, ids.len() + later.len());

    let both = new.backup(2, &repository).await.unwrap();
    assert_eq!(both.payloads as usize, ids.len() + later.len());
    assert_eq!(verify(&repository, &both.id, None).await.unwrap().payloads, both.payloads);
    new.node.stop().await;

    // The database is checked, and made anew, with the old records.
    let (folder, genesis) = (new.volume.path(), &new.genesis.genesis);
    let stopped = Storage::open_stopped(&folder.join("node-0/db"), options()).unwrap();
    let repaired = open(&folder.join("repaired"));
    stopped.rebuild(genesis, &repaired, &mut Nobody, |_, _| {}).unwrap();
    for storage in [&*stopped, &repaired] {
        let verified = storage.verifier().verify(genesis, |_, _| {}).unwrap();
        assert_eq!((verified.faults, verified.payloads), (vec![], both.payloads));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_goes_back_to_the_last_checkpoint_before_a_point() {
    /// Decisions between two checkpoints, if the chain does not pause.
    const INTERVAL: u64 = 64;
    let (s3, old) = tokio::join!(S3::start(), Chain::born());
    let repository = s3.repository(old.id);
    let ids = old.grow(90).await;
    let made = old.backup(1, &repository).await.unwrap();
    old.node.stop().await;
    let (empty, full) = tokio::join!(Empty::start(), Empty::start());
    empty.open(old.id).await;
    let to = async |node: &Empty, point| {
        restore(&repository, &made.id, None, point, vec![node.writer.clone()]).await
    };

    // A point outside of the backup is refused before the node has anything.
    let time = |text: &str| Point::Time(text.parse().unwrap());
    for point in [
        Point::Sequence(made.sequence + 1),
        Point::Sequence(0),
        time("2020-01-01T00:00:00Z"),
        time("2200-01-01T00:00:00Z"),
    ] {
        let refused = to(&empty, Some(point)).await.unwrap_err();
        assert!(matches!(refused, BackupError::Outside { .. }), "{refused}");
        assert!(refused.to_string().contains(&point.to_string()), "{refused}");
    }
    let nothing = empty.archive.restored().await;
    assert!(matches!(nothing, Err(ControlError::Refused { status, .. }) if status == 404));

    let part = to(&empty, Some(Point::Sequence(made.sequence - 1))).await.unwrap();
    assert!((INTERVAL..made.sequence).contains(&part.sequence), "{part:?}");
    assert!(part.payloads < made.payloads);
    let restored = empty.archive.restored().await.unwrap();
    assert_eq!((restored.sequence, &restored.chain_hash), (part.sequence, &part.chain_hash));
    // The time of a checkpoint means that checkpoint.
    assert_eq!(to(&empty, part.time.map(Point::Time)).await.unwrap(), part);

    // A node that has more keeps it, and says so.
    full.open(old.id).await;
    to(&full, None).await.unwrap();
    let refused = to(&full, Some(Point::Sequence(part.sequence))).await.unwrap_err().to_string();
    assert!(refused.contains("empty volume"), "{refused}");
    full.node.stop().await;

    // The new chain has what came before the point, and nothing of what came after it.
    let new = empty.continues(old.id).await;
    let later = new.grow(2).await;
    for (n, id) in ids.iter().enumerate() {
        let (status, _) = http(new.own.clients, &format!("GET /v1/payloads/{id}"), b"").await;
        assert_eq!(status, if (n as u64) < part.payloads { 200 } else { 404 }, "payload {n}");
    }
    // Its backup reaches back to where it began, and names the chain before that.
    let repository = s3.repository(new.id);
    let both = new.backup(2, &repository).await.unwrap();
    assert_eq!(both.payloads, part.payloads + later.len() as u64);
    let node = Empty::start().await;
    node.open(new.id).await;
    let point = Some(Point::Sequence(part.sequence));
    let refused = restore(&repository, &both.id, None, point, vec![node.writer.clone()]).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("the chain that it continues"), "{refused}");
    node.node.stop().await;
    new.node.stop().await;
}
