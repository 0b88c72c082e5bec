//! The reads with which the commands find entries and print them.

use anyhow::{Context, Result};
use clap::Args;
use cretoai_args::encoding::decode_text;
use cretoai_client::{
    Answer, Credentials, Error, Options, Proxies, Server,
    api::{NodeStatus, PayloadStatus},
    encoded, idempotency_key, with_topic_parameter,
};
use cretoai_control::clock::unix_ms;
use cretoai_entry::{Content, EntryPage, EntryView, Lacking, Stored, read};
use cretoai_erasure::Position;
use cretoai_types::{Hash, Outcome, quoted};
use cretoai_verify::extract::{self, Cursor, PageReader};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::{ControlFlow, Range},
    path::PathBuf,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES: usize = 20;
const BACKOFF: Duration = Duration::from_millis(500);
const PAGE_ENTRIES: usize = 1_000;
const ENTRIES: &str = "/v1/entries";
/// The codes with which a node or a history reader refuses a damaged record.
const DAMAGE_CODES: [&str; 3] = ["internal", "unreadable", "records_lost"];
/// The code of a gateway whose nodes do that. It may also pass within seconds.
const NO_AGREEMENT: &str = "no_agreement";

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
    /// Sends the token to another host over plain HTTP, as within a service mesh that encrypts.
    #[arg(long, env = "CRETO_ALLOW_HTTP", value_parser = cretoai_args::switch::parse)]
    pub allow_http: bool,
}

impl ServerArguments {
    /// Returns the server at `url`, with the credentials of the flags.
    ///
    /// # Errors
    /// A file cannot be read, or the URL is malformed.
    pub fn server_at(&self, url: &str) -> Result<Server> {
        let read =
            |path: &PathBuf| fs::read(path).with_context(|| format!("reading {}", path.display()));
        let read_token = |path: &PathBuf| -> Result<String> {
            let bytes = read(path)?;
            let text =
                decode_text(&bytes).with_context(|| format!("reading {}", path.display()))?;
            Ok(text.trim().to_owned())
        };

        let token = self.token_file.as_ref().map(read_token).transpose()?;
        let token = token.or_else(|| std::env::var("CRETO_TOKEN").ok());
        let credentials =
            Credentials { token, authorities: self.ca.as_ref().map(read).transpose()? };
        let options =
            Options::new(credentials).proxies(Proxies::from_env()).allow_http(self.allow_http);
        Server::with_options(url, &options).map_err(|error| match error {
            cretoai_client::Error::Cleartext(_) => anyhow::anyhow!("{error}, or pass --allow-http"),
            error => error.into(),
        })
    }
}

/// The most payloads of one other topic that are remembered for lookups.
const MAX_LEAVES: usize = 10_000;

/// The members of a page for which [`EntryPage`] has no place. They name entries that a query may
/// have missed, and that would stay visible.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Advised {
    advice: Option<String>,
    #[serde(default)]
    advice_codes: Vec<String>,
    #[serde(default)]
    warning_codes: Vec<String>,
    #[serde(default)]
    unevaluated: u64,
    #[serde(default)]
    lacking: Vec<Lacking>,
}

impl Advised {
    fn warnings(self) -> impl Iterator<Item = String> {
        let lacking = self.lacking.into_iter().map(|Lacking { field, topics, .. }| {
            let topics: Vec<_> = topics.iter().map(|topic| quoted(topic)).collect();
            format!("the newest entries of {} lack the field {}", topics.join(", "), quoted(&field))
        });
        self.advice.into_iter().chain(lacking)
    }
}

/// The parameters of a search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) topics: Vec<String>,
    pub(crate) query: Option<String>,
    /// Whether it finds only the entries that have the query's substrings in their envelopes.
    pub(crate) is_envelope_only: bool,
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

    fn parameters(&self, now_ms: u64, limit: usize) -> String {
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
            ("envelopeOnly", self.is_envelope_only.then_some("true")),
            ("sha256", self.sha256.as_deref()),
            ("action", self.action),
        ];
        let texts = topics.chain(texts);
        let mut all = format!("limit={limit}");
        all.extend(texts.filter_map(|(name, text)| Some(format!("&{name}={}", encoded(text?)))));
        all.extend(numbers.iter().filter_map(|&(name, it)| Some(format!("&{name}={}", it?))));
        all
    }
}

/// The idempotency key and the validity, which the payloads of a request may share.
pub(crate) type Key = ([u8; 16], u64);

/// A visible payload without its data.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) at: Position,
    pub(crate) id: Hash,
    pub(crate) key: Key,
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

/// A payload of another topic, of which an extract shows no key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaf {
    pub(crate) at: Position,
    pub(crate) id: Hash,
    pub(crate) time_ms: u64,
}

/// The payloads that one other topic has in a period.
#[derive(Debug, Default)]
pub(crate) struct OtherTopic {
    pub(crate) count: usize,
    /// The first [`MAX_LEAVES`] of them.
    pub(crate) leaves: Vec<Leaf>,
}

impl OtherTopic {
    pub(crate) fn add(&mut self, leaf: Leaf) {
        self.count += 1;
        if self.leaves.len() < MAX_LEAVES {
            self.leaves.push(leaf);
        }
    }
}

/// What else the records of a period have executed.
#[derive(Debug, Default)]
pub(crate) struct Surroundings {
    pub(crate) topics: BTreeMap<String, OtherTopic>,
    /// The records that have a payload without a topic.
    pub(crate) without_topic: BTreeSet<u64>,
    /// Whether some records could not be read.
    pub(crate) is_partial: bool,
}

/// The visible payloads of a chain.
pub(crate) trait Ledger {
    /// Passes the matches of a search to `each`, oldest first, until that breaks.
    async fn search(
        &self,
        filter: &Filter,
        each: impl FnMut(EntryView) -> ControlFlow<()>,
    ) -> Result<()>;

    /// Passes the payloads of a topic and a period to `each`, some possibly twice.
    async fn payloads(
        &self,
        topic: &str,
        period: &Range<u64>,
        each: impl FnMut(Row),
    ) -> Result<Surroundings>;

    /// Returns the key and the validity of a payload, or `None` if the server does not tell them.
    async fn key_of(&self, id: Hash) -> Result<Option<Key>>;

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
    /// Some records that the server has failed to read.
    unreadable: RefCell<BTreeSet<u64>>,
    has_gap: Cell<bool>,
}

impl Source {
    pub(crate) async fn connect(server: Server) -> Result<Self> {
        let (chain_id, warnings, unreadable, has_gap) = Default::default();
        let source = Self { server, chain_id, now_ms: unix_ms(), warnings, unreadable, has_gap };
        let status: NodeStatus = source.get("/v1/status").await?.json()?;
        Ok(Self { chain_id: status.chain_id.context("the server runs no chain yet")?, ..source })
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Answer> {
        self.get_unless(path, |_| false).await
    }

    async fn get_unless(&self, path: &str, is_final: impl Fn(&str) -> bool) -> Result<Answer> {
        Ok(self.call(path, None, is_final).await?.success()?)
    }

    /// Sends a GET, or a POST of `form`. Retries a refusal that may pass, unless its code
    /// `is_final`.
    async fn call(
        &self,
        path: &str,
        form: Option<&str>,
        is_final: impl Fn(&str) -> bool,
    ) -> Result<Answer> {
        let send = async || match form {
            Some(form) => self.server.post_form(path, form, TIMEOUT).await,
            None => self.server.get_json(path, TIMEOUT).await,
        };
        let mut response = send().await?;
        for _ in 0..RETRIES {
            if !response.is_passing() || response.problem().is_some_and(|it| is_final(&it.code)) {
                break;
            }
            tokio::time::sleep(BACKOFF).await;
            response = send().await?;
        }
        Ok(response)
    }

    /// Returns one page of a search. Its parameters go into the body of a POST, because
    /// the log of a proxy would keep a URL, and may itself be shipped to the ledger.
    async fn page(&self, filter: &Filter, limit: usize, cursor: Option<&str>) -> Result<Answer> {
        let mut parameters = filter.parameters(self.now_ms, limit);
        parameters.extend(cursor.map(|cursor| format!("&cursor={cursor}")));
        Ok(self.call(ENTRIES, Some(&parameters), |_| false).await?.success()?)
    }

    /// Returns the first page of a search, with at most one entry.
    pub(crate) async fn probe(&self, filter: &Filter) -> Result<EntryPage> {
        Ok(self.page(filter, 1, None).await?.json()?)
    }

    /// Returns the warnings of the searches since the last call.
    pub(crate) fn take_warnings(&self) -> BTreeSet<String> {
        self.warnings.take()
    }

    /// Passes the payloads of a topic in some records to `each`, and adds the others to `around`.
    /// Returns false if it meets a damaged record. Only an extract has keys and ids in bulk.
    async fn extract(
        &self,
        topic: &str,
        (first, last): (u64, u64),
        each: &mut impl FnMut(Row),
        around: &mut Surroundings,
        is_retried: bool,
    ) -> Result<bool> {
        if self.unreadable.borrow().range(first..=last).next().is_some() {
            return Ok(false);
        }
        let is_damage = |code: &str| DAMAGE_CODES.contains(&code) || code == NO_AGREEMENT;
        let is_final = |code: &str| is_damage(code) && !(is_retried && code == NO_AGREEMENT);
        let (mut reader, mut next) = (PageReader::default(), Some(format!("{first}.0.{last}")));
        while let Some(cursor) = next {
            let path = format!("/v1/extracts/{}?cursor={cursor}", encoded(topic));
            let path = with_topic_parameter(&path, topic);
            let page = self.get_unless(&path, is_final).await;
            let refusal = page.as_ref().err().and_then(|error| error.downcast_ref());
            if matches!(refusal, Some(Error::Refused { code, .. }) if is_damage(code)) {
                self.unreadable.borrow_mut().extend((first == last).then_some(first));
                return Ok(false);
            }
            let page = page.context("reading the neighbours of the matches")?;
            reader.read(&page.body, |head, leaf, content| {
                let at = (head.proposal.sequence.0, leaf.index);
                match (content, leaf.topic) {
                    (Some(content), _) => each(Row::new(at, leaf.payload, &content)),
                    _ if leaf.outcome != Outcome::Executed => {}
                    (None, Some(other)) => {
                        let leaf = Leaf { at, id: leaf.payload, time_ms: head.proposal.time_ms };
                        around.topics.entry(other.into()).or_default().add(leaf);
                    }
                    (None, None) => around.without_topic.extend([at.0]),
                }
            })?;
            next = page.header(Cursor::HEADER).map(str::to_owned);
        }
        Ok(true)
    }

    /// Notes that the plan has not searched all that it was asked to.
    pub(crate) fn note_gap(&self) {
        self.has_gap.set(true);
    }

    /// Whether a search so far has left out records, events or topics.
    pub(crate) const fn has_gap(&self) -> bool {
        self.has_gap.get()
    }

    fn note_warnings(&self, page: &EntryPage, advised: &Advised) {
        let mut warnings = self.warnings.borrow_mut();
        warnings.extend(page.warning.clone());

        // Records that have expired are no longer part of the ledger.
        let has_expired = advised.advice_codes.iter().any(|code| code == "records_expired");
        let is_damaged = advised.warning_codes.iter().any(|code| code == "damaged_records");
        let lacks_records = is_damaged || !(page.complete || has_expired);
        if lacks_records {
            let warning = "the server lacks some records of the period, so entries may be missing; \
                           pruned ones need a gateway with a history reader, and damaged ones a \
                           repair";
            warnings.insert(warning.to_owned());
        }
        if lacks_records || advised.unevaluated > 0 {
            self.note_gap();
        }
    }
}

impl Ledger for Source {
    async fn search(
        &self,
        filter: &Filter,
        mut each: impl FnMut(EntryView) -> ControlFlow<()>,
    ) -> Result<()> {
        let mut response = self.page(filter, PAGE_ENTRIES, None).await?;
        loop {
            let page: EntryPage = response.clone().json()?;
            let advised: Advised = response.json()?;
            self.note_warnings(&page, &advised);
            if filter.query.is_some() {
                self.warnings.borrow_mut().extend(advised.warnings());
            }
            let flow = page.entries.into_iter().try_for_each(&mut each);
            let Some(cursor) = page.next.filter(|_| flow.is_continue()) else { return Ok(()) };
            let fixed = Filter { to: Some(page.to), ..filter.clone() };
            response = self.page(&fixed, PAGE_ENTRIES, Some(&cursor)).await?;
        }
    }

    async fn key_of(&self, id: Hash) -> Result<Option<Key>> {
        let response = self.call(&format!("/v1/payloads/{id}"), None, |_| true).await?;
        if !response.status.is_success() {
            return Ok(None);
        }
        let payload: PayloadStatus = response.json()?;
        let key = payload.idempotency_key.as_deref().and_then(idempotency_key);
        Ok(key.zip(payload.valid_until))
    }

    /// A damaged record must not keep a secret elsewhere from being hidden. So a range that fails
    /// is halved until its parts can be read, or neither of their ends can.
    async fn payloads(
        &self,
        topic: &str,
        period: &Range<u64>,
        mut each: impl FnMut(Row),
    ) -> Result<Surroundings> {
        let EntryPage { from, to, .. } = self.probe(&Filter::within(topic, period)).await?;
        let (mut around, mut skipped) = (Surroundings::default(), Vec::<(u64, u64)>::new());
        let mut pending = Vec::from_iter((from <= to).then_some((from, to)));
        while let Some((first, last)) = pending.pop() {
            let mut read = async |range: (u64, u64)| {
                self.extract(topic, range, &mut each, &mut around, range == (from, to)).await
            };
            if read((first, last)).await? {
                continue;
            }
            if first < last && (read((first, first)).await? || read((last, last)).await?) {
                let middle = first.midpoint(last);
                pending.extend([(middle + 1, last), (first, middle)]);
                continue;
            }
            let adjacent = skipped.pop_if(|(_, end)| *end + 1 == first);
            skipped.push((adjacent.map_or(first, |(start, _)| start), last));
        }
        self.warnings.borrow_mut().extend(skipped.iter().map(|(first, last)| {
            format!(
                "the server cannot read records {first} to {last}, so the plan has no part or \
                 neighbour from them; plan with another server, or after a repair, to cover them"
            )
        }));
        around.topics.remove(topic);
        around.is_partial = !skipped.is_empty();
        if around.is_partial {
            self.note_gap();
        }
        Ok(around)
    }
}
