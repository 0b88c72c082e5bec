//! A stream of server-sent events.
//!
//! The rule: a stream that is silent for longer than a server may be is broken. A client would
//! otherwise wait for ever on the server of a pod that vanished.

use crate::{
    LARGEST_ANSWER,
    server::{Error, causes},
};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// A server sends something every ten seconds, even if nothing is new.
const SILENCE: Duration = Duration::from_secs(25);
/// The memory for unread bytes that a stream keeps between two events.
const KEPT: usize = 64 << 10;

/// An event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// The sequence of the record, which the next stream goes on after.
    pub id: Option<u64>,
    /// `record`, or `end` for the last event of a stream that the server ends. Empty if only the id
    /// moves on, because no record up to there has the topic.
    pub name: String,
    /// JSON.
    pub data: String,
}

/// The events of one stream, in order.
#[derive(Debug)]
pub struct Events {
    server: Arc<str>,
    body: Incoming,
    lines: Lines,
}

impl Events {
    pub(crate) fn new(server: Arc<str>, body: Incoming) -> Self {
        Self { server, body, lines: Lines::default() }
    }

    /// The next event, or nothing at the end of the stream.
    ///
    /// # Errors
    /// The stream broke, or went silent.
    pub async fn next(&mut self) -> Result<Option<Event>, Error> {
        loop {
            if let Some(event) = self.lines.event() {
                return Ok(Some(event));
            }
            let broken =
                |reason| Error::Broken { server: self.server.to_string(), reason, begun: true };
            if self.lines.unread.len() - self.lines.begin > LARGEST_ANSWER {
                return Err(broken(format!("an event has more than {LARGEST_ANSWER} bytes")));
            }
            match timeout(SILENCE, self.body.frame()).await {
                Ok(None) => return Ok(None),
                Ok(Some(Ok(frame))) => {
                    if let Some(bytes) = frame.data_ref() {
                        self.lines.unread.extend_from_slice(bytes);
                    }
                }
                Ok(Some(Err(error))) => return Err(broken(causes(&error))),
                Err(_) => {
                    return Err(Error::Silent { server: self.server.to_string(), limit: SILENCE });
                }
            }
        }
    }
}

/// Bytes on their way to be events.
#[derive(Debug, Default)]
struct Lines {
    unread: Vec<u8>,
    /// The beginning of the next line.
    begin: usize,
    /// No line ends between that beginning and this place.
    searched: usize,
    event: Event,
    any: bool,
}

impl Lines {
    /// The next whole event. Its lines may come in pieces.
    fn event(&mut self) -> Option<Event> {
        let mut found = None;
        while let Some(length) = memchr::memchr(b'\n', self.unread.get(self.searched..)?) {
            let end = self.searched + length;
            let line = self.unread.get(self.begin..end)?;
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            // The strict check is many times faster.
            let line =
                str::from_utf8(line).map_or_else(|_| String::from_utf8_lossy(line), Into::into);
            (self.begin, self.searched) = (end + 1, end + 1);
            if line.is_empty() {
                if std::mem::take(&mut self.any) {
                    found = Some(std::mem::take(&mut self.event));
                    break;
                }
                continue;
            }
            let (field, value) = line.split_once(':').unwrap_or((&line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match field {
                "id" => self.event.id = value.parse().ok(),
                "event" => value.clone_into(&mut self.event.name),
                "data" => value.clone_into(&mut self.event.data),
                // A comment, or a field that is not ours.
                _ => continue,
            }
            self.any = true;
        }
        if found.is_none() {
            self.searched = self.unread.len();
        }
        // Hundreds of events may come at once, and must not all be moved for each of them.
        if self.begin > self.unread.len() / 2 {
            self.unread.drain(..self.begin);
            (self.begin, self.searched) = (0, self.searched - self.begin);
            // One large event would otherwise take its memory for as long as the stream lasts.
            self.unread.shrink_to(KEPT);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "id: 7\nevent: record\ndata: {\"a\": 1}\n\n: nothing new\n\nid: 8\r\n\r\n\
                        event: end\ndata: x\n\nid: 9\nevent: rec";

    fn expected() -> Vec<Event> {
        let event = |id, name: &str, data: &str| Event { id, name: name.into(), data: data.into() };
        vec![
            event(Some(7), "record", "{\"a\": 1}"),
            event(Some(8), "", ""),
            event(None, "end", "x"),
        ]
    }

    #[test]
    fn a_large_event_gives_its_memory_back() {
        let unread = format!("data: {}\n\n", "x".repeat(16 * KEPT)).into_bytes();
        let mut lines = Lines { unread, ..Lines::default() };
        assert_eq!(lines.event().map(|event| event.data.len()), Some(16 * KEPT));
        assert!(lines.unread.capacity() < 2 * KEPT, "{}", lines.unread.capacity());
    }

    #[test]
    fn events_are_read_whole_however_their_bytes_come() {
        for size in 1..=TEXT.len() {
            let mut lines = Lines::default();
            let mut events = Vec::new();
            for piece in TEXT.as_bytes().chunks(size) {
                lines.unread.extend_from_slice(piece);
                events.extend(std::iter::from_fn(|| lines.event()));
            }
            assert_eq!(events, expected(), "in pieces of {size}");
        }
    }
}
