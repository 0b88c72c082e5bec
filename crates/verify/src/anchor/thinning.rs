//! What a bundle needs for a verifier with a given maximum delay: its margin, and its cosignatures.

use cretoai_control::api::decode_base64;
use std::{collections::BTreeMap, ops::Range};

/// The time by which a bundle's records reach past its period: the maximum delay, but at least the
/// default one, plus a poll every five minutes and the tolerated skew.
#[must_use]
pub fn bundle_margin_ms(max_delay_ms: u64) -> u64 {
    max_delay_ms.max(15 * 60_000).saturating_add(6 * 60_000)
}

/// Drops needless cosignatures from a range of the witnessed log, page by page.
#[derive(Clone, Debug)]
pub struct Thinning {
    /// Outside it every cosignature stays, because the rules for a period's ends need them.
    inner: Range<u64>,
    /// The longest time between two cosignatures that stay. The rest of the delay is for a record's
    /// way to the witness.
    interval_ms: u64,
    /// For each key, the time of its last cosignature that stayed.
    kept: BTreeMap<Key, u64>,
}

/// A witness's name and key id.
type Key = (String, [u8; 4]);

/// The key and the time of a cosignature. The log's own signature is too short to be one.
fn cosignature(line: &str) -> Option<(Key, u64)> {
    let (name, encoded) = line.trim_end().strip_prefix("— ")?.split_once(' ')?;
    let bytes = decode_base64(encoded).filter(|bytes| bytes.len() >= 4 + 8 + 64)?;
    let (id, rest) = bytes.split_first_chunk::<4>()?;
    let seconds = u64::from_be_bytes(*rest.first_chunk()?);
    Some(((name.to_owned(), *id), seconds.checked_mul(1000)?))
}

impl Thinning {
    /// Starts before the first page. The period is in Unix milliseconds.
    #[must_use]
    pub fn new(period: Range<u64>, max_delay_ms: u64) -> Self {
        let edge_ms = max_delay_ms.saturating_mul(2);
        let inner = period.start.saturating_add(edge_ms)..period.end.saturating_sub(edge_ms);
        Self { inner, interval_ms: max_delay_ms / 3 * 2, kept: BTreeMap::new() }
    }

    /// The page without each cosignature whose key has a next one in time.
    pub fn thin(&mut self, page: &str) -> String {
        let mut lines: Vec<_> = page.split_inclusive('\n').collect();
        let mut pending = BTreeMap::<Key, (usize, u64)>::new();
        for (nth, line) in page.split_inclusive('\n').enumerate() {
            let Some((key, time_ms)) = cosignature(line) else { continue };
            let Some((earlier, earlier_ms)) = pending.insert(key.clone(), (nth, time_ms)) else {
                continue;
            };
            let kept_ms = self.kept.entry(key).or_default();
            let is_in_time =
                (earlier_ms..=kept_ms.saturating_add(self.interval_ms)).contains(&time_ms);
            if is_in_time && *kept_ms <= earlier_ms && self.inner.contains(&earlier_ms) {
                lines[earlier] = "";
            } else {
                *kept_ms = earlier_ms;
            }
        }
        self.kept.extend(pending.into_iter().map(|(key, (_, time_ms))| (key, time_ms)));
        lines.concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cretoai_control::api::encode_base64;

    const MINUTE: u64 = 60_000;

    #[test]
    fn cosignatures_stay_at_both_ends_around_an_outage_and_within_two_thirds_of_the_delay() {
        let line = |name: &str, minute: u64| {
            let signature = [&[1; 4][..], &(minute * 60).to_be_bytes(), &[0; 64]].concat();
            format!("— {name} {}\n", encode_base64(&signature))
        };
        let own = format!("— log {}\n", encode_base64(&[0; 68]));
        let page = |minutes: Range<u64>| {
            let leaf = |minute| format!("leaf\n{}{}", line("a", minute), line("b", minute));
            minutes.map(leaf).collect::<String>() + &own
        };
        let mut thinning = Thinning::new(100 * MINUTE..240 * MINUTE, 15 * MINUTE);
        let text = [page(128..165), page(190..213)].map(|page| thinning.thin(&page)).concat();
        for name in ["a", "b"] {
            let kept: Vec<_> =
                (0..300).filter(|minute| text.contains(&line(name, *minute))).collect();
            assert_eq!(kept, [128, 129, 139, 149, 159, 164, 190, 200, 210, 211, 212]);
        }
        assert_eq!((text.matches("leaf\n").count(), text.matches(&own).count()), (60, 2));
    }
}
