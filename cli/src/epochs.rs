//! `cretoai epochs`: saves and updates the trust file that short receipts are verified with.

use crate::{files, known_epochs, print, remembered};
use anyhow::{Context, Result, anyhow, bail, ensure};
use cretoai_client::Client;
use cretoai_types::{
    Epoch, EpochEnd, EpochError, EpochPin, EpochStep, FileKind, Genesis, Hash, encode,
};
use cretoai_verify::{
    Error, MAX_TRUST_FILE, TrustFile, anchor::RecordProof, read_genesis, read_trust_file,
    verify_genesis,
};
use serde_json::json;
use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The trust file. An existing one is verified and extended. FILE.timed also gets the times at
    /// which epochs ended.
    #[arg(long, default_value = "chain.epochs")]
    file: PathBuf,
    /// The chain's genesis, or the YAML or JSON of its ConfigMap. The default is the server's.
    #[arg(long, value_name = "FILE")]
    genesis: Option<PathBuf>,
    /// A trusted epoch and the hash of its validators, which the server must prove.
    #[arg(long, value_name = "EPOCH:HASH")]
    pin: Option<EpochPin>,
    /// Starts a new file at the pinned epoch instead of the genesis. Every use then needs the pin.
    #[arg(long, requires = "pin")]
    from_pin: bool,
}

/// The flags of commands that can save short receipts.
#[derive(clap::Args)]
pub(crate) struct Form {
    /// Leaves out the epoch chain, so that the size is constant. `verify` then needs --epochs.
    #[arg(long)]
    pub(crate) short: bool,
    /// The trust file to create or update. Without it, --short reads all epochs from the server.
    #[arg(long, value_name = "FILE", requires = "short")]
    pub(crate) epochs: Option<PathBuf>,
}

pub(crate) async fn run(
    client: &Client,
    options: &Options,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    let Options { file, genesis, pin, from_pin } = options;
    let served = fetch_genesis(client, None).await?;
    let genesis = genesis.as_deref().map_or_else(|| Ok(served.clone()), read_genesis)?;
    let (chain_id, served) = (genesis.chain_id(), served.chain_id());
    ensure!(chain_id == served, "the server has chain {served}, but the genesis is of {chain_id}");
    let mut trust = match (load(file, &genesis, *pin)?, pin.filter(|_| *from_pin)) {
        (Some(trust), _) => trust,
        (None, Some(pin)) if pin.epoch.0 > 1 => {
            let page = fetch_page(client, pin.epoch.0 - 1).await?;
            ensure!(!page.is_empty(), "the server has not reached the pinned epoch {}", pin.epoch);
            TrustFile::from_steps(page, &genesis, Some(pin)).context("the server's epochs")?
        }
        (None, _) => TrustFile::new(&genesis),
    };
    update(client, &mut trust).await?;
    pin.map_or(Ok(()), |pin| trust.chain().check_pin(pin))?;
    known_epochs::check_served(home, trust.chain(), *pin)?;
    save(file, &trust)?;
    let timed = TrustFile::timed_path(file);
    if timed.is_file() {
        let old =
            read_trust_file(&timed, &genesis, *pin).context("move the old timed file away")?;
        trust.add_times(old.times().unwrap_or_default().to_vec());
    }
    trust.add_times(remembered::epoch_times(home, chain_id).unwrap_or_default());
    if let Err(error) = fetch_times(client, &mut trust).await {
        eprintln!("cretoai: warning: the dates of some epochs stay unchecked: {error:#}");
    }
    if file.is_file() && file != Path::new("/dev/stdout") {
        files::write(&timed, &trust.encode_timed())?;
    }
    if let Some(home) = home.filter(|_| trust.chain().oldest() == Epoch(0)) {
        remembered::note_epoch_times(home, chain_id, trust.times().unwrap_or_default());
    }
    let (name, oldest, newest) = (file.display(), trust.chain().oldest(), trust.chain().newest());
    let text = if json {
        let (file, chain, pin) = (name.to_string(), chain_id.to_string(), newest.to_string());
        let (first, last) = (oldest.0, newest.epoch.0);
        json!({"file": file, "chainId": chain, "firstEpoch": first, "epoch": last, "pin": pin})
            .to_string()
    } else {
        format!("{name}: epochs {oldest} to {} of chain {chain_id}, pin {newest}", newest.epoch)
    };
    if file == Path::new("/dev/stdout") {
        eprintln!("{text}");
        return Ok(());
    }
    print(format!("{text}\n").as_bytes())
}

/// The trust file that is to be updated, if it exists. Any other file is an error and is kept.
pub(crate) fn load(
    path: &Path,
    genesis: &Genesis,
    pin: Option<EpochPin>,
) -> Result<Option<TrustFile>> {
    if !path.metadata().is_ok_and(|old| old.is_file() && old.len() > 0) {
        return Ok(None);
    }
    let kept = || format!("not updating {}; move it away, or name another file", path.display());
    let bytes = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    let steps = FileKind::Epochs.decode(&bytes);
    let steps = steps.map_err(|error| Error::NotEpochs(error.reason));
    let trust = steps.and_then(|steps| TrustFile::from_steps(steps, genesis, pin));
    trust.map(Some).with_context(kept)
}

/// Writes the file, unless it has these epochs already.
pub(crate) fn save(path: &Path, trust: &TrustFile) -> Result<()> {
    let bytes = trust.encode();
    let is_current = path.is_file() && fs::read(path).is_ok_and(|old| old == bytes);
    if is_current { Ok(()) } else { files::write(path, &bytes) }
}

/// Fetches and verifies the server's genesis, or that of a chain that it continues.
pub(crate) async fn fetch_genesis(client: &Client, older: Option<Hash>) -> Result<Genesis> {
    let path = older.map_or_else(|| "/v1/genesis".into(), |id| format!("/v1/genesis?chain={id}"));
    let response = client.get(&path).await?.success()?;
    let signed = verify_genesis(&response.body);
    Ok(signed.with_context(|| format!("GET {path} of {}", response.server))?.genesis)
}

/// The geneses from the server's chain back to that of a receipt.
pub(crate) async fn lineage(
    client: &Client,
    newest: &Genesis,
    chain_id: Hash,
) -> Result<Vec<Genesis>> {
    let mut chains = vec![newest.clone()];
    while let Some(last) = chains.last().filter(|last| last.chain_id() != chain_id) {
        let Some(origin) = &last.origin else {
            bail!("the server sent a receipt of another chain, {chain_id}")
        };
        let older = fetch_genesis(client, Some(origin.chain_id)).await?;
        ensure!(older.chain_id() == origin.chain_id, "the server sent another older genesis");
        chains.push(older);
    }
    Ok(chains)
}

/// One response of `GET /v1/epochs`, unverified.
async fn fetch_page(client: &Client, from: u64) -> Result<Vec<EpochStep>> {
    let body = client.get(&format!("/v1/epochs?from={from}")).await?.octets()?;
    let page = FileKind::Epochs.decode(&body);
    page.map_err(|error| anyhow!("the server did not send epochs: {}", error.reason))
}

/// Appends the epochs that the server has beyond the newest one. The last known step is requested
/// again, so that a server with another history is an error even if it has nothing newer.
pub(crate) async fn update(client: &Client, trust: &mut TrustFile) -> Result<()> {
    let mut overlap = trust.steps().last().map(EpochEnd::from);
    let mut bytes = 0;
    loop {
        let from = trust.chain().newest().epoch.0 - u64::from(overlap.is_some());
        let page = fetch_page(client, from).await?;
        let Some(first) = page.first() else { return Ok(()) };
        let known = overlap.take();
        if known.is_some_and(|known| known != first.into()) {
            bail!(EpochError::Conflict(Epoch(from)));
        }
        bytes += encode(&page).len();
        ensure!(bytes <= MAX_TRUST_FILE, "the server has too many epochs; use --from-pin");
        trust.extend(page.into_iter().skip(known.iter().len())).context("the server's epochs")?;
    }
}

/// The unverified proof of a record or of `latest`, unless it is pruned or the chain has none.
pub(crate) async fn fetch_record(
    client: &Client,
    which: impl Display,
) -> Result<Option<RecordProof>> {
    let response = client.get_when_known(&format!("/v1/anchors/{which}"), false).await?;
    match response.problem().map(|problem| problem.code).as_deref() {
        Some("pruned" | "records_expired" | "period_not_reached") => Ok(None),
        Some("no_such_path") => bail!("{} serves no anchors; upgrade it", response.server),
        _ => Ok(Some(RecordProof::decode(&response.octets()?)?)),
    }
}

/// Adds the last record of each closed epoch that lacks it, newest first.
async fn fetch_times(client: &Client, trust: &mut TrustFile) -> Result<()> {
    let chain = trust.chain().clone();
    for epoch in (chain.oldest().0..chain.newest().epoch.0).rev().map(Epoch) {
        let is_timed = trust.times().unwrap_or_default().iter().any(|it| it.epoch == epoch);
        let Some(end) = chain.end(epoch).filter(|_| !is_timed) else { continue };
        let record = fetch_record(client, end.sequence).await?;
        let record = record.with_context(|| format!("the end of epoch {epoch} is pruned"))?.header;
        let is_last = record.anchor(chain.chain_id()).chain_hash == end.chain_hash;
        ensure!(is_last, "the server sent another end of epoch {epoch}");
        trust.add_times(vec![record]);
    }
    Ok(())
}
