//! `cretoai-node db compact`.

use super::{Node, Progress, owner::give_to_owner_of, print, size};
use crate::{metrics::Metrics, storage::Storage};
use anyhow::{Context, ensure};
use cretoai_types::PROTOCOL_2;
use std::sync::Arc;

pub(super) fn run(node: Node) -> anyhow::Result<()> {
    let Node { config, stopped, genesis, .. } = node;
    let state = stopped.state(&genesis)?;
    let validators = stopped.validators(&genesis, state.epoch)?;
    let protocol = validators.context("the validators of the current epoch are missing")?.protocol;
    ensure!(
        protocol >= PROTOCOL_2,
        "this chain runs protocol {protocol}, which needs every vertex signature; nothing was \
         changed. Start the node, and once all validators run this release, raise the protocol \
         with `kubectl creto protocol` or `cretoai-node protocol 2`. Nodes then compact their \
         stores in the background"
    );
    let before = stopped.sizes().tables;
    drop(stopped);

    let path = &config.storage.path;
    let compact = || -> anyhow::Result<_> {
        let storage = Storage::open(path, config.storage_options(), Arc::new(Metrics::new()?))?;
        let mut progress = Progress::new("sealed");
        storage.compact(&config.sealing(), |done, all| progress.tell(done, all, "decisions"))?;
        Ok((storage.sealed(), storage.sizes()))
    };
    let compacted = compact();
    // Also after a failure, the node must be able to open the files that were written.
    give_to_owner_of(path, path)
        .with_context(|| format!("restoring the owner of the files in {}", path.display()))?;
    let (sealed, sizes) = compacted?;
    print(&format!(
        "sealed up to sequence {sealed} of {}, in {} segments ({})\n\
         the store has {}; its tables, vertex files and segments had {}\n",
        state.sequence,
        sizes.segments,
        size(sizes.segment_bytes),
        size(sizes.tables),
        size(before)
    ))
}
