//! `cretoai audit bundle`: the ZIP file that an owner hands to an auditor.

use super::{
    Saved, Target, anchors::Source, date, orders::fetch_orders, report, save, spool::Spool,
    verify::statement,
};
use crate::{epochs::Form, evidence::parse_duration};
use anyhow::{Context, Result, ensure};
use cretoai_args::text::printable;
use cretoai_client::Client;
use cretoai_control::clock::unix_ms;
use cretoai_types::{Genesis, Topic};
use cretoai_verify::{
    anchor::{Thinning, bundle_margin_ms},
    audit::BundleWriter,
    extract::parse_time,
    verify_genesis,
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    io::{self, Seek},
    path::{Path, PathBuf},
    time::Duration,
};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// A topic of the audit. Repeat it for each.
    #[arg(long = "topic", value_name = "TOPIC", required = true)]
    topics: Vec<Topic>,
    /// The start of the period, inclusive.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: u64,
    /// The end of the period, exclusive. The auditor's monitor should have polled since.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: u64,
    /// The auditor's maximum delay. It sets how far the records reach past --until, and how many
    /// cosignatures the bundle needs.
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = parse_duration)]
    max_delay: Duration,
    /// The file to write; - is standard output.
    #[arg(long, default_value = "audit.zip")]
    file: PathBuf,
    /// Leaves the witnessed anchors out, so that no archiver is needed. An auditor with a policy
    /// gets a warning, and only that auditor's monitors can vouch for the period.
    #[arg(long, conflicts_with = "anchor_log")]
    no_anchors: bool,
    #[command(flatten, next_help_heading = "Witnessed anchors")]
    witnessed: Source,
}

/// The geneses of the server's chain and of the chains before it, with their files.
async fn geneses(client: &Client) -> Result<Vec<(Genesis, Vec<u8>)>> {
    let (mut geneses, mut path) = (Vec::new(), "/v1/genesis".to_owned());
    let mut seen = BTreeSet::new();
    loop {
        let response = client.get(&path).await?;
        // A server lacks the geneses of chains whose records it has pruned.
        if response.status == 404 && !geneses.is_empty() {
            return Ok(geneses);
        }
        let bytes = response.success()?.body;
        let genesis = verify_genesis(&bytes).with_context(|| format!("GET {path}"))?.genesis;
        ensure!(seen.insert(genesis.chain_id()), "the server sent another older genesis");
        let ancestor = genesis.origin.as_ref().map(|origin| origin.chain_id);
        geneses.push((genesis, bytes.to_vec()));
        let Some(ancestor) = ancestor else { return Ok(geneses) };
        path = format!("/v1/genesis?chain={ancestor}");
    }
}

impl Options {
    pub(crate) async fn run(&self, client: &Client, home: Option<&Path>, json: bool) -> Result<()> {
        let (since, until) = (self.since, self.until);
        ensure!(until <= unix_ms(), "the period ends at {}; repeat after that time", date(until));
        let mut spool = Spool::new(&self.file)?;
        let beside = Path::new(".").join(&self.file).with_file_name(".");
        let parent = if spool.is_stream { std::env::temp_dir() } else { beside };
        let work = tempfile::Builder::new().prefix(".cretoai-").tempdir_in(parent)?;
        let mut archive = BundleWriter::new(tempfile::tempfile_in(&work)?);
        let max_delay_ms = self.max_delay.as_millis().try_into()?;
        let margin_ms = bundle_margin_ms(max_delay_ms);
        let thinning = Thinning::new(since..until, max_delay_ms);
        let (mut text, mut statements, mut cited) = (String::new(), Vec::new(), BTreeSet::new());
        for (nth, topic) in (1..).zip(BTreeSet::from_iter(&self.topics)) {
            let file = work.path().join("extract");
            let options = super::Options {
                topic: topic.clone(),
                since: Some(since),
                until: Some(until),
                margin: Some(Duration::from_millis(margin_ms)),
                file: None,
                pin: None,
                form: Form { short: false, epochs: None },
                witnessed: self.witnessed.thinned(thinning.clone()),
            };
            let wants_anchors = nth == 1 && !self.no_anchors;
            // A closed period has all of its records, whatever follows them.
            let target = Target { file: &file, wants_anchors, accepts_stale: false };
            let saved = save(client, &options, target, home).await;
            let conflict = file.with_added_extension("conflict");
            if conflict.exists() {
                let kept = self.file.with_added_extension("conflict");
                fs::copy(conflict, &kept)?;
                eprintln!("cretoai: the server's extract is kept in {}", kept.display());
            }
            let Saved { audit, anchors, .. } = saved?;
            archive.add_extract(&file)?;
            if let Some(anchors) = anchors {
                archive.add_anchors(anchors.as_bytes(), anchors.len() as u64)?;
            }
            text += audit.scan.summary.to_string().split_inclusive('\n').next().unwrap_or("");
            statements.push(statement(&audit));
            cited.extend(&audit.scan.summary.erased().orders);
        }
        let (chains, mut files): (Vec<_>, Vec<_>) = geneses(client).await?.into_iter().unzip();
        if !cited.is_empty()
            && let Some(orders) = fetch_orders(client, &cited, &chains).await?
        {
            archive.add_orders(&orders)?;
            eprintln!(
                "cretoai: the bundle has {} erasure orders, which reveal the topics and positions \
                 of all that they hide",
                orders.len()
            );
        }
        // The first chain's genesis is needed only for its orders, by an auditor of a later chain.
        if (cited.is_empty() || chains.len() == 1) && chains.iter().any(|it| it.origin.is_none()) {
            files.pop();
        }
        let mut written = archive.finish(files)?;
        written.rewind()?;
        io::copy(&mut written, &mut spool)?;
        spool.commit()?;
        if unix_ms() < until.saturating_add(margin_ms) {
            eprintln!(
                "cretoai: the auditor needs an anchor from after the period that matches a record \
                 of this bundle; if its end stays unwitnessed, make it again after their next one"
            );
        }
        let file = self.file.display().to_string();
        let statement = json!({"file": file, "topics": statements});
        let text =
            if json { format!("{statement}\n") } else { format!("{}\n{text}", printable(&file)) };
        report(&text, Some(&self.file))
    }
}
