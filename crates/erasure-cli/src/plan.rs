//! `erase plan`: turns a query or an order into positions. It changes nothing in the chain.

use crate::{
    blind_spots::blind_spots,
    change::{nothing_to_show, remarks, undo_of},
    listing::print_some,
    plan_file::{PlanFile, RecordId},
    print,
    selection::{Additions, Found, Selection},
    source::{Filter, ServerArguments, Source},
};
use anyhow::{Context, Result, anyhow, ensure};
use clap::{ArgGroup, Args, builder::PossibleValuesParser};
use cretoai_client::Server;
use cretoai_erasure::{Masks, OrderList, PATH, Positions, REASONS, Standing, Target, Verb};
use cretoai_types::quoted;
use cretoai_verify::time::parse_at;
use std::{fmt, io, path::PathBuf};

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
    /// Instead of a query: reverse the order at this sequence. May be repeated.
    #[arg(long, value_name = "SEQUENCE", conflicts_with_all = ["topics", "since", "until"])]
    pub order: Vec<u64>,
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
    #[arg(long, default_value = "other", value_parser = PossibleValuesParser::new(REASONS))]
    pub reason: String,
    /// Add the nearby entries that have the body of a match, but another sender, subject or
    /// attribute.
    #[arg(long)]
    pub equal_bodies: bool,
    /// Add the payloads that share a key with a match, because they confirm a guess of it.
    #[arg(long)]
    pub whole_requests: bool,
    /// The file to write. It must not exist.
    #[arg(long, short, value_name = "FILE", default_value = "erasure.json")]
    pub output: PathBuf,
    /// Print the plan, and write no file.
    #[arg(long)]
    pub dry_run: bool,
    /// The server to search.
    #[command(flatten)]
    pub source: ServerArguments,
}

impl PlanArguments {
    fn filter(&self, now_ms: u64) -> Result<Filter> {
        let query = match self.query.as_deref() {
            Some("-") => Some(io::read_to_string(io::stdin())?.trim().to_owned()),
            query => query.map(|text| text.trim().to_owned()),
        };
        ensure!(query.as_deref() != Some(""), "the query is empty; --all selects a whole topic");
        let time = |name: &str, text: Option<&str>| {
            let parsed = text.map(|text| parse_at(text, now_ms)).transpose();
            parsed.map_err(|why| anyhow!("--{name}: {why}"))
        };
        Ok(Filter {
            topics: self.topics.clone(),
            query,
            since_ms: time("since", self.since.as_deref())?,
            until_ms: time("until", self.until.as_deref())?,
            ..Filter::default()
        })
    }
}

/// Searches `server`, prints what it selects and what it may have missed, and writes the plan.
///
/// # Errors
/// The search fails, it matches nothing, or the file cannot be written. After a partial search
/// the plan is written, and the error is one for which [`is_incomplete`] holds.
pub async fn plan(arguments: &PlanArguments, server: Server) -> Result<()> {
    let output = arguments.output.display();
    ensure!(
        arguments.dry_run || !arguments.output.exists(),
        "{output} exists; choose another file with --output"
    );
    let source = Source::connect(server).await?;
    let plan = if arguments.order.is_empty() {
        select(arguments, &source).await?
    } else {
        let OrderList { orders, .. } = source.get(PATH).await?.json()?;
        let masks = Masks::from_iter(orders);
        let (plan, remarks) = reverse(&arguments.order, &masks, source.chain_id.clone())?;
        remarks.iter().try_for_each(print)?;
        print(format_args!("positions: {}", Positions::of(&plan.targets)))?;
        plan
    };
    if arguments.dry_run {
        print("dry run: no plan was written")?;
    } else {
        plan.write(&arguments.output)?;
        let verb = if plan.undoes.is_empty() { Verb::Hide } else { Verb::Show };
        print(format_args!("wrote {output}; nothing changes until you pass it to `erase {verb}`"))?;
    }

    ensure!(!source.has_gap(), Incomplete);
    Ok(())
}

/// A plan whose search has left something out.
#[derive(Debug)]
struct Incomplete;

impl fmt::Display for Incomplete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the search was incomplete, as the warnings say, so further matches may stay visible; \
             hide what this plan has, and then plan for the rest",
        )
    }
}

/// Whether an error says that a plan was made, but may lack matches. The exit code is then 3.
#[must_use]
pub fn is_incomplete(error: &anyhow::Error) -> bool {
    error.is::<Incomplete>()
}

/// Returns the records that some sequences name. Of two with one sequence, it takes the one whose
/// order stands, or else the newer. Repeating the sequence names the other too.
fn records_at(sequences: &[u64], masks: &Masks, standing: &Standing<'_>) -> Result<Vec<RecordId>> {
    let is_standing = |record: RecordId| {
        standing.hides().iter().any(|it| it.is_standing && RecordId::of(it.recorded) == record)
    };
    let mut records = Vec::new();
    for sequence in sequences {
        let own = masks.orders().iter().filter(|it| it.sequence == *sequence).map(RecordId::of);
        let best = own.max_by_key(|it| (!records.contains(it), is_standing(*it), it.recorded_ms));
        let best = best.with_context(|| {
            format!("record {sequence} has no order; `erase status` lists them")
        })?;
        if !records.contains(&best) {
            records.push(best);
        }
    }
    Ok(records)
}

/// Returns the plan that reverses the orders in some records, and the remarks about it.
pub(crate) fn reverse(
    sequences: &[u64],
    masks: &Masks,
    chain_id: String,
) -> Result<(PlanFile, Vec<String>)> {
    let standing = Standing::new(masks);
    let records = records_at(sequences, masks, &standing)?;
    let named: Vec<_> =
        masks.orders().iter().filter(|it| records.contains(&RecordId::of(it))).collect();
    let first = named.first().context("no order is named")?;
    let new =
        |positions: Positions| PlanFile::new(chain_id, first.order.reason, positions.targets());
    if named.iter().all(|recorded| recorded.order.verb == Verb::Show) {
        return Ok((new(Positions::of(named.iter().flat_map(|it| &it.order.targets))), Vec::new()));
    }
    let undo = undo_of(&records, &standing)?;
    // An exposed order needs a plan that hides it again, even if undoing it would show nothing.
    let sets = undo.reversed.iter().flat_map(|(hide, free)| [free.clone(), standing.exposed(hide)]);
    let positions = Positions::union(&sets.collect::<Vec<_>>());
    if positions.is_empty() {
        return Err(nothing_to_show(&undo));
    }
    Ok((new(positions).undoing(records), remarks(&undo)))
}

async fn select(arguments: &PlanArguments, source: &Source) -> Result<PlanFile> {
    let filter = arguments.filter(source.now_ms)?;
    let additions = Additions {
        is_whole: arguments.all,
        equal_bodies: arguments.equal_bodies,
        whole_requests: arguments.whole_requests,
    };
    let mut selection = Selection::find(source, &filter, additions).await?;
    selection.warnings.extend(source.take_warnings());
    for (topic, found) in &selection.topics {
        print_topic(source, topic, found, additions).await?;
        if !additions.whole_requests && !found.neighbours.is_empty() {
            selection.warnings.insert(format!(
                "in topic {}, {} other payloads share a key with the matches, so their readers can \
                 confirm a guess of a hidden entry by its id; --whole-requests hides them too",
                quoted(topic),
                found.neighbours.len()
            ));
        }
    }
    if filter.topics.is_empty() {
        print("not searched: payloads without a topic, which cannot be hidden")?;
    }
    let missed = blind_spots(source, &filter, &selection).await;
    selection.warnings.iter().chain(&missed).for_each(|warning| eprintln!("warning: {warning}"));
    let targets = selection.positions().targets();
    let scope = if source.has_gap() { " in what could be searched" } else { "" };
    ensure!(
        !targets.is_empty(),
        "no entry that can be hidden matches{scope}, so no plan was written"
    );
    let reason = serde_json::from_value(arguments.reason.as_str().into())?;
    Ok(PlanFile::new(source.chain_id.clone(), reason, targets))
}

async fn print_topic(
    source: &Source,
    topic: &str,
    found: &Found,
    additions: Additions,
) -> Result<()> {
    print_some(source, topic, &found.matches).await?;
    let equal_bodies = if additions.equal_bodies {
        "added, because their bodies are equal:"
    } else {
        "not selected, because sender, subject or attributes differ (--equal-bodies adds them):"
    };
    let neighbours = if additions.whole_requests {
        "added, because they share a key with a match:"
    } else {
        "not selected, although they share a key with a match (--whole-requests adds them):"
    };
    let groups = [
        ("added as copies, with the same body, sender, subject and attributes:", &found.copies),
        ("added as the digests of files that may have held the matches:", &found.files),
        (equal_bodies, &found.equal_bodies),
        (neighbours, &found.neighbours),
    ];
    for (heading, positions) in groups.into_iter().filter(|(_, positions)| !positions.is_empty()) {
        print(heading)?;
        print_some(source, topic, positions).await?;
    }
    if !found.parts.is_empty() {
        let parts = Positions::of([&Target::new(topic, found.parts.iter().copied())]);
        print(format_args!("added as parts of large events: {parts}"))?;
    }
    let added =
        additions.equal_bodies.then(|| format!(", equal bodies {}", found.equal_bodies.len()));
    print(format_args!(
        "topic {}: matches {}, copies {}, parts {}, file digests {}, neighbours {}{}",
        quoted(topic),
        found.matches.len(),
        found.copies.len(),
        found.parts.len(),
        found.files.len(),
        if additions.whole_requests { found.neighbours.len() } else { 0 },
        added.unwrap_or_default()
    ))
}
