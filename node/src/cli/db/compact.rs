//! `cretoai-node db compact`.

use super::{Node, Progress, owner::give_to_owner_of, print};
use crate::{
    metrics::Metrics,
    storage::{Storage, length_of, numbered},
};
use anyhow::{Context, ensure};
use cretoai_control::forecast::size;
use cretoai_types::PROTOCOL_2;
use std::{io, path::Path, sync::Arc};

pub(super) fn run(node: Node) -> anyhow::Result<()> {
    let Node { config, stopped, genesis, .. } = node;
    let state = stopped.chain().state(&genesis)?;
    let validators = stopped.chain().validators(&genesis, state.epoch)?;
    let protocol = validators.context("the validators of the current epoch are missing")?.protocol;
    ensure!(
        protocol >= PROTOCOL_2,
        "this chain runs protocol {protocol}, which needs every vertex signature; nothing was \
         changed. Start the node, and once all validators run this release, raise the protocol \
         with `kubectl creto protocol` or `cretoai-node protocol 2`. Nodes then compact their \
         stores in the background"
    );
    let path = &config.storage.path;
    let wal = || wal_bytes(path).with_context(|| format!("listing {}", path.display()));
    let before = stopped.reclaimer().sizes().tables + wal()?;
    drop(stopped);

    let compact = || -> anyhow::Result<_> {
        let storage = Storage::open(path, config.storage_options(), Arc::new(Metrics::new()?))?;
        let mut progress = Progress::new("sealed");
        storage
            .sealer()
            .compact(&config.sealing(), |done, all| progress.tell(done, all, "decisions"))?;
        Ok((storage.segments().sealed(), storage.reclaimer().sizes()))
    };
    let compacted = compact();
    // Also after a failure, the node must be able to open the files that were written.
    give_to_owner_of(path, path)
        .with_context(|| format!("restoring the owner of the files in {}", path.display()))?;
    let (sealed, sizes) = compacted?;
    print(&format!(
        "sealed up to sequence {sealed} of {}, in {} segments ({})\n\
         the store has {}, and had {}\n",
        state.sequence,
        sizes.segments,
        size(sizes.segment_bytes),
        size(sizes.tables + wal()?),
        size(before)
    ))
}

/// The size of the write-ahead log. It holds most of a small store.
fn wal_bytes(database: &Path) -> io::Result<u64> {
    Ok(length_of(&numbered(database, ".log")?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::fs;

    #[test]
    fn wal_size_leaves_out_tables_and_the_info_log() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["000004.log", "000009.log", "000005.sst", "LOG"] {
            fs::write(directory.path().join(name), "12345").unwrap();
        }
        assert_eq!(wal_bytes(directory.path()).unwrap(), 10);
    }
}
