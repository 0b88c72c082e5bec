//! Notices at the poll what would leave a gap in a later audit.

use cretoai_verify::{anchor::Observation, audit::CLOCK_SKEW_MS};

/// Why an anchor will not count in full, given the one before it.
pub(super) fn doubt(
    previous: Option<Observation>,
    new: Observation,
    delay_ms: u64,
) -> Option<String> {
    let (seen_ms, time_ms) = (new.seen_ms, new.anchor.time_ms);
    if time_ms > seen_ms + CLOCK_SKEW_MS {
        let ahead = (time_ms - seen_ms) / 1000;
        return Some(format!(
            "the newest record is dated {ahead} s ahead; check this machine's clock, and then the \
             validators'"
        ));
    }
    let previous = previous?;
    if previous.seen_ms > seen_ms + CLOCK_SKEW_MS {
        let back = (previous.seen_ms - seen_ms) / 1000;
        return Some(format!("this machine's clock went back by {back} s since the last poll"));
    }
    let is_new = !new.anchor.is_genesis() && new.anchor != previous.anchor;
    let was_watching = seen_ms.saturating_sub(previous.seen_ms) <= delay_ms;
    let age_ms = seen_ms.saturating_sub(time_ms);
    (is_new && was_watching && age_ms > delay_ms).then(|| {
        format!(
            "record {} appeared {} s after its date; check this machine's clock, and then the \
             validators'",
            new.anchor.sequence,
            age_ms / 1000
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_types::{Hash, Sequence};
    use cretoai_verify::anchor::Anchor;

    #[test]
    fn clock_that_is_off_is_noticed_and_a_quiet_chain_or_an_outage_is_not() {
        let seen = |(seen, time): (u64, u64)| {
            let anchor = Anchor::new(Hash::ZERO, Sequence(time), Hash::ZERO, time * 1000);
            Observation::new(0, seen * 1000, anchor)
        };
        for (previous, new, expected) in [
            ((5000, 4990), (5060, 5119), ""),
            ((5000, 4990), (5060, 5150), "90 s ahead"),
            ((9000, 4990), (5060, 4990), "went back by 3940 s"),
            ((5000, 1000), (5060, 1060), "appeared 4000 s after"),
            ((5000, 1000), (5060, 1000), ""),
            ((1000, 1000), (5060, 1060), ""),
        ] {
            let found = doubt(Some(seen(previous)), seen(new), 900_000);
            assert_eq!(found.is_some(), !expected.is_empty(), "{new:?}");
            assert!(found.unwrap_or_default().contains(expected), "{new:?}");
        }
    }
}
