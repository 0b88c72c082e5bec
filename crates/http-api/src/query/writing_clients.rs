//! Lists the clients that may write, for the response of `GET /v1/sources`.
//!
//! A log shipper that has never succeeded has no *entry* (stored event), so the ledger alone cannot
//! show it. A *gateway*, the server that authenticates clients, therefore adds its configured
//! clients, each with its last rejected write. The gateway remembers its own rejections. Those of
//! other gateways, and those before its start, come from the *access log*: a *topic* (a labelled
//! stream of entries) in which gateways log requests. The manuals call it the access record.
//!
//! A *grant* is the set of topics that a client may use. The response's types call a rejected write
//! a refusal.

use crate::{
    backend::{context::Api, grant::TopicGrant},
    http::error::ApiError,
    query::search::MAX_LIMIT,
};
use cretoai_entry::{EntryView, RefusedWrite, WritingClient};
use cretoai_search::{EventFilter, Query, Search};
use cretoai_verify::time::parse_at;
use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};

/// The query for the entries of the access log that describe a rejected write.
const REJECTED_WRITES: &str = "action:write result:(denied OR failure)";
/// The most pages of such entries that a request reads, from the newest one back. A page ends after
/// about a second, so this also bounds the time.
const MAX_PAGES: usize = 2;

/// The clients with the role `submit`. A gateway adds them to the extensions of a request for
/// sources.
#[derive(Clone, Debug)]
pub struct WritingClients {
    /// Each client with its last rejection at this gateway, and its grant (`None` for all topics).
    pub clients: Arc<[(WritingClient, Option<TopicGrant>)]>,
    /// The topic of the access log, if the gateway writes one.
    pub access_topic: Option<&'static str>,
}

/// The members of an event of the access log that describe a rejection. `actor` is the client, and
/// `target` is the topic to which it tried to write.
#[derive(Deserialize)]
struct RecordedRejection {
    actor: String,
    time: u64,
    status: u16,
    target: Option<String>,
}

/// Returns whether a client with `grant` may write to a topic that `search` covers.
fn may_write_to(grant: Option<&TopicGrant>, search: &Search) -> bool {
    // `restrict` intersects the topics of the search with those of the grant.
    let mut common = search.clone();
    if let Some(grant) = grant {
        grant.restrict(&mut common);
    }

    // `topics` is `None` if neither side restricts the topics.
    let has_common_name = common.topics.as_ref().is_none_or(|names| !names.is_empty());
    let has_common_prefix = !common.topic_prefixes.is_empty();
    has_common_name || has_common_prefix
}

impl Api {
    /// Lists the clients that may write to the topics of `search`, which is already narrowed to the
    /// caller's `grant` and to the records of `period`.
    pub(crate) async fn writing_clients(
        &self,
        configured: &WritingClients,
        search: &Search,
        period: [Option<u64>; 2],
        grant: Option<&TopicGrant>,
    ) -> Result<Vec<WritingClient>, ApiError> {
        let is_listed = |(client, topics): &&(WritingClient, Option<TopicGrant>)| {
            let is_requested = search.sender.as_ref().is_none_or(|sender| *sender == client.sender);
            is_requested && may_write_to(topics.as_ref(), search)
        };
        let clients: Vec<_> = configured.clients.iter().filter(is_listed).collect();

        let mut recorded = match configured.access_topic {
            Some(topic) if !clients.is_empty() => self.recorded_rejections(topic, search).await?,
            _ => BTreeMap::new(),
        };

        // A rejection names its topic. A caller that may read only some topics must not learn the
        // names of others, so those are removed, unless it may read them in the access log anyway.
        let may_know = |topic: &String| {
            grant.is_none_or(|grant| {
                grant.permits(Some(topic)) || grant.permits(configured.access_topic)
            })
        };
        let [since, until] = period;
        let is_in_period = |rejection: &RefusedWrite| {
            (since.unwrap_or(0)..until.unwrap_or(u64::MAX)).contains(&rejection.time_ms)
        };

        let mut listed = Vec::new();
        for (client, _) in clients {
            // The later one counts: that in this gateway's memory, or that in the access log.
            let rejections = [client.last_refusal.clone(), recorded.remove(&client.sender)];
            let rejections = rejections.into_iter().flatten().filter(is_in_period);
            let last_rejection =
                rejections.max_by_key(|rejection| rejection.time_ms).map(|rejection| {
                    RefusedWrite { topic: rejection.topic.filter(may_know), ..rejection }
                });
            listed.push(WritingClient { last_refusal: last_rejection, ..client.clone() });
        }
        Ok(listed)
    }

    /// Returns each client's last rejected write in the access log, which is in `topic`. Of
    /// `range`, it uses only the first and last record (the ledger's numbered batches). It reads
    /// only the newest of those, and nothing that has moved from the nodes to the archive.
    async fn recorded_rejections(
        &self,
        topic: &str,
        range: &Search,
    ) -> Result<BTreeMap<String, RefusedWrite>, ApiError> {
        // The query has no relative time, so the clock does not matter.
        let now_ms = 0;
        let query = Query::parse(REJECTED_WRITES, now_ms, parse_at);
        let query = query.map_err(|error| ApiError::internal(format!("{error:?}")))?;
        let mut search = Search {
            topics: Some([topic.to_owned()].into()),
            from: range.from.max(self.ledger.archived_before()),
            to: range.to,
            descending: true,
            limit: MAX_LIMIT as usize,
            event: EventFilter { query: Some(query.into()), ..EventFilter::default() },
            ..Search::default()
        };

        let mut rejections = BTreeMap::new();
        for _ in 0..MAX_PAGES {
            let page = self.locate(&search).await?.found;
            for entry in page.entries {
                // While the access log was off, a client may have written to its topic, so an
                // event that does not parse is skipped.
                let event = EntryView::from(entry).event().unwrap_or_default();
                if let Ok(RecordedRejection { actor, time, status, target }) =
                    serde_json::from_slice(&event)
                {
                    // Entries come newest first, so a client's first one is its last rejection.
                    rejections.entry(actor).or_insert(RefusedWrite {
                        time_ms: time,
                        status,
                        topic: target,
                    });
                }
            }

            let Some(next) = page.next else { break };
            search.cursor = Some(next);
        }
        Ok(rejections)
    }
}
