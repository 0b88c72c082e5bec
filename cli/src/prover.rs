//! Fetches receipts from a server, checks them, and builds proof files from the API's responses.
//!
//! No response is trusted: a receipt must verify, and the rest of a proof file must hash to values
//! in the receipt.

use crate::{
    about,
    known_epochs::{self, Source},
    signed_points,
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::{
    Client, OCTETS,
    api::{NodeStatus, PayloadStatus, RecordView, VertexView},
};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    Domain, EpochChain, EpochPin, EpochStep, Genesis, Hash, Height, NodeId, Proposal, Receipt,
    ReceiptProof, Tip, View, decode,
};
use cretoai_verify::{Proof, Verified, verify_genesis};
use std::path::Path;

/// The most views that are tried for a proposal's origin view. A view lasts up to a minute under
/// load, so these cover at least a year of one epoch.
const MAX_VIEWS: usize = 1 << 20;

/// The most pages of `GET /v1/epochs` that are read. A receipt could not hold more epochs.
const MAX_PAGES: usize = 256;

/// A server's chain.
pub(crate) struct Prover<'a> {
    client: &'a Client,
    home: Option<&'a Path>,
    pin: Option<EpochPin>,
    /// The genesis that the server sent. Only a pin, or the user's own copy, authenticates it.
    pub(crate) genesis: Genesis,
}

/// Fetches a payload's receipt, waiting until it exists. It is decoded but not verified.
pub(crate) async fn fetch_receipt(client: &Client, id: &str) -> Result<Receipt> {
    let response = about(client, "receipts", id, false).await?.success()?;
    let not_a_receipt = || format!("{} did not send a receipt", response.server);
    let receipt = Receipt::decode(&response.body).with_context(not_a_receipt)?;
    if let Some(kind) = response.header("content-type").filter(|kind| !kind.starts_with(OCTETS)) {
        bail!("{}: the content type is {kind:?}, not {OCTETS}", not_a_receipt());
    }
    let found = receipt.leaf.payload;
    ensure!(
        id.trim().parse() == Ok(found),
        "{} sent the receipt of payload {found}, not of {id}",
        response.server
    );
    Ok(receipt)
}

impl<'a> Prover<'a> {
    pub(crate) async fn new(
        client: &'a Client,
        home: Option<&'a Path>,
        pin: Option<EpochPin>,
    ) -> Result<Self> {
        let response = client.get("/v1/genesis").await?.success()?;
        let signed = verify_genesis(&response.body);
        let signed = signed.with_context(|| format!("GET /v1/genesis of {}", response.server))?;
        Ok(Self { client, home, pin, genesis: signed.genesis })
    }

    /// Verifies a receipt against the server's epochs, the pin and the epochs of earlier runs.
    pub(crate) async fn verify(&self, receipt: &Receipt) -> Result<Verified> {
        let verified = Verified::new(&receipt.encode(), &self.genesis)?;
        let epochs = self.epochs(receipt.epochs.clone()).await?;
        let verified = verified.with_epochs(&epochs)?.with_pin(self.pin)?;
        // Unlike an old receipt, a server must have reached the pin.
        self.pin.map_or(Ok(()), |pin| epochs.check_pin(pin))?;
        let verified = known_epochs::check(self.home, verified, self.pin, Source::Server)?;
        signed_points::note(self.home, &verified);
        Ok(verified)
    }

    /// Extends epoch steps by as many as the server provides.
    async fn epochs(&self, mut steps: Vec<EpochStep>) -> Result<EpochChain> {
        for _ in 0..MAX_PAGES {
            let response = self.client.get(&format!("/v1/epochs?from={}", steps.len())).await;
            let page = response.and_then(|response| response.success()).ok();
            match page.and_then(|page| decode::<Vec<EpochStep>>(&page.body).ok()) {
                Some(page) if !page.is_empty() => steps.extend(page),
                _ => break,
            }
        }
        EpochChain::verify(&self.genesis, &steps, &MlDsa87).context("the server's epochs")
    }
}

/// Builds the proof file of an executed payload. If the record's time cannot be proved, it warns
/// and leaves the time out.
pub(crate) async fn build_proof(client: &Client, receipt: Receipt) -> Result<Proof> {
    let id = receipt.leaf.payload;
    let status: PayloadStatus = about(client, "payloads", &id.to_string(), true).await?.json()?;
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
    let authors: Vec<NodeId> = match receipt.epochs.last() {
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
