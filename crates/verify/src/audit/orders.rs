//! The proofs of the orders that a bundle's erased rows cite. `docs/reference/audits.md` specifies
//! their file and the rules.
//!
//! Blanking a row needs no key, so a row counts as hidden by the admins only if an order that they
//! signed, and that the chain recorded, names its position. An order stays valid after its undo, so
//! a cited order that seems to be undone gets a warning.

use crate::{
    Error, Proof, Verified,
    extract::{ErasedRow, ErasedRows, ExtractRow, Extracted},
    verified::date,
};
use cretoai_control::keys::MlDsa87;
use cretoai_entry::Stored;
use cretoai_erasure::{
    Order, OrderContext, Position, Positions, Reason, RecordedOrder, SignedOrder, Span, TOPIC, Verb,
};
use cretoai_types::{
    Genesis, Hash, MAX_PAYLOAD_DATA, MAX_RECEIPT, Outcome, Payload, Sequence, encode,
};
use serde_json::{Value, json};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead, BufReader, Read, Write},
    sync::Arc,
};

const MAGIC: &[u8] = b"creto orders\x01";
const MAX_PROOF: usize = MAX_RECEIPT + 4096;
/// The most bytes of all orders together, without their proofs. A verifier keeps their positions.
const MAX_ORDER_BYTES: usize = 64 << 20;
const TOO_LARGE: &str = "its orders have more than 64 MiB";

/// An erasure order with the proof that it was recorded.
#[derive(Clone, Debug)]
pub struct OrderProof {
    proof: Proof,
    data: Vec<u8>,
}

impl OrderProof {
    /// `proof` is the long proof file of a payload of `creto.erasure` that holds `data`.
    #[must_use]
    pub const fn new(proof: Proof, data: Vec<u8>) -> Self {
        Self { proof, data }
    }

    /// Whether verifiers will accept it. A Byzantine validator can record any payload in the topic.
    #[must_use]
    pub fn is_valid(&self, genesis: &Genesis) -> bool {
        self.verify(genesis).is_ok()
    }

    fn verify(&self, genesis: &Genesis) -> Result<RecordedOrder, String> {
        let Proof { key, valid_until_ms, receipt, .. } = &self.proof;
        let verified = Verified::new(&self.proof.encode(), genesis).map_err(|it| it.to_string())?;
        let time_ms = verified.time_ms().ok_or("its proof has no time")?;
        let (topic, data) = (TOPIC.parse().ok(), self.data.clone());
        let payload = Payload { key: *key, valid_until_ms: *valid_until_ms, topic, data };
        if (payload.id(receipt.chain_id), Outcome::Executed)
            != (receipt.leaf.payload, receipt.leaf.outcome)
        {
            return Err("its proof is of another payload".into());
        }
        let (chain_id, validators) = (receipt.chain_id, &receipt.validators(genesis));
        let context = OrderContext { chain_id, validators, sequence: receipt.sequence.0, time_ms };
        context.verify(&self.data, &MlDsa87).map_err(|why| why.to_string())
    }

    /// Writes the file of some orders.
    pub(super) fn write_all(orders: &[Self], out: &mut impl Write) -> io::Result<()> {
        if orders.iter().map(|order| order.data.len()).sum::<usize>() > MAX_ORDER_BYTES {
            return Err(io::Error::other(format!("{TOO_LARGE}; choose a shorter period")));
        }
        out.write_all(MAGIC)?;
        for Self { proof, data } in orders {
            // Borsh prefixes a vector of bytes with its length, which makes it a frame.
            out.write_all(&encode(&proof.encode()))?;
            out.write_all(&encode(data))?;
        }
        Ok(())
    }
}

/// A `hide` order whose proof has verified.
#[derive(Clone, Debug)]
struct Proved {
    chain_id: Hash,
    time_ms: u64,
    reason: Reason,
    positions: Positions,
    /// Whether it is of a chain whose genesis the auditor trusts, or has the admins of one.
    is_of_known_admins: bool,
    /// The time that the admins signed. Of two orders, the later one prevails.
    signed_ms: u64,
    /// The record of a later `show` order for some of its positions.
    undone_in: Option<Sequence>,
}

/// The record of a proved order, and its number among the orders of that record.
type OrderId = (Sequence, usize);

/// The verified orders of a bundle.
#[derive(Clone, Debug, Default)]
pub struct ProvedOrders {
    by_sequence: BTreeMap<Sequence, Vec<Proved>>,
    /// For each restored chain, its ancestor and the last record that it has kept.
    origins: BTreeMap<Hash, (Hash, Sequence)>,
}

fn damaged() -> Error {
    Error::Extract("it is damaged, or is not a file of orders".into())
}

fn read_frame(reader: &mut impl Read, limit: usize) -> Result<Vec<u8>, Error> {
    let (mut length, mut bytes) = ([0; 4], Vec::new());
    reader.read_exact(&mut length).map_err(|_| damaged())?;
    let length = Some(u32::from_le_bytes(length) as usize).filter(|it| *it <= limit);
    let length = length.ok_or_else(damaged)?;
    let size = reader.take(length as u64).read_to_end(&mut bytes).map_err(|_| damaged())?;
    if size == length { Ok(bytes) } else { Err(damaged()) }
}

impl ProvedOrders {
    /// Verifies a bundle's file of orders. `trusted` are the auditor's geneses, and `others` are
    /// those of the bundle.
    ///
    /// # Errors
    /// The file is damaged, or one of its orders is invalid.
    pub fn read(reader: impl Read, trusted: &[Genesis], others: &[Genesis]) -> Result<Self, Error> {
        let geneses = others.iter().chain(trusted).map(|genesis| (genesis.chain_id(), genesis));
        let geneses = BTreeMap::from_iter(geneses);
        let origins = geneses.iter().filter_map(|(id, genesis)| {
            genesis.origin.as_ref().map(|origin| (*id, (origin.chain_id, origin.sequence())))
        });
        let mut all = Self { origins: origins.collect(), ..Self::default() };
        let (mut reader, mut magic, mut bytes) = (BufReader::new(reader), [0; MAGIC.len()], 0);
        if reader.read_exact(&mut magic).is_err() || magic[..] != *MAGIC {
            return Err(damaged());
        }
        let mut shows = Vec::new();
        while !reader.fill_buf().map_err(|_| damaged())?.is_empty() {
            let proof =
                Proof::decode(&read_frame(&mut reader, MAX_PROOF)?).map_err(|_| damaged())?;
            let order = OrderProof::new(proof, read_frame(&mut reader, MAX_PAYLOAD_DATA)?);
            bytes += order.data.len();
            if bytes > MAX_ORDER_BYTES {
                return Err(Error::Extract(TOO_LARGE.into()));
            }
            let receipt = &order.proof.receipt;
            let (chain_id, sequence) = (receipt.chain_id, receipt.sequence);
            let invalid = |why: &str| {
                Error::Extract(format!("the order in record {sequence} is invalid: {why}"))
            };
            let genesis = geneses.get(&chain_id).ok_or_else(|| invalid("its chain is unknown"))?;
            let recorded = order.verify(genesis).map_err(|why| invalid(&why))?;
            if recorded.order.verb == Verb::Hide {
                let admins = receipt.validators(genesis).admins;
                all.by_sequence.entry(sequence).or_default().push(Proved {
                    chain_id,
                    time_ms: recorded.recorded_ms,
                    reason: recorded.order.reason,
                    positions: Positions::of(&recorded.order.targets),
                    is_of_known_admins: trusted
                        .iter()
                        .any(|it| it == *genesis || it.admins == admins),
                    signed_ms: recorded.order.time_ms,
                    undone_in: None,
                });
            } else {
                shows.push((sequence, recorded.order));
            }
        }
        for (sequence, show) in shows {
            all.note_show(sequence, &show);
        }
        Ok(all)
    }

    /// Takes a row of the bundle's extract of `creto.erasure`, and notes which orders it undoes.
    pub fn note_undo(&mut self, row: &ExtractRow) {
        if let ExtractRow::Payload(row) = row
            && let Some(SignedOrder { order, .. }) = SignedOrder::decode(&row.data)
            && order.verb == Verb::Show
            && Order::check_targets(&order.targets, row.sequence.0).is_ok()
        {
            self.note_show(row.sequence, &order);
        }
    }

    /// An undo leaves out the positions of all orders that stand, so any overlap counts.
    fn note_show(&mut self, sequence: Sequence, show: &Order) {
        for hide in self.by_sequence.values_mut().flatten() {
            if hide.signed_ms < show.time_ms && hide.positions.overlaps(&show.targets) {
                hide.undone_in.get_or_insert(sequence);
            }
        }
    }

    fn get(&self, (sequence, nth): OrderId) -> &Proved {
        &self.by_sequence[&sequence][nth]
    }

    /// Returns the spans of all orders in a topic, the last first.
    fn spans(&self, topic: &str) -> Vec<(Span, OrderId)> {
        let mut spans = Vec::new();
        for (&sequence, orders) in &self.by_sequence {
            for (nth, order) in orders.iter().enumerate() {
                let own = order.positions.targets().into_iter().filter(|own| own.topic == topic);
                spans.extend(own.flat_map(|own| own.spans).map(|span| (span, (sequence, nth))));
            }
        }
        spans.sort_by_key(|(span, _)| Reverse(span.first));
        spans
    }

    /// Returns the chain that decided a record in the history of `chain_id`.
    fn decided_by(&self, mut chain_id: Hash, sequence: Sequence) -> Hash {
        while let Some((ancestor, _)) = self.origins.get(&chain_id).filter(|it| sequence <= it.1) {
            chain_id = *ancestor;
        }
        chain_id
    }

    /// Returns the order that a row of an extract cites, if that hides the row.
    ///
    /// Anybody can make a chain that claims to be restored from the auditor's. So the order of a
    /// later chain counts for an inherited row only if the auditor knows its admins.
    fn covering(&self, (topic, chain_id): (&str, Hash), row: &ErasedRow) -> Option<OrderId> {
        let own = self.decided_by(chain_id, row.sequence);
        let nth = self.by_sequence.get(&row.erasure.order)?.iter().position(|order| {
            order.reason as u8 == row.erasure.reason
                && order.positions.contains(topic, (row.sequence.0, row.index))
                && self.decided_by(order.chain_id, row.sequence) == own
                && (order.chain_id == own || order.is_of_known_admins)
        })?;
        Some((row.erasure.order, nth))
    }
}

/// Compares the erased rows of one extract with a bundle's orders.
#[derive(Clone, Debug)]
pub struct OrderCheck {
    orders: Arc<ProvedOrders>,
    topic: String,
    chain_id: Hash,
    /// For each order that hides rows, by its sequence, time and reason: their number.
    cited: BTreeMap<(Sequence, u64, Reason), u64>,
    cited_ids: BTreeSet<OrderId>,
    /// The spans that no visible row has reached yet, the last first.
    ahead: Vec<(Span, OrderId)>,
    /// For each order that covers visible rows, the first of them.
    visible: BTreeMap<OrderId, Position>,
    pub(super) unproved: ErasedRows,
}

impl OrderCheck {
    /// The extract must have this topic, and its receipt must be from this chain.
    #[must_use]
    pub fn new(orders: Arc<ProvedOrders>, topic: &str, chain_id: Hash) -> Self {
        let (cited, cited_ids, visible, unproved) = Default::default();
        let ahead = orders.spans(topic);
        Self {
            orders,
            topic: topic.to_owned(),
            chain_id,
            cited,
            cited_ids,
            ahead,
            visible,
            unproved,
        }
    }

    /// Takes the rows in the order of the extract.
    pub(super) fn add(&mut self, row: &ExtractRow) {
        match row {
            ExtractRow::Payload(row) => self.add_visible(row),
            ExtractRow::Erased(row) => self.add_erased(row),
        }
    }

    fn add_visible(&mut self, row: &Extracted) {
        let at = (row.sequence.0, row.index);
        if self.ahead.last().is_none_or(|(span, _)| at < span.first)
            || matches!(cretoai_entry::read(&row.data), Some(Stored::Part(_)))
        {
            return;
        }
        let history = |chain_id| self.orders.decided_by(chain_id, row.sequence);
        while let Some((span, id)) = self.ahead.pop_if(|(span, _)| span.first <= at) {
            if at <= span.last && history(self.orders.get(id).chain_id) == history(self.chain_id) {
                self.visible.entry(id).or_insert(at);
            }
        }
    }

    fn add_erased(&mut self, row: &ErasedRow) {
        match self.orders.covering((&self.topic, self.chain_id), row) {
            Some(id) => {
                let order = self.orders.get(id);
                self.cited_ids.insert(id);
                let key = (row.erasure.order, order.time_ms, order.reason);
                *self.cited.entry(key).or_default() += 1;
            }
            None => self.unproved.add(*row),
        }
    }

    /// Yields a warning for each cited order that seems to be undone.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.cited_ids.iter().filter_map(|id| {
            let sign = match (self.orders.get(*id).undone_in, self.visible.get(id)) {
                (Some(record), _) => format!("record {record} has an order that undoes it"),
                (_, Some((sequence, index))) => {
                    format!("it also covers the visible row {sequence}-{index}")
                }
                (None, None) => return None,
            };
            Some(format!(
                "order {} may no longer stand, because {sign}; ask the owner which order hides \
                 the rows that cite it",
                id.0
            ))
        })
    }

    /// The orders that hide rows, as reports list them.
    pub(super) fn to_json(&self) -> Value {
        let order = |((sequence, time_ms, reason), rows): (&(Sequence, u64, Reason), &u64)| {
            let time = date(*time_ms);
            json!({"sequence": sequence.0, "time": time, "reason": reason, "rows": rows})
        };
        self.cited.iter().map(order).collect()
    }

    /// The same, as lines of text.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.cited.iter().map(|((sequence, time_ms, reason), rows)| {
            format!(
                "order {sequence} of {} is proved, and hides {rows} of these entries; reason \
                 {reason}",
                date(*time_ms)
            )
        })
    }
}
