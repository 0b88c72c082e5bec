//! The chain as enough nodes report it. No I/O, no clock.
//!
//! The rule: a record is believed once `w` validators of one epoch reported it alike, and in order.
//! That is the newest known epoch, which is not before the record's own. One liar can neither add a
//! record, nor change one, nor hold one back that `w` others report.

use cretoai_client::api::RecordView;
use cretoai_types::{NodeId, Validators};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// The believed records that are kept, and their payloads. Older ones are asked for again.
const RECENT: usize = 1_024;
const RECENT_PAYLOADS: usize = 65_536;
/// The most records and bytes that a node may report ahead of the believed ones. Beyond that, the
/// node's stream waits.
const AHEAD: u64 = 64;
const AHEAD_BYTES: usize = 4 << 20;

/// One version of a record, with the nodes that reported it.
#[derive(Debug)]
struct Version {
    record: Arc<RecordView>,
    bytes: usize,
    by: BTreeSet<NodeId>,
}

/// The changes after a node reported a record.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Heard {
    /// Records that are believed from now on, in order.
    pub(crate) believed: Vec<Arc<RecordView>>,
    /// Nodes that reported a believed record differently.
    pub(crate) liars: BTreeSet<NodeId>,
}

/// The nodes' reports, and the records that are believed.
#[derive(Debug)]
pub(crate) struct Belief {
    epoch: u64,
    w: usize,
    members: BTreeSet<NodeId>,
    /// The first sequence that is not believed yet.
    next: u64,
    told: BTreeMap<u64, Vec<Version>>,
    recent: VecDeque<Arc<RecordView>>,
    recent_payloads: usize,
}

impl Belief {
    /// Believes no record before `next`.
    pub(crate) fn new(validators: &Validators, next: u64) -> Self {
        Self {
            epoch: validators.epoch.0,
            w: validators.quorum().w,
            members: validators.ids().collect(),
            next,
            told: BTreeMap::new(),
            recent: VecDeque::new(),
            recent_payloads: 0,
        }
    }

    /// The first sequence that is not believed yet.
    pub(crate) const fn next(&self) -> u64 {
        self.next
    }

    /// The newest record.
    pub(crate) fn newest(&self) -> Option<&Arc<RecordView>> {
        self.recent.back()
    }

    /// The first record that is kept.
    pub(crate) fn first(&self) -> u64 {
        self.next - self.recent.len() as u64
    }

    /// A believed record, while it is kept.
    pub(crate) fn recent(&self, sequence: u64) -> Option<&Arc<RecordView>> {
        let at = sequence.checked_sub(self.first())?;
        self.recent.get(usize::try_from(at).ok()?)
    }

    /// Whether a node may report this record now. The next record always has room.
    pub(crate) fn has_room(&self, node: NodeId, sequence: u64, bytes: usize) -> bool {
        if sequence <= self.next {
            return true;
        }
        let versions = self.told.values().flatten();
        let held: usize =
            versions.filter(|told| told.by.contains(&node)).map(|told| told.bytes).sum();
        sequence < self.next + AHEAD && held + bytes <= AHEAD_BYTES
    }

    /// Notes a record of this many bytes that a validator reported.
    pub(crate) fn tell(
        &mut self,
        node: NodeId,
        record: impl Into<Arc<RecordView>>,
        bytes: usize,
    ) -> Heard {
        let record = record.into();
        let mut heard = Heard::default();
        if !self.members.contains(&node) {
            return heard;
        }
        let sequence = record.sequence;
        if sequence < self.next {
            if self.recent(sequence).is_some_and(|believed| *believed != record) {
                heard.liars.insert(node);
            }
            return heard;
        }
        let versions = self.told.entry(sequence).or_default();
        // One word a node and record.
        if versions.iter().any(|told| told.by.contains(&node)) {
            return heard;
        }
        match versions.iter_mut().find(|told| told.record == record) {
            Some(version) => {
                version.by.insert(node);
            }
            None => {
                versions.push(Version { record, bytes, by: BTreeSet::from([node]) });
            }
        }
        self.conclude(&mut heard);
        heard
    }

    /// Believes the records that enough validators have reported.
    fn conclude(&mut self, heard: &mut Heard) {
        while let Some(versions) = self.told.get(&self.next) {
            let enough = |told: &&Version| told.by.len() >= self.w;
            let Some(version) = versions.iter().find(enough) else { return };
            let record = Arc::clone(&version.record);
            // The record is of a later epoch, whose validators have to report it. Those of the newest
            // epoch also report what came before it.
            if record.epoch > self.epoch {
                return;
            }
            let others = versions.iter().filter(|told| !Arc::ptr_eq(&told.record, &record));
            heard.liars.extend(others.flat_map(|told| told.by.iter().copied()));
            self.told.remove(&self.next);
            self.next += 1;
            self.recent_payloads += record.payloads.len();
            self.recent.push_back(Arc::clone(&record));
            while self.recent.len() > RECENT
                || (self.recent_payloads > RECENT_PAYLOADS && self.recent.len() > 1)
            {
                let oldest = self.recent.pop_front();
                self.recent_payloads -= oldest.map_or(0, |oldest| oldest.payloads.len());
            }
            heard.believed.push(record);
        }
    }

    /// Whether `w` nodes report the next record in a later epoch than the one whose validators are
    /// known.
    pub(crate) fn epoch_ended(&self) -> bool {
        let mut versions = self.told.get(&self.next).into_iter().flatten();
        versions.any(|told| told.by.len() >= self.w && told.record.epoch > self.epoch)
    }

    /// From now on these validators count.
    pub(crate) fn open(&mut self, validators: &Validators) -> Heard {
        let mut heard = Heard::default();
        self.epoch = validators.epoch.0;
        self.w = validators.quorum().w;
        self.members = validators.ids().collect();
        for versions in self.told.values_mut() {
            versions.iter_mut().for_each(|told| told.by.retain(|node| self.members.contains(node)));
            versions.retain(|told| !told.by.is_empty());
        }
        self.conclude(&mut heard);
        heard
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_client::api::{OrderedPayload, OutcomeWord};
    use cretoai_types::{AdminPolicy, Epoch, Genesis, Member, PublicKey};

    fn validators(epoch: u64, ids: std::ops::Range<u32>) -> Validators {
        let key = PublicKey::from_slice(&[0; PublicKey::SIZE]).unwrap();
        let member = |id| Member {
            id: NodeId(id),
            name: format!("prod-{id}"),
            key: key.clone(),
            since: Epoch(0),
        };
        let chain = Genesis::new("chain", AdminPolicy::one(key.clone()), Vec::new(), 1);
        Validators {
            epoch: Epoch(epoch),
            members: ids.clone().map(member).collect(),
            next_id: NodeId(ids.end),
            ..chain.validators()
        }
    }

    /// A record whose content is `word`.
    fn record(epoch: u64, sequence: u64, word: &str) -> RecordView {
        let payload = OrderedPayload {
            index: 0,
            id: word.to_owned(),
            topic: None,
            outcome: OutcomeWord::Executed,
            executed_at: None,
        };
        let chain_hash = format!("{word}-{sequence}");
        let lanes = vec![sequence];
        RecordView { sequence, epoch, chain_hash, time_ms: 1, lanes, payloads: vec![payload] }
    }

    fn sequences(heard: &Heard) -> Vec<u64> {
        heard.believed.iter().map(|record| record.sequence).collect()
    }

    #[test]
    fn a_record_is_believed_when_two_of_four_tell_it_alike_and_in_order() {
        let mut belief = Belief::new(&validators(0, 0..4), 1);
        let mut tell = |node, sequence, word: &str| {
            sequences(&belief.tell(NodeId(node), record(0, sequence, word), 100))
        };
        assert_eq!(tell(0, 1, "a"), [0_u64; 0]);
        assert_eq!(tell(0, 1, "a"), [0_u64; 0], "a node has one voice");
        assert_eq!(tell(1, 2, "a"), [0_u64; 0]);
        assert_eq!(tell(2, 2, "a"), [0_u64; 0], "nothing is believed before what comes before it");
        assert_eq!(tell(9, 1, "a"), [0_u64; 0], "a stranger has none");
        assert_eq!(tell(3, 1, "a"), [1, 2]);
        assert_eq!((belief.next(), belief.first()), (3, 1));
        assert_eq!(belief.recent(2).unwrap().chain_hash, "a-2");
        assert_eq!((belief.recent(0), belief.recent(3)), (None, None));
    }

    #[test]
    fn a_liar_is_neither_believed_nor_unnoticed() {
        let mut belief = Belief::new(&validators(0, 0..4), 1);
        let mut tell =
            |node, sequence, word: &str| belief.tell(NodeId(node), record(0, sequence, word), 100);
        assert_eq!(tell(3, 1, "lie"), Heard::default());
        assert_eq!(tell(0, 1, "truth"), Heard::default());
        let heard = tell(1, 1, "truth");
        assert_eq!((sequences(&heard), heard.liars), (vec![1], BTreeSet::from([NodeId(3)])));
        // The node lies about a record that is believed already.
        tell(0, 2, "truth");
        tell(1, 2, "truth");
        assert_eq!(tell(3, 2, "lie").liars, BTreeSet::from([NodeId(3)]));
        assert_eq!(tell(2, 2, "truth"), Heard::default());
    }

    #[test]
    fn what_one_node_can_make_us_hold_is_bounded() {
        let mut belief = Belief::new(&validators(0, 0..4), 1);
        for sequence in 2..=AHEAD {
            assert!(belief.has_room(NodeId(0), sequence, 100));
            belief.tell(NodeId(0), record(0, sequence, "a"), 100);
        }
        assert!(!belief.has_room(NodeId(0), AHEAD + 1, 100), "too many records");
        assert!(belief.has_room(NodeId(0), 1, usize::MAX), "the next one is always heard");
        assert!(belief.has_room(NodeId(1), 2, AHEAD_BYTES));
        belief.tell(NodeId(1), record(0, 2, "b"), AHEAD_BYTES);
        assert!(!belief.has_room(NodeId(1), 3, 1), "too many bytes");
    }

    #[test]
    fn only_so_many_records_are_kept() {
        let mut belief = Belief::new(&validators(0, 0..1), 1);
        for sequence in 1..=RECENT as u64 + 10 {
            belief.tell(NodeId(0), record(0, sequence, "a"), 100);
        }
        assert_eq!((belief.first(), belief.next()), (11, RECENT as u64 + 11));
        assert_eq!(belief.recent(11).unwrap().sequence, 11);
        let mut large = record(0, belief.next(), "b");
        large.payloads = vec![large.payloads[0].clone(); RECENT_PAYLOADS + 1];
        belief.tell(NodeId(0), large, 100);
        assert_eq!(belief.first() + 1, belief.next(), "the newest one is kept whatever its size");
    }

    #[test]
    fn the_records_of_an_epoch_are_told_by_its_own_validators() {
        let mut belief = Belief::new(&validators(0, 0..4), 1);
        belief.tell(NodeId(0), record(0, 1, "a"), 100);
        assert!(!belief.epoch_ended());
        belief.tell(NodeId(1), record(0, 1, "a"), 100);
        // Validators 0 and 1 are gone, and with seven validators three have to report a record.
        belief.tell(NodeId(0), record(1, 2, "lie"), 100);
        assert_eq!(sequences(&belief.tell(NodeId(1), record(1, 2, "lie"), 100)), [0_u64; 0]);
        assert!(belief.epoch_ended());
        assert_eq!(sequences(&belief.open(&validators(1, 2..9))), [0_u64; 0]);
        for (node, believed) in [(2, vec![]), (3, vec![]), (4, vec![2])] {
            assert_eq!(sequences(&belief.tell(NodeId(node), record(1, 2, "b"), 100)), believed);
        }
        assert!(!belief.epoch_ended());
    }

    #[test]
    fn a_gateway_goes_on_although_several_epochs_passed_before_it_asked_for_them() {
        let mut belief = Belief::new(&validators(0, 0..4), 1);
        for (sequence, epoch) in [(1, 0), (2, 1), (3, 2), (4, 3)] {
            for node in [0, 1] {
                belief.tell(NodeId(node), record(epoch, sequence, "a"), 100);
            }
        }
        assert!(belief.epoch_ended());
        assert_eq!(sequences(&belief.open(&validators(2, 0..4))), [2, 3]);
        assert!(belief.epoch_ended(), "the fourth record is of a later epoch");
    }
}
