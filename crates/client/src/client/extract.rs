//! Downloads extracts. Nothing here verifies them; `cretoai-verify` does.

use super::{Client, entries::with_resolved_times};
use crate::{
    Answer, Query,
    server::Error,
    submission::{encoded, with_topic_parameter},
};
use bytes::Bytes;
use std::{io, time::Duration};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// The pages of an extract. Their concatenation is the file, and the first one is its header.
#[derive(Debug)]
pub struct ExtractDownload {
    client: Client,
    topic: String,
    query: Query,
    cursor: Option<String>,
    is_complete: bool,
    close_error: Option<Error>,
    has_unproved_records: bool,
    is_server_behind: bool,
}

/// Parses a cursor into its sequence, its frame and the last sequence of the extract.
fn position(cursor: &str) -> Option<[u64; 3]> {
    let mut numbers = cursor.split(['.', '@']).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

impl ExtractDownload {
    /// Returns why the server did not close the period. The extract is then open-ended, unless the
    /// chain already has a payload after the period.
    #[must_use]
    pub const fn close_error(&self) -> Option<&Error> {
        self.close_error.as_ref()
    }

    /// Returns whether the extract ends before final records, because their chain lacks the quorum
    /// to prove them. That is known once the header has arrived.
    #[must_use]
    pub const fn has_unproved_records(&self) -> bool {
        self.has_unproved_records
    }

    /// Returns how many records the remaining pages have, once the header has arrived.
    #[must_use]
    pub fn remaining_records(&self) -> Option<u64> {
        let [next, _, last] = position(self.cursor.as_deref()?)?;
        Some(last.saturating_sub(next).saturating_add(1))
    }

    /// Starts again at the header, with records that reach this far past the end of the period.
    pub fn restart_with_margin(&mut self, margin: Duration) {
        self.cursor = None;
        self.query = self.query.clone().with("margin", margin.as_millis());
        self.is_complete = false;
    }

    /// Requests the remaining pages without the end of the period, for a header that has none.
    pub fn leave_open(&mut self) {
        self.query.remove("until");
    }

    /// Whether the first page came from a server that may lack the newest records of the period.
    #[must_use]
    pub const fn is_server_behind(&self) -> bool {
        self.is_server_behind
    }

    /// Returns the next page, and waits for a server that lags behind the others.
    ///
    /// # Errors
    /// The request is refused, no server responds, or the pages do not advance. The next call
    /// requests the same page.
    pub async fn next_page(&mut self) -> Result<Option<Bytes>, Error> {
        if self.is_complete {
            return Ok(None);
        }
        let cursor = self.cursor.as_ref().map(|cursor| format!("cursor={cursor}"));
        let query = [self.query.to_string()].into_iter().chain(cursor);
        let query: Vec<String> = query.filter(|part| !part.is_empty()).collect();
        let path = format!("/v1/extracts/{}?{}", encoded(&self.topic), query.join("&"));
        let path = with_topic_parameter(&path, &self.topic);
        let response = self.client.get_when_known(&path, false).await?;
        let next = response.header("x-creto-cursor").map(str::to_owned);
        if let Some((current, next)) = self.cursor.as_deref().zip(next.as_deref())
            && position(current)
                .zip(position(next))
                .is_none_or(|(old, new)| new <= old || new[2] != old[2])
        {
            let reason = "the pages of its extract do not advance".to_owned();
            return Err(Error::Broken { server: response.server.to_string(), reason, begun: true });
        }
        if self.cursor.is_none() {
            let codes = response.header("x-creto-warning-codes").unwrap_or_default();
            self.has_unproved_records = codes.split(',').any(|code| code == "unproved_records");
            self.is_server_behind =
                codes.split(',').any(|code| matches!(code, "stale" | "catching_up"));
        }
        let bytes = response.octets()?;
        (self.is_complete, self.cursor) = (next.is_none(), next);
        Ok(Some(bytes))
    }
}

impl Client {
    /// Has the server close the period, which a quiet chain needs, and prepares the download of a
    /// topic's extract. The query may have `since`, `until`, `form`, and `margin` in milliseconds.
    ///
    /// # Errors
    /// The query has another parameter.
    pub async fn start_extract(
        &self,
        topic: &str,
        mut query: Query,
    ) -> Result<ExtractDownload, Error> {
        let is_other = |name: &&str| !matches!(*name, "since" | "until" | "margin" | "form");
        if let Some(name) = query.parameters().map(|(name, _)| name).find(is_other) {
            return Err(Error::Request(format!("an extract has no {name}")));
        }
        let mut close_error = None;
        if let Some(until) = query.get("until") {
            let mut path = format!("/v1/periods:close?until={}", encoded(until));
            path.extend(query.get("since").map(|since| format!("&since={}", encoded(since))));
            match self.post(&path, "application/json", "".into()).await.and_then(Answer::success) {
                Ok(response) => query = with_resolved_times(query, &response),
                Err(error) => close_error = Some(error),
            }
        }
        let (client, topic) = (self.clone(), topic.to_owned());
        Ok(ExtractDownload {
            client,
            topic,
            query,
            cursor: None,
            is_complete: false,
            close_error,
            has_unproved_records: false,
            is_server_behind: false,
        })
    }

    /// Writes all pages of [`Self::start_extract`], unverified. If the server cannot close the
    /// period, as before `until`, the extract is open-ended; [`ExtractDownload`] tells why.
    ///
    /// # Errors
    /// Those of `out`, or one that wraps an [`Error`]. The bytes written so far prove nothing.
    pub async fn extract(
        &self,
        topic: &str,
        period: Query,
        mut out: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut download = self.start_extract(topic, period).await.map_err(io::Error::other)?;
        while let Some(page) = download.next_page().await.map_err(io::Error::other)? {
            out.write_all(&page).await?;
        }
        out.flush().await
    }
}
