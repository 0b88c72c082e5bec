//! Hedged requests: a slow or failed attempt is followed by one to the next server.

use futures::{StreamExt, stream::FuturesUnordered};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The pause before the next try, once every server has failed.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// The rule for repeating a request while earlier tries may still be answered.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// How long a server may take before the next one gets the same request.
    pub again: Duration,
    /// How much longer that is in each further round through all servers.
    pub longer: Duration,
    /// The number of servers: a round through all of them is followed by a pause.
    pub servers: usize,
}

/// Makes try after try of one request, until an answer `stays` or the time is over; then the newest
/// answer counts. `ask` gets the number of the try, from 0. The next try is made at once after a
/// failure, and after [`Rule::again`] while there is no answer. Earlier tries go on meanwhile.
pub async fn race<T, F: Future<Output = T>>(
    rule: Rule,
    until: Instant,
    ask: impl FnMut(usize) -> F,
    stays: impl Fn(&T) -> bool,
) -> Option<T> {
    race_with_backoff(rule, until, ask, stays, |_| Duration::ZERO).await
}

/// As [`race`]. `backoff` gives the rest of the `Retry-After` of a try's server. Unless that is
/// zero, the try is skipped, and the next one follows after a pause.
pub(crate) async fn race_with_backoff<T, F: Future<Output = T>>(
    rule: Rule,
    until: Instant,
    mut ask: impl FnMut(usize) -> F,
    stays: impl Fn(&T) -> bool,
    backoff: impl Fn(usize) -> Duration,
) -> Option<T> {
    // Returns the time of the next try.
    let mut begin = move |nth: usize, tries: &FuturesUnordered<F>| {
        let wait = backoff(nth);
        if !wait.is_zero() {
            return Instant::now() + wait.min(PAUSE);
        }
        tries.push(ask(nth));
        let rounds = u32::try_from(nth / rule.servers.max(1)).unwrap_or(u32::MAX);
        Instant::now() + rule.again + rule.longer.saturating_mul(rounds)
    };
    let mut tries = FuturesUnordered::new();
    // A timer would delay the first attempt by up to a millisecond.
    let mut next = begin(0, &tries);
    let (mut begun, mut newest) = (1_usize, None);
    loop {
        tokio::select! {
            biased;
            Some(answer) = tries.next(), if !tries.is_empty() => {
                if stays(&answer) {
                    return Some(answer);
                }
                newest = Some(answer);
                let round = begun.is_multiple_of(rule.servers.max(1));
                next = next.min(Instant::now() + if round { PAUSE } else { Duration::ZERO });
            }
            () = sleep_until(next.min(until)) => {
                if next >= until {
                    return newest;
                }
                next = begin(begun, &tries);
                begun += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::time::sleep;

    #[tokio::test]
    async fn a_silent_server_gives_way_and_may_still_answer_first() {
        let again = Duration::from_millis(20);
        let rule = Rule { again, longer: Duration::ZERO, servers: 2 };
        let until = Instant::now() + Duration::from_secs(20);
        // The first try never ends; the second one says no, the third one yes.
        let ask = |nth| async move {
            if nth == 0 {
                std::future::pending::<()>().await;
            }
            nth
        };
        assert_eq!(race(rule, until, ask, |nth| *nth == 2).await, Some(2));
        // An earlier try that is answered at last counts.
        let ask = |nth: usize| async move {
            sleep(Duration::from_millis(if nth == 0 { 100 } else { 60_000 })).await;
            nth
        };
        assert_eq!(race(rule, until, ask, |_| true).await, Some(0));
    }

    #[tokio::test]
    async fn servers_that_cannot_answer_get_a_request_ever_more_rarely() {
        let again = Duration::from_millis(10);
        let rule = Rule { again, longer: again, servers: 2 };
        let until = Instant::now() + 40 * again;
        let tries = AtomicUsize::new(0);
        let ask = |_| {
            tries.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<()>()
        };
        assert_eq!(race(rule, until, ask, |()| true).await, None);
        let tries = tries.into_inner();
        assert!(tries <= 12, "{tries} tries, and 40 without longer pauses");
    }

    #[tokio::test]
    async fn the_newest_failure_counts_when_the_time_is_over() {
        let again = Duration::from_secs(9);
        let rule = Rule { again, longer: Duration::ZERO, servers: 1 };
        let until = Instant::now() + Duration::from_millis(50);
        let last = race(rule, until, |nth| async move { nth }, |_| false).await;
        assert_eq!(last, Some(0), "a second round would come after a pause");
        let none = race(rule, until, |_| std::future::pending::<()>(), |()| true).await;
        assert_eq!(none, None);
    }
}
