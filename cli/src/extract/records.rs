//! Rebuilds the records of an extract from the API, one page at a time.
//!
//! A record's chain hash covers its proposal and its vertex ids. The API has all of that but the
//! proposal's origin view, which is searched until the chain hash matches.

use crate::{about, prover::fetch_receipt};
use anyhow::{Context, Result, bail, ensure};
use cretoai_client::{
    Client,
    api::{OutcomeWord, PayloadStatus, RecordPage, RecordView, VertexView},
};
use cretoai_types::{
    Domain, Epoch, Genesis, Hash, Height, NodeId, OutcomeLeaf, Payload, Proposal, Receipt,
    ReceiptProof, RecordLink, Sequence, Tip, Topic, View, merkle_root, outcomes_root,
};
use cretoai_verify::extract::{Content, RecordHead, Scope, write_frame};
use futures::{StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;
use std::{collections::BTreeMap, io::Write, time::Duration};

/// Concurrent requests.
const IN_FLIGHT: usize = 16;
/// The most views that are tried for a proposal: at least a year of one epoch.
const MAX_VIEWS: usize = 1 << 20;
/// More vertices than one decision orders in a lane.
const MAX_ADVANCE: u64 = 1 << 12;
/// Attempts to read what a lagging server does not have yet, and the delay between them.
const ATTEMPTS: usize = 10;
const DELAY: Duration = Duration::from_millis(500);

const NEEDS_ALL_TOPICS: &str = "an extract needs a token that may read all topics";

/// Retention has deleted something that the extract needs.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}; an extract needs its period and the two records before it, so choose a later --since \
     or a server with more history"
)]
struct Pruned(String);

/// Gets JSON, and waits for a server that lags behind the others.
pub(super) async fn fetch<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T> {
    let mut attempt = 1;
    loop {
        let response = client.get_json(path).await?;
        let (code, detail) = response.problem().map(|it| (it.code, it.detail)).unwrap_or_default();
        match code.as_str() {
            "pruned" => return Err(Pruned(detail).into()),
            "unknown_record" | "unknown_vertex" if attempt < ATTEMPTS => attempt += 1,
            _ => return Ok(response.json()?),
        }
        client.prefer_next_server();
        tokio::time::sleep(DELAY).await;
    }
}

pub(super) async fn fetch_record(client: &Client, sequence: u64) -> Result<RecordView> {
    fetch(client, &format!("/v1/records/{sequence}")).await
}

async fn fetch_vertex_id(client: &Client, author: NodeId, height: u64) -> Result<Hash> {
    let vertex: VertexView = fetch(client, &format!("/v1/vertices/{author}/{height}")).await?;
    Ok(vertex.id.parse()?)
}

async fn fetch_content(client: &Client, id: Hash) -> Result<Content> {
    let status: PayloadStatus = about(client, "payloads", &id.to_string(), true).await?.json()?;
    let Payload { key, valid_until_ms, data, .. } =
        status.payload().with_context(|| format!("the server did not send payload {id}"))?;
    Ok(Content { key, valid_until_ms, data })
}

/// The id of a payload whose receipt is from this record.
pub(super) fn executed_id(record: &RecordView) -> Option<&str> {
    let payload = record.payloads.iter().find(|it| it.outcome == OutcomeWord::Executed)?;
    Some(&payload.id)
}

fn leaves(record: &RecordView) -> Result<Vec<OutcomeLeaf>> {
    let sequence = record.sequence;
    let mut leaves = Vec::with_capacity(record.payloads.len());
    for (index, payload) in (0..).zip(&record.payloads) {
        ensure!(payload.index == index, "record {sequence} lacks payloads; {NEEDS_ALL_TOPICS}");
        leaves.push(OutcomeLeaf {
            index,
            topic: payload.topic.clone().map(Topic::new).transpose()?,
            payload: payload.id.parse()?,
            outcome: payload.outcome.outcome(payload.executed_at).context("invalid outcome")?,
        });
    }
    Ok(leaves)
}

/// The vertices of a record in the order of execution: by height above the lane's previous tip,
/// then by lane, rotated by the sequence. `heights` moves to the record's tips.
fn order(
    record: &RecordView,
    authors: &[NodeId],
    heights: &mut BTreeMap<NodeId, u64>,
) -> Result<Vec<(NodeId, u64)>> {
    let (sequence, lanes) = (record.sequence, authors.len() as u64);
    let mut vertices = Vec::new();
    for (lane, (author, tip)) in (0_u64..).zip(authors.iter().zip(&record.lanes)) {
        let base = heights.insert(*author, *tip).unwrap_or(0);
        let advance = tip.checked_sub(base).filter(|advance| *advance <= MAX_ADVANCE);
        let advance = advance.with_context(|| format!("record {sequence} has invalid lanes"))?;
        let turn = (lane + sequence % lanes) % lanes;
        vertices.extend((1..=advance).map(|above| (above, turn, *author, base + above)));
    }
    vertices.sort_unstable();
    Ok(vertices.into_iter().map(|(_, _, author, height)| (author, height)).collect())
}

/// A cursor over the records up to a receipt's.
pub(super) struct Records<'a> {
    client: &'a Client,
    receipt: &'a Receipt,
    /// The validators of each epoch, in the order of their lanes.
    authors: Vec<Vec<NodeId>>,
    /// The next sequence, and the state before it.
    next: u64,
    chain_hash: Hash,
    view: u64,
    tips: BTreeMap<NodeId, Tip>,
}

impl<'a> Records<'a> {
    pub(super) async fn new(
        client: &'a Client,
        genesis: &Genesis,
        receipt: &'a Receipt,
        first: u64,
    ) -> Result<Self> {
        let mut authors: Vec<Vec<NodeId>> = vec![genesis.validators().ids().collect()];
        authors.extend(receipt.epochs.iter().map(|step| step.validators.ids().collect::<Vec<_>>()));
        let (chain_hash, tips) = (genesis.chain_id(), BTreeMap::new());
        let mut records = Self { client, receipt, authors, next: first, chain_hash, view: 0, tips };
        if first > genesis.opening().next().0 {
            records.load_state().await?;
        }
        Ok(records)
    }

    fn authors(&self, epoch: u64) -> Result<&[NodeId]> {
        let authors = usize::try_from(epoch).ok().and_then(|epoch| self.authors.get(epoch));
        authors.map(Vec::as_slice).with_context(|| format!("a record has unknown epoch {epoch}"))
    }

    /// Reads the chain hash and the lanes' tips before the first record.
    async fn load_state(&mut self) -> Result<()> {
        let before = fetch_record(self.client, self.next - 1).await?;
        let first = fetch_record(self.client, self.next).await?;
        self.chain_hash = before.chain_hash.parse()?;
        let kept: Vec<_> = self.authors(first.epoch)?.iter().copied().zip(&first.lanes).collect();
        for (author, height) in self.authors(before.epoch)?.to_vec().into_iter().zip(before.lanes) {
            // The id is needed only if the first record leaves the lane's tip unchanged.
            let id = if height > 0 && kept.contains(&(author, &height)) {
                self.idle_tip(&first, author, height).await?
            } else {
                Hash::ZERO
            };
            self.tips.insert(author, Tip { height: Height(height), id });
        }
        Ok(())
    }

    /// Retention may have deleted the vertex of an idle lane, but certificates still name it.
    async fn idle_tip(&self, first: &RecordView, author: NodeId, height: u64) -> Result<Hash> {
        let error = match fetch_vertex_id(self.client, author, height).await {
            Err(error) if error.is::<Pruned>() => error,
            result => return result,
        };
        let mut receipts = vec![self.receipt.clone()];
        if let Some(id) = executed_id(first) {
            receipts.push(fetch_receipt(self.client, id).await?);
        }
        for receipt in &receipts {
            let tips = match &receipt.proof {
                ReceiptProof::Commit { next, .. } => &next.cut,
                ReceiptProof::Checkpoint(certificate) => &certificate.state.tips,
            };
            let mut lanes = self.authors(receipt.epoch().0)?.iter().zip(tips);
            if let Some((_, tip)) = lanes.find(|(it, tip)| **it == author && tip.height.0 == height)
            {
                return Ok(tip.id);
            }
        }
        Err(error)
    }

    async fn page(&self) -> Result<Vec<RecordView>> {
        let (from, last) = (self.next, self.receipt.sequence.0);
        let path = format!("/v1/records?from={from}&limit={}", (last - from + 1).min(256));
        let page: RecordPage = fetch(self.client, &path).await?;
        if page.records.is_empty() {
            // Unlike a list, this request waits for a lagging server.
            return Ok(vec![fetch_record(self.client, from).await?]);
        }
        Ok(page.records)
    }

    /// Writes the frames of all records.
    pub(super) async fn write(mut self, scope: &Scope, out: &mut impl Write) -> Result<()> {
        let client = self.client;
        while self.next <= self.receipt.sequence.0 {
            let page = self.page().await?;
            let records = self.rebuild(&page).await?;
            let mut ids = Vec::new();
            for (head, leaves) in &records {
                let selected = leaves.iter().filter(|it| scope.selects(it, head.proposal.time_ms));
                ids.extend(selected.map(|leaf| leaf.payload));
            }
            let mut contents =
                stream::iter(ids).map(|id| fetch_content(client, id)).buffered(IN_FLIGHT);
            for (head, leaves) in records {
                write_frame(out, &head)?;
                for leaf in leaves {
                    let is_selected = scope.selects(&leaf, head.proposal.time_ms);
                    let content = if is_selected { contents.try_next().await? } else { None };
                    write_frame(out, &(leaf, content))?;
                }
            }
        }
        Ok(())
    }

    /// Fetches the vertex ids of a page, and moves past its records.
    async fn rebuild(
        &mut self,
        page: &[RecordView],
    ) -> Result<Vec<(RecordHead, Vec<OutcomeLeaf>)>> {
        let client = self.client;
        let mut heights: BTreeMap<NodeId, u64> =
            self.tips.iter().map(|(author, tip)| (*author, tip.height.0)).collect();
        let mut orders = Vec::new();
        for record in page {
            orders.push(order(record, self.authors(record.epoch)?, &mut heights)?);
        }
        let mut ids = stream::iter(orders.concat())
            .map(|(author, height)| fetch_vertex_id(client, author, height))
            .buffered(IN_FLIGHT);
        let mut records = Vec::new();
        for (record, order) in page.iter().zip(orders) {
            let mut vertices = Vec::new();
            for (author, height) in order {
                let id = ids.try_next().await?.context("a vertex is missing")?;
                self.tips.insert(author, Tip { height: Height(height), id });
                vertices.push(id);
            }
            let leaves = leaves(record)?;
            records.push((self.head(record, merkle_root(&vertices), &leaves)?, leaves));
        }
        Ok(records)
    }

    fn head(
        &mut self,
        record: &RecordView,
        vertices: Hash,
        leaves: &[OutcomeLeaf],
    ) -> Result<RecordHead> {
        let (sequence, prev, epoch) = (Sequence(self.next), self.chain_hash, Epoch(record.epoch));
        let tip = |author: &NodeId| self.tips.get(author).copied().unwrap_or_default();
        let cut = self.authors(record.epoch)?.iter().map(tip).collect();
        let mut proposal =
            Proposal { sequence, prev, time_ms: record.time_ms, origin_view: View(0), cut };
        let domain = Domain { chain_id: self.receipt.chain_id, epoch };
        let (outcomes, chain_hash) = (outcomes_root(leaves), record.chain_hash.parse::<Hash>()?);
        // Views grow within an epoch, and restart with the next.
        let start = self.view;
        let views = (0..=u64::MAX).flat_map(|n| [start.checked_sub(n), start.checked_add(n + 1)]);
        for view in views.flatten().take(MAX_VIEWS) {
            proposal.origin_view = View(view);
            let link = RecordLink { digest: proposal.digest(&domain), vertices, outcomes };
            if link.chain_hash(prev, sequence) == chain_hash {
                (self.next, self.chain_hash, self.view) = (sequence.next().0, chain_hash, view);
                return Ok(RecordHead {
                    epoch,
                    proposal,
                    vertices,
                    leaves: leaves.len().try_into()?,
                });
            }
        }
        bail!("the server's record {sequence} does not match its chain hash; {NEEDS_ALL_TOPICS}")
    }
}
