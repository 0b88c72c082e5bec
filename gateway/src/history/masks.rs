//! The masks of the archive's and the nodes' orders together.

use cretoai_erasure::Masks;
use std::sync::Arc;
use tokio::sync::watch;

/// Keeps the last union, because building one takes time in proportion to all orders ever made.
#[derive(Default)]
pub(super) struct MaskUnion {
    /// The archive's masks, the nodes' masks, and their union.
    last: watch::Sender<[Arc<Masks>; 3]>,
}

impl MaskUnion {
    /// Both sources return the same allocation until they learn of another order.
    pub(super) fn of(&self, archived: Arc<Masks>, live: Arc<Masks>) -> Arc<Masks> {
        if live.orders().is_empty() {
            return archived;
        }
        let [known_archived, known_live, union] = self.last.borrow().clone();
        if Arc::ptr_eq(&known_archived, &archived) && Arc::ptr_eq(&known_live, &live) {
            return union;
        }
        let union = Arc::new(archived.orders().iter().chain(live.orders()).cloned().collect());
        self.last.send_replace([archived, live, Arc::clone(&union)]);
        union
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_erasure::{Order, Reason, RecordedOrder, Target, Verb};

    fn hiding(sequence: u64) -> Arc<Masks> {
        let targets = vec![Target::new("audit", [(sequence - 1, 0)])];
        let order = Order { time_ms: sequence, verb: Verb::Hide, reason: Reason::Secret, targets };
        Arc::new(Masks::from_iter([RecordedOrder { sequence, recorded_ms: 0, order }]))
    }

    #[test]
    fn union_is_built_again_only_after_a_new_order() {
        let (cache, archived, live) = (MaskUnion::default(), hiding(2), hiding(4));
        let first = cache.of(Arc::clone(&archived), Arc::clone(&live));
        assert!(Arc::ptr_eq(&archived, &cache.of(Arc::clone(&archived), Arc::default())));
        assert!(Arc::ptr_eq(&first, &cache.of(Arc::clone(&archived), Arc::clone(&live))));
        let sequences =
            |masks: Arc<Masks>| masks.orders().iter().map(|it| it.sequence).collect::<Vec<_>>();
        assert_eq!(sequences(first), [2, 4]);
        assert_eq!(sequences(cache.of(archived, hiding(6))), [2, 6]);
        assert_eq!(sequences(cache.of(hiding(3), live)), [3, 4]);
    }
}
