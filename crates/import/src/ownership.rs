//! A run's side of [`crate::claim`]: it becomes the owner of a tail, or stops.
//!
//! The run's name is saved beside its journal before the nodes hear of it. After a kill, the same
//! journal therefore continues as the same run, while the journal of a refused run never does.

use crate::claim::{Claim, RunId};
use anyhow::{Context, Result};
use cretoai_client::Naming;
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

/// The refusal of a run whose tail belongs to another one.
#[derive(Debug)]
pub(crate) struct OtherRun;

impl std::fmt::Display for OtherRun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "another run is resubmitting this tail; let it finish. If it has stopped, name its \
             journal with --journal, or accept duplicates with --restart",
        )
    }
}

impl std::error::Error for OtherRun {}

/// The earlier runs from which a run may take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Takeover {
    /// None, because it has no journal of theirs.
    Never,
    /// Only an unnamed one, which may have left the empty journal.
    Unnamed,
    /// Any, because it has a journal with entries, or the user accepts duplicates.
    Any,
}

/// Makes `run` the owner. `send` gives the nodes a claim, and returns the owner after it.
pub(crate) async fn acquire(
    run: RunId,
    takeover: Takeover,
    send: impl AsyncFn(Claim) -> Result<Option<RunId>>,
) -> Result<()> {
    let mut owner = send(Claim { run, replaces: None }).await?;
    let may_take_over = match takeover {
        Takeover::Never => false,
        Takeover::Unnamed => owner == Some(RunId::UNNAMED),
        Takeover::Any => true,
    };
    if owner != Some(run) && may_take_over {
        owner = send(Claim { run, replaces: owner }).await?;
    }
    if owner == Some(run) { Ok(()) } else { Err(OtherRun.into()) }
}

/// Fails if another run has taken over. The nodes record nothing for this claim.
pub(crate) async fn confirm(
    run: RunId,
    send: impl AsyncFn(Claim) -> Result<Option<RunId>>,
) -> Result<()> {
    match send(Claim { run, replaces: Some(run) }).await? {
        Some(owner) if owner != run => Err(OtherRun.into()),
        _ => Ok(()),
    }
}

/// Returns the file with the name of the run that writes `journal`.
pub(crate) fn name_file(journal: &Path) -> PathBuf {
    journal.with_added_extension("run")
}

/// Returns the name of the run that writes `journal`, and draws one if it has none. The caller must
/// hold the journal's lock.
pub(crate) fn name_of(journal: &Path) -> Result<RunId> {
    let path = name_file(journal);
    match std::fs::read_to_string(&path).map(RunId::try_from) {
        Ok(Ok(run)) => return Ok(run),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("reading {}", path.display()));
        }
        // A name that was not written completely was never sent.
        _ => {}
    }
    let run = RunId(Naming::valid_for(Duration::ZERO).key);
    let write = || {
        std::fs::write(&path, String::from(run))?;
        std::fs::File::open(&path)?.sync_all()?;
        std::fs::File::open(std::path::absolute(&path)?.with_file_name("."))?.sync_all()
    };
    write().with_context(|| format!("writing {}", path.display()))?;
    Ok(run)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::claim::owner;
    use std::cell::RefCell;

    fn is_refused(result: Result<()>) -> bool {
        result.is_err_and(|error| error.is::<OtherRun>())
    }

    #[tokio::test]
    async fn second_run_is_refused_until_it_may_take_over_and_then_the_first_one_stops() {
        let (directory, starts) = (tempfile::tempdir().unwrap(), RefCell::new(Vec::new()));
        let name = |journal: &str| name_of(&directory.path().join(journal)).unwrap();
        let send = async |claim| {
            starts.borrow_mut().push(Some(claim));
            Ok(owner(starts.borrow().clone()))
        };
        acquire(name("first"), Takeover::Never, &send).await.unwrap();
        // Both runs are killed before they journal anything, and are repeated.
        for takeover in [Takeover::Never, Takeover::Unnamed] {
            assert!(is_refused(acquire(name("second"), takeover, &send).await));
            acquire(name("first"), takeover, &send).await.unwrap();
        }
        confirm(name("first"), &send).await.unwrap();
        acquire(name("second"), Takeover::Any, &send).await.unwrap();
        assert!(is_refused(confirm(name("first"), &send).await));

        starts.borrow_mut().push(None);
        assert!(is_refused(acquire(name("third"), Takeover::Never, &send).await));
        acquire(name("third"), Takeover::Unnamed, &send).await.unwrap();
    }
}
