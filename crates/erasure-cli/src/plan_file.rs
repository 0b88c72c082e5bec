//! The file that `plan` writes and the admins sign. It holds positions, and no searched text.

use anyhow::{Context, Result, ensure};
use cretoai_args::encoding::decode_text;
use cretoai_erasure::{MAX_SPANS, Order, Positions, Reason, RecordedOrder, Target, Verb};
use cretoai_types::Hash;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read,
    path::Path,
};

/// Version 2 is for an undo, and for targets that need several orders.
const VERSION: u32 = 2;
const MAX_BYTES: u64 = 1 << 30;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct PlanFile {
    version: u32,
    pub(crate) chain_id: String,
    pub(crate) reason: Reason,
    pub(crate) targets: Vec<Target>,
    /// For an undo, the records of the orders that it reverses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) undoes: Vec<RecordId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) draft: Option<Draft>,
}

/// The record of an order. Its sequence alone is ambiguous, because an order that a restore has
/// discarded still applies, while the new chain uses its sequence again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RecordId {
    pub(crate) sequence: u64,
    pub(crate) recorded_ms: u64,
}

impl RecordId {
    pub(crate) const fn of(order: &RecordedOrder) -> Self {
        Self { sequence: order.sequence, recorded_ms: order.recorded_ms }
    }
}

/// The orders that wait for more signatures.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Draft {
    pub(crate) verb: Verb,
    pub(crate) time_ms: u64,
    /// Signatures in Base64, by the fingerprint of their key. With several orders, the hash of
    /// the signed message follows that.
    pub(crate) signatures: BTreeMap<String, String>,
}

impl PlanFile {
    pub(crate) fn new(chain_id: String, reason: Reason, targets: Vec<Target>) -> Self {
        let version = if Order::check_targets(&targets, u64::MAX).is_ok() { 1 } else { VERSION };
        Self { version, chain_id, reason, targets, undoes: Vec::new(), draft: None }
    }

    pub(crate) fn undoing(self, undoes: Vec<RecordId>) -> Self {
        Self { version: VERSION, undoes, ..self }
    }

    /// Returns the orders that it names or overlaps, and those that overlap them in turn. No other
    /// order has a bearing on it, so a command need not replay all that were ever made.
    pub(crate) fn related<'a>(
        &self,
        orders: impl IntoIterator<Item = &'a RecordedOrder>,
    ) -> BTreeSet<&'a RecordedOrder> {
        let (mut others, mut related) = (Vec::from_iter(orders), BTreeSet::new());
        let mut reached = Positions::of(&self.targets);
        while !reached.is_empty() {
            let is_related = |it: &mut &RecordedOrder| {
                self.undoes.contains(&RecordId::of(it)) || reached.overlaps(&it.order.targets)
            };
            let found: Vec<_> = others.extract_if(.., is_related).collect();
            reached = Positions::of(found.iter().flat_map(|it| &it.order.targets));
            related.extend(found);
        }
        related
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        let read = || -> Result<Self> {
            let mut bytes = Vec::new();
            fs::File::open(path)?.take(MAX_BYTES).read_to_end(&mut bytes)?;
            let plan: Self = serde_json::from_str(&decode_text(&bytes)?)?;
            ensure!(
                (1..=VERSION).contains(&plan.version),
                "it has version {}; use a newer release",
                plan.version
            );
            ensure!(plan.targets.iter().any(|it| !it.spans.is_empty()), "it has no position");
            for Target { topic, spans } in &plan.targets {
                for spans in spans.chunks(MAX_SPANS) {
                    let target = Target { topic: topic.clone(), spans: spans.to_vec() };
                    Order::check_targets(&[target], u64::MAX)?;
                }
            }
            Ok(plan)
        };
        read().with_context(|| format!("cannot read the plan {}", path.display()))
    }

    /// Refuses another chain's plan. After a restore, its positions may hold other entries.
    pub(crate) fn check_chain(&self, chain_id: Hash) -> Result<()> {
        ensure!(
            self.chain_id == chain_id.to_string(),
            "the plan is for chain {}, and this is chain {chain_id}; make a new one, with `erase \
             plan --order SEQUENCE` for an existing order",
            self.chain_id.escape_debug()
        );
        Ok(())
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        cretoai_control::files::replace(&std::path::absolute(path)?, text.as_bytes())
            .with_context(|| format!("writing {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn plan_survives_an_editor_and_is_refused_if_truncated_or_foreign() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("plan.json");
        let plan =
            PlanFile::new(Hash::ZERO.to_string(), Reason::Secret, vec![Target::new("ä", [(3, 1)])]);
        plan.write(&path).unwrap();
        let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', "\r\n"));
        for bytes in
            [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.as_bytes().to_vec()]
        {
            fs::write(&path, bytes).unwrap();
            assert_eq!(PlanFile::read(&path).unwrap(), plan);
        }
        for wrong in
            [&text[..40], &text.replace("..3-1", "..2-1"), &text.replace('ä', "creto.admin")]
        {
            fs::write(&path, wrong).unwrap();
            assert!(PlanFile::read(&path).is_err(), "{wrong}");
        }
        assert!(plan.check_chain(Hash::ZERO).is_ok() && plan.check_chain(Hash([1; 32])).is_err());
    }

    #[test]
    fn plan_saved_as_latin1_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("plan.json");
        let plan =
            PlanFile::new(Hash::ZERO.to_string(), Reason::Secret, vec![Target::new("ä", [(3, 1)])]);
        plan.write(&path).unwrap();

        let text = fs::read_to_string(&path).unwrap();
        let latin1: Vec<u8> = text.chars().map(|letter| u8::try_from(letter).unwrap()).collect();
        fs::write(&path, latin1).unwrap();

        let error = PlanFile::read(&path).unwrap_err();
        assert!(error.is::<cretoai_args::encoding::TextError>(), "{error:#}");
    }
}
