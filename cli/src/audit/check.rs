//! `cretoai audit check`: verifies a bundle, and judges it by the auditor's directory alone.

use super::{
    archive::{Bundle, label},
    directory::Directory,
    exports::{Exports, Flags},
    staging::Unwritten,
};
use crate::{
    evidence::Incomplete,
    extract::{date, verify::statement},
    is_broken_pipe, print,
    verify::report_conflict,
};
use anyhow::{Context, Result, ensure};
use cretoai_control::clock::unix_ms;
use cretoai_types::quoted;
use cretoai_verify::{
    Error, FileError,
    audit::{Audit, CONTENT_IS_MISSING, Evidence, OrderCheck, ProvedOrders, TestEvent},
};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The verdicts that fail, the gravest first.
const FAILURES: [&str; 8] =
    ["missing", "unproved", "lost", "late", "unwitnessed", "unanchored", "withheld", "erased"];
const UNSHOWN_ORDERS: &str = "the bundle does not show the orders that its erased rows cite, so \
                              anybody may have removed their content; ask for a new bundle";
const UNAGREED_DIGESTS: &str = "the directory does not say which topics may hold only digests, so \
                                the verdict ignores them; `cretoai audit upgrade` changes that";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The directory from `cretoai audit init`.
    directory: PathBuf,
    /// The owner's ZIP file.
    bundle: PathBuf,
    #[command(flatten)]
    exports: Flags,
    /// Also exits with 3 on a warning that weakens the verdict, such as absent witnessed anchors.
    #[arg(long)]
    strict: bool,
}

/// Names the ends of the period that the auditor has left to the owner.
fn open_period_note(own: (Option<u64>, Option<u64>), (since, until): (u64, u64)) -> Option<String> {
    let (what, chosen) = match own {
        (None, None) => ("period", format!("{} to {}", date(since), date(until))),
        (None, Some(_)) => ("start", date(since)),
        (Some(_), None) => ("end", date(until)),
        (Some(_), Some(_)) => return None,
    };
    Some(format!("you set no {what}; the owner chose {chosen}. Is that the agreed one?"))
}

impl Options {
    fn audit(
        &self,
        own: Directory,
        exports: &mut Exports<'_>,
        notes: &mut Vec<String>,
    ) -> Result<Vec<Audit>> {
        notes.extend(
            own.ignored.iter().map(|name| format!("ignored: the directory's {}", quoted(name))),
        );
        own.check_conflict(&self.directory)?;
        let (mut bundle, mut evidence) = (Bundle::open(&self.bundle)?, Evidence::new(unix_ms()));
        for origin in &own.settings.origins {
            notes.push(origin.note()?);
            evidence.warnings.extend(origin.warning()?);
        }
        let witnessed = bundle.anchors(&own, notes)?;
        let Directory {
            settings,
            requirements,
            genesis,
            restored,
            policies,
            anchors,
            test_events,
            ..
        } = own;
        (evidence.anchors, evidence.are_anchors_kept) = (anchors, true);
        evidence.anchors.extend(witnessed);
        evidence.expects_witnesses = !policies.is_empty();
        evidence.max_delay_ms = settings.max_delay_ms;
        let (mut since, mut until) = (settings.since_ms, settings.until_ms);
        let (chains, extracts) = (bundle.chains(&genesis)?, bundle.extracts()?);
        let mut shown = bundle.orders(&[restored, vec![genesis.clone()]].concat())?;
        let checks = cretoai_verify::Options::default().allowing_erased();
        // The undos must be known before the first topic is judged.
        if let Some(orders) = &mut shown
            && settings.topics.iter().any(|topic| topic == cretoai_erasure::TOPIC)
            && let Some((name, chain_id)) = extracts.get(cretoai_erasure::TOPIC)
            && let Some(chain) = chains.get(chain_id)
        {
            let (label, reader) = (label(name), bundle.read(name)?);
            evidence.scan_rows(&checks, (Path::new(&label), reader), chain, |row| {
                orders.note_undo(&row);
                Ok(())
            })?;
        }
        let has_orders = shown.is_some();
        let orders = shown.or(requirements.as_ref().map(|_| ProvedOrders::default())).map(Arc::new);
        let used = settings.topics.iter().filter_map(|topic| Some(&extracts.get(topic)?.0));
        let unused = bundle.ignored(&used.collect::<Vec<_>>());
        notes.extend(unused.iter().map(|name| format!("ignored: {}", label(name))));
        for event in test_events.iter().filter(|event| !settings.topics.contains(&event.topic)) {
            notes.push(format!("ignored: test event {} of another topic", quoted(&event.text)));
        }
        let is_nested = !bundle.members(".zip").is_empty();
        let hint = if is_nested { "; it holds a ZIP file, so unpack it once" } else { "" };
        let mut audits = Vec::new();
        for (nth, topic) in (1..).zip(&settings.topics) {
            let missing = || format!("the bundle has no extract of topic {}{hint}", quoted(topic));
            let (name, chain_id) = extracts.get(topic).with_context(missing)?;
            let label = label(name);
            let foreign = || format!("{label}: its chain does not continue the directory's");
            let (chain, path) = (chains.get(chain_id).with_context(foreign)?, Path::new(&label));
            let events = test_events.iter().filter(|event| event.topic == *topic);
            evidence.test_events =
                events.map(|event| TestEvent::new(event.text.clone(), event.time_ms)).collect();
            evidence.orders = orders.clone().map(|all| OrderCheck::new(all, topic, *chain_id));
            evidence.allows_digests =
                requirements.as_ref().is_none_or(|it| it.digest_topics.contains(topic));
            let reader = bundle.read(name)?;
            let audit = exports.with_topic(nth, topic, |sink| {
                let scan = evidence.scan_rows(&checks, (path, reader), chain, sink)?;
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
        if let Some(chosen) = since.zip(until) {
            notes.extend(open_period_note((settings.since_ms, settings.until_ms), chosen));
        }
        if !has_orders && audits.iter().any(|audit| audit.scan.summary.erased().count > 0) {
            notes.push(UNSHOWN_ORDERS.into());
        }
        if requirements.is_none() && audits.iter().any(|audit| audit.withheld_entries() > 0) {
            notes.push(UNAGREED_DIGESTS.into());
        }
        Ok(audits)
    }

    pub(super) fn run(&self, json: bool) -> Result<()> {
        let (own, mut notes) = (Directory::read(&self.directory)?, Vec::new());
        let mut exports = Exports::new(&self.exports, &own, &self.bundle)?;
        let audits = match self.audit(own, &mut exports, &mut notes) {
            Ok(audits) => audits,
            Err(error) => {
                report_conflict(&error, json, None);
                let (verdict, why) = match error.downcast_ref() {
                    Some(FileError::Write(_)) => return Err(error.context(Unwritten)),
                    Some(FileError::Invalid { error: Error::Conflict(why), .. }) => {
                        ("conflict", why.clone())
                    }
                    _ => ("invalid", format!("{error:#}")),
                };
                exports.finish(verdict, Some(&why), &notes).context(why)?;
                return Err(error);
            }
        };
        let is_found = |verdict: &&str| audits.iter().any(|audit| audit.verdict == *verdict);
        let failure = FAILURES.into_iter().find(is_found);
        let verdict = failure.unwrap_or("witnessed");
        exports.finish(verdict, None, &notes)?;
        let text = if json {
            let topics: Value = audits.iter().map(statement).collect();
            format!("{}\n", json!({"verdict": verdict, "notes": notes, "topics": topics}))
        } else {
            let mut text = format!("verdict of the audit: {verdict}\n");
            if audits.iter().any(|audit| audit.unproved_entries() > 0) {
                text += &format!("meaning: {CONTENT_IS_MISSING}\n");
            }
            text.extend(notes.iter().map(|note| format!("{note}\n")));
            text.extend(audits.iter().map(|audit| format!("\n{audit}")));
            text
        };
        let printed = print(text.as_bytes());
        // A gap counts even if nobody reads the output.
        if printed.as_ref().err().is_none_or(is_broken_pipe) {
            ensure!(verdict != "unproved", Incomplete("content is missing without a proved order"));
            ensure!(verdict != "withheld", Incomplete("content is withheld"));
            ensure!(verdict != "erased", Incomplete("content is missing"));
            ensure!(failure.is_none(), Incomplete("the bundle is not witnessed throughout"));
            let is_complete = audits.iter().all(|audit| audit.is_complete);
            ensure!(is_complete || !self.strict, Incomplete("--strict allows no warning"));
        }
        printed
    }
}
