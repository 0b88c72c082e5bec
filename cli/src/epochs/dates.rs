//! Fetches the records that date the ends of epochs, for a timed trust file.

use super::{fetch_genesis, fetch_record, update_of};
use crate::{files, remembered};
use anyhow::{Context, Result, ensure};
use cretoai_client::Client;
use cretoai_types::{Epoch, Receipt, decode};
use cretoai_verify::{TrustFile, anchor::RecordHeader};
use std::{fs, io::ErrorKind, path::Path};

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
        // Before 0.9, servers have only the record itself, and a gateway requires the role `read`
        // for a path that it does not know.
        403 | 404 | 410 => fetch_record(client, end.sequence).await?.map(|proof| proof.header),
        _ => Some(decode::<RecordHeader>(&response.octets()?)?),
    };
    let is_last = |header: &RecordHeader| header.anchor(chain_id).chain_hash == end.chain_hash;
    ensure!(header.as_ref().is_none_or(is_last), "the server sent another end of epoch {epoch}");
    Ok(header)
}

/// Adds the times at which these epochs ended, newest first, and warns of those that stay unknown.
pub(super) async fn fetch(client: &Client, trust: &mut TrustFile, epochs: &[Epoch]) {
    let mut lost = Vec::new();
    for epoch in epochs.iter().rev() {
        match fetch_end(client, trust, *epoch).await {
            Ok(Some(header)) => trust.add_times(vec![header]),
            Ok(None) => lost.insert(0, epoch.to_string()),
            Err(error) => {
                eprintln!("cretoai: warning: the dates of some epochs stay unchecked: {error:#}");
                break;
            }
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
}

/// Saves the timed trust file for an extract with this long receipt beside it.
///
/// The extract is complete without it, so a failure only causes a warning.
pub(crate) async fn save_beside(
    client: &Client,
    extract: &Path,
    receipt: &Receipt,
    home: Option<&Path>,
) {
    let path = TrustFile::timed_path(extract);
    let saved = async {
        // The file of an earlier extract would not know which keys have been retired since.
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.with_context(|| format!("replacing {}", path.display()))?,
        }
        let own = fetch_genesis(client, None).await?;
        let older = Some(receipt.chain_id).filter(|chain_id| *chain_id != own.chain_id());
        let genesis = if older.is_some() { fetch_genesis(client, older).await? } else { own };
        ensure!(genesis.chain_id() == receipt.chain_id, "the server sent another genesis");
        let mut trust = TrustFile::from_steps(receipt.epochs.clone(), &genesis, None)?;
        update_of(client, older, &mut trust).await?;
        trust.add_times(remembered::epoch_times(home, receipt.chain_id).unwrap_or_default());
        let is_needed = |ended: &Epoch| [*ended, ended.next()].contains(&receipt.epoch());
        let needed = Vec::from_iter(trust.undated_ends().filter(is_needed));
        fetch(client, &mut trust, &needed).await;
        files::write(&path, &trust.encode_timed())
    };
    match saved.await {
        Ok(()) => eprintln!(
            "cretoai: also saved {}, with which `cretoai verify --epochs` checks the dates",
            path.display()
        ),
        Err(error) => {
            eprintln!("cretoai: warning: the dates of the epochs were not saved: {error:#}")
        }
    }
}
