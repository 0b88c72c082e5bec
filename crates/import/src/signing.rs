//! Collects the admins' signatures for a resubmission.
//!
//! If one key does not meet the threshold, the signatures travel in a file from admin to admin.
//! Each admin signs the plan that the validators give them, so the file is not trusted with it.

use crate::plan::Plan;
use anyhow::{Context, Result, bail, ensure};
use cretoai_args::encoding::decode_text;
use cretoai_control::{
    api::{decode_base64, encode_base64},
    files,
    keys::MlDsa87,
};
use cretoai_erasure::{CLOCK_SKEW_MS, Order, SignedOrder};
use cretoai_erasure_cli::AdminKey;
use cretoai_types::{AdminPolicy, AdminSignatures, Hash, ORDER_VALID_MS, Signature};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io::ErrorKind, path::Path};

/// The signatures that have been collected so far.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Draft {
    /// The time of the erasure orders, which all admins must sign alike.
    time_ms: u64,
    /// Each signature in Base64, by the fingerprint of its key and the hash of its message.
    signatures: BTreeMap<String, String>,
}

impl Draft {
    /// Reads the draft at `path`. One that is absent or has expired starts anew.
    fn read(path: &Path, now_ms: u64) -> Result<Self> {
        let new = Self { time_ms: now_ms, signatures: BTreeMap::new() };
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(new),
            bytes => bytes.with_context(|| format!("reading {}", path.display()))?,
        };
        let text = decode_text(&bytes).with_context(|| format!("reading {}", path.display()))?;
        let draft: Self = serde_json::from_str(&text)
            .with_context(|| format!("{} is not a file of signatures", path.display()))?;
        ensure!(
            draft.time_ms <= now_ms + CLOCK_SKEW_MS,
            "{} is dated in the future; check the clocks of the admins' machines",
            path.display()
        );
        if draft.time_ms + ORDER_VALID_MS < now_ms {
            eprintln!("warning: the signatures in {} have expired", path.display());
            return Ok(new);
        }
        Ok(draft)
    }

    /// Adds the signature of `key`, and returns all valid signatures of `message`.
    async fn sign(
        &mut self,
        admins: &AdminPolicy,
        key: &AdminKey,
        message: &[u8],
    ) -> Result<AdminSignatures> {
        let name = |fingerprint: Hash| format!("{fingerprint}:{}", Hash::of_bytes(message));
        let own = encode_base64(key.sign(message).await?.as_bytes());
        self.signatures.insert(name(key.public_key().fingerprint()), own);
        let given = (0..).zip(&admins.keys).filter_map(|(position, admin)| {
            let bytes = decode_base64(self.signatures.get(&name(admin.fingerprint()))?)?;
            Some((position, Signature::from_slice(&bytes)?))
        });
        Ok(admins.valid(message, &Vec::from_iter(given), &MlDsa87))
    }
}

/// Returns the signatures of the plan's records, and its signed orders, for the chain `chain_id`.
/// If more admins must sign, it saves the signatures at `path`, and fails.
pub(crate) async fn sign(
    plan: &Plan,
    (chain_id, admins): (Hash, &AdminPolicy),
    key: &AdminKey,
    path: &Path,
    now_ms: u64,
) -> Result<(AdminSignatures, Vec<SignedOrder>)> {
    ensure!(admins.holds(key.public_key()), "the key is not an admin key of the restored chain");
    let (mut draft, mut orders) = (Draft::read(path, now_ms)?, Vec::new());
    let signatures = draft.sign(admins, key, &plan.records.message(chain_id)).await?;
    for order in &plan.orders {
        let order = Order { time_ms: draft.time_ms, ..order.clone() };
        let signatures = draft.sign(admins, key, &order.message(chain_id)).await?;
        orders.push(SignedOrder { chain_id, order, signatures });
    }
    let counts = orders.iter().map(|order| order.signatures.len());
    let (valid, required) =
        (counts.fold(signatures.len(), usize::min), usize::from(admins.required));
    if valid < required {
        files::replace(path, &serde_json::to_vec_pretty(&draft)?)
            .with_context(|| format!("writing {}", path.display()))?;
        bail!(
            "{} are not resubmitted yet: {} has {valid} of {required} signatures; the next admin \
             runs the same command with it as --signatures, within seven days",
            plan.records,
            path.display()
        );
    }
    Ok((signatures, orders))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::api::Records;
    use cretoai_control::keys::SecretKey;
    use cretoai_erasure::{Reason, Verb};

    #[test]
    fn draft_saved_by_windows_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("signatures");
        let text = "\u{feff}{\"timeMs\": 5,\r\n\"signatures\": {\"a\": \"b\"}}\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();

        for bytes in [text.as_bytes(), utf16.as_slice()] {
            std::fs::write(&path, bytes).unwrap();
            let draft = Draft::read(&path, 9).unwrap();
            assert_eq!((draft.time_ms, draft.signatures.len()), (5, 1));
        }
    }

    #[tokio::test]
    async fn threshold_needs_distinct_admins_who_sign_the_same_plan_in_time() {
        let keys =
            [0, 1, 2].map(|seed| AdminKey::Local(SecretKey::from_seed(&[seed; 32]).unwrap()));
        let public = keys[..2].iter().map(|key| key.public_key().clone());
        let admins = AdminPolicy { required: 2, keys: public.collect() };
        let plan = |last, verb| Plan {
            records: Records { chain_id: Hash([1; 32]), first: 3, last },
            is_started: false,
            orders: vec![Order { time_ms: 0, verb, reason: Reason::Secret, targets: Vec::new() }],
            payloads: Vec::new(),
            skipped: Vec::new(),
        };
        let (chain, first) = ((Hash::ZERO, &admins), plan(5, Verb::Hide));
        for (key, second, now_ms, is_enough) in [
            (1, &first, 9, true),
            (0, &first, 9, false),
            (2, &first, 9, false),
            (1, &plan(6, Verb::Hide), 9, false),
            (1, &plan(5, Verb::Show), 9, false),
            (1, &first, 9 + ORDER_VALID_MS, false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("signatures");
            sign(&first, chain, &keys[0], &path, 1).await.unwrap_err();
            let signed = sign(second, chain, &keys[key], &path, now_ms).await;
            assert_eq!(signed.is_ok(), is_enough, "{key} {second:?} {now_ms}");
            let Ok((signatures, orders)) = signed else { continue };
            admins.verify(&first.records.message(Hash::ZERO), &signatures, &MlDsa87).unwrap();
            let SignedOrder { order, signatures, .. } = &orders[0];
            admins.verify(&order.message(Hash::ZERO), signatures, &MlDsa87).unwrap();
        }
    }
}
