//! Follows the stream of records across servers and reconnects.

use super::{ANSWER, Client};
use crate::{
    api::{NodeStatus, RecordView},
    backoff::Backoff,
    race::PAUSE,
    server::{Error, Server},
    signed_point::may_be_starting,
    submission::encoded,
};
use cretoai_entry::EntryPage;
use std::sync::atomic::Ordering;
use tokio::time::{Instant, sleep};

/// The chain hash in the data of a record.
fn chain_hash(data: &str) -> Option<String> {
    serde_json::from_str::<RecordView>(data).ok().map(|record| record.chain_hash)
}

/// The error when a server has another record than the one that a stream gave before.
fn other_history(server: &Server, sequence: u64) -> Error {
    let reason = format!("record {sequence} is another one than before, or the chain was restored");
    Error::RolledBack { server: server.address().to_owned(), reason }
}

impl Client {
    /// The newest sequence that a server executed.
    pub(super) async fn sequence(&self) -> Result<u64, Error> {
        let status: NodeStatus = self.get("/v1/status").await?.json()?;
        if !may_be_starting(&status) {
            return Ok(status.sequence);
        }
        // Unlike the status, a search is refused until the server knows its newest record.
        Ok(self.get("/v1/entries?order=desc&limit=1").await?.json::<EntryPage>()?.to)
    }

    /// Follows the stream of records, and gives the data of each to `take`, until that says no. A
    /// broken stream is taken up after the last record.
    ///
    /// # Errors
    /// No server opens a stream at first, the stream is refused for good, the chain has another
    /// record in the place of the last one, or `take` fails.
    pub async fn follow<E: From<Error>>(
        &self,
        from: Option<u64>,
        topic: Option<&str>,
        mut take: impl FnMut(&str) -> Result<bool, E>,
    ) -> Result<(), E> {
        // Without a beginning, a break before the first record would leave records out.
        let mut next = match from {
            Some(from) if self.known.is_empty() => from,
            // If all servers rolled back, this question fails. The stream would be tried for ever.
            _ => {
                let newest = self.sequence().await?;
                from.unwrap_or(newest + 1)
            }
        };
        let topic = topic.map_or_else(String::new, |topic| format!("&topic={}", encoded(topic)));
        let first = self.first.load(Ordering::Relaxed);
        let (mut since, mut opened) = (Instant::now(), false);
        let mut last: Option<(u64, String)> = None;
        let backoff = Backoff::new(self.servers.len());
        for nth in 0.. {
            let (at, server) = self.server(first, nth).ok_or(Error::NoServer)?;
            if backoff.is_waiting(at) {
                sleep(PAUSE).await;
                continue;
            }
            // The last record comes once more, to be compared. The chain may have been restored.
            let again = last.as_ref().filter(|(sequence, _)| sequence + 1 == next);
            let path = format!("/v1/stream?from={}{topic}", again.map_or(next, |last| last.0));
            let events = async {
                self.meet(at, server).await?;
                let response = server.open(&path, ANSWER).await?;
                backoff.note(at, response.headers());
                server.stream_of(response, ANSWER).await
            };
            let is_hopeless = |since: Instant| {
                since.elapsed() >= self.patience || backoff.outlasts(since + self.patience)
            };
            match events.await {
                Ok(mut events) => {
                    opened = true;
                    self.has_told.store(false, Ordering::Relaxed);
                    while let Ok(Some(event)) = events.next().await {
                        if let Some(id) = event.id {
                            next = id + 1;
                        }
                        if event.name != "record" {
                            continue;
                        }
                        match &last {
                            Some((sequence, data)) if event.id == Some(*sequence) => {
                                if chain_hash(data) != chain_hash(&event.data) {
                                    return Err(other_history(server, *sequence).into());
                                }
                            }
                            _ => {
                                if !take(&event.data)? {
                                    return Ok(());
                                }
                                last = event.id.map(|sequence| (sequence, event.data));
                            }
                        }
                    }
                    since = Instant::now();
                }
                // A reader of a wrong address would otherwise wait for ever.
                Err(error) if !opened && is_hopeless(since) => {
                    return Err(error.into());
                }
                Err(error) if !self.may_pass(&error) => return Err(error.into()),
                Err(error) => self.failed(since, &error),
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }
}
