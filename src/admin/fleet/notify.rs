//! Looks at this gateway every few seconds and gives the link a report when one is due.

use std::sync::Arc;
use std::time::Duration;

use tidegate_bridge::status::LinkStatus;
use tokio::sync::{oneshot, watch};

use super::Reporter;
use crate::request::Requester;

/// Time between two looks.
const LOOK: Duration = Duration::from_secs(10);

/// Reports until `stop` holds `true`. `first` is told when the link has its first report, or when there was
/// none to be had.
pub async fn tell(
    broker: Requester,
    link: Arc<LinkStatus>,
    mut reporter: Reporter,
    first: oneshot::Sender<()>,
    mut stop: watch::Receiver<bool>,
) {
    let mut first = Some(first);
    loop {
        // A broker that does not answer now is asked again.
        if let Ok(overview) = broker.overview().await
            && let Some(report) = reporter.look(&overview)
        {
            link.report(report.to_json().into());
        }
        // Nobody may wait for it any more.
        let _nobody_waits = first.take().map(|first| first.send(()));
        tokio::select! {
            () = tokio::time::sleep(LOOK) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}
