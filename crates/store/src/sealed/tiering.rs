//! Chooses the files of a size-tiered merge, for segments and id files.

use std::ops::Range;

/// The number of segments of a similar size that are merged.
const FAN_IN: usize = 8;
/// The maximum number of segments in one merge, which has them all open.
const MAX_SOURCES: usize = 64;

/// Returns the first run of adjacent small files that is worth merging, as positions in `sizes`.
///
/// A run is due if it has [`FAN_IN`] files of which none dominates, if it reaches half of `target`,
/// or if it has [`MAX_SOURCES`] files. With `is_eager`, any two small neighbours are due. A `None`
/// in `sizes` stands for a gap or a damaged segment, and ends a run.
pub(crate) fn choose(sizes: &[Option<u64>], target: u64, is_eager: bool) -> Option<Range<usize>> {
    (0..sizes.len()).find_map(|start| {
        let small = sizes[start..].iter().map_while(|size| size.filter(|size| *size < target / 2));
        let mut count = 0;
        let mut total = 0;
        let mut largest = 0;
        for size in small.take(MAX_SOURCES) {
            if total + size > target {
                break;
            }
            count += 1;
            total += size;
            largest = size.max(largest);
        }

        let is_tier = count >= FAN_IN && largest <= total / 2;
        let is_due = is_eager || is_tier || total >= target / 2 || count == MAX_SOURCES;
        (count > 1 && is_due).then_some(start..start + count)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_bounds_file_count_and_write_amplification() {
        const TARGET: u64 = 64 << 20;
        for sealed in [30 << 10, 400 << 10, 6 << 20, 40 << 20] {
            let mut sizes = Vec::new();
            let mut copied = 0;
            for count in 1..=1_500 {
                sizes.push(Some(sealed));
                while let Some(chosen) = choose(&sizes, TARGET, false) {
                    let merged: u64 = sizes[chosen.clone()].iter().flatten().sum();
                    assert!(merged <= TARGET);
                    copied += merged;
                    sizes.splice(chosen, [Some(merged)]);
                }
                assert!(sizes.len() as u64 <= count * sealed / (TARGET / 2) + 32, "{sealed}");
            }
            assert!(copied <= 8 * 1_500 * sealed, "{sealed}: {}", copied / (1_500 * sealed));
        }
    }

    #[test]
    fn merge_never_spans_a_gap() {
        assert_eq!(choose(&[Some(1), None, Some(1)], 100, true), None);
        assert_eq!(choose(&[Some(1), None, Some(1), Some(1)], 100, true), Some(2..4));
    }
}
