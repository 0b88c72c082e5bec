//! `cretoai-backup bundle`: the ZIP file of `cretoai audit bundle`, from the bucket alone.

use super::{orders::order_proofs, witnesses::optional_anchor_key};
use crate::Place;
use anyhow::{Context, Result, ensure};
use cretoai_backup::anchors;
use cretoai_bucket::{
    commands::extract::extract_view,
    listing::Paging,
    replay::{forks::LATEST, timeline::TimelineView},
    repository::Repository,
};
use cretoai_control::clock::unix_ms;
use cretoai_types::Topic;
use cretoai_verify::{
    Options,
    anchor::{Thinning, bundle_margin_ms},
    audit::{BundleWriter, Evidence},
    extract::{Scope, parse_time},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{BufReader, Write},
    path::{Path, PathBuf},
};

#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    place: Place,
    /// A topic of the audit. Repeat it for each.
    #[arg(long = "topic", value_name = "TOPIC", required = true)]
    topics: Vec<Topic>,
    /// The start of the period, inclusive.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: u64,
    /// The end of the period, exclusive. The bucket must have a later payload.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: u64,
    /// The auditor's maximum delay. It sets how far the records reach past --until, and how many
    /// cosignatures the bundle needs.
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = milliseconds)]
    max_delay: u64,
    /// The file to write. It must not exist, and is not encrypted even if the backup is.
    #[arg(long, default_value = "audit.zip")]
    file: PathBuf,
    /// Leave the witnessed anchors out, so that CRETO_ANCHOR_KEY is not needed. An auditor with a
    /// policy gets a warning.
    #[arg(long)]
    no_anchors: bool,
    /// The backup ID, or `latest` for all that the bucket has.
    #[arg(default_value = LATEST)]
    id: String,
}

fn milliseconds(text: &str) -> Result<u64, &'static str> {
    cretoai_args::duration::parse(text)?
        .as_millis()
        .try_into()
        .map_err(|_| "use a shorter duration")
}

impl Arguments {
    /// Writes the thinned anchors, and returns their origins.
    async fn write_anchors(
        &self,
        repository: &Repository,
        timeline: &TimelineView,
        file: &Path,
    ) -> Result<Vec<String>> {
        let chains = timeline.lineage.0.iter().map(|chain| chain.genesis.genesis.chain_id());
        let (lineage, seed) = (chains.collect::<Vec<_>>(), optional_anchor_key()?);
        let mut thinning = Thinning::new(self.since..self.until, self.max_delay);
        let (mut output, period) = (File::create(file)?, (self.since, Some(self.until)));
        let sink = |page: &str| output.write_all(thinning.thin(page).as_bytes());
        let origins = anchors::export(repository, seed.as_ref(), &lineage, period, sink).await;
        origins.context("reading the witnessed anchors (--no-anchors leaves them out)")
    }

    pub async fn run(self) -> Result<Value> {
        let (since_ms, until, file) = (self.since, self.until, &self.file);
        ensure!(since_ms < until, "--until is exclusive, so it must be later than --since");
        ensure!(until <= unix_ms(), "the period has not ended; repeat after --until");
        ensure!(!file.exists(), "{} exists; choose another --file", file.display());
        let repository = self.place.open_for_content().await?;
        let timeline = TimelineView::load_across_gaps(&repository, &self.id, Paging::Eager).await?;
        let beside = Path::new(".").join(file).with_file_name(".");
        let work = tempfile::Builder::new().prefix(".cretoai-").tempdir_in(beside);
        let work = work.with_context(|| format!("writing {}", file.display()))?;
        let (part, member) = (tempfile::NamedTempFile::new_in(&work)?, work.path().join("member"));
        let mut archive = BundleWriter::new(part);

        // The anchors come first, so that a missing key fails before a long extract is made.
        let (mut origins, anchors) = (Vec::new(), work.path().join("anchors"));
        if !self.no_anchors {
            origins = self.write_anchors(&repository, &timeline, &anchors).await?;
        }
        if !origins.is_empty() {
            archive.add_anchors(File::open(&anchors)?, anchors.metadata()?.len())?;
            fs::remove_file(&anchors)?;
        }
        let (margin_ms, mut topics) = (bundle_margin_ms(self.max_delay), Vec::new());
        let mut cited = BTreeSet::new();
        for topic in BTreeSet::from_iter(&self.topics) {
            tracing::info!(topic = topic.as_str(), "extracting");
            let scope = Scope { topic: topic.clone(), since_ms, until_ms: Some(until) };
            let made = extract_view(&repository, &timeline, (scope, margin_ms), &member);
            let made = made.await.with_context(|| format!("topic {:?}", topic.as_str()))?;
            let mut geneses = timeline.lineage.0.iter().map(|chain| &chain.genesis.genesis);
            let genesis = geneses.find(|genesis| genesis.chain_id() == made.chain_id);
            let genesis = genesis.context("the extract's chain is not in the backup")?;
            let extract = (member.as_path(), BufReader::new(File::open(&member)?));
            let scan = Evidence::new(unix_ms()).scan(
                &Options::default().allowing_erased(),
                extract,
                genesis,
                |_| Ok(()),
            )?;
            ensure!(
                scan.summary.scope.until_ms.is_some(),
                "the bucket has no payload from after the period, so nothing proves its end; \
                 submit one and wait until it is archived, or choose an earlier --until"
            );
            archive.add_extract(&member)?;
            fs::remove_file(&member)?;
            cited.extend(&scan.summary.erased().orders);
            let revealed: Vec<_> = scan.other_topics().map(Topic::as_str).collect();
            topics.push(json!({ "topic": topic.as_str(), "summary": made.summary, "revealedTopics": revealed }));
        }
        // The first chain's genesis is needed only for its orders, by an auditor of a later chain.
        let needs_first = !cited.is_empty() && timeline.lineage.0.len() > 1;
        let mut unproved = Vec::new();
        if !cited.is_empty() {
            let orders;
            (orders, unproved) = order_proofs(&repository, cited).await?;
            archive.add_orders(&orders)?;
        }
        if !unproved.is_empty() {
            tracing::warn!(
                orders = ?unproved,
                "the ledger lacks the records of these orders, so the verdict will be `unproved`"
            );
        }
        let geneses = timeline.lineage.0.iter().map(|chain| &chain.genesis);
        let restored = geneses.filter(|signed| needs_first || signed.genesis.origin.is_some());
        let part = archive.finish(restored.map(|signed| signed.encode()))?;
        part.as_file().sync_all()?;
        part.persist_noclobber(file).with_context(|| format!("writing {}", file.display()))?;
        Ok(json!({
            "id": timeline.id, "file": file, "origins": origins, "topics": topics,
            "unprovedOrders": unproved, "warning": repository.orders().unseen_warning(),
        }))
    }
}
