//! `cretoai audit check`: verifies a bundle, and judges it by the auditor's directory alone.

use super::directory::{Directory, named};
use crate::{
    evidence::Incomplete,
    extract::verify::{statement, with_entries},
    is_broken_pipe, print,
    verify::report_conflict,
};
use anyhow::{Context, Result, ensure};
use cretoai_control::clock::unix_ms;
use cretoai_types::{Genesis, Hash, quoted};
use cretoai_verify::{
    anchor::{Anchors, Policy},
    audit::{Audit, Evidence, TestEvent},
    extract::Header,
    verify_genesis,
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{BufReader, Read},
    path::{Path, PathBuf},
};
use zip::ZipArchive;

const MAX_MEMBERS: usize = 1_000;
const MAX_GENESIS: u64 = 1 << 20;
/// The verdicts that fail, the gravest first.
const FAILURES: [&str; 5] = ["missing", "lost", "late", "unwitnessed", "unanchored"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The directory from `cretoai audit init`.
    directory: PathBuf,
    /// The owner's ZIP file.
    bundle: PathBuf,
    /// Writes the entries of each topic whose extract verifies into this directory, as CSV for
    /// spreadsheets.
    #[arg(long, value_name = "DIR")]
    entries: Option<PathBuf>,
    /// Also exits with 3 on a warning that weakens the verdict, such as absent witnessed anchors.
    #[arg(long)]
    strict: bool,
}

/// The members of a ZIP file, by their extension. None of them is trusted.
struct Bundle {
    archive: ZipArchive<BufReader<File>>,
    names: BTreeSet<String>,
}

fn label(member: &str) -> String {
    format!("the bundle's {}", quoted(member))
}

impl Bundle {
    fn open(path: &Path) -> Result<Self> {
        ensure!(!path.is_dir(), "{} is a directory; name the ZIP file itself", path.display());
        let file = File::open(path).with_context(|| format!("reading {}", path.display()))?;
        let archive = ZipArchive::new(BufReader::new(file));
        let archive = archive.context("the bundle is not a ZIP file, or is cut short")?;
        ensure!(archive.len() <= MAX_MEMBERS, "the bundle has more than {MAX_MEMBERS} files");
        let names = archive.file_names().map(|name| name.map(String::from));
        let names = names.collect::<Result<_, _>>()?;
        Ok(Self { archive, names })
    }

    fn members(&self, extension: &str) -> Vec<String> {
        let is_hidden =
            |name: &str| name.rsplit('/').next().is_some_and(|last| last.starts_with('.'));
        let names = self.names.iter().filter(|name| name.ends_with(extension) && !is_hidden(name));
        names.cloned().collect()
    }

    fn read(&mut self, name: &str) -> Result<impl Read + use<'_>> {
        Ok(BufReader::new(self.archive.by_name(name).with_context(|| label(name))?))
    }

    /// The witnessed anchors, if the directory has a policy for them.
    fn anchors(
        &mut self,
        policies: &[Policy],
        notes: &mut Vec<String>,
    ) -> Result<Vec<(String, Anchors)>> {
        let note = match (self.members(".anchors").as_slice(), policies) {
            ([_, _, ..], _) => anyhow::bail!("the bundle has more than one file of anchors"),
            ([name], [_, ..]) => {
                let ranges = Anchors::read_ranges(self.read(name)?, policies);
                let (ranges, name) = (ranges.with_context(|| label(name))?, label(name));
                ensure!(
                    ranges.iter().all(Anchors::is_witnessed),
                    "{name}: its anchors are unsigned, and count only in the auditor's directory"
                );
                return Ok(named(&name, ranges));
            }
            ([_], []) => "the bundle's anchors are ignored, because the directory has no policy",
            ([], [_, ..]) => "the directory has a policy, but the bundle has no witnessed anchors",
            ([], []) => return Ok(Vec::new()),
        };
        notes.push(note.to_owned());
        Ok(Vec::new())
    }

    /// The trusted chain, and those that the bundle shows to be restored from it.
    fn chains(&mut self, trusted: &Genesis) -> Result<BTreeMap<Hash, Genesis>> {
        let mut later = Vec::new();
        for name in self.members(".genesis") {
            let mut bytes = Vec::new();
            let read = self.read(&name)?.take(MAX_GENESIS).read_to_end(&mut bytes);
            read.with_context(|| label(&name))?;
            later.push(verify_genesis(&bytes).with_context(|| label(&name))?.genesis);
        }
        let mut chains = BTreeMap::from([(trusted.chain_id(), trusted.clone())]);
        while let Some(nth) = later.iter().position(|genesis| {
            genesis.origin.as_ref().is_some_and(|origin| chains.contains_key(&origin.chain_id))
        }) {
            let genesis = later.swap_remove(nth);
            chains.insert(genesis.chain_id(), genesis);
        }
        Ok(chains)
    }

    /// For each topic, the name of its extract and the chain that this claims.
    fn extracts(&mut self) -> Result<BTreeMap<String, (String, Hash)>> {
        let mut found = BTreeMap::new();
        for name in self.members(".extract") {
            let label = label(&name);
            let Header { scope, receipt } = Header::read(label.as_ref(), self.read(&name)?)?;
            let topic = scope.topic.as_str();
            let is_first = found.insert(topic.to_owned(), (name, receipt.chain_id)).is_none();
            ensure!(is_first, "{label}: it is the second extract of topic {}", quoted(topic));
        }
        Ok(found)
    }
}

impl Options {
    /// The file for the entries of a topic. The number keeps similar topics apart.
    fn entries_file(&self, nth: usize, topic: &str) -> Result<Option<PathBuf>> {
        let Some(directory) = &self.entries else { return Ok(None) };
        fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
        let name = topic.replace(|c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c), "_");
        Ok(Some(directory.join(format!("{nth}-{name}.csv"))))
    }

    fn audit(&self, notes: &mut Vec<String>) -> Result<Vec<Audit>> {
        let Directory { settings, genesis, policies, anchors, test_events } =
            Directory::read(&self.directory)?;
        let (mut bundle, mut evidence) = (Bundle::open(&self.bundle)?, Evidence::new(unix_ms()));
        (evidence.anchors, evidence.are_anchors_kept) = (anchors, true);
        for origin in &settings.origins {
            notes.push(origin.note()?);
        }
        evidence.anchors.extend(bundle.anchors(&policies, notes)?);
        evidence.expects_witnesses = !policies.is_empty();
        evidence.max_delay_ms = settings.max_delay_ms;
        let (mut since, mut until) = (settings.since_ms, settings.until_ms);
        if since.and(until).is_none() {
            let open =
                "the directory leaves the period open, so check the one that the owner chose";
            notes.push(open.to_owned());
        }
        let (chains, extracts) = (bundle.chains(&genesis)?, bundle.extracts()?);
        let (checks, mut audits) = (cretoai_verify::Options::default(), Vec::new());
        for (nth, topic) in (1..).zip(&settings.topics) {
            let missing = || format!("the bundle has no extract of topic {}", quoted(topic));
            let (name, chain_id) = extracts.get(topic).with_context(missing)?;
            let label = label(name);
            let foreign = || format!("{label}: its chain does not continue the directory's");
            let (chain, path) = (chains.get(chain_id).with_context(foreign)?, Path::new(&label));
            let events = test_events.iter().filter(|event| event.topic == *topic);
            evidence.test_events =
                events.map(|event| TestEvent::new(event.text.clone(), event.time_ms)).collect();
            let reader = bundle.read(name)?;
            let audit = with_entries(self.entries_file(nth, topic)?.as_deref(), |sink| {
                let scan = evidence.scan(&checks, (path, reader), chain, sink)?;
                let checked = scan.check_scope(Some(&topic.parse()?), since, until);
                checked.map_err(|error| error.of(path))?;
                ensure!(scan.summary.scope.until_ms.is_some(), "{label}: it is open-ended");
                Ok(evidence.audit(&checks, path, scan)?)
            })?;
            // All topics must have one period.
            let scope = &audit.scan.summary.scope;
            (since, until) = (Some(scope.since_ms), scope.until_ms);
            let restored =
                format!("chain {chain_id} was restored from the directory's, by the bundle's word");
            if *chain_id != genesis.chain_id() && !notes.contains(&restored) {
                notes.push(restored);
            }
            audits.push(audit);
        }
        Ok(audits)
    }

    pub(super) fn run(&self, json: bool) -> Result<()> {
        let mut notes = Vec::new();
        let audits =
            self.audit(&mut notes).inspect_err(|error| report_conflict(error, json, None))?;
        let is_found = |verdict: &&str| audits.iter().any(|audit| audit.verdict == *verdict);
        let failure = FAILURES.into_iter().find(is_found);
        let verdict = failure.unwrap_or("witnessed");
        let text = if json {
            let topics: Value = audits.iter().map(statement).collect();
            format!("{}\n", json!({"verdict": verdict, "notes": notes, "topics": topics}))
        } else {
            let mut text = format!("verdict of the audit: {verdict}\n");
            text.extend(notes.iter().map(|note| format!("{note}\n")));
            text.extend(audits.iter().map(|audit| format!("\n{audit}")));
            text
        };
        let printed = print(text.as_bytes());
        // A gap counts even if nobody reads the output.
        if printed.as_ref().err().is_none_or(is_broken_pipe) {
            ensure!(failure.is_none(), Incomplete("the bundle is not witnessed throughout"));
            let is_complete = audits.iter().all(|audit| audit.is_complete);
            ensure!(is_complete || !self.strict, Incomplete("--strict allows no warning"));
        }
        printed
    }
}
