//! Tests of the module `figures`.

use cretoai_e2e::figures::{
    bytes, due, histogram_percentile, median, milliseconds, percentile, table,
};
use std::time::Duration;

#[test]
fn percentiles_are_values_that_occurred() {
    let values: Vec<f64> = (1..=100).map(f64::from).collect();
    assert_eq!(percentile(&values, 50.0), Some(50.0));
    assert_eq!(percentile(&values, 99.0), Some(99.0));
    assert_eq!(percentile(&values, 100.0), Some(100.0));
    assert_eq!(percentile(&values, 0.0), Some(1.0));
    assert_eq!(percentile(&[7.0], 99.0), Some(7.0));
    assert_eq!(percentile(&[], 50.0), None);
}

#[test]
fn a_percentile_of_a_histogram_lies_within_its_bucket() {
    let buckets = [(1.0, 0.0), (2.0, 50.0), (4.0, 90.0), (f64::INFINITY, 100.0)];
    assert_eq!(histogram_percentile(&buckets, 25.0), Some(1.5));
    assert_eq!(histogram_percentile(&buckets, 70.0), Some(3.0));
    assert_eq!(histogram_percentile(&buckets, 99.0), None);
    assert_eq!(histogram_percentile(&[(1.0, 0.0)], 50.0), None);
    assert_eq!(histogram_percentile(&[], 50.0), None);
}

#[test]
fn a_median_is_the_middle() {
    assert_eq!(median(&[3.0, 1.0, 2.0]), Some(2.0));
    assert_eq!(median(&[4.0, 1.0]), Some(2.5));
    assert_eq!(median(&[]), None);
}

#[test]
fn a_constant_rate_neither_drifts_nor_bunches() {
    for rate in [1, 3, 100, 1_000, 10_000] {
        assert_eq!(due(0, rate), Duration::ZERO);
        assert_eq!(due(u64::from(rate) * 3600, rate), Duration::from_secs(3600));
        let gaps: Vec<Duration> =
            (0..u64::from(rate) * 2).map(|index| due(index + 1, rate) - due(index, rate)).collect();
        let ideal = Duration::from_secs(1) / rate;
        assert!(gaps.iter().all(|gap| gap.abs_diff(ideal) <= Duration::from_nanos(2)), "{rate}");
    }
}

#[test]
fn figures_are_readable() {
    assert_eq!(milliseconds(Some(1.234)), "1.23 ms");
    assert_eq!(milliseconds(Some(45.6)), "46 ms");
    assert_eq!(milliseconds(Some(1500.0)), "1.50 s");
    assert_eq!(milliseconds(None), "-");
    assert_eq!(bytes(52_400_000), "52.4 MB");
    let rows = vec![vec!["a".to_owned(), "10".to_owned()], vec!["long".to_owned(), "5".to_owned()]];
    assert_eq!(table(&["name", "n"], &rows), "name   n\na     10\nlong   5\n");
}
