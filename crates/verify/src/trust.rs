//! Trust files: the epoch chain that short receipts leave out.
//!
//! A trust file has the encoding of `GET /v1/epochs`. Its steps follow from the genesis or, if the
//! first ones are missing, from validators that match the user's pin.

use crate::{Error, Verified};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{
    Epoch, EpochChain, EpochPin, EpochStep, FileKind, Genesis, PROOF_MAGIC, Receipt, Validators,
    encode,
};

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
}

impl TrustFile {
    /// Epoch 0 alone.
    #[must_use]
    pub fn new(genesis: &Genesis) -> Self {
        let chain = EpochChain::from_verified(genesis, &[]);
        Self { genesis: genesis.validators(), steps: Vec::new(), chain }
    }

    /// Verifies a trust file, or takes the epochs of a long receipt or proof file. `pin` is needed
    /// if the file does not start at the genesis.
    ///
    /// # Errors
    /// When the bytes are none of these, or their epochs follow from neither genesis nor pin.
    pub fn decode(bytes: &[u8], genesis: &Genesis, pin: Option<EpochPin>) -> Result<Self, Error> {
        match FileKind::Epochs.decode(bytes) {
            Ok(steps) => Self::from_steps(steps, genesis, pin),
            Err(_) if bytes.starts_with(PROOF_MAGIC) || Receipt::decode(bytes).is_ok() => {
                let verified = Verified::new(bytes, genesis)?;
                let (steps, chain) = (verified.receipt().epochs.clone(), verified.epochs().clone());
                Ok(Self { genesis: genesis.validators(), steps, chain })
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

    /// The bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(&self.steps)
    }
}
