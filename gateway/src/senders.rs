//! Exports which of the expected senders are silent.

use crate::{metrics::Metrics, quorum::backend::QuorumBackend};
use cretoai_http_api::{WriteBackend, sender_state};
use std::{sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(2);

pub(crate) async fn watch(ledger: Arc<QuorumBackend>, metrics: Arc<Metrics>) {
    let expected = ledger.intake_rules().unwrap_or_default().expected_intervals;
    loop {
        let mut pause = INTERVAL;
        for (sender, interval_ms) in expected.iter() {
            if let Ok(now_ms) = ledger.time_ms()
                && let Ok(state) = sender_state(&*ledger, now_ms, sender, *interval_ms, None).await
            {
                metrics.sender_silent.with_label_values(&[sender]).set(state.silent.into());
            } else {
                // Neither value is known to be true.
                drop(metrics.sender_silent.remove_label_values(&[sender]));
                pause = RETRY;
            }
        }
        tokio::time::sleep(pause).await;
    }
}
