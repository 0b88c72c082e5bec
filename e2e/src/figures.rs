//! Percentiles, medians and tables: pure.

use std::time::Duration;

/// The `p`-th percentile (0 to 100) by nearest rank of values sorted ascending. No values have
/// none.
pub fn percentile(sorted: &[f64], p: f64) -> Option<f64> {
    let last = sorted.len().checked_sub(1)?;
    let rank = (p / 100.0 * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.saturating_sub(1).min(last)).copied()
}

/// The middle of the values, or the mean of the two middle ones. No values have none.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 {
        return sorted.get(middle).copied();
    }
    let (low, high) = (sorted.get(middle.checked_sub(1)?)?, sorted.get(middle)?);
    Some(f64::midpoint(*low, *high))
}

/// The `p`-th percentile of a histogram of Prometheus, which has for each bound the number of
/// values up to it. Within a bucket the values count as spread evenly. There is none above the last
/// finite bound.
pub fn histogram_percentile(buckets: &[(f64, f64)], p: f64) -> Option<f64> {
    let rank = p / 100.0 * buckets.last()?.1;
    let (mut bound_below, mut below) = (0.0, 0.0);
    for &(bound, count) in buckets {
        if count >= rank && count > below {
            let value = bound_below + (bound - bound_below) * (rank - below) / (count - below);
            return Some(value).filter(|value| value.is_finite());
        }
        (bound_below, below) = (bound, count);
    }
    None
}

/// Milliseconds as people read them.
pub fn milliseconds(value: Option<f64>) -> String {
    match value {
        None => "-".into(),
        Some(value) if value < 10.0 => format!("{value:.2} ms"),
        Some(value) if value < 1000.0 => format!("{value:.0} ms"),
        Some(value) => format!("{:.2} s", value / 1000.0),
    }
}

/// Bytes as people read them.
pub fn bytes(value: u64) -> String {
    let value = value as f64;
    if value < 1e6 {
        format!("{:.0} kB", value / 1e3)
    } else if value < 1e9 {
        format!("{:.1} MB", value / 1e6)
    } else {
        format!("{:.2} GB", value / 1e9)
    }
}

/// Seconds with one digit.
pub fn seconds(value: Duration) -> String {
    format!("{:.1} s", value.as_secs_f64())
}

/// Rows in columns as wide as their widest cell; all but the first column to the right.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain(head.get(column).map(|cell| cell.chars().count())).max().unwrap_or_default()
    };
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded: Vec<String> = cells
            .enumerate()
            .map(|(column, cell)| {
                if column == 0 {
                    format!("{cell:<0$}", width(column))
                } else {
                    format!("{cell:>0$}", width(column))
                }
            })
            .collect();
        format!("{}\n", padded.join("  ").trim_end())
    };
    let mut text = line(&mut head.iter().copied());
    for row in rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
}

/// When payload number `index` of a constant rate is due.
pub fn due(index: u64, rate: u32) -> Duration {
    let (rate, seconds) = (u64::from(rate.max(1)), index / u64::from(rate.max(1)));
    Duration::from_secs(seconds) + Duration::from_nanos((index % rate) * 1_000_000_000 / rate)
}
