//! Compares the versions that nodes report.

/// Whether every version in a comma-separated list is at least this major and minor version.
pub(crate) fn at_least(versions: &str, least: (u32, u32)) -> bool {
    versions.split(',').all(|version| {
        let mut numbers = version.trim().split('.').map_while(|number| number.parse().ok());
        numbers.next().zip(numbers.next()).is_some_and(|found| found >= least)
    })
}
