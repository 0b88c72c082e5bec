//! Refuses writes once a restored chain has taken the place of this one.
//!
//! The archiver finds such a successor in the bucket. Shippers keep the events that get a 503, and
//! deliver them once they reach the successor.
//!
//! The fence is advisory. A gateway that gets no report accepts writes, because an outage of the
//! bucket or the archiver must not become one of the ledger. It only delays its start a little, so
//! that a region which returns is fenced before its first write.
//!
//! A closed fence opens only for a successor that is abandoned. A region that returns is often
//! unstable, so neither a restart nor a report without the successor proves that it is gone.

use anyhow::{Context, Result, ensure};
use axum::http::{Method, StatusCode};
use cretoai_client::{Credentials, Server};
use cretoai_control::archiver::{SUCCESSORS_PATH, SuccessorReport};
use cretoai_http_api::ApiError;
use cretoai_types::Hash;
use prometheus::IntGauge;
use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a starting gateway waits for its first report, and how often it asks meanwhile.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_AFTER_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Starting,
    Open,
    /// This chain continues the gateway's.
    Closed(Hash),
}

impl State {
    fn of(report: SuccessorReport, chain_id: Hash, abandoned: &[Hash]) -> Result<Self> {
        ensure!(report.chain_id == chain_id.to_string(), "it archives chain {}", report.chain_id);
        let Some(successors) = report.successors else {
            anyhow::bail!("it has not searched the bucket yet");
        };
        for successor in successors.into_iter().filter(|successor| successor.authentic) {
            let successor = successor.chain_id.parse()?;
            if !abandoned.contains(&successor) {
                return Ok(Self::Closed(successor));
            }
        }
        Ok(Self::Open)
    }
}

pub(crate) struct Fence {
    archiver: Server,
    chain_id: Hash,
    abandoned: Vec<Hash>,
    state: watch::Sender<State>,
    /// The file that names the successor once the fence has closed.
    file: Option<PathBuf>,
}

fn load_successor(file: &Path) -> Result<Option<Hash>> {
    match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => Ok(Some(text?.trim().parse()?)),
    }
}

fn save_successor(file: &Path, successor: Hash) -> std::io::Result<()> {
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    cretoai_control::files::replace(file, successor.to_string().as_bytes())
}

impl Fence {
    /// A fence for `chain_id` that asks the archiver at `url`, and ignores the `abandoned` chains.
    /// It starts closed if `successors` or an earlier run in `state_dir` name another chain.
    pub(crate) fn new(
        url: &str,
        chain_id: Hash,
        mut successors: Vec<Hash>,
        abandoned: Vec<Hash>,
        state_dir: Option<&Path>,
    ) -> Result<Arc<Self>> {
        let archiver = Server::new(url, &Credentials::default())?;
        let file = state_dir.map(|directory| directory.join(format!("{chain_id}.successor")));
        if let Some(file) = &file {
            successors.extend(
                load_successor(file).with_context(|| format!("reading {}", file.display()))?,
            );
        }
        let successor =
            successors.into_iter().find(|next| *next != chain_id && !abandoned.contains(next));
        let state = watch::Sender::new(successor.map_or(State::Starting, State::Closed));
        Ok(Arc::new(Self { archiver, chain_id, abandoned, state, file }))
    }

    pub(crate) fn is_starting(&self) -> bool {
        *self.state.borrow() == State::Starting
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(*self.state.borrow(), State::Closed(_))
    }

    /// Returns the response to a request with this method, unless the request may pass.
    pub(crate) fn refusal(&self, method: &Method) -> Option<ApiError> {
        match *self.state.borrow() {
            _ if method.is_safe() => None,
            State::Open => None,
            State::Starting => {
                Some(ApiError::not_ready("this gateway is checking whether its chain is current"))
            }
            State::Closed(successor) => {
                let detail = format!("chain {successor} has taken the place of this one");
                let error = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "superseded", detail);
                let fix = "keep the event, and send it to a gateway of that chain";
                Some(error.fix(fix).retry_after_ms(RETRY_AFTER_MS))
            }
        }
    }

    async fn ask(&self) -> Result<State> {
        let response = self.archiver.get_json(SUCCESSORS_PATH, REQUEST_TIMEOUT).await?;
        ensure!(response.status == StatusCode::OK, "it responds with {}", response.status);
        State::of(response.json()?, self.chain_id, &self.abandoned)
    }

    /// Follows the archiver's reports until the fence closes, and then records that. It runs until
    /// the task is dropped.
    pub(crate) async fn follow(self: Arc<Self>, interval: Duration, is_closed: IntGauge) {
        let successor = self.await_successor(interval).await;
        tracing::warn!(%successor, "another chain continues this one; refusing writes");
        is_closed.set(1);
        while let Some(Err(error)) = self.file.as_ref().map(|file| save_successor(file, successor))
        {
            tracing::warn!(%error, "cannot record the closed fence in the state directory");
            sleep(interval).await;
        }
        std::future::pending().await
    }

    async fn await_successor(&self, interval: Duration) -> Hash {
        let (started, mut is_failing) = (Instant::now(), false);
        loop {
            if let State::Closed(successor) = *self.state.borrow() {
                return successor;
            }
            let asked = self.ask().await;
            let state = match &asked {
                Ok(state) => *state,
                Err(_) if self.is_starting() && started.elapsed() < START_TIMEOUT => {
                    sleep(START_INTERVAL).await;
                    continue;
                }
                Err(_) => State::Open,
            };
            if let (Err(error), false) = (&asked, is_failing) {
                tracing::warn!(%error, "the fence gets no report from the archiver");
            }
            is_failing = asked.is_err();
            self.state.send_replace(state);
            if state == State::Open {
                sleep(interval).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_an_authentic_successor_that_is_not_abandoned_closes_the_fence() {
        let [own, next, abandoned] = [1, 2, 3].map(|byte| Hash([byte; 32]));
        let state = |chain: Hash, successors: Value| {
            let report = json!({ "chainId": chain.to_string(), "successors": successors });
            State::of(serde_json::from_value(report).unwrap(), own, &[abandoned]).ok()
        };
        let found =
            |id: Hash, authentic| json!({ "chainId": id.to_string(), "authentic": authentic });
        let both = json!([found(abandoned, true), found(next, true)]);
        assert_eq!(state(own, both.clone()), Some(State::Closed(next)));
        let neither = json!([found(abandoned, true), found(next, false)]);
        assert_eq!(state(own, neither), Some(State::Open));
        assert_eq!((state(own, Value::Null), state(next, both)), (None, None));
    }
}
