//! The auditor's directory. `docs/reference/audits.md` specifies its files.

use super::requirements::{REQUIREMENTS, Requirements};
use crate::{
    LARGEST_FILE,
    evidence::{parse_duration, read_policy},
    extract::date,
    files,
    monitor::Projection,
    print, read,
    verify::failure::Refusal,
};
use anyhow::{Context, Result, anyhow, ensure};
use cretoai_args::{
    encoding::decode_text_lossy,
    text::{printable, shell_word},
};
use cretoai_control::{
    clock::unix_ms,
    files::{create_private_directory, open_private},
};
use cretoai_entry::sha256;
use cretoai_types::{Genesis, Topic, quoted};
use cretoai_verify::{
    Error, Fault,
    anchor::{Anchors, Policy, VerifierKey},
    extract::parse_time,
    read_genesis,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{
    fs::{self, File},
    io::Write,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

pub(super) const GENESIS: &str = "genesis";
const SETTINGS: &str = "audit.json";
const POLICY: &str = "policy";
const TEST_EVENTS: &str = "test-events.jsonl";
/// Shorter text could be in an entry by chance.
const MIN_TEST_TEXT: usize = 8;

/// What the auditor and the owner agreed on.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Settings {
    version: u32,
    pub(super) topics: Vec<String>,
    pub(super) since_ms: Option<u64>,
    pub(super) until_ms: Option<u64>,
    pub(super) max_delay_ms: u64,
    /// The origins that replaced the policy's, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) origins: Vec<Origin>,
}

impl Settings {
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let path = directory.join(SETTINGS);
        ensure!(
            path.is_file(),
            Refusal(
                Fault::Input,
                format!(
                    "{} has no {SETTINGS}; make the directory with `cretoai audit init`",
                    directory.display()
                )
            )
        );
        let damaged = || format!("{} is damaged, or of a later version", path.display());
        let bytes = read(&path, LARGEST_FILE)?;
        let own: Self = serde_json::from_str(&decode_text_lossy(&bytes)).with_context(damaged)?;
        ensure!(own.version == 1 && !own.topics.is_empty(), damaged());
        Ok(own)
    }

    pub(super) fn write(&self, directory: &Path) -> Result<()> {
        files::write(&directory.join(SETTINGS), format!("{:#}\n", json!(self)).as_bytes())
    }

    /// One policy for each origin, or none if the directory has no policy.
    pub(super) fn policies(&self, directory: &Path) -> Result<Vec<Policy>> {
        let path = directory.join(POLICY);
        if !path.try_exists()? {
            ensure!(self.origins.is_empty(), "a later origin needs a policy in the directory");
            return Ok(Vec::new());
        }
        let later: Vec<_> = self.origins.iter().map(Origin::parse).collect::<Result<_>>()?;
        Ok(read_policy(&path)?.with_origins(&later)?)
    }

    /// The period, which reaches as far as possible where it is open.
    pub(super) fn period(&self) -> Range<u64> {
        self.since_ms.unwrap_or(0)..self.until_ms.unwrap_or(u64::MAX)
    }

    /// Sets the ends of the period that the directory leaves open.
    pub(super) fn agree_on(&mut self, since: Option<u64>, until: Option<u64>) -> Result<()> {
        for (flag, own, given) in
            [("--since", &mut self.since_ms, since), ("--until", &mut self.until_ms, until)]
        {
            let Some(given) = given else { continue };
            let agreed = *own.get_or_insert(given);
            ensure!(agreed == given, "{flag} differs from the directory's {}", date(agreed));
        }
        Ok(())
    }

    pub(super) fn projection(&self, policies: &[Policy]) -> Projection {
        let length_ms =
            self.since_ms.zip(self.until_ms).map(|(since, until)| until.saturating_sub(since));
        Projection::new(length_ms, self.topics.len(), policies.first(), self.max_delay_ms)
    }

    pub(super) const fn max_delay(&self) -> Duration {
        Duration::from_millis(self.max_delay_ms)
    }
}

/// The log that counts from a time on, in place of the one before.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Origin {
    pub(super) key: String,
    /// The owner's word.
    pub(super) since_ms: u64,
    /// The auditor's clock when it was added. Release 0.4 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) added_ms: Option<u64>,
}

impl Origin {
    fn parse(&self) -> Result<(VerifierKey, u64)> {
        let key = self.key.parse().map_err(|why| anyhow!("a later origin: {why}"))?;
        // An owner with two cosigned logs must not choose between them afterwards.
        Ok((key, self.since_ms.max(self.added_ms.unwrap_or(0))))
    }

    pub(super) fn warning(&self) -> Result<Option<String>> {
        let log = self.parse()?.0.label();
        Ok(self.added_ms.is_none().then(|| {
            format!(
                "the directory does not say when log {log} was added, so the owner may have \
                 chosen it afterwards"
            )
        }))
    }

    /// Its line in the report.
    pub(super) fn note(&self) -> Result<String> {
        let (key, since_ms) = self.parse()?;
        Ok(format!("from {} on, the directory trusts log {}", date(since_ms), key.label()))
    }
}

/// A line of the file of test events.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TestLine {
    pub(super) topic: String,
    pub(super) text: String,
    pub(super) time_ms: u64,
}

/// All that the auditor trusts.
pub(super) struct Directory {
    pub(super) settings: Settings,
    pub(super) requirements: Option<Requirements>,
    pub(super) genesis: Genesis,
    /// The geneses of restored chains whose admins may hide entries of the audited one.
    pub(super) restored: Vec<Genesis>,
    pub(super) policies: Vec<Policy>,
    pub(super) anchors: Vec<(String, Anchors)>,
    pub(super) test_events: Vec<TestLine>,
    /// The names of the files that count, and their SHA-256.
    pub(super) hashes: Vec<(String, String)>,
    /// The names of those that have no role.
    pub(super) ignored: Vec<String>,
    /// The directory in which a monitor kept the proofs of a conflict.
    conflict: Option<String>,
}

/// Pairs the ranges of a file with their names in the report.
pub(super) fn named(file: &str, ranges: Vec<Anchors>) -> Vec<(String, Anchors)> {
    let is_alone = ranges.len() == 1;
    let name = |range: &Anchors| match range.origin() {
        Some(origin) if !is_alone => format!("{file} for origin {}", quoted(origin)),
        _ => file.to_owned(),
    };
    ranges.into_iter().map(|range| (name(&range), range)).collect()
}

fn read_test_events(path: &Path) -> Result<Vec<TestLine>> {
    let bytes = if path.try_exists()? { read(path, LARGEST_FILE)? } else { Vec::new() };
    let parse = |(nth, line): (usize, &str)| {
        let event =
            serde_json::from_str(line).ok().filter(|event: &TestLine| !event.text.is_empty());
        event.with_context(|| format!("line {nth} of {TEST_EVENTS} is damaged"))
    };
    let text = decode_text_lossy(&bytes);
    (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()).map(parse).collect()
}

impl Directory {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let (settings, mut names) = (Settings::read(path)?, Vec::new());
        for entry in fs::read_dir(path).with_context(|| format!("reading {}", path.display()))? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        let (policies, mut anchors) = (settings.policies(path)?, Vec::new());
        let (mut hashes, mut ignored, mut conflict) = (Vec::new(), Vec::new(), None);
        let mut restored = Vec::new();
        for name in names {
            let path = path.join(&name);
            if name.ends_with(".anchors") && !name.starts_with('.') {
                let file = File::open(&path);
                let file = file.with_context(|| format!("reading {}", path.display()))?;
                let ranges =
                    Anchors::read_ranges(file, &policies).map_err(|error| error.of(&path))?;
                hashes
                    .extend(ranges.first().map(|range| (name.clone(), range.sha256().to_string())));
                anchors.extend(named(&name, ranges));
            } else if [SETTINGS, REQUIREMENTS, GENESIS, POLICY, TEST_EVENTS]
                .contains(&name.as_str())
            {
                hashes.push((name, sha256(&read(&path, LARGEST_FILE)?)));
            } else if name.starts_with("restored") && name.ends_with(".genesis") {
                restored.push(read_genesis(&path)?);
                hashes.push((name, sha256(&read(&path, LARGEST_FILE)?)));
            } else if name.ends_with(".anchors.conflict") {
                for proof in ["anchored.record", "served.record"] {
                    if path.join(proof).is_file() {
                        hashes.push((
                            format!("{name}/{proof}"),
                            sha256(&read(&path.join(proof), LARGEST_FILE)?),
                        ));
                    }
                }
                conflict.get_or_insert(name);
            } else if !name.ends_with(".anchors.lock")
                && !name.ends_with(".anchors.record")
                && !fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_none())
            {
                ignored.push(name);
            }
        }
        let genesis = read_genesis(&path.join(GENESIS))?;
        let test_events = read_test_events(&path.join(TEST_EVENTS))?;
        let requirements = Requirements::read(path)?;
        Ok(Self {
            settings,
            requirements,
            genesis,
            restored,
            policies,
            anchors,
            test_events,
            hashes,
            ignored,
            conflict,
        })
    }

    /// Fails if a monitor has seen two histories.
    pub(super) fn check_conflict(&self, path: &Path) -> Result<()> {
        let Some(name) = &self.conflict else { return Ok(()) };
        let why = format!("conflict: a monitor kept the proofs of one in {name}");
        Err(Error::Conflict(why).of(path).into())
    }
}

#[derive(clap::Args)]
pub(crate) struct Init {
    /// The directory to make. Keep it where the ledger's owner cannot write.
    directory: PathBuf,
    /// The chain's genesis, or the YAML or JSON of its ConfigMap; - is standard input.
    #[arg(long, value_name = "FILE")]
    genesis: PathBuf,
    /// A topic to audit. Repeat it for each.
    #[arg(long = "topic", value_name = "TOPIC", required = true)]
    topics: Vec<Topic>,
    /// One of those that may hold digests instead of content. Repeat it for each.
    #[arg(long = "digest-topic", value_name = "TOPIC")]
    digest_topics: Vec<Topic>,
    /// The start of the period, inclusive. Without it, give it to `audit check`.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// The end of the period, exclusive: a date is its first moment in UTC, so a year ends with
    /// the next 1 January. Without it, give it to `audit check`.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: Option<u64>,
    /// A C2SP policy that names the ledger's log and the witnesses to trust.
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// The longest time that a record may go unanchored.
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = parse_duration)]
    max_delay: Duration,
}

impl Init {
    pub(super) fn run(&self, json: bool) -> Result<()> {
        let Self { directory, since, until, .. } = self;
        if let Some((since, until)) = since.zip(*until) {
            ensure!(since < until, "--until is exclusive, so it must be later than --since");
        }
        ensure!(!self.max_delay.is_zero(), "--max-delay must be longer than 0");
        let mut copies = vec![(GENESIS, read(&self.genesis, LARGEST_FILE)?)];
        let genesis = cretoai_verify::verify_genesis(&copies[0].1);
        let chain_id = genesis.map_err(|error| error.of(&self.genesis))?.genesis.chain_id();
        if let Some(path) = &self.policy {
            let bytes = read(path, LARGEST_FILE)?;
            Policy::decode(&bytes).with_context(|| path.display().to_string())?;
            copies.push((POLICY, bytes));
        }
        let mut topics: Vec<_> =
            self.topics.iter().map(|topic| topic.as_str().to_owned()).collect();
        topics.sort();
        topics.dedup();
        let requirements = Requirements::new(&self.digest_topics, &topics)?;
        let max_delay_ms = self.max_delay.as_millis().try_into()?;
        let (since_ms, until_ms, origins) = (*since, *until, Vec::new());
        let settings = Settings { version: 1, topics, since_ms, until_ms, max_delay_ms, origins };
        let name = printable(&directory.to_string_lossy());
        create_private_directory(directory).with_context(|| format!("making {name}"))?;
        ensure!(fs::read_dir(directory)?.next().is_none(), "{name} is not empty; name a new one");
        copies.iter().try_for_each(|(file, bytes)| files::write(&directory.join(file), bytes))?;
        requirements.write(directory)?;
        settings.write(directory)?;
        let overdue_ms = since.map(|since| since.saturating_add(max_delay_ms));
        if overdue_ms.is_some_and(|overdue_ms| overdue_ms < unix_ms()) {
            let risk = if self.policy.is_some() {
                "the owner could have chosen the policy's log since; ask the witnesses whether \
                 they cosign another log of this chain"
            } else {
                "a monitor cannot vouch for the time before its first poll; for that, add a \
                 policy or anchors that you kept"
            };
            eprintln!("cretoai: warning: the period has begun, and {risk}");
        }

        let mut command = "cretoai audit bundle".to_owned();
        command
            .extend(settings.topics.iter().map(|topic| format!(" --topic={}", shell_word(topic))));
        let [start, end] = [(since, "START"), (until, "END")]
            .map(|(time, unset)| time.map_or_else(|| unset.to_owned(), date));
        command += &format!(" --since={start} --until={end}");
        if self.max_delay != Duration::from_mins(15) {
            command += &format!(" --max-delay={max_delay_ms}ms");
        }
        let text = if json {
            json!({"chainId": chain_id.to_string(), "bundleCommand": command}).to_string()
        } else {
            format!("made {name} for chain {chain_id}\nafter the period, the owner runs: {command}")
        };
        print(format!("{text}\n").as_bytes())
    }
}

#[derive(clap::Args)]
pub(crate) struct Expect {
    /// The directory from `cretoai audit init`.
    directory: PathBuf,
    /// Text that the event will contain and the owner cannot foresee, such as an order's reference.
    text: String,
    /// The event's topic, if the directory has several.
    #[arg(long)]
    topic: Option<String>,
}

impl Expect {
    pub(super) fn run(&self, json: bool) -> Result<()> {
        let Settings { topics, .. } = Settings::read(&self.directory)?;
        let topic = self.topic.as_ref().or(topics.first().filter(|_| topics.len() == 1));
        let topic = topic.filter(|topic| topics.contains(topic));
        let topic = topic.with_context(|| format!("--topic must be one of {topics:?}"))?.clone();
        ensure!(self.text.len() >= MIN_TEST_TEXT, "the text needs {MIN_TEST_TEXT} bytes or more");
        let event = TestLine { topic, text: self.text.clone(), time_ms: unix_ms() };
        let (path, line) = (self.directory.join(TEST_EVENTS), format!("{}\n", json!(event)));
        let append = || {
            let mut file = open_private(&path, File::options().create(true).append(true))?;
            // The line break ends a last line that an editor left open.
            let is_open = fs::read(&path)?.last().is_some_and(|byte| *byte != b'\n');
            file.write_all(format!("{}{line}", if is_open { "\n" } else { "" }).as_bytes())?;
            file.sync_all()
        };
        append().with_context(|| format!("writing {}", path.display()))?;
        let (topic, text) = (quoted(&event.topic), quoted(&event.text));
        let sentence = format!("expecting {text} in topic {topic}; cause that event now\n");
        print(if json { line } else { sentence }.as_bytes())
    }
}
