//! Asks STUN servers (RFC 8489) for the outside address of this node's socket. A server's answer is
//! a hint like every other address.

use super::external_address::Reach;
use crate::{
    config::StunServer,
    transport::{
        Shared,
        socket::{Answer, Socket},
    },
};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::sync::mpsc;
use turn_types::stun::{
    attribute::XorMappedAddress,
    message::{BINDING, Message, MessageClass, MessageWriteVec, TransactionId},
    prelude::MessageWrite,
};

const ANSWER: Duration = Duration::from_secs(1);
const ASK_SOON: Duration = Duration::from_secs(2);
/// Less than the half minute after which many NATs forget a socket that is silent.
const ASK_AGAIN: Duration = Duration::from_secs(20);

/// The socket that asks, and the queue of answers.
pub(in crate::transport) struct Stun {
    pub(in crate::transport) socket: Arc<Socket>,
    pub(in crate::transport) answers: mpsc::Receiver<Answer>,
}

impl Stun {
    /// Notes the address at which the servers see the socket, as long as the socket lives. Asking
    /// also keeps the way in open, which a NAT closes after a silence. `reachable` turns an address
    /// into one that the socket reaches. Never returns.
    pub(in crate::transport) async fn learn(
        mut self,
        servers: Vec<StunServer>,
        reachable: impl Fn(SocketAddr) -> Option<SocketAddr>,
        shared: Arc<Shared>,
    ) {
        let reach = &shared.reach;
        let mut places = vec![None; servers.len()];
        loop {
            for (server, place) in servers.iter().zip(&mut places) {
                // While DNS is down, the server is where it was.
                if let Ok(found) = server.address.resolve().await {
                    *place = found.into_iter().find_map(&reachable);
                }
            }
            let servers: Vec<SocketAddr> = places.iter().flatten().copied().collect();
            let answers = self.ask_all(&servers).await;
            let before = reach.borrow().clone();
            reach.send_if_modified(|reach| {
                reach.heard(&answers, servers.len());
                *reach != before
            });
            tell(&before, &reach.borrow());
            tokio::time::sleep(if answers.is_empty() { ASK_SOON } else { ASK_AGAIN }).await;
        }
    }

    /// The addresses that the servers answer in time, in the order of the servers.
    async fn ask_all(&mut self, servers: &[SocketAddr]) -> Vec<SocketAddr> {
        let mut questions = BTreeMap::new();
        for (at, server) in servers.iter().enumerate() {
            let question = Message::builder_request(BINDING, MessageWriteVec::new()).finish();
            if let Ok(message) = Message::from_bytes(&question)
                && self.socket.send(*server, &question).is_ok()
            {
                questions.insert(u128::from(message.transaction_id()), at);
            }
        }
        let mut seen = BTreeMap::new();
        let answers = async {
            while !questions.is_empty() {
                let Some(answer) = self.answers.recv().await else { return };
                if let Some((question, address)) = mapped_address(&answer)
                    && let Some(at) = questions.remove(&question.into())
                {
                    seen.insert(at, address);
                }
            }
        };
        // Missing answers are asked for again later.
        drop(tokio::time::timeout(ANSWER, answers).await);
        seen.into_values().collect()
    }
}

/// Logs what changed.
fn tell(before: &Reach, now: &Reach) {
    let is_new = |address: &&SocketAddr| !before.seen.contains(&Some(**address));
    for address in now.seen.iter().flatten().filter(is_new) {
        tracing::info!(%address, "STUN reported this external address");
    }
    if now.varies && !before.varies {
        tracing::warn!(
            "symmetric NAT detected; peers can reach this node only if it dials them, through a \
             relay (network.nat.turn_servers) or through a forwarded port \
             (network.nat.external_address)"
        );
    }
    if let Some(trouble) = now.stun_trouble.as_ref().filter(|_| before.stun_trouble.is_none()) {
        tracing::warn!("{trouble}");
    }
}

/// The question that an answer repeats, and the address that it names. Only a node that saw the
/// question can repeat it.
fn mapped_address(answer: &[u8]) -> Option<(TransactionId, SocketAddr)> {
    let message = Message::from_bytes(answer).ok()?;
    let question = message.transaction_id();
    let is_answer = message.has_class(MessageClass::Success) && message.has_method(BINDING);
    let address: XorMappedAddress = message.attribute().ok().filter(|_| is_answer)?;
    Some((question, address.addr(question)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    /// RFC 5769, 2.2 and 2.3: an answer, with an attribute SOFTWARE first.
    fn answer(attribute: &[u8]) -> Vec<u8> {
        let header = b"\x21\x12\xa4\x42\xb7\xe7\xa7\x01\xbc\x34\xd6\x86\xfa\x87\xdf\xae";
        let attributes = [b"\x80\x22\x00\x0btest vector ", attribute].concat();
        [b"\x01\x01\x00", &[attributes.len() as u8][..], header, &attributes].concat()
    }

    #[test]
    fn the_addresses_of_the_test_vectors_are_read() {
        let v4 = answer(b"\x00\x20\x00\x08\x00\x01\xa1\x47\xe1\x12\xa6\x43");
        let v6 = answer(
            b"\x00\x20\x00\x14\x00\x02\xa1\x47\x01\x13\xa9\xfa\
              \xa5\xd3\xf1\x79\xbc\x25\xf4\xb5\xbe\xd2\xb9\xd9",
        );
        let read = |answer: &[u8]| mapped_address(answer).map(|(_, address)| address.to_string());
        assert_eq!(read(&v4).unwrap(), "192.0.2.1:32853");
        assert_eq!(read(&v6).unwrap(), "[2001:db8:1234:5678:11:2233:4455:6677]:32853");
        assert!((0..v4.len()).all(|length| read(&v4[..length]).is_none()), "cut off");
        assert_eq!(read(&answer(&[])), None);
        let question = Message::builder_request(BINDING, MessageWriteVec::new()).finish();
        assert_eq!(read(&question), None);
    }
}
