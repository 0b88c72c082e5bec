//! The archive at port 9000: how a backup reads a node's chain, and how a restore writes one.
//! The keys that may send a request are in parentheses.
//!
//! - `PUT /v1/archive` (control) takes [`OpenArchive`]. Returns 204: the node keeps a frozen copy
//!   of its database for this reader, once a checkpoint covers its records.
//! - `GET /v1/archive` (control) returns [`Read`]: how far the reader is; 409 without an open
//!   archive.
//! - `DELETE /v1/archive` (control, reader) returns 204: the copy is gone.
//! - `GET /v1/archive/lineage` (reader) returns the encoded lineage.
//! - `GET /v1/archive/records?from=N` (reader) returns frames: whole records from N on; 404
//!   `pruned` if the node deleted record N; 409 `blocks_only`.
//! - `GET /v1/archive/info` (reader) returns [`ArchiveInfo`].
//! - `GET /v1/archive/blocks?from=N` (reader) returns segment blocks: whole records from N on; 404
//!   `pruned`.
//! - `GET /v1/archive/snapshot` (reader) returns the encoded snapshot; empty if there is none.
//! - `GET /v1/archive/tail` (reader) returns the encoded tail; empty unless the archive lacks
//!   records that were final when it was opened.
//! - `PUT /v1/archiver` (control) takes [`OpenArchive`]. Returns 204: this key may read the live
//!   database until the node restarts.
//! - `DELETE /v1/archiver` (control) returns 204.
//! - `GET /v1/archiver/lineage` (control, archiver) returns the encoded lineage.
//! - `GET /v1/archiver/snapshot` (control, archiver) returns the encoded snapshot; empty if there
//!   is none.
//! - `GET /v1/archiver/increment?after=N&epoch=E` (control, archiver) returns the encoded
//!   increment; 404 `pruned`.
//! - `PUT /v1/archiver/watermark` (control, archiver) takes [`SetWatermark`]. Returns
//!   [`PruningStatus`].
//! - `POST /v1/archiver/cutoff` (control, archiver) takes [`Cutoff`]. Returns 204 once it is final.
//! - `POST /v1/archiver/loss` (control, archiver) does the same for a [`Loss`].
//! - `POST /v1/admin-events` (control) takes [`AdminEvents`]. Returns 204 once they are final.
//! - `PUT /v1/restore` (control) takes [`OpenRestore`]. Returns 204: the node takes an archive of
//!   this chain from this writer.
//! - `GET /v1/restore` (control) returns [`Restored`]; 404 before there is one.
//! - `PUT /v1/restore/lineage` (writer) takes the encoded lineage. Returns [`Restored`]: up to
//!   where the node has it already.
//! - `PUT /v1/restore/records` (writer) takes frames: whole records. Returns [`Restored`].
//! - `PUT /v1/restore/plan` (writer) takes [`RestorePlan`]. Returns [`Restored`]; 507 `no_space`.
//! - `PUT /v1/restore/blocks` (writer) takes segment blocks: whole records. Returns [`Restored`].
//! - `PUT /v1/restore/epoch-ends` (writer) takes the encoded list of the headers of records that end
//!   epochs, and that precede the restored ones. Returns [`Restored`].
//! - `PUT /v1/restore/tail` (control, writer) takes the encoded tail of a restored chain. Returns
//!   204: the node keeps it until it is resubmitted; 400 `bad_tail`.
//!
//! The rule: reader and writer are keys that are made for one backup or one restore. Such a key
//! admits to these paths and to nothing else, and it is no key of the chain.

use crate::{
    admin::{ADMIN_EVENTS_PATH, AdminEvents},
    api::{CONTROL_ALPN, MAX_BODY, Problem},
    archiver::{Cutoff, Loss, PruningStatus, SetWatermark},
    client::{ControlError, connect},
    keys::SecretKey,
    tls::{self, Expect},
};
use cretoai_types::Hash;
use http::{Method, Request, header};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{future::Future, net::SocketAddr, sync::Arc, time::Duration};

/// The path that opens and closes the archive.
pub const ARCHIVE_PATH: &str = "/v1/archive";
/// The path of the certificates.
pub const LINEAGE_PATH: &str = "/v1/archive/lineage";
/// The path of the records.
pub const RECORDS_PATH: &str = "/v1/archive/records";
/// The path that describes the open archive.
pub const INFO_PATH: &str = "/v1/archive/info";
/// The path of the records as segment blocks.
pub const BLOCKS_PATH: &str = "/v1/archive/blocks";
/// The path of the snapshot.
pub const SNAPSHOT_PATH: &str = "/v1/archive/snapshot";
/// The path of the final records after the archive's checkpoint.
pub const TAIL_PATH: &str = "/v1/archive/tail";
/// The path that takes those records after a restore.
pub const RESTORE_TAIL_PATH: &str = "/v1/restore/tail";
/// The path that admits the continuous archiver.
pub const ARCHIVER_PATH: &str = "/v1/archiver";
/// The path of the live database's certificates.
pub const ARCHIVER_LINEAGE_PATH: &str = "/v1/archiver/lineage";
/// The path of the live database's newest snapshot.
pub const ARCHIVER_SNAPSHOT_PATH: &str = "/v1/archiver/snapshot";
/// The path of newly certified records.
pub const INCREMENT_PATH: &str = "/v1/archiver/increment";
/// The path that takes the archive watermark.
pub const WATERMARK_PATH: &str = "/v1/archiver/watermark";
/// The path that logs a cutoff in the chain.
pub const CUTOFF_PATH: &str = "/v1/archiver/cutoff";
/// The path that logs an accepted loss in the chain.
pub const LOSS_PATH: &str = "/v1/archiver/loss";
/// The path that takes the last records of the epochs that a restore leaves out.
pub const RESTORE_EPOCH_ENDS_PATH: &str = "/v1/restore/epoch-ends";
/// The path that takes the plan of a restore.
pub const RESTORE_PLAN_PATH: &str = "/v1/restore/plan";
/// The path that takes segment blocks.
pub const RESTORE_BLOCKS_PATH: &str = "/v1/restore/blocks";
/// The path that lets an archive in.
pub const RESTORE_PATH: &str = "/v1/restore";
/// The path that takes the certificates.
pub const RESTORE_LINEAGE_PATH: &str = "/v1/restore/lineage";
/// The path that takes records.
pub const RESTORE_RECORDS_PATH: &str = "/v1/restore/records";

/// An answer with records ends after the record that brings it to so many bytes.
pub const SEGMENT: usize = 16 << 20;
/// A response with blocks continues to the next certificate, but only up to this size.
pub const MAX_UNCERTIFIED: usize = 4 * SEGMENT;
/// The most bytes of one response with records: it may end with the largest record, in which each
/// of 31 lanes advances by 64 full vertices.
pub const MAX_SEGMENT: usize = MAX_UNCERTIFIED + 31 * 64 * (288 << 10);
/// The most bytes of a lineage. An epoch of 31 validators takes 180 KiB.
pub const MAX_LINEAGE: usize = 256 << 20;
/// The most bytes of a tail. A node leaves out the records beyond it, and the backup names them.
pub const MAX_TAIL: usize = 128 << 20;

/// How long a node may be silent.
const SILENCE: Duration = Duration::from_secs(60);
/// How long a connection may take to open.
const CONNECT: Duration = Duration::from_secs(10);

/// Opens the archive for one reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OpenArchive {
    /// The fingerprint of the reader's key, 64 hexadecimal digits.
    pub reader: String,
}

/// How far an archive was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Read {
    /// The last record that the reader got.
    pub sequence: u64,
    /// The last record of the archive.
    pub end: u64,
}

/// The extent and the format of an open archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveInfo {
    /// Whether it must be read as segment blocks. Otherwise it is read as frames, which releases
    /// that know only protocol 1 can restore.
    pub blocks: bool,
    /// The first record.
    pub first: u64,
    /// The last record.
    pub end: u64,
    /// Whether the node prunes only archived records, so that some archive has those before
    /// `first`.
    #[serde(default)]
    pub requires_archived: bool,
}

/// What a restore is going to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestorePlan {
    /// The first record to restore. The node reports earlier ones as pruned.
    pub first: u64,
    /// The compressed size of the records still to send.
    pub bytes: u64,
    /// The payloads still to send.
    pub payloads: u64,
    /// Whether the node stores the records as segments. Sending blocks requires it.
    pub sealed: bool,
    /// Whether the records include an order that hides entries. A release that would ignore the
    /// order refuses this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hides_entries: bool,
}

/// Lets an archive in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OpenRestore {
    /// The fingerprint of the writer's key, 64 hexadecimal digits.
    pub writer: String,
    /// The id of the chain whose archive may come, 64 hexadecimal digits.
    pub chain_id: String,
}

/// How far a node has taken an archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// The chain.
    pub chain_id: String,
    /// The last whole record.
    pub sequence: u64,
    /// The chain hash after it, 64 hexadecimal digits.
    pub chain_hash: String,
    /// The time of that record, Unix milliseconds.
    pub time_ms: u64,
    /// Base64 of the encoded checkpoint that proves it, once that is all.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub checkpoint: Option<String>,
    /// The chain's protocol version at that checkpoint.
    pub protocol: u32,
}

/// One node's archive, to the holder of its control key, of a reader's or of a writer's.
#[derive(Clone)]
pub struct ArchiveClient {
    key: SecretKey,
    address: SocketAddr,
    node: Option<Hash>,
}

impl ArchiveClient {
    /// The node at `address` whose key has the fingerprint `node`, for the holder of `key`.
    #[must_use]
    pub const fn new(key: SecretKey, address: SocketAddr, node: Hash) -> Self {
        Self { key, address, node: Some(node) }
    }

    /// The node at `address`, whatever its key. The caller verifies all that it reads against the
    /// chain id.
    #[must_use]
    pub const fn unpinned(key: SecretKey, address: SocketAddr) -> Self {
        Self { key, address, node: None }
    }

    /// Opens the archive for the holder of the key `reader`, as the holder of the control key. One
    /// that was open is closed.
    ///
    /// # Errors
    /// [`ControlError::Refused`] if the node has no room for it, and every other kind.
    pub async fn open(&self, reader: Hash) -> Result<(), ControlError> {
        let request = OpenArchive { reader: reader.to_string() };
        self.call(Method::PUT, ARCHIVE_PATH, self.json(&request)?, MAX_BODY).await?;
        Ok(())
    }

    /// Asks how far the reader is, as the holder of the control key.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if no archive is open, and every other kind.
    pub async fn progress(&self) -> Result<Read, ControlError> {
        self.read_json(&self.call(Method::GET, ARCHIVE_PATH, Bytes::new(), MAX_BODY).await?)
    }

    /// Lets the holder of the key `writer` bring the archive of a chain into this node, as the
    /// holder of the control key. Said again, it changes nothing.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 409 if the node has a chain, and every other kind.
    pub async fn open_restore(&self, writer: Hash, chain_id: Hash) -> Result<(), ControlError> {
        let request = OpenRestore { writer: writer.to_string(), chain_id: chain_id.to_string() };
        self.call(Method::PUT, RESTORE_PATH, self.json(&request)?, MAX_BODY).await?;
        Ok(())
    }

    /// Asks how far a restore is, as the holder of the control key.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with status 404 if there was none, and every other kind.
    pub async fn restored(&self) -> Result<Restored, ControlError> {
        self.read_json(&self.call(Method::GET, RESTORE_PATH, Bytes::new(), MAX_BODY).await?)
    }

    /// The certificates, encoded.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn lineage(&self) -> Result<Bytes, ControlError> {
        self.call(Method::GET, LINEAGE_PATH, Bytes::new(), MAX_LINEAGE).await
    }

    /// Whole records from the sequence `from` on: one segment, or what is left.
    ///
    /// # Errors
    /// [`ControlError::Refused`] with the code `pruned` if the node deleted that record. A segment
    /// that did not arrive whole is an error, too.
    pub async fn records(&self, from: u64) -> Result<Bytes, ControlError> {
        let path = format!("{RECORDS_PATH}?from={from}");
        self.call(Method::GET, &path, Bytes::new(), MAX_SEGMENT).await
    }

    /// Describes the open archive.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn info(&self) -> Result<ArchiveInfo, ControlError> {
        self.read_json(&self.call(Method::GET, INFO_PATH, Bytes::new(), MAX_BODY).await?)
    }

    /// Segment blocks from the sequence `from` on: about [`SEGMENT`] bytes, up to a certificate or
    /// the end of the archive. See [`MAX_UNCERTIFIED`].
    ///
    /// # Errors
    /// As for [`Self::records`].
    pub async fn blocks(&self, from: u64) -> Result<Bytes, ControlError> {
        let path = format!("{BLOCKS_PATH}?from={from}");
        self.call(Method::GET, &path, Bytes::new(), MAX_SEGMENT).await
    }

    /// The newest snapshot of the archive, encoded, if the node has one.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        let body = self.call(Method::GET, SNAPSHOT_PATH, Bytes::new(), SEGMENT).await?;
        Ok(Some(body).filter(|body| !body.is_empty()))
    }

    /// Returns the encoded tail of the archive, if it has one.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn tail(&self) -> Result<Option<Bytes>, ControlError> {
        let body = self.call(Method::GET, TAIL_PATH, Bytes::new(), MAX_TAIL).await?;
        Ok(Some(body).filter(|body| !body.is_empty()))
    }

    /// Sends the encoded tail of a restored chain.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn put_tail(&self, tail: Bytes) -> Result<(), ControlError> {
        self.call(Method::PUT, RESTORE_TAIL_PATH, tail, MAX_BODY).await?;
        Ok(())
    }

    /// Sends the encoded headers of records that end epochs.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn put_epoch_ends(&self, headers: Bytes) -> Result<(), ControlError> {
        self.put(RESTORE_EPOCH_ENDS_PATH, headers).await?;
        Ok(())
    }

    /// Lets the holder of the key `reader` read certified records from the live database, in place
    /// of the previous one and until the node restarts. Requires the control key.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn admit_archiver(&self, reader: Hash) -> Result<(), ControlError> {
        let request = OpenArchive { reader: reader.to_string() };
        self.call(Method::PUT, ARCHIVER_PATH, self.json(&request)?, MAX_BODY).await?;
        Ok(())
    }

    /// Tells the node which records the bucket holds.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn set_watermark(
        &self,
        request: &SetWatermark,
    ) -> Result<PruningStatus, ControlError> {
        let body = self.call(Method::PUT, WATERMARK_PATH, self.json(request)?, MAX_BODY).await?;
        self.read_json(&body)
    }

    /// Logs a cutoff in the chain.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn log_cutoff(&self, cutoff: &Cutoff) -> Result<(), ControlError> {
        self.call(Method::POST, CUTOFF_PATH, self.json(cutoff)?, MAX_BODY).await?;
        Ok(())
    }

    /// Logs an accepted loss in the chain.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn log_loss(&self, loss: &Loss) -> Result<(), ControlError> {
        self.call(Method::POST, LOSS_PATH, self.json(loss)?, MAX_BODY).await?;
        Ok(())
    }

    /// Stores administrative events as entries. Requires the control key.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn log_admin_events(&self, events: &AdminEvents) -> Result<(), ControlError> {
        self.call(Method::POST, ADMIN_EVENTS_PATH, self.json(events)?, MAX_BODY).await.map(drop)
    }

    /// Revokes the archiver's access. Requires the control key.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn dismiss_archiver(&self) -> Result<(), ControlError> {
        self.call(Method::DELETE, ARCHIVER_PATH, Bytes::new(), MAX_BODY).await?;
        Ok(())
    }

    /// The certificates up to the stable checkpoint, encoded. This needs no open archive.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn live_lineage(&self) -> Result<Bytes, ControlError> {
        self.call(Method::GET, ARCHIVER_LINEAGE_PATH, Bytes::new(), MAX_LINEAGE).await
    }

    /// The encoded newest snapshot of the live database, if it has one.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn live_snapshot(&self) -> Result<Option<Bytes>, ControlError> {
        let body = self.call(Method::GET, ARCHIVER_SNAPSHOT_PATH, Bytes::new(), SEGMENT).await?;
        Ok(Some(body).filter(|body| !body.is_empty()))
    }

    /// The certified records after the sequence `after`, and the ends of the epochs from `epoch`
    /// on, as an encoded increment. This needs no open archive.
    ///
    /// # Errors
    /// As for [`Self::records`].
    pub async fn increment(&self, after: u64, epoch: u64) -> Result<Bytes, ControlError> {
        let path = format!("{INCREMENT_PATH}?after={after}&epoch={epoch}");
        self.call(Method::GET, &path, Bytes::new(), MAX_SEGMENT + MAX_LINEAGE).await
    }

    /// Closes the archive: the copy is removed, and this key is admitted no more.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn close(&self) -> Result<(), ControlError> {
        self.call(Method::DELETE, ARCHIVE_PATH, Bytes::new(), MAX_BODY).await?;
        Ok(())
    }

    /// Hands in the certificates of an archive.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn put_lineage(&self, lineage: Bytes) -> Result<Restored, ControlError> {
        self.put(RESTORE_LINEAGE_PATH, lineage).await
    }

    /// Hands in the next records of an archive.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn put_records(&self, records: Bytes) -> Result<Restored, ControlError> {
        self.put(RESTORE_RECORDS_PATH, records).await
    }

    /// Announces what the restore will send, after each [`Self::put_lineage`].
    ///
    /// # Errors
    /// [`ControlError::Refused`] with the code `no_space` if it does not fit, and every other kind.
    pub async fn plan_restore(&self, plan: &RestorePlan) -> Result<Restored, ControlError> {
        self.put(RESTORE_PLAN_PATH, self.json(plan)?).await
    }

    /// Sends the next records of an archive as segment blocks.
    ///
    /// # Errors
    /// [`ControlError`].
    pub async fn put_blocks(&self, blocks: Bytes) -> Result<Restored, ControlError> {
        self.put(RESTORE_BLOCKS_PATH, blocks).await
    }

    async fn put(&self, path: &str, body: Bytes) -> Result<Restored, ControlError> {
        self.read_json(&self.call(Method::PUT, path, body, MAX_BODY).await?)
    }

    fn json(&self, request: &impl Serialize) -> Result<Bytes, ControlError> {
        let json = serde_json::to_vec(request);
        json.map(Bytes::from).map_err(|error| self.http(error.to_string()))
    }

    fn read_json<T: DeserializeOwned>(&self, answer: &[u8]) -> Result<T, ControlError> {
        serde_json::from_slice(answer)
            .map_err(|error| self.http(format!("unexpected response: {error}")))
    }

    fn http(&self, reason: String) -> ControlError {
        ControlError::Http { address: self.address, reason }
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        most: usize,
    ) -> Result<Bytes, ControlError> {
        let address = self.address;
        let expect = self.node.map_or(Expect::Any, Expect::fingerprint);
        let config = Arc::new(tls::client_config(&self.key, expect, CONTROL_ALPN)?);
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "node")
            .header(header::CONTENT_TYPE, "application/octet-stream")
            .body(Full::new(body))
            .map_err(|error| self.http(error.to_string()))?;
        let (_, stream) = self.in_time(CONNECT, connect(address, config)).await??;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| self.http(error.to_string()))?;
        // How a connection ends is told by the answer that was on it.
        let connection = tokio::spawn(async move { if connection.await.is_err() {} });
        let answer = async {
            let response = self
                .in_time(SILENCE, sender.send_request(request))
                .await?
                .map_err(|error| crate::client::describe(address, &error))?;
            let (head, body) = response.into_parts();
            let body = self.read(body, most).await?;
            if head.status.is_success() {
                return Ok(body);
            }
            let (code, message) = match serde_json::from_slice::<Problem>(&body) {
                Ok(problem) => (problem.code.clone(), problem.sentence()),
                Err(_) => ("unknown".to_owned(), "no reason given".to_owned()),
            };
            Err(ControlError::Refused { address, status: head.status, code, message })
        }
        .await;
        connection.abort();
        answer
    }

    async fn read(&self, mut body: Incoming, most: usize) -> Result<Bytes, ControlError> {
        let mut whole = Vec::new();
        while let Some(frame) = self.in_time(SILENCE, body.frame()).await? {
            let frame = frame.map_err(|error| self.http(format!("truncated response: {error}")))?;
            let Ok(data) = frame.into_data() else { continue };
            if whole.len() + data.len() > most {
                return Err(self.http(format!("the response exceeds {most} bytes")));
            }
            whole.extend_from_slice(&data);
        }
        Ok(whole.into())
    }

    async fn in_time<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, ControlError> {
        let silent = |_| self.http(format!("no response for {} s", limit.as_secs()));
        tokio::time::timeout(limit, work).await.map_err(silent)
    }
}
