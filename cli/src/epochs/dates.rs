//! Fetches the records that date the ends of epochs, for a timed trust file.

use super::{fetch_genesis, update_of};
use crate::{
    files::{self, note_saved},
    remembered,
};
use anyhow::{Context, Result, ensure};
use cretoai_client::Client;
use cretoai_types::{Epoch, Receipt, decode};
use cretoai_verify::{TrustFile, anchor::RecordHeader};
use std::path::Path;

/// The most epochs that a warning names.
const MAX_NAMED: usize = 20;

/// Returns the header of an epoch's last record, unless the server lacks it.
async fn fetch_end(
    client: &Client,
    trust: &TrustFile,
    epoch: Epoch,
) -> Result<Option<RecordHeader>> {
    let chain_id = trust.chain().chain_id();
    let Some(end) = trust.chain().end(epoch) else { return Ok(None) };
    let response = client.get(&format!("/v1/chains/{chain_id}/epochs/{epoch}/end")).await?;
    let header = match response.status.as_u16() {
        404 | 410 => None,
        _ => Some(decode::<RecordHeader>(&response.octets()?)?),
    };
    let is_last = |header: &RecordHeader| header.anchor(chain_id).chain_hash == end.chain_hash;
    ensure!(header.as_ref().is_none_or(is_last), "the server sent another end of epoch {epoch}");
    Ok(header)
}

/// Adds the times at which these epochs ended, newest first, and warns of those that stay unknown.
pub(super) async fn fetch(client: &Client, trust: &mut TrustFile, epochs: &[Epoch]) -> Result<()> {
    let mut lost = Vec::new();
    for epoch in epochs.iter().rev() {
        let end = fetch_end(client, trust, *epoch).await;
        match end.with_context(|| format!("fetching the time at which epoch {epoch} ended"))? {
            Some(header) => trust.add_times(vec![header]),
            None => lost.insert(0, epoch.to_string()),
        }
    }
    if !lost.is_empty() {
        let more = if lost.len() > MAX_NAMED { "..., " } else { "" };
        let named = lost[lost.len().saturating_sub(MAX_NAMED)..].join(", ");
        eprintln!(
            "cretoai: warning: the server lacks the time at which these epochs ended: {more}{named}. \
             Dates in them and in the next epoch stay unchecked. If you have an earlier .timed \
             file, run `cretoai epochs` with its --file; if the bucket has the records, ask a \
             gateway with a history reader. Otherwise rotate a key, so that later periods can be \
             checked"
        );
    }
    Ok(())
}

/// Saves the timed trust file for an extract with this long receipt beside it.
pub(crate) async fn save_beside(
    client: &Client,
    extract: &Path,
    receipt: &Receipt,
    home: Option<&Path>,
) -> Result<()> {
    let own = fetch_genesis(client, None).await?;
    let older = Some(receipt.chain_id).filter(|chain_id| *chain_id != own.chain_id());
    let genesis = if older.is_some() { fetch_genesis(client, older).await? } else { own };
    ensure!(genesis.chain_id() == receipt.chain_id, "the server sent another genesis");

    let mut trust = TrustFile::from_steps(receipt.epochs.clone(), &genesis, None)?;
    update_of(client, older, &mut trust).await?;
    trust.add_times(remembered::epoch_times(home, receipt.chain_id).unwrap_or_default());
    let is_needed = |ended: &Epoch| [*ended, ended.next()].contains(&receipt.epoch());
    let needed = Vec::from_iter(trust.undated_ends().filter(is_needed));
    fetch(client, &mut trust, &needed).await?;

    let path = TrustFile::timed_path(extract);
    files::write(&path, &trust.encode_timed())?;
    note_saved(&path, "with which `cretoai verify` checks the dates if it has no anchors");
    Ok(())
}
