//! Runs the `cretoai` program for the scenarios.

use super::lab::Lab;
use crate::k8s::program;
use anyhow::{Context, Result};
use std::time::Duration;
use tokio::process::Command;

/// One run of the program.
const RUN: Duration = Duration::from_secs(60);

/// Runs `cretoai` with these arguments and returns its output.
pub(super) async fn cretoai(lab: &Lab, server: &str, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(&lab.settings.client_binary);
    command.args(["--server", server]).args(arguments);
    // The settings of the person who runs the scenarios stay as they are, and do not count.
    command.env("CRETO_HOME", std::env::temp_dir().join("creto-e2e"));
    tokio::time::timeout(RUN, program(&mut command))
        .await
        .with_context(|| format!("cretoai {arguments:?} did not end within {RUN:?}"))?
}
