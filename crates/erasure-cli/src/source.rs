//! The reads with which `plan` finds its targets.

use anyhow::{Context, Result};
use cretoai_client::{Answer, Server, encoded};
use cretoai_entry::{EntryPage, EntryView};
use cretoai_erasure::Position;
use cretoai_types::{Hash, OutcomeLeaf, decode, decode_first};
use cretoai_verify::extract::{Content, Cursor, RecordHead};
use std::{collections::BTreeSet, ops::Range, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES: usize = 20;
const BACKOFF: Duration = Duration::from_millis(500);
/// The tag of a row that has its content.
const CONTENT: u8 = 1;

/// A gateway or a node.
pub(crate) struct Source {
    pub(crate) server: Server,
    /// The reasons why the searches so far may have missed entries.
    pub(crate) warnings: BTreeSet<String>,
}

/// Returns the query parameters of a topic and a period.
pub(crate) fn within(topic: &str, period: &Range<u64>) -> String {
    format!("topic={}&since={}&until={}", encoded(topic), period.start, period.end)
}

impl Source {
    pub(crate) async fn get(&self, path: &str) -> Result<Answer> {
        let mut response = self.server.get_json(path, TIMEOUT).await?;
        for _ in 0..RETRIES {
            if !response.is_passing() {
                break;
            }
            tokio::time::sleep(BACKOFF).await;
            response = self.server.get_json(path, TIMEOUT).await?;
        }
        Ok(response.success()?)
    }

    /// Passes all matches of a search to `each`, oldest first.
    pub(crate) async fn search(
        &mut self,
        query: &str,
        mut each: impl FnMut(EntryView),
    ) -> Result<()> {
        let mut paging = String::new();
        loop {
            let page: EntryPage =
                self.get(&format!("/v1/entries?{query}&limit=1000{paging}")).await?.json()?;
            self.warnings.extend(page.warning);
            if !page.complete {
                let warning = "the server lacks some records of the period, so the plan may miss \
                               entries; pruned ones need a gateway with a history reader";
                self.warnings.insert(warning.into());
            }
            page.entries.into_iter().for_each(&mut each);
            let Some(cursor) = page.next else { return Ok(()) };
            paging = format!("&cursor={cursor}&to={}", page.to);
        }
    }

    /// Passes the visible payloads of a topic and a period to `each`, with their keys and ids. Only
    /// an extract returns those in bulk.
    pub(crate) async fn payloads(
        &self,
        topic: &str,
        period: &Range<u64>,
        mut each: impl FnMut(Position, Hash, Content),
    ) -> Result<()> {
        let EntryPage { from, to, .. } =
            self.get(&format!("/v1/entries?{}&limit=1", within(topic, period))).await?.json()?;
        let (mut next, mut sequence, mut leaves) = (Some(format!("{from}.0.{to}")), 0, 0);
        while let Some(cursor) = next {
            let page = self.get(&format!("/v1/extracts/{}?cursor={cursor}", encoded(topic))).await;
            let page = page.context("reading the neighbours of the matches")?;
            let mut rest = &page.body[..];
            while !rest.is_empty() {
                let frame: Vec<u8> = decode_first(&mut rest)?;
                if leaves == 0 {
                    let head: RecordHead = decode(&frame)?;
                    (sequence, leaves) = (head.proposal.sequence.0, head.leaves);
                    continue;
                }
                leaves -= 1;
                let mut row = &frame[..];
                if let (leaf, CONTENT) = decode_first::<(OutcomeLeaf, u8)>(&mut row)? {
                    each((sequence, leaf.index), leaf.payload, decode(row)?);
                }
            }
            next = page.header(Cursor::HEADER).map(str::to_owned);
        }
        Ok(())
    }
}
