//! `cretoai fields`: shows what the source profiles derive from a sample. It needs no server.

use crate::{
    print,
    search::{
        output::{printable, time},
        warn_of_unevaluated,
    },
    source::{Doubt, Flags, Reader, Settings, Tail, list},
};
use anyhow::{Context, Result, anyhow};
use clap::{Args, ValueEnum};
use cretoai_intake::profile::{RESPELLED_PROFILE, SHIPPED_PROFILES};
use cretoai_search::Fields;
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
pub(crate) struct Options {
    /// Files or directories of events; - is the standard input.
    #[arg(value_name = "PATH", required_unless_present = "show")]
    paths: Vec<PathBuf>,
    /// Uses only those of your profiles that apply to this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Prints a shipped profile, such as okta, as a starting point for your own.
    #[arg(long, value_name = "NAME", conflicts_with = "paths")]
    show: Option<String>,
    #[command(flatten, next_help_heading = "Reading")]
    flags: Flags,
}

/// The widths are fixed, because rows are printed as they are read.
fn columns(cells: [&str; 7]) -> String {
    let [profile, time, actor, action, result, address, target] = cells.map(printable);
    format!(
        "{profile:16}  {time:24}  {actor:28}  {action:24}  {result:7}  {address:15}  {target}\n"
    )
}

pub(crate) fn table_head() -> String {
    columns(["PROFILE", "EVENT TIME", "ACTOR", "ACTION", "RESULT", "ADDRESS", "TARGET"])
}

pub(crate) fn table_row(fields: &Fields) -> String {
    let (time, actors) = (fields.time_ms.map(time), fields.actor_ids.join(", "));
    let cells = [
        fields.profile.as_deref().or(fields.is_unevaluated.then_some("(unevaluated)")),
        time.as_deref(),
        fields.actor.as_ref().map(|_| actors.as_str()),
        fields.action.as_deref(),
        fields.result,
        fields.address.as_deref(),
        fields.target.as_deref(),
    ];
    columns(cells.map(|cell| cell.unwrap_or("-")))
}

/// Says why an event that names a time has none, or what is assumed about that time.
pub(crate) fn time_note(fields: &Fields) -> Option<String> {
    if let Some(text) = &fields.unread_time {
        return Some(format!(
            "the time {text:?} is ambiguous or of an unknown form; a profile can supply zone and \
             timeFormat, also for stored entries"
        ));
    }
    let assumed = time(fields.assumed_time_ms?);
    Some(format!(
        "a time lacks its zone or its year, and counts as {assumed}; a profile can supply zone and \
         year, also for stored entries"
    ))
}

fn json_line(fields: &Fields) -> String {
    let Fields { profile, actor, actor_ids, action, outcome, result, target, address, .. } = fields;
    let mut line = json!({
        "profile": profile, "actor": actor, "actorIds": actor_ids, "action": action,
        "outcome": outcome, "result": result, "target": target, "address": address,
        "eventTime": fields.time_ms.map(time),
    });
    if fields.is_unevaluated {
        line["unevaluated"] = true.into();
    }
    format!("{line}\n")
}

pub(crate) fn run(options: &Options, json: bool) -> Result<()> {
    if let Some(wanted) = &options.show {
        let all = || SHIPPED_PROFILES.iter().chain(&[("respelled", RESPELLED_PROFILE)]);
        let names = || all().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        let found = all().find(|(name, _)| name == wanted);
        let (_, text) = found.ok_or_else(|| anyhow!("the shipped profiles are {}", names()))?;
        return print(text.as_bytes());
    }
    let settings =
        Settings::new(&options.flags, options.topic.as_deref(), Doubt::value_variants())?;
    let inputs = list(&options.paths, &options.flags.exclude)?;
    let (mut head, mut note, mut unevaluated) = ((!json).then(table_head), None, 0);
    for mut input in inputs {
        input.reading.tail = Tail::WaitsIfCut;
        let mut show = |event: &[u8]| {
            let fields = settings.fields(event);
            let line = if json { json_line(&fields) } else { table_row(&fields) };
            unevaluated += u64::from(fields.is_unevaluated);
            note = note.take().or_else(|| time_note(&fields));
            print((head.take().unwrap_or_default() + &line).as_bytes())
        };
        let read = Reader::open(&input, &settings).and_then(|reader| reader.read(&mut show));
        read.with_context(|| input.name.clone())?.warn(&input.name);
    }
    warn_of_unevaluated(unevaluated, "shown without fields");
    if let Some(note) = note {
        eprintln!("cretoai: {note}");
    }
    Ok(())
}
