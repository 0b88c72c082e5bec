//! Searches and follows entries.

use super::Client;
use crate::{
    Answer, Query, api::NodeStatus, backoff::retry_after, server::Error, submission::encoded,
};
use cretoai_control::api::encode_base64;
use cretoai_entry::{EntryDetails, EntryPage, EntryView, SourceList};
use serde::Deserialize;
use std::{collections::VecDeque, time::Duration};
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(200);

/// Replaces the times of a query with those that the server resolved them to.
pub(super) fn with_resolved_times(query: Query, response: &Answer) -> Query {
    let pairs = response.header("x-creto-times").unwrap_or_default().split('&');
    let times = pairs.filter_map(|pair| pair.split_once('='));
    times.fold(query, |query, (name, time)| query.with(name, time))
}

/// The members of a page for which [`EntryPage`] has no place.
#[derive(Deserialize)]
struct PageDetails {
    entries: Vec<EntryDetails>,
}

/// The results of a search, fetched page by page. After an error, the next call tries again.
#[derive(Debug)]
pub struct Entries {
    client: Client,
    /// The request for the next page.
    query: Option<Query>,
    follows: bool,
    /// Outages are waited out only after a first response, so a wrong address still fails.
    has_connected: bool,
    /// The `Retry-After` of the last response.
    backoff: Duration,
    is_idle: bool,
    page: VecDeque<(EntryView, EntryDetails)>,
    details: EntryDetails,
    warning: Option<String>,
}

impl Entries {
    /// The next entry, with its event even if that is stored in parts.
    ///
    /// # Errors
    /// The query is refused, or no server responds. Once one has responded, the results of
    /// [`Client::follow_entries`] wait out any outage; [`Client::telling`] reports it.
    pub async fn next(&mut self) -> Result<Option<EntryView>, Error> {
        let mut outage = None;
        loop {
            match self.try_next().await {
                Err(error)
                    if self.follows && self.has_connected && self.client.may_pass(&error) =>
                {
                    self.client.failed(*outage.get_or_insert_with(Instant::now), &error);
                    sleep(self.backoff.max(POLL)).await;
                    self.backoff = Duration::ZERO;
                }
                result => return result,
            }
        }
    }

    async fn try_next(&mut self) -> Result<Option<EntryView>, Error> {
        while self.page.is_empty()
            && let Some(query) = self.query.clone()
        {
            if self.is_idle {
                sleep(POLL).await;
            }
            self.fetch(query).await?;
        }
        if let Some((entry, _)) = self.page.front_mut().filter(|(entry, _)| entry.parts.is_some()) {
            let path = format!("/v1/entries/{}", encoded(&entry.id));
            entry.data =
                Some(encode_base64(&self.client.get_when_known(&path, false).await?.octets()?));
        }
        let (entry, details) = self.page.pop_front().unzip();
        self.details = details.unwrap_or_default();
        Ok(entry)
    }

    /// The further fields of the entry that [`Self::next`] returned last. Servers before 0.4 derive
    /// none.
    #[must_use]
    pub const fn details(&self) -> &EntryDetails {
        &self.details
    }

    /// Why the results so far may be incomplete, such as pruned records.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// Whether no entry is left.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.page.is_empty() && self.query.is_none()
    }

    async fn fetch(&mut self, mut query: Query) -> Result<(), Error> {
        let response = self.client.get(&format!("/v1/entries?{query}")).await?;
        self.backoff = retry_after(&response.headers).unwrap_or_default();
        // A relative time must not move from page to page.
        query = with_resolved_times(query, &response);
        let page: EntryPage = match response.clone().json() {
            Err(Error::Refused { code, .. })
                if query.get("related").is_some()
                    && matches!(&*code, "bad_query" | "older_nodes") =>
            {
                self.warning = Some("before 0.3, servers match only the exact subject".into());
                query.remove("related");
                self.query = Some(query);
                return Ok(());
            }
            page => page?,
        };
        let details: PageDetails = response.json()?;
        let pruned = || format!("the server holds no records before {}", page.from);
        self.warning = page.warning.or((!page.complete).then(pruned)).or(self.warning.take());
        self.has_connected = true;
        self.is_idle = page.next.is_none();
        self.query = match page.next {
            Some(next) => Some(query.with("cursor", next)),
            // A server that is behind covers less than the one before it.
            None => {
                self.follows.then(|| query.with("from", page.from.max(page.to.saturating_add(1))))
            }
        };
        self.page = page.entries.into_iter().zip(details.entries).collect();
        Ok(())
    }
}

impl Client {
    /// The entries that match a query.
    #[must_use]
    pub fn search(&self, query: Query) -> Entries {
        Entries {
            client: self.clone(),
            query: Some(query),
            follows: false,
            has_connected: false,
            backoff: Duration::ZERO,
            is_idle: false,
            page: VecDeque::new(),
            details: EntryDetails::default(),
            warning: None,
        }
    }

    /// As [`Self::search`], but waits for new entries. It starts with the next decision,
    /// unless the query has `since`, `from` or `cursor`.
    ///
    /// # Errors
    /// The query has an end or an order, or no server responds.
    pub async fn follow_entries(&self, mut query: Query) -> Result<Entries, Error> {
        if let Some(name) = ["until", "to", "order"].iter().find(|name| query.get(name).is_some()) {
            return Err(Error::Request(format!("{name} does not apply to following entries")));
        }
        let starts_now = ["since", "from", "cursor"].iter().all(|name| query.get(name).is_none());
        if starts_now {
            let status: NodeStatus = self.get("/v1/status").await?.json()?;
            query = query.with("from", status.sequence.saturating_add(1));
        }
        Ok(Entries { follows: true, has_connected: starts_now, ..self.search(query) })
    }

    /// Topics and senders with their counts. The query may have topics, a sender and a period.
    ///
    /// # Errors
    /// As [`Entries::next`].
    pub async fn sources(&self, query: &Query) -> Result<SourceList, Error> {
        self.get(&format!("/v1/sources?{query}")).await?.json()
    }
}
