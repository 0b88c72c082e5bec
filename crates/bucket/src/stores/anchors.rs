//! The location of a chain's anchor log, `PREFIX/anchors/CHAIN`, and the objects that it needs.

use crate::{BackupError, dir::ChainDir, format::ANCHORS};
use object_store::path::Path;

/// The number of leaves in a pack of the log.
pub const PACK_LEAVES: usize = 1_024;

/// Lists the objects of the anchor log that a chain has started.
#[derive(Clone, Copy)]
pub(crate) struct AnchorStore<'a> {
    pub(crate) dir: &'a ChainDir,
}

impl<'a> AnchorStore<'a> {
    /// Returns the directory of the anchor log that this chain started.
    pub(crate) fn directory(self) -> Path {
        self.dir
            .store_and_prefix()
            .1
            .join(ANCHORS)
            .join(self.dir.root.filename().unwrap_or_default())
    }

    /// Lists the keys and the packs of that log and of the numbered logs below it, and the leaves
    /// and cosignatures after each one's packs.
    pub(crate) async fn paths(self) -> Result<Vec<Path>, BackupError> {
        let first = self.directory();
        let later = first.clone().join("origins");
        let listed = self.dir.store().list_with_delimiter(Some(&later)).await;
        let listed = listed.map_err(|error| self.dir.listing_failed(&later, error))?;

        let mut paths = self.log_paths(&first, |path| !path.prefix_matches(&later)).await?;
        for directory in listed.common_prefixes {
            paths.extend(self.log_paths(&directory, |_| true).await?);
        }
        Ok(paths)
    }

    /// Lists the objects of one log that `is_own` accepts, apart from the numbered ones that its
    /// consecutive packs cover.
    async fn log_paths(
        self,
        directory: &Path,
        is_own: impl Fn(&Path) -> bool,
    ) -> Result<Vec<Path>, BackupError> {
        let packs = self.dir.paths_below(&directory.clone().join("packs"), |_| true).await?;
        let has_pack = |nth: &usize| {
            let prefix = format!("{nth:08}-");
            packs.iter().any(|path| path.filename().is_some_and(|name| name.starts_with(&prefix)))
        };
        let packed = (0..).take_while(has_pack).count() * PACK_LEAVES;

        let is_needed = |path: &Path| {
            let index = path.filename().and_then(|name| name.parse::<usize>().ok());
            is_own(path) && index.is_none_or(|index| index >= packed)
        };
        self.dir.paths_below(directory, is_needed).await
    }
}
