//! `cretoai count`.

use super::{
    Selection, UNTIL_HINT, advise, duration, explain, has_expired,
    output::{printable, time},
    progress::Progress,
    warn_of_lacking, warn_of_unevaluated,
};
use crate::print;
use anyhow::Result;
use clap::Args;
use cretoai_client::{Client, Counts};
use std::{fmt::Write, time::Duration};

#[derive(Args)]
#[command(mut_arg("table", |flag| flag.hide(true)))]
pub(crate) struct Options {
    #[command(flatten)]
    selection: Selection,
    /// Counts the values of this field, such as actor or user.name. Repeat it for several.
    #[arg(long, value_name = "FIELD", help_heading = "Output")]
    by: Vec<String>,
    /// The most values of each field.
    #[arg(long, value_name = "COUNT", default_value_t = 20, help_heading = "Output")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
    top: u16,
    /// Adds a histogram with intervals of this length, such as 15m or 1d.
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Output")]
    interval: Option<Duration>,
    /// The histogram goes by the times that the events name.
    #[arg(long, requires = "interval", help_heading = "Output")]
    event_time: bool,
}

fn table(counts: &Counts) -> Result<String> {
    let mut text = format!("{}\n", counts.total);
    let width = counts.total.to_string().len().max("COUNT".len());
    let mut section = |head: &str, rows: Vec<(u64, String)>| {
        writeln!(text, "\n{:>width$}  {}", "COUNT", printable(head))?;
        let mut rows = rows.into_iter().filter(|(count, _)| *count > 0);
        rows.try_for_each(|(count, label)| writeln!(text, "{count:>width$}  {label}"))
    };
    for field in &counts.fields {
        let values = field.values.iter().map(|one| (one.count, printable(&one.value)));
        let rest = [(field.other, "(other values)".into()), (field.missing, "(none)".into())];
        section(&field.field, values.chain(rest).collect())?;
    }
    if !counts.histogram.is_empty() || counts.untimed > 0 {
        let intervals = counts.histogram.iter().map(|one| (one.count, time(one.start_ms)));
        section("FROM", intervals.chain([(counts.untimed, "(no event time)".into())]).collect())?;
    }
    Ok(text)
}

pub(crate) async fn run(client: &Client, options: &Options, json: bool) -> Result<()> {
    let mut query = options.selection.query().with("top", options.top);
    query = options.by.iter().fold(query, |query, field| query.with("by", field));
    if let Some(interval) = options.interval {
        query = query.with("interval", interval.as_millis());
        query = query.with("time", if options.event_time { "event" } else { "record" });
    }
    let (client, mut progress) = (options.selection.client(client), Progress::new());
    let counted = client.count_with_progress(&query, |share, total| progress.show(share, total));
    let counted = counted.await;
    progress.clear();
    let counts = counted.map_err(|error| explain(error, &query))?;
    if counts.total == 0 {
        options.selection.warn_of_unknown_topics(&client).await;
        if options.selection.until.is_some() {
            advise(UNTIL_HINT);
        }
    }
    warn_of_lacking(&counts.lacking);
    if counts.missing_event_time > 0 {
        eprintln!(
            "cretoai: the period leaves out {} events without an event time; the query \
             `NOT eventTime:*` finds them",
            counts.missing_event_time
        );
    }
    if let Some(warning) = &counts.warning {
        eprintln!("cretoai: the result may be incomplete: {}", printable(warning));
    }
    if let Some(advice) = &counts.advice {
        advise(advice);
    }
    warn_of_unevaluated(counts.unevaluated, "possibly not counted");
    if !counts.complete && !has_expired(&counts.advice_codes) {
        eprintln!("cretoai: the server lacks some records of this period; they are not counted");
    }
    for field in counts.fields.iter().filter(|field| field.approximate) {
        let name = printable(&field.field);
        eprintln!("cretoai: {name} has too many values; its counts are lower bounds");
    }
    print(if json { serde_json::to_string(&counts)? + "\n" } else { table(&counts)? }.as_bytes())
}
