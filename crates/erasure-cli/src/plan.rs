//! `erase plan`: turns a query into positions. It changes nothing in the chain.

use crate::{plan_file::PlanFile, print, related::Selection, source::Source};
use anyhow::{Context, Result, bail, ensure};
use clap::{ArgGroup, Args, builder::PossibleValuesParser};
use cretoai_client::{Credentials, Options, Proxies, Server, api::NodeStatus, encoded};
use cretoai_control::clock::unix_ms;
use cretoai_entry::EntryView;
use cretoai_erasure::{Order, OrderList, PATH, PROTECTED_TOPICS, Reason, Span, Target};
use cretoai_types::{decode_text_lossy, quoted};
use cretoai_verify::time::parse_at;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
};

/// The number of matches that are printed, and the characters of each event.
const SHOWN: usize = 20;
const SHOWN_CHARACTERS: usize = 160;

/// The arguments of `erase plan`.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("selection").required(true).args(["query", "all", "order"])))]
pub struct PlanArguments {
    /// A query as in `cretoai search`. With -, it is read from standard input, which keeps a secret
    /// out of the shell's history.
    pub query: Option<String>,
    /// Instead of a query: every entry of the topics in the period.
    #[arg(long, requires = "topics")]
    pub all: bool,
    /// Instead of a query: the targets of the order at this sequence, for `erase show`.
    #[arg(long, value_name = "SEQUENCE", conflicts_with_all = ["topics", "since", "until"])]
    pub order: Option<u64>,
    /// Only this topic. May be repeated.
    #[arg(long = "topic", value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Only entries that were recorded from this time on: a date, a time, or an age such as 2h.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Only entries that were recorded before this time.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// The reason that auditors see.
    #[arg(long, default_value = "other")]
    #[arg(value_parser = PossibleValuesParser::new(["secret", "personal-data", "wrong-import", "legal", "other"]))]
    pub reason: String,
    /// Add the payloads that share a key with a match, because they confirm a guess of it.
    #[arg(long)]
    pub whole_requests: bool,
    /// The file to write. It must not exist.
    #[arg(long, short, value_name = "FILE", default_value = "erasure.json")]
    pub output: PathBuf,
    /// The URL of a gateway or a node. Only a gateway with a history reader finds pruned entries.
    #[arg(long, value_name = "URL", env = "CRETO_SERVER", hide_env_values = true)]
    pub server: Option<String>,
    /// A file with its bearer token, which needs the roles read and extract [default: the token in
    /// CRETO_TOKEN].
    #[arg(long, value_name = "FILE", env = "CRETO_TOKEN_FILE")]
    pub token_file: Option<PathBuf>,
    /// A file with its CA certificate.
    #[arg(long, value_name = "FILE", env = "CRETO_CA")]
    pub ca: Option<PathBuf>,
}

impl PlanArguments {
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

    fn parameters(&self) -> Result<String> {
        let now_ms = unix_ms();
        let mut all: Vec<_> =
            self.topics.iter().map(|topic| format!("topic={}", encoded(topic))).collect();
        if let Some(query) = &self.query {
            let query = if query == "-" { io::read_to_string(io::stdin())? } else { query.clone() };
            ensure!(!query.trim().is_empty(), "the query is empty; --all selects a whole topic");
            all.push(format!("q={}&now={now_ms}", encoded(query.trim())));
        }
        for (name, text) in [("since", &self.since), ("until", &self.until)] {
            match text.as_deref().map(|text| parse_at(text, now_ms)) {
                Some(Ok(time_ms)) => all.push(format!("{name}={time_ms}")),
                Some(Err(why)) => bail!("--{name}: {why}"),
                None => {}
            }
        }
        Ok(all.join("&"))
    }
}

/// Searches `server`, prints the matches, and writes the plan.
///
/// # Errors
/// The search fails, it matches nothing or too much, or the file cannot be written.
pub async fn plan(arguments: &PlanArguments, server: Server) -> Result<()> {
    let output = arguments.output.display();
    ensure!(!arguments.output.exists(), "{output} exists; choose another file with --output");
    let mut source = Source { server, warnings: BTreeSet::new() };
    let status: NodeStatus = source.get("/v1/status").await?.json()?;
    let chain_id = status.chain_id.context("the server runs no chain yet")?;
    let (reason, targets): (Reason, _) = if let Some(sequence) = arguments.order {
        let OrderList { mut orders, .. } = source.get(PATH).await?.json()?;
        orders.retain(|recorded| recorded.sequence == sequence);
        let first = orders.first().with_context(|| {
            format!("record {sequence} has no order; `erase status` lists them")
        })?;
        (first.order.reason, orders.into_iter().flat_map(|it| it.order.targets).collect())
    } else {
        let targets = select(arguments, &mut source).await;
        source.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        (serde_json::from_value(arguments.reason.as_str().into())?, targets?)
    };
    ensure!(!targets.is_empty(), "no entry that can be hidden matches, so no plan was written");
    Order::check_targets(&targets, u64::MAX).context(
        "the matches do not fit into one order; plan shorter periods with --since and --until",
    )?;
    PlanFile::new(chain_id, reason, targets).write(&arguments.output)?;
    let verb = if arguments.order.is_some() { "show" } else { "hide" };
    print(format_args!("wrote {output}; nothing changes until you pass it to `erase {verb}`"))
}

fn describe(entry: &EntryView) -> String {
    let event = entry.event().map_or_else(
        || "(stored in parts or as a digest)".into(),
        |event| {
            let start =
                String::from_utf8_lossy(&event).chars().take(SHOWN_CHARACTERS).collect::<String>();
            start.replace(char::is_control, " ")
        },
    );
    format!("{}  {}  {event}", entry.cursor(), quoted(&entry.topic))
}

async fn select(arguments: &PlanArguments, source: &mut Source) -> Result<Vec<Target>> {
    let (mut topics, mut shown, mut count) = (BTreeMap::<String, Selection>::new(), Vec::new(), 0);
    let add = |entry: EntryView| {
        count += 1;
        shown.extend((count <= SHOWN).then(|| describe(&entry)));
        topics.entry(entry.topic.clone()).or_default().add(entry);
    };
    source.search(&arguments.parameters()?, add).await?;
    shown.extend((count > SHOWN).then(|| format!("and {} more", count - SHOWN)));
    shown.iter().try_for_each(print)?;
    let mut targets = Vec::new();
    for (topic, mut selection) in topics {
        let (name, matches) = (quoted(&topic), selection.entries.len());
        if PROTECTED_TOPICS.contains(&topic.as_str()) {
            source
                .warnings
                .insert(format!("topic {name} cannot be hidden, so its matches are left out"));
            continue;
        }
        let ends = selection.entries.keys().next().zip(selection.entries.keys().next_back());
        let whole = ends.filter(|_| arguments.all).map(|(&first, &last)| Span { first, last });
        // The originals of a repeated import lie outside the period, and must stay.
        let mut files = Vec::new();
        if !arguments.all {
            selection.add_copies(source, &topic).await?;
            files = selection.file_entries(source, &topic).await?;
        }
        let mut related = selection.related(source, &topic).await?;
        if !arguments.whole_requests && !related.neighbours.is_empty() {
            source.warnings.insert(format!(
                "in topic {name}, {} other payloads share a key with the matches, so their readers \
                 can confirm a guess of a hidden entry by its id; --whole-requests hides them too",
                std::mem::take(&mut related.neighbours).len()
            ));
        }
        print(format_args!(
            "topic {name}: matches {matches}, copies {}, parts {}, file digests {}, neighbours {}",
            selection.entries.len() - matches,
            related.parts.len(),
            files.len(),
            related.neighbours.len()
        ))?;
        let all = selection
            .entries
            .into_keys()
            .chain(related.parts)
            .chain(related.neighbours)
            .chain(files);
        let outside =
            all.filter(|at| whole.is_none_or(|span| !(span.first..=span.last).contains(at)));
        let mut target = Target::new(topic, BTreeSet::from_iter(outside));
        target.spans.extend(whole);
        targets.push(target);
    }
    Ok(targets)
}
