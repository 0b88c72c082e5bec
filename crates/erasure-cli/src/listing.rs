//! Prints the entries at some positions, for the admins who plan and sign an order.

use crate::{
    print,
    related::own_attributes,
    source::{Filter, Ledger},
};
use anyhow::Result;
use cretoai_args::text::is_control;
use cretoai_entry::EntryView;
use cretoai_erasure::{Position, Positions, Target};
use cretoai_types::quoted;
use std::{collections::BTreeSet, ops::ControlFlow};

/// The number of entries of a list that are printed.
pub(crate) const LISTED: usize = 20;
const LISTED_CHARACTERS: usize = 160;

pub(crate) fn describe(entry: &EntryView) -> String {
    let event = entry.event().map_or_else(
        || "(stored in parts or as a digest)".into(),
        |event| {
            let start: String =
                String::from_utf8_lossy(&event).chars().take(LISTED_CHARACTERS).collect();
            start.replace(is_control, " ")
        },
    );
    let names = [("by", &entry.sender), ("about", &entry.subject)];
    let names: String = names
        .iter()
        .filter_map(|(word, name)| Some(format!(" {word} {}", quoted(name.as_ref()?))))
        .chain(
            own_attributes(entry)
                .map(|(name, value)| format!(" {}={}", name.escape_debug(), quoted(value))),
        )
        .collect();
    format!("{}  {}{names}  {event}", entry.cursor(), quoted(&entry.topic))
}

/// Prints at most `limit` visible entries of a target. Returns whether it has more.
pub(crate) async fn print_target(
    ledger: &impl Ledger,
    target: &Target,
    limit: usize,
) -> Result<bool> {
    let positions = Positions::of([target]);
    let spans = positions.targets().into_iter().flat_map(|target| target.spans);
    let mut records: Vec<_> = spans.map(|span| (span.first.0, span.last.0)).collect();
    records.dedup_by(|next, kept| {
        let is_adjacent = next.0 <= kept.1.saturating_add(1);
        if is_adjacent {
            kept.1 = next.1;
        }
        is_adjacent
    });
    let (mut count, mut printed) = (0, Ok(()));
    for (from, to) in records {
        let filter = Filter { from: Some(from), to: Some(to), ..Filter::of_topic(&target.topic) };
        let each = |entry: EntryView| {
            if positions.contains(&entry.topic, (entry.sequence, entry.index)) {
                count += 1;
                if count <= limit {
                    printed = print(describe(&entry));
                }
            }
            if count > limit || printed.is_err() {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        ledger.search(&filter, each).await?;
        if count > limit || printed.is_err() {
            break;
        }
    }
    printed.map(|()| count > limit)
}

/// Prints the first entries at some positions of a topic, and the number of the others.
pub(crate) async fn print_some(
    ledger: &impl Ledger,
    topic: &str,
    positions: &BTreeSet<Position>,
) -> Result<()> {
    let first = Target::new(topic, positions.iter().copied().take(LISTED));
    print_target(ledger, &first, LISTED).await?;
    match positions.len().saturating_sub(LISTED) {
        0 => Ok(()),
        more => print(format_args!("and {more} more")),
    }
}
