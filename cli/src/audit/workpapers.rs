//! The directory of `audit check --report`. It is complete once it has `SHA256SUMS`.

use super::{
    directory::Directory,
    staging::{Staging, Unwritten},
    template::render,
};
use crate::{
    extract::{date, population::Population},
    files,
};
use anyhow::{Context, Result};
use aws_lc_rs::digest;
use cretoai_control::clock::unix_ms;
use cretoai_types::quoted;
use cretoai_verify::{audit::Audit, extract::ErasedRow};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

const TEMPLATE: &str = include_str!("../../../clients/python/src/cretoai/report/template.html");
const WORDING: &str = include_str!("../../../clients/python/src/cretoai/report/wording.json");

/// The name of a file, and its SHA-256.
type Hashed = (String, String);

fn hashed(path: &Path) -> Result<Hashed> {
    let hash = || -> io::Result<String> {
        let (mut file, mut buffer) = (File::open(path)?, vec![0; 1 << 16]);
        let mut context = digest::Context::new(&digest::SHA256);
        while let size @ 1.. = file.read(&mut buffer)? {
            context.update(&buffer[..size]);
        }
        Ok(hex::encode(context.finish()))
    };
    let name = path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned();
    Ok((name, hash().with_context(|| format!("reading {}", path.display()))?))
}

fn listed(files: &[Hashed]) -> Value {
    files.iter().map(|(name, sha256)| json!({"name": name, "sha256": sha256})).collect()
}

fn merge(object: &mut Value, more: &Value) {
    for (name, value) in more.as_object().into_iter().flatten() {
        object[name] = value.clone();
    }
}

pub(super) struct Workpapers {
    staging: Staging,
    report: Value,
    topics: Vec<Value>,
    warnings: usize,
    /// Whether each topic so far has passed.
    is_complete: bool,
    outputs: Vec<Hashed>,
}

impl Workpapers {
    /// `method` has the fields that describe the CSV files.
    pub(super) fn new(
        target: &Path,
        own: &Directory,
        bundle: &Path,
        profiles: &[PathBuf],
        method: &Value,
    ) -> Result<Self> {
        let mut inputs = vec![hashed(bundle)?];
        inputs.extend(own.hashes.iter().cloned());
        for profile in profiles {
            inputs.push(hashed(profile)?);
        }
        let staging = Staging::new(target).context(Unwritten)?;
        let settings = &own.settings;
        let mut report = json!({
            "version": 1,
            "program": concat!("cretoai ", env!("CARGO_PKG_VERSION")),
            "checkedAt": date(unix_ms()),
            "ledger": quoted(&own.genesis.chain_name),
            "chainId": own.genesis.chain_id().to_string(),
            "topicNames": settings.topics,
            "since": settings.since_ms.map(date),
            "until": settings.until_ms.map(date),
            "isPeriodAgreed": settings.since_ms.and(settings.until_ms).is_some(),
            "maxDelaySeconds": settings.max_delay_ms / 1000,
            "monitors": own.anchors.iter().filter(|(_, file)| !file.is_witnessed()).count(),
            "witnesses": own.policies.first().map_or(0, |policy| policy.witnesses().len()),
            "bundle": inputs[0].0,
            "inputs": listed(&inputs),
        });
        merge(&mut report, method);
        Ok(Self {
            staging,
            report,
            topics: Vec::new(),
            warnings: 0,
            is_complete: true,
            outputs: Vec::new(),
        })
    }

    /// Where a file is until the directory is complete.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.staging.path(name)
    }

    fn write(&mut self, name: &str, text: &str) -> Result<()> {
        files::write(&self.path(name), text.as_bytes())?;
        self.outputs.push((name.to_owned(), cretoai_entry::sha256(text.as_bytes())));
        Ok(())
    }

    /// Adds a topic whose population is in the file `STEM.csv`.
    pub(super) fn add(&mut self, stem: &str, audit: &Audit, population: &Population) -> Result<()> {
        let name = format!("{stem}.csv");
        self.outputs.push(hashed(&self.path(&name))?);
        if let Some(sample) = population.sample_file() {
            self.write(&format!("{stem}.sample.csv"), &sample)?;
        }
        let (summary, fields) = (&audit.scan.summary, audit.to_json());
        let number =
            |name: &str| fields[name].as_u64().with_context(|| format!("the audit has no {name}"));
        let share =
            u128::from(number("witnessedMs")?) * 10_000 / u128::from(number("periodMs")?.max(1));
        let tests = fields["testEvents"].as_array().map_or(&[][..], Vec::as_slice);
        let count = |status: &str| tests.iter().filter(|test| test["status"] == status).count();
        let gaps = audit.gaps.iter().map(|gap| {
            json!({"kind": gap.kind.as_str(), "from": date(gap.from_ms), "to": date(gap.to_ms)})
        });
        let mut topic = json!({
            "topic": summary.scope.topic.as_str(),
            "verdict": audit.verdict,
            "population": name,
            "payloads": summary.payloads,
            "parts": summary.payloads - number("entries")?,
            "entries": fields["entries"],
            "events": fields["events"],
            "fileEntries": fields["fileEntries"],
            "witnessedEntries": fields["witnessedEntries"],
            "coverage": format!("{}.{:02}%", share / 100, share % 100),
            "observed": audit.observed(),
            "lostTails": audit.lost_tails(),
            "gaps": gaps.collect::<Value>(),
            "erasedPayloads": summary.erased().count,
            "erased": summary.erased().listed.iter().map(ErasedRow::to_json).collect::<Value>(),
            "testEvents": tests,
            "testsFound": count("found") + count("late"),
            "testsDue": count("found") + count("late") + count("missing"),
            "warnings": audit.warnings(),
        });
        topic["areOrdersChecked"] = fields.get("orders").is_some().into();
        for (name, absent) in
            [("orders", json!([])), ("unproved", json!([])), ("unprovedPayloads", json!(0))]
        {
            topic[name] = fields.get(name).cloned().unwrap_or(absent);
        }
        merge(&mut topic, &audit.silences());
        merge(&mut topic, &population.to_json());
        self.topics.push(topic);
        self.warnings += audit.warnings().len();
        self.is_complete &= audit.is_complete;
        self.report["since"] = date(summary.scope.since_ms).into();
        self.report["until"] = summary.scope.until_ms.map(date).into();
        Ok(())
    }

    /// After an error no population is issued, not even of the topics before it.
    pub(super) fn finish(
        mut self,
        verdict: &str,
        error: Option<&str>,
        notes: &[String],
    ) -> Result<()> {
        if error.is_some() {
            (self.topics, self.warnings) = (Vec::new(), 0);
            for (name, _) in std::mem::take(&mut self.outputs) {
                fs::remove_file(self.path(&name))?;
            }
        }
        let wording: Value = serde_json::from_str(WORDING)?;
        let mut report = json!({
            "verdict": verdict,
            "error": error,
            "limits": wording["limits"],
            "topics": self.topics,
            "warnings": self.warnings,
            "notes": notes,
            "outputs": listed(&self.outputs),
        });
        let lacks_content = self
            .topics
            .iter()
            .any(|topic| topic["withheldRows"] != 0 || topic["incompleteRows"] != 0);
        let conclusion = match verdict {
            "witnessed" if !self.is_complete => &wording["doubtful"],
            "witnessed" if lacks_content => &wording["partial"],
            _ => &wording["verdicts"][verdict],
        };
        merge(&mut report, conclusion);
        merge(&mut report, &self.report);
        self.write("report.json", &format!("{report:#}\n"))?;
        self.write("report.html", &render(TEMPLATE, &[&report])?)?;
        let sums = self.outputs.iter().flat_map(|(name, sha256)| [sha256, "  ", name, "\n"]);
        self.write("SHA256SUMS", &sums.collect::<String>())?;
        let names: Vec<_> = self.outputs.iter().map(|(name, _)| name.as_str()).collect();
        self.staging.publish(&names)
    }
}
