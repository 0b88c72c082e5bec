//! Remembers where members were, in a file of this node's data folder. So a node that starts again
//! finds the others although those that its configuration names are gone.
//!
//! The rule: the file holds hints, like every other source of addresses. A line that cannot be read
//! is left out.

use super::{address_book::Source, sources::until_closed};
use crate::transport::{Shared, Transport, lock};
use cretoai_types::Hash;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::runtime::Runtime;

/// Each line has the fingerprint of a member's key, and the member's address.
const FILE: &str = "addresses";
/// How often the file is brought up to date, and the addresses of missing members are offered to the
/// book.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

impl Transport {
    /// Remembers in `folder` where members were. Does nothing unless this node looks for members
    /// ([`Transport::find`]).
    pub fn remember(&self, folder: &Path) {
        if self.shared.book.is_open() {
            let _within = self.threads.0.as_ref().map(Runtime::enter);
            let work = run(Arc::clone(&self.shared), folder.join(FILE));
            lock(&self.tasks).spawn(until_closed(Arc::clone(&self.shared), work));
        }
    }
}

async fn run(shared: Arc<Shared>, file: PathBuf) {
    let mut known = read(&file).await;
    loop {
        let before = known.clone();
        shared.book.recall(&mut known);
        known.retain(|member, _| shared.peers.key_of(member).is_some());
        if known != before
            && let Err(error) = write(file.clone(), known.clone()).await
        {
            tracing::warn!(%error, file = %file.display(), "failed to cache peer addresses");
        }
        for address in shared.peers.missing().iter().filter_map(|member| known.get(member)) {
            shared.book.found(Source::Memory, *address);
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

async fn read(file: &Path) -> BTreeMap<Hash, SocketAddr> {
    // There is none before the first start.
    let text = tokio::fs::read_to_string(file).await.unwrap_or_default();
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    let known = lines.filter_map(|(member, at)| Some((member.parse().ok()?, at.parse().ok()?)));
    known.collect()
}

async fn write(file: PathBuf, known: BTreeMap<Hash, SocketAddr>) -> io::Result<()> {
    let text: String =
        known.iter().map(|(member, address)| format!("{member} {address}\n")).collect();
    let write = move || cretoai_control::files::replace(&file, text.as_bytes());
    tokio::task::spawn_blocking(write).await?
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        config::{Discovery, NatSection},
        transport::{
            Seeker,
            testing::{ANY, key, start},
        },
    };
    use cretoai_test_support::poll::within;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// One of two members. It is told of no address.
    fn member(n: u8) -> Arc<Transport> {
        let node = start(n, 2, ANY);
        let (discovery, nat) = (&Discovery::Members, &NatSection::default());
        let (chain_id, key) = (Hash([7; 32]), Arc::new(key(n)));
        node.find(&Seeker { discovery, chain_id, key, nat }).unwrap();
        node
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_that_starts_again_finds_members_although_nobody_names_them() {
        let folder = tempfile::tempdir().unwrap();
        let [node, other] = [0, 1].map(member);
        node.remember(folder.path());
        let port = other.local_addr().unwrap().port();
        node.dial([format!("/ip4/127.0.0.1/udp/{port}/quic").parse().unwrap()]);
        within(TIMEOUT, "the file", || folder.path().join(FILE).exists()).await;
        node.shutdown().await;
        let node = member(0);
        node.remember(folder.path());
        within(TIMEOUT, "the other member", || node.shared.peers.missing().is_empty()).await;
    }
}
