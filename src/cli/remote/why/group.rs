//! The clients that share a user or an address.

use std::net::IpAddr;

use tidegate_admin::report::rejections::RejectionView;
use tidegate_admin::request::clients::{ClientDetails, ClientStates, ClientSummary};
use tidegate_model::rejections::text::grouped;
use tidegate_model::text::duration;

use super::client::is_client;
use super::shown;
use crate::advice::AdviceFormatter;
use crate::text::{counted, wrapped};

/// A user or an address, with its clients.
pub(super) struct ClientGroup<'a> {
    /// Such as `User pump-2`.
    title: String,
    /// The listed clients whose ID is not the name of the group itself, the most recently active first.
    pub members: Vec<&'a ClientSummary>,
    /// The number of further members, which the gateway has not listed.
    unlisted: u64,
    /// The states of all its clients.
    states: ClientStates,
}

impl<'a> ClientGroup<'a> {
    /// The user or address `name`. `None`: there is none, or its only client has the same name.
    pub(super) fn of(name: &'a str, known: &'a ClientDetails) -> Option<Self> {
        Self::of_user(name, known).or_else(|| Self::of_address(name, known))
    }

    fn of_user(name: &'a str, known: &'a ClientDetails) -> Option<Self> {
        let rejected: Vec<_> = known.refused.iter().filter(|rejected| rejected.user == name).collect();
        let is_own_user = is_client(known) && known.user.as_deref() == Some(name);
        let has_others = !known.user_clients.is_empty() || rejected.iter().any(|one| one.client != name);
        let is_unused = known.is_user == Some(true) && !is_own_user && rejected.is_empty();
        if !has_others && !is_unused {
            return None;
        }

        let exists = known.is_user == Some(true) || is_own_user || !known.user_clients.is_empty();
        Some(Self {
            title: format!("{} {}", if exists { "User" } else { "User name" }, shown(name)),
            members: known.user_clients.iter().collect(),
            unlisted: known.user_clients_total.saturating_sub(known.user_clients.len() as u64),
            states: known.user_states,
        })
    }

    fn of_address(name: &'a str, known: &'a ClientDetails) -> Option<Self> {
        let address = name.parse::<IpAddr>().ok()?.to_canonical().to_string();
        let is_from_there = |rejected: &RejectionView| rejected.address.as_ref() == Some(&address);
        let total = known.address_clients_total;
        if total == 0 && !known.refused.iter().any(is_from_there) {
            return None;
        }

        Some(Self {
            title: format!("Address {name}"),
            members: known.address_clients.iter().collect(),
            unlisted: total.saturating_sub(known.address_clients.len() as u64),
            states: known.address_states?,
        })
    }

    /// How many clients the group has in each state, the worst first.
    pub(super) fn summary(&self) -> String {
        let title = &self.title;
        let ClientStates { rejected, connected, offline } = self.states;
        let total = rejected + connected + offline;
        if total == 0 {
            let text = format!(
                "{title} has no recent client. If its device has never connected, check the address and port \
                 in the device, and any firewall in between."
            );
            return wrapped(&text, 0);
        }

        let counts = [(rejected, "rejected"), (connected, "connected"), (offline, "offline")];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        let states: Vec<String> =
            counts.map(|(count, state)| format!("{} {state}", grouped(count))).collect();
        wrapped(&format!("{title} has {}: {}.", counted(total, "client", "clients"), states.join(", ")), 0)
    }

    /// A line for each member. `None`: there is none.
    pub(super) fn list(&self, advice: &AdviceFormatter, now: u64) -> Option<String> {
        if self.members.is_empty() {
            return None;
        }

        let mut out: String = self.members.iter().map(|member| line(member, now)).collect();
        if self.unlisted > 0 {
            out += &format!("  and {} more\n", grouped(self.unlisted));
        }
        let why = advice.command(&["tidegate", "why", "CLIENT"]);
        Some(out + &wrapped(&format!("For one of them: {why}"), 0))
    }
}

fn line(client: &ClientSummary, now: u64) -> String {
    let state = match (client.connected, client.away_since) {
        (true, _) => "connected".to_owned(),
        (false, Some(at)) => format!("offline for {}", duration(now.saturating_sub(at))),
        (false, None) => "offline".to_owned(),
    };
    let from = client.address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
    let in_flight = match client.under_way {
        0 => String::new(),
        count => format!(", holds {}", counted(count, "unacknowledged message", "unacknowledged messages")),
    };
    format!("  {}{from}: {state}{in_flight}\n", shown(&client.client))
}
