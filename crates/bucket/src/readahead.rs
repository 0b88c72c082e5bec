//! Downloads objects ahead of their use.

use futures::{
    Stream, StreamExt,
    stream::{self, FuturesOrdered},
};

/// Objects that are downloaded ahead.
pub(crate) const AHEAD: usize = 2;

/// Yields the results of `reads` in order. Before it yields one that `is_unreadable`, it finishes
/// the reads in flight, so that they mark the damage which they meet even if the caller stops
/// there.
pub(crate) fn read_ahead<F: Future>(
    reads: impl Iterator<Item = F>,
    is_unreadable: fn(&F::Output) -> bool,
) -> impl Stream<Item = F::Output> {
    let batches = stream::unfold(
        (reads, FuturesOrdered::new()),
        move |(mut reads, mut running)| async move {
            running.extend(reads.by_ref().take(AHEAD - running.len()));
            let mut results = vec![running.next().await?];
            while is_unreadable(&results[0])
                && let Some(result) = running.next().await
            {
                results.push(result);
            }
            Some((stream::iter(results), (reads, running)))
        },
    );
    batches.flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::Cell, pin::pin};

    #[tokio::test]
    async fn reads_in_flight_finish_before_a_loss_is_yielded() {
        let finished = &Cell::new(0);
        let reads = (0..5).map(|index| async move {
            for _ in 0..=index {
                tokio::task::yield_now().await;
            }
            finished.update(|count| count + 1);
            index
        });
        let mut results = pin!(read_ahead(reads, |index| *index == 0));
        assert_eq!((results.next().await, finished.get()), (Some(0), AHEAD));
        assert_eq!(results.collect::<Vec<_>>().await, [1, 2, 3, 4]);
    }
}
