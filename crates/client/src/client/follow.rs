//! Follows the stream of records across servers and reconnects.

use super::{ANSWER, Client};
use crate::{
    api::{NodeStatus, RecordView},
    backoff::Backoff,
    race::PAUSE,
    resume::{ResumePoint, chain_of},
    server::{Error, Server},
    signed_point::may_be_starting,
    submission::encoded,
};
use cretoai_entry::EntryPage;
use hyper::StatusCode;
use std::{ops::ControlFlow, sync::atomic::Ordering};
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
    /// Returns the newest sequence that a server executed, and its chain if the server names that.
    pub(super) async fn head(&self) -> Result<(u64, Option<String>), Error> {
        let response = self.get("/v1/status").await?;
        let chain = chain_of(&response.headers).map(str::to_owned);
        let status: NodeStatus = response.json()?;
        if !may_be_starting(&status) {
            return Ok((status.sequence, chain));
        }
        // Unlike the status, a search is refused until the server knows its newest record.
        let response = self.get("/v1/entries?order=desc&limit=1").await?;
        let chain = chain_of(&response.headers).map(str::to_owned);
        Ok((response.json::<EntryPage>()?.to, chain))
    }

    /// Follows the stream of records, and gives the data of each to `take`, until that says no. A
    /// broken stream is taken up after the last record.
    ///
    /// # Errors
    /// No server opens a stream at first, the stream is refused for good, the chain has another
    /// record in the place of the last one, a restore has discarded records that the stream has
    /// passed, or `take` fails.
    pub async fn follow<E: From<Error>>(
        &self,
        from: Option<u64>,
        topic: Option<&str>,
        take: impl FnMut(&str) -> Result<bool, E>,
    ) -> Result<(), E> {
        let fail = |resume: &ResumePoint| {
            let server = self.server(self.first.load(Ordering::Relaxed), 0);
            let server = server.map_or("", |(_, server)| server.address()).to_owned();
            let reason = format!("a restore has discarded the records from {} on", resume.from);
            Err(Error::RolledBack { server, reason }.into())
        };
        self.follow_across_restores(from, None, topic, take, fail).await
    }

    /// As [`Self::follow`], but if a restore has discarded records that the stream has passed, it
    /// tells `on_restore`, and resumes with the first record of the new chain. `chain` is the chain
    /// that a saved `from` belongs to.
    ///
    /// # Errors
    /// The other ones of [`Self::follow`], and those of `on_restore`.
    pub async fn follow_across_restores<E: From<Error>>(
        &self,
        from: Option<u64>,
        chain: Option<&str>,
        topic: Option<&str>,
        mut take: impl FnMut(&str) -> Result<bool, E>,
        mut on_restore: impl FnMut(&ResumePoint) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut chain = chain.filter(|_| from.is_some()).map(str::to_owned);
        // Without a beginning, a break before the first record would leave records out.
        let mut next = match from {
            Some(from) if self.known.is_empty() => from,
            // If all servers rolled back, this question fails. The stream would be tried for ever.
            _ => {
                let (newest, _) = self.head().await?;
                from.unwrap_or(newest + 1)
            }
        };
        let topic = topic.map_or_else(String::new, |topic| format!("&topic={}", encoded(topic)));
        let first = self.first.load(Ordering::Relaxed);
        let (mut since, mut opened) = (Instant::now(), false);
        let mut last: Option<(u64, String)> = None;
        // The chain that has taken the place of that of `last`, until it has sent a record.
        let mut successor: Option<String> = None;
        let backoff = Backoff::new(self.servers.len());
        for nth in 0.. {
            let (at, server) = self.server(first, nth).ok_or(Error::NoServer)?;
            if backoff.is_waiting(at) {
                sleep(PAUSE).await;
                continue;
            }
            // The last record comes once more, to be compared. No server can tell that its own
            // chain was rolled back.
            let again = last.as_ref().filter(|(sequence, _)| sequence + 1 == next);
            let mut path = format!("/v1/stream?from={}{topic}", again.map_or(next, |last| last.0));
            path.extend(chain.iter().map(|chain| format!("&chain={}", encoded(chain))));
            let events = async {
                self.meet(at, server).await?;
                let response = server.open(&path, ANSWER).await?;
                backoff.note(at, response.headers());
                if response.status() == StatusCode::CONFLICT {
                    let refusal = server.finish(response, ANSWER).await?;
                    let resume = ResumePoint::of(&refusal).map(ControlFlow::Break);
                    return resume.ok_or_else(|| refusal.refusal());
                }
                let served = chain_of(response.headers()).map(str::to_owned);
                Ok(ControlFlow::Continue((server.stream_of(response, ANSWER).await?, served)))
            };
            let is_hopeless = |since: Instant| {
                since.elapsed() >= self.patience || backoff.outlasts(since + self.patience)
            };
            match events.await {
                Ok(ControlFlow::Break(resume)) => {
                    on_restore(&resume)?;
                    (next, chain, last) = (resume.from, Some(resume.chain), None);
                }
                Ok(ControlFlow::Continue((mut events, served))) => {
                    let changed = served.clone().filter(|_| chain.is_some() && chain != served);
                    successor = changed.or(successor);
                    chain = served.or(chain);
                    opened = true;
                    self.has_told.store(false, Ordering::Relaxed);
                    while let Ok(Some(event)) = events.next().await {
                        if let Some(id) = event.id {
                            next = id + 1;
                        }
                        if event.name != "record" {
                            continue;
                        }
                        let successor = successor.take();
                        if let Some((sequence, data)) = &last
                            && event.id == Some(*sequence)
                        {
                            if chain_hash(data) == chain_hash(&event.data) {
                                continue;
                            }
                            // The server has confirmed the records before this one.
                            let successor =
                                successor.ok_or_else(|| other_history(server, *sequence))?;
                            on_restore(&ResumePoint::new(successor, *sequence))?;
                        }
                        if !take(&event.data)? {
                            return Ok(());
                        }
                        last = event.id.map(|sequence| (sequence, event.data));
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
