//! Reads records on several threads. Matches that lie far apart each cost the decompression of a block.

use std::{ops::ControlFlow, sync::mpsc::sync_channel, thread};

/// Most searches end within this many reads, and start no thread.
const SEQUENTIAL: usize = 2;

/// Passes each item and its result to `consume`, in order, until that breaks. The caller's thread
/// is one of the `threads`, and each of the others reads at most two items ahead.
pub(super) fn read_ahead<I: Sync, T: Send, B>(
    items: &[I],
    threads: usize,
    read: impl Fn(&I) -> T + Sync,
    mut consume: impl FnMut(&I, T) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let (first, rest) = items.split_at(items.len().min(SEQUENTIAL));
    first.iter().try_for_each(|item| consume(item, read(item)))?;
    let read = &read;
    thread::scope(|scope| {
        let start = |number: usize| {
            let (sender, results) = sync_channel(1);
            let mut own = rest.iter().skip(number).step_by(threads);
            let work = move || drop(own.try_for_each(|item| sender.send(read(item))));
            // Without a thread the channel is closed, and the caller's reads those items.
            drop(thread::Builder::new().spawn_scoped(scope, work));
            results
        };
        let workers: Vec<_> = (1..threads.min(rest.len())).map(start).collect();
        rest.iter().enumerate().try_for_each(|(position, item)| {
            let worker = (position % threads).checked_sub(1).and_then(|number| workers.get(number));
            let ahead = worker.and_then(|results| results.recv().ok());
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
            let (mut seen, threads) = (Vec::new(), 1 + (count + limit) % 4);
            let flow = read_ahead(&items, threads, read, |_, result| {
                seen.push(result);
                if seen.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            assert_eq!((flow.is_break(), &seen[..]), (limit <= count, &items[..limit.min(count)]));
            assert!(reads.into_inner() <= seen.len() + 2 * (threads - 1));
        }
    }
}
