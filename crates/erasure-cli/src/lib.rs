//! `erase plan`, `hide`, `show` and `status`, for `cretoai-node` and `kubectl creto`.
//!
//! Each program says how to reach its chain by implementing [`Deployment`].

mod blind_spots;
mod change;
mod control_ports;
mod deployment;
mod listing;
#[cfg(test)]
mod model;
mod plan;
mod plan_file;
mod related;
mod selection;
mod signing;
mod source;
mod status;
mod submit;
mod survey;

pub use control_ports::ControlPorts;
pub use deployment::{AdminKey, Components, Deployment, Endpoint};
pub use plan::{PlanArguments, is_incomplete, plan};
pub use source::ServerArguments;
pub use status::{StatusArguments, status};
pub use submit::{OrderArguments, hide, show};

use std::{io::Write, time::Duration};

/// The timeout of a request to a node's control port or to a status port.
const TIMEOUT: Duration = Duration::from_secs(10);

fn print(text: impl std::fmt::Display) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
