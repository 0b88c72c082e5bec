//! `cretoai count`.

use super::{
    Selection, UNTIL_HINT, advise, duration, explain,
    groups::GroupOptions,
    output::{counted_value, printable, time},
    progress::Progress,
    warn_of_lacking, warn_of_unevaluated,
};
use crate::print;
use anyhow::Result;
use clap::{ArgGroup, Args};
use cretoai_args::{text::shell_word, zone::UnknownZone};
use cretoai_client::{Client, Counts, Error};
use jiff::{Timestamp, tz::TimeZone};
use std::{fmt::Write, time::Duration};

#[derive(Args)]
#[command(mut_arg("table", |flag| flag.hide(true)))]
#[command(group(ArgGroup::new("timed").args(["interval", "group_by"]).multiple(true)))]
pub(crate) struct Options {
    #[command(flatten)]
    selection: Selection,
    /// Counts the values of this field, such as actor or user.name. Repeat it for a table of each.
    #[arg(long, value_name = "FIELD", help_heading = "Output")]
    by: Vec<String>,
    #[command(flatten, next_help_heading = "Output")]
    groups: GroupOptions,
    /// The most values of each field, and the most groups.
    #[arg(long, value_name = "COUNT", default_value_t = 20, help_heading = "Output")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
    top: u16,
    /// Adds a histogram with intervals of this length, such as 15m or 1d.
    #[arg(long, value_name = "DURATION", value_parser = duration, help_heading = "Output")]
    interval: Option<Duration>,
    /// Dates and times are read and printed in this zone, such as Europe/Berlin or +05:30. Intervals
    /// of whole days start at its midnight, and those of whole weeks on a Monday.
    #[arg(long, value_name = "ZONE", value_parser = zone, allow_hyphen_values = true)]
    #[arg(help_heading = "Output")]
    time_zone: Option<(String, TimeZone)>,
    /// The histogram and the groups go by the times that the events name.
    #[arg(long, requires = "timed", help_heading = "Output")]
    event_time: bool,
}

fn zone(name: &str) -> Result<(String, TimeZone), UnknownZone> {
    Ok((name.trim().to_owned(), cretoai_args::zone::parse(name)?))
}

impl Options {
    fn time(&self, time_ms: u64) -> String {
        let instant =
            i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        match self.time_zone.as_ref().zip(instant) {
            Some(((_, zone), at)) => format!("{:.3}", at.display_with_offset(zone.to_offset(at))),
            None => time(time_ms),
        }
    }
}

fn table(counts: &Counts, time: impl Fn(u64) -> String) -> Result<String> {
    let mut text = format!("{}\n", counts.total);
    let width = counts.total.to_string().len().max("COUNT".len());
    let mut section = |head: &str, rows: Vec<(u64, String)>| {
        writeln!(text, "\n{:>width$}  {}", "COUNT", printable(head))?;
        let mut rows = rows.into_iter().filter(|(count, _)| *count > 0);
        rows.try_for_each(|(count, label)| writeln!(text, "{count:>width$}  {label}"))
    };
    for field in &counts.fields {
        let values = field.values.iter().map(|one| (one.count, counted_value(&one.value)));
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
    let zone = options.time_zone.as_ref().map_or(TimeZone::UTC, |(_, zone)| zone.clone());
    let mut query = options.selection.query(&zone)?.with("top", options.top);
    query = options.by.iter().fold(query, |query, field| query.with("by", field));
    query = options.groups.add_to(query, options.top.into())?;
    let last_before = options.groups.last_before(&zone)?;
    if let Some(interval) = options.interval {
        query = query.with("interval", interval.as_millis());
    }
    // The server needs the zone for its calendar, and for the dates within a query.
    let needs_zone = query.parameters().any(|(name, _)| matches!(name, "interval" | "q"));
    if let Some((name, _)) = options.time_zone.as_ref().filter(|_| needs_zone) {
        query = query.with("timeZone", name);
    }
    if options.interval.is_some() || options.groups.is_wanted() {
        query = query.with("time", if options.event_time { "event" } else { "record" });
    }
    let (client, mut progress) = (options.selection.client(client), Progress::new());
    let counted = client.count_with_progress(&query, |share, total| progress.show(share, total));
    let counted = counted.await;
    progress.clear();
    // An incomplete count is printed, and then ends with its error.
    let (mut counts, verdict) = match counted {
        Ok(counts) => (counts, Ok(())),
        Err(Error::Incomplete { codes, reason, counts: Some(counts) }) => {
            (*counts, Err(Error::Incomplete { codes, reason, counts: None }))
        }
        Err(error) => return Err(explain(error, &query)),
    };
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
    for field in counts.fields.iter().filter(|field| field.values.is_empty()) {
        if field.field.contains(',') {
            let names = printable(&field.field);
            eprintln!(
                "cretoai: no event has a member {names}; for combinations, write --group-by {}",
                shell_word(&field.field)
            );
        }
    }
    let groups =
        counts.groups.take().map(|all| options.groups.select(all, options.top.into(), last_before));
    if let Some(untimed @ 1..) = groups.as_ref().map(|groups| groups.untimed) {
        eprintln!("cretoai: --last-before leaves out the groups without an event time: {untimed}");
    }
    let text = match groups {
        Some(groups) if json => {
            let mut document = serde_json::to_value(&counts)?;
            document["groups"] = groups.to_json()?;
            document.to_string() + "\n"
        }
        None if json => serde_json::to_string(&counts)? + "\n",
        _ => {
            let time = |time_ms| options.time(time_ms);
            table(&counts, time)? + &groups.map(|groups| groups.table(time)).unwrap_or_default()
        }
    };
    let printed = print(text.as_bytes());
    // This failure counts even if nobody reads the output.
    verdict?;
    printed
}
