//! Exemplars: traces of payloads that the histogram of finality counted. OpenMetrics has a place for
//! them, and the text that the library writes has none.

use super::SECONDS;
use crate::sync::lock;
use cretoai_http_api::unix_ms;
use std::{collections::BTreeMap, sync::Mutex};

/// The newest exemplar of each bucket, as it stands behind the bucket's count. The key is the
/// bucket's line up to the end of the bound.
#[derive(Default)]
pub(super) struct Exemplars(Mutex<BTreeMap<String, String>>);

impl Exemplars {
    pub(super) fn note(&self, seconds: f64, trace: &str) {
        let bound = SECONDS.iter().find(|bound| seconds <= **bound);
        let bound = bound.map_or_else(|| "+Inf".to_owned(), ToString::to_string);
        let bucket = format!("cretoai_finality_time_seconds_bucket{{le=\"{bound}");
        let now = unix_ms();
        let now = format!("{}.{:03}", now / 1000, now % 1000);
        lock(&self.0).insert(bucket, format!(" # {{trace_id=\"{trace}\"}} {seconds} {now}"));
    }

    /// Adds the exemplars to the library's text, and what else OpenMetrics wants: a counter's name
    /// without `_total` above its samples, a point in each bound, and a last line.
    pub(super) fn open_metrics(&self, text: &str) -> String {
        let exemplars = lock(&self.0);
        let mut open = String::with_capacity(text.len() + 4096);
        for line in text.lines() {
            if let Some((labelled, count)) = line.split_once("\"} ") {
                let bound = labelled.split_once("{le=\"").map(|(_, bound)| bound);
                let is_whole = bound.is_some_and(|b| b.bytes().all(|digit| digit.is_ascii_digit()));
                let point = if is_whole { ".0" } else { "" };
                let exemplar = exemplars.get(labelled).map_or("", String::as_str);
                open.extend([labelled, point, "\"} ", count, exemplar]);
            } else if line.starts_with('#') {
                open += &line.replacen("_total ", " ", 1);
            } else {
                open += line;
            }
            open.push('\n');
        }
        open + "# EOF\n"
    }
}
