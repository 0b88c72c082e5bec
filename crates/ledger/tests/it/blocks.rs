//! Records in blocks of version 2, whose scans read the events as they are stored.

use crate::{
    columns::history_of,
    history::{History, Kind},
    model::{Event, random_query},
    scans::{pages, scan_of},
};
use cretoai_archive::{BlockEncoder, BlockVersion, Decoded, Frame, counters};
use cretoai_erasure::{Masks, Order, Reason, RecordedOrder, Target, Verb};
use cretoai_ledger::{Head, Payloads, RecordData, Selection, VertexRef};
use cretoai_search::{Field, Goal, Grouping, Listing};
use cretoai_test_support::{own_process::in_own_process, seeds};
use cretoai_types::{
    CompactVertex, Domain, Epoch, Hash, Height, NodeId, Outcome, Payload, Proposal, Record,
    Sequence, VertexHeader, View,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use std::{convert::Infallible, ops::ControlFlow};

/// A block with one record of one vertex.
pub struct StoredRecord(Decoded);

impl StoredRecord {
    pub fn new(sequence: u64, time_ms: u64, payloads: Vec<Payload>) -> Self {
        let domain = Domain { chain_id: Hash::ZERO, epoch: Epoch(0) };
        let (sequence, prev, origin_view) = (Sequence(sequence), Hash::ZERO, View(0));
        let proposal = Proposal { sequence, prev, time_ms, origin_view, cut: Vec::new() };
        let record = Record { proposal, vertices: vec![Hash::ZERO], outcomes: Hash::ZERO };
        let header = VertexHeader {
            epoch: domain.epoch,
            author: NodeId(0),
            height: Height(sequence.0),
            parent: Hash::ZERO,
            links: Vec::new(),
            timestamp_ms: time_ms,
            payload_root: Hash::ZERO,
            payload_bytes: 0,
            items_root: Hash::ZERO,
        };
        let outcomes = vec![Outcome::Executed; payloads.len()];
        let vertex = CompactVertex { header, signature: None, payloads, items: Vec::new() };
        let mut encoder = BlockEncoder::new(BlockVersion::V2);
        for frame in [Frame::Record(record), Frame::of_vertex(vertex, outcomes)] {
            assert!(encoder.push(domain, frame).unwrap().is_empty());
        }
        Self(encoder.flush().unwrap().unwrap().decode().unwrap())
    }
}

impl RecordData for StoredRecord {
    type Error = Infallible;

    fn head(&self) -> Head<'_> {
        let (record, chain_hash) = &self.0.records[0];
        Head { domain: self.0.info.domain, record, chain_hash: *chain_hash }
    }

    fn payload_count(&self) -> Result<u32, Infallible> {
        Ok(self.0.info.payloads as u32)
    }

    fn scan(
        &self,
        selection: Selection<'_>,
        visit: impl FnMut(VertexRef<'_, Infallible>) -> Result<ControlFlow<()>, Infallible>,
    ) -> Result<(), Infallible> {
        let vertices = self.0.vertices.iter();
        selection.scan(
            vertices.map(|it| (&it.header, Payloads::Stored(&it.payloads), &it.outcomes[..])),
            visit,
        )
    }
}

/// Envelopes that a block packs, although they are no usual entries or no entries at all.
fn make_odd(rng: &mut StdRng, payload: &mut Payload) {
    let edits = [
        (r#","sender":"""#, ""),
        (r#","sender":"""#, r#","sender":"","subject":"own""#),
        (r#","sender":"""#, r#","sender":"a\"b""#),
        (r#","sender":"""#, r#","sender":"","sender":"root""#),
        (r#","sender":"""#, r#","sender":"","attributes":"{\"disk\":\"FULL\"}""#),
        (r#""application/json""#, r#""text/plain""#),
        (r#""text/plain""#, r#""application/json""#),
    ];
    let (from, to) = edits.choose(rng).unwrap();
    if let Ok(text) = str::from_utf8(&payload.data) {
        payload.data = text.replacen(from, to, 1).into();
    }
}

fn hide_some(rng: &mut StdRng, history: &History) -> Masks {
    let target = |(at, event): &(cretoai_entry::Cursor, Event)| {
        Target::new(event.topic, [(at.sequence, at.index)])
    };
    let targets = history.events.sample(rng, 15).map(target).collect();
    let order = Order { time_ms: 0, verb: Verb::Hide, reason: Reason::Secret, targets };
    Masks::from_iter([RecordedOrder { sequence: history.last(), recorded_ms: 0, order }])
}

#[test]
fn raw_json_that_a_block_splits_like_an_envelope_stays_raw() {
    // Its digest and its size are those of `1,"attributes":5`.
    let imitation = concat!(
        r#"{"specversion":"1.0","type":"ai.creto.entry.v1","source":"urn:creto:intake","#,
        r#""id":"a-0","sender":"ceo","datacontenttype":"application/json","#,
        r#""sha256":"1e2f67122d7b968497c823f61958a42d450eb0682813d5c34d24b8337b4bafc2","#,
        r#""size":16,"data":1,"attributes":5}"#,
    );
    let mut records = history_of(2, |number| json!({ "order": number })).records;
    records[0][0].data = imitation.into();
    let history = History::of(records);

    let whole = history.index(2, &[Kind::Stored]);
    let stored = history.index(2, &[Kind::Stored]).in_blocks();
    let mut scan = scan_of(&history, "*", Goal::Entries);
    scan.search.listing = Listing::Brief;
    assert!(pages(&stored, scan.clone()) == pages(&whole, scan));
}

#[test]
fn scan_of_stored_events_equals_the_scan_of_whole_payloads_explored() {
    for seed in seeds(1, 4) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut history = History::random(rng, 150, 1);
        let is_small = |payload: &&mut Payload| payload.data.len() < 1_000;
        for payload in history.records.iter_mut().flatten().filter(is_small) {
            if rng.random_ratio(1, 5) {
                make_odd(rng, payload);
            }
        }
        history.masks = hide_some(rng, &history);
        let events: Vec<Event> = history.events.iter().map(|(_, event)| event.clone()).collect();
        let kinds = [Kind::Stored, Kind::InMemory, Kind::WithHole];
        let (whole, stored) = (history.index(4, &kinds), history.index(4, &kinds).in_blocks());
        // The words of an envelope occur in the event only if the payload is raw.
        let own = ["specversion", "sha256", "sha256:a*", "subject:t1*", "sender:root", "*"];
        let own =
            own.into_iter().chain(["subject:own", "attributes.disk:FULL", "attributes.disk:*"]);
        let random = Vec::from_iter((0..50).map(|_| random_query(rng, &events, 2).text));
        for text in random.iter().map(String::as_str).chain(own) {
            let by = ["actor", "size", "sha256", "subject"].choose(rng).unwrap();
            let counts =
                Goal::Counts(Grouping { by: vec![Field::named(by)], ..Grouping::default() });
            let goals = [Goal::Entries, Goal::Entries, counts, Goal::Keys(None), Goal::Fields];
            let mut scan = scan_of(&history, text, goals.choose(rng).unwrap().clone());
            scan.search.listing =
                [Listing::Plain, Listing::Long, Listing::Brief].choose(rng).unwrap().clone();
            (scan.search.descending, scan.budget) = (rng.random(), rng.random_range(10..300));
            assert!(pages(&stored, scan.clone()) == pages(&whole, scan), "seed {seed}: {text}");
        }
    }
}

#[test]
fn scan_hashes_only_the_events_whose_digests_it_lists() {
    in_own_process(|| {
        let mut history = History::random(&mut StdRng::seed_from_u64(1), 300, 0);
        // Decoding a small vertex hashes its payloads, to restore its root.
        let payloads = history.records.concat();
        history.records = vec![payloads];
        let index = history.index(1, &[Kind::Stored]).in_blocks();
        let run = |text: &str, goal, listing| {
            let mut scan = scan_of(&history, text, goal);
            scan.search.listing = listing;
            counters::take();
            let page = pages(&index, scan).remove(0);
            (page.entries.len() as u64 + page.counts.total, counters::take().digests)
        };
        let by_size =
            Goal::Counts(Grouping { by: vec![Field::named("size")], ..Grouping::default() });
        assert_eq!(run("size:>0", by_size, Listing::Plain), (300, 0));
        assert_eq!(run("*", Goal::Entries, Listing::Brief), (300, 0));
        let (listed, digests) = run(r#"contains:"nquestion""#, Goal::Entries, Listing::Plain);
        assert!((1..=listed).contains(&digests) && listed < 100, "{digests} for {listed}");
    });
}
