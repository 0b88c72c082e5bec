//! The origins of a ledger's anchor logs, and their directories.
//!
//! A chain's first log is `PREFIX/anchors/CHAIN`. After that log or its key is lost, a person
//! starts the next number, in `PREFIX/anchors/CHAIN/origins/NUMBER`. Numbers never go back.

use crate::repository::Repository;
use anyhow::{Context, Result};
use cretoai_types::Hash;
use object_store::{ObjectStore, path::Path};
use std::{cmp::Reverse, fmt};

/// Identifies a log. It displays as the name that witnesses and policies know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    /// The chain that started the log.
    pub(super) chain: Hash,
    pub(super) number: u32,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cretoai.io/anchors/{}", self.chain)?;
        if self.number > 1 { write!(f, "/{}", self.number) } else { Ok(()) }
    }
}

impl Origin {
    pub(super) fn directory(self, repository: &Repository) -> Result<Path> {
        let first = Path::parse(format!("{}/anchors/{}", repository.shared().1, self.chain))?;
        let later = || first.clone().join("origins").join(self.number.to_string());
        Ok(if self.number > 1 { later() } else { first.clone() })
    }

    /// Lists the origins of chains that are ordered oldest first. The highest number comes first,
    /// and within a number the newest chain. Number 1 is always listed, and its log may be empty.
    pub(super) async fn list(repository: &Repository, chains: &[Hash]) -> Result<Vec<Self>> {
        let (store, mut origins) = (repository.shared().0, Vec::new());
        for &chain in chains.iter().rev() {
            let first = Self { chain, number: 1 };
            let later = first.directory(repository)?.join("origins");
            let listed = store.list_with_delimiter(Some(&later)).await;
            let listed = listed.with_context(|| format!("listing {later}"))?.common_prefixes;
            let numbers = listed.iter().filter_map(|path| path.filename()?.parse().ok());
            origins
                .extend(numbers.filter(|number| *number > 1).map(|number| Self { chain, number }));
            origins.push(first);
        }
        origins.sort_by_key(|origin| Reverse(origin.number));
        Ok(origins)
    }
}
