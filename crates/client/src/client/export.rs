//! Reads the rest of a search as lines that the server has formatted.
//!
//! Invariant: the search advances only by whole frames. Whatever ends an export early, the search's
//! pages continue at the same entry, and they retry and report errors.

use super::{Client, Received, entries::Entries};
use crate::{
    LARGEST_ANSWER,
    backoff::Backoff,
    resume::chain_of,
    server::{form_request, media_type},
    submission::encoded,
};
use bytes::{Bytes, BytesMut};
use cretoai_entry::ExportFrame;
use http_body_util::BodyExt;
use hyper::{StatusCode, body::Incoming};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::timeout;

/// How long a server may send nothing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest first line of a frame.
const MAX_HEAD_BYTES: usize = 16 << 10;

/// The result of [`Entries::export`].
#[derive(Debug)]
pub struct Export<'a> {
    entries: &'a mut Entries,
    body: Incoming,
    buffer: BytesMut,
}

impl Entries {
    /// Continues as an export with a `format` and `columns` of `GET /v1/export`, which is far
    /// cheaper than pages. The search must have used up a page, since the first has the warnings.
    ///
    /// Returns `None` if the server offers no such export now. [`Self::next`] works in any case.
    pub async fn export(&mut self, format: &str, columns: &[String]) -> Option<Export<'_>> {
        let mut query = self.remainder()?.clone().with("format", format);
        query.remove("limit");
        let mut form = query.to_string();
        form.extend(columns.iter().map(|column| format!("&column={}", encoded(column))));
        let request = form_request("/v1/export", form, ExportFrame::MEDIA_TYPE).ok()?;
        let client = Client { again: IDLE_TIMEOUT, ..self.client.clone() };
        let (first, backoff) = (client.first.load(Relaxed), Backoff::new(client.servers.len()));
        let (_, response) = client.attempt(first, 0, &request, None, &backoff).await.ok()?;
        let (head, Received::Streaming(body)) = response.into_parts() else { return None };
        // Pages must report what the caller has not been warned of.
        let is_complete = head.headers.get("x-creto-complete").is_some_and(|value| value == "true");
        let is_usable = head.status == StatusCode::OK
            && media_type(&head.headers).as_deref() == Some(ExportFrame::MEDIA_TYPE)
            && is_complete
            && chain_of(&head.headers) == query.get("chain")
            && !head.headers.contains_key("x-creto-warning");
        is_usable.then(|| Export { entries: self, body, buffer: BytesMut::new() })
    }
}

impl Export<'_> {
    /// The next whole lines. After `None`, [`Entries::next`] returns whatever is left.
    pub async fn next(&mut self) -> Option<(ExportFrame, Bytes)> {
        self.entries.remainder()?;
        let start = loop {
            match self.buffer.iter().position(|byte| *byte == b'\n') {
                Some(end) => break end + 1,
                None if self.buffer.len() > MAX_HEAD_BYTES => return None,
                None => self.receive().await?,
            }
        };
        let frame: ExportFrame = serde_json::from_slice(&self.buffer[..start]).ok()?;
        let end = start.checked_add(frame.bytes).filter(|end| *end <= LARGEST_ANSWER)?;
        while self.buffer.len() < end {
            self.receive().await?;
        }
        self.entries.skip_to(frame.next.as_deref());
        Some((frame, self.buffer.split_to(end).freeze().slice(start..)))
    }

    /// As [`Entries::progress`].
    #[must_use]
    pub fn progress(&self) -> f64 {
        self.entries.progress()
    }

    async fn receive(&mut self) -> Option<()> {
        let frame = timeout(IDLE_TIMEOUT, self.body.frame()).await.ok()??.ok()?;
        self.buffer.extend_from_slice(frame.data_ref()?);
        Some(())
    }
}
