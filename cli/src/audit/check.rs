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
    verify::{
        failure::{Refusal, announce, fault_of},
        report_conflict,
    },
};
use anyhow::{Context, Result, ensure};
use cretoai_control::clock::unix_ms;
use cretoai_types::quoted;
use cretoai_verify::{
    Error, Fault, FileError,
    audit::{Audit, Evidence, OrderCheck, ProvedOrders, TestEvent},
    extract::parse_time,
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
    /// The agreed start of the period, if the directory has none.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// The agreed end of the period, exclusive, if the directory has none.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: Option<u64>,
    /// Has no effect, because every check is strict.
    #[arg(long = "strict", hide = true)]
    _strict: bool,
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

/// The directory has been read by then, so each file that an error names is part of the bundle.
fn fault_in_bundle(error: &anyhow::Error, bundle: &Path) -> Fault {
    match fault_of(error, bundle) {
        None | Some(Fault::OwnFile) => Fault::Altered,
        Some(fault) => fault,
    }
}

/// The audit whose headline stands for the whole bundle.
fn gravest(audits: &[Audit]) -> Option<&Audit> {
    audits.iter().min_by_key(|audit| {
        let rank = FAILURES.iter().position(|verdict| *verdict == audit.verdict);
        (audit.unproved_entries() == 0, rank.unwrap_or(FAILURES.len()), audit.is_complete)
    })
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
        // Otherwise a wrong genesis would first fail the orders, which looks like a forgery.
        for (name, chain_id) in settings.topics.iter().filter_map(|topic| extracts.get(topic)) {
            let why = format!("{}: its chain does not continue the directory's", label(name));
            ensure!(chains.contains_key(chain_id), Refusal(Fault::OtherLedger, why));
        }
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
        let missing = |topic: &str| {
            let why = format!("the bundle has no extract of topic {}", quoted(topic));
            if is_nested {
                Refusal(Fault::Input, format!("{why}; it holds a ZIP file, so unpack it once"))
            } else {
                Refusal(Fault::OtherScope, why)
            }
        };
        let mut audits = Vec::new();
        for (nth, topic) in (1..).zip(&settings.topics) {
            let (name, chain_id) = extracts.get(topic).with_context(|| missing(topic))?;
            let label = label(name);
            let path = Path::new(&label);
            let chain = &chains[chain_id];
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
                let open = Refusal(Fault::OtherScope, format!("{label}: it is open-ended"));
                ensure!(scan.summary.scope.until_ms.is_some(), open);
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
        let mut own = Directory::read(&self.directory).inspect_err(|error| {
            let refusal = error.downcast_ref::<Refusal>();
            announce(refusal.map_or(Fault::OwnFile, |refusal| refusal.0));
        })?;
        own.settings.agree_on(self.since, self.until)?;
        let mut notes = Vec::new();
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
                announce(fault_in_bundle(&error, &self.bundle));
                return Err(error);
            }
        };
        let is_found = |verdict: &&str| audits.iter().any(|audit| audit.verdict == *verdict);
        let failure = FAILURES.into_iter().find(is_found);
        let verdict = failure.unwrap_or("witnessed");
        let is_complete = audits.iter().all(|audit| audit.is_complete);
        exports.finish(verdict, None, &notes)?;
        let text = if json {
            let topics: Value = audits.iter().map(statement).collect();
            let result = json!({
                "verdict": verdict,
                "isComplete": is_complete,
                "notes": notes,
                "topics": topics,
            });
            format!("{result}\n")
        } else {
            let headline = gravest(&audits).context("the directory has no topic")?.headline();
            let mut text = format!("{headline}\nverdict of the audit: {verdict}\n");
            text.extend(notes.iter().map(|note| format!("{note}\n")));
            text.extend(audits.iter().map(|audit| format!("\n{}", audit.body())));
            text
        };
        let printed = print(text.as_bytes());
        // A gap counts even if nobody reads the output.
        if printed.as_ref().err().is_none_or(is_broken_pipe) {
            ensure!(verdict != "unproved", Incomplete("content is missing without a proved order"));
            ensure!(verdict != "withheld", Incomplete("content is withheld"));
            ensure!(verdict != "erased", Incomplete("content is missing"));
            ensure!(failure.is_none(), Incomplete("nobody outside vouches for all of the period"));
            ensure!(is_complete, Incomplete("a warning leaves something unproved"));
        }
        printed
    }
}
