//! `resubmit`: writes the events of a restored chain's tail into the new chain.
//!
//! No single node is believed. The plan, which includes orders for the admin to sign, and the
//! result of each batch count only once a weak quorum of the validators has given them.

use crate::{
    api::{CLAIM_PATH, ClaimRequest, PLAN_PATH, RESUBMIT_PATH, Request, Step},
    claim::Claim,
    journal::{Journal, Origin, VALIDITY},
    ownership::{self, OtherRun, Takeover},
    plan::{Plan, parts_of, with_parts},
    signing::sign,
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use cretoai_archive::Tail;
use cretoai_client::Server;
use cretoai_control::{
    archive::{ArchiveClient, MAX_TAIL},
    clock::unix_ms,
};
use cretoai_erasure_cli::{AdminKey, ControlPorts, Deployment};
use cretoai_types::{Hash, Payload, decode, encode};
use std::{
    collections::BTreeMap,
    fmt::Display,
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The most payloads in a batch.
const BATCH_PAYLOADS: usize = 256;
/// The most bytes of payloads in a batch. The control port takes bodies of 1 MiB.
const BATCH_BYTES: usize = 512 << 10;
/// A plan also has the payloads' old positions, and the parts from before the checkpoint.
const MAX_PLAN: usize = 8 * MAX_TAIL;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for a node that has not executed the end of the resubmission yet.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of `resubmit`.
#[derive(Debug, Default, Args)]
pub struct ResubmitArguments {
    /// The file that maps each old ID, position and time to the new ID. An interrupted run resumes
    /// from it [default: tail-CHAIN-SEQUENCE.imported].
    #[arg(long, value_name = "FILE")]
    journal: Option<PathBuf>,
    /// Start again although the journal of an interrupted run is lost. The events of that run are
    /// then stored twice.
    #[arg(long)]
    restart: bool,
    /// The file that collects the signatures, if several admins must sign
    /// [default: tail-CHAIN-SEQUENCE.signatures].
    #[arg(long, value_name = "FILE")]
    signatures: Option<PathBuf>,
    /// First give the nodes this file from `cretoai-backup export-tail`. The default is the tail
    /// that the restore gave them.
    #[arg(long, value_name = "FILE")]
    tail: Option<PathBuf>,
    /// Print what would be resubmitted and skipped. It changes nothing, and needs no admin key.
    #[arg(long)]
    dry_run: bool,
}

/// Returns the journal of a plan, if --journal names `given`. That file belongs to the first tail
/// that uses it, and any other tail appends its first sequence to the name. The file's content
/// decides, because a run may start at the second tail, as when it had to wait for signatures.
fn journal_of(plan: &Plan, given: &Path) -> Result<PathBuf> {
    let own = given.with_added_extension(plan.records.first.to_string());
    let first = plan.payloads.first().map(|(old, _)| old);
    let is_taken = Journal::first_origin(given)?.is_some_and(|old| Some(&old) != first);
    Ok(if is_taken || own.try_exists()? { own } else { given.to_owned() })
}

/// Refuses a journal that cannot continue this plan. That must happen before the run claims the
/// tail, because the next run would take the claim for a sign that events were written.
fn check_journal(plan: &Plan, path: &Path, chain_id: Hash) -> Result<()> {
    let Some((_, first)) = next_batch(plan, &[]).into_iter().next() else { return Ok(()) };
    let advice = if plan.is_started {
        "an earlier run may have resubmitted a part, and only a journal of this chain can continue \
         it. Without one, as after a further restore, pass --restart and a new --journal, which \
         stores that part twice"
    } else {
        "name a new file with --journal"
    };
    let is_foreign = Journal::is_foreign(path, first, chain_id)?;
    ensure!(!is_foreign, "{} is the journal of another chain; {advice}", path.display());
    Ok(())
}

fn print(text: impl Display) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

/// Runs `resubmit`.
///
/// # Errors
/// The message says what to do. The same command resumes an interrupted run.
pub async fn resubmit(deployment: &impl Deployment, arguments: &ResubmitArguments) -> Result<()> {
    let ports = ControlPorts::connect(deployment).await?;
    if let Some(file) = &arguments.tail {
        if arguments.dry_run {
            return print(describe_file(file)?);
        }
        send_tail(deployment, &ports, file).await?;
    }
    let Some(plan) = agreed_plan(&ports).await? else {
        return print(
            "the nodes have no tail that waits to be resubmitted; if the restore could not give them \
             one, pass --tail with the file from `cretoai-backup export-tail`",
        );
    };
    if arguments.dry_run {
        return print(describe_plan(&plan));
    }
    resubmit_from(deployment, &ports, &plan, arguments).await
}

/// Runs `resubmit` with the defaults of all flags, and prints nothing if there is no tail.
///
/// # Errors
/// Those of [`resubmit`].
pub async fn resubmit_pending(deployment: &impl Deployment) -> Result<()> {
    let ports = ControlPorts::connect(deployment).await?;
    match agreed_plan(&ports).await? {
        Some(plan) => resubmit_from(deployment, &ports, &plan, &ResubmitArguments::default()).await,
        None => Ok(()),
    }
}

/// Resubmits the tail of `plan`, and then each later one.
async fn resubmit_from(
    deployment: &impl Deployment,
    ports: &ControlPorts,
    plan: &Plan,
    arguments: &ResubmitArguments,
) -> Result<()> {
    let key = deployment.admin_key().await?;
    let mut next = resubmit_one(ports, &key, plan, arguments).await?;
    while let Some(plan) = next {
        // The other flags are about the first tail alone.
        let journal = arguments.journal.clone();
        let later = ResubmitArguments { journal, ..ResubmitArguments::default() };
        next = resubmit_one(ports, &key, &plan, &later).await?;
    }
    Ok(())
}

/// Describes what a run would do with the oldest pending tail.
fn describe_plan(plan: &Plan) -> String {
    let orders =
        plan.orders.iter().map(|order| format!("would repeat the erasure order: {order}\n"));
    let skipped = plan.skipped.iter().map(|(Origin { id, sequence, index, .. }, why)| {
        format!("would skip {id} at {sequence}-{index}: {why}\n")
    });
    let verb = if plan.is_started { "finish resubmitting" } else { "resubmit" };
    format!(
        "{}would {verb} {} payloads of {}, and then any later tail; nothing was changed",
        String::from_iter(orders.chain(skipped)),
        plan.payloads.len(),
        plan.records
    )
}

/// Describes the file of --tail. Only the nodes can verify it, and a dry run does not send it.
fn describe_file(file: &Path) -> Result<String> {
    let encoded = std::fs::read(file).with_context(|| format!("reading {}", file.display()))?;
    let malformed = || format!("{} is not from `cretoai-backup export-tail`", file.display());
    let tail: Tail = decode(&encoded).with_context(malformed)?;
    let (first, last) = tail.records.first().zip(tail.records.last()).with_context(malformed)?;
    Ok(format!(
        "would give the nodes records {} to {} of chain {}, and resubmit their events if the nodes \
         verify them; nothing was changed",
        first.proposal.sequence, last.proposal.sequence, tail.chain_id
    ))
}

/// Resubmits one tail. Returns the plan of the next one, if several restores have each left a tail.
async fn resubmit_one(
    ports: &ControlPorts,
    key: &AdminKey,
    plan: &Plan,
    arguments: &ResubmitArguments,
) -> Result<Option<Plan>> {
    let (chain_id, records) = (ports.chain_id, plan.records);
    let stem = PathBuf::from(format!("tail-{:.16}-{}", chain_id.to_string(), records.first));
    let draft = arguments.signatures.clone().unwrap_or_else(|| stem.with_extension("signatures"));
    let path = match &arguments.journal {
        Some(given) => journal_of(plan, given)?,
        None => stem.with_extension("imported"),
    };
    check_journal(plan, &path, chain_id)?;
    for order in &plan.orders {
        print(format_args!("the tail has an erasure order to repeat: {order}"))?;
    }
    let (signatures, orders) =
        sign(plan, (chain_id, &ports.admins), key, &draft, unix_ms()).await?;
    let request = |step| encode(&Request { signatures: signatures.clone(), step });
    let has_journal = path.try_exists()?;
    ensure!(
        !plan.is_started || arguments.restart || has_journal,
        "an earlier run may have resubmitted a part of {records}, and {} does not exist; name its \
         journal with --journal, or accept duplicates with --restart",
        path.display()
    );
    let mut journal = Journal::open(&path, chain_id)?;
    let (name, has_entries) = (ownership::name_of(&path)?, Journal::first_origin(&path)?.is_some());
    // A run that began before any other had started is simultaneous with the owner, even if it has
    // --restart.
    let takeover = match plan.is_started {
        false => Takeover::Never,
        true if arguments.restart || has_entries => Takeover::Any,
        true => Takeover::Unnamed,
    };
    let send = async |claim: Claim| {
        let body = encode(&ClaimRequest { signatures: signatures.clone(), claim });
        Ok(decode(&agreed(ports, CLAIM_PATH, &body, ports.confirmations).await?)?)
    };
    let run = async {
        ownership::acquire(name, takeover, &send).await?;
        for order in &orders {
            agreed(ports, cretoai_erasure::PATH, &order.encode(), ports.confirmations).await?;
        }
        let mut ids = Vec::new();
        while ids.len() < plan.payloads.len() {
            if !ids.is_empty() {
                ownership::confirm(name, &send).await?;
            }
            let offset = ids.len() as u64;
            let submit = async |payloads: &[Payload]| {
                let body = request(Step::Submit { offset, payloads: payloads.to_vec() });
                let executed = agreed(ports, RESUBMIT_PATH, &body, ports.confirmations).await?;
                Ok(usize::try_from(decode::<u64>(&executed)?)?)
            };
            ids.extend(journal.import(next_batch(plan, &ids), submit).await?);
        }
        for (Origin { id, sequence, index, .. }, why) in &plan.skipped {
            print(format_args!("skipped {id} at {sequence}-{index}: {why}"))?;
        }
        agreed(ports, RESUBMIT_PATH, &request(Step::Finish), 1).await
    };
    match run.await {
        Ok(_) => std::fs::remove_file(ownership::name_file(&path))?,
        Err(error) if error.is::<OtherRun>() => {
            // Once the nodes have pruned the owner's claim, an empty journal would pass for the
            // owner's, and a repeated command would submit everything again.
            if std::fs::metadata(&path)?.len() == 0 {
                std::fs::remove_file(&path)?;
                std::fs::remove_file(ownership::name_file(&path))?;
            }
            return Err(error);
        }
        Err(error) => {
            return Err(
                error.context("the resubmission is incomplete; the same command resumes it")
            );
        }
    }
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let has_more = loop {
        let (left, _) = plans(ports).await;
        if left.iter().all(|(plan, _)| plan.records != records) {
            break !left.is_empty();
        }
        ensure!(Instant::now() < deadline, "a node has not seen the end yet; run this again");
        sleep(RETRY_INTERVAL).await;
    };
    print(format_args!(
        "resubmitted {} payloads of {records}, and skipped {}; {} maps the old IDs to the new",
        plan.payloads.len(),
        plan.skipped.len(),
        path.display()
    ))?;
    if has_more { agreed_plan(ports).await } else { Ok(None) }
}

async fn send_tail(deployment: &impl Deployment, ports: &ControlPorts, file: &Path) -> Result<()> {
    let tail = std::fs::read(file).with_context(|| format!("reading {}", file.display()))?;
    let (_, control) = deployment.credentials().await?;
    for (address, fingerprint, _) in &ports.validators {
        let node = ArchiveClient::new(control.clone(), *address, *fingerprint);
        node.put_tail(tail.clone().into()).await?;
    }
    Ok(())
}

/// Returns the payloads that follow those with the new `ids`. An entry with parts starts a batch,
/// because it must name their new IDs, and must not execute without them.
fn next_batch(plan: &Plan, ids: &[Hash]) -> Vec<(Origin, Payload)> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for (old, payload) in plan.payloads.iter().skip(ids.len()).take(BATCH_PAYLOADS) {
        let parts = parts_of(payload).len();
        bytes += payload.encoded_len();
        if !batch.is_empty() && (parts > 0 || bytes > BATCH_BYTES) {
            break;
        }
        let data = with_parts(payload, &ids[ids.len().saturating_sub(parts)..]);
        batch.push((old.clone(), Payload { data, topic: payload.topic.clone(), ..*payload }));
    }
    batch
}

async fn post(node: &Server, path: &str, body: &[u8]) -> Result<Vec<u8>> {
    Ok(node.post(path, body.to_vec(), MAX_PLAN, REQUEST_TIMEOUT).await?.success()?.body.into())
}

/// Sends a request to the validators in turn, until `needed` of them give the same response.
async fn agreed(ports: &ControlPorts, path: &str, body: &[u8], needed: usize) -> Result<Vec<u8>> {
    let deadline = Instant::now() + VALIDITY;
    loop {
        let mut counts = BTreeMap::<Vec<u8>, usize>::new();
        let mut failure = anyhow!("fewer than {needed} validators give the same response");
        for (.., node) in &ports.validators {
            match post(node, path, body).await {
                Ok(response) if counts.get(&response).unwrap_or(&0) + 1 >= needed => {
                    return Ok(response);
                }
                Ok(response) => *counts.entry(response).or_default() += 1,
                Err(error) => failure = error,
            }
        }
        ensure!(Instant::now() < deadline, failure);
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the distinct plans, each with the number of validators that have it, and the errors.
async fn plans(ports: &ControlPorts) -> (Vec<(Plan, usize)>, Vec<anyhow::Error>) {
    let (mut plans, mut errors) = (Vec::<(Plan, usize)>::new(), Vec::new());
    for (.., node) in &ports.validators {
        match post(node, PLAN_PATH, &[]).await.and_then(|body| Ok(decode(&body)?)) {
            Ok(Some(plan)) => match plans.iter_mut().find(|(known, _)| *known == plan) {
                Some((_, count)) => *count += 1,
                None => plans.push((plan, 1)),
            },
            Ok(None) => {}
            Err(error) => errors.push(error),
        }
    }
    (plans, errors)
}

/// Returns the plan of a weak quorum, or `None` if no validator has a tail.
async fn agreed_plan(ports: &ControlPorts) -> Result<Option<Plan>> {
    let ((plans, mut errors), needed) = (plans(ports).await, ports.confirmations);
    if plans.is_empty() && errors.is_empty() && ports.validators.len() >= needed {
        return Ok(None);
    }
    let confirmed = plans.into_iter().filter(|(_, count)| *count >= needed).map(|(plan, _)| plan);
    let newest = confirmed.max_by_key(|plan| (plan.records.first, plan.is_started));
    newest.map(Some).ok_or_else(|| {
        let cause = errors.pop().map(|error| format!(" ({error:#})")).unwrap_or_default();
        anyhow!(
            "fewer than {needed} validators have the same tail{cause}; run this again once all are \
             ready, or pass --tail with a file from `cretoai-backup export-tail`"
        )
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::api::Records;

    fn plan_of(first: u64) -> Plan {
        let old = Origin { id: first.to_string(), sequence: first, index: 0, time_ms: 0 };
        let payload = Payload { key: [0; 16], valid_until_ms: 0, topic: None, data: vec![1] };
        Plan {
            records: Records { chain_id: Hash::ZERO, first, last: first },
            is_started: false,
            orders: Vec::new(),
            payloads: vec![(old, payload)],
            skipped: Vec::new(),
        }
    }

    /// Journals a tail of one payload, as a new run would. Returns its journal and its new ID.
    async fn run(given: &Path, first: u64) -> (PathBuf, Vec<Hash>) {
        let plan = plan_of(first);
        let path = journal_of(&plan, given).unwrap();
        let mut journal = Journal::open(&path, Hash::ZERO).unwrap();
        let submit = async |payloads: &[Payload]| anyhow::Ok(payloads.len());
        (path, journal.import(next_batch(&plan, &[]), submit).await.unwrap())
    }

    #[tokio::test]
    async fn journal_of_another_chain_is_refused_with_advice_that_leads_on() {
        let directory = tempfile::tempdir().unwrap();
        let (path, _) = run(&directory.path().join("ids.json"), 11).await;
        for is_started in [false, true] {
            let (plan, other) = (Plan { is_started, ..plan_of(11) }, Hash([1; 32]));
            check_journal(&plan, &path, Hash::ZERO).unwrap();
            check_journal(&plan, &path.with_extension("new"), other).unwrap();
            let refusal = check_journal(&plan, &path, other).unwrap_err().to_string();
            assert_eq!(refusal.contains("--restart"), is_started, "{refusal}");
        }
    }

    #[tokio::test]
    async fn each_of_two_tails_gets_its_own_journal_and_resumes_from_it() {
        let directory = tempfile::tempdir().unwrap();
        let given = directory.path().join("ids.json");
        for (first, name) in [(11, "ids.json"), (40, "ids.json.40")] {
            let (path, ids) = run(&given, first).await;
            assert_eq!(path, directory.path().join(name));
            assert_eq!(run(&given, first).await, (path.clone(), ids.clone()));
            assert_eq!(run(&path, first).await.1, ids, "--journal may also name that file");
        }
    }
}
