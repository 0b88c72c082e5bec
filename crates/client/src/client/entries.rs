//! Searches and follows entries.

use super::{
    Client,
    omissions::{Coverage, Omissions},
};
use crate::{
    Answer, Query,
    backoff::retry_after,
    resume::{ResumePoint, chain_of},
    server::{Error, form_request},
    submission::encoded,
};
use cretoai_control::api::encode_base64;
use cretoai_entry::{Cursor, EntryDetails, EntryPage, EntryView, Lacking, SourceList};
use serde::Deserialize;
use std::{collections::VecDeque, time::Duration};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

const POLL: Duration = Duration::from_millis(200);
/// When the next server is asked too, for a request that scans.
const SCAN_HEDGE: Duration = Duration::from_secs(4);

/// Replaces the times of a query with those that the server resolved them to.
pub(super) fn with_resolved_times(query: Query, response: &Answer) -> Query {
    let pairs = response.header("x-creto-times").unwrap_or_default().split('&');
    let times = pairs.filter_map(|pair| pair.split_once('='));
    times.fold(query, |query, (name, time)| query.with(name, time))
}

/// The share of the records from `from` to `to` that lie before a cursor, in the order of a query.
pub(super) fn share_before(query: &Query, cursor: &str, from: u64, to: u64) -> f64 {
    let sequence = cursor.parse().map_or(from, |cursor: Cursor| cursor.sequence);
    let older = sequence.saturating_sub(from) as f64 / (to.saturating_sub(from) as f64 + 1.0);
    if query.get("order") == Some("desc") { 1.0 - older.min(1.0) } else { older.min(1.0) }
}

/// Adds the codes that a list does not have yet.
pub(super) fn add_codes(list: &mut Vec<String>, codes: impl IntoIterator<Item = String>) {
    for code in codes {
        if !list.contains(&code) {
            list.push(code);
        }
    }
}

/// Whether a restore has discarded the record of a position since it was listed.
async fn is_discarded(client: &Client, at: Cursor, chain: Option<&str>) -> Result<bool, Error> {
    let Some(chain) = chain else { return Ok(false) };
    let query = Query::new().with("cursor", at).with("chain", chain).with("limit", 1);
    Ok(ResumePoint::of(&client.page(&query).await?).is_some())
}

/// The members of a page for which [`EntryPage`] has no place.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageDetails {
    entries: Vec<EntryDetails>,
    #[serde(default)]
    lacking: Vec<Lacking>,
    #[serde(default)]
    unevaluated: u64,
    #[serde(default)]
    warning_codes: Vec<String>,
    advice: Option<String>,
    #[serde(default)]
    advice_codes: Vec<String>,
}

/// The cursor of a page. Skipping the entries costs a fraction of parsing them.
#[derive(Deserialize)]
struct PageEnd {
    next: Option<String>,
}

/// The request for the next page, which runs while the caller consumes the current one.
#[derive(Debug)]
struct Prefetch(JoinHandle<Result<Answer, Error>>);

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The results of a search, fetched page by page. After an error, the next call tries again.
#[derive(Debug)]
pub struct Entries {
    pub(super) client: Client,
    /// The request for the next page.
    query: Option<Query>,
    follows: bool,
    /// Whether the oldest records come last, so that a caller who stops early does not need them.
    is_newest_first: bool,
    /// Whether the caller has asked for more than the last entry.
    has_ended: bool,
    /// Outages are waited out only after a first response, so a wrong address still fails.
    has_connected: bool,
    /// The `Retry-After` of the last response.
    backoff: Duration,
    is_idle: bool,
    page: VecDeque<(EntryView, EntryDetails)>,
    details: EntryDetails,
    warning: Option<String>,
    warning_codes: Vec<String>,
    advice: Option<String>,
    advice_codes: Vec<String>,
    lacking: Vec<Lacking>,
    omissions: Omissions,
    /// Where a search would go on after the entry that was returned last.
    position: Query,
    /// The first and the last sequence, once a page has named them.
    range: Option<(u64, u64)>,
    prefetch: Option<Prefetch>,
    chain: Option<String>,
    resumed_at: Option<ResumePoint>,
}

impl Entries {
    /// The next entry, with its event even if that is stored in parts. If one of those is pruned,
    /// the entry has no `data`, and its [details](Self::details) say `incomplete`.
    ///
    /// # Errors
    /// The query is refused, or no server responds. Once one has responded, the results of
    /// [`Client::follow_entries`] wait out any outage; [`Client::telling`] reports it.
    ///
    /// A search that has left out matches ends with [`Error::Incomplete`] instead of `None`. A
    /// follower gets that error instead of the entries after unread records.
    pub async fn next(&mut self) -> Result<Option<EntryView>, Error> {
        let mut outage = None;
        loop {
            match self.try_next().await {
                Err(error) => self.wait_out(error, &mut outage).await?,
                Ok(None) => return self.check_complete().map(|()| None),
                entry => return entry,
            }
        }
    }

    /// Pauses before the next try of a follower. Returns the error if it ends the results.
    async fn wait_out(&mut self, error: Error, outage: &mut Option<Instant>) -> Result<(), Error> {
        if !(self.follows && self.has_connected && self.client.may_pass(&error)) {
            return Err(error);
        }
        self.client.failed(*outage.get_or_insert_with(Instant::now), &error);
        sleep(self.backoff.max(POLL)).await;
        self.backoff = Duration::ZERO;
        Ok(())
    }

    /// Checks that no match is missing among the entries so far. [`Self::next`] does that at the
    /// end, so only a caller that stops earlier needs it.
    ///
    /// # Errors
    /// [`Error::Incomplete`].
    pub fn check_complete(&self) -> Result<(), Error> {
        if self.is_newest_first && !self.has_ended {
            return self.omissions.ignoring_start().check(None);
        }
        self.omissions.check(None)
    }

    /// The position after the entry that [`Self::next`] returned last, in the order of records.
    /// Save its parameters, and continue with [`Query::resuming_at`]. It also advances over
    /// records without a match.
    pub const fn position(&self) -> &Query {
        &self.position
    }

    /// Continues a query after a cursor. A follower also names the cursor's record as its first one,
    /// so that a server which no longer has it refuses, and does not skip to a later one.
    fn after(&self, query: Query, cursor: &str) -> Query {
        let query = query.with("cursor", cursor);
        match cursor.parse::<Cursor>() {
            Ok(cursor) if self.follows => query.with("from", cursor.sequence),
            _ => query,
        }
    }

    /// Moves the position to the request for the next page, once the current one is used up.
    fn end_page(&mut self) {
        if let Some(query) = self.query.as_ref().filter(|_| self.page.is_empty()) {
            self.position = query.position();
        }
    }

    async fn try_next(&mut self) -> Result<Option<EntryView>, Error> {
        loop {
            while !self.is_ready() {
                self.try_advance().await?;
            }
            let Some((entry, details)) = self.page.front_mut() else { break };
            if entry.parts.is_none() || details.incomplete {
                break;
            }
            let path = format!("/v1/entries/{}", encoded(&entry.id));
            let response = self.client.get_when_known(&path, false).await?;
            match response.problem().map(|problem| problem.code).as_deref() {
                // An order has hidden the entry since it was listed.
                Some("erased") => {
                    self.page.pop_front();
                    continue;
                }
                Some("missing_part") => details.incomplete = true,
                // The request for the next page then learns where to resume.
                Some("unknown_payload")
                    if self.follows
                        && is_discarded(&self.client, entry.cursor(), self.chain.as_deref())
                            .await? =>
                {
                    self.page.clear();
                    continue;
                }
                _ => entry.data = Some(encode_base64(&response.octets()?)),
            }
            break;
        }
        let (entry, details) = self.page.pop_front().unzip();
        self.details = details.unwrap_or_default();
        self.has_ended = entry.is_none();
        if let Some(entry) = &entry {
            self.position = self.after(Query::new(), &entry.cursor().to_string());
            if let Some(chain) = &self.chain {
                self.position = self.position.clone().with("chain", chain);
            }
        }
        self.end_page();
        Ok(entry)
    }

    /// The further fields of the entry that [`Self::next`] returned last.
    #[must_use]
    pub const fn details(&self) -> &EntryDetails {
        &self.details
    }

    /// The chain of the entry that [`Self::next`] returned last. Save it with that entry's cursor,
    /// and pass it as the parameter `chain`.
    #[must_use]
    pub fn chain(&self) -> Option<&str> {
        self.chain.as_deref()
    }

    /// Where the results have last resumed, because a restore had discarded their position. That is
    /// also a [warning](Self::warning), with the code `chain_restored`.
    #[must_use]
    pub const fn resumed_at(&self) -> Option<&ResumePoint> {
        self.resumed_at.as_ref()
    }

    /// Why the results so far may be incomplete, such as pruned records.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// The codes of all warnings so far, such as `pruned` or `hidden_entries`.
    #[must_use]
    pub fn warning_codes(&self) -> &[String] {
        &self.warning_codes
    }

    /// Why the query may not ask what was meant, once the first page has arrived. Advice never
    /// means that the results are incomplete.
    #[must_use]
    pub fn advice(&self) -> Option<&str> {
        self.advice.as_deref()
    }

    /// The codes of [`Self::advice`].
    #[must_use]
    pub fn advice_codes(&self) -> &[String] {
        &self.advice_codes
    }

    /// The filtered fields that some of the searched topics lack, once the first page has arrived.
    #[must_use]
    pub fn lacking(&self) -> &[Lacking] {
        &self.lacking
    }

    /// The events in the pages so far that may match but are left out, because a source profile
    /// exceeded its budget on them.
    #[must_use]
    pub const fn unevaluated(&self) -> u64 {
        self.omissions.unevaluated
    }

    /// The share of the records that the pages so far cover, from 0 to 1. In the order of event
    /// times it is 0 until the end.
    #[must_use]
    pub fn progress(&self) -> f64 {
        let Some(query) = &self.query else { return 1.0 };
        if query.get("sort") == Some("eventTime") {
            return 0.0;
        }
        let Some((cursor, (from, to))) = query.get("cursor").zip(self.range) else { return 0.0 };
        share_before(query, cursor, from, to)
    }

    /// Whether [`Self::next`] needs no further page.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !self.page.is_empty() || self.query.is_none()
    }

    /// Fetches one page unless the results [are ready](Self::is_ready). The page may be empty, so a
    /// caller can show [`Self::progress`] between calls.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn advance(&mut self) -> Result<(), Error> {
        let mut outage = None;
        while let Err(error) = self.try_advance().await {
            self.wait_out(error, &mut outage).await?;
        }
        Ok(())
    }

    async fn try_advance(&mut self) -> Result<(), Error> {
        let Some(query) = self.query.clone().filter(|_| self.page.is_empty()) else {
            return Ok(());
        };
        if self.is_idle {
            sleep(POLL).await;
        }
        self.fetch(query).await
    }

    /// Whether no entry is left.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.page.is_empty() && self.query.is_none()
    }

    /// The request for the next page, if a search that has an end is between two pages.
    pub(super) fn remainder(&self) -> Option<&Query> {
        self.query
            .as_ref()
            .filter(|_| self.range.is_some() && self.page.is_empty() && !self.follows)
    }

    /// Continues after a cursor, or ends.
    pub(super) fn skip_to(&mut self, next: Option<&str>) {
        self.query = self.query.take().zip(next).map(|(query, next)| query.with("cursor", next));
        self.prefetch = None;
    }

    async fn fetch(&mut self, mut query: Query) -> Result<(), Error> {
        let prefetched = match self.prefetch.take() {
            Some(mut prefetch) => (&mut prefetch.0).await.ok(),
            None => None,
        };
        let response = match prefetched {
            Some(response) => response?,
            None => self.client.page(&query).await?,
        };
        self.backoff = retry_after(&response.headers).unwrap_or_default();
        // In any other order, the entries before the position are not those of the older records.
        let is_in_order =
            query.get("order") != Some("desc") && query.get("sort") != Some("eventTime");
        if let Some(resume) = ResumePoint::of(&response).filter(|_| is_in_order) {
            query.remove("cursor");
            self.query = Some(query.with("from", resume.from).with("chain", &resume.chain));
            add_codes(&mut self.warning_codes, ["chain_restored".into()]);
            (self.warning, self.resumed_at) = (Some(resume.to_string()), Some(resume));
            self.is_idle = true;
            self.end_page();
            return Ok(());
        }
        if let Some(chain) = chain_of(&response.headers) {
            (query, self.chain) = (query.with("chain", chain), Some(chain.to_owned()));
        }
        // A relative time must not move from page to page.
        query = with_resolved_times(query, &response);
        let mut prefetch = None;
        // A caller that has gone past the first page is likely to want all of them.
        if self.range.is_some()
            && !self.follows
            && let Ok(PageEnd { next: Some(next) }) = response.clone().json()
        {
            let (client, query) = (self.client.clone(), query.clone().with("cursor", next));
            prefetch = Some(Prefetch(tokio::spawn(async move { client.page(&query).await })));
            tokio::task::yield_now().await;
        }
        let page: EntryPage = response.clone().json()?;
        let details: PageDetails = response.json()?;
        self.omissions.add(&Coverage {
            complete: page.complete,
            from: page.from,
            warning: page.warning.as_deref(),
            warning_codes: &details.warning_codes,
            advice_codes: &details.advice_codes,
        });
        // A follower has no end at which to fail. One costly event must not stop it for good, so
        // its caller learns of those from `unevaluated`.
        if self.follows {
            self.omissions.of_records().check(None)?;
        }
        let implied = (!page.complete && page.warning.is_none()).then_some("pruned");
        let codes = details.warning_codes.into_iter().chain(implied.map(str::to_owned));
        add_codes(&mut self.warning_codes, codes);
        if details.advice.is_some() {
            (self.advice, self.advice_codes) = (details.advice, details.advice_codes);
        }
        let pruned = || format!("the server holds no records before {}", page.from);
        self.warning = page.warning.or((!page.complete).then(pruned)).or(self.warning.take());
        self.has_connected = true;
        self.is_idle = page.next.is_none();
        self.lacking.extend(details.lacking);
        self.omissions.unevaluated = self.omissions.unevaluated.saturating_add(details.unevaluated);
        self.range.get_or_insert((page.from, page.to));
        self.query = match page.next {
            Some(next) => Some(self.after(query, &next)),
            // A server that is behind covers less than the one before it.
            None => {
                self.follows.then(|| query.with("from", page.from.max(page.to.saturating_add(1))))
            }
        };
        self.prefetch = prefetch;
        self.page = page.entries.into_iter().zip(details.entries).collect();
        self.end_page();
        Ok(())
    }
}

impl Client {
    /// Requests one page of a search or a count. A scan takes seconds, so it is hedged late.
    pub(super) async fn get_page(
        &self,
        route: &str,
        query: &Query,
        is_scan: bool,
    ) -> Result<Answer, Error> {
        let again = if is_scan { SCAN_HEDGE } else { self.again };
        let client = Self { again, reads_pages: true, ..self.clone() };
        let request = form_request(route, query.to_string(), "application/json")?;
        client.call(&request, client.patience, None).await
    }

    async fn page(&self, query: &Query) -> Result<Answer, Error> {
        let scans = ["q", "contains", "field", "sort"].iter().any(|name| query.get(name).is_some());
        self.get_page("/v1/entries", query, scans).await
    }

    /// The entries that match a query.
    #[must_use]
    pub fn search(&self, query: Query) -> Entries {
        Entries {
            client: self.clone(),
            position: query.position(),
            is_newest_first: query.get("order") == Some("desc")
                && query.get("sort") != Some("eventTime"),
            has_ended: false,
            query: Some(query),
            follows: false,
            has_connected: false,
            backoff: Duration::ZERO,
            is_idle: false,
            page: VecDeque::new(),
            details: EntryDetails::default(),
            warning: None,
            warning_codes: Vec::new(),
            advice: None,
            advice_codes: Vec::new(),
            lacking: Vec::new(),
            omissions: Omissions::default(),
            range: None,
            prefetch: None,
            chain: None,
            resumed_at: None,
        }
    }

    /// As [`Self::search`], but waits for new entries. It starts with the next decision,
    /// unless the query has `since`, `from` or `cursor`. After a restore, it
    /// [resumes](Entries::resumed_at) with the first record of the new chain.
    ///
    /// # Errors
    /// The query has an end or an order, or no server responds.
    pub async fn follow_entries(&self, mut query: Query) -> Result<Entries, Error> {
        if let Some(name) =
            ["until", "to", "order", "sort"].iter().find(|name| query.get(name).is_some())
        {
            return Err(Error::Request(format!("{name} does not apply to following entries")));
        }
        let starts_now = ["since", "from", "cursor"].iter().all(|name| query.get(name).is_none());
        if starts_now {
            let (newest, chain) = self.head().await?;
            query = query.with("from", newest.saturating_add(1));
            query.remove("chain");
            query = chain.into_iter().fold(query, |query, chain| query.with("chain", chain));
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
