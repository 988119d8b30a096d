//! Samples this gateway every few seconds and passes a report to the bridge when one is due.

use std::sync::Arc;
use std::time::Duration;

use tidegate_bridge::status::LinkStatus;
use tokio::sync::{oneshot, watch};

use super::HealthReporter;
use crate::request::Requester;

/// Time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Reports until `stop` holds `true`. `first` fires after the first attempt, whether or not it gave a report.
pub async fn publish_reports(
    broker: Requester,
    link: Arc<LinkStatus>,
    mut reporter: HealthReporter,
    first: oneshot::Sender<()>,
    mut stop: watch::Receiver<bool>,
) {
    let mut first = Some(first);
    loop {
        // Skip this sample if the overview request times out; the next round retries.
        if let Ok(overview) = broker.overview().await
            && let Some(report) = reporter.sample(&overview)
        {
            link.report(report.to_json().into());
        }
        if let Some(first) = first.take() {
            // Signal the first attempt. Ignore a send error: the bridge may have stopped waiting.
            let _nobody_waits = first.send(());
        }
        tokio::select! {
            () = tokio::time::sleep(SAMPLE_INTERVAL) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}
