//! `cretoai search` and `cretoai tail --entries`.

pub(crate) mod count;
mod cursor_file;
mod export;
mod follow;
mod groups;
pub(crate) mod output;
mod printer;
mod progress;
pub(crate) mod sources;
mod typed_time;

use anyhow::{Result, anyhow, ensure};
use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use cretoai_args::text::shell_word;
use cretoai_client::{Client, Error, Lacking, Query, ResumePoint};
use cretoai_control::clock::unix_ms;
use cretoai_search::{Table, TableFormat};
use cretoai_types::{Hash, quoted};
use cretoai_verify::time::parse_at;
use export::Exporter;
use jiff::tz::TimeZone;
use output::{printable, time};
use printer::Printer;
use std::{path::PathBuf, time::Duration};
use typed_time::{TypedTime, resolve};

const PAGE: u64 = 1_000;
/// How long an empty result waits to learn whether its topics exist.
const TOPIC_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const UNTIL_HINT: &str =
    "--until is about when an entry was recorded, --event-until about the event's time";

/// The flags that `search` and `tail` share, beside the topic.
#[derive(Args)]
#[command(group(ArgGroup::new("subjects").args(["subject", "subject_prefix"]).multiple(true)))]
pub(crate) struct Filter {
    /// Only entries that match this query, such as 'actor:alice AND NOT result:success'.
    #[arg(long, short, value_name = "QUERY", allow_hyphen_values = true)]
    query: Option<String>,
    /// kql reads the query as Kibana does; our fields are then creto.actor and so on. lucene is the
    /// default, but without notes where KQL differs.
    #[arg(long, value_parser = ["kql", "lucene"])]
    syntax: Option<String>,
    /// Only entries with this subject. For a Kubernetes object, NAMESPACE/RESOURCE/NAME, that
    /// includes each deletecollection of its collection.
    #[arg(long)]
    subject: Option<String>,
    /// Only entries that were stored with that subject or prefix, and no related ones.
    #[arg(long, requires = "subjects")]
    exact: bool,
    /// Only subjects that start with this, and each deletecollection of their Kubernetes collection.
    #[arg(long, value_name = "TEXT")]
    subject_prefix: Option<String>,
    /// Only entries from this sender: the shipper or application that logged them.
    #[arg(long)]
    sender: Option<String>,
    /// Only events of this actor, by any of its identifiers, such as a name or an ARN.
    #[arg(long)]
    actor: Option<String>,
    /// Only events with this action, such as delete.
    #[arg(long)]
    action: Option<String>,
    /// Only events with this outcome. The words are the source's own; see --result.
    #[arg(long)]
    outcome: Option<String>,
    /// Only events that ended so, whatever their source calls it.
    #[arg(long, value_parser = ["success", "failure", "denied"])]
    result: Option<String>,
    /// Only events that acted on this.
    #[arg(long)]
    target: Option<String>,
    /// Only events from this IP address.
    #[arg(long)]
    address: Option<String>,
    /// Only events with this value, such as responseStatus.code=403. Repeat it for several.
    #[arg(long, value_name = "PATH=VALUE")]
    field: Vec<String>,
    /// Only events that contain this text, in any case.
    #[arg(long, value_name = "TEXT")]
    contains: Option<String>,
    /// Only events with this SHA-256, or with this HMAC in a topic that stores digests only.
    #[arg(long, value_name = "HEX")]
    sha256: Option<String>,
    /// Only entries from this time on: a date, a time (UTC unless it names a zone), an age such as
    /// 1h, yesterday, or Unix milliseconds.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<TypedTime>,
    /// Only events that name this time or a later one.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    event_since: Option<TypedTime>,
    /// Only events that name an earlier time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    event_until: Option<TypedTime>,
    /// Prints time, actor, action, subject, outcome, event time and id instead of the event.
    #[arg(long, help_heading = "Output")]
    table: bool,
}

/// The entries that `search` prints and `count` counts.
#[derive(Args)]
struct Selection {
    /// A query: words, "phrases", field:value, prefix*, field:>=5, AND, OR, NOT and parentheses.
    /// For one from Kibana, add --syntax kql.
    #[arg(value_name = "QUERY", conflicts_with = "query")]
    text: Option<String>,
    /// Only this topic. Repeat it for several.
    #[arg(long, help_heading = "Filters")]
    topic: Vec<String>,
    #[command(flatten, next_help_heading = "Filters")]
    filter: Filter,
    /// Only entries before this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    #[arg(help_heading = "Filters")]
    until: Option<TypedTime>,
    /// Gives up if no further page arrives within this time, such as 30s or 10m. The default is 2m
    /// for a server that is working on it, and 15s for one that fails.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    cretoai_args::duration::parse(text)
        .ok()
        .filter(|it| it.as_secs() > 0)
        .ok_or("use a second or more, such as 30s, 15m, 1h, 1d or 1w")
}

impl Selection {
    fn client(&self, client: &Client) -> Client {
        self.timeout.map_or_else(|| client.clone(), |time| client.clone().with_read_timeout(time))
    }

    /// The query. Its times are in `zone` unless they name another.
    fn query(&self, zone: &TimeZone) -> Result<Query> {
        let until = resolve(self.until.as_ref(), zone)?;
        let own = [("q", self.text.clone()), ("until", until.map(time))];
        Ok(with(self.filter.narrow(of_topics(&self.topic), zone)?, own))
    }

    /// Names the topics that have no entry at all, which explains an empty result. This is only a
    /// hint, so it is left out if the server fails or is slow.
    async fn warn_of_unknown_topics(&self, client: &Client) {
        let check = async {
            for topic in &self.topic {
                let mut entries = client.search(Query::new().topic(topic).with("limit", 1));
                if !matches!(entries.next().await, Ok(None) | Err(Error::Incomplete { .. })) {
                    continue;
                }
                // After a warning, the topic's entries may all be pruned or hidden.
                let what = match entries.warning() {
                    None => "no topic is named",
                    Some(_) => "the server shows no entry of any time for the topic",
                };
                eprintln!("cretoai: {what} {}; see `cretoai sources`", quoted(topic));
            }
        };
        drop(tokio::time::timeout(TOPIC_CHECK_TIMEOUT, check).await);
    }
}

#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    selection: Selection,
    /// Prints jsonl, csv (formulas are escaped), csv-excel (long cells are also cut) or csv-exact.
    #[arg(long, conflicts_with = "table", help_heading = "Output")]
    format: Option<TableFormat>,
    /// With --format or -o json, prints only this field, id, cursor or event. Repeat it for several.
    #[arg(long, value_name = "FIELD", value_parser = NonEmptyStringValueParser::new())]
    #[arg(help_heading = "Output")]
    column: Vec<String>,
    /// Prints the newest entry first.
    #[arg(long, help_heading = "Output")]
    newest_first: bool,
    /// Sorts by the times that the events name. Those without one come last.
    #[arg(long, help_heading = "Output")]
    by_event_time: bool,
    /// Ends after this many entries. The default is all.
    #[arg(long, value_name = "COUNT", help_heading = "Output")]
    limit: Option<u64>,
    /// Continues after this position, SEQUENCE-INDEX.
    #[arg(long, help_heading = "Output")]
    cursor: Option<String>,
    /// The chain that a saved --cursor belongs to. If a restore has discarded that position, the
    /// search continues with the first record of the new chain.
    #[arg(long, value_name = "ID", requires = "cursor", help_heading = "Output")]
    chain: Option<Hash>,
    /// Waits for new entries, and prints them as they become final. It starts with the next
    /// decision, or at --since or --cursor.
    #[arg(long, short, conflicts_with_all = ["until", "newest_first", "by_event_time"])]
    #[arg(help_heading = "Output")]
    follow: bool,
    /// Keeps the position of --follow in this file. If the file has one, the search continues
    /// there, so a restart misses nothing and repeats at most 1,000 entries.
    #[arg(long, value_name = "FILE", requires = "follow", help_heading = "Output")]
    cursor_file: Option<PathBuf>,
}

fn with<const N: usize>(query: Query, pairs: [(&str, Option<String>); N]) -> Query {
    let given = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
    given.fold(query, |query, (name, value)| query.with(name, value))
}

fn of_topics<'a>(topics: impl IntoIterator<Item = &'a String>) -> Query {
    topics.into_iter().fold(Query::new(), |query, topic| query.topic(topic))
}

impl Filter {
    pub(crate) fn is_empty(&self) -> bool {
        !self.table
            && self.narrow(Query::new(), &TimeZone::UTC).is_ok_and(|query| query == Query::new())
    }

    fn narrow(&self, query: Query, zone: &TimeZone) -> Result<Query> {
        // Only the subject of a Kubernetes object, which has a slash, has related entries.
        let mut subjects = self.subject.iter().chain(&self.subject_prefix);
        let is_related = !self.exact && subjects.any(|it| it.contains('/'));
        let pairs = [
            ("q", self.query.clone()),
            ("syntax", self.syntax.clone()),
            ("subject", self.subject.clone()),
            ("related", is_related.then(|| "true".into())),
            ("subjectPrefix", self.subject_prefix.clone()),
            ("sender", self.sender.clone()),
            ("actor", self.actor.clone()),
            ("action", self.action.clone()),
            ("outcome", self.outcome.clone()),
            ("result", self.result.clone()),
            ("target", self.target.clone()),
            ("address", self.address.clone()),
            ("contains", self.contains.clone()),
            ("sha256", self.sha256.clone()),
            ("since", resolve(self.since.as_ref(), zone)?.map(time)),
            ("eventSince", resolve(self.event_since.as_ref(), zone)?.map(time)),
            ("eventUntil", resolve(self.event_until.as_ref(), zone)?.map(time)),
        ];
        Ok(self.field.iter().fold(with(query, pairs), |query, field| query.with("field", field)))
    }
}

/// Shows where the mistake in a query is.
fn explain(error: Error, query: &Query) -> anyhow::Error {
    let parameter = |wanted| query.parameters().find(|(name, _)| *name == wanted).map(|it| it.1);
    let (text, syntax) = (parameter("q"), parameter("syntax").and_then(|name| name.parse().ok()));
    let code = match &error {
        Error::Refused { code, .. } => code,
        Error::Silent { .. } => return anyhow!("{error}; --timeout sets how long to wait"),
        _ => return error.into(),
    };
    let parse = |text| cretoai_search::Query::parse_as(text, syntax, unix_ms(), parse_at).err();
    match text.zip(text.and_then(parse)) {
        // The query is too long to reach a route.
        Some((_, mistake))
            if matches!(code.as_str(), "too_large" | "head_too_large" | "uri_too_long") =>
        {
            anyhow!("the query {mistake}")
        }
        Some((text, mistake)) if code == "bad_parameter" => {
            let before: String = text.chars().take(mistake.position).collect();
            let indent = printable(&before).chars().count();
            anyhow!("{error}\n  {}\n  {:indent$}^", printable(text), "")
        }
        _ => error.into(),
    }
}

/// Whether the advice with these codes says that the missing records have expired as planned.
fn has_expired(advice_codes: &[String]) -> bool {
    advice_codes.iter().any(|code| code == "records_expired")
}

fn advise(advice: &str) {
    eprintln!("cretoai: note: {}", printable(advice));
}

pub(crate) fn warn_of_restore(resume: &ResumePoint) {
    eprintln!("cretoai: {}", printable(&resume.to_string()));
}

fn warn_of_lacking(all: &[Lacking]) {
    for Lacking { field, topics, sampled, .. } in all.iter().filter(|lacking| lacking.needs_note())
    {
        let entries = if *sampled { "no recent entry" } else { "no entry" };
        let (field, topics) = (printable(field), printable(&topics.join(", ")));
        eprintln!("cretoai: {entries} has the field {field} in these topics: {topics}");
    }
}

/// Names the number of events that exceeded a budget or a bound of decoding, and the effect.
pub(crate) fn warn_of_unevaluated(count: u64, effect: &str) {
    if count > 0 {
        eprintln!("cretoai: events too costly to evaluate in full, {effect}: {count}");
    }
}

/// The filters as they were understood.
fn no_match(query: &Query) -> String {
    let filters =
        query.parameters().filter(|(name, _)| !matches!(*name, "related" | "order" | "sort"));
    let mut text = "no entries match".to_owned();
    text.extend(filters.map(|(name, value)| format!(" {name}={value:?}")));
    text
}

/// [`no_match`], with the flags of `search` that the user may have meant.
fn no_match_with_hints(query: &Query) -> String {
    let mut text = no_match(query);
    if query.parameters().any(|(name, value)| name != "q" && value.contains('*')) {
        text += "; * is no wildcard, use --subject-prefix or --contains";
    }
    if query.parameters().any(|(name, _)| name == "until") {
        text.extend(["; ", UNTIL_HINT]);
    }
    let derived = ["actor", "action", "outcome", "result", "target", "address"];
    if query.parameters().any(|(name, _)| derived.contains(&name) || name.starts_with("event")) {
        text += "; an event without such a field never matches, see `cretoai fields`";
    }
    text
}

pub(crate) async fn run(client: &Client, options: &Options, json: bool) -> Result<()> {
    let own = [
        ("order", options.newest_first.then(|| "desc".into())),
        ("sort", options.by_event_time.then(|| "eventTime".into())),
        ("cursor", options.cursor.clone()),
        ("chain", options.chain.map(|chain| chain.to_string())),
    ];
    let query = with(options.selection.query(&TimeZone::UTC)?, own);
    let format = options.format.or(json.then_some(TableFormat::JsonLines));
    ensure!(!json || format == Some(TableFormat::JsonLines), "use either --format or -o json");
    ensure!(format.is_some() || options.column.is_empty(), "--column needs --format or -o json");
    let lines = format.map(|format| Table::new(format, &options.column));
    let limit = options.limit.unwrap_or(u64::MAX);
    let mut printer = Printer::new(options.selection.filter.table, limit, lines)?;
    let client = options.selection.client(client);
    if options.follow {
        return follow::run(&client, query, printer, options.cursor_file.as_deref()).await;
    }

    let exported = format.filter(|_| options.limit.is_none());
    printer.exporter = exported.map(|format| Exporter::new(format, options.column.clone()));
    let mut entries = client.search(query.clone().with("limit", limit.min(PAGE)));
    printer.print(&mut entries).await.map_err(|error| match error.downcast() {
        Ok(error) => explain(error, &query),
        Err(error) => error,
    })?;

    match (printer.last(), entries.is_done()) {
        (_, true) if printer.printed() == 0 => {
            eprintln!("cretoai: {}", no_match_with_hints(&query));
            options.selection.warn_of_unknown_topics(&client).await;
        }
        (Some(last), false) => {
            let chain = entries.chain().map(|chain| format!("--chain {} ", shell_word(chain)));
            let chain = chain.unwrap_or_default();
            eprintln!("cretoai: there may be more; continue with {chain}--cursor {last}")
        }
        _ => {}
    }
    Ok(entries.check_complete()?)
}

/// `tail --entries`: as `search --follow`, from a sequence and until `count` are printed.
pub(crate) async fn tail(
    client: &Client,
    filter: &Filter,
    topics: &[String],
    (from, chain): (Option<u64>, Option<Hash>),
    count: u64,
    json: bool,
) -> Result<()> {
    let lines = json.then(|| Table::new(TableFormat::JsonLines, &[]));
    let printer = Printer::new(filter.table, count, lines)?;
    let position =
        [("from", from.map(|from| from.to_string())), ("chain", chain.map(|id| id.to_string()))];
    let query = with(filter.narrow(of_topics(topics), &TimeZone::UTC)?, position);
    follow::run(client, query, printer, None).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use clap::Parser;
    use cretoai_verify::extract::parse_time;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        filter: Filter,
    }

    #[test]
    fn exact_omits_related_entries_of_a_subject_or_prefix() {
        let is_related = |arguments: &[&str]| {
            let query = Command::try_parse_from(arguments)
                .unwrap()
                .filter
                .narrow(Query::new(), &TimeZone::UTC)
                .unwrap();
            query.parameters().any(|(name, _)| name == "related")
        };
        for flag in ["--subject=a/b/c", "--subject-prefix=a/b/"] {
            assert!(is_related(&["", flag]), "{flag}");
            assert!(!is_related(&["", flag, "--exact"]), "{flag}");
        }
        assert!(is_related(&["", "--subject=a/b/c", "--subject-prefix=a/"]));
        assert!(Command::try_parse_from(["", "--exact"]).is_err());
    }

    #[test]
    fn age_may_have_a_minus_sign() {
        let Command { filter } = Command::try_parse_from(["", "--since", "-1h"]).unwrap();
        let around = parse_time("90m").unwrap()..parse_time("30m").unwrap();
        assert!(around.contains(&resolve(filter.since.as_ref(), &TimeZone::UTC).unwrap().unwrap()));
        assert!(Command::try_parse_from(["", "--since", "--table"]).is_err());
    }

    #[test]
    fn dates_follow_the_time_zone() {
        let flags = ["", "--since=2026-03-02", "--event-until=2026-03-02T00:00Z"];
        let zone = cretoai_args::zone::parse("Asia/Tokyo").unwrap();

        let query = Command::parse_from(flags).filter.narrow(Query::new(), &zone).unwrap();

        let times = Vec::from_iter(query.parameters().map(|(_, time)| time));
        assert_eq!(times, ["2026-03-01T15:00:00.000Z", "2026-03-02T00:00:00.000Z"]);
    }

    #[test]
    fn empty_result_names_the_filters_as_understood() {
        for since in ["2026-01-01", "2026-01-01T01:00:00+01:00", "1767225600000"] {
            let Command { filter } = Command::parse_from(["", "--subject=a/* ", "--since", since]);
            let text = no_match_with_hints(&filter.narrow(Query::new(), &TimeZone::UTC).unwrap());
            assert!(text.contains(r#"subject="a/* " since="2026-01-01T00:00:00.000Z"; * is no"#));
        }
    }
}
