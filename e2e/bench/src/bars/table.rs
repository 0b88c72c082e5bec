//! Table rows that show a figure beside its bar. Each is printed as soon as it is known, so a later
//! failure loses nothing. A figure that could not be taken is not finite, and misses its bar.

use cretoai_e2e::figures::{self, milliseconds};

/// The limit for a figure or a ratio.
#[derive(Clone, Copy, Debug)]
pub enum Bar {
    AtMost(f64),
    AtLeast(f64),
    None,
}

/// Formats a figure.
pub type Unit = fn(f64) -> String;

pub fn ms(value: f64) -> String {
    milliseconds(Some(value))
}

pub fn whole(value: f64) -> String {
    format!("{value:.0}")
}

pub fn decimal(value: f64) -> String {
    format!("{value:.2}")
}

pub fn bytes(value: f64) -> String {
    match value {
        ..10_000.0 => format!("{value:.0} B"),
        ..100_000.0 => format!("{:.1} kB", value / 1e3),
        _ => figures::bytes(value as u64),
    }
}

impl Bar {
    fn verdict(self, value: f64, unit: Unit) -> String {
        let (sign, limit, is_met) = match self {
            Self::AtMost(limit) => ("<=", limit, value <= limit),
            Self::AtLeast(limit) => (">=", limit, value >= limit),
            Self::None => return String::new(),
        };
        let verdict = if is_met && value.is_finite() { "met" } else { "MISSED" };
        format!("{sign} {:<9}{verdict}", unit(limit))
    }
}

fn cell(value: f64, unit: Unit) -> String {
    if value.is_finite() { unit(value) } else { "-".to_owned() }
}

fn print(name: &str, [base, value, ratio]: [&str; 3], bar: &str) {
    println!("{}", format!("{name:<50}{base:>11}{value:>11}{ratio:>7}  {bar}").trim_end());
}

/// Starts a table, with the names of the baseline and of what is measured.
pub fn head(title: &str, [base, value]: [&str; 2]) {
    println!();
    print(title, [base, value, if base.is_empty() { "" } else { "ratio" }], "bar");
}

fn quotient([base, value]: [f64; 2]) -> f64 {
    if base.is_finite() { value / base } else { f64::NAN }
}

fn row(name: &str, figures: [f64; 2], unit: Unit, verdict: &str) {
    let [base, value] = figures.map(|figure| cell(figure, unit));
    print(name, [&base, &value, &cell(quotient(figures), decimal)], verdict);
}

/// A row whose bar applies to the ratio of a figure to its baseline.
pub fn ratio(name: &str, figures: [f64; 2], unit: Unit, bar: Bar) {
    row(name, figures, unit, &bar.verdict(quotient(figures), |limit| format!("{limit}x")));
}

/// A row whose bar applies to the figure itself, beside a baseline.
pub fn beside(name: &str, figures: [f64; 2], unit: Unit, bar: Bar) {
    row(name, figures, unit, &bar.verdict(figures[1], unit));
}

/// A row without a baseline.
pub fn figure(name: &str, value: f64, unit: Unit, bar: Bar) {
    print(name, ["", &cell(value, unit), ""], &bar.verdict(value, unit));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_figure_or_baseline_misses_any_bar() {
        let is_met = |bar: Bar, figures| bar.verdict(quotient(figures), whole).ends_with("met");
        assert!(is_met(Bar::AtMost(1.5), [2.0, 3.0]) && is_met(Bar::AtLeast(1.5), [2.0, 3.0]));
        assert!(!is_met(Bar::AtMost(1.4), [2.0, 3.0]) && !is_met(Bar::AtLeast(1.6), [2.0, 3.0]));
        for figures in [[f64::INFINITY, 1.0], [1.0, f64::INFINITY], [f64::NAN, 1.0], [0.0, 1.0]] {
            assert!(!is_met(Bar::AtMost(1.0), figures) && !is_met(Bar::AtLeast(1.0), figures));
        }
    }
}
