//! A chain of one validator, and what was written to it.

use cretoai_consensus::{
    Message,
    engine::{Turn, Write},
};
use cretoai_entry::{EntryView, ExecutedPayload, Metadata};
use cretoai_erasure::Masks;
use cretoai_search::Reassembly;
use cretoai_store::{Receipted, Sealing, Storage};
use cretoai_store_harness::{
    Cluster, SEEDS, WALL, genesis, options, put_genesis, raise_to, seal_all, settle, topic,
};
use cretoai_types::{Genesis, Hash, Outcome, Payload, Proof, Sequence};
use cretoai_verify::extract::{Cursor, Scope};
use rand::{
    RngExt, SeedableRng,
    rngs::Xoshiro256PlusPlus,
    seq::{IndexedRandom, IteratorRandom},
};
use std::{fs, path::Path, time::Duration};

pub(super) const SEALING: Sealing =
    Sealing { records: 1, age_ms: 0, segment_bytes: 1 << 20, reserve: 0 };
const CHECKPOINT_INTERVAL: u32 = 16;
/// The payloads that are read after each step, beside the oldest that is kept and the newest.
const SAMPLES: usize = 12;

/// A payload at the position where it was ordered.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) payload: Payload,
    pub(super) id: Hash,
    pub(super) sequence: Sequence,
    index: u32,
    pub(super) outcome: Outcome,
}

/// An event in parts.
#[derive(Clone)]
struct Large {
    event: Vec<u8>,
    first_part: Sequence,
    entry: Written,
}

pub(super) struct Life {
    pub(super) cluster: Cluster,
    pub(super) rng: Xoshiro256PlusPlus,
    /// In the order of the chain.
    pub(super) written: Vec<Written>,
    large: Vec<Large>,
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if file.file_type().unwrap().is_dir() {
            copy_directory(&file.path(), &to.join(file.file_name()));
        } else {
            fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    }
}

impl Life {
    pub(super) fn new(seed: u64, protocol: u32) -> Self {
        let mut genesis = Genesis { protocol, ..genesis(&SEEDS[..1], WALL) };
        genesis.parameters.checkpoint_interval = CHECKPOINT_INTERVAL.into();
        let cluster =
            Cluster::on(genesis.clone(), SEEDS[..1].to_vec(), |it| put_genesis(it, &genesis));
        Self {
            cluster,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            written: Vec::new(),
            large: Vec::new(),
        }
    }

    /// Another life that continues from here, as after a restart.
    pub(super) fn fork(&mut self) -> Self {
        let directory = tempfile::tempdir().unwrap();
        self.cluster.restart_after(0, |path| copy_directory(path, &directory.path().join("0")));
        let (genesis, seeds) = (self.cluster.genesis.clone(), SEEDS[..1].to_vec());
        let mut cluster = Cluster::in_directory(directory, options(), genesis, seeds, |_| ());
        cluster.at = self.cluster.at;
        let (written, large) = (self.written.clone(), self.large.clone());
        Self { cluster, rng: self.rng.clone(), written, large }
    }

    pub(super) fn storage(&self) -> &Storage {
        &self.cluster.validators[0].storage
    }

    fn payload(&mut self, data: Vec<u8>) -> Payload {
        let valid_until_ms = self.cluster.now().wall_ms + 30_000;
        Payload { key: self.rng.random(), valid_until_ms, topic: Some(topic()), data }
    }

    /// Orders payloads, and notes their positions while the store has them as rows.
    fn append(&mut self, payloads: Vec<Payload>) {
        let ids = Payload::ids(&payloads, self.cluster.genesis.chain_id());
        payloads.iter().for_each(|payload| self.cluster.submit(0, payload));
        let last = ids[ids.len() - 1];
        let is_ordered = |it: &Cluster| it.validators[0].storage.location(&last).unwrap().is_some();
        self.cluster.run_until("a decision", is_ordered);
        for (payload, id) in payloads.into_iter().zip(ids) {
            let at = self.storage().location(&id).unwrap().unwrap();
            let (sequence, index, outcome) = (at.sequence, at.index, at.outcome);
            self.written.push(Written { payload, id, sequence, index, outcome });
        }
    }

    fn event(&mut self, position: u32) -> Payload {
        let (user, trace): (u8, u128) = self.rng.random();
        let event = format!(r#"{{"user":"u{user}","trace":"{trace:032x}","said":"a \"b\""}}"#);
        let metadata = Metadata {
            id: format!("00ff-{position}"),
            content_type: if user % 4 == 0 { "text/plain" } else { "application/json" }.into(),
            subject: (user % 3 == 0).then(|| format!("u{user}")),
            ..Metadata::default()
        };
        self.payload(metadata.inline(event.as_bytes()).unwrap())
    }

    pub(super) fn write(&mut self, records: u32, most_events: u32) {
        for _ in 0..records {
            let count = self.rng.random_range(1..=most_events);
            let events = (0..count).map(|position| self.event(position)).collect();
            self.append(events);
        }
    }

    pub(super) fn write_lines(&mut self, records: u32) {
        for _ in 0..records {
            let line = |position| {
                let (id, content_type) = (format!("00ff-{position}"), "text/plain".into());
                let line = format!("session {} opened", self.rng.random_range(0..10_000));
                let metadata = Metadata { id, content_type, ..Metadata::default() };
                self.payload(metadata.inline(line.as_bytes()).unwrap())
            };
            let lines = (0..1_000).map(line).collect();
            self.append(lines);
        }
    }

    pub(super) fn write_large(&mut self, distance: u32) {
        let event = format!("{} ", self.rng.random::<u32>()).repeat(15_000).into_bytes();
        let (metadata, start) = (Metadata::default(), self.written.len());
        let parts = metadata.parts(&event).map(|part| self.payload(part)).collect();
        self.append(parts);
        let ids: Vec<Hash> = self.written[start..].iter().map(|part| part.id).collect();
        self.write(distance, 1);
        let entry = self.payload(metadata.in_parts(&event, &ids));
        self.append(vec![entry]);
        let (first_part, entry) = (self.written[start].sequence, self.newest().clone());
        self.large.push(Large { event, first_part, entry });
    }

    pub(super) fn write_odd(&mut self) {
        let [mut forged, mut late] = [0, 1].map(|position| self.event(position));
        let digest = forged.data.windows(10).position(|it| it == br#""sha256":""#).unwrap() + 10;
        forged.data[digest..digest + 8].fill(b'0');
        self.append(vec![forged]);
        late.valid_until_ms -= 31_000;
        self.append(vec![late]);
        assert_eq!(self.newest().outcome, Outcome::Expired);
    }

    pub(super) fn fetch(&mut self, records: u32) {
        for _ in 0..records {
            self.write(1, 1);
            let proof = self.storage().proofs().proof(self.newest().sequence).unwrap().unwrap();
            let writes = vec![Write::RangeProof(proof)];
            self.storage().log().write(&Turn { writes, ..Turn::default() }).unwrap();
        }
    }

    fn newest(&self) -> &Written {
        self.written.last().unwrap()
    }

    /// A snapshot is taken every 30 s, at a checkpoint interval, and is served a minute later.
    pub(super) fn wait(&mut self) {
        self.cluster.at += Duration::from_secs(35);
        self.write(CHECKPOINT_INTERVAL + 2, 1);
        self.cluster.at += Duration::from_secs(70);
        self.write(2, 1);
    }

    pub(super) fn seal(&mut self) {
        settle(&mut self.cluster);
        seal_all(self.storage(), &SEALING);
    }

    pub(super) fn compact(&mut self) {
        settle(&mut self.cluster);
        let storage = self.storage();
        let sealed = storage.sealer().compact(&SEALING, |_, _| {}).unwrap().unwrap();
        // The checkpoint before the oldest interval may be pruned.
        let first = storage.chain().first().unwrap().0 + u64::from(CHECKPOINT_INTERVAL);
        for sequence in (first..=sealed.0).map(Sequence) {
            let proof = storage.proofs().proof(sequence).unwrap();
            assert!(!matches!(proof, Some(Proof::Commit(_))), "certificate {sequence} stayed");
        }
    }

    pub(super) fn raise(&mut self) {
        let (storage, genesis) = (self.storage(), &self.cluster.genesis);
        let epoch = self.cluster.validators[0].engine.epoch();
        if storage.chain().validators(genesis, epoch).unwrap().unwrap().protocol < 3 {
            raise_to(&mut self.cluster, 3);
            self.write(2, 1);
        }
    }

    /// Compares some payloads, and all large events, with what was written.
    pub(super) fn check(&mut self) {
        let first = self.storage().chain().first().unwrap();
        let mut samples: Vec<_> = self.written.sample(&mut self.rng, SAMPLES).collect();
        samples.extend(self.written.iter().find(|it| it.sequence >= first));
        samples.extend(self.written.iter().filter(|it| it.outcome != Outcome::Executed));
        samples.extend(self.written.last());
        samples.into_iter().for_each(|written| self.check_payload(written, first));
        let kept = self.written.iter().filter(|it| it.sequence >= first);
        if let Some(sequence) = kept.map(|it| it.sequence).choose(&mut self.rng) {
            self.check_record(sequence);
        }
        let storage = self.storage();
        for large in self.large.iter().filter(|large| large.entry.sequence >= first) {
            let lookup = |id| storage.location(&id)?.map(|at| storage.payload(&at)).transpose();
            let event = cretoai_search::assemble(&self.entry_at(&large.entry).unwrap(), lookup);
            let expected = (large.first_part >= first).then_some(&large.event);
            assert!(event.unwrap().as_ref() == expected, "the event of {}", large.entry.sequence);
            let event = self.reassembled(large.first_part.max(first), &large.entry);
            assert!(event.as_ref() == expected, "the client's event of {}", large.entry.sequence);
        }
        assert_eq!(storage.database().damage(), None);
    }

    /// The event of an entry, for a client that passes over the payloads from `from` on. The entry
    /// must be listed even if it has lost a part.
    fn reassembled(&self, from: Sequence, entry: &Written) -> Option<Vec<u8>> {
        let (mut reassembly, mut listed) = (Reassembly::default(), None);
        for sequence in (from.0..=entry.sequence.0).map(Sequence) {
            let each = &mut |payload: ExecutedPayload<'_>| listed = reassembly.parse(payload);
            self.storage().executed(self.cluster.genesis.chain_id(), sequence, None, each).unwrap();
        }
        let (view, event) = listed.unwrap();
        assert_eq!((view.sequence, view.index), (entry.sequence.0, entry.index));
        event
    }

    /// Reads a whole record, as a scan, a peer and an extract do.
    fn check_record(&self, sequence: Sequence) {
        let (storage, chain_id) = (self.storage(), self.cluster.genesis.chain_id());
        let own = self.written.iter().filter(|it| it.sequence == sequence);
        let expected = Vec::from_iter(own.filter(|it| it.outcome == Outcome::Executed));
        let mut scanned = Vec::new();
        storage
            .executed(chain_id, sequence, None, &mut |it| scanned.push(it.payload.clone()))
            .unwrap();
        assert!(scanned.iter().eq(expected.iter().map(|it| &it.payload)), "record {sequence}");

        let epoch = storage.record_at(sequence).unwrap().unwrap().epoch;
        let range = storage.peer_server().records(epoch, sequence).unwrap();
        assert!(matches!(range, Some(Message::Records { .. })), "the range from {sequence}");

        let scope = Scope { topic: topic(), since_ms: 0, until_ms: None };
        let at = Cursor { sequence, frames: 0, last: sequence };
        let page = storage.extract_page(chain_id, &Masks::default(), &scope, at).unwrap().unwrap();
        if let Some(Written { payload, .. }) = expected.first() {
            let mut windows = page.bytes.windows(payload.data.len());
            assert!(windows.any(|bytes| bytes == payload.data), "the extract of {sequence}");
        }
    }

    fn entry_at(&self, written: &Written) -> Option<EntryView> {
        let (chain_id, mut found) = (self.cluster.genesis.chain_id(), None);
        let each = &mut |entry| found = Some(entry);
        self.storage().entries(chain_id, written.sequence, Some(&[written.index]), each).unwrap();
        found
    }

    fn check_payload(&self, written: &Written, first: Sequence) {
        let (storage, genesis) = (self.storage(), &self.cluster.genesis);
        let Written { payload, id, sequence, index, outcome } = written;
        let location = storage.location(id).unwrap();
        assert_eq!(
            storage.location_valid_until(id, Some(payload.valid_until_ms)).unwrap(),
            location
        );
        if *sequence < first {
            assert_eq!((location, self.entry_at(written)), (None, None), "record {sequence}");
            return;
        }
        // After pruning, an expired payload may be the retry of one that executed.
        if *outcome == Outcome::Expired && location.is_none() && first > Sequence(1) {
            return;
        }
        let location = location.unwrap();
        let position = (location.sequence, location.index, location.outcome);
        assert_eq!(position, (*sequence, *index, *outcome));
        assert!(storage.payload(&location).unwrap() == *payload, "record {sequence}");
        assert_eq!(storage.topics().first_of(&topic(), *sequence).unwrap(), Some(*sequence));
        let time_ms = storage.record_at(*sequence).unwrap().unwrap().record.proposal.time_ms;
        let at = cretoai_entry::Cursor { sequence: sequence.0, index: *index };
        let view = EntryView::new(id, at, time_ms, topic().as_str(), &payload.data);
        assert!(self.entry_at(written) == view.filter(|_| *outcome == Outcome::Executed));
        match storage.receipt(genesis, id).unwrap() {
            Receipted::Ready(receipt) => assert_eq!(receipt.leaf.payload, *id),
            receipted => assert_eq!(receipted, Receipted::NotYet(*sequence)),
        }
    }
}
