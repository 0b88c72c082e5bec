//! A verified receipt or proof file, and the further checks that narrow what it leaves open.

use crate::{
    Document, Error, Match, Proof, TrustFile, extract::ErasedRows, record::RecordHeader,
    restore::Restore,
};
use cretoai_control::keys::MlDsa87;
use cretoai_entry::{Content, Stored};
use cretoai_types::{
    Domain, Epoch, EpochChain, EpochPin, Genesis, PROOF_MAGIC, PinError, Receipt, ReceiptProof,
    Sequence,
};
use jiff::Timestamp;
use std::fmt;

/// The start of the year 9999, in Unix milliseconds. Later times are not printed as dates.
const LAST_DATE_MS: u64 = 253_370_764_800_000;

#[derive(Clone, Debug)]
enum File {
    Receipt(Receipt),
    Proof(Proof),
}

impl File {
    fn decode(bytes: &[u8]) -> Result<Self, Error> {
        if bytes.starts_with(PROOF_MAGIC) {
            Proof::decode(bytes).map(Self::Proof)
        } else {
            Ok(Self::Receipt(Receipt::decode(bytes)?))
        }
    }

    const fn receipt(&self) -> &Receipt {
        match self {
            Self::Receipt(receipt) | Self::Proof(Proof { receipt, .. }) => receipt,
        }
    }
}

/// What a receipt or proof file proves. It displays as the lines that `verify` prints.
#[derive(Clone, Debug)]
pub struct Verified {
    file: File,
    /// The receipt's epoch.
    epoch: EpochPin,
    /// The number of validators in that epoch.
    validators: usize,
    /// The receipt's epochs and all that were added.
    epochs: EpochChain,
    trusted: Option<EpochPin>,
    /// How the payload holds the compared document, and that document's digest.
    data: Option<(Match, String)>,
    /// Whether the document is the event in the payload's envelope.
    is_event: bool,
    /// The sequences and times that the file claims: a proof's record, or the ends of an extract.
    pub(crate) dates: Vec<(Sequence, u64)>,
    /// The last sequence and time of epochs, if a timed trust file was given.
    epoch_times: Option<Vec<(Sequence, u64)>>,
    /// For an extract, the restores in its period.
    pub(crate) restores: Vec<Restore>,
    /// For an extract, its erased rows.
    pub(crate) erased: ErasedRows,
}

impl Verified {
    /// Verifies a long receipt or proof file against a genesis.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn new(bytes: &[u8], genesis: &Genesis) -> Result<Self, Error> {
        Self::with_trust(bytes, genesis, &TrustFile::new(genesis))
    }

    /// Verifies a receipt or proof file of either form against a genesis and its trust file. For a
    /// short one, only the receipt's own signatures are verified.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn with_trust(bytes: &[u8], genesis: &Genesis, trust: &TrustFile) -> Result<Self, Error> {
        let file = File::decode(bytes)?;
        let receipt = file.receipt();
        let (epoch, known) = (receipt.epoch(), trust.chain());
        let (validators, epochs) = if receipt.is_short() && receipt.chain_id == genesis.chain_id() {
            let is_old = epoch < known.oldest();
            let missing = if is_old { Error::BeforePin(epoch) } else { Error::UnknownEpoch(epoch) };
            let validators = trust.validators(epoch).ok_or(missing)?;
            receipt.verify_with(known, validators, &MlDsa87)?;
            (validators.clone(), known.clone())
        } else {
            receipt.verify(genesis, &MlDsa87)?;
            (receipt.validators(genesis), EpochChain::from_verified(genesis, &receipt.epochs))
        };
        if let File::Proof(proof) = &file {
            let domain = Domain { chain_id: receipt.chain_id, epoch };
            if proof.proposal.as_ref().is_some_and(|p| p.digest(&domain) != receipt.record.digest) {
                return Err(Error::Time);
            }
            if !receipt.is_final() {
                return Err(Error::NotExecuted);
            }
        }
        let (epoch, validators) = (EpochPin::of(&validators), validators.members.len());
        let mut verified = Self {
            file,
            epoch,
            validators,
            epochs,
            trusted: None,
            data: None,
            is_event: false,
            dates: Vec::new(),
            epoch_times: None,
            restores: Vec::new(),
            erased: ErasedRows::default(),
        }
        .with_epochs(known)?;
        verified.dates.extend(verified.time_ms().map(|time| (verified.receipt().sequence, time)));
        match trust.times() {
            Some(times) => verified.with_epoch_times(times),
            None => Ok(verified),
        }
    }

    /// Checks the file's times against the last records of epochs. Other records are ignored.
    ///
    /// # Errors
    /// [`Error::OutsideEpoch`].
    pub fn with_epoch_times(mut self, records: &[RecordHeader]) -> Result<Self, Error> {
        let times = self.epoch_times.get_or_insert_default();
        for record in records {
            let last = record.anchor(self.epochs.chain_id());
            if self.epochs.end(record.epoch).is_some_and(|end| end.chain_hash == last.chain_hash) {
                times.push((last.sequence, last.time_ms));
            }
        }
        self.check_dates().map(|()| self)
    }

    pub(crate) fn check_dates(&self) -> Result<(), Error> {
        for &(sequence, time_ms) in &self.dates {
            let excludes = |&(end, end_ms): &(Sequence, u64)| {
                if sequence <= end { time_ms > end_ms } else { time_ms < end_ms }
            };
            if self.epoch_times.iter().flatten().any(excludes) {
                return Err(Error::OutsideEpoch(sequence));
            }
        }
        Ok(())
    }

    /// Whether a timed trust file has the start of the epoch and, if it is closed, its end.
    #[must_use]
    pub fn are_dates_checked(&self) -> bool {
        let Some(times) = &self.epoch_times else { return false };
        let is_timed = |epoch| {
            let end = self.epochs.end(Epoch(epoch));
            end.is_some_and(|end| times.iter().any(|(last, _)| *last == end.sequence))
        };
        let Epoch(epoch) = self.epoch.epoch;
        epoch.checked_sub(1).is_none_or(is_timed) && (!self.is_epoch_closed() || is_timed(epoch))
    }

    /// The epoch whose end the dates depend on, if a timed trust file was given and lacks its time.
    pub(crate) fn undated_end(&self) -> Option<Epoch> {
        let (times, Epoch(epoch)) = (self.epoch_times.as_ref()?, self.epoch.epoch);
        (epoch.saturating_sub(1)..=epoch).map(Epoch).find(|epoch| {
            let end = self.epochs.end(*epoch);
            end.is_some_and(|end| times.iter().all(|(last, _)| *last != end.sequence))
        })
    }

    /// Checks that the payload is `envelope`, and that the envelope is that of `event`.
    ///
    /// # Errors
    /// As [`Self::with_data`].
    pub fn with_event(self, envelope: &[u8], event: &Document) -> Result<Self, Error> {
        let other = Error::OtherData(self.receipt().leaf.payload);
        let verified = self.with_data(&Document::read(envelope).map_err(|_| other.clone())?)?;
        let Some(Stored::Entry(entry)) = cretoai_entry::read(envelope) else { return Err(other) };
        let holds = verified.data() == Some(Match::Bytes)
            && !matches!(entry.content, Content::Withheld)
            && event.digest() == format!("sha256:{}", entry.digest);
        let data = Some((Match::Bytes, event.digest().to_owned()));
        holds.then_some(Self { data, is_event: true, ..verified }).ok_or(other)
    }

    /// Checks the receipt against epochs that are known from elsewhere.
    ///
    /// # Errors
    /// When they conflict with the epochs so far or with the pin, or the record is outside its
    /// epoch.
    pub fn with_epochs(mut self, known: &EpochChain) -> Result<Self, Error> {
        self.epochs.merge(known)?;
        self.receipt().check_epochs(&self.epochs)?;
        let pin = self.trusted;
        self.with_pin(pin)
    }

    /// Checks the epochs against a pin. A receipt of an earlier epoch stays valid, since a pin
    /// cannot tell it from a forged one, but it is then [closed](Self::is_epoch_closed).
    ///
    /// # Errors
    /// When the pinned epoch has other validators.
    pub fn with_pin(self, pin: Option<EpochPin>) -> Result<Self, Error> {
        match pin.map(|pin| self.epochs.check_pin(pin)) {
            None | Some(Ok(()) | Err(PinError::Behind { .. })) => Ok(Self { trusted: pin, ..self }),
            Some(Err(error)) => Err(error.into()),
        }
    }

    /// Checks that the payload is a document or its digest.
    ///
    /// # Errors
    /// [`Error::OtherData`], or [`Error::NoProof`] for a plain receipt.
    pub fn with_data(self, document: &Document) -> Result<Self, Error> {
        let proof = self.proof().ok_or(Error::NoProof)?;
        let how = proof.matches(document).ok_or(Error::OtherData(proof.receipt.leaf.payload))?;
        Ok(Self { data: Some((how, document.digest().to_owned())), ..self })
    }

    /// The receipt.
    #[must_use]
    pub const fn receipt(&self) -> &Receipt {
        self.file.receipt()
    }

    /// The proof file, unless a plain receipt was verified.
    #[must_use]
    pub const fn proof(&self) -> Option<&Proof> {
        match &self.file {
            File::Proof(proof) => Some(proof),
            File::Receipt(_) => None,
        }
    }

    /// The pin of the receipt's epoch.
    #[must_use]
    pub const fn pin(&self) -> EpochPin {
        self.epoch
    }

    /// The number of validators in the receipt's epoch.
    #[must_use]
    pub const fn validators(&self) -> usize {
        self.validators
    }

    /// All epochs that were verified or added.
    #[must_use]
    pub const fn epochs(&self) -> &EpochChain {
        &self.epochs
    }

    /// Whether the receipt's epoch is known to have ended, so that only retired keys vouch for it.
    #[must_use]
    pub fn is_epoch_closed(&self) -> bool {
        let is_last_checkpoint = matches!(
            &self.receipt().proof,
            ReceiptProof::Checkpoint(certificate) if certificate.state.successor.is_some()
        );
        let newest = self.trusted.into_iter().chain([self.epochs.newest()]);
        is_last_checkpoint || newest.map(|pin| pin.epoch).max() > Some(self.epoch.epoch)
    }

    /// The record's time in Unix milliseconds, if a proof file has it.
    #[must_use]
    pub fn time_ms(&self) -> Option<u64> {
        Some(self.proof()?.proposal.as_ref()?.time_ms)
    }

    /// How the payload holds the document, if one was compared.
    #[must_use]
    pub fn data(&self) -> Option<Match> {
        self.data.as_ref().map(|(how, _)| *how)
    }
}

/// A time in RFC 3339.
pub(crate) fn date(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().filter(|_| time_ms < LAST_DATE_MS);
    time.and_then(|ms| Timestamp::from_millisecond(ms).ok())
        .map_or_else(|| format!("{time_ms} ms after 1970"), |time| format!("{time:.3}"))
}

impl fmt::Display for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (receipt, pin, epoch) = (self.receipt(), self.epoch, self.epoch.epoch);
        let (signers, validators) = (receipt.signers(), self.validators);
        write!(f, "{receipt}")?;
        write!(f, "\nsigned by {signers} of {validators} validators of epoch {epoch}, pin {pin}")?;
        if self.is_epoch_closed() {
            write!(f, "\nwarning: this rests only on the keys of closed epoch {epoch}; ")?;
            match self.epochs.end(epoch) {
                Some(end) => {
                    write!(f, "the record is not past its end, sequence {}", end.sequence)?
                }
                None => write!(
                    f,
                    "to rule out a record past its end, supply newer epochs from `cretoai epochs`"
                )?,
            }
        }
        if self.proof().is_none() {
            return Ok(());
        }
        match self.time_ms() {
            Some(time_ms) => write!(
                f,
                "\nrecorded at {} in chain time, which is at most 1 s ahead of and 10 s behind a \
                 correct validator's clock",
                date(time_ms)
            )?,
            None => write!(f, "\nthe proof file does not include the record's time")?,
        }
        match &self.data {
            Some((_, digest)) if self.is_event => {
                write!(f, "\nthe payload is the envelope of the given event, {digest}")
            }
            Some((Match::Bytes, digest)) => write!(f, "\nthe payload is the given data, {digest}"),
            Some((Match::Digest, digest)) => {
                write!(f, "\nthe payload is the digest of the given data, {digest}")
            }
            None => write!(f, "\nno data was compared with the payload"),
        }
    }
}
