//! `erase hide` and `erase show`: sign a plan, and submit the order once enough admins have.

use crate::{
    TIMEOUT,
    change::Change,
    deployment::Deployment,
    listing::LISTED,
    plan_file::PlanFile,
    print,
    signing::{preview, sign},
    source::ServerArguments,
    status::{POLL_INTERVAL, report},
    survey::Survey,
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use cretoai_control::api::MAX_BODY;
use cretoai_erasure::{Masks, PATH, RecordedOrder, SignedOrder, Standing, Verb};
use cretoai_types::PROTOCOL_3;
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
    time::{Duration, Instant},
};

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
    #[arg(value_parser = cretoai_args::duration::seconds::<u32>)]
    pub timeout: u32,
    /// Print all that the plan selects, and sign nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask before signing. Only a terminal is asked, and only if several admins must sign.
    #[arg(long, short)]
    pub yes: bool,
    /// The server that lists the selected entries.
    #[command(flatten)]
    pub source: ServerArguments,
}

/// Hides the targets of a plan.
///
/// # Errors
/// The chain cannot hide entries, more admins must sign, or the order is pending after the timeout.
pub async fn hide(deployment: &impl Deployment, arguments: &OrderArguments) -> Result<()> {
    order(deployment, arguments, Verb::Hide).await
}

/// Undoes the orders of a plan. What other standing orders hide stays hidden.
///
/// # Errors
/// As [`hide`], or it is unknown which other orders stand.
pub async fn show(deployment: &impl Deployment, arguments: &OrderArguments) -> Result<()> {
    order(deployment, arguments, Verb::Show).await
}

async fn order(deployment: &impl Deployment, arguments: &OrderArguments, verb: Verb) -> Result<()> {
    let mut plan = PlanFile::read(&arguments.file)?;
    let survey = Survey::poll(deployment, Some(&plan)).await?;
    plan.check_chain(survey.epoch.chain)?;
    let protocol = survey.epoch.validators.protocol;
    ensure!(
        protocol >= PROTOCOL_3,
        "hiding needs protocol version 3, so that no rollback serves an entry again, and the chain \
         runs version {protocol}; run `{}`",
        deployment.raise_command()
    );
    let change = if verb == Verb::Hide {
        let masks = Masks::from_iter(survey.orders());
        Change::hide(&plan, &Standing::new(&masks), |order| survey.is_discarded(order))?
    } else {
        Change::show(
            &plan,
            &Standing::new(&all_masks(deployment, &plan, arguments.timeout).await?),
        )?
    };
    if !change.orders.is_empty() {
        let limit = if arguments.dry_run { usize::MAX } else { LISTED };
        preview(deployment, &arguments.source, (&plan, verb), &change, limit).await?;
    }
    if arguments.dry_run {
        let orders = change.orders.len();
        return print(format_args!("dry run: nothing was signed; orders to record: {orders}"));
    }
    if !change.orders.is_empty() {
        let required = usize::from(survey.epoch.validators.admins.required);
        if required > 1 && !arguments.yes {
            confirm()?;
        }
        let orders = sign(deployment, &survey, (&mut plan, verb), &change).await?;
        let valid = orders.iter().map(|signed| signed.signatures.len()).min().unwrap_or(0);
        if valid < required {
            plan.write(&arguments.file)?;
            bail!(
                "nothing has changed yet: {} has {valid} of {required} signatures; the next admin \
                 runs the same command with it, within seven days",
                arguments.file.display()
            );
        }
        for signed in &orders {
            if verb == Verb::Show {
                // Another order may have been recorded while this one was being signed.
                let masks = all_masks(deployment, &plan, arguments.timeout).await?;
                change.check_show(&signed.order.targets, &Standing::new(&masks))?;
            }
            let recorded = submit(&survey, signed).await?;
            print(format_args!("the order is in record {}", recorded.sequence))?;
        }
        if let Err(error) = deployment.back_up().await {
            eprintln!("warning: no backup has the order yet: {error:#}");
        }
    }
    report(deployment, Some((&plan, Some(verb))), arguments.timeout, false).await
}

/// Asks an admin at a terminal whether to sign what was printed.
fn confirm() -> Result<()> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    eprint!("Sign this? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()), "nothing was signed");
    Ok(())
}

/// Returns the masks of all orders that an undo could expose. A node that joined later lacks the
/// orders before its first record, so pruned positions need a reader's list too.
async fn all_masks(deployment: &impl Deployment, plan: &PlanFile, timeout: u32) -> Result<Masks> {
    const PRUNED: &str =
        "the plan has pruned entries, and only a reader knows all orders that hide them";
    let spans = plan.targets.iter().flat_map(|target| &target.spans);
    let first = spans.map(|span| span.first.0).min().unwrap_or(0);
    let deadline = Instant::now() + Duration::from_secs(timeout.into());
    loop {
        let survey = Survey::poll(deployment, Some(plan)).await?;
        let (masks, components) = (survey.confirmed_masks()?, &survey.components);
        let holders = survey.validators().filter(|it| it.list.is_ok() && it.status.first <= first);
        if holders.count() >= survey.confirmations()
            || survey.readers.iter().any(|(_, list)| list.is_ok())
        {
            return Ok(masks);
        }
        let Some((name, Err(error))) = survey.readers.first() else {
            let has_none = components.readers.is_some() || components.has_bucket == Some(false);
            ensure!(has_none, "{PRUNED}; name each with --reader, or pass --no-reader");
            return Ok(masks);
        };
        ensure!(Instant::now() < deadline, "{PRUNED}; reader {name} failed: {error:#}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
