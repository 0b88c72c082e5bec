//! The origins of a ledger's anchor logs, and their directories.
//!
//! A chain's first log is `PREFIX/anchors/CHAIN`. After that log or its key is lost, a person
//! starts the next number, in `PREFIX/anchors/CHAIN/origins/NUMBER`. Numbers never go back.
//!
//! Witnesses know a log by its name, which by default follows from its directory. A standby has no
//! chain ID yet, so a person names its log in advance, and the object `key` records that name. The
//! directory is still the new chain's own, so replication cannot overwrite its leaves.

use anyhow::{Context, Result, ensure};
use cretoai_bucket::{format::ANCHORS, repository::Repository};
use cretoai_types::Hash;
use object_store::{ObjectStore, path::Path};
use std::{cmp::Reverse, fmt};

/// The most bytes of the object `key`.
const MAX_KEY: u64 = 4096;

/// Identifies a log. It displays as its default name.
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
        let first = Path::parse(format!(
            "{}/{ANCHORS}/{}",
            repository.dir().store_and_prefix().1,
            self.chain
        ))?;
        let later = || first.clone().join("origins").join(self.number.to_string());
        Ok(if self.number > 1 { later() } else { first.clone() })
    }

    /// Returns the name in the log's key, unless it has no key yet.
    pub(super) async fn stored_name(self, repository: &Repository) -> Result<Option<String>> {
        let path = self.directory(repository)?.join("key");
        let key = repository.dir().read_optional(&path, MAX_KEY).await?;
        Ok(key.and_then(|key| Some(str::from_utf8(&key).ok()?.split_once('+')?.0.to_owned())))
    }

    /// Fails if a log below the prefix, other than `own`, has this name. The witnesses would take a
    /// second one for a fork.
    pub(super) async fn check_unused(
        repository: &Repository,
        name: &str,
        own: Option<Self>,
    ) -> Result<()> {
        let (store, prefix) = repository.dir().store_and_prefix();
        let all = prefix.join(ANCHORS);
        let listed = store.list_with_delimiter(Some(&all)).await;
        let listed = listed.with_context(|| format!("listing {all}"))?.common_prefixes;
        let chains = Vec::from_iter(listed.iter().filter_map(|path| path.filename()?.parse().ok()));
        for origin in Self::list(repository, &chains).await? {
            ensure!(
                Some(origin) == own
                    || origin.stored_name(repository).await?.as_deref() != Some(name),
                "chain {} has already started the log {name}; choose another origin",
                origin.chain
            );
        }
        Ok(())
    }

    /// Lists the origins of chains that are ordered oldest first. The highest number comes first,
    /// and within a number the newest chain. Number 1 is always listed, and its log may be empty.
    pub(super) async fn list(repository: &Repository, chains: &[Hash]) -> Result<Vec<Self>> {
        let (store, _) = repository.dir().store_and_prefix();
        let mut origins = Vec::new();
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
