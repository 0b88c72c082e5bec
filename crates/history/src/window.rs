//! Decides how many summaries a pass reads at a time.
//!
//! Reading ahead hides the latency of the bucket, and is wasted if the page ends early. So the
//! window is the number of summaries that the page is still expected to need. For example, a page
//! for 1,000 entries that finds four in each object keeps the full window in flight, and one that
//! finds 400 reads two objects ahead.

use crate::FAN_OUT;

/// Concurrent passes share [`FAN_OUT`], which bounds the reader's memory. Each gets at least this.
const MIN_SHARE: usize = 8;

pub(crate) struct Window {
    size: usize,
    /// The number of summaries that the pass has used.
    used: usize,
    /// The share of the page that the first of them has taken.
    first_fill: f64,
}

impl Window {
    pub(crate) const fn new(size: usize) -> Self {
        Self { size, used: 0, first_fill: 0.0 }
    }

    /// Returns the size of the window while `passes` passes are under way.
    pub(crate) fn size(&self, passes: usize) -> usize {
        self.size.clamp(1, (FAN_OUT / passes.max(1)).max(MIN_SHARE))
    }

    pub(crate) const fn used(&self) -> usize {
        self.used
    }

    /// Notes the use of a summary by a lookup, which may end with any of them. The window doubles
    /// in each round trip, so an early result costs few reads.
    pub(crate) const fn grow(&mut self) {
        self.used += 1;
        self.size += 1;
    }

    /// Notes the use of a summary by a result page, of which the share `fill` is now filled.
    pub(crate) fn adapt(&mut self, fill: f64) {
        self.used += 1;

        // The first summary says little about a count: it brings most of the values, which the
        // later ones only repeat.
        let rate = if self.used == 1 {
            self.first_fill = fill;
            fill
        } else {
            (fill - self.first_fill) / (self.used - 1) as f64
        };
        self.size = if rate > 0.0 { ((1.0 - fill) / rate).ceil() as usize } else { FAN_OUT };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(fills: &[f64]) -> Window {
        let mut window = Window::new(1);
        fills.iter().for_each(|fill| window.adapt(*fill));
        window
    }

    #[test]
    fn window_is_what_the_page_is_expected_to_need() {
        assert_eq!([after(&[]).size(1), after(&[0.0]).size(1)], [1, FAN_OUT]);
        assert_eq!([after(&[0.4]).size(1), after(&[0.4, 0.8]).size(1)], [2, 1]);
        assert_eq!([after(&[0.25]).size(1), after(&[0.25, 0.251]).size(1)], [3, FAN_OUT]);
        assert_eq!(after(&[0.5, 1.5]).size(1), 1);
        assert_eq!([after(&[0.0]).size(2), after(&[0.0]).size(99)], [FAN_OUT / 2, MIN_SHARE]);
    }
}
