//! Fetches the proofs of the orders that a bundle's erased rows cite.
//!
//! A token for bundles may have only the role `extract`, so the proofs are put together from the
//! pages of an extract of `creto.erasure`.

use crate::prover::fetch_receipt;
use anyhow::{Context, Result};
use cretoai_client::{Client, Error};
use cretoai_erasure::TOPIC;
use cretoai_types::{Genesis, Hash, MerklePath, OutcomeLeaf, Receipt, Sequence};
use cretoai_verify::{
    Proof,
    audit::OrderProof,
    extract::{Cursor, Header, PageReader},
};
use std::collections::BTreeSet;

/// Returns the valid orders in these records, and warns of each record that has none to give. It
/// returns `None` if the client may not read orders at all.
pub(super) async fn fetch_orders(
    client: &Client,
    cited: &BTreeSet<Sequence>,
    geneses: &[Genesis],
) -> Result<Option<Vec<OrderProof>>> {
    let mut all = Vec::new();
    for &sequence in cited {
        let cause = match fetch_record(client, sequence, geneses).await {
            Ok(orders) if orders.is_empty() => "a restore has discarded its record".to_owned(),
            Ok(orders) => {
                all.extend(orders);
                continue;
            }
            Err(error) => match error.downcast_ref() {
                Some(Error::Refused { code, .. }) if code == "forbidden_topic" => {
                    eprintln!(
                        "cretoai: warning: the bundle proves no order, because the client may not \
                         read topic {TOPIC}; an auditor may get the verdict `unproved`"
                    );
                    return Ok(None);
                }
                Some(Error::Refused { status, .. })
                    if [403, 404, 410].contains(&status.as_u16()) =>
                {
                    format!("{error:#}")
                }
                _ => return Err(error.context(format!("fetching the order in record {sequence}"))),
            },
        };
        eprintln!(
            "cretoai: warning: the bundle cannot prove order {sequence}, so the auditor will get \
             the verdict `unproved`: {cause}"
        );
    }
    Ok(Some(all))
}

async fn fetch_record(
    client: &Client,
    sequence: Sequence,
    geneses: &[Genesis],
) -> Result<Vec<OrderProof>> {
    let (mut reader, mut proposal) = (PageReader::default(), None);
    let (mut hashes, mut candidates) = (Vec::new(), Vec::new());
    let mut next = Some(Cursor { sequence, frames: 0, last: sequence }.to_string());
    while let Some(cursor) = next {
        let page = client.get(&format!("/v1/extracts/{TOPIC}?cursor={cursor}")).await?.success()?;
        reader.read(&page.body, |head, leaf, content| {
            proposal.get_or_insert_with(|| head.proposal.clone());
            hashes.push(leaf.hash());
            candidates.extend(content.map(|content| (leaf, content)));
        })?;
        next = page.header(Cursor::HEADER).map(str::to_owned);
    }
    let Some((proposal, (first, _))) = proposal.zip(candidates.first()) else {
        return Ok(Vec::new());
    };
    let receipt = receipt_of_record(client, (sequence, proposal.time_ms), first).await?;
    let genesis = geneses.iter().find(|genesis| genesis.chain_id() == receipt.chain_id);
    let genesis = genesis.context("the server has no genesis of the order's chain")?;
    let mut orders = Vec::new();
    for (leaf, content) in candidates {
        let receipt = with_leaf(&receipt, leaf, &hashes)?;
        let proof =
            Proof::new(receipt, content.key, content.valid_until_ms, Some(proposal.clone()));
        orders.extend(Some(OrderProof::new(proof, content.data)).filter(|it| it.is_valid(genesis)));
    }
    Ok(orders)
}

/// Returns a receipt from a record. An extract that ends at the record's time starts with one,
/// unless the record before it has the same time.
async fn receipt_of_record(
    client: &Client,
    (sequence, time_ms): (Sequence, u64),
    leaf: &OutcomeLeaf,
) -> Result<Receipt> {
    let since_ms = time_ms.saturating_sub(1);
    let path = format!("/v1/extracts/{TOPIC}?since={since_ms}&until={time_ms}&margin=0");
    let response = client.get(&path).await?;
    if response.status.is_success() {
        let Header { receipt, .. } =
            Header::read("the server's extract".as_ref(), &response.body[..])?;
        if receipt.sequence == sequence {
            return Ok(receipt);
        }
    }
    fetch_receipt(client, &leaf.payload.to_string(), false).await
}

/// Turns a receipt into that of another payload of its record.
fn with_leaf(receipt: &Receipt, leaf: OutcomeLeaf, hashes: &[Hash]) -> Result<Receipt> {
    let path = MerklePath::of(hashes, leaf.index).context("the server's record lacks outcomes")?;
    Ok(Receipt { leaf, path, ..receipt.clone() })
}
