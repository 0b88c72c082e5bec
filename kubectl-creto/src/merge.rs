//! Merges the logs of several pods by the time at which their lines were written.
//!
//! [`merge`] does so for complete logs, and [`Window`] for the live lines of `logs --follow`.

use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;

/// A line of a pod's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// When the kubelet received the line.
    pub at: Timestamp,
    /// The pod.
    pub pod: String,
    /// The output of the process.
    pub text: String,
}

impl Line {
    /// Parses a line as the API server gives it with `timestamps=true`.
    ///
    /// A line without a time is the rest of one that was cut, and gets that line's time, `before`.
    pub fn parse(pod: &str, raw: &str, before: Timestamp) -> Self {
        let parsed =
            raw.split_once(' ').and_then(|(at, text)| Some((at.parse::<Timestamp>().ok()?, text)));
        let (at, text) = parsed.unwrap_or((before, raw));
        Self { at, pod: pod.into(), text: text.into() }
    }
}

/// Parses all lines of one log.
pub fn lines(pod: &str, log: &str) -> Vec<Line> {
    let mut at = Timestamp::MIN;
    let mut lines = Vec::new();
    for raw in log.lines() {
        let line = Line::parse(pod, raw, at);
        at = line.at;
        lines.push(line);
    }
    lines
}

/// Merges logs by time. The lines of one pod keep their order, even if its clock was set back.
pub fn merge(logs: Vec<Vec<Line>>) -> Vec<Line> {
    let mut all = Vec::new();
    for log in logs {
        // A line is sorted by the latest time that its pod has reached, which never decreases. The
        // sort is stable, so lines with the same such time stay in order.
        let mut latest = Timestamp::MIN;
        for line in log {
            latest = latest.max(line.at);
            all.push((latest, line));
        }
    }
    all.sort_by_key(|(at, _)| *at);
    all.into_iter().map(|(_, line)| line).collect()
}

/// A buffer that sorts the lines which arrive live.
///
/// The caller calls [`Window::turn`] at a fixed interval. Each line is held back for one such turn,
/// so that an older line of another pod which arrives later can still be printed before it.
#[derive(Debug, Default)]
pub struct Window {
    waiting: Vec<Line>,
    /// The newest time in the buffer at the last turn. Lines up to it are due at the next turn.
    due_until: Option<Timestamp>,
    /// The time of the newest line of each pod.
    newest: BTreeMap<String, Timestamp>,
}

impl Window {
    /// Buffers a line until it is due.
    pub fn push(&mut self, line: Line) {
        let newest = self.newest.entry(line.pod.clone()).or_insert(Timestamp::MIN);
        *newest = line.at.max(*newest);
        self.waiting.push(line);
    }

    /// Begins the next turn. Returns the lines that were there at the last one, in order.
    pub fn turn(&mut self) -> Vec<Line> {
        let due_until = self.due_until.take();
        self.due_until = self.waiting.iter().map(|line| line.at).max();
        let Some(due_until) = due_until else { return Vec::new() };

        let (mut due, waiting): (Vec<Line>, Vec<Line>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|line| line.at <= due_until);
        self.waiting = waiting;
        due.sort_by_key(|line| line.at);
        due
    }

    /// Returns the time of the newest line of `pod`, after which a broken stream has to resume.
    pub fn newest(&self, pod: &str) -> Option<Timestamp> {
        self.newest.get(pod).copied()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    fn line(pod: &str, second: i64, text: &str) -> Line {
        Line { at: at(second), pod: pod.into(), text: text.into() }
    }

    fn texts(lines: &[Line]) -> Vec<&str> {
        lines.iter().map(|line| line.text.as_str()).collect()
    }

    #[test]
    fn logs_are_merged_by_time_and_each_keeps_its_order() {
        let first = "2026-12-17T20:00:00.000000001Z a1\n2026-12-17T20:00:02Z a2\nrest of a2\n\
                     2026-12-17T20:00:01Z a3, after the clock was set back\n";
        let second = "2026-12-17T20:00:01.5Z b1\n2026-12-17T20:00:03Z  b2 begins with a space\n";
        let merged = merge(vec![lines("a", first), lines("b", second)]);
        let expected = [
            "a1",
            "b1",
            "a2",
            "rest of a2",
            "a3, after the clock was set back",
            " b2 begins with a space",
        ];
        assert_eq!(texts(&merged), expected);
        assert_eq!(merged.iter().filter(|line| line.pod == "a").count(), 4);
    }

    #[test]
    fn a_live_line_waits_for_those_of_other_pods() {
        let mut window = Window::default();
        window.push(line("a", 5, "a5"));
        assert!(window.turn().is_empty());
        window.push(line("b", 4, "b4"));
        window.push(line("b", 6, "b6"));
        assert_eq!(texts(&window.turn()), ["b4", "a5"]);
        window.push(line("b", 7, "b7"));
        assert_eq!(texts(&window.turn()), ["b6"]);
        assert_eq!(texts(&window.turn()), ["b7"]);
        assert!(window.turn().is_empty());
        assert_eq!(window.newest("b"), Some(at(7)));
    }
}
