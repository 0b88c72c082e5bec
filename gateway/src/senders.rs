//! Exports which of the expected senders are silent.

use crate::metrics::Metrics;
use cretoai_http_api::{ApiBackend, check_sender};
use std::{sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(2);

pub(crate) async fn watch(ledger: Arc<dyn ApiBackend>, metrics: Arc<Metrics>) {
    let expected = ledger.intake_rules().unwrap_or_default().expected_intervals;
    loop {
        let mut pause = INTERVAL;
        for (sender, interval_ms) in expected.iter() {
            if let Ok(state) = check_sender(&*ledger, sender, *interval_ms, None).await {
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
