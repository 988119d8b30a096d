//! What the background thread asks of the broker's thread: ports for links, whose commands become turns of
//! the hub, answers about single clients, and an eye on the disk.

pub(crate) mod certificate_expiry;
mod clients;
mod disk;
mod observer;
mod publish;
pub(crate) mod queues;
pub(crate) mod remote;
pub(crate) mod status;
pub(crate) mod sys;
mod watch;

use std::rc::Rc;

use tidegate_admin::http::operator_logins::PersonRequest;
use tidegate_admin::routes::clients::{ClientRequest, Reply};
use tidegate_admin::routes::watch::WatchRequest as Sight;
use tidegate_bridge::io::port::PortPeer;
use tidegate_model::api::{ClientCommand, ConnId};
use tokio::sync::mpsc;

use crate::reactor::{PeerIo, Reactor, logins};

/// Commands of one turn.
const TURN_COMMANDS_MAX: usize = 64;

/// What the background thread wants.
#[derive(Debug)]
pub enum BrokerRequest {
    /// A link attaches.
    Port(PortPeer),
    /// Somebody asks about clients.
    Clients(ClientRequest, Reply),
    /// Somebody looks at messages that pass.
    Watch(Sight),
    /// Somebody is at the web UI.
    Person(PersonRequest),
    /// The disk is to be watched from now on.
    WatchDisk,
}

/// Runs every request.
pub async fn serve(reactor: Rc<Reactor>, mut broker_requests: mpsc::Receiver<BrokerRequest>) {
    while let Some(request) = broker_requests.recv().await {
        match request {
            BrokerRequest::Port(peer) => {
                let id = reactor.hub.borrow_mut().open_port();
                reactor.add_peer(id, PeerIo::Port(peer.events));
                tokio::task::spawn_local(run(Rc::clone(&reactor), id, peer.commands));
            }
            BrokerRequest::Clients(question, reply) => clients::answer(&reactor, question, reply),
            BrokerRequest::Watch(question) => watch::answer(&reactor, question),
            BrokerRequest::Person(PersonRequest::Login(login, reply)) => {
                tokio::task::spawn_local(logins::check_person(Rc::clone(&reactor), login, reply));
            }
            BrokerRequest::Person(PersonRequest::Operators(reply)) => {
                drop(reply.send(reactor.hub.borrow().operators()))
            }
            BrokerRequest::WatchDisk => drop(tokio::task::spawn_local(disk::watch(Rc::clone(&reactor)))),
        }
    }
}

async fn run(reactor: Rc<Reactor>, id: ConnId, mut commands: mpsc::Receiver<ClientCommand>) {
    let mut turn = Vec::with_capacity(TURN_COMMANDS_MAX);
    loop {
        while reactor.store_is_behind() {
            reactor.room.notified().await;
        }
        if commands.recv_many(&mut turn, TURN_COMMANDS_MAX).await == 0 || reactor.hub.borrow().is_ending(id) {
            break;
        }
        take_turn(&reactor, id, &mut turn);
        tokio::task::yield_now().await;
    }
    reactor.remove(id);
}

fn take_turn(reactor: &Reactor, id: ConnId, turn: &mut Vec<ClientCommand>) {
    let now = reactor.now();
    let mut hub = reactor.hub.borrow_mut();
    for command in turn.drain(..) {
        hub.command(id, command, now);
        reactor.submit_if_large(&mut hub, now);
    }
    hub.finish_turn(now);
    reactor.flush.wake();
}
