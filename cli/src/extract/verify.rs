//! `cretoai verify` for an extract.

use super::{
    report,
    rows::{Format, Rows, field_rule, warn_of_fragments},
    spool::Spool,
};
use crate::{
    evidence::{Flags, Incomplete},
    remembered,
};
use anyhow::{Result, anyhow, ensure};
use cretoai_intake::{FieldRule, profile::Profile};
use cretoai_verify::{
    Restored, TrustFile,
    audit::{Audit, Evidence},
    extract::{EXTRACT_MAGIC, Summary, parse_time},
    read_genesis,
};
use serde_json::json;
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

const UNANCHORED: &str =
    "nobody outside vouches for this extract; pass --anchors, or accept that with --unanchored";

/// Where the entries of an extract go.
#[derive(clap::Args)]
pub(crate) struct Export {
    /// Writes the entries of an extract to this file, if all of it verifies; - is standard output.
    #[arg(long, value_name = "FILE")]
    pub(crate) entries: Option<PathBuf>,
    /// The format of --entries. The default is csv for a name that ends in .csv, otherwise jsonl.
    #[arg(long, value_enum, requires = "entries")]
    format: Option<Format>,
    /// Adds the columns actor, action, outcome, eventTime, result, target and address to --entries.
    #[arg(long, requires = "entries")]
    fields: bool,
    /// Takes one of them from this JSON Pointer or OTLP attribute, such as actor:/clerk/id.
    #[arg(long, requires = "fields", value_name = "FIELD:/PATH", value_parser = field_rule)]
    field_rule: Vec<FieldRule>,
    /// A YAML file of source profiles for the extract's topic. Repeat it for several.
    #[arg(long, requires = "entries", value_name = "FILE")]
    profile: Vec<PathBuf>,
    /// Writes only the events that name this time or a later one. It implies --fields.
    #[arg(long, requires = "entries", value_name = "TIME", value_parser = parse_time)]
    event_since: Option<u64>,
    /// Writes only the events that name an earlier time. It implies --fields.
    #[arg(long, requires = "entries", value_name = "TIME", value_parser = parse_time)]
    event_until: Option<u64>,
}

/// Opens a regular file or standard input if it is an extract. Otherwise nothing is consumed, and
/// the verifier of receipts reports any error.
pub(crate) fn open(path: &Path) -> Option<Box<dyn BufRead>> {
    let mut reader: Box<dyn BufRead> = if path == Path::new("-") {
        Box::new(io::stdin().lock())
    } else if path.is_file() {
        Box::new(BufReader::new(File::open(path).ok()?))
    } else {
        return None;
    };
    let is_extract = reader.fill_buf().ok()?.starts_with(EXTRACT_MAGIC);
    is_extract.then_some(reader)
}

/// Adds what `cretoai extract` saves beside an extract: the genesis of a restored chain, and the
/// dates of the epochs. Anchors check the dates better, so with them that file is not read.
fn with_files_beside(
    checks: &cretoai_verify::Options,
    extract: &Path,
    evidence: &Evidence,
) -> Result<cretoai_verify::Options> {
    let mut checks = checks.clone();
    let genesis = super::genesis_path(extract);
    if genesis.is_file() {
        checks.successor = Some(read_genesis(&genesis)?);
    }

    let timed = TrustFile::timed_path(extract);
    if checks.epochs.is_none() && evidence.anchors.is_empty() && timed.is_file() {
        checks.epochs = Some(timed);
    }
    Ok(checks)
}

impl Export {
    pub(crate) fn run(
        &self,
        (path, reader): (&Path, impl Read),
        genesis: &Path,
        checks: &cretoai_verify::Options,
        flags: &Flags,
        home: Option<&Path>,
        json: bool,
    ) -> Result<()> {
        ensure!(checks.data.is_none(), "--data is for proof files; an extract holds its data");
        let entries = self.entries.as_deref();
        if let Some(target) = entries.and_then(|entries| fs::canonicalize(entries).ok()) {
            let is_target = |input: &Path| fs::canonicalize(input).is_ok_and(|it| it == target);
            let beside = ["anchors", "timed", "genesis"].map(|end| path.with_added_extension(end));
            let others = flags.with.iter().chain(&flags.anchors).chain(&flags.policy);
            let others = others.chain(&checks.epochs).chain(&checks.restored).chain(&self.profile);
            let mut inputs = others.chain(&beside).map(PathBuf::as_path).chain([path, genesis]);
            ensure!(!inputs.any(is_target), "--entries would overwrite an input");
        }
        let extension = entries.and_then(Path::extension).unwrap_or_default();
        let is_workbook =
            ["xlsx", "xls", "ods"].iter().any(|it| extension.eq_ignore_ascii_case(it));
        ensure!(
            !is_workbook || self.format.is_some(),
            "for a spreadsheet, name a .csv file, with --format csv-excel"
        );
        let is_csv = extension.eq_ignore_ascii_case("csv");
        let format = self.format.unwrap_or(if is_csv { Format::Csv } else { Format::Jsonl });
        let genesis = read_genesis(genesis)?;
        let mut spool = entries.map(Spool::new).transpose()?;
        let period = self.event_since.unwrap_or(0)..self.event_until.unwrap_or(u64::MAX);
        ensure!(!period.is_empty(), "--event-until must be after --event-since");
        let period = self.event_since.or(self.event_until).map(|_| period);
        let mut profiles = Profile::from_files(&self.profile).map_err(|why| anyhow!(why))?;
        // The extract's topic is known only once it has been read.
        let owned = profiles.iter_mut().flat_map(Arc::get_mut);
        let topics: Vec<_> = owned.map(|profile| std::mem::take(&mut profile.topics)).collect();
        let has_fields = self.fields || period.is_some() || !profiles.is_empty();
        let rules = has_fields.then(|| self.field_rule.clone());
        let rows = spool.as_mut().map(|spool| Rows::new(spool, format, rules)).transpose()?;
        let mut rows = rows.map(|rows| rows.selecting(profiles, period));
        let evidence = flags.load(path, home)?;
        let checks = &with_files_beside(checks, path, &evidence)?.allowing_erased();
        let mut scan = evidence.scan_rows(checks, (path, reader), &genesis, |row| {
            rows.as_mut().map_or(Ok(()), |rows| rows.add_row(row))
        })?;
        let scoped = scan.check_scope(flags.topic.as_ref(), flags.since, flags.until);
        scoped.map_err(|error| error.of(path))?;
        let topic = scan.summary.scope.topic.to_string();
        ensure!(
            topics.iter().all(|names| names.is_empty() || names.contains(&topic)),
            "a --profile is for other topics than {topic:?}; remove it from its file"
        );
        let fragments = rows.as_mut().map_or(Ok(0), Rows::finish)?;
        let warnings = [Rows::warning, Rows::omission].map(|of| rows.as_ref().and_then(of));
        let own = scan.summary.report.verified.clone();
        match remembered::check_epochs(home, &own, checks.pin, Some(scan.summary.last_time_ms)) {
            Ok(checked) => scan.summary.report.verified = checked,
            Err(error) => {
                let comparison = evidence.audit(checks, path, scan).err();
                return Err(remembered::refusal(path, error, comparison));
            }
        }
        let audit = evidence.audit(checks, path, scan)?;
        remembered::note_epochs(home, own, checks.pin)?;
        remembered::note(
            home,
            path,
            audit.scan.summary.report.verified.pin(),
            &audit.scan.points(),
        );
        let committed = spool.map(Spool::commit).transpose();
        for warning in warnings.into_iter().flatten() {
            eprintln!("cretoai: warning: {warning}");
        }
        warn_of_fragments(fragments);
        let text = if json { format!("{}\n", statement(&audit)) } else { audit.to_string() };
        let printed = committed.and_then(|_| report(&text, entries));
        // A gap counts even if nobody reads the output.
        if printed.as_ref().err().is_none_or(crate::is_broken_pipe) {
            ensure!(audit.gaps.is_empty(), Incomplete("the anchors do not cover the period"));
            ensure!(audit.scan.summary.erased().count == 0, Incomplete("content is missing"));
            ensure!(audit.verdict != "unanchored" || flags.unanchored, Incomplete(UNANCHORED));
            ensure!(audit.is_complete, Incomplete("a warning leaves something unproved"));
        }
        printed
    }
}

/// The summary as JSON, with the field names of the JavaScript client.
pub(crate) fn statement(audit: &Audit) -> serde_json::Value {
    let Summary { scope, payloads, first, last_time_ms, report } = &audit.scan.summary;
    let (verified, receipt) = (&report.verified, report.verified.receipt());
    let mut statement = json!({
        "chainId": receipt.chain_id.to_string(),
        "topic": scope.topic.as_str(),
        "sinceMs": scope.since_ms,
        "untilMs": scope.until_ms,
        "payloads": payloads,
        "firstSequence": first.0,
        "lastSequence": receipt.sequence.0,
        "lastTimeMs": last_time_ms,
        "epoch": receipt.epoch().0,
        "pin": verified.pin().to_string(),
        "signers": receipt.signers(),
        "validators": verified.validators(),
        "isEpochClosed": verified.is_epoch_closed(),
        "keptBy": match report.restored {
            Some(Restored::Kept { chain }) => Some(chain.to_string()),
            _ => None,
        },
    });
    for (name, value) in audit.to_json().as_object().into_iter().flatten() {
        statement[name] = value.clone();
    }
    statement
}
