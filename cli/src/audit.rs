//! `cretoai audit`: an audit from the auditor's directory, which holds all that is trusted, and the
//! owner's bundle, in which nothing is.

mod archive;
mod check;
mod directory;
mod exports;
mod origin;
mod requirements;
mod staging;
mod status;
mod template;
mod upgrade;
mod workpapers;

use crate::{connection, extract::bundle, monitor, signed_points};
use anyhow::{Result, ensure};
use directory::Settings;
pub(crate) use staging::Unwritten;
use std::path::{Path, PathBuf};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Makes the auditor's directory, before the period.
    Init(directory::Init),
    /// Runs a monitor that keeps its anchors in that directory.
    ///
    /// It exits with 3 if the server refuses its token, and with --once also if a clock is off.
    Watch(Watch),
    /// Shows how much of the period the directory's monitors have watched. Exits with 3 on a gap.
    Status(status::Options),
    /// Notes a test event that the auditor is about to cause, and that the bundle must have.
    Expect(directory::Expect),
    /// Trusts a new witnessed log from a time on, after the owner lost the old one or its key.
    AddOrigin(origin::Add),
    /// Makes an older directory require proved orders for erased rows, and content in all topics
    /// but the named ones.
    Upgrade(upgrade::Upgrade),
    /// For the owner: writes the ZIP file with the extracts, witnessed anchors and erasure orders
    /// of a period.
    Bundle(bundle::Options),
    /// Verifies a bundle offline. Exits with 0 only if it is witnessed without a doubt, with 3 if
    /// something is unproved, and with 4 if its files cannot be written.
    Check(check::Options),
}

#[derive(clap::Args)]
pub(crate) struct Watch {
    /// The directory from `cretoai audit init`.
    directory: PathBuf,
    /// The monitor's name. Each one needs its own, and writes NAME.anchors.
    #[arg(long, default_value = "monitor")]
    name: String,
    #[command(flatten)]
    polling: monitor::Polling,
}

pub(crate) async fn run(
    command: &Command,
    connection: &connection::Flags,
    home: Option<&Path>,
    json: bool,
) -> Result<()> {
    match command {
        Command::Init(options) => options.run(json),
        Command::Status(options) => options.run(json),
        Command::Expect(options) => options.run(json),
        Command::AddOrigin(options) => options.run(json),
        Command::Upgrade(options) => options.run(json),
        Command::Check(options) => options.run(json),
        Command::Bundle(options) => {
            let client = connection.client(home)?.expecting(signed_points::of_home(home)?);
            options.run(&client, home, json).await
        }
        Command::Watch(Watch { directory, name, polling }) => {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
            ensure!(
                !name.is_empty() && name.chars().all(is_plain),
                "--name may have only ASCII letters, digits, - and _"
            );
            let settings = Settings::read(directory)?;
            let options = monitor::Options {
                file: directory.join(format!("{name}.anchors")),
                genesis: Some(directory.join(directory::GENESIS)),
                pin: None,
                max_delay: settings.max_delay(),
                polling: polling.clone(),
                audit: Some(settings.projection(&settings.policies(directory)?)),
            };
            monitor::run(&connection.client(home)?, &options, json).await
        }
    }
}
