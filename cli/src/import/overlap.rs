//! Decides for each event of a file whether it is new, a repeat or hidden.
//!
//! Equal lines are separate events: the nth of them in a file is a repeat if the topic has n, or
//! gets n with the earlier files of the run. No search confirms a hidden event, so an event is
//! hidden if the journal has it more often than a search finds it.

use super::{
    known::{Delivery, Known, Tally},
    plan::{File, MIN_SHARED_EVENTS},
};

/// So many consecutive equal events are an overlap even if they name no time, and both files go on.
const LONG_OVERLAP: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    New,
    Repeat,
    Hidden,
}

/// What the flags and the topic say about one file.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub(super) skips_stored: bool,
    pub(super) accepts_hidden: bool,
    /// Whether the topic may have hidden entries.
    pub(super) may_hide: bool,
    /// Whether some of those are recent enough to be the journal's unconfirmed copies.
    pub(super) may_hide_unconfirmed: bool,
    /// Whether the chain was restored, and so may lack what the journal has.
    pub(super) is_restored: bool,
}

impl Policy {
    /// Whether only the ledger can settle an event that a file has `count` times.
    pub(super) fn needs_lookup(self, tally: &Tally, count: usize) -> bool {
        ((self.may_hide || self.is_restored) && tally.journal > 0)
            || tally.delivery == Delivery::Abandoned
            || (self.skips_stored && count > tally.journal + tally.found + tally.planned)
    }

    /// Classifies the nth copy of an event in a file, from 0. `visible` is the number of copies
    /// that a search has found, if there was one. An event `recurs` if an earlier run has imported
    /// it from the same file, and none has left it out as hidden.
    fn classify(self, tally: &Tally, visible: Option<usize>, recurs: bool, nth: usize) -> Class {
        let confirmed = tally.journal - tally.unconfirmed;
        let expected = if self.may_hide_unconfirmed { tally.journal } else { confirmed };
        let may_hide = self.may_hide && expected > visible.unwrap_or(0);
        let served = match (visible, tally.delivery) {
            (Some(visible), Delivery::Resumed) if self.accepts_hidden || !may_hide => {
                visible.max(tally.journal)
            }
            (Some(visible), _) if may_hide || self.is_restored => visible,
            (None, _) if may_hide && !self.accepts_hidden => tally.found,
            (visible, Delivery::Abandoned) => visible.unwrap_or(0),
            // What the journal has beyond that is pruned, or about to be stored.
            (visible, _) => visible.unwrap_or(0).max(tally.journal + tally.found),
        };
        let hidden = if may_hide { expected.saturating_sub(served) } else { 0 };
        // Once all copies are hidden, a further one would publish their content as well. A line
        // that recurs in a growing log, such as a health check's, needs a search that shows this.
        let is_shown = visible.is_some() && (confirmed > 0 || tally.delivery != Delivery::Resumed);
        let is_secret = hidden > 0 && served == 0 && (is_shown || !recurs);
        let is_hidden = is_secret || (served..served + hidden).contains(&nth);
        let left_out = if self.accepts_hidden { 0 } else { hidden };
        let is_repeat = nth < served + left_out + tally.planned;
        // An earlier file of the run may publish a hidden event, which this one then repeats.
        if is_hidden && !(self.accepts_hidden && is_repeat) {
            Class::Hidden
        } else if is_repeat {
            Class::Repeat
        } else {
            Class::New
        }
    }

    /// Notes in a file what becomes of the equal events that have these numbers.
    pub(super) fn decide(
        self,
        file: &mut File,
        numbers: &[u64],
        tally: &mut Tally,
        visible: Option<usize>,
    ) {
        let before = *tally;
        let was_hidden = |number| file.hidden_earlier.binary_search(number).is_ok();
        let recurs = numbers[0] < file.next && !numbers.iter().any(was_hidden);
        for (nth, &number) in numbers.iter().enumerate() {
            if !file.is_candidate(number) {
                continue;
            }
            match self.classify(&before, visible, recurs, nth) {
                Class::Hidden if !self.accepts_hidden => {
                    file.hidden.push(number);
                    file.uncounted.extend((number >= file.next).then_some(number));
                    let confirmed = before.journal - before.unconfirmed;
                    file.maybe_lost += u64::from(confirmed <= visible.unwrap_or(0));
                }
                Class::Repeat if self.skips_stored => {
                    file.stored.push(number);
                    if nth < tally.journal + tally.found + before.planned {
                        file.uncounted.push(number);
                    } else {
                        tally.found += 1;
                    }
                }
                class => {
                    file.repeats += u64::from(class == Class::Repeat);
                    file.published += u64::from(class == Class::Hidden);
                    tally.planned += 1;
                }
            }
        }
    }
}

/// Whether a file starts or ends with consecutive events of an earlier import, which chance does
/// not explain. Two daily logs may share a banner or a nightly job, but those lines name no time,
/// and both logs go on differently.
pub(super) fn continues_earlier_import(file: &File, known: &Known) -> bool {
    let first = if file.names_times { file.next.max(file.shared_start) } else { file.next };
    let numbers = first..file.fingerprint.count;
    let is_overlap = |numbers: &mut dyn Iterator<Item = u64>, step: i64| {
        let (mut expected, mut shared, mut reaches_an_end) = (None, 0, true);
        for number in numbers {
            let tally = known.get(file, number).filter(|tally| tally.journal == 1);
            let origin = tally.map(|tally| tally.origin).filter(|origin| {
                Some(origin.0) != file.source && expected.is_none_or(|next| next == *origin)
            });
            let Some((source, place)) = origin else {
                reaches_an_end = expected.is_some_and(|(id, place)| place >= known.lengths[id]);
                break;
            };
            expected = Some((source, place.wrapping_add_signed(step)));
            let is_hidden = file.hidden.binary_search(&number).is_ok();
            shared += usize::from(number >= file.shared_start && !is_hidden);
        }
        shared >= if file.names_times || reaches_an_end { MIN_SHARED_EVENTS } else { LONG_OVERLAP }
    };
    let in_order = |step: i64| {
        is_overlap(&mut numbers.clone(), step) || is_overlap(&mut numbers.clone().rev(), -step)
    };
    file.repeats > 0 && (in_order(1) || (file.names_times && in_order(-1)))
}

#[cfg(test)]
mod tests {
    use super::{Class::*, Delivery::*, *};

    #[test]
    fn copies_are_repeats_as_far_as_they_are_served_and_then_hidden() {
        for (may_hide, delivery, visible, expected) in [
            (false, Final, None, [Repeat, Repeat, New]),
            (false, Final, Some(0), [Repeat, Repeat, New]),
            (false, Final, Some(3), [Repeat, Repeat, Repeat]),
            (false, Abandoned, Some(1), [Repeat, New, New]),
            (true, Final, Some(2), [Repeat, Repeat, New]),
            (true, Final, Some(1), [Repeat, Hidden, New]),
            (true, Final, Some(0), [Hidden, Hidden, Hidden]),
            (true, Resumed, Some(0), [Repeat, Repeat, New]),
            (true, Abandoned, Some(0), [New, New, New]),
            (true, Final, None, [Hidden, Hidden, Hidden]),
        ] {
            let policy = Policy {
                skips_stored: false,
                accepts_hidden: false,
                may_hide,
                may_hide_unconfirmed: false,
                is_restored: false,
            };
            let unconfirmed = if delivery == Final { 0 } else { 2 };
            let tally = Tally { journal: 2, unconfirmed, delivery, ..Tally::default() };
            let classes = [0, 1, 2].map(|nth| policy.classify(&tally, visible, false, nth));
            assert_eq!(classes, expected, "{may_hide} {delivery:?} {visible:?}");
        }
    }
}
