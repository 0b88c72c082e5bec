//! Where others reach this node from outside, as far as this node knows.

use cretoai_control::api::NatStatus;
use std::net::SocketAddr;

/// The outside of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::transport) struct Reach {
    /// The configured address.
    pub(in crate::transport) external: Option<SocketAddr>,
    /// Where STUN servers see this node, by IPv4 and by IPv6.
    pub(in crate::transport) seen: [Option<SocketAddr>; 2],
    /// How many times these addresses have changed.
    pub(in crate::transport) changes: u32,
    /// Whether the NAT shows another address to each destination.
    pub(in crate::transport) varies: bool,
    /// Where the relay sees this node.
    pub(in crate::transport) mapped: Option<SocketAddr>,
    /// Where a relay takes packets for this node. This was tried.
    pub(in crate::transport) relayed: Option<SocketAddr>,
    /// Why no STUN server says anything.
    pub(in crate::transport) stun_trouble: Option<String>,
    /// Why there is no relay.
    pub(in crate::transport) relay_trouble: Option<String>,
}

impl Reach {
    /// Takes in the answers of one round of questions to `asked` servers. A server that is silent
    /// says nothing about the address.
    pub(in crate::transport) fn heard(&mut self, answers: &[SocketAddr], asked: usize) {
        if answers.is_empty() {
            self.stun_trouble = Some(
                "no STUN server responds; check network.nat.stun_servers and that outbound UDP is \
                 allowed"
                    .to_owned(),
            );
            return;
        }
        self.stun_trouble = None;
        let (v4, v6): (Vec<SocketAddr>, Vec<SocketAddr>) =
            answers.iter().copied().partition(SocketAddr::is_ipv4);
        // A server that lies makes no NAT vary while most servers agree.
        let differ = [&v4, &v6].iter().any(|seen| {
            let is_seen_by_most = |one: &SocketAddr| {
                2 * seen.iter().filter(|other| *other == one).count() > seen.len()
            };
            !seen.is_empty() && !seen.iter().any(is_seen_by_most)
        });
        let varied = self.varies;
        if differ || answers.len() == asked {
            self.varies = differ;
        }
        // As long as a NAT shows many ports, only the IP address says something.
        let varies = varied && self.varies;
        for (seen, answers) in self.seen.iter_mut().zip([v4, v6]) {
            // Most servers are honest. Where as many say otherwise, the known address stays.
            let votes = |one: &SocketAddr| {
                (answers.iter().filter(|other| *other == one).count(), Some(*one) == *seen)
            };
            let Some(most) = answers.iter().rev().copied().max_by_key(votes) else { continue };
            let same = |known: SocketAddr| known == most || varies && known.ip() == most.ip();
            if !seen.is_some_and(same) {
                self.changes += u32::from(seen.is_some());
                *seen = Some(most);
            }
        }
    }

    /// The outside addresses to announce. Each IP address is among them, because a relay passes on
    /// packets of only those that are known.
    pub(in crate::transport) fn addresses(&self) -> Vec<SocketAddr> {
        let seen = self.seen.into_iter().flatten().filter(|seen| self.external != Some(*seen));
        let mut addresses: Vec<SocketAddr> = self.external.into_iter().chain(seen).collect();
        let is_new = |mapped: &SocketAddr| addresses.iter().all(|one| one.ip() != mapped.ip());
        if let Some(mapped) = self.mapped.filter(is_new) {
            addresses.push(mapped);
        }
        addresses
    }

    /// The status for people, if there is anything to say. `relayed_members` are those that this
    /// node reaches only over a relay.
    pub(in crate::transport) fn status(&self, relayed_members: Vec<String>) -> Option<NatStatus> {
        (*self != Self::default() || !relayed_members.is_empty()).then(|| NatStatus {
            outside: self.addresses().first().map(ToString::to_string),
            outside_changes: self.changes,
            outside_varies: self.varies,
            relayed: self.relayed.map(|address| address.to_string()),
            relayed_members,
            trouble: self.stun_trouble.iter().chain(&self.relay_trouble).cloned().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[test]
    fn a_new_outside_address_is_noticed_and_a_silent_server_changes_nothing() {
        let at = |port: u16| SocketAddr::from(([203, 0, 113, 7], port));
        let mut reach = Reach::default();
        assert_eq!(reach.status(vec![]), None);
        reach.heard(&[], 2);
        assert!(reach.status(vec![]).unwrap().trouble[0].contains("network.nat.stun_servers"));
        reach.heard(&[at(1), at(1)], 2);
        let known = reach.clone();
        assert_eq!((known.seen[0], known.changes, known.varies), (Some(at(1)), 0, false));
        reach.heard(&[], 2);
        assert_eq!((reach.seen[0], reach.changes), (Some(at(1)), 0));
        reach.heard(&[at(1)], 2);
        assert_eq!(reach, known);
        reach.heard(&[at(2), at(2)], 2);
        assert_eq!((reach.seen[0], reach.changes), (Some(at(2)), 1));
        assert_eq!(reach.status(vec![]).unwrap().outside.unwrap(), "203.0.113.7:2");
        // This NAT shows each server another port.
        reach.heard(&[at(3), at(4)], 2);
        assert!(reach.varies && reach.changes == 2);
        reach.heard(&[at(4)], 2);
        assert_eq!((reach.seen[0], reach.changes, reach.varies), (Some(at(3)), 2, true));
        reach.heard(&[SocketAddr::from(([203, 0, 113, 8], 3))], 2);
        assert_eq!(reach.changes, 3, "another IP address");
        let kept = SocketAddr::from(([203, 0, 113, 8], 5));
        reach.heard(&[kept, kept], 2);
        assert_eq!((reach.seen[0], reach.varies), (Some(kept), false), "one port again");
        // The relay adds an address only if it is another one.
        reach.mapped = Some(SocketAddr::from(([203, 0, 113, 8], 9)));
        assert_eq!(reach.addresses().len(), 1);
        reach.mapped = Some(SocketAddr::from(([203, 0, 113, 9], 9)));
        assert_eq!(reach.addresses().len(), 2);
    }

    #[test]
    fn a_server_that_lies_hides_the_outside_address_from_nobody() {
        let [lie, truth] = [9, 7].map(|n: u8| SocketAddr::from(([203, 0, 113, n], 9001)));
        let mut reach = Reach::default();
        reach.heard(&[lie], 3);
        reach.heard(&[lie, truth, truth], 3);
        assert_eq!(reach.seen[0], Some(truth));
        reach.heard(&[lie, truth], 3);
        assert_eq!((reach.seen[0], reach.changes), (Some(truth), 1));
        // Nor does it hide that the NAT has another port for the node now.
        let moved = SocketAddr::new(truth.ip(), 9002);
        for seen in [truth, moved] {
            reach.heard(&[lie, seen, seen], 3);
            assert_eq!((reach.seen[0], reach.varies), (Some(seen), false));
        }
    }

    #[test]
    fn an_address_of_each_family_is_no_sign_of_a_nat_that_varies() {
        let addresses: [SocketAddr; 2] =
            ["203.0.113.7:1", "[2001:db8::7]:1"].map(|address| address.parse().unwrap());
        let mut reach = Reach::default();
        reach.heard(&addresses, 2);
        reach.heard(&addresses[1..], 2);
        assert_eq!(reach.addresses(), addresses);
        assert_eq!((reach.changes, reach.varies), (0, false));
    }
}
