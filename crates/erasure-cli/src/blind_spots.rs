//! Finds out what a plan may have missed.

use crate::{
    listing::{LISTED, describe},
    related::ACCESS_TOPIC,
    selection::Selection,
    source::{Filter, Ledger, Source, is_forbidden},
};
use anyhow::{Result, anyhow};
use cretoai_entry::EntryView;
use cretoai_erasure::{PROTECTED_TOPICS, Positions};
use cretoai_search::Query;
use cretoai_types::quoted;
use cretoai_verify::time::parse_at;
use std::{collections::BTreeSet, ops::ControlFlow, time::Duration};

/// No index helps a search for substrings, and it must not hold up an urgent order.
const SUBSTRING_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a warning for each place in which the plan's content may remain. What could not be
/// searched at all is also noted as a [gap](Source::has_gap).
pub(crate) async fn blind_spots(
    source: &Source,
    filter: &Filter,
    selection: &Selection,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if !selection.forbidden.is_empty() {
        let names: Vec<_> = selection.forbidden.iter().map(|topic| quoted(topic)).collect();
        warnings.push(format!(
            "the client may not read these topics, so they were not searched for matches or for a \
             shared key: {}",
            names.join(", ")
        ));
    }
    if !selection.without_topic.is_empty() {
        let first: Vec<_> =
            selection.without_topic.iter().take(LISTED).map(u64::to_string).collect();
        warnings.push(format!(
            "payloads without a topic were recorded near the matches; they may have the same \
             content, or a key that confirms a guess of it, and cannot be hidden; see \
             the records {}",
            first.join(", ")
        ));
    }
    let parsed = filter.query.as_ref().map(|text| Query::parse(text, source.now_ms, parse_at));
    let wanted = parsed.iter().flatten().flat_map(Query::wanted_topics).filter(|it| it.is_exact);
    let named = wanted.map(|it| it.start).chain(filter.topics.iter().map(String::as_str));
    for topic in named.collect::<BTreeSet<_>>() {
        if !selection.topics.contains_key(topic) {
            warnings.extend(empty_topic(source, topic).await);
        }
    }
    let query = match parsed {
        None => return warnings,
        Some(Ok(query)) => query,
        Some(Err(error)) => {
            warnings.push(format!("the plan cannot tell what the query misses: {error}"));
            return warnings;
        }
    };
    warnings.extend(query.advice().iter().map(|advice| advice.message.clone()));
    let selected = &selection.positions();
    let checks = [
        ("other topics", confinement(source, filter).await),
        ("the access record", access_record(source, filter, &query).await),
        ("further matches", substrings(source, filter, &query, selected).await),
        ("subjects and attributes", envelopes(source, filter, &query, selected).await),
    ];
    warnings.extend(checks.into_iter().filter_map(|(what, result)| {
        result.unwrap_or_else(|error| {
            source.note_gap();
            Some(format!("checking for {what} failed: {error:#}"))
        })
    }));
    warnings
}

/// A misspelt topic has no match, and the others may still make a plan.
async fn empty_topic(source: &Source, topic: &str) -> Option<String> {
    let name = quoted(topic);
    match source.probe(&Filter::of_topic(topic)).await {
        Ok(page) if !page.entries.is_empty() || page.next.is_some() => None,
        Ok(_) => Some(format!("topic {name} has no visible entry; check its spelling")),
        Err(error) => {
            source.note_gap();
            Some(format!("topic {name} cannot be searched: {error:#}"))
        }
    }
}

/// No route lists a client's topics, but a gateway lets only a client without such a list scan.
async fn confinement(source: &Source, filter: &Filter) -> Result<Option<String>> {
    let is_confined = filter.topics.is_empty()
        && match source.get("/v1/scan?from=1&to=1&limit=1").await {
            Err(error) if error.downcast_ref().is_some_and(cretoai_client::Error::is_passing) => {
                return Err(error);
            }
            response => response.is_err_and(|error| is_forbidden(&error)),
        };
    if is_confined {
        source.note_gap();
    }
    let warning = "the client is limited to some topics, and no other topic was searched; name \
                   those that you mean with --topic";
    Ok(is_confined.then(|| warning.into()))
}

async fn access_record(source: &Source, filter: &Filter, query: &Query) -> Result<Option<String>> {
    let is_included = query.may_match_topic(ACCESS_TOPIC)
        && (filter.topics.is_empty() || filter.topics.iter().any(|topic| topic == ACCESS_TOPIC));
    let cause = match source.probe(&Filter::of_topic(ACCESS_TOPIC)).await {
        Err(error) if is_forbidden(&error) => "the client may not read it",
        Err(error) => return Err(error),
        Ok(page) if is_included || (page.entries.is_empty() && page.next.is_none()) => {
            return Ok(None);
        }
        Ok(_) => "the plan is limited to other topics",
    };
    Ok(Some(format!(
        "the access record, topic {ACCESS_TOPIC}, was not searched, because {cause}; it keeps the \
         names that readers have passed to filters such as --subject and --actor"
    )))
}

async fn substrings(
    source: &Source,
    filter: &Filter,
    query: &Query,
    selected: &Positions,
) -> Result<Option<String>> {
    let Some(wider) = query.as_substrings() else { return Ok(None) };
    let finding = "contain the searched text, and are not selected; a query with contains:\"TEXT\" \
                   selects them, if TEXT is spelled as they have it, such as %40 for @";
    unselected(source, &Filter { query: Some(wider), ..filter.clone() }, selected, finding).await
}

/// A sender also chooses the text around its event. The clients' `log` sends a subject only there.
async fn envelopes(
    source: &Source,
    filter: &Filter,
    query: &Query,
    selected: &Positions,
) -> Result<Option<String>> {
    let Some(wider) = query.widened() else { return Ok(None) };
    let filter = Filter { query: Some(wider), is_envelope_only: true, ..filter.clone() };
    let finding = "have the searched text in their subject, attributes or content type, and are \
                   not selected; add subject:\"VALUE\" or attributes.NAME:\"VALUE\" to the query \
                   with OR, or select them by their sha256";
    unselected(source, &filter, selected, finding).await
}

/// Lists the first matches of a filter that the plan does not hide, with what they have in common.
async fn unselected(
    source: &Source,
    filter: &Filter,
    selected: &Positions,
    finding: &str,
) -> Result<Option<String>> {
    let mut lines = Vec::new();
    let each = |entry: EntryView| {
        if !selected.contains(&entry.topic, (entry.sequence, entry.index))
            && !PROTECTED_TOPICS.contains(&entry.topic.as_str())
        {
            lines.push(describe(&entry));
        }
        if lines.len() > LISTED { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let searched = tokio::time::timeout(SUBSTRING_TIMEOUT, source.search(filter, each)).await;
    let searched = searched.unwrap_or_else(|_| {
        Err(anyhow!(
            "the search for substrings takes too long; repeat the plan for shorter periods"
        ))
    });
    if lines.is_empty() {
        return searched.map(|()| None);
    }
    let is_all = searched.is_ok() && lines.len() <= LISTED;
    let count = format!("{}{}", if is_all { "" } else { "at least " }, lines.len());
    lines.truncate(LISTED);
    Ok(Some(format!("{count} further entries {finding}:\n{}", lines.join("\n"))))
}
