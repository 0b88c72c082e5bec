//! The reads with which the commands find entries and print them.

use anyhow::{Context, Result};
use clap::Args;
use cretoai_client::{
    Answer, Credentials, Error, Options, Proxies, Server, api::NodeStatus, encoded,
};
use cretoai_control::clock::unix_ms;
use cretoai_entry::{Content, EntryPage, EntryView, Stored, read};
use cretoai_erasure::Position;
use cretoai_types::{Hash, Outcome, decode_text_lossy};
use cretoai_verify::extract::{self, Cursor, PageReader};
use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs,
    ops::{ControlFlow, Range},
    path::PathBuf,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES: usize = 20;
const BACKOFF: Duration = Duration::from_millis(500);
const PAGE_ENTRIES: usize = 1_000;

/// The server from which a command reads entries.
#[derive(Args, Clone, Debug)]
pub struct ServerArguments {
    /// The URL of a gateway or a node. Only a gateway with a history reader finds pruned entries.
    #[arg(long, value_name = "URL", env = "CRETO_SERVER", hide_env_values = true)]
    pub server: Option<String>,
    /// A file with its bearer token, which needs the role read, and for a plan also extract
    /// [default: the token in CRETO_TOKEN].
    #[arg(long, value_name = "FILE", env = "CRETO_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// A file with its CA certificate.
    #[arg(long, value_name = "FILE", env = "CRETO_CA")]
    pub ca: Option<PathBuf>,
}

impl ServerArguments {
    /// Returns the server at `url`, with the credentials of the flags.
    ///
    /// # Errors
    /// A file cannot be read, or the URL is malformed.
    pub fn server_at(&self, url: &str) -> Result<Server> {
        let read =
            |path: &PathBuf| fs::read(path).with_context(|| format!("reading {}", path.display()));
        let token = self.token_file.as_ref().map(read).transpose()?;
        let token = token.map(|bytes| decode_text_lossy(&bytes).trim().to_owned());
        let token = token.or_else(|| std::env::var("CRETO_TOKEN").ok());
        let credentials =
            Credentials { token, authorities: self.ca.as_ref().map(read).transpose()? };
        Ok(Server::with_options(url, &Options::new(credentials).proxies(Proxies::from_env()))?)
    }
}

/// The member of a page for which [`EntryPage`] has no place.
#[derive(serde::Deserialize)]
struct Advised {
    advice: Option<String>,
}

/// The parameters of a search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) topics: Vec<String>,
    pub(crate) query: Option<String>,
    pub(crate) since_ms: Option<u64>,
    pub(crate) until_ms: Option<u64>,
    pub(crate) from: Option<u64>,
    pub(crate) to: Option<u64>,
    pub(crate) sha256: Option<String>,
    pub(crate) action: Option<&'static str>,
}

impl Filter {
    pub(crate) fn of_topic(topic: &str) -> Self {
        Self { topics: vec![topic.to_owned()], ..Self::default() }
    }

    pub(crate) fn within(topic: &str, period: &Range<u64>) -> Self {
        Self { since_ms: Some(period.start), until_ms: Some(period.end), ..Self::of_topic(topic) }
    }

    fn path(&self, now_ms: u64, limit: usize) -> String {
        let now_ms = self.query.as_ref().map(|_| now_ms);
        let numbers = [
            ("now", now_ms),
            ("since", self.since_ms),
            ("until", self.until_ms),
            ("from", self.from),
            ("to", self.to),
        ];
        let topics = self.topics.iter().map(|topic| ("topic", Some(topic.as_str())));
        let texts = [
            ("q", self.query.as_deref()),
            ("sha256", self.sha256.as_deref()),
            ("action", self.action),
        ];
        let texts = topics.chain(texts);
        let mut path = format!("/v1/entries?limit={limit}");
        path.extend(texts.filter_map(|(name, text)| Some(format!("&{name}={}", encoded(text?)))));
        path.extend(numbers.iter().filter_map(|&(name, it)| Some(format!("&{name}={}", it?))));
        path
    }
}

/// A visible payload without its data.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) at: Position,
    pub(crate) id: Hash,
    /// The key and the validity, which the payloads of a request may share.
    pub(crate) key: ([u8; 16], u64),
    /// The hash of its bytes, if it is a part.
    pub(crate) part: Option<Hash>,
    /// The ids of its parts, if it is an entry.
    pub(crate) parts: Vec<Hash>,
}

impl Row {
    fn new(at: Position, id: Hash, content: &extract::Content) -> Self {
        let (part, parts) = match read(&content.data) {
            Some(Stored::Part(part)) => (Some(Hash::of_bytes(&part.data)), Vec::new()),
            Some(Stored::Entry(entry)) => match entry.content {
                Content::Parts { ids, .. } => (None, ids),
                _ => (None, Vec::new()),
            },
            None => (None, Vec::new()),
        };
        Self { at, id, key: (content.key, content.valid_until_ms), part, parts }
    }
}

/// What else the records of a period have executed.
#[derive(Debug, Default)]
pub(crate) struct Surroundings {
    pub(crate) topics: BTreeSet<String>,
    /// The records that have a payload without a topic.
    pub(crate) without_topic: BTreeSet<u64>,
}

/// The visible payloads of a chain.
pub(crate) trait Ledger {
    /// Passes the matches of a search to `each`, oldest first, until that breaks.
    async fn search(
        &self,
        filter: &Filter,
        each: impl FnMut(EntryView) -> ControlFlow<()>,
    ) -> Result<()>;

    /// Passes the payloads of a topic and a period to `each`.
    async fn payloads(
        &self,
        topic: &str,
        period: &Range<u64>,
        each: impl FnMut(Row),
    ) -> Result<Surroundings>;

    /// Passes all matches of a search to `each`, oldest first.
    async fn search_all(&self, filter: &Filter, mut each: impl FnMut(EntryView)) -> Result<()> {
        let each = |entry| {
            each(entry);
            ControlFlow::Continue(())
        };
        self.search(filter, each).await
    }
}

/// Whether a server has refused a read because the client may not make it.
pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::Refused { status, .. }) if *status == 403)
}

/// A gateway or a node.
pub(crate) struct Source {
    server: Server,
    pub(crate) chain_id: String,
    /// The clock against which all searches resolve the times in a query.
    pub(crate) now_ms: u64,
    /// The reasons why the searches so far may have missed entries.
    warnings: RefCell<BTreeSet<String>>,
}

impl Source {
    pub(crate) async fn connect(server: Server) -> Result<Self> {
        let (chain_id, warnings) = Default::default();
        let source = Self { server, chain_id, now_ms: unix_ms(), warnings };
        let status: NodeStatus = source.get("/v1/status").await?.json()?;
        Ok(Self { chain_id: status.chain_id.context("the server runs no chain yet")?, ..source })
    }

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

    /// Returns the first page of a search, with at most one entry.
    pub(crate) async fn probe(&self, filter: &Filter) -> Result<EntryPage> {
        Ok(self.get(&filter.path(self.now_ms, 1)).await?.json()?)
    }

    /// Returns the warnings of the searches since the last call.
    pub(crate) fn take_warnings(&self) -> BTreeSet<String> {
        self.warnings.take()
    }

    fn note_warnings(&self, page: &EntryPage) {
        let incomplete = "the server lacks some records of the period, so entries may be missing; \
                          pruned ones need a gateway with a history reader";
        let incomplete = (!page.complete).then(|| incomplete.to_owned());
        self.warnings.borrow_mut().extend(page.warning.iter().cloned().chain(incomplete));
    }
}

impl Ledger for Source {
    async fn search(
        &self,
        filter: &Filter,
        mut each: impl FnMut(EntryView) -> ControlFlow<()>,
    ) -> Result<()> {
        let mut path = filter.path(self.now_ms, PAGE_ENTRIES);
        loop {
            let response = self.get(&path).await?;
            let page: EntryPage = response.clone().json()?;
            self.note_warnings(&page);
            // Advice can name entries that the query has missed, and that would stay visible.
            self.warnings.borrow_mut().extend(response.json::<Advised>()?.advice);
            let flow = page.entries.into_iter().try_for_each(&mut each);
            let Some(cursor) = page.next.filter(|_| flow.is_continue()) else { return Ok(()) };
            let fixed = Filter { to: Some(page.to), ..filter.clone() };
            path = format!("{}&cursor={cursor}", fixed.path(self.now_ms, PAGE_ENTRIES));
        }
    }

    /// Only an extract returns keys and ids in bulk.
    async fn payloads(
        &self,
        topic: &str,
        period: &Range<u64>,
        mut each: impl FnMut(Row),
    ) -> Result<Surroundings> {
        let EntryPage { from, to, .. } = self.probe(&Filter::within(topic, period)).await?;
        let mut next = Some(format!("{from}.0.{to}"));
        let (mut reader, mut around) = (PageReader::default(), Surroundings::default());
        while let Some(cursor) = next {
            let page = self.get(&format!("/v1/extracts/{}?cursor={cursor}", encoded(topic))).await;
            let page = page.context("reading the neighbours of the matches")?;
            reader.read(&page.body, |head, leaf, content| {
                let at = (head.proposal.sequence.0, leaf.index);
                match (content, leaf.topic) {
                    (Some(content), _) => each(Row::new(at, leaf.payload, &content)),
                    _ if leaf.outcome != Outcome::Executed => {}
                    (None, Some(other)) => around.topics.extend([String::from(other)]),
                    (None, None) => around.without_topic.extend([at.0]),
                }
            })?;
            next = page.header(Cursor::HEADER).map(str::to_owned);
        }
        around.topics.remove(topic);
        Ok(around)
    }
}
