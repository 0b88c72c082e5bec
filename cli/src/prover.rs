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
use anyhow::{Context, Result, ensure};
use cretoai_client::{Client, api::PayloadStatus};
use cretoai_types::{Domain, EpochPin, Genesis, Proposal, Receipt, decode};
use cretoai_verify::{Proof, TrustFile, Verified};
use futures::lock::Mutex;
use std::{path::Path, sync::Arc};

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
        epochs::update(self.client, trust).await?;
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

/// Builds the proof file of an executed payload. The payload's data comes with it.
pub(crate) async fn build_proof(client: &Client, receipt: Receipt) -> Result<(Proof, Vec<u8>)> {
    let id = receipt.leaf.payload;
    let status: PayloadStatus = fetch_payload(client, &id.to_string(), true).await?.json()?;
    let payload = status.payload().filter(|payload| payload.id(receipt.chain_id) == id);
    let payload = payload.with_context(|| format!("the server did not send payload {id}"))?;
    let proposal = fetch_proposal(client, &receipt).await?;
    let proof = Proof::new(receipt, payload.key, payload.valid_until_ms, Some(proposal));
    Ok((proof, payload.data))
}

async fn fetch_proposal(client: &Client, receipt: &Receipt) -> Result<Proposal> {
    let sequence = receipt.sequence;
    let path = format!("/v1/records/{sequence}/proposal");
    let response = client.get_when_known(&path, false).await?;
    let domain = Domain { chain_id: receipt.chain_id, epoch: receipt.epoch() };
    let proposal = decode::<Proposal>(&response.octets()?).ok();
    let proposal = proposal.filter(|it| it.digest(&domain) == receipt.record.digest);
    proposal.with_context(|| format!("the server's record {sequence} does not match the receipt"))
}
