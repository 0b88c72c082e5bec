//! Fetches receipts from a server, checks them, and builds proof files from the API's responses.
//!
//! No response is trusted: a receipt must verify, and the rest of a proof file must hash to values
//! in the receipt.

use crate::{
    epochs::{self, Form, fetch_genesis},
    fetch_payload,
    known_epochs::{self, Source},
    signed_points,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::{
    Client,
    api::{NodeStatus, PayloadStatus, RecordView, VertexView},
};
use cretoai_types::{
    Domain, EpochPin, Genesis, Hash, Height, NodeId, Proposal, Receipt, ReceiptProof, Tip, View,
};
use cretoai_verify::{Proof, TrustFile, Verified};
use futures::lock::Mutex;
use std::{path::Path, sync::Arc};

/// The most views that are tried for a proposal's origin view. A view lasts up to a minute under
/// load, so these cover at least a year of one epoch.
const MAX_VIEWS: usize = 1 << 20;

/// A server's chain.
pub(crate) struct Prover<'a> {
    client: &'a Client,
    home: Option<&'a Path>,
    pin: Option<EpochPin>,
    /// The genesis that the server sent. Only a pin, or the user's own copy, authenticates it.
    pub(crate) genesis: Genesis,
    /// The user's trust file, and the epochs of that file and of the server so far.
    trust_file: Option<&'a Path>,
    trust: Mutex<Arc<TrustFile>>,
}

/// Fetches a payload's receipt, waiting until it exists. It is decoded but not verified.
pub(crate) async fn fetch_receipt(client: &Client, id: &str, short: bool) -> Result<Receipt> {
    let bytes = if short { client.short_receipt(id).await? } else { client.receipt(id).await? };
    let receipt = Receipt::decode(&bytes).context("the server did not send a receipt")?;
    let found = receipt.leaf.payload;
    ensure!(
        id.trim().parse() == Ok(found),
        "the server sent the receipt of payload {found}, not of {id}"
    );
    Ok(receipt)
}

impl<'a> Prover<'a> {
    pub(crate) async fn new(
        client: &'a Client,
        home: Option<&'a Path>,
        pin: Option<EpochPin>,
        form: &'a Form,
    ) -> Result<Self> {
        let (genesis, trust_file) = (fetch_genesis(client, None).await?, form.epochs.as_deref());
        let stored = trust_file.map_or(Ok(None), |path| epochs::load(path, &genesis, pin))?;
        let trust = Mutex::new(Arc::new(stored.unwrap_or_else(|| TrustFile::new(&genesis))));
        Ok(Self { client, home, pin, genesis, trust_file, trust })
    }

    /// Verifies a receipt against the server's epochs, the pin and the epochs of earlier runs.
    pub(crate) async fn verify(&self, receipt: &Receipt) -> Result<Verified> {
        let mut shared = self.trust.lock().await;
        let trust = Arc::make_mut(&mut shared);
        let known = trust.chain().newest().epoch.0 as usize;
        // A long receipt verifies by itself, so the server's epochs only add to it.
        let is_complete = !receipt.is_short() && self.trust_file.is_none();
        if is_complete && receipt.chain_id == trust.chain().chain_id() {
            trust.extend(receipt.epochs.iter().skip(known).cloned())?;
        }
        match epochs::update(self.client, trust).await {
            Err(error) if is_complete && error.is::<cretoai_client::Error>() => {}
            result => result?,
        }
        let verified = Verified::with_trust(&receipt.encode(), &self.genesis, trust)?;
        let verified = verified.with_pin(self.pin)?;
        // Unlike an old receipt, a server must have reached the pin.
        self.pin.map_or(Ok(()), |pin| trust.chain().check_pin(pin))?;
        let verified = known_epochs::check(self.home, verified, self.pin, Source::Server)?;
        self.trust_file.map_or(Ok(()), |path| epochs::save(path, trust))?;
        signed_points::note(self.home, &verified);
        Ok(verified)
    }

    /// The epochs that the verified receipts needed.
    pub(crate) async fn trust(&self) -> Arc<TrustFile> {
        Arc::clone(&*self.trust.lock().await)
    }
}

/// Builds the proof file of an executed payload. If the record's time cannot be proved, it warns
/// and leaves the time out.
pub(crate) async fn build_proof(client: &Client, receipt: Receipt) -> Result<Proof> {
    let id = receipt.leaf.payload;
    let status: PayloadStatus = fetch_payload(client, &id.to_string(), true).await?.json()?;
    let payload = status.payload().filter(|payload| payload.id(receipt.chain_id) == id);
    let payload = payload.with_context(|| format!("the server did not send payload {id}"))?;
    let proposal = proposal(client, &receipt).await.inspect_err(|error| {
        eprintln!("cretoai: warning: the proof of payload {id} has no time: {error:#}");
    });
    Ok(Proof::new(receipt, payload.key, payload.valid_until_ms, proposal.ok()))
}

/// Reconstructs the proposal of a receipt's record. The API has all of its fields but the origin
/// view, which is searched until the digest matches.
async fn proposal(client: &Client, receipt: &Receipt) -> Result<Proposal> {
    let (sequence, epoch) = (receipt.sequence, receipt.epoch());
    let record: RecordView = client.get_json(&format!("/v1/records/{sequence}")).await?.json()?;
    let (later_tips, later_view) = match &receipt.proof {
        ReceiptProof::Commit { next, .. } => (&next.cut, Some(next.origin_view.0)),
        ReceiptProof::Checkpoint(certificate) => {
            let status: NodeStatus = client.get_json("/v1/status").await?.json()?;
            let is_current =
                status.epoch == epoch.0 && status.chain_id == Some(receipt.chain_id.to_string());
            (&certificate.state.tips, is_current.then_some(status.view))
        }
    };
    let page = if receipt.is_short() {
        epochs::fetch_page(client, epoch.0 - 1).await?
    } else {
        Vec::new()
    };
    let authors: Vec<NodeId> = match page.first().or(receipt.epochs.last()) {
        Some(step) => step.validators.ids().collect(),
        None => (0..).map(NodeId).take(later_tips.len()).collect(),
    };
    let mut cut = Vec::new();
    for ((author, height), later) in authors.iter().zip(record.lanes).zip(later_tips) {
        // The certificate has the tip of an idle lane, whose vertex retention may have deleted.
        let id = if later.height.0 == height {
            later.id
        } else if height == 0 {
            Hash::ZERO
        } else {
            let path = format!("/v1/vertices/{author}/{height}");
            client.get_json(&path).await?.json::<VertexView>()?.id.parse()?
        };
        cut.push(Tip { height: Height(height), id });
    }
    let (prev, time_ms) = (receipt.previous, record.time_ms);
    let mut proposal = Proposal { sequence, prev, time_ms, origin_view: View(0), cut };
    let domain = Domain { chain_id: receipt.chain_id, epoch };
    // A lagging server may report an earlier view than the record's, so search in both directions.
    let start = later_view.unwrap_or(0);
    let views = (0..=u64::MAX).flat_map(|n| [start.checked_sub(n), start.checked_add(n + 1)]);
    for view in views.flatten().take(MAX_VIEWS) {
        proposal.origin_view = View(view);
        if proposal.digest(&domain) == receipt.record.digest {
            return Ok(proposal);
        }
    }
    bail!("the server's record {sequence} does not match the receipt")
}
