//! `kubectl creto protocol`: requests a higher version of the protocol that the validators run.
//!
//! The command sets an annotation, and the operator activates the version. That cannot be undone.
//!
//! The version belongs to the chain, the replicated log on which the validators vote, and fixes its
//! rules and formats. It is distinct from the software's release. Version 4 lowers the votes that
//! six validators need to four. Fewer colluding validators can then fork the chain, so the command
//! warns before that step.

use super::{WriteOptions, confirm, status_of, warn_if_paused};
use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_crds::{CretoCluster, PROTOCOL_VERSION};
use cretoai_types::PROTOCOL_4;
use kube::api::Patch;
use serde_json::json;

/// The protocol version that is asked for.
#[derive(clap::Args, Clone, Debug)]
pub struct Protocol {
    /// The CretoCluster.
    pub name: String,
    /// The version, as `kubectl creto status` names it once all validators support it.
    #[arg(value_name = "VERSION")]
    pub protocol: u32,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

/// Requests a higher protocol version, after a confirmation.
pub async fn protocol(scope: &Scope, args: &Protocol) -> Result<(), Error> {
    let name = &args.name;
    let protocol = args.protocol;
    let write_options = args.write_options;
    let cluster = scope.cluster(name).await?;
    // A status that names no version is that of a chain with the first one.
    let current = cluster.status.as_ref().and_then(|status| status.protocol_version).unwrap_or(1);
    if current > i64::from(protocol) {
        let what = format!("cretocluster/{name} already runs protocol version {current}");
        return write_options.done(&what, &status_of(scope, name));
    }

    warn_if_paused(&cluster);
    let risk = format!(
        "There is no way back: once protocol version {protocol} is in force, releases that do not \
         support it cannot run the chain of {name} any more."
    );
    if protocol >= PROTOCOL_4 && current < i64::from(PROTOCOL_4) {
        eprintln!(
            "Under protocol 4, six validators decide with four votes instead of five, and nine \
             with six. That lowers the margin against forks."
        );
    }
    confirm(args.yes, write_options, &risk)?;

    let annotations = json!({ PROTOCOL_VERSION: protocol.to_string() });
    let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
    let api = scope.api::<CretoCluster>();
    let parameters = write_options.patch();
    let patched = api.patch(name, &parameters, &patch);
    limited(&format!("setting the annotation {PROTOCOL_VERSION}"), patched).await?;

    let what = format!("cretocluster/{name} asks for protocol version {protocol}");
    write_options.done(&what, &status_of(scope, name))
}
