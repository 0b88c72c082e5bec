//! Gives all nodes the data of the first one. Immutable files are hard links, so a long chain takes
//! the time and the disk space of one node.

use super::{Nodes, start_one};
use anyhow::{Context, Result};
use std::{fs, path::Path};

impl Nodes<'_> {
    /// Restarts all nodes with a clone of this directory of the first one.
    ///
    /// # Errors
    /// A file cannot be cloned, or a process cannot be started.
    pub async fn clone_first(&mut self, directory: &str) -> Result<()> {
        let count = self.children.len();
        for child in &mut self.children {
            child.kill().await?;
        }
        for index in 1..count {
            let [from, to] = [0, index].map(|node| self.folder_of(node).join(directory));
            clone(&from, &to).with_context(|| format!("cloning {}", from.display()))?;
        }
        self.killed.clear();
        for (index, child) in self.children.iter_mut().enumerate() {
            *child =
                start_one(self.programs, &self.setup, &self.folder, (index, count), &self.admin)?;
        }
        Ok(())
    }
}

fn clone(from: &Path, to: &Path) -> Result<()> {
    if from.is_dir() {
        if to.exists() {
            fs::remove_dir_all(to)?;
        }
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            clone(&from.join(&name), &to.join(&name))?;
        }
    } else if from.extension().is_some_and(|it| it == "sst" || it == "segment") {
        fs::hard_link(from, to)?;
    } else {
        fs::copy(from, to)?;
    }
    Ok(())
}
