//! Reads a server's whole history through every read route.

use super::history::History;
use cretoai_client::{Answer, Server, api::RecordPage};
use cretoai_control::keys::MlDsa87;
use cretoai_entry::{EntryPage, EntryView};
use cretoai_http_api::ACCEPT_BEHIND;
use cretoai_types::{Epoch, Receipt};
use cretoai_verify::{
    Options,
    extract::{Cursor, Scope, write_header},
};
use hyper::body::Bytes;
use std::{collections::BTreeMap, time::Duration};

/// The result of one query.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Pages {
    /// The number of items in each page, and the cursor after it.
    pub(super) boundaries: Vec<String>,
    /// The items of all pages.
    pub(super) content: Vec<u8>,
}

/// The results of a walk, by query.
pub(super) type Results = BTreeMap<String, Pages>;

pub(super) struct Walk<'a> {
    pub(super) server: Server,
    pub(super) history: &'a History,
    pub(super) results: Results,
}

impl Walk<'_> {
    pub(super) async fn get(&self, path: &str) -> Answer {
        // The node has no peers, so it is never current. A gateway would judge that itself.
        let request = hyper::Request::get(format!("/v1/{path}")).header(ACCEPT_BEHIND, "true");
        let request = request.body(Bytes::new()).unwrap();
        self.server.call(request, Duration::from_secs(60)).await.unwrap()
    }

    fn pages(&mut self, query: &str) -> &mut Pages {
        self.results.entry(query.to_owned()).or_default()
    }

    /// Like a gateway, the walk names the end of each range. No page then ends by time, and a node
    /// without peers can call it complete.
    async fn newest(&self) -> u64 {
        self.get("entries?order=desc&limit=1").await.json::<EntryPage>().unwrap().to
    }

    async fn single(&mut self, path: &str) {
        let end = match path.starts_with("sources") {
            true => format!("&to={}", self.newest().await),
            false => String::new(),
        };
        let response = self.get(&format!("{path}{end}")).await.success().expect(path);
        let place = format!("{:?}", response.place());
        self.pages(path).content = [place.as_bytes(), &response.body].concat();
    }

    /// Lists records, and returns the sequence after the newest one.
    async fn list(&mut self, mut from: u64, filter: &str) -> u64 {
        let query = format!("records?from={from}{filter}");
        loop {
            let page = self.get(&format!("records?from={from}{filter}")).await;
            let RecordPage { records, next, .. } = page.json().unwrap();
            let pages = self.pages(&query);
            pages.boundaries.push(format!("{}>{next}", records.len()));
            if records.is_empty() && next == from {
                return next;
            }
            records
                .iter()
                .for_each(|record| serde_json::to_writer(&mut pages.content, record).unwrap());
            from = next;
        }
    }

    async fn search(&mut self, query: &str) -> Vec<EntryView> {
        let (query, mut cursor, mut found) =
            (format!("entries?{query}"), String::new(), Vec::new());
        let to = self.newest().await;
        loop {
            let path = format!("{query}&to={to}{cursor}");
            let page: EntryPage = self.get(&path).await.json().unwrap();
            assert!(page.complete, "{query}");
            let pages = self.pages(&query);
            let next = page.next.as_deref().unwrap_or("end");
            pages.boundaries.push(format!("{}>{next}", page.entries.len()));
            found.extend(page.entries);
            if page.next.is_none() {
                pages.content = serde_json::to_vec(&found).unwrap();
                return found;
            }
            cursor = format!("&cursor={next}");
        }
    }

    async fn frames(&mut self, topic: &str, start: &str) -> Vec<u8> {
        let path = |cursor: &str| format!("extracts/{topic}?cursor={cursor}");
        let mut next = Some(start.to_owned());
        while let Some(cursor) = next {
            let page = self.get(&path(&cursor)).await.success().unwrap();
            next = page.header(Cursor::HEADER).map(str::to_owned);
            let pages = self.pages(&path(start));
            pages.boundaries.push(format!(
                "{}>{}",
                page.body.len(),
                next.as_deref().unwrap_or("end")
            ));
            pages.content.extend_from_slice(&page.body);
        }
        self.pages(&path(start)).content.clone()
    }

    /// Completes a short receipt, and verifies it. Servers may hold different certificates.
    async fn receipt(&mut self, id: &str) -> Receipt {
        let path = format!("receipts/{id}?form=short");
        let mut receipt = Receipt::decode(&self.get(&path).await.octets().unwrap()).unwrap();
        let History { ancestor, genesis, epochs, .. } = self.history;
        let is_current = receipt.chain_id == genesis.chain_id();
        if is_current && receipt.epoch() > Epoch(0) {
            assert!(receipt.is_short());
            receipt.epochs.clone_from(epochs);
        }
        receipt.verify(if is_current { genesis } else { ancestor }, &MlDsa87).unwrap();
        self.pages(&path).content = cretoai_types::encode(&(receipt.sequence, &receipt.leaf));
        receipt
    }

    /// The queries that need only the records since the restore.
    pub(super) async fn since_restore(&mut self) {
        let from = self.history.genesis.opening().next().0;
        let last = self.list(from, "").await - 1;
        for filter in ["&topic=blobs", "&topic=audit&limit=3", "&topic=absent"] {
            self.list(from, filter).await;
        }
        for (filter, count) in [
            ("topic=blobs", 30),
            ("topic=blobs&order=desc", 30),
            ("topic=files&contains=needle", 1),
            ("topic=files&contains=thread", 0),
        ] {
            assert_eq!(
                self.search(&format!("from={from}&{filter}")).await.len(),
                count,
                "{filter}"
            );
        }
        for topic in ["blobs", "files"] {
            self.frames(topic, &format!("{from}.0.{last}")).await;
        }
        let page: RecordPage =
            self.get(&format!("records?from={}", last - 4)).await.json().unwrap();
        for payload in page.records.iter().flat_map(|record| &record.payloads).rev().take(8) {
            self.receipt(&payload.id).await;
        }
        for path in ["vertices/0/1", "vertices/1/4", "records?vertex=1/9&limit=1"] {
            self.single(path).await;
        }
        self.single(&format!("sources?from={from}&interval=1000")).await;
    }

    /// The queries that start at the first record.
    pub(super) async fn across_restore(&mut self) {
        let last = self.list(1, "&topic=audit").await - 1;
        let entries = self.search("topic=audit&limit=1000").await;
        let mut found: Vec<_> = entries.iter().map(|entry| entry.event().unwrap()).collect();
        let mut written = self.history.events.clone();
        found.sort();
        written.sort();
        assert!(found == written, "{} of {} events were found", found.len(), written.len());
        for query in ["subject=users/17&limit=20", "actor=u31&order=desc&limit=20"] {
            assert!(self.search(query).await.len() > 20, "{query}");
        }
        assert_eq!(self.search("topic=audit&contains=r02100").await.len(), 1);
        self.single("sources?sender=host-1").await;
        for entry in entries.iter().step_by(353) {
            self.receipt(&entry.id).await;
            self.single(&format!("payloads/{}", entry.id)).await;
            self.single(&format!("records/{}/proposal", entry.sequence)).await;
            self.single(&format!("records?time={}&limit=1", entry.time_ms)).await;
        }

        let scope = Scope { topic: "audit".parse().unwrap(), since_ms: 0, until_ms: None };
        let (receipt, mut file) = (self.receipt(&entries.last().unwrap().id).await, Vec::new());
        write_header(&mut file, &scope, &receipt, &[&self.history.ancestor]).unwrap();
        file.extend(self.frames("audit", &format!("1.0.{last}")).await);
        let genesis = &self.history.genesis;
        let summary =
            Options::default().verify_extract("x".as_ref(), &file[..], genesis, |_| Ok(()));
        assert_eq!(summary.unwrap().payloads, written.len() as u64);
    }
}
