//! Shows an admin what a plan selects, and collects the signatures of its orders.

use crate::{
    change::Change,
    deployment::Deployment,
    listing::print_target,
    plan_file::{Draft, PlanFile},
    print,
    source::{ServerArguments, Source},
    survey::Survey,
};
use anyhow::{Context, Result, ensure};
use cretoai_control::{
    api::{decode_base64, encode_base64},
    keys::MlDsa87,
};
use cretoai_erasure::{CLOCK_SKEW_MS, Order, Positions, SignedOrder, Verb};
use cretoai_types::{Hash, ORDER_VALID_MS, PublicKey, Signature, quoted};
use std::collections::BTreeMap;

/// Prints what a change selects, with at most `limit` entries of each topic.
///
/// The positions and the entries come from the chain, and not from text that an earlier signer
/// could have written. A server that is down must not keep a secret from being hidden, so that
/// causes only a warning.
pub(crate) async fn preview(
    deployment: &impl Deployment,
    server: &ServerArguments,
    (plan, verb): (&PlanFile, Verb),
    change: &Change,
    limit: usize,
) -> Result<()> {
    let targets = Positions::of(change.orders.iter().flatten()).targets();
    let orders = change.orders.len();
    print(format_args!("to {verb}, with the reason {}; orders: {orders}", plan.reason))?;
    change.remarks.iter().try_for_each(print)?;
    for target in &targets {
        // The number of payloads between two records does not follow from their positions.
        let counts = target.spans.iter().map(|span| {
            (span.first.0 == span.last.0 && span.last.1 < u32::MAX)
                .then(|| u64::from(span.last.1 - span.first.1) + 1)
        });
        let count = counts.sum::<Option<u64>>().map_or_else(|| "all".into(), |it| it.to_string());
        let positions = Positions::of([target]);
        if limit == usize::MAX {
            print(format_args!("payloads: {count}, at {positions:#}"))?;
        } else {
            print(format_args!("payloads: {count}, at {positions}"))?;
        }
    }
    // No server returns the entries that an undo selects.
    if verb == Verb::Show {
        return Ok(());
    }
    let listed = async {
        let source = Source::connect(deployment.server(server).await?).await?;
        ensure!(source.chain_id == plan.chain_id, "the server runs another chain");
        for target in &targets {
            match print_target(&source, target, limit).await {
                Ok(true) => print("and more, which --dry-run lists")?,
                Ok(false) => {}
                Err(error) => eprintln!(
                    "warning: the entries of topic {} cannot be listed: {error:#}",
                    quoted(&target.topic)
                ),
            }
        }
        anyhow::Ok(source.take_warnings())
    };
    match listed.await {
        Ok(warnings) => warnings.iter().for_each(|warning| eprintln!("warning: {warning}")),
        Err(error) => eprintln!(
            "warning: the entries cannot be listed, so check the positions, or name a server as \
             for `erase plan`: {error:#}"
        ),
    }
    Ok(())
}

/// Returns the earliest time at which an order would prevail, and the validators' clock.
fn times(survey: &Survey, positions: &Positions, verb: Verb) -> Result<(u64, u64)> {
    let clocks =
        survey.validators().map(|node| node.status.time_ms.max(node.status.clock_ms.unwrap_or(0)));
    let mut clocks: Vec<u64> = clocks.collect();
    clocks.sort_unstable();
    let now_ms = *clocks.get(clocks.len() / 2).context("no validator responds")?;
    // The order must be later than those that it reverses.
    let reversed = survey
        .orders()
        .into_iter()
        .map(|it| it.order)
        .filter(|it| it.verb != verb && positions.overlaps(&it.targets));
    let after = reversed.map(|it| it.time_ms).filter(|ms| *ms < now_ms + CLOCK_SKEW_MS).max();
    Ok((after.map_or(0, |ms| ms + 1).max(now_ms.saturating_sub(ORDER_VALID_MS)), now_ms))
}

/// Returns the names under which a draft may have a key's signature of a message: the one for a
/// plan of one order, and the one for a plan of several.
fn signature_names(key: &PublicKey, message: &[u8]) -> [String; 2] {
    let fingerprint = key.fingerprint();
    [fingerprint.to_string(), format!("{fingerprint}:{}", Hash::of_bytes(message))]
}

/// Adds this admin's signatures to the plan's draft, and returns the orders with all valid ones.
pub(crate) async fn sign(
    deployment: &impl Deployment,
    survey: &Survey,
    (plan, verb): (&mut PlanFile, Verb),
    change: &Change,
) -> Result<Vec<SignedOrder>> {
    let (chain_id, admins) = (survey.epoch.chain, &survey.epoch.validators.admins);
    let own = deployment.admin_key().await?;
    let fingerprint = own.public_key().fingerprint();
    ensure!(admins.holds(own.public_key()), "key {fingerprint} is not an admin key of this chain");
    let (earliest_ms, now_ms) =
        times(survey, &Positions::of(change.orders.iter().flatten()), verb)?;
    let earlier = plan.draft.take().filter(|draft| draft.verb == verb);
    let had_signatures = earlier.is_some();
    let earlier = earlier.filter(|draft| draft.time_ms >= earliest_ms);
    let (time_ms, earlier) = earlier.map_or_else(
        || (now_ms.max(earliest_ms), BTreeMap::new()),
        |draft| (draft.time_ms, draft.signatures),
    );
    let mut draft = Draft { verb, time_ms, signatures: BTreeMap::new() };
    let (mut orders, mut has_earlier) = (Vec::new(), false);
    for targets in &change.orders {
        let order = Order { time_ms, verb, reason: plan.reason, targets: targets.clone() };
        let message = order.message(chain_id);
        let mut given = Vec::new();
        for (position, key) in (0..).zip(&admins.keys) {
            let texts = signature_names(key, &message).map(|name| earlier.get(&name));
            let bytes = texts.into_iter().flatten().filter_map(|text| decode_base64(text));
            given.extend(bytes.filter_map(|it| Some((position, Signature::from_slice(&it)?))));
        }
        has_earlier |= !admins.valid(&message, &given, &MlDsa87).is_empty();
        let signature = own.sign(&message).await?;
        let position = (0..).zip(&admins.keys).find(|(_, key)| *key == own.public_key());
        given.extend(position.map(|(position, _)| (position, signature)));
        let signatures = admins.valid(&message, &given, &MlDsa87);
        for (position, signature) in &signatures {
            let [single, several] = signature_names(&admins.keys[usize::from(*position)], &message);
            let name = if change.orders.len() == 1 { single } else { several };
            draft.signatures.insert(name, encode_base64(signature.as_bytes()));
        }
        orders.push(SignedOrder { chain_id, order, signatures });
    }
    if had_signatures && !has_earlier {
        eprintln!(
            "warning: the file's earlier signatures do not count, because they have expired, or \
             the plan or the chain's orders have changed since"
        );
    }
    plan.draft = Some(draft);
    Ok(orders)
}
