//! What the background thread asks of the broker's thread: ports for links, whose commands become turns of the hub, answers about single
//! clients, and an eye on the disk.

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
use tidegate_admin::routes::clients::{Question, Reply};
use tidegate_admin::routes::watch::Question as Sight;
use tidegate_bridge::io::port::PortPeer;
use tidegate_model::api::{ClientCommand, ConnId};
use tokio::sync::mpsc;

use crate::reactor::{PeerIo, Shell, logins};

/// Commands of one turn.
const TURN_COMMANDS_MAX: usize = 64;

/// What the background thread wants.
#[derive(Debug)]
pub enum Errand {
    /// A link attaches.
    Port(PortPeer),
    /// Somebody asks about clients.
    Clients(Question, Reply),
    /// Somebody looks at messages that pass.
    Watch(Sight),
    /// Somebody is at the page for operators.
    Person(PersonRequest),
    /// The disk is to be watched from now on.
    WatchDisk,
}

/// Runs every errand.
pub async fn serve(shell: Rc<Shell>, mut errands: mpsc::Receiver<Errand>) {
    while let Some(errand) = errands.recv().await {
        match errand {
            Errand::Port(peer) => {
                let id = shell.hub.borrow_mut().open_port();
                shell.add_peer(id, PeerIo::Port(peer.events));
                tokio::task::spawn_local(run(Rc::clone(&shell), id, peer.commands));
            }
            Errand::Clients(question, reply) => clients::answer(&shell, question, reply),
            Errand::Watch(question) => watch::answer(&shell, question),
            Errand::Person(PersonRequest::Login(login, reply)) => {
                tokio::task::spawn_local(logins::check_person(Rc::clone(&shell), login, reply));
            }
            Errand::Person(PersonRequest::Staff(reply)) => drop(reply.send(shell.hub.borrow().staff())),
            Errand::WatchDisk => drop(tokio::task::spawn_local(disk::watch(Rc::clone(&shell)))),
        }
    }
}

async fn run(shell: Rc<Shell>, id: ConnId, mut commands: mpsc::Receiver<ClientCommand>) {
    let mut turn = Vec::with_capacity(TURN_COMMANDS_MAX);
    loop {
        while shell.store_is_behind() {
            shell.room.notified().await;
        }
        if commands.recv_many(&mut turn, TURN_COMMANDS_MAX).await == 0 || shell.hub.borrow().is_ending(id) {
            break;
        }
        take_turn(&shell, id, &mut turn);
        tokio::task::yield_now().await;
    }
    shell.remove(id);
}

fn take_turn(shell: &Shell, id: ConnId, turn: &mut Vec<ClientCommand>) {
    let now = shell.now();
    let mut hub = shell.hub.borrow_mut();
    for command in turn.drain(..) {
        hub.command(id, command, now);
        shell.submit_if_large(&mut hub, now);
    }
    hub.finish_turn(now);
    shell.flush.ring();
}
