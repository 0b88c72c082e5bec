//! Members exchange the addresses of members: signed records, on a new stream each time.

use super::address_book::Forged;
use crate::transport::{
    Shared,
    peers::{Peer, Violation},
};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{MAX_MEMBERS, SignedAddressRecord, decode, encode};
use quinn::{Connection, RecvStream, WriteError};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The first byte of such a stream. It follows the bytes of the frame classes.
pub(in crate::transport) const BOOK: u8 = 3;
/// The most records: those of all members, and that of a sender who takes a member's place and has
/// not entered that epoch yet.
const MAX_RECORDS: usize = MAX_MEMBERS + 1;
/// The largest stream: each record has less than 5 KiB.
const MAX_BYTES: usize = 192 << 10;
/// The pause between two streams, at both ends. Changes within it are sent together, and a sender
/// that is too quick has to wait.
const PACE: Duration = Duration::from_millis(250);
/// The interval at which records are checked even if none changed.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// Sends new address records to the member at the other end. Never returns.
pub(in crate::transport) async fn tell(shared: &Shared, peer: &Peer, connection: &Connection) {
    let mut changes = shared.book.changes();
    let mut told = BTreeMap::new();
    loop {
        let mut news = shared.book.news(&mut told);
        if news.iter().any(|signed| signed.record.member == peer.fingerprint) {
            // The member may know others now whose records it did not take before.
            told.clear();
            news = shared.book.news(&mut told);
        }
        if !news.is_empty()
            && let Err(error) = send(connection, &encode(&news)).await
        {
            tracing::debug!(%error, "failed to send peer addresses");
            return std::future::pending().await;
        }
        tokio::time::sleep(PACE).await;
        // The sender lives as long as `shared`.
        if let Ok(Err(_)) = tokio::time::timeout(LOOK_AGAIN, changes.changed()).await {
            return std::future::pending().await;
        }
    }
}

/// Sends records. Waits for ever if the peer allows no further stream.
async fn send(connection: &Connection, records: &[u8]) -> Result<(), WriteError> {
    let mut stream = connection.open_uni().await?;
    stream.write_all(&[BOOK]).await?;
    stream.write_all(records).await?;
    if stream.finish().is_err() {
        tracing::debug!("the stream was closed already");
    }
    Ok(())
}

/// Takes in a member's records, after the first byte. Returns a violation if they are malformed.
pub(in crate::transport) async fn hear(
    shared: &Arc<Shared>,
    peer: &Peer,
    mut stream: RecvStream,
) -> Option<Violation> {
    let broke = |detail: &str| {
        Some(Violation::Broke { rule: "addresses", detail: format!("addresses: {detail}") })
    };
    // Votes and data go first, so a full link may delay this stream for as long as it is full. A
    // slow one takes nothing from others: it has its place and at most `MAX_BYTES`.
    let bytes = match stream.read_to_end(MAX_BYTES).await {
        Ok(bytes) => bytes,
        Err(quinn::ReadToEndError::TooLong) => return broke("too many bytes"),
        Err(quinn::ReadToEndError::Read(_)) => return Some(Violation::Ended),
    };
    let records: Vec<SignedAddressRecord> = match decode(&bytes) {
        Ok(records) => records,
        Err(error) => return broke(&error.to_string()),
    };
    if records.len() > MAX_RECORDS {
        return broke("too many address records");
    }
    if !shared.book.is_open() {
        // A node that has just started opens its address book only a moment later.
        tokio::time::sleep(PACE).await;
    }
    for signed in records {
        let heard = shared.book.hear(signed, |member| shared.peers.key_of(member), &MlDsa87);
        if heard == Err(Forged) && peer.strike() {
            let detail = "signatures that do not verify".to_owned();
            return Some(Violation::Broke { rule: "bad_signatures", detail });
        }
        tokio::task::yield_now().await;
    }
    // The stream's place is given back only now.
    tokio::time::sleep(PACE).await;
    None
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        config::{Discovery, NatSection},
        metrics::Metrics,
        transport::{
            Seeker, Transport,
            discovery::address_book::AddressBook,
            testing::{ANY, key, members, start},
        },
    };
    use cretoai_control::peer_address::PeerAddress;
    use cretoai_types::{Hash, MAX_ADDRESSES};
    use std::net::{Ipv6Addr, SocketAddr};

    const CHAIN: Hash = Hash([7; 32]);

    /// The record of a node that is nowhere.
    fn record(n: u8) -> SignedAddressRecord {
        let book = AddressBook::new(Arc::new(Metrics::new().unwrap()));
        book.open(CHAIN);
        book.announce(&key(n), &["127.0.0.1:1".parse().unwrap()], &[]);
        book.news(&mut BTreeMap::new()).first().unwrap().as_ref().clone()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_member_that_enters_an_epoch_later_hears_where_those_are_who_joined() {
        let member = |n: u8, count: u8| {
            let (node, key) = (start(n, count, ANY), Arc::new(key(n)));
            let (discovery, nat) = (&Discovery::Members, &NatSection::default());
            node.find(&Seeker { discovery, chain_id: CHAIN, key, nat }).unwrap();
            node
        };
        let (early, late) = (member(0, 3), member(1, 2));
        let key_of = |member: &Hash| early.shared.peers.key_of(member);
        assert_eq!(early.shared.book.hear(record(2), key_of, &MlDsa87), Ok(true));
        let place = |node: &Transport| -> PeerAddress {
            let port = node.local_addr().unwrap().port();
            format!("/ip4/127.0.0.1/udp/{port}/quic").parse().unwrap()
        };
        early.dial([place(&late)]);
        late.dial([place(&early)]);
        let until_known = async |n: u8| {
            let member = key(n).public_key().fingerprint();
            let knows = |signed: &Arc<SignedAddressRecord>| signed.record.member == member;
            while !late.shared.book.news(&mut BTreeMap::new()).iter().any(knows) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        // The other member tells both records at once, and this one cannot judge the second yet.
        until_known(0).await;
        tokio::time::sleep(PACE).await;
        late.set_members(&members(3));
        let told = tokio::time::timeout(Duration::from_secs(30), until_known(2)).await;
        assert!(told.is_ok());
    }

    #[test]
    fn others_take_the_records_of_a_node_that_replaces_one_of_31_members() {
        let book = AddressBook::new(Arc::new(Metrics::new().unwrap()));
        book.open(CHAIN);
        let address = SocketAddr::from((Ipv6Addr::LOCALHOST, 9001));
        for n in 0..=MAX_MEMBERS {
            book.announce(&key(n as u8), &[address; MAX_ADDRESSES], &[]);
        }
        let news = book.news(&mut BTreeMap::new());
        assert_eq!(news.len(), MAX_RECORDS);
        assert!(encode(&news).len() <= MAX_BYTES);
    }
}
