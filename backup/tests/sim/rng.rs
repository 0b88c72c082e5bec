//! Random numbers that depend on nothing but a seed.

/// An endless stream of BLAKE3 output.
pub struct Rng(blake3::OutputReader);

impl Rng {
    /// Streams with different purposes are independent, so a change in the order of the product's
    /// requests leaves the choice of steps and faults alone.
    pub fn new(seed: u64, purpose: &str) -> Self {
        Self(blake3::Hasher::new_derive_key(purpose).update(&seed.to_le_bytes()).finalize_xof())
    }

    /// Returns a number in `low..=high`.
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        low + u64::from_le_bytes(bytes) % (high - low + 1)
    }

    pub fn percent(&mut self, chance: u64) -> bool {
        self.range(0, 99) < chance
    }

    /// Returns one of `items`, unless there is none.
    pub fn choose<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.range(0, items.len().saturating_sub(1) as u64) as usize)
    }

    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *self.choose(items).unwrap()
    }
}
