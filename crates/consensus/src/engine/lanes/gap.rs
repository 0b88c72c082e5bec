//! Asking an author for vertices that came from it and found no place in its lane.
//!
//! A node refuses a vertex while the lane has no room or no rate left. All later vertices then lack
//! their parents. Their author cannot tell this from a slow link, and sends them again no faster
//! than one takes them. Under a steady load the lane would never catch up.
//!
//! The rule: only the author is asked, and nothing waits for its answer. A made-up gap therefore
//! costs a few requests a second, and as many verifications as they name vertices.

use crate::{
    engine::{Engine, Now, Recipient, Timing},
    message::Message,
};
use cretoai_types::{Height, NodeId, mutants::mutant};
use std::time::Duration;

/// The most vertices of one request. So many full ones fit one answer, and half of a lane's room.
const AT_ONCE: u64 = 12;
/// A request is lost if nothing of its answer came for so many times the patience.
const LOST: u32 = 10;

/// The part of a member's lane that this node saw and does not hold.
#[derive(Debug, Default)]
pub(in crate::engine) struct Gap {
    /// The highest vertex that came from its author.
    seen: Height,
    /// The height that the lane had at the last request.
    above: Height,
    /// The vertices of the answer that are still to come.
    missing: u64,
    /// The time of that request, or of the last vertex of its answer.
    since: Duration,
}

impl Gap {
    /// Notes a vertex from the lane's author. Returns whether it belongs to an answer.
    fn came(&mut self, now: Duration, height: Height, fetched: bool) -> bool {
        self.seen = self.seen.max(height);
        let answers = fetched && self.missing > 0;
        if answers {
            (self.missing, self.since) = (self.missing - 1, now);
        }
        answers
    }

    /// Notes a request for the vertices above `held`, if one is due. Returns its end.
    fn ask(&mut self, now: Duration, held: Height, timing: &Timing) -> Option<Height> {
        let pause = if self.missing > 0 { timing.patience * LOST } else { timing.status / 2 };
        if held >= self.seen || now.saturating_sub(self.since) < pause {
            return None;
        }
        // Where the lane's rate is the limit, most of a long answer would be refused again.
        let grown = held.0.saturating_sub(self.above.0);
        let count = grown.saturating_mul(2).clamp(1, AT_ONCE).min(self.seen.0 - held.0);
        (self.above, self.missing, self.since) = (held, count, now);
        Some(Height(held.0 + count))
    }
}

impl Engine {
    /// Notes a vertex that came from its author. Returns whether the author was asked for it.
    pub(in crate::engine) fn note_in_gap(
        &mut self,
        now: Now,
        author: NodeId,
        at: Height,
        fetched: bool,
    ) -> bool {
        let peer = self.position(author).and_then(|position| self.peers.members.get_mut(position));
        peer.is_some_and(|peer| peer.gap.came(now.at, at, fetched))
    }

    /// Asks a member for the next vertices of the gap in its lane, if there is room for them.
    pub(in crate::engine) fn ask_for_gap(&mut self, now: Now, author: NodeId) {
        let Some((position, lane)) = self.lane_of(author) else { return };
        let above = lane.tip().height;
        let has_room = self.may_grow(now, position) && !lane.is_half_full(self.config.limits.lane);
        if has_room
            && self.has_space_to_fetch(now, author)
            && !mutant!(GapNotFetched)
            && let Some(peer) = self.peers.members.get_mut(position)
            && let Some(up_to) = peer.gap.ask(now.at, above, &self.timing)
        {
            self.send(Recipient::One(author), Message::FetchLane { author, above, up_to });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn an_author_gets_no_more_answers_verified_than_it_was_asked_for() {
        let (mut gap, timing, mut verified) = (Gap::default(), Timing::default(), 0);
        gap.came(ms(0), Height(u64::MAX), false);
        for now in (0..1_000).map(ms) {
            gap.ask(now, Height(0), &timing);
            verified += (0..100).filter(|_| gap.came(now, Height(1), true)).count();
        }
        assert!((1..=40).contains(&verified), "{verified} in a second");
    }

    #[test]
    fn a_request_is_repeated_once_nothing_of_its_answer_has_come_for_a_second() {
        let (mut gap, timing) = (Gap::default(), Timing::default());
        gap.came(ms(0), Height(130), false);
        assert_eq!(gap.ask(ms(50), Height(100), &timing), Some(Height(112)));
        assert!(gap.came(ms(900), Height(101), true));
        assert_eq!(gap.ask(ms(1_800), Height(101), &timing), None);
        assert_eq!(gap.ask(ms(1_900), Height(101), &timing), Some(Height(103)));
        assert_eq!(gap.ask(ms(9_000), Height(130), &timing), None);
    }
}
