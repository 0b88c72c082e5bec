//! `cretoai-node members`: changes the validators of a chain that runs without an operator.

mod change;
mod survey;

use super::{
    chain::{CONFIG_FILE, ChainArguments},
    inherit::Inherited,
    init::{Host, Layout, Owner, give},
    print,
};
use crate::identity::Identity;
use anyhow::{Context, Result, ensure};
use change::{Goal, drive};
use clap::{Args, Subcommand};
use cretoai_control::files;
use cretoai_types::Hash;
use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt, path::PathBuf, time::Duration};
use survey::Survey;

/// Arguments of `members`.
#[derive(Debug, Args)]
pub struct MembersArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the validators, their keys and their states.
    List(ChainArguments),
    /// Make DIR/NAME for a new node, wait until it runs and has caught up, and make it a validator.
    Add(AddArguments),
    /// Remove a validator, if the others remain a quorum.
    Remove(Target),
    /// Give a validator's place to a node of the same name that started with only the files
    /// `node.toml` and `gateway`.
    Replace {
        #[command(flatten)]
        target: Target,
        /// The new node's key, as `cretoai-node keys show` prints it on its host.
        #[arg(long, value_name = "FINGERPRINT")]
        key: Hash,
    },
    /// Give a validator a new key. Restart it afterwards.
    Rotate(Target),
}

#[derive(Debug, Args)]
struct Target {
    /// The validator's name, which is the node.id of its node.
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    chain: ChainArguments,
    /// How long to wait. The same command continues after a timeout.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    #[arg(value_parser = cretoai_args::duration::seconds::<u32>)]
    timeout: u32,
}

#[derive(Debug, Args)]
struct AddArguments {
    #[command(flatten)]
    target: Target,
    /// The IP address or DNS name of the new node.
    #[arg(long, value_name = "HOST", required_unless_present = "key")]
    host: Option<Host>,
    /// The path at which the node finds its directory at run time [default: DIR/NAME].
    #[arg(long, value_name = "PATH", conflicts_with = "key")]
    data_dir: Option<PathBuf>,
    /// The user that the node runs as. Needs root.
    #[arg(long, value_name = "UID:GID", conflicts_with = "key")]
    owner: Option<Owner>,
    /// Instead of --host: the key of a node that you have configured and started yourself.
    #[arg(long, value_name = "FINGERPRINT", conflicts_with = "host")]
    key: Option<Hash>,
}

/// A name becomes a directory beside those of the admin key and the control key.
fn name(text: &str) -> Result<String, String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    let is_valid = (1..=63).contains(&text.len())
        && text.chars().all(is_allowed)
        && !text.starts_with('.')
        && !["admin", "control"].contains(&text);
    let fix = "write 1 to 63 letters, digits, `-`, `_` and `.`, but not admin or control";
    is_valid.then(|| text.to_owned()).ok_or_else(|| fix.to_owned())
}

/// Makes the directory of a new node, unless an earlier run has. Returns the node's key.
async fn prepare(arguments: &AddArguments, host: &Host) -> Result<Hash> {
    let Target { name, chain, .. } = &arguments.target;
    let home = chain.directory.join(name);
    let (config, keys) = (home.join(CONFIG_FILE), home.join("keys"));
    if config.exists() {
        eprintln!("{} exists, and is used as it is", home.display());
        return Ok(Identity::read(&keys)?.key.public_key().fingerprint());
    }
    let peers = chain.peers()?.iter().map(ToString::to_string).collect();
    let layout =
        Layout::joining(&chain.directory, (name, host), arguments.data_dir.as_deref(), peers)?
            .controlled_by(chain.control_key()?.public_key().fingerprint());
    layout.config(0)?;
    let layout = layout.inheriting(Inherited::read(chain).await?)?;
    let making = || format!("making {}", home.display());
    DirBuilder::new().recursive(true).mode(0o700).create(&home).with_context(making)?;
    let key = Identity::open(&keys)?.key.public_key().fingerprint();
    layout.inherited.close(&home)?;
    // The configuration comes last, and marks the directory as complete.
    files::replace(&config, layout.node_toml(0)?.as_bytes()).with_context(making)?;
    if let Some(owner) = arguments.owner {
        give(&home, owner)?;
    }
    eprint!("{}", layout.inherited.describe(&chain.directory));
    eprintln!("made {}; start it on {host}:\n  {}", home.display(), layout.start_command(0));
    Ok(key)
}

async fn list(chain: &ChainArguments) -> Result<String> {
    let mut survey = Survey::new(chain)?;
    survey.poll(None).await?;
    ensure!(!survey.nodes.is_empty(), "no node responds; check the addresses and the control key");
    let roll = survey.roll_call("");
    let mut lines = vec![format!(
        "epoch {}: {} of {} validators participate, {} are needed",
        survey.epoch.validators.epoch.0,
        roll.participating(),
        roll.quorum.n,
        roll.quorum.q
    )];
    let width = roll.members.iter().map(|member| member.name.len()).max().unwrap_or_default();
    for member in &roll.members {
        let (name, state) = (&member.name, member.state.as_str());
        let key = member.fingerprint.as_deref().unwrap_or_default();
        let copying = member.history.backfill_percent;
        let note = copying.map(|percent| format!("copies older records ({percent}%)"));
        let note = member.message.clone().or(note).unwrap_or_default();
        lines.push(format!("{name:width$}  {key}  {state}  {note}").trim_end().to_owned());
    }
    Ok(lines.join("\n"))
}

async fn execute(command: &Command) -> Result<String> {
    let (target, goal) = match command {
        Command::List(chain) => return list(chain).await,
        Command::Add(arguments) => {
            let key = match &arguments.host {
                Some(host) => prepare(arguments, host).await?,
                None => arguments.key.context("pass --host or --key")?,
            };
            (&arguments.target, Goal::Add(key))
        }
        Command::Remove(target) => (target, Goal::Remove),
        Command::Replace { target, key } => (target, Goal::Replace(*key)),
        Command::Rotate(target) => (target, Goal::Rotate),
    };
    let (mut survey, admin) = (Survey::new(&target.chain)?, target.chain.admin_key()?);
    drive(&mut survey, &admin, (&target.name, goal), Duration::from_secs(target.timeout.into()))
        .await
}

/// Runs the command, and prints its result.
///
/// # Errors
/// When a file cannot be read, the change is refused, or the time runs out.
pub fn run(arguments: &MembersArguments) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.context("starting the runtime")?.block_on(execute(&arguments.command))?;
    print(&format!("{result}\n"))
}
