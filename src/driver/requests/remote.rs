//! Answers what the datacenter asks through a link, at most twice a second.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use tidegate_admin::fleet::responder;
use tidegate_broker::links::remote_requests::Ask;

use crate::reactor::Shell;

/// Between two answers.
const PAUSE: Duration = Duration::from_millis(500);

/// Answers for ever. `socket`: that of the admin interface, which knows all that may be asked.
pub async fn serve(shell: Rc<Shell>, socket: PathBuf) {
    loop {
        shell.asked.notified().await;
        let asks: Vec<Ask> = shell.hub.borrow_mut().broker_mut().take_asks().collect();
        for ask in asks {
            let socket = socket.clone();
            let answer =
                tokio::task::spawn_blocking(move || (responder::answer(&ask.message, &socket), ask.link))
                    .await;
            if let Ok((Some(answer), link)) = answer {
                let now = shell.now();
                let mut hub = shell.hub.borrow_mut();
                hub.broker_mut().answer_ask(&link, &answer);
                hub.finish_turn(now);
                drop(hub);
                shell.flush.ring();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
