//! Trust files: the epoch chain that short receipts leave out.
//!
//! A trust file has the encoding of `GET /v1/epochs`. Its steps follow from the genesis or, if the
//! first ones are missing, from validators that match the user's pin. The timed form adds the
//! last record of each epoch, which bounds the epoch in time.

use crate::{Error, Verified, record::RecordHeader};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    Epoch, EpochChain, EpochPin, EpochStep, FileKind, Genesis, PROOF_MAGIC, Receipt, Validators,
    decode, encode,
};
use std::path::{Path, PathBuf};

/// The first bytes of the timed form, with its version.
const TIMED_MAGIC: &[u8] = b"creto epochs\x01";

/// The size limit of a trust file: 39,000 epochs of 4 validators, or 5,800 of 31.
pub const MAX_TRUST_FILE: usize = 1 << 30;

/// Verified epochs with their validators' keys. Keep one to verify many short receipts.
#[derive(Clone, Debug)]
pub struct TrustFile {
    /// The validators of epoch 0.
    genesis: Validators,
    /// Consecutive steps. If the chain starts at a pin, the first has the pinned validators.
    steps: Vec<EpochStep>,
    chain: EpochChain,
    /// In the timed form, the last records of epochs. It need not have all.
    closing: Option<Vec<RecordHeader>>,
}

impl TrustFile {
    /// Epoch 0 alone.
    #[must_use]
    pub fn new(genesis: &Genesis) -> Self {
        let chain = EpochChain::from_verified(genesis, &[]);
        Self { genesis: genesis.validators(), steps: Vec::new(), chain, closing: None }
    }

    /// Verifies a trust file, or takes the epochs of a long receipt or proof file. `pin` is needed
    /// if the file does not start at the genesis.
    ///
    /// # Errors
    /// When the bytes are none of these, or their epochs follow from neither genesis nor pin.
    pub fn decode(bytes: &[u8], genesis: &Genesis, pin: Option<EpochPin>) -> Result<Self, Error> {
        if let Some(rest) = bytes.strip_prefix(TIMED_MAGIC) {
            let (steps, closing) = decode(rest).map_err(|error| Error::NotEpochs(error.reason))?;
            let mut trust = Self::from_steps(steps, genesis, pin)?;
            trust.add_times(closing);
            return Ok(trust);
        }
        match FileKind::Epochs.decode(bytes) {
            Ok(steps) => Self::from_steps(steps, genesis, pin),
            Err(_) if bytes.starts_with(PROOF_MAGIC) || Receipt::decode(bytes).is_ok() => {
                let verified = Verified::new(bytes, genesis)?;
                let (steps, chain) = (verified.receipt().epochs.clone(), verified.epochs().clone());
                Ok(Self { genesis: genesis.validators(), steps, chain, closing: None })
            }
            Err(error) => Err(Error::NotEpochs(error.reason)),
        }
    }

    /// Verifies steps from the genesis. If they start later, it verifies them from the pinned
    /// epoch, and drops those before it.
    ///
    /// # Errors
    /// [`Error::NeedsPin`], or the first step that does not verify.
    pub fn from_steps(
        steps: Vec<EpochStep>,
        genesis: &Genesis,
        pin: Option<EpochPin>,
    ) -> Result<Self, Error> {
        let mut trust = Self::new(genesis);
        let start = steps.first().filter(|step| step.certificate.state.epoch > Epoch(0));
        let start = start.map(|step| step.validators.epoch);
        let mut steps = steps.into_iter();
        if let Some(start) = start {
            let pin = pin.ok_or(Error::NeedsPin(start))?;
            let pinned = steps.find(|step| step.validators.epoch == pin.epoch);
            let pinned = pinned.ok_or(Error::NeedsPin(start))?;
            pin.check_validators(&pinned.validators)?;
            pinned.validators.check_protocol()?;
            trust.chain = EpochChain::from_pinned(genesis.chain_id(), &pinned);
            trust.steps.push(pinned);
        }
        trust.extend(steps)?;
        Ok(trust)
    }

    /// Verifies and appends the steps that follow the newest epoch.
    ///
    /// # Errors
    /// The first step that does not verify. Those before it are kept.
    pub fn extend(&mut self, steps: impl IntoIterator<Item = EpochStep>) -> Result<(), Error> {
        for step in steps {
            let ended = self.steps.last().map_or(&self.genesis, |last| &last.validators);
            self.chain.push(ended, &step, &MlDsa87)?;
            self.steps.push(step);
        }
        Ok(())
    }

    /// The validators of an epoch, if the file has them.
    #[must_use]
    pub fn validators(&self, epoch: Epoch) -> Option<&Validators> {
        if (epoch, self.chain.oldest()) == (Epoch(0), Epoch(0)) {
            return Some(&self.genesis);
        }
        let nth = epoch.0.checked_sub(self.steps.first()?.validators.epoch.0)?;
        Some(&self.steps.get(usize::try_from(nth).ok()?)?.validators)
    }

    /// The steps, oldest first.
    #[must_use]
    pub fn steps(&self) -> &[EpochStep] {
        &self.steps
    }

    /// The bounds and pins of the epochs.
    #[must_use]
    pub const fn chain(&self) -> &EpochChain {
        &self.chain
    }

    /// Makes this a timed trust file, and adds those of the records that end one of its epochs.
    pub fn add_times(&mut self, records: Vec<RecordHeader>) {
        let closing = self.closing.get_or_insert_default();
        closing.extend(records.into_iter().filter(|record| {
            let hash = record.anchor(self.chain.chain_id()).chain_hash;
            self.chain.end(record.epoch).is_some_and(|end| end.chain_hash == hash)
        }));
        closing.sort_by_key(|record| record.epoch);
        closing.dedup();
    }

    /// The last records of epochs, if this is a timed trust file.
    #[must_use]
    pub fn times(&self) -> Option<&[RecordHeader]> {
        self.closing.as_deref()
    }

    /// The epochs that are known to have ended, but not when, oldest first.
    pub fn undated_ends(&self) -> impl DoubleEndedIterator<Item = Epoch> {
        let (oldest, newest) = (self.chain.oldest(), self.chain.newest().epoch);
        let times = self.times().unwrap_or_default();
        let is_dated = |epoch: &Epoch| times.binary_search_by_key(epoch, |it| it.epoch).is_ok();
        (oldest.0..newest.0).map(Epoch).filter(move |epoch| !is_dated(epoch))
    }

    /// The name of the timed form beside a trust file, or beside an extract.
    #[must_use]
    pub fn timed_path(path: &Path) -> PathBuf {
        path.with_added_extension("timed")
    }

    /// The bytes of the timed form.
    #[must_use]
    pub fn encode_timed(&self) -> Vec<u8> {
        [TIMED_MAGIC, &encode(&(&self.steps, self.times().unwrap_or_default()))].concat()
    }

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(&self.steps)
    }
}
