//! Reads records on two threads. Matches that lie far apart each cost the decompression of a block.

use std::{ops::ControlFlow, sync::mpsc::sync_channel, thread};

/// Most searches end within this many reads, and start no thread.
const SEQUENTIAL: usize = 2;

/// Passes each item and its result to `consume`, in order, until that breaks. At most two further
/// items are read.
pub(super) fn read_ahead<I: Sync, T: Send>(
    items: &[I],
    read: impl Fn(&I) -> T + Sync,
    mut consume: impl FnMut(&I, T) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let (first, rest) = items.split_at(items.len().min(SEQUENTIAL));
    first.iter().try_for_each(|item| consume(item, read(item)))?;
    let read = &read;
    thread::scope(|scope| {
        let (sender, results) = sync_channel(1);
        let mut odd = rest.iter().skip(1).step_by(2);
        let worker = (rest.len() > 1)
            .then_some(move || drop(odd.try_for_each(|item| sender.send(read(item)))));
        // Without a thread the channel is closed, and this one reads everything.
        drop(worker.map(|it| thread::Builder::new().spawn_scoped(scope, it)));
        rest.iter().enumerate().try_for_each(|(position, item)| {
            let ahead = if position % 2 == 1 { results.recv().ok() } else { None };
            consume(item, ahead.unwrap_or_else(|| read(item)))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[test]
    fn results_keep_their_order_and_a_break_ends_the_reads() {
        for (count, limit) in (0..12).flat_map(|count| (1..13).map(move |limit| (count, limit))) {
            let (items, reads) = ((0..count).collect::<Vec<usize>>(), AtomicUsize::new(0));
            let read = |item: &usize| {
                reads.fetch_add(1, Relaxed);
                *item
            };
            let mut seen = Vec::new();
            let flow = read_ahead(&items, read, |_, result| {
                seen.push(result);
                if seen.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            assert_eq!((flow.is_break(), &seen[..]), (limit <= count, &items[..limit.min(count)]));
            assert!(reads.into_inner() <= seen.len() + 2);
        }
    }
}
