//! `cretoai epochs`: saves and updates the trust file that short receipts are verified with.

pub(crate) mod dates;

use crate::{files, known_epochs, print, remembered};
use anyhow::{Context, Result, anyhow, bail, ensure};
use cretoai_client::Client;
use cretoai_types::{
    Epoch, EpochEnd, EpochError, EpochPin, EpochStep, FileKind, Genesis, Hash, Origin, encode,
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
    /// The genesis of the server's chain or of one that it continues, or the YAML or JSON of its
    /// ConfigMap. The default is the server's.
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
    let chain_id = genesis.chain_id();
    let restore = restore_of(client, &served, chain_id).await?;
    let older = restore.as_ref().map(|_| chain_id);
    let mut trust = match (load(file, &genesis, *pin)?, pin.filter(|_| *from_pin)) {
        (Some(trust), _) => trust,
        (None, Some(pin)) if pin.epoch.0 > 1 => {
            let page = fetch_page(client, older, pin.epoch.0 - 1).await?;
            ensure!(!page.is_empty(), "the server has not reached the pinned epoch {}", pin.epoch);
            TrustFile::from_steps(page, &genesis, Some(pin)).context("the server's epochs")?
        }
        (None, _) => TrustFile::new(&genesis),
    };
    update_of(client, older, &mut trust).await?;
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
    let undated = Vec::from_iter(trust.undated_ends());
    dates::fetch(client, &mut trust, &undated).await?;
    if let Some(origin) = &restore {
        eprintln!(
            "cretoai: a restore has ended this chain with record {}; to rule out later ones, give \
             `verify` the newer geneses as --restored",
            origin.sequence()
        );
    }
    if file.is_file() && file != Path::new("/dev/stdout") {
        files::write(&timed, &trust.encode_timed())?;
    }
    if let Some(home) = home.filter(|_| trust.chain().oldest() == Epoch(0)) {
        let times = trust.times().unwrap_or_default();
        remembered::note_epoch_times(home, chain_id, times, restore.map(|it| it.time_ms));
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

/// Returns the restore that has ended the chain `chain_id`, or `None` if that is the server's own.
async fn restore_of(client: &Client, served: &Genesis, chain_id: Hash) -> Result<Option<Origin>> {
    let (own, mut newer) = (served.chain_id(), served.clone());
    if own == chain_id {
        return Ok(None);
    }
    loop {
        let Some(origin) = newer.origin else {
            bail!("the server has chain {own}, but the genesis is of {chain_id}")
        };
        if origin.chain_id == chain_id {
            return Ok(Some(origin));
        }
        newer = fetch_genesis(client, Some(origin.chain_id)).await.with_context(|| {
            format!("the server has chain {own}, but the genesis is of {chain_id}")
        })?;
        ensure!(newer.chain_id() == origin.chain_id, "the server sent another older genesis");
    }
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

/// One page of the epochs of the server's chain or of an `older` one, unverified.
async fn fetch_page(client: &Client, older: Option<Hash>, from: u64) -> Result<Vec<EpochStep>> {
    let chain = older.map(|id| format!("/chains/{id}")).unwrap_or_default();
    let response = client.get(&format!("/v1{chain}/epochs?from={from}")).await?;
    let body = response.octets()?;
    let page = FileKind::Epochs.decode(&body);
    page.map_err(|error| anyhow!("the server did not send epochs: {}", error.reason))
}

/// Appends the epochs that the server has beyond the newest one. The last known step is requested
/// again, so that a server with another history is an error even if it has nothing newer.
pub(crate) async fn update(client: &Client, trust: &mut TrustFile) -> Result<()> {
    update_of(client, None, trust).await
}

/// As [`update`], for the server's chain or an `older` one.
async fn update_of(client: &Client, older: Option<Hash>, trust: &mut TrustFile) -> Result<()> {
    let mut overlap = trust.steps().last().map(EpochEnd::from);
    let mut bytes = 0;
    loop {
        let from = trust.chain().newest().epoch.0 - u64::from(overlap.is_some());
        let page = fetch_page(client, older, from).await?;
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
        _ => Ok(Some(RecordProof::decode(&response.octets()?)?)),
    }
}
