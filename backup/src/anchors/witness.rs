//! The client of C2SP `tlog-witness`.

use super::{log::Log, tree};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::{Credentials, Options, Proxies, Server};
use cretoai_control::api::encode_base64;
use cretoai_verify::anchor::{VerifierKey, Witness};
use std::{
    fmt,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE: usize = 64 << 10;

/// A witness has cosigned so many leaves, and the bucket lacks the last of them.
#[derive(Debug)]
pub(super) struct LongerLog(usize);

impl fmt::Display for LongerLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "it has seen {} anchors, more than the bucket has; nothing is signed until \
             `cretoai-backup copy`, or `undelete` in a versioned S3 bucket, has recovered them; \
             if they were lost with another region, set a new origin",
            self.0
        )
    }
}

pub(super) struct Client {
    key: VerifierKey,
    server: Server,
    /// The size that the witness is believed to have.
    size: AtomicUsize,
}

impl Client {
    pub(super) fn new(witness: &Witness) -> Result<Self> {
        let url = witness.url.as_deref().context("a witness needs a URL")?;
        let options = Options::new(Credentials::default()).proxies(Proxies::from_env());
        let server = Server::with_options(url.trim_end_matches("/add-checkpoint"), &options)?;
        Ok(Self { key: witness.key.clone(), server, size: AtomicUsize::new(0) })
    }

    /// The line with a verified cosignature of the whole log, unless another writer was faster.
    pub(super) async fn cosign(&self, log: &Log) -> Result<Option<String>> {
        self.request(log).await.with_context(|| format!("witness {}", self.key.name()))
    }

    /// Fails if this witness's newest stored cosignature is not for the leaves that the bucket has.
    pub(super) async fn check_stored(&self, log: &Log) -> Result<()> {
        let newest = log.tail().iter().rev().find_map(|entry| {
            let signature = entry.cosignatures.lines().find_map(|line| self.key.signature(line));
            Some((entry.leaf.index + 1, signature?))
        });
        let Some((size, signature)) = newest else { return Ok(()) };
        ensure!(
            self.key.verify(&log.checkpoint(size.try_into()?).await?, &signature).is_some(),
            "one of the first {size} leaves or its cosignature is damaged, and signing could fork \
             the log; recover it from an object version or a replica"
        );
        Ok(())
    }

    async fn request(&self, log: &Log) -> Result<Option<String>> {
        let (checkpoint, signature) = log.sign(log.size()).await?;
        let mut old = self.size.load(Relaxed);
        for _ in 0..3 {
            let mut body = format!("old {old}\n");
            for subtree in tree::consistency(old, log.size()) {
                body += &(encode_base64(&log.root(subtree).await?.0) + "\n");
            }
            body += &format!("\n{checkpoint}\n{signature}");
            let response =
                self.server.post("/add-checkpoint", body.into(), MAX_RESPONSE, TIMEOUT).await?;
            let text = String::from_utf8_lossy(&response.body);
            match (response.status.as_u16(), text.trim().parse::<usize>()) {
                (200, _) => {
                    self.size.store(log.size(), Relaxed);
                    let mut found = text.lines().filter_map(|line| self.key.signature(line));
                    let valid = found.find(|it| self.key.verify(&checkpoint, it).is_some());
                    let valid =
                        valid.context("it sent no valid cosignature of the configured key")?;
                    return Ok(Some(self.key.line(&valid) + "\n"));
                }
                (409, Ok(size)) if size <= log.size() => old = size,
                (409, Ok(size)) => {
                    ensure!(log.has_leaf(size - 1).await?, LongerLog(size));
                    return Ok(None);
                }
                (409 | 422, _) => bail!("it has seen another tree of this log"),
                (403 | 404, _) => bail!("it does not know this log; register the log's key"),
                (status, _) => bail!("it responded with status {status}"),
            }
        }
        bail!("it keeps reporting another size")
    }
}
