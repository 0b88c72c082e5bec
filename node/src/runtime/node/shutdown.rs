//! Graceful shutdown: drain clients, hand over the leadership, then join the threads.

use super::{Node, Threads};
use crate::{
    process::safety::stop_for_safety,
    runtime::{event::Event, scrub::ScrubThread},
    sync::lock,
};
use std::time::Duration;

/// How long a node that stops waits for its accepted payloads.
const LAST_PAYLOADS: Duration = Duration::from_secs(1);

/// The longest time that the threads may take to end. After that the process ends as in a crash.
const STOP_LIMIT: Duration = Duration::from_secs(4);

/// How long a leader that stops waits for another one to lead.
const RESIGN_LIMIT: Duration = Duration::from_secs(1);

impl Node {
    /// Stops being ready, and serves on until clients are sent elsewhere. Then the node accepts
    /// nothing more, waits a moment for pending payloads, and tells the clients of the others.
    pub(in crate::runtime) async fn leave(&self, grace: Duration) {
        self.vitals.leave();
        tokio::time::sleep(grace).await;
        self.vitals.close();
        // This ends the streams. Each stream tells its reader where to go on.
        self.newest.send_replace(None);
        self.resign().await;
        let pending = || lock(&self.pending).payloads.len();
        let ordered = async {
            while pending() > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(LAST_PAYLOADS, ordered).await.is_err() {
            tracing::warn!(payloads = pending(), "stopping with payloads that are not final");
        }
        for waiting in lock(&self.pending).payloads.values_mut() {
            // Dropping the senders tells the clients.
            waiting.clients.clear();
        }
    }

    /// Stops the engine after its current turn, closes the transport, and waits until no thread
    /// works on the database.
    pub(in crate::runtime) async fn stop(&self) {
        self.vitals.close();
        if !self.events.push(Event::Stop) {
            tracing::debug!("the engine has stopped already");
        }
        let threads = self.threads.get().and_then(|threads| lock(threads).take());
        let Some(Threads { engine, serving, requests, mut watch, history, scrub }) = threads else {
            return;
        };
        let joined = tokio::task::spawn_blocking(move || engine.join().is_ok());
        self.transport.shutdown().await;
        requests.close();
        let rest = tokio::task::spawn_blocking(move || {
            watch.stop();
            history.stop() & scrub.is_none_or(ScrubThread::stop) & serving.join().is_ok()
        });
        let all = async { (joined.await, rest.await) };
        match tokio::time::timeout(STOP_LIMIT, all).await {
            Ok((Ok(true), Ok(true))) => {}
            Ok(_) => tracing::error!("a thread of the node panicked"),
            Err(_) => stop_for_safety(&format!(
                "database shutdown took more than {} s; exiting without loss of synced data",
                STOP_LIMIT.as_secs()
            )),
        }
    }

    /// Hands the leadership over, if this node leads others, and waits a moment for the new leader.
    /// The others then need not wait for a timeout.
    async fn resign(&self) {
        let leads = || {
            let snapshot = lock(&self.snapshot);
            snapshot.validators.members.len() > 1 && snapshot.own == Some(snapshot.leader)
        };
        if !leads() || !self.events.push(Event::Resign) {
            return;
        }
        let handed_over = async {
            while leads() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        match tokio::time::timeout(RESIGN_LIMIT, handed_over).await {
            Ok(()) => tracing::info!("leadership transferred"),
            Err(_) => tracing::warn!(
                "no new leader after {} ms; the other validators will time out",
                RESIGN_LIMIT.as_millis()
            ),
        }
    }
}
