//! `db stats` and `db verify` for a store of format 1.

use super::{family_table, print};
use crate::storage::Format1Store;
use cretoai_types::Sequence;
use std::path::Path;

pub(super) fn stats(store: &Format1Store, path: &Path) -> anyhow::Result<()> {
    let newest = store.newest()?;
    let chain_hash = match newest {
        Sequence(0) => store.chain_id(),
        newest => store.decision(newest)?.chain_hash,
    };
    print(&format!(
        "database     {}\nformat       1, read-only: migrate it with `db export` and `db import`\n\
         chain        {}\nsequence     {newest}\nchain hash   {chain_hash}\n\n{}",
        path.display(),
        store.chain_id(),
        family_table(&store.family_sizes())
    ))
}

pub(super) fn verify(store: &Format1Store) -> anyhow::Result<()> {
    let decisions = store.newest()?.0;
    let mut payloads = 0;
    for sequence in (1..=decisions).map(Sequence) {
        payloads += store.decision(sequence)?.payloads.len();
    }
    print(&format!("{decisions} decisions with {payloads} payloads: no damage was found\n"))
}
