//! `cretoai-node db`: shows the content of a stopped node's database, checks, repairs and
//! compacts it.
//!
//! Only `compact` changes an existing database. `repair` makes another one beside it, and replaces
//! the old one once the new one is whole.

mod compact;
mod export;
mod format1;
mod import;
mod owner;
mod peers;
mod repair;

use crate::{
    config::Config,
    identity::Identity,
    storage::{FamilySize, Format1Store, MAX_FAULTS, Stopped, Storage, StorageError, Verified},
};
use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use cretoai_control::forecast::size;
use cretoai_serve::logging;
use cretoai_types::Genesis;
use std::{
    io::{IsTerminal, Write},
    path::PathBuf,
    time::{Duration, Instant},
};

/// Arguments of `db`.
#[derive(Debug, Args)]
pub struct DbArguments {
    /// The node.toml.
    #[arg(long, global = true, value_name = "FILE", default_value = "/etc/cretoai/node.toml")]
    config: PathBuf,
    /// The pod's name, which takes precedence over node.id.
    #[arg(long, global = true, env = "POD_NAME", hide = true)]
    pod_name: Option<String>,
    /// The command to run.
    #[command(subcommand)]
    command: DbCommand,
}

/// The commands of `db`.
#[derive(Debug, Subcommand)]
enum DbCommand {
    #[command(flatten)]
    Store(StoreCommand),
    /// Submit the raw payloads of an export to another, running chain, in their order. They get
    /// new IDs and times there. An export with events of the intake is refused.
    Import(import::ImportArguments),
}

/// The commands that open the node's store.
#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// Read everything, recompute the whole chain, and report all damage. Exit 0 if there is none.
    Verify,
    /// Print the chain, its newest sequence, the node's newest signatures, and the space that each
    /// part takes.
    Stats,
    /// Seal all certified records into segments and compact the rest, to reach the lasting size at
    /// once. A running node does the same in the background. Needs protocol 2.
    Compact,
    /// Print the decided payloads in order, one decision a line, as JSON.
    Export(export::ExportArguments),
    /// Rebuild a damaged database with the help of the other validators. They must be running, and
    /// this node must be stopped. A database without damage stays as it is.
    Repair {
        /// Rebuild the database even if no damage is found.
        #[arg(long)]
        force: bool,
    },
}

/// A stopped node.
struct Node {
    config: Config,
    identity: Identity,
    stopped: Stopped,
    genesis: Genesis,
}

impl Node {
    fn open(config: Config) -> anyhow::Result<Self> {
        let identity = Identity::read(&config.crypto.key_path)?;
        let stopped = Storage::open_stopped(&config.storage.path, config.storage_options())?;
        stopped.signer().check_owner(identity.key.public_key().fingerprint())?;
        let genesis = stopped
            .chain()
            .genesis()?
            .with_context(|| format!("{} holds no chain yet", config.storage.path.display()))?;
        Ok(Self { config, identity, stopped, genesis: genesis.genesis })
    }
}

/// Runs `db`.
///
/// # Errors
/// When the database is damaged, in use or missing. The message says what to do.
pub fn run(arguments: &DbArguments) -> anyhow::Result<()> {
    let command = match &arguments.command {
        DbCommand::Import(wanted) => return import::run(wanted),
        DbCommand::Store(command) => command,
    };
    let config = Config::load(&arguments.config, arguments.pod_name.as_deref())?;
    let path = config.storage.path.clone();
    if let Some(store) = Format1Store::open(&path)? {
        store.check_wal()?;
        return match command {
            StoreCommand::Verify => format1::verify(&store),
            StoreCommand::Stats => format1::stats(&store, &path),
            StoreCommand::Export(wanted) => export::run(&store, wanted),
            StoreCommand::Compact | StoreCommand::Repair { .. } => {
                Err(StorageError::Format { path, found: 1 }.into())
            }
        };
    }
    let node = Node::open(config)?;
    match command {
        StoreCommand::Verify => verify(&node),
        StoreCommand::Stats => print(&stats(&node)?),
        StoreCommand::Compact => compact::run(node),
        StoreCommand::Export(wanted) => export::run(&node, wanted),
        StoreCommand::Repair { force } => repair::run(&node, *force),
    }
}

fn checked(node: &Node) -> anyhow::Result<Verified> {
    for tail in node.stopped.torn_tails() {
        print(&format!(
            "{tail}, left by a crash or power loss; the node truncates it at its next start\n"
        ))?;
    }
    let mut progress = Progress::new("checked");
    Ok(node.stopped.verify(&node.genesis, |done, all| progress.tell(done, all, "decisions"))?)
}

fn verify(node: &Node) -> anyhow::Result<()> {
    let verified = checked(node)?;
    print(&format!("{}\n", told(&verified)))?;
    if verified.faults.is_empty() {
        return Ok(());
    }
    if !verified.needs_repair {
        bail!(
            "{} has damaged files that a running node replaces. Start the node: it rebuilds id \
             files from its segments, and fetches segments from the other validators. A segment \
             that no other validator has needs a restore from a backup. Only if the node does not \
             start, run `cretoai-node db repair`",
            node.config.storage.path.display()
        );
    }
    bail!(
        "{} is damaged. Leave it as it is, and run `cretoai-node db repair` while the other \
         validators run: it rebuilds the database",
        node.config.storage.path.display()
    )
}

fn told(verified: &Verified) -> String {
    let Verified { decisions, payloads, rows, bytes, faults, .. } = verified;
    let mut text = format!(
        "{decisions} decisions with {payloads} payloads, {rows} rows ({}): {}",
        size(*bytes),
        if faults.is_empty() { "no damage was found" } else { "damaged" }
    );
    for fault in faults {
        text.push_str("\n  ");
        text.push_str(fault);
    }
    if faults.len() == MAX_FAULTS {
        text.push_str("\n  (further errors omitted)");
    }
    text
}

fn stats(node: &Node) -> anyhow::Result<String> {
    let Node { stopped, genesis, config, .. } = node;
    let state = stopped.chain().state(genesis)?;
    let members = stopped.chain().validators(genesis, state.epoch)?.map_or(0, |v| v.members.len());
    let stable = stopped.chain().stable()?.map_or(0, |stable| stable.state.sequence.0);
    let sizes = stopped.reclaimer().sizes();
    let mark = stopped.signer().mark()?.unwrap_or_default();
    let vote = mark.vote.map_or_else(
        || "no vote".to_owned(),
        |(view, sequence, phase)| format!("{phase:?} for sequence {sequence} in view {view}"),
    );
    Ok(format!(
        "database     {}\nchain        {}\nepoch        {}, {members} validators\n\
         sequence     {}, stable at {stable}\nchain hash   {}\n\
         last signed  {vote}; vertex {}; checkpoint {}\n\
         sealed       up to {}, in {} segments ({})\nfree         {}\n\n{}",
        config.storage.path.display(),
        genesis.chain_id(),
        state.epoch,
        state.sequence,
        state.chain_hash,
        mark.height,
        mark.checkpoint,
        stopped.segments().sealed(),
        sizes.segments,
        size(sizes.segment_bytes),
        size(stopped.database().free_bytes()?),
        family_table(&stopped.reclaimer().family_sizes())
    ))
}

fn family_table(families: &[FamilySize]) -> String {
    let mut text = format!("{:<18}{:>12}{:>12}\n", "column family", "rows, about", "tables");
    for family in families {
        text += &format!("{:<18}{:>12}{:>12}\n", family.name, family.rows, size(family.bytes));
    }
    text
}

fn print(text: &str) -> anyhow::Result<()> {
    std::io::stdout().write_all(text.as_bytes()).context("writing the output")
}

/// Reports the progress of long work on standard error.
struct Progress {
    verb: &'static str,
    next: Instant,
}

const TELL_EVERY: Duration = Duration::from_secs(2);

impl Progress {
    fn new(verb: &'static str) -> Self {
        Self { verb, next: Instant::now() + TELL_EVERY }
    }

    fn tell(&mut self, done: u64, all: u64, what: &str) {
        if Instant::now() < self.next {
            return;
        }
        self.next = Instant::now() + TELL_EVERY;
        let end = if std::io::stderr().is_terminal() { '\r' } else { '\n' };
        logging::tell(&format!("  {} {done} of {all} {what}{end}", self.verb));
    }
}
