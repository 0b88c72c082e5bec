//! `erase hide` and `erase show`: sign a plan, and submit the order once enough admins have.

use crate::{
    TIMEOUT,
    deployment::Deployment,
    plan_file::{Draft, PlanFile},
    print,
    status::report,
    survey::Survey,
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use cretoai_control::{
    api::{MAX_BODY, decode_base64, encode_base64},
    keys::MlDsa87,
};
use cretoai_erasure::{CLOCK_SKEW_MS, Masks, Order, PATH, RecordedOrder, SignedOrder, Verb};
use cretoai_types::{ORDER_VALID_MS, PROTOCOL_3, Signature};
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// The first release that applies orders.
const CAPABLE: (u32, u32) = (0, 5);
/// The pause in which the next validator executes an order that the previous one has submitted.
const REPLICATION_DELAY: Duration = Duration::from_millis(250);

/// The arguments of `erase hide` and `erase show`.
#[derive(Args, Clone, Debug)]
pub struct OrderArguments {
    /// The plan. If more admins must sign, the signature is added to it, for the next one.
    #[arg(default_value = "erasure.json")]
    pub file: PathBuf,
    /// How long to wait for all validators, readers and the bucket. The exit code is then 1.
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    pub timeout: u32,
}

/// Hides the targets of a plan.
///
/// # Errors
/// The chain cannot hide entries, more admins must sign, or the order is pending after the timeout.
pub async fn hide(deployment: &impl Deployment, arguments: &OrderArguments) -> Result<()> {
    order(deployment, arguments, Verb::Hide).await
}

/// Serves the targets of a plan again.
///
/// # Errors
/// As [`hide`].
pub async fn show(deployment: &impl Deployment, arguments: &OrderArguments) -> Result<()> {
    order(deployment, arguments, Verb::Show).await
}

async fn order(deployment: &impl Deployment, arguments: &OrderArguments, verb: Verb) -> Result<()> {
    let mut plan = PlanFile::read(&arguments.file)?;
    let survey = Survey::poll(deployment).await?;
    plan.check_chain(survey.epoch.chain)?;
    let protocol = survey.epoch.validators.protocol;
    ensure!(
        protocol >= PROTOCOL_3,
        "hiding needs protocol version 3, so that no rollback serves an entry again, and the chain \
         runs version {protocol}; upgrade every component to 0.5 or later, then run `{}`",
        deployment.raise_command()
    );
    if verb == Verb::Hide {
        check_releases(&survey).await?;
    }
    if !is_in_force(&survey, &plan, verb) {
        let signed = sign(deployment, &survey, &mut plan, verb).await?;
        let (valid, required) = (signed.signatures.len(), survey.epoch.validators.admins.required);
        if valid < required.into() {
            plan.write(&arguments.file)?;
            return Err(anyhow!(
                "nothing has changed yet: {} has {valid} of {required} signatures; the next admin \
                 runs the same command with it, within seven days",
                arguments.file.display()
            ));
        }
        let recorded = submit(&survey, &signed).await?;
        print(format_args!("the order is in record {}", recorded.sequence))?;
        if let Err(error) = deployment.back_up().await {
            eprintln!("warning: no backup has the order yet: {error:#}");
        }
    }
    report(deployment, Some((&plan.targets, Some(verb))), arguments.timeout, false).await
}

/// Whether the chain has this order already, as after a command that was interrupted.
fn is_in_force(survey: &Survey, plan: &PlanFile, verb: Verb) -> bool {
    let all = Masks::from_iter(survey.orders());
    all.orders().iter().any(|recorded| {
        (recorded.order.verb, &recorded.order.targets) == (verb, &plan.targets)
            && all.satisfy(recorded)
    })
}

/// Refuses a reader or gateway of an older release. One that is down must not delay an order, and
/// the status waits for each reader.
async fn check_releases(survey: &Survey) -> Result<()> {
    let mut older = Vec::new();
    for reader in survey.components.readers.iter().flatten() {
        if reader.get(PATH).await.is_ok_and(|response| response.status == 404) {
            older.push(format!("reader {}", reader.name));
        }
    }
    for gateway in &survey.components.gateways {
        if let Ok(metrics) = gateway.get("/metrics").await
            && gateway_release(&String::from_utf8_lossy(&metrics.body)) < Some(CAPABLE)
        {
            older.push(format!("gateway {}", gateway.name));
        }
    }
    ensure!(
        older.is_empty(),
        "hiding needs release 0.5 or later; first upgrade {}",
        older.join(", ")
    );
    Ok(())
}

fn gateway_release(metrics: &str) -> Option<(u32, u32)> {
    let line = metrics.lines().find(|line| line.starts_with("cretoai_api_build_info"))?;
    let mut numbers = line.split_once("version=\"")?.1.split('.').map(|it| it.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}

/// Adds this admin's signature to the plan's draft, and returns the order with all valid ones.
async fn sign(
    deployment: &impl Deployment,
    survey: &Survey,
    plan: &mut PlanFile,
    verb: Verb,
) -> Result<SignedOrder> {
    let (chain_id, admins) = (survey.epoch.chain, &survey.epoch.validators.admins);
    let clocks =
        survey.validators().map(|node| node.status.time_ms.max(node.status.clock_ms.unwrap_or(0)));
    let mut clocks: Vec<u64> = clocks.collect();
    clocks.sort_unstable();
    let now_ms = *clocks.get(clocks.len() / 2).context("no validator responds")?;
    // The order must be later than those that it reverses.
    let reversed = survey.orders().into_iter().map(|it| it.order).filter(|it| {
        it.verb != verb
            && it.targets.iter().any(|other| plan.targets.iter().any(|own| own.overlaps(other)))
    });
    let after = reversed.map(|it| it.time_ms).filter(|ms| *ms < now_ms + CLOCK_SKEW_MS).max();
    let earliest_ms = after.map_or(0, |ms| ms + 1).max(now_ms.saturating_sub(ORDER_VALID_MS));
    plan.draft.take_if(|draft| draft.verb != verb || draft.time_ms < earliest_ms);
    let time_ms = now_ms.max(earliest_ms);
    let draft = plan.draft.get_or_insert(Draft { verb, time_ms, signatures: BTreeMap::new() });
    let order =
        Order { time_ms: draft.time_ms, verb, reason: plan.reason, targets: plan.targets.clone() };
    let (message, key) = (order.message(chain_id), deployment.admin_key().await?);
    let fingerprint = key.public_key().fingerprint().to_string();
    ensure!(admins.holds(key.public_key()), "key {fingerprint} is not an admin key of this chain");
    draft.signatures.insert(fingerprint, encode_base64(key.sign(&message).await?.as_bytes()));
    let given = (0..).zip(&admins.keys).filter_map(|(position, key)| {
        let text = draft.signatures.get(&key.fingerprint().to_string())?;
        Some((position, Signature::from_slice(&decode_base64(text)?)?))
    });
    let signatures = admins.valid(&message, &Vec::from_iter(given), &MlDsa87);
    Ok(SignedOrder { chain_id, order, signatures })
}

/// Sends the order to one validator after another until a weak quorum has it, because a Byzantine
/// one could drop it. A validator that has the order does not repeat it.
async fn submit(survey: &Survey, signed: &SignedOrder) -> Result<RecordedOrder> {
    let (mut confirmed, mut failure) = (Vec::new(), anyhow!("no validator responds"));
    for node in survey.validators() {
        let response = node.control.post(PATH, signed.encode(), MAX_BODY, TIMEOUT).await;
        match response.and_then(|response| response.json()) {
            Ok(recorded) => confirmed.push(recorded),
            Err(error) => failure = error.into(),
        }
        if confirmed.len() >= survey.confirmations() {
            break;
        }
        tokio::time::sleep(REPLICATION_DELAY).await;
    }
    confirmed.pop().ok_or(failure).context("the order was not confirmed; it is safe to retry")
}
