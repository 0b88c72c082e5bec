//! Makes an extract from a stream of records, in the memory of one record.
//!
//! The receipt precedes the records in the file, but is known last, so the records go through a
//! spool. Nothing is verified here.

use super::{
    bounds::{Bounds, Position},
    erased::Erasure,
    format::{RecordHead, Scope, frame, write_header_with},
};
use crate::Inclusion;
use cretoai_types::{
    CheckpointCertificate, Domain, Epoch, EpochStep, Genesis, Hash, MAX_RECEIPT, Outcome,
    OutcomeLeaf, Payload, ReceiptProof, Record, RecordLink, Sequence, Topic,
};
use std::io::{self, BufWriter, ErrorKind, Read, Seek, Write};

/// What [`Writer::finish`] wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The scope. It has no end if no certified payload is at or after the requested one.
    pub scope: Scope,
    /// The chain whose genesis verifies the file: that of its last record.
    pub chain_id: Hash,
}

/// The record whose payloads are being added.
struct Open {
    domain: Domain,
    record: Record,
    leaves: Vec<OutcomeLeaf>,
    frames: Vec<u8>,
}

/// A record that can end the extract, and its receipt without the certificate.
struct End {
    domain: Domain,
    head: RecordHead,
    inclusion: Inclusion,
    following: Vec<RecordLink>,
    /// The length of the spool after the record.
    length: u64,
}

/// Writes an extract. Feed it consecutive records from any one before the period, or from the first
/// record of the oldest chain.
pub struct Writer<'a, S: Write> {
    scope: Scope,
    bounds: Bounds,
    /// Whether no further record can end the extract.
    is_past: bool,
    chains: &'a [(&'a Genesis, &'a [EpochStep])],
    spool: BufWriter<S>,
    length: u64,
    /// The frames of each record from the last one before the period that executed a payload, until
    /// the period starts. Observers anchor only such records.
    before: Vec<Vec<u8>>,
    /// The first record with an erased row. The file may end before it.
    first_erased: Option<Sequence>,
    open: Option<Open>,
    pending: Option<End>,
    certified: Option<(End, CheckpointCertificate)>,
}

impl<'a, S: Read + Write + Seek> Writer<'a, S> {
    /// `chains` has the genesis and the epochs of each chain, oldest first. `spool` is an empty
    /// temporary file.
    pub fn new(scope: Scope, chains: &'a [(&'a Genesis, &'a [EpochStep])], spool: S) -> Self {
        let (spool, before) = (BufWriter::new(spool), Vec::new());
        Self {
            bounds: Bounds::new(scope.since_ms, scope.until_ms, 0),
            is_past: false,
            scope,
            chains,
            spool,
            length: 0,
            before,
            first_erased: None,
            open: None,
            pending: None,
            certified: None,
        }
    }

    /// Adds the records of so many milliseconds after the period, so that they include an anchor.
    #[must_use]
    pub fn with_margin(self, margin_ms: u64) -> Self {
        Self { bounds: Bounds::new(self.scope.since_ms, self.scope.until_ms, margin_ms), ..self }
    }

    /// Starts the next record.
    ///
    /// # Errors
    /// The spool's.
    pub fn record(&mut self, domain: Domain, record: &Record) -> io::Result<()> {
        self.close()?;
        let (record, leaves, frames) = (record.clone(), Vec::new(), Vec::new());
        self.open = Some(Open { domain, record, leaves, frames });
        Ok(())
    }

    /// Adds the next payload of the record, in the order of execution.
    ///
    /// # Errors
    /// No record was started.
    pub fn payload(&mut self, id: Hash, payload: &Payload, outcome: Outcome) -> io::Result<()> {
        let open = self.open.as_mut().ok_or_else(|| invalid("a payload precedes its record"))?;
        let (index, topic) = (open.leaves.len() as u32, payload.topic.clone());
        let leaf = OutcomeLeaf { index, topic, payload: id, outcome };
        let load = || io::Result::Ok(payload.clone());
        open.frames.extend(self.scope.leaf_frame(&leaf, open.record.proposal.time_ms, load)?);
        open.leaves.push(leaf);
        Ok(())
    }

    /// As [`Self::payload`], for a hidden one.
    ///
    /// # Errors
    /// No record was started.
    pub fn erased(
        &mut self,
        id: Hash,
        topic: Option<Topic>,
        outcome: Outcome,
        erasure: Erasure,
    ) -> io::Result<()> {
        let open = self.open.as_mut().ok_or_else(|| invalid("a payload precedes its record"))?;
        let leaf = OutcomeLeaf { index: open.leaves.len() as u32, topic, payload: id, outcome };
        let proposal = &open.record.proposal;
        if self.scope.selects(&leaf, proposal.time_ms) {
            self.first_erased.get_or_insert(proposal.sequence);
        }
        open.frames.extend(self.scope.erased_frame(&leaf, proposal.time_ms, erasure));
        open.leaves.push(leaf);
        Ok(())
    }

    /// Adds the certificate of the latest record, after its payloads.
    ///
    /// # Errors
    /// The spool's.
    pub fn certificate(&mut self, certificate: &CheckpointCertificate) -> io::Result<()> {
        self.close()?;
        self.certify(certificate);
        Ok(())
    }

    /// Whether the period is closed, so that further records change nothing.
    pub fn is_complete(&self) -> bool {
        self.is_past && self.pending.is_none()
    }

    fn certify(&mut self, certificate: &CheckpointCertificate) {
        let is_covered = |end: &mut End| {
            let last = end.head.proposal.sequence.0.saturating_add(end.following.len() as u64);
            (certificate.state.epoch, certificate.state.sequence.0) == (end.domain.epoch, last)
        };
        if let Some(end) = self.pending.take_if(is_covered) {
            self.certified = Some((end, certificate.clone()));
        }
    }

    /// The certificate that ends an epoch or a chain with this hash. A stream may leave it out.
    fn boundary(&self, epoch: Epoch, chain_hash: Hash) -> Option<&'a CheckpointCertificate> {
        let chains = self.chains;
        let origins = chains.iter().filter_map(|(genesis, _)| genesis.origin.as_ref());
        let steps = chains.iter().filter_map(|(_, steps)| steps.get(epoch.0 as usize));
        let mut ends = origins.map(|it| &it.checkpoint).chain(steps.map(|it| &it.certificate));
        ends.find(|end| end.state.chain_hash == chain_hash)
    }

    fn close(&mut self) -> io::Result<()> {
        let Some(Open { domain, record, leaves, frames }) = self.open.take() else {
            return Ok(());
        };
        if self.is_complete() {
            return Ok(());
        }
        let head = RecordHead::new(domain.epoch, &record, leaves.len() as u32);
        let link = record.link(&domain);
        let chain_hash = link.chain_hash(head.proposal.prev, head.proposal.sequence);
        let bytes = [frame(&head), frames].concat();
        let executed = leaves.iter().find(|leaf| leaf.outcome == Outcome::Executed);
        let (time_ms, opens_chain) = (head.proposal.time_ms, head.proposal.prev == domain.chain_id);
        let end = self.pending.as_ref().or(self.certified.as_ref().map(|(end, _)| end));
        let end_ms = end.map(|end| end.head.proposal.time_ms);
        let position = self.bounds.position(time_ms, executed.is_some(), opens_chain, end_ms);
        if matches!(position, Position::Start | Position::Before) {
            if position == Position::Start || self.before.len() >= Bounds::MAX_SEARCHED {
                self.before.clear();
            }
            self.before.push(bytes);
            return Ok(());
        }
        self.is_past |= position == Position::Past;
        if !self.is_past {
            for bytes in self.before.drain(..).chain([bytes]) {
                self.spool.write_all(&bytes)?;
                self.length += bytes.len() as u64;
            }
        }
        if !self.is_past
            && let Some(leaf) = executed
            && let Some(inclusion) = Inclusion::new(domain, &record, &leaves, leaf.index)
        {
            self.is_past = time_ms >= self.bounds.limit_ms();
            let (following, length) = (Vec::new(), self.length);
            self.pending = Some(End { domain, head, inclusion, following, length });
        } else if let Some(end) = &mut self.pending {
            end.following.push(link);
        }
        if let Some(certificate) = self.boundary(domain.epoch, chain_hash) {
            self.certify(certificate);
        }
        Ok(())
    }

    /// Writes the file, which ends with a certified record. A `short` one leaves out the epochs.
    ///
    /// # Errors
    /// No certified payload is in or after the period, or an I/O error.
    pub fn finish(mut self, short: bool, out: &mut impl Write) -> io::Result<Written> {
        self.close()?;
        let (end, certificate) = self.certified.ok_or_else(|| {
            invalid("no certified payload is in or after the period, so nothing proves it yet")
        })?;
        let until_ms = self.bounds.closed_by(end.head.proposal.time_ms);
        let Domain { chain_id, epoch } = end.domain;
        let mut chains = self.chains.iter().rev().skip_while(|it| it.0.chain_id() != chain_id);
        let steps = chains.next().and_then(|(_, steps)| steps.get(..epoch.0 as usize));
        let steps = steps.ok_or_else(|| invalid("the last record's epochs are missing"))?;
        let epochs = if short { Vec::new() } else { steps.to_vec() };
        let proof = ReceiptProof::Checkpoint(certificate);
        let receipt = end.inclusion.into_receipt(epochs, end.following, proof);
        if receipt.encode().len() > MAX_RECEIPT {
            return Err(invalid("the chain has too many epochs for a long extract; use --short"));
        }
        let scope = Scope { until_ms, ..self.scope };
        let older: Vec<&Genesis> = chains.map(|(genesis, _)| *genesis).collect();
        let has_erased = self.first_erased.is_some_and(|first| first <= receipt.sequence);
        write_header_with(out, &scope, &receipt, &older, has_erased)?;
        let mut spool = self.spool.into_inner().map_err(io::IntoInnerError::into_error)?;
        spool.rewind()?;
        io::copy(&mut spool.take(end.length), out)?;
        Ok(Written { scope, chain_id })
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, why)
}
