//! Which validators the gateway trusts.
//!
//! The keys of a closed epoch can still sign, so a valid epoch chain may be outdated or forged. The
//! gateway therefore reads the whole epoch chain of every address that it knows, and never goes
//! back behind an epoch that it has proved. Only a pin decides between conflicting chains.

mod select;
mod store;

pub(crate) use select::{Distrust, Steps};
pub(crate) use store::Store;

use super::members::Addresses;
use crate::kept::Kept;
use cretoai_args::encoding::decode_text;
use cretoai_client::Server;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{EpochPin, EpochStep, Genesis, Hash, Validators, decode, encode};
use futures::future::join_all;
use select::{Selection, fork, has_pin};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

/// The timeout of one request, and how long one round keeps requesting pages from an address.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How often the reloaded pin is compared with the applied one.
const PIN_POLL: Duration = Duration::from_secs(1);

/// Where the pin comes from.
pub(crate) enum PinSource {
    Fixed(Option<EpochPin>),
    File(Arc<Kept<Option<EpochPin>>>),
}

impl PinSource {
    /// Parses a pin file. An empty file means no pin.
    pub(crate) fn parse(files: &[Vec<u8>]) -> anyhow::Result<Option<EpochPin>> {
        let bytes = files.concat();
        let text = decode_text(&bytes)?;
        Ok(Some(text.trim()).filter(|text| !text.is_empty()).map(str::parse).transpose()?)
    }

    fn get(&self) -> Option<EpochPin> {
        match self {
            Self::Fixed(pin) => *pin,
            Self::File(file) => *file.get(),
        }
    }
}

/// Verifies epoch-change certificates. Each is verified and held once, however many addresses
/// return it.
struct Verifier {
    chain_id: Hash,
    genesis: Validators,
    /// By the hash of the signing validators and of the signed state.
    verified: Mutex<BTreeMap<Hash, Weak<EpochStep>>>,
}

impl Verifier {
    /// Appends the steps of a page up to the first invalid one. Returns whether all were valid.
    fn extend(&self, chain: &mut Steps, page: Vec<EpochStep>) -> bool {
        let mut verified = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        verified.retain(|_, step| step.strong_count() > 0);
        for step in page {
            let signers = chain.last().map_or(&self.genesis, |last| &last.validators);
            let key = Hash::of_bytes(&encode(&(signers.hash(), step.certificate.state.clone())));
            let step = match verified.get(&key).and_then(Weak::upgrade) {
                Some(known) => known,
                None if step.verify(self.chain_id, signers, &MlDsa87).is_ok() => Arc::new(step),
                None => return false,
            };
            verified.insert(key, Arc::downgrade(&step));
            chain.push(step);
        }
        true
    }
}

/// An address and the verified epoch chain that it has returned so far.
struct Source {
    server: Server,
    chain: Steps,
}

impl Source {
    /// Reads pages while `wanted` holds. Returns `true` if time ran out before the last page.
    async fn read(&mut self, verifier: &Arc<Verifier>, wanted: impl Fn(&Steps) -> bool) -> bool {
        let deadline = Instant::now() + TIMEOUT;
        while wanted(&self.chain) {
            if Instant::now() > deadline {
                return true;
            }
            let Some(page) = self.next_page().await.filter(|page| !page.is_empty()) else { break };
            let (verifier, mut chain) = (Arc::clone(verifier), self.chain.clone());
            let extend = move || (verifier.extend(&mut chain, page), chain);
            let Ok((is_valid, chain)) = spawn_blocking(extend).await else { break };
            // If nothing continues the chain, another node may have taken the address. It is then
            // read from the start next time.
            self.chain = if chain.len() > self.chain.len() { chain } else { Steps::new() };
            if !is_valid {
                break;
            }
        }
        false
    }

    async fn next_page(&self) -> Option<Vec<EpochStep>> {
        let path = format!("/v1/epochs?from={}", self.chain.len());
        decode(&self.server.get(&path, TIMEOUT).await.ok()?.success().ok()?.body).ok()
    }
}

/// The result of [`EpochSync::refresh`].
pub(crate) struct Refreshed {
    /// The trusted epoch chain.
    pub(crate) chain: Result<Steps, Distrust>,
    /// Whether an address has more pages than there was time to read.
    pub(crate) is_partial: bool,
}

/// Collects epoch chains and selects the trusted one.
pub(crate) struct EpochSync {
    verifier: Arc<Verifier>,
    addresses: Addresses,
    pin_source: PinSource,
    /// The pin of the latest refresh.
    pin: Option<EpochPin>,
    store: Option<Arc<Store>>,
    /// Whether the store lacks `proved`.
    is_unsaved: bool,
    /// The latest chain that was trusted, in this run or an earlier one.
    proved: Steps,
    sources: BTreeMap<String, Source>,
}

impl EpochSync {
    /// # Errors
    /// The store is unreadable, damaged or not writable.
    pub(crate) fn new(
        genesis: &Genesis,
        addresses: Addresses,
        pin_source: PinSource,
        store: Option<Store>,
    ) -> anyhow::Result<Self> {
        let (chain_id, verified) = (genesis.chain_id(), Mutex::default());
        let verifier = Arc::new(Verifier { chain_id, genesis: genesis.validators(), verified });
        let mut proved = Steps::new();
        if let Some(store) = &store {
            if !verifier.extend(&mut proved, store.load()?) {
                return Err(store.damaged());
            }
            store.save(&proved)?;
        }
        Ok(Self {
            verifier,
            addresses,
            pin: pin_source.get(),
            pin_source,
            store: store.map(Arc::new),
            is_unsaved: false,
            proved,
            sources: BTreeMap::new(),
        })
    }

    /// Waits until the pin differs from that of the latest refresh.
    pub(crate) async fn pin_changed(&self) {
        while self.pin_source.get() == self.pin {
            sleep(PIN_POLL).await;
        }
    }

    fn select(&self) -> Result<Steps, Distrust> {
        let sources = self.sources.iter().map(|(url, source)| (url.as_str(), &source.chain));
        let selection = Selection {
            genesis: &self.verifier.genesis,
            pin: self.pin,
            proved: &self.proved,
            sources: sources.collect(),
        };
        selection.select(|member| self.addresses.of(&member.name))
    }

    /// The configured addresses, and those of all validators in the proved chain or at the end of
    /// any other chain.
    fn known_addresses(&self) -> BTreeSet<String> {
        let genesis = &self.verifier.genesis;
        let newest = self.sources.values().filter_map(|source| source.chain.last());
        let epochs = self.proved.iter().chain(newest).map(|step| &step.validators);
        let members = epochs.chain([genesis]).flat_map(|validators| &validators.members);
        let members = members.filter_map(|member| self.addresses.of(&member.name));
        members.chain(self.addresses.of_others(genesis)).collect()
    }

    /// Asks every known address for newer epochs, including the addresses that those epochs add.
    pub(crate) async fn refresh(&mut self) -> Refreshed {
        self.pin = self.pin_source.get();
        let pods = self.addresses.pods().await;
        let (mut asked, mut is_partial) = (BTreeSet::new(), false);
        loop {
            let mut new = self.known_addresses();
            new.extend(pods.iter().cloned());
            new.retain(|address| asked.insert(address.clone()));
            if new.is_empty() {
                break;
            }
            is_partial |= self.read(&new).await;
        }
        let chain = self.select();
        if let Ok(chain) = &chain {
            // Chains that the pin overruled are forgotten, as are the addresses of former pods.
            self.sources.retain(|address, source| {
                asked.contains(address) && fork(&source.chain, chain).is_none()
            });
            self.is_unsaved |=
                chain.len() != self.proved.len() || fork(chain, &self.proved).is_some();
            self.proved.clone_from(chain);
            self.save().await;
        }
        Refreshed { chain, is_partial }
    }

    async fn read(&mut self, addresses: &BTreeSet<String>) -> bool {
        for address in addresses {
            if !self.sources.contains_key(address)
                && let Ok(server) = self.addresses.unverified(address)
            {
                self.sources.insert(address.clone(), Source { server, chain: Steps::new() });
            }
        }
        let is_conflict = matches!(self.select(), Err(Distrust::Conflict { .. }));
        let (verifier, pin) = (&self.verifier, self.pin);
        // A forged chain may be endless, so a chain is read only while it can still be selected.
        let wanted = |chain: &Steps| match pin.map(|pin| has_pin(&verifier.genesis, chain, pin)) {
            Some(None) => true,
            Some(Some(false)) => false,
            Some(Some(true)) | None => !is_conflict,
        };
        let sources = self.sources.iter_mut().filter(|(address, _)| addresses.contains(*address));
        let mut reads = Vec::new();
        for (_, source) in sources {
            if pin.and_then(|pin| has_pin(&verifier.genesis, &source.chain, pin)) == Some(false) {
                source.chain.clear();
            }
            reads.push(source.read(verifier, &wanted));
        }
        join_all(reads).await.contains(&true)
    }

    /// A failed write is retried at the next refresh.
    async fn save(&mut self) {
        let Some(store) = self.store.clone().filter(|_| self.is_unsaved) else { return };
        let proved = self.proved.clone();
        let saved = spawn_blocking(move || store.save(&proved)).await;
        match saved.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(()) => self.is_unsaved = false,
            Err(error) => tracing::error!(error = format!("{error:#}"), "saving epochs failed"),
        }
    }
}
