//! The proofs of the orders that a bundle's erased rows cite. `docs/reference/audits.md` specifies
//! their file and the rules.
//!
//! Blanking a row needs no key, so a row counts as hidden by the admins only if an order that they
//! signed, and that the chain recorded, names its position.

use crate::{
    Error, Proof, Verified,
    extract::{ErasedRow, ErasedRows},
    verified::date,
};
use cretoai_control::keys::MlDsa87;
use cretoai_erasure::{OrderContext, Positions, Reason, RecordedOrder, TOPIC, Verb};
use cretoai_types::{
    Genesis, Hash, MAX_PAYLOAD_DATA, MAX_RECEIPT, Outcome, Payload, Sequence, encode,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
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
}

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
                });
            }
        }
        Ok(all)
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
    fn covering(&self, (topic, chain_id): (&str, Hash), row: &ErasedRow) -> Option<&Proved> {
        let own = self.decided_by(chain_id, row.sequence);
        self.by_sequence.get(&row.erasure.order)?.iter().find(|order| {
            order.reason as u8 == row.erasure.reason
                && order.positions.contains(topic, (row.sequence.0, row.index))
                && self.decided_by(order.chain_id, row.sequence) == own
                && (order.chain_id == own || order.is_of_known_admins)
        })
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
    pub(super) unproved: ErasedRows,
}

impl OrderCheck {
    /// The extract must have this topic, and its receipt must be from this chain.
    #[must_use]
    pub fn new(orders: Arc<ProvedOrders>, topic: &str, chain_id: Hash) -> Self {
        let (cited, unproved) = Default::default();
        Self { orders, topic: topic.to_owned(), chain_id, cited, unproved }
    }

    pub(super) fn add(&mut self, row: &ErasedRow) {
        match self.orders.covering((&self.topic, self.chain_id), row) {
            Some(order) => {
                let key = (row.erasure.order, order.time_ms, order.reason);
                *self.cited.entry(key).or_default() += 1;
            }
            None => self.unproved.add(*row),
        }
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
                "order {sequence} of {} is proved, and hides {rows} of these payloads; reason \
                 {reason}",
                date(*time_ms)
            )
        })
    }
}
