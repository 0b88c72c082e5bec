//! Writes search summaries after each merge, apart from the rounds.

use super::Archiver;
use cretoai_history::Summarizer;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_secs(60);

impl Archiver {
    /// Summarizes each new backup and the history of an earlier destination, until it is dropped.
    /// In between it sends no request.
    pub async fn run_summaries(&self) {
        let mut summarizer = Summarizer::default();
        let mut summarized = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let has_history = self.reception().is_complete;
            let archived =
                self.uploader.state().base.as_ref().map(|base| (base.summary.clone(), has_history));
            if archived.is_none() || archived == summarized {
                continue;
            }

            match summarizer.run(&self.context.repository).await {
                Ok(written) => {
                    info!(written, "summaries are up to date");
                    summarized = archived;
                }
                Err(error) => {
                    warn!(%error, "writing summaries failed; retrying");
                    sleep(BACKOFF).await;
                }
            }
        }
    }
}
