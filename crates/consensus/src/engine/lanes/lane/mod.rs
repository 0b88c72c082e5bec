//! One author's lane above its decided tip.
//!
//! The lane is the first chain of vertices that this node holds, until a proposal or a decision
//! names another one. An honest node follows the named branch, whichever it saw first: otherwise an
//! author that forks its lane could keep the node from voting for ever.

use cretoai_types::{CheckedVertex, Hash, Height, Tip, mutants::rule};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// How many vertices whose parents are missing are kept for a lane.
const MAX_WAITING: usize = 64;

/// The number of vertices of one slot that are kept while a named tip is looked for, beside the one
/// that is known to be needed.
const MAX_CANDIDATES: usize = 3;

/// The most bytes in memory of vertices that no proposal named: the chain, waiting vertices, and
/// candidates.
const MAX_CHAIN_BYTES: usize = 8 << 20;
const MAX_WAITING_BYTES: usize = 1 << 20;
const MAX_CANDIDATE_BYTES: usize = 4 << 20;

/// The most that one lane may add in a single cut, as the sum of its vertices' weights and
/// payloads.
///
/// Every voter checks both sums, so a decided cut fits the chain of every node, and one decision
/// costs a bounded amount of work. One vertex always fits.
const MAX_CUT_BYTES: usize = 4 << 20;
const MAX_CUT_PAYLOADS: usize = 4_096;

/// The number of branches that are kept beside the chain: that of the newest vote and that of the
/// prepared certificate.
const MAX_PINNED: usize = 2;

/// The result of offering a vertex to a lane.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::engine) enum Offer {
    /// The vertex extends the lane, perhaps with others that waited for it.
    Extended(Vec<Arc<CheckedVertex>>),
    /// Its parent is missing.
    Waits,
    /// The vertex is held already or decided already, or there is no room.
    Known,
    /// Another vertex of the same slot is held, so the author signed two.
    Fork,
}

#[derive(Debug, Default)]
pub(in crate::engine) struct Lane {
    decided: Tip,
    chain: VecDeque<Arc<CheckedVertex>>,
    /// The weight of the chain and of the waiting vertices.
    bytes: usize,
    waiting: BTreeMap<Height, Arc<CheckedVertex>>,
    waiting_bytes: usize,
    wanted: Option<Wanted>,
    /// The newest decided vertex that has its signature, if there is one in memory.
    last_decided: Option<Arc<CheckedVertex>>,
    /// Tips of branches that a prepared proposal named. The vertices that lead to them are kept
    /// until the sequence is decided.
    pinned: VecDeque<Tip>,
    /// Vertices of such branches, after another branch replaced them in the chain.
    beside: BTreeMap<Height, Vec<Arc<CheckedVertex>>>,
}

/// A named tip that is not held, with the vertices that may lead to it.
#[derive(Debug)]
struct Wanted {
    tip: Tip,
    candidates: BTreeMap<Height, Vec<Arc<CheckedVertex>>>,
    /// Whether the vertices that lead to the tip exceed the limit of one cut. No honest node votes
    /// for such a tip.
    too_heavy: bool,
}

/// The weight and payloads that some vertices of one lane add to a cut.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    bytes: usize,
    payloads: usize,
}

impl Load {
    fn with(self, vertex: &CheckedVertex) -> Self {
        Self {
            bytes: self.bytes + vertex.weight(),
            payloads: self.payloads + vertex.vertex().payloads.len(),
        }
    }

    fn fits_a_cut(self) -> bool {
        rule!(CutUnbounded, self.bytes <= MAX_CUT_BYTES && self.payloads <= MAX_CUT_PAYLOADS)
    }
}

impl Lane {
    pub(in crate::engine) fn new(decided: Tip) -> Self {
        Self { decided, ..Self::default() }
    }

    pub(in crate::engine) const fn decided(&self) -> Tip {
        self.decided
    }

    /// Whether the heaviest vertex that can be sealed still has room in memory.
    pub(in crate::engine) const fn has_room_for_bytes(&self) -> bool {
        self.bytes + CheckedVertex::MAX_WEIGHT <= MAX_CHAIN_BYTES
    }

    /// Whether the undecided vertices take half of their room or more. There may be `room` of them.
    pub(in crate::engine) fn is_half_full(&self, room: usize) -> bool {
        2 * self.chain.len() >= room || 2 * self.bytes >= MAX_CHAIN_BYTES
    }

    fn weigh(&mut self) {
        self.bytes = self.chain.iter().map(|vertex| vertex.weight()).sum();
        self.waiting_bytes = self.waiting.values().map(|vertex| vertex.weight()).sum();
    }

    /// How many vertices are held beside the chain.
    pub(in crate::engine) fn beside(&self) -> usize {
        let wanted = self
            .wanted
            .iter()
            .flat_map(|wanted| wanted.candidates.values())
            .map(Vec::len)
            .sum::<usize>();
        self.waiting.len() + wanted + self.beside.values().map(Vec::len).sum::<usize>()
    }

    /// The highest vertex that is held, decided or not.
    pub(in crate::engine) fn newest(&self) -> Option<&Arc<CheckedVertex>> {
        self.chain.back().or(self.last_decided.as_ref())
    }

    /// The vertex that is held in a slot.
    pub(in crate::engine) fn in_slot(&self, height: Height) -> Option<&Arc<CheckedVertex>> {
        self.at(height).or_else(|| {
            self.last_decided.as_ref().filter(|vertex| vertex.header().height == height)
        })
    }

    /// Keeps the vertices that lead to `tip` until the lane is decided past it.
    pub(in crate::engine) fn pin(&mut self, tip: Tip) {
        if tip.height <= self.decided.height || self.pinned.contains(&tip) {
            return;
        }
        if self.pinned.len() >= MAX_PINNED {
            self.pinned.pop_front();
        }
        self.pinned.push_back(tip);
    }

    /// The newest vertex that is held with all its ancestors.
    pub(in crate::engine) fn tip(&self) -> Tip {
        self.chain.back().map_or(self.decided, |v| v.tip())
    }

    pub(in crate::engine) fn undecided(&self) -> usize {
        self.chain.len()
    }

    /// The vertices whose parents are missing.
    pub(in crate::engine) fn waiting(&self) -> impl Iterator<Item = &Arc<CheckedVertex>> {
        self.waiting.values()
    }

    fn at(&self, height: Height) -> Option<&Arc<CheckedVertex>> {
        let index = height.0.checked_sub(self.decided.height.0 + 1)?;
        self.chain.get(usize::try_from(index).ok()?)
    }

    /// Whether `tip` is the decided one or held above it.
    pub(in crate::engine) fn holds(&self, tip: Tip) -> bool {
        tip == self.decided || self.at(tip.height).is_some_and(|v| v.id() == tip.id)
    }

    /// Whether this node can never hold `tip`: another vertex is held in its slot, or the tip is
    /// below the decided one.
    pub(in crate::engine) fn contradicts(&self, tip: Tip) -> bool {
        tip.height < self.decided.height
            || (tip.height == self.decided.height && tip != self.decided)
            || self.at(tip.height).is_some_and(|v| v.id() != tip.id)
    }

    /// Whether a vertex of this height can extend the lane or prove a fork. Any other vertex is not
    /// worth checking.
    pub(in crate::engine) fn may_take(&self, height: Height, room: usize) -> bool {
        let top = self.tip().height;
        self.wanted.is_some()
            || height <= top
            || (self.chain.len() < room
                && (height == top.next() || self.waiting.len() < MAX_WAITING))
    }

    /// The vertex of the decided tip, given back after a restart.
    pub(in crate::engine) fn recall_decided(&mut self, vertex: Arc<CheckedVertex>) {
        if vertex.tip() == self.decided {
            self.last_decided = Some(vertex);
        }
    }

    /// Offers a checked vertex. `room` is the most undecided vertices that may be held.
    pub(in crate::engine) fn offer(&mut self, vertex: Arc<CheckedVertex>, room: usize) -> Offer {
        let candidate = self.wanted.is_some().then(|| Arc::clone(&vertex));
        let offer = self.offer_first(vertex, room);
        if matches!(offer, Offer::Extended(_)) {
            return offer;
        }
        if let Some(candidate) = candidate {
            self.consider(candidate);
            let found = self.reach_wanted();
            if !found.is_empty() {
                return Offer::Extended(found);
            }
        }
        offer
    }

    /// Takes a vertex into the first chain, if it extends it.
    fn offer_first(&mut self, vertex: Arc<CheckedVertex>, room: usize) -> Offer {
        let height = vertex.header().height;
        let top = self.tip();
        if height <= top.height {
            let fork = height > self.decided.height && self.contradicts(vertex.tip());
            return if fork { Offer::Fork } else { Offer::Known };
        }
        // The store gives back only vertices that the lane held before.
        let recalled = room == usize::MAX;
        if self.chain.len() >= room || (!recalled && self.bytes + vertex.weight() > MAX_CHAIN_BYTES)
        {
            return Offer::Known;
        }
        if height > top.height.next() {
            let full = self.waiting.len() >= MAX_WAITING
                || self.waiting_bytes + vertex.weight() > MAX_WAITING_BYTES;
            if self.waiting.contains_key(&height) || (full && !recalled) {
                return Offer::Known;
            }
            self.waiting_bytes += vertex.weight();
            self.waiting.insert(height, vertex);
            return Offer::Waits;
        }
        if vertex.header().parent != top.id {
            // The vertex extends another branch. The lane forked further down, and the vertex's
            // parent will show where.
            return Offer::Known;
        }
        let mut extended = vec![vertex];
        while let Some(last) = extended.last() {
            let next = match self.waiting.first_entry() {
                Some(entry) if *entry.key() <= last.header().height => {
                    entry.remove();
                    continue;
                }
                Some(entry) if *entry.key() == last.header().height.next() => entry.remove(),
                _ => break,
            };
            if next.header().parent == last.id() {
                extended.push(next);
            }
        }
        self.chain.extend(extended.iter().cloned());
        self.weigh();
        Offer::Extended(extended)
    }

    /// Looks for `tip`, which a proposal or a decision names. From now on the vertices that lead to
    /// it are kept. They replace the first chain once they are complete. Returns the vertices that
    /// this adds now.
    pub(in crate::engine) fn want(&mut self, tip: Tip) -> Vec<Arc<CheckedVertex>> {
        if tip.height <= self.decided.height || self.holds(tip) {
            self.wanted = None;
            return Vec::new();
        }
        if self.wanted.as_ref().is_some_and(|wanted| wanted.tip == tip) {
            return self.reach_wanted();
        }
        self.wanted = Some(Wanted { tip, candidates: BTreeMap::new(), too_heavy: false });
        let waiting: Vec<_> = self.waiting.values().cloned().collect();
        for vertex in waiting {
            self.consider(vertex);
        }
        self.reach_wanted()
    }

    fn consider(&mut self, vertex: Arc<CheckedVertex>) {
        let Some((path, first_missing)) = self.path() else { return };
        let decided = self.decided;
        let load = path.iter().fold(Load::default(), |load, held| load.with(held));
        let Some(wanted) = &mut self.wanted else { return };
        let bytes: usize = wanted.candidates.values().flatten().map(|vertex| vertex.weight()).sum();
        let height = vertex.header().height;
        if height <= decided.height || height > wanted.tip.height {
            return;
        }
        let slot = wanted.candidates.entry(height).or_default();
        if slot.iter().any(|known| known.id() == vertex.id()) {
            return;
        }
        if first_missing == vertex.tip() {
            if !load.with(&vertex).fits_a_cut() {
                wanted.too_heavy = true;
                return;
            }
            slot.insert(0, vertex);
            slot.truncate(MAX_CANDIDATES + 1);
        } else if slot.len() < MAX_CANDIDATES && bytes + vertex.weight() <= MAX_CANDIDATE_BYTES {
            slot.push(vertex);
        }
    }

    /// The vertices held from the wanted tip down, and the first missing tip below them, or the
    /// decided tip.
    fn path(&self) -> Option<(Vec<Arc<CheckedVertex>>, Tip)> {
        let wanted = self.wanted.as_ref()?;
        let mut tip = wanted.tip;
        let mut path = Vec::new();
        while tip.height > self.decided.height {
            let candidates = [&wanted.candidates, &self.beside]
                .into_iter()
                .filter_map(|held| held.get(&tip.height))
                .flatten();
            let Some(vertex) =
                candidates.chain(self.at(tip.height)).find(|vertex| vertex.id() == tip.id)
            else {
                break;
            };
            path.push(Arc::clone(vertex));
            tip = Tip { height: Height(tip.height.0 - 1), id: vertex.header().parent };
        }
        Some((path, tip))
    }

    /// The highest missing ancestor of the wanted tip, or the tip itself, if the tip is worth
    /// looking for.
    pub(in crate::engine) fn needed(&self) -> Option<Tip> {
        if self.wanted.as_ref().is_some_and(|wanted| wanted.too_heavy) {
            return None;
        }
        self.path().map(|(_, tip)| tip).filter(|tip| tip.height > self.decided.height)
    }

    /// Replaces the first chain by the one to the wanted tip, if that is complete. Returns its new
    /// vertices.
    fn reach_wanted(&mut self) -> Vec<Arc<CheckedVertex>> {
        if self.wanted.as_ref().is_some_and(|wanted| self.holds(wanted.tip)) {
            // The wanted tip arrived by ordinary broadcast. Keep the chain already built on it.
            self.wanted = None;
            return Vec::new();
        }
        let Some((mut path, _)) = self.path().filter(|(_, bottom)| *bottom == self.decided) else {
            return Vec::new();
        };
        path.reverse();
        let before = std::mem::replace(&mut self.chain, path.iter().cloned().collect());
        let kept = self.beside.values().flatten().map(|vertex| vertex.id());
        let held: Vec<Hash> = before.iter().map(|vertex| vertex.id()).chain(kept).collect();
        self.keep_pinned(before);
        self.waiting.clear();
        self.weigh();
        self.wanted = None;
        path.retain(|vertex| !held.contains(&vertex.id()));
        path
    }

    /// Keeps the vertices that lead to a pinned tip when another branch replaces this chain.
    fn keep_pinned(&mut self, chain: VecDeque<Arc<CheckedVertex>>) {
        let highest = self
            .pinned
            .iter()
            .filter(|tip| chain.iter().any(|vertex| vertex.tip() == **tip))
            .map(|tip| tip.height)
            .max();
        let Some(highest) = highest else { return };
        for vertex in chain
            .into_iter()
            .filter(|vertex| vertex.header().height <= highest && !self.holds(vertex.tip()))
            .collect::<Vec<_>>()
        {
            let slot = self.beside.entry(vertex.header().height).or_default();
            if slot.len() < MAX_PINNED && slot.iter().all(|known| known.id() != vertex.id()) {
                slot.push(vertex);
            }
        }
    }

    /// Whether the wanted tip is on another branch than the chain that is held.
    pub(in crate::engine) fn is_forked(&self) -> bool {
        self.needed().is_some_and(|needed| needed.height <= self.tip().height)
    }

    /// Whether a cut that names `tip` adds more of this lane than one cut may. The answer is equal
    /// on all nodes that hold the tip. While the tip is looked for, the vertices that arrived may
    /// already exceed the limit.
    pub(in crate::engine) fn is_too_heavy(&self, tip: Tip) -> bool {
        if let Some(vertices) = self.between(tip) {
            let load = vertices.fold(Load::default(), |load, vertex| load.with(vertex));
            return !load.fits_a_cut();
        }
        self.wanted.as_ref().is_some_and(|wanted| wanted.tip == tip && wanted.too_heavy)
    }

    /// The highest vertex at or below `highest` that one cut may decide.
    pub(in crate::engine) fn highest_that_fits(&self, highest: Height) -> Tip {
        let mut load = Load::default();
        self.chain
            .iter()
            .take_while(|vertex| {
                load = load.with(vertex);
                vertex.header().height <= highest && load.fits_a_cut()
            })
            .last()
            .map_or(self.decided, |vertex| vertex.tip())
    }

    /// The tip that was named and is not held is no longer looked for.
    pub(in crate::engine) fn forget_wanted(&mut self) {
        self.wanted = None;
    }

    /// The held vertices above `above`, oldest first.
    pub(in crate::engine) fn above(
        &self,
        above: Height,
    ) -> impl Iterator<Item = &Arc<CheckedVertex>> {
        let skip = above.0.saturating_sub(self.decided.height.0);
        self.chain.iter().skip(usize::try_from(skip).unwrap_or(usize::MAX))
    }

    /// The held vertices from the decided tip (excluded) to `tip` (included), if it is held.
    pub(in crate::engine) fn between(
        &self,
        tip: Tip,
    ) -> Option<impl Iterator<Item = &Arc<CheckedVertex>>> {
        let count = tip.height.0.checked_sub(self.decided.height.0)?;
        self.holds(tip).then(|| self.chain.iter().take(usize::try_from(count).unwrap_or(0)))
    }

    /// The undecided vertex with this id.
    pub(in crate::engine) fn find(&self, id: Hash) -> Option<&Arc<CheckedVertex>> {
        self.chain.iter().find(|vertex| vertex.id() == id)
    }

    /// Decides the next vertex of the lane, which a checkpoint certifies. It need not be held.
    /// It never enters the chain, so nothing acknowledges or relays it as undecided.
    pub(in crate::engine) fn decide_certified(&mut self, vertex: &Arc<CheckedVertex>) {
        if !self.holds(vertex.tip()) {
            // Whatever is held is on another branch.
            self.chain.clear();
            if rule!(UnsignedRecalled, vertex.signature().is_some()) {
                self.last_decided = Some(Arc::clone(vertex));
            }
        }
        self.decide(vertex.tip());
    }

    /// Takes out the waiting vertex that follows the tip.
    pub(in crate::engine) fn take_next_waiting(&mut self) -> Option<Arc<CheckedVertex>> {
        let next = self.waiting.remove(&self.tip().height.next())?;
        self.weigh();
        Some(next)
    }

    /// Decides everything up to `tip`, which must be held.
    pub(in crate::engine) fn decide(&mut self, tip: Tip) {
        while let Some(vertex) = self.chain.pop_front_if(|v| v.header().height <= tip.height) {
            self.last_decided = Some(vertex);
        }
        self.pinned.retain(|pinned| pinned.height > tip.height);
        self.beside.retain(|height, _| *height > tip.height && !self.pinned.is_empty());
        self.decided = tip;
        self.waiting.retain(|height, _| *height > tip.height);
        self.weigh();
        if self.wanted.as_ref().is_some_and(|wanted| wanted.tip.height <= tip.height) {
            self.wanted = None;
        }
    }
}

#[cfg(test)]
mod tests;
