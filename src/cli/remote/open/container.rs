//! What `open` says in our images. No browser knows a container's name or address, and a published port does
//! not reach its loopback address.

use super::{OneTimeLoginKey, USUAL_ADDRESS, UiAddress, key_hint};
use crate::text::wrapped;

/// As in `docs/containers.md`.
const COMPOSE_LINES: &str = r#"    ports:
      - "127.0.0.1:9883:9883"
    environment:
      TIDEGATE__ADMIN__HTTP: "0.0.0.0:9883"
      TIDEGATE__ADMIN__PLAIN_REMOTE: "yes, passwords cross this network in plain text"
"#;

pub(super) fn how_to_enable() -> String {
    let host_networking =
        format!("With host networking, TIDEGATE__ADMIN__HTTP={USUAL_ADDRESS} alone will do.");
    format!(
        "The web UI is disabled, or its port is in use.\n{}{}",
        how_to_publish(),
        wrapped(&host_networking, 0)
    )
}

pub(super) fn instructions(opened: &OneTimeLoginKey, place: &UiAddress<'_>) -> String {
    let here = place.local_address();
    let port = place.address.port();
    let condition = match place.address.ip().is_loopback() {
        true => format!("That address will do only with host networking. Without it:\n{}", how_to_publish()),
        false => format!("Without host networking, publish the port: \"127.0.0.1:{port}:{port}\".\n"),
    };
    format!(
        "Open this address in a browser on the container's host:\n\n  {}://{here}/#key={}\n\n{condition}\
         From another computer, start this tunnel there and open the same address:\n\n  \
         ssh -L {port}:{here} USER@HOST\n\n{}",
        place.scheme,
        opened.key,
        key_hint(opened)
    )
}

fn how_to_publish() -> String {
    format!(
        "Merge these lines into the service in your Compose file,\nand run docker compose up -d:\n\n{COMPOSE_LINES}\n"
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_advised_lines_are_those_of_the_manual() {
        assert!(include_str!("../../../../docs/containers.md").contains(super::COMPOSE_LINES));
    }
}
