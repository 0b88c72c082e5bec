//! `cretoai-node db repair`.

use super::{Node, Progress, checked, owner::give_to_owner_of, peers::Peers, print};
use crate::{
    metrics::Metrics,
    storage::{Rebuilt, Storage},
};
use anyhow::{Context, bail};
use cretoai_serve::logging;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::{
    fs::{self, File},
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

pub(super) fn run(node: &Node, force: bool) -> anyhow::Result<()> {
    let path = node.config.storage.path.clone();
    let made = beside(&path, "repairing")?;
    if made.exists() {
        // An interrupted repair left this folder. Nothing else makes a folder of this name.
        fs::remove_dir_all(&made).with_context(|| format!("removing {}", made.display()))?;
    }
    // A database that cannot be checked is damaged.
    if !force && checked(node).is_ok_and(|verified| verified.faults.is_empty()) {
        return print(&format!("no damage was found in {}; nothing was changed\n", path.display()));
    }
    let mut others = Peers::reach(node)?;
    logging::tell(&format!("{} of the other validators are connected\n", others.connected()));
    let rebuilt = rebuild(node, &made, &mut others).map_err(|error| without(&made, error))?;
    let kept = put_in_place(&path, &made)?;
    print(&format!(
        "the rebuilt database has {} decisions; {} records and {} vertices came from the other \
         validators\n\
         the damaged database is kept in {}: remove it once the node runs\n",
        rebuilt.decisions,
        rebuilt.records,
        rebuilt.vertices,
        kept.display()
    ))
}

fn rebuild(node: &Node, made: &Path, others: &mut Peers) -> anyhow::Result<Rebuilt> {
    let metrics = Arc::new(Metrics::new()?);
    let new = Storage::open_for_repair(made, node.config.storage_options(), metrics)?;
    let mut progress = Progress::new("rebuilt");
    let rebuilt = node
        .stopped
        .rebuild(&node.genesis, &new, others, |done, all| {
            progress.tell(done, all, "decisions");
        })
        .with_context(|| format!("{} was not changed", node.config.storage.path.display()))?;
    let mut progress = Progress::new("checked");
    let verified =
        new.verifier().verify(&node.genesis, |done, all| progress.tell(done, all, "decisions"))?;
    if let Some(fault) = verified.faults.first() {
        bail!("the rebuilt database is damaged, too, and is not used: {fault}");
    }
    Ok(rebuilt)
}

/// Removes what a failed rebuild made. The node may need the space to start.
fn without(made: &Path, error: anyhow::Error) -> anyhow::Error {
    match fs::remove_dir_all(made) {
        Err(left) if left.kind() != ErrorKind::NotFound => {
            error.context(format!("{} is incomplete; remove it ({left})", made.display()))
        }
        _ => error,
    }
}

/// Swaps the two, so that there is a database at every moment, and returns where the old one is.
fn put_in_place(path: &Path, made: &Path) -> anyhow::Result<PathBuf> {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let kept = beside(path, &format!("damaged-{seconds}"))?;
    give_to_owner_of(path, made).with_context(|| {
        format!(
            "the rebuilt database is in {}, but its owner cannot be changed to that of {}: \
                 chown it, move the old database away and put the new one in its place",
            made.display(),
            path.display()
        )
    })?;
    renameat_with(CWD, made, CWD, path, RenameFlags::EXCHANGE).with_context(|| {
        format!(
            "the rebuilt database is in {}, but this file system cannot swap it with {}: move the \
             old one away and put the new one in its place",
            made.display(),
            path.display()
        )
    })?;
    fs::rename(made, &kept).with_context(|| format!("renaming {}", made.display()))?;
    let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    File::open(folder)
        .and_then(|folder| folder.sync_all())
        .with_context(|| format!("syncing {}", folder.display()))?;
    Ok(kept)
}

/// The folder of that name beside a database.
fn beside(path: &Path, what: &str) -> anyhow::Result<PathBuf> {
    let name = path.file_name().with_context(|| format!("{} has no name", path.display()))?;
    Ok(path.with_file_name(format!("{}.{what}", name.to_string_lossy())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rustix::process::geteuid;
    use std::os::unix::fs::{MetadataExt, chown};

    #[test]
    fn a_failed_rebuild_leaves_nothing() {
        let volume = tempfile::tempdir().unwrap();
        let made = volume.path().join("db.repairing");
        fs::create_dir(&made).unwrap();
        fs::write(made.join("CURRENT"), "new").unwrap();
        for _ in 0..2 {
            let error = without(&made, anyhow::anyhow!("the disk is full"));
            assert_eq!(error.to_string(), "the disk is full");
            assert!(!made.exists());
        }
    }

    #[test]
    fn the_new_database_belongs_to_the_owner_of_the_old_one() {
        let volume = tempfile::tempdir().unwrap();
        let [path, made] = ["db", "db.repairing"].map(|name| volume.path().join(name));
        for folder in [&path, &made] {
            fs::create_dir(folder).unwrap();
            fs::write(folder.join("CURRENT"), folder.to_str().unwrap()).unwrap();
        }
        // Nobody but root may give a file away.
        if geteuid().is_root() {
            chown(&path, Some(65_532), Some(65_533)).unwrap();
        }
        let owner_of = |path: &Path| {
            let file = fs::metadata(path).unwrap();
            (file.uid(), file.gid())
        };
        let owner = owner_of(&path);
        let kept = put_in_place(&path, &made).unwrap();
        assert_eq!(fs::read_to_string(path.join("CURRENT")).unwrap(), made.to_str().unwrap());
        assert!(kept.join("CURRENT").exists() && !made.exists());
        assert_eq!([owner_of(&path), owner_of(&path.join("CURRENT"))], [owner; 2]);
    }
}
