//! `cretoai count`.

use super::{
    Selection, UNTIL_HINT, advise, duration, explain,
    groups::GroupOptions,
    has_expired,
    output::{counted_value, printable, time},
    progress::Progress,
    warn_of_lacking, warn_of_unevaluated,
};
use crate::print;
use anyhow::Result;
use clap::{ArgGroup, Args};
use cretoai_client::{Client, Counts};
use jiff::{Timestamp, fmt::temporal::DateTimeParser, tz::TimeZone};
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
    /// Intervals of whole days start at midnight in this zone, such as Europe/Berlin, UTC or +05:30,
    /// and those of whole weeks on a Monday. Times are printed in it too.
    #[arg(long, value_name = "ZONE", value_parser = zone, allow_hyphen_values = true)]
    #[arg(requires = "timed", help_heading = "Output")]
    time_zone: Option<(String, TimeZone)>,
    /// The histogram and the groups go by the times that the events name.
    #[arg(long, requires = "timed", help_heading = "Output")]
    event_time: bool,
}

fn zone(name: &str) -> Result<(String, TimeZone), &'static str> {
    let zone = DateTimeParser::new().parse_time_zone(name);
    Ok((
        name.into(),
        zone.map_err(|_| "use a name such as Europe/Berlin, or an offset such as +05:30")?,
    ))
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
    let mut query = options.selection.query().with("top", options.top);
    query = options.by.iter().fold(query, |query, field| query.with("by", field));
    query = options.groups.add_to(query)?;
    if let Some(interval) = options.interval {
        query = query.with("interval", interval.as_millis());
        query =
            options.time_zone.iter().fold(query, |query, (name, _)| query.with("timeZone", name));
    }
    if options.interval.is_some() || options.groups.is_wanted() {
        query = query.with("time", if options.event_time { "event" } else { "record" });
    }
    let (client, mut progress) = (options.selection.client(client), Progress::new());
    let counted = client.count_with_progress(&query, |share, total| progress.show(share, total));
    let counted = counted.await;
    progress.clear();
    let mut counts = counted.map_err(|error| explain(error, &query))?;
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
    for field in counts.fields.iter().filter(|field| field.values.is_empty()) {
        if field.field.contains(',') {
            let names = printable(&field.field);
            eprintln!(
                "cretoai: no event has a member {names}; for combinations, write --group-by {names}"
            );
        }
    }
    let groups = counts.groups.take().map(|all| options.groups.select(all, options.top.into()));
    if groups.as_ref().is_some_and(|groups| groups.is_approximate()) {
        eprintln!(
            "cretoai: there are too many groups; some are missing, and the others may have more, \
             earlier and later matches; count a shorter period or fewer fields"
        );
    }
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
    print(text.as_bytes())
}
