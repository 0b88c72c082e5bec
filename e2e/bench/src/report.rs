//! The table, and the JSON.

use super::{Arguments, PAYLOAD, nodes};
use anyhow::{Context, Result};
use cretoai_e2e::{
    figures::{bytes, median, milliseconds, table},
    load::Outcome,
};
use serde_json::{Value, json};

/// The figures of one run.
#[derive(Clone, Debug)]
pub struct Run {
    /// Payloads per second that were offered.
    pub rate: u32,
    /// The client's figures.
    pub outcome: Outcome,
    /// Processors that the nodes kept busy, all together.
    pub cpu: f64,
    /// Bytes of memory of the largest node.
    pub resident: u64,
    /// Bytes that all nodes sent to the disk in the measured time.
    pub written: u64,
    /// Bytes of all nodes' folders after it.
    pub on_disk: u64,
}

impl Run {
    /// The bytes that a node wrote for each byte of the payloads that were final in the measured
    /// time. Nothing if one of the two is unknown.
    fn per_byte(&self) -> Option<f64> {
        let seconds = self.outcome.due as f64 / f64::from(self.rate);
        let payloads = self.outcome.throughput * seconds;
        let per_byte = self.written as f64 / (payloads * (PAYLOAD * nodes::COUNT) as f64);
        Some(per_byte).filter(|value| value.is_finite() && *value > 0.0)
    }

    pub(super) fn json(&self, system: &str) -> Value {
        json!({
            "system": system,
            "rate": self.rate,
            "client": self.outcome,
            "nodesCpu": self.cpu,
            "residentBytesOfLargestNode": self.resident,
            "writtenBytesOfAllNodes": self.written,
            "diskBytesOfAllNodes": self.on_disk,
        })
    }
}

/// The medians of the runs at one rate.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Line {
    pub(super) rate: u32,
    throughput: f64,
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    pub(super) cpu: f64,
    resident: f64,
    written: f64,
    per_byte: Option<f64>,
    on_disk: f64,
    refused: f64,
    pub(super) failed: f64,
}

pub(super) fn line(rate: u32, runs: &[Run]) -> Line {
    let of = |figure: &dyn Fn(&Run) -> Option<f64>| {
        median(&runs.iter().filter(|run| run.rate == rate).filter_map(figure).collect::<Vec<_>>())
    };
    // A run without a figure is one that was too slow for it.
    let latency = |figure: &dyn Fn(&Run) -> Option<f64>| {
        of(&|run| Some(figure(run).unwrap_or(f64::INFINITY))).filter(|value| value.is_finite())
    };
    let share =
        |figure: &dyn Fn(&Run) -> u64| of(&|run| Some(figure(run) as f64)).unwrap_or_default();
    Line {
        rate,
        throughput: of(&|run| Some(run.outcome.throughput)).unwrap_or_default(),
        p50_ms: latency(&|run| run.outcome.p50_ms),
        p99_ms: latency(&|run| run.outcome.p99_ms),
        cpu: of(&|run| Some(run.cpu)).unwrap_or_default(),
        resident: share(&|run| run.resident),
        written: share(&|run| run.written),
        per_byte: of(&Run::per_byte),
        on_disk: share(&|run| run.on_disk),
        refused: share(&|run| run.outcome.refused),
        failed: share(&|run| run.outcome.failed),
    }
}

impl Line {
    /// Whether nearly all payloads were final within the measured time.
    pub(super) fn is_reached(&self) -> bool {
        self.throughput >= 0.99 * f64::from(self.rate)
    }

    pub(super) fn cells(&self) -> Vec<String> {
        vec![
            format!("{}/s", self.rate),
            format!("{:.0}", self.throughput),
            milliseconds(self.p50_ms),
            milliseconds(self.p99_ms),
            format!("{:.2}", self.cpu),
            bytes(self.resident as u64),
            bytes(self.written as u64),
            self.per_byte.map_or_else(|| "-".into(), |value| format!("{value:.1}")),
            bytes(self.on_disk as u64),
            format!("{:.0}", self.refused),
            format!("{:.0}", self.failed),
        ]
    }

    pub(super) fn json(&self, system: &str) -> Value {
        json!({
            "system": system,
            "rate": self.rate,
            "throughput": self.throughput,
            "p50Ms": self.p50_ms,
            "p99Ms": self.p99_ms,
            "nodesCpu": self.cpu,
            "residentBytesOfLargestNode": self.resident,
            "writtenBytesOfAllNodes": self.written,
            "writtenPerPayloadByte": self.per_byte,
            "diskBytesOfAllNodes": self.on_disk,
            "refused": self.refused,
            "failed": self.failed,
        })
    }
}

pub(super) const HEAD: [&str; 11] = [
    "offered",
    "tx/s",
    "p50",
    "p99",
    "processors",
    "memory",
    "written",
    "per byte",
    "on disk",
    "refused",
    "failed",
];

/// Prints the table and writes the file.
///
/// # Errors
/// The file cannot be written.
pub(super) fn write(arguments: &Arguments, lines: &[Line], runs: &[Run]) -> Result<()> {
    println!("\n{}", table(&HEAD, &lines.iter().map(Line::cells).collect::<Vec<_>>()));
    println!(
        "medians of {} runs. tx/s: final within the measured {} s. Latency: from when a payload \
         was due until it was",
        arguments.runs, arguments.seconds
    );
    println!(
        "final. processors: of the {} nodes together, of {} in this machine, which the client \
         shares. memory: the largest node.",
        nodes::COUNT,
        processors()
    );
    println!(
        "written, on disk: all nodes together, within the measured time and after it. per byte: \
         written by a node for"
    );
    println!(
        "each byte of a payload. failed: not final 10 s after it; -: too many of them for this \
         figure."
    );
    for line in lines.iter().filter(|line| !line.is_reached()) {
        println!(
            "{} payloads/s could not be carried: this machine reached {:.0}/s, and the latency is \
             that of an overload.",
            line.rate, line.throughput
        );
    }
    let medians: Vec<_> = lines.iter().map(|line| line.json("Creto")).collect();
    let all: Vec<_> = runs.iter().map(|run| run.json("Creto")).collect();
    save(arguments, &medians, &all)
}

/// Writes the file that `scripts/bench/plots` draws.
///
/// # Errors
/// The file cannot be written.
pub(super) fn save(arguments: &Arguments, medians: &[Value], all: &[Value]) -> Result<()> {
    let document = json!({
        "taken": arguments.taken,
        "nodes": nodes::COUNT,
        "payloadBytes": PAYLOAD,
        "payloadsPerRequest": arguments.batch,
        "warmupSeconds": arguments.warmup,
        "measuredSeconds": arguments.seconds,
        "runs": arguments.runs,
        "processors": processors(),
        "version": env!("CARGO_PKG_VERSION"),
        "medians": medians,
        "all": all,
    });
    std::fs::write(&arguments.out, format!("{document:#}\n"))
        .with_context(|| format!("writing {}", arguments.out.display()))
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_holds_the_medians_of_its_rate_alone() {
        let run = |rate, throughput, p50_ms| Run {
            rate,
            outcome: Outcome { throughput, p50_ms, ..Outcome::default() },
            cpu: 1.0,
            resident: 1_000_000,
            written: 0,
            on_disk: 0,
        };
        let runs = [
            run(100, 99.0, Some(3.0)),
            run(100, 100.0, Some(1.0)),
            run(100, 90.0, None),
            run(1000, 5.0, Some(9.0)),
        ];
        let line = line(100, &runs);
        assert_eq!((line.throughput, line.p50_ms, line.p99_ms), (99.0, Some(3.0), None));
        assert_eq!(line.cells().len(), HEAD.len());
    }

    #[test]
    fn written_bytes_are_divided_by_those_of_the_payloads_on_each_node() {
        let run = |throughput, written| {
            let outcome = Outcome { throughput, due: 1_500, ..Outcome::default() };
            Run { rate: 100, outcome, cpu: 1.0, resident: 0, written, on_disk: 0 }
        };
        // 750 payloads of 512 B on four nodes.
        assert_eq!(run(50.0, 3 * 750 * 512 * 4).per_byte(), Some(3.0));
        assert_eq!(run(50.0, 0).per_byte(), None);
        assert_eq!(run(0.0, 1).per_byte(), None);
    }
}
