//! The marks of objects that the bucket lists, but that failed a read.
//!
//! A mark is `unreadable/CHAIN.DIRECTORY.NAME` in the running chain's directory, also for an
//! ancestor's object. It spares the inventory a download, and is removed once the object can be
//! read. Where the bucket refuses that delete, a newer `MARK.repaired` cancels the mark.
//!
//! The mark of an object whose reads keep failing starts with `failing-`. Such an object may be
//! intact, so its mark must differ from that of a damaged one.

use super::ChainDir;
use crate::{BackupError, format::Directory};
use cretoai_archive_rules::copies::Failure;
use object_store::{ObjectMeta, path::Path};
use std::collections::{BTreeMap, BTreeSet};
use tracing::warn;

pub(crate) const REPAIRED: &str = ".repaired";
const FAILING: &str = "failing-";

/// The marked objects, each with the way in which it has failed.
pub(crate) type Marks = BTreeMap<Path, Failure>;

/// Reads and writes the marks of unreadable objects.
#[derive(Clone, Copy)]
pub struct DamageMarks<'a> {
    pub(crate) dir: &'a ChainDir,
}

impl<'a> DamageMarks<'a> {
    /// Returns the paths of the objects whose reads keep failing while others succeed.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn failing_objects(self) -> Result<Vec<String>, BackupError> {
        let marks = self.unreadable().await?.into_iter();
        let failing = marks.filter(|(_, failure)| *failure == Failure::Failing);
        Ok(failing.map(|(path, _)| path.to_string()).collect())
    }

    /// Returns true if this process keeps its marks in memory only.
    pub(crate) fn are_local(self) -> bool {
        self.dir.state.damage().is_local
    }

    /// Marks the object at `path` after a failed read. A missing object gets no mark, and only
    /// becomes a suspect. If the mark cannot be written, only this process remembers the damage.
    pub(crate) async fn mark_unreadable(self, path: &Path, error: &BackupError) {
        if !crate::guard!(FailedReadLeavesMark, error.is_unreadable()) {
            return;
        }
        self.dir.state.damage().suspects.insert(object_name(path).to_owned());
        if matches!(error, BackupError::Missing(_)) {
            return;
        }

        let parts = path.parts().skip(self.dir.store_and_prefix().1.parts().count());
        let name = parts.map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join(".");
        let name = if error.is_failing() { format!("{FAILING}{name}") } else { name };

        self.dir.state.damage().repaired.remove(path);
        self.dir.state.damage().unmarked.insert(path.clone(), error.failure());
        if self.dir.state.damage().is_local {
            return;
        }

        let mark_path = self.dir.running_chain.clone().join(Directory::Unreadable).join(name);
        match self.dir.mark(&mark_path).await {
            Ok(()) => _ = self.dir.state.damage().unmarked.remove(path),
            Err(error) => warn!(%error, "cannot mark an object as unreadable"),
        }
    }

    /// Lists the marks that are not cancelled, each with the path of its object and its failure.
    pub(crate) async fn list(self) -> Result<Vec<(String, Path, Failure)>, BackupError> {
        let listed: BTreeMap<_, _> =
            self.dir.list(Directory::Unreadable).await?.into_iter().collect();
        let parse = |(mark, meta): (&String, &ObjectMeta)| {
            let repaired = listed.get(&format!("{mark}{REPAIRED}"));
            if mark.ends_with(REPAIRED)
                || repaired.is_some_and(|repaired| repaired.last_modified >= meta.last_modified)
            {
                return None;
            }

            let failure = if mark.starts_with(FAILING) { Failure::Failing } else { Failure::Lost };
            let mut parts = mark.trim_start_matches(FAILING).splitn(3, '.');
            let source = self.dir.of_chain(parts.next()?.parse().ok()?);
            let path = source.path_in(Directory::parse(parts.next()?)?, parts.next()?);
            Some((mark.clone(), path, failure))
        };
        Ok(listed.iter().filter_map(parse).collect())
    }

    /// Returns the marked objects. One that is known to be damaged does not count as failing.
    pub(crate) async fn unreadable(self) -> Result<Marks, BackupError> {
        let marked = self.list().await?;

        let mut marks = Marks::new();
        let damage = self.dir.state.damage();
        let marked = marked.into_iter().map(|(_, path, failure)| (path, failure));
        let marked = marked.filter(|(path, _)| !damage.repaired.contains(path));
        for (path, failure) in marked.chain(damage.unmarked.clone()) {
            marks.entry(path).and_modify(|known| *known = failure.min(*known)).or_insert(failure);
        }
        Ok(marks)
    }
}

/// The damage that this process knows of beyond the marks in the bucket.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// The objects whose mark could not be written, as with read-only credentials.
    pub(crate) unmarked: Marks,
    /// The objects that were read intact, but whose mark could not be removed.
    pub(crate) repaired: BTreeSet<Path>,
    /// The names of the objects that looked lost since `ObjectLister::has_met_damage` last ran.
    pub(crate) suspects: BTreeSet<String>,
    /// Whether this process writes no mark to the bucket.
    pub(crate) is_local: bool,
}

/// Returns the name of the object or of the increment's content at `path`.
pub(crate) fn object_name(path: &Path) -> &str {
    path.filename().and_then(|name| name.rsplit('-').next()).unwrap_or_default()
}
