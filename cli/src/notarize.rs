//! `cretoai notarize`: records the SHA-256 digests of files, and saves a proof beside each.

use crate::{
    VALID,
    epochs::Form,
    files, print,
    prover::{Prover, build_proof, fetch_receipt},
    remembered,
};
use anyhow::{Context, Result, ensure};
use cretoai_args::text::{printable, shell_word};
use cretoai_client::{Client, Naming, Submission};
use cretoai_types::{EpochPin, Topic};
use cretoai_verify::{Document, Proof, Verified, read_file};
use futures::{StreamExt, stream};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs::File,
    path::{Path, PathBuf},
};

/// The number of files in flight.
const CONCURRENCY: usize = 16;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The files, of any size. Each gets a FILE.proof; one that already has it is skipped.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The topic of the digests.
    #[arg(long)]
    topic: Option<Topic>,
    /// A trusted epoch and the hash of its validators, which the server must prove.
    #[arg(long, value_name = "EPOCH:HASH")]
    pin: Option<EpochPin>,
    /// Replaces existing proof files. What they proved is lost.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    form: Form,
}

pub(crate) async fn run(
    client: &Client,
    options: &Options,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    let prover = &Prover::new(client, home, options.pin, &options.form).await?;
    let mut seen = BTreeSet::new();
    let paths = options.files.iter().filter(|path| seen.insert(*path));
    let mut results = stream::iter(paths)
        .map(|path| async move { (path, notarize(client, prover, options, path).await) })
        .buffered(CONCURRENCY);
    let (mut failed, mut printed) = (0, Ok(()));
    let mut newest: Option<(PathBuf, Verified)> = None;
    while let Some((path, result)) = results.next().await {
        match result {
            // A closed pipe must not stop the remaining files.
            Ok(verified) => {
                printed = printed.and(print(line(path, &verified, json).as_bytes()));
                let both = newest.into_iter().chain([(proof_path(path), verified)]);
                newest = both.max_by_key(|(_, it)| it.receipt().sequence);
            }
            Err(error) => {
                eprintln!("cretoai: {}", printable(&format!("{}: {error:#}", path.display())));
                failed += 1;
            }
        }
    }
    if let Some((file, verified)) = &newest {
        remembered::note_receipt(home, file, verified, verified.time_ms());
    }
    ensure!(failed == 0, "{failed} of {} files have no new proof", options.files.len());
    printed
}

fn proof_path(file: &Path) -> PathBuf {
    file.with_added_extension("proof")
}

async fn notarize(
    client: &Client,
    prover: &Prover<'_>,
    options: &Options,
    path: &Path,
) -> Result<Verified> {
    let file = path.to_owned();
    let document = tokio::task::spawn_blocking(move || Document::read(File::open(file)?)).await??;
    let check = async |proof: &[u8]| {
        let trust = prover.trust().await;
        Verified::with_trust(proof, &prover.genesis, &trust)?.with_data(&document)
    };
    let target = proof_path(path);
    if target.exists() && !options.force {
        let exists = || format!("{} exists; move it away, or use --force", target.display());
        let bytes = read_file(&target)?;
        let old = Proof::decode(&bytes).with_context(exists)?;
        prover.verify(&old.receipt).await.with_context(exists)?;
        let old = check(&bytes).await.with_context(exists)?;
        ensure!(old.receipt().leaf.topic == options.topic, "{}: it has another topic", exists());
        return Ok(old);
    }
    let mut submission = Submission {
        data: document.digest().to_owned().into(),
        topic: options.topic.clone().map(String::from),
        naming: Naming::valid_for(VALID),
    };
    let status = client.submit_new(&mut submission, true, VALID).await?;
    let id = &status.id;
    let saved = async {
        ensure!(status.is_final(), "it is not final yet");
        let receipt = fetch_receipt(client, id, options.form.short).await?;
        prover.verify(&receipt).await.context("the server's receipt proves nothing")?;
        let bytes = build_proof(client, receipt).await?.0.encode();
        let verified = check(&bytes).await?;
        files::write(&target, &bytes).map(|()| verified)
    };
    saved.await.with_context(|| {
        let id = shell_word(id);
        format!("submitted as payload {id}, whose proof `cretoai receipt {id}` can save later")
    })
}

fn line(path: &Path, verified: &Verified, json: bool) -> String {
    let (receipt, proof) = (verified.receipt(), proof_path(path));
    let (id, sequence) = (receipt.leaf.payload, receipt.sequence.0);
    if !json {
        return format!(
            "{id}  final at sequence {sequence}  {}\n",
            printable(&proof.to_string_lossy())
        );
    }
    let entry = json!({
        "file": path.display().to_string(),
        "proof": proof.display().to_string(),
        "id": id.to_string(),
        "sequence": sequence,
        "timeMs": verified.time_ms(),
    });
    format!("{entry}\n")
}
