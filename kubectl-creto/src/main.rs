//! The kubectl plugin `kubectl creto`: shows a cluster's state and the next steps, and repairs it.
//!
//! A CretoCluster runs a ledger: a chain of records on which its validators, the pods of a
//! StatefulSet, vote. This file parses the command line and dispatches to one module per command.
//!
//! Invariant: the plugin reports only what it has observed, and says since when the rest is
//! unknown. It changes a cluster as a person would (fields, resources, evictions), so the
//! operator's disruption budget and the API server's rules apply to it as to everybody.

mod access;
mod commands;
mod complete;
mod connect;
mod erase;
mod error;
mod logs;
mod merge;
mod proxy;
mod recovery_file;
mod report;
mod snapshot;
mod status;
mod survivors;
mod times;
mod verify;

use access::{Access, Scope};
use clap::{CommandFactory, Parser, Subcommand, ValueEnum};
use commands::{
    Backup, Ceremony, Protocol, Rejoin, ReleaseFields, Replace, Restart, Restore, Rotate,
};
use cretoai_crds::CretoCluster;
use cretoai_types::PROTOCOL;
use error::Error;
use kube::{Api, ResourceExt, api::ListParams, core::DeserializeGuard};
use logs::Logs;
use report::Report;
use snapshot::Snapshot;
use std::{
    io::{ErrorKind, IsTerminal, Write},
    process::ExitCode,
};
use verify::Verify;

/// The exit code of `erase plan` if it has made a plan that may lack matches.
const EXIT_INCOMPLETE_PLAN: u8 = 3;

#[derive(Parser)]
#[command(
    name = "kubectl-creto",
    bin_name = "kubectl creto",
    version,
    about = "Inspect and repair Creto clusters"
)]
struct Arguments {
    #[command(flatten)]
    access: Access,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Shows a cluster on one screen, and the next steps.
    #[command(after_help = "Examples:
  kubectl creto status prod
  kubectl creto status --all-namespaces --check")]
    Status {
        /// The CretoCluster. If omitted, all in the namespace are shown.
        name: Option<String>,
        /// The clusters of all namespaces.
        #[arg(long, short = 'A', conflicts_with = "name")]
        all_namespaces: bool,
        /// The output format.
        #[arg(long, short, value_enum, default_value_t = Output::Human)]
        output: Output,
        /// Exit with 1 unless there is nothing to do.
        #[arg(long)]
        check: bool,
    },
    /// Prints the logs of all pods of a cluster, merged by time.
    #[command(after_help = "Examples:
  kubectl creto logs prod --since 10m --follow")]
    Logs(Logs),
    /// Restarts the pod of a validator, if a quorum stays.
    Restart(Restart),
    /// Gives validators new keys, one after the other.
    Rotate(Rotate),
    /// Replaces a validator's volume and key. Its pod syncs the chain and comes back with new ones.
    Replace(Replace),
    /// Moves the validators to spec.storage.storageClassName, one at a time.
    MigrateStorage(commands::MigrateStorage),
    /// Lets a node that cannot catch up give up its records for a snapshot.
    Rejoin(Rejoin),
    /// Makes a backup now.
    #[command(after_help = "Examples:
  kubectl creto backup prod --wait")]
    Backup(Backup),
    /// Checks that the bucket holds the whole ledger, in a pod of the cluster.
    #[command(after_help = "Examples:
  kubectl creto check prod")]
    Check(commands::Check),
    /// Repairs the bucket as far as that loses nothing, and names the decisions that are left.
    #[command(after_help = "Examples:
  kubectl creto repair prod
  kubectl creto repair prod --accept-loss 351-512")]
    Repair(commands::Repair),
    /// Makes a new cluster that continues the chain of a backup.
    #[command(after_help = "Examples:
  kubectl creto restore --recovery-file prod.recovery.age --wait-ready
  kubectl creto restore prod --lost-quorum
  kubectl creto restore copy --like prod --time 2h")]
    Restore(Box<Restore>),
    /// Saves all that a restore needs besides the bucket, encrypted with a passphrase.
    #[command(after_help = "Examples:
  kubectl creto recovery-file prod --file prod.recovery.age")]
    RecoveryFile(recovery_file::Save),
    /// Gives a spec that a restore still owns back to the manifest.
    ReleaseFields(ReleaseFields),
    /// Forwards a port to the gateway, and sets up `cretoai` for a client.
    #[command(after_help = "Examples:
  kubectl creto connect prod --client auditor -- cretoai extract --topic audit")]
    Connect(connect::Connect),
    /// Hides entries from all reads, or shows them again. It deletes nothing.
    #[command(after_help = "Examples:
  kubectl creto erase plan prod contains:hunter2 --client auditor --reason secret
  kubectl creto erase hide prod erasure.json --client auditor")]
    Erase {
        #[command(subcommand)]
        command: erase::Erase,
    },
    /// After a restore, writes the events that the old chain had after its last checkpoint. It can
    /// be repeated.
    #[command(after_help = "Examples:
  kubectl creto resubmit prod")]
    Resubmit(erase::ClusterArgs<cretoai_import::command::ResubmitArguments>),
    /// Exchanges the files with which several owners found a chain and change its validators.
    Ceremony(Ceremony),
    /// Raises the protocol version permanently, once all validators support a higher one.
    #[command(hide = PROTOCOL == 1)]
    Protocol(Protocol),
    /// Verifies the file of a backup without trusting any server, and says what it proves.
    ///
    /// For a receipt or an extract, use `cretoai verify`.
    Verify(Verify),
    /// Writes a support bundle: resources, Events, logs, metrics, and no secrets.
    Report(Report),
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    Human,
    Json,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // If NO_PROXY has an entry on which kube fails, the command runs in a child process with a
    // cleaned value, and this process only passes on its exit code.
    if let Some(code) = proxy::rerun_if_needed() {
        return code;
    }

    let words = std::env::args_os().skip(1).filter_map(|word| word.into_string().ok());
    let words: Vec<String> = words.collect();
    // Shell completion passes an unfinished command line, which clap would reject.
    if let Some((verb, words)) = words.split_first()
        && verb == "__complete"
    {
        let candidates = complete::respond(Arguments::command(), words).await;
        return exit_code(print(&candidates));
    }

    // The closure selects flags to hide from the help, and the plugin hides none.
    let arguments = cretoai_args::parse(&cretoai_args::programs::PLUGIN, |_, _| false);
    exit_code(run(&arguments).await)
}

/// Prints the error of a command, if any, and returns the exit code for it.
fn exit_code(result: Result<(), Error>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // A reader that closed the pipe has seen enough.
        Err(Error::Output(error)) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", cretoai_args::text::message(&error.to_string()));
            match error {
                Error::Erase(error) if cretoai_erasure_cli::is_incomplete(&error) => {
                    ExitCode::from(EXIT_INCOMPLETE_PLAN)
                }
                _ => ExitCode::FAILURE,
            }
        }
    }
}

async fn run(arguments: &Arguments) -> Result<(), Error> {
    // `verify` has to work without an API server, so it runs before the connection is made.
    if let Verb::Verify(args) = &arguments.verb {
        return print(&verify::verify(&arguments.access, args).await?);
    }

    let scope = arguments.access.connect().await?;
    match &arguments.verb {
        Verb::Status { name: Some(name), output, check, .. } => {
            let snapshot = snapshot::observe(&scope, name).await?;
            let status_report = status::status_report(&snapshot);
            let text = match output {
                Output::Json => serde_json::to_string_pretty(&status_report)? + "\n",
                Output::Human => status::page(&status_report, snapshot.now, colour()),
            };
            check_result(*check, &[status_report], print(&text))
        }
        Verb::Status { name: None, all_namespaces, output, check } => {
            status_of_all(&scope, *all_namespaces, *output, *check).await
        }
        Verb::Logs(args) => logs::print(&scope, args).await,
        Verb::Restart(args) => commands::restart(&scope, args).await,
        Verb::Rotate(args) => commands::rotate(&scope, args).await,
        Verb::Rejoin(args) => commands::rejoin(&scope, args).await,
        Verb::Replace(args) => commands::replace(&scope, args).await,
        Verb::MigrateStorage(args) => commands::migrate_storage(&scope, args).await,
        Verb::Backup(args) => commands::backup(&scope, args).await,
        Verb::Check(args) => commands::check(&scope, args).await,
        Verb::Repair(args) => commands::repair(&scope, args).await,
        // `restore` has three forms. --lost-quorum replaces the chain of an existing cluster, and
        // then resubmits the old chain's last events. --recovery-file recreates a lost cluster, and
        // the plain form creates a new one beside the old.
        Verb::Restore(args) if args.lost_quorum => {
            let resubmit =
                async |name: &str| erase::resubmit_tail(&scope, name).await.map_err(Error::Erase);
            Box::pin(commands::replace_chain(&scope, args, resubmit)).await
        }
        Verb::Restore(args) => match &args.recovery_file {
            Some(file) => commands::recover(&scope, args, file).await,
            None => commands::restore(&scope, args).await,
        },
        Verb::RecoveryFile(args) => print(&recovery_file::save(&scope, args).await?),
        Verb::ReleaseFields(args) => commands::release_fields(&scope, args).await,
        Verb::Connect(args) => connect::connect(&scope, args).await,
        Verb::Resubmit(args) => erase::resubmit(&scope, args).await.map_err(Error::Erase),
        Verb::Erase { command } => erase::run(&scope, command).await.map_err(Error::Erase),
        Verb::Ceremony(args) => commands::ceremony(&scope, args).await,
        Verb::Protocol(args) => commands::protocol(&scope, args).await,
        // This verb has returned above.
        Verb::Verify(_) => Ok(()),
        Verb::Report(args) => {
            let snapshot = snapshot::observe(&scope, &args.name).await?;
            let path = report::write(&scope, args, &snapshot).await?;
            print(&format!(
                "{} holds resources, Events, logs and metrics, and no values of Secrets; check it \
                 before you send it\n",
                path.display()
            ))
        }
    }
}

/// Returns the result of `status`. A failed check counts even if the reader has closed the pipe.
fn check_result(
    check: bool,
    status_reports: &[status::StatusReport],
    printed: Result<(), Error>,
) -> Result<(), Error> {
    let pending = status_reports.iter().filter(|status_report| !status_report.has_nothing_to_do());
    let pending: Vec<_> =
        pending.map(|report| format!("{}/{}", report.namespace, report.name)).collect();
    match (check, status_reports, pending.as_slice()) {
        (true, [], _) => Err(Error::Check("there is no CretoCluster to check".into())),
        (true, _, [_, ..]) => {
            Err(Error::Check(format!("there is something to do for {}", pending.join(", "))))
        }
        _ => printed,
    }
}

/// Runs `status` without a name: prints a single cluster in full, or several in a line each.
async fn status_of_all(
    scope: &Scope,
    all_namespaces: bool,
    output: Output,
    check: bool,
) -> Result<(), Error> {
    let api: Api<DeserializeGuard<CretoCluster>> =
        if all_namespaces { Api::all(scope.client.clone()) } else { scope.api() };
    let now = scope.now().await?;
    let all = ListParams::default();
    let (listed, operators) =
        tokio::join!(access::clusters(api.list(&all)), snapshot::operators(scope));

    let mut clusters = Vec::new();
    let mut has_unreadable = false;
    // The guard keeps one resource that does not parse from failing the whole list.
    for DeserializeGuard(found) in listed?.items {
        match found {
            Ok(cluster) => clusters.push(cluster),
            Err(unreadable) => {
                has_unreadable = true;
                eprintln!(
                    "CretoCluster {} in namespace {} is left out, because this plugin cannot read \
                     it: {unreadable}; is the plugin older than the CustomResourceDefinitions?",
                    unreadable.metadata.name.as_deref().unwrap_or_default(),
                    unreadable.metadata.namespace.as_deref().unwrap_or_default()
                );
            }
        }
    }

    // The full page and `--check` need the pods and nodes. An overview needs only the resources.
    let is_page = clusters.len() == 1 && output == Output::Human;
    let mut status_reports = Vec::new();
    for cluster in clusters {
        let scope = scope.within(&cluster.namespace().unwrap_or_default());
        let snapshot = if is_page || check {
            Snapshot::all(&scope, cluster, &operators, now).await
        } else {
            Snapshot::from_resource(&scope, cluster, &operators, now)
        };
        status_reports.push(status::status_report(&snapshot));
    }

    let text = match (output, status_reports.as_slice()) {
        (Output::Json, _) => serde_json::to_string_pretty(&status_reports)? + "\n",
        (Output::Human, []) => {
            let location = if all_namespaces { "any namespace" } else { &scope.namespace };
            let other = if has_unreadable { " other" } else { "" };
            format!("There is no{other} CretoCluster in {location}.\n")
        }
        (Output::Human, [status_report]) => status::page(status_report, now, colour()),
        (Output::Human, _) => status::overview(&status_reports),
    };
    let printed = print(&text);
    if check && has_unreadable {
        return Err(Error::Check("a CretoCluster could not be checked".into()));
    }
    check_result(check, &status_reports, printed)
}

/// Returns true if colours help: only on a terminal, and not where NO_COLOR forbids them.
fn colour() -> bool {
    std::io::stdout().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

fn print(text: &str) -> Result<(), Error> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_make_sense() {
        Arguments::command().debug_assert();
    }
}
