//! Which session holds which durable STOMP subscription.
//!
//! A subscription is identified by the `client-id` of its program, its name and its topic filter, because
//! unrelated programs often choose the same name. The first one with a name gets the session `dsub/NAME`,
//! and later ones get a suffix. Older releases stored a session by its name alone. Such a session has no
//! owner, and goes to the first program that asks for its name and one of its filters.
//!
//! An owner is stored in a row of the space `Broker`, which older releases ignore:
//!
//! ```text
//! durable/ session number u32 BE -> 1 | client-id | NUL | name | NUL | filter
//! ```
//!
//! Bound: one owner for each session, counted against the pool of subscriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_model::memory::{Charge, Pool};
use tidegate_model::storage::Space;
use tidegate_model::{QueueId, SessionKey};

use crate::journal::Journal;
use crate::session::Session;
use crate::session::table::Sessions;

pub(crate) const CLIENT_ID_PREFIX: &str = tidegate_model::limits::DURABLE_SUBSCRIPTION_PREFIX;
const ROW_PREFIX: &[u8] = b"durable/";
const ROW_VERSION: u8 = 1;
/// Memory of an owner in both tables, without its texts.
const OWNER_BYTES: usize = 256;

/// What a program calls a durable subscription. No part contains NUL, since no STOMP header does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DurableName {
    /// The `client-id` header of the program's CONNECT frame, or empty.
    pub client_id: Box<str>,
    /// The name of the subscription, or else its `id`.
    pub name: Box<str>,
    /// The topic filter; `None`: the program asks for an existing subscription by its name.
    pub filter: Option<Box<str>>,
}

/// Why a durable subscription cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurableError {
    /// The program has no subscription of this name.
    Unknown,
    /// The program has subscriptions of this name to several destinations.
    Ambiguous,
    /// The pool of subscriptions is full.
    NoRoom,
}

/// The owners of all durable subscriptions.
#[derive(Debug, Default)]
pub(crate) struct DurableSubscriptions {
    by_name: BTreeMap<Arc<DurableName>, SessionKey>,
    by_session: BTreeMap<SessionKey, (Arc<DurableName>, Charge)>,
}

impl DurableSubscriptions {
    /// The client identifier of the session that holds this subscription, or that is to be created for it.
    pub(crate) fn client_id_for(
        &self,
        wanted: &DurableName,
        sessions: &Sessions,
        pool: &Pool,
    ) -> Result<Box<str>, DurableError> {
        let plain_id = [CLIENT_ID_PREFIX, &wanted.name].concat();
        let ownerless = sessions.of_client(&plain_id).filter(|key| !self.by_session.contains_key(key));
        let Some(filter) = &wanted.filter else {
            let key = self.find_by_name(wanted, ownerless, sessions)?;
            return Ok(Box::from(&**sessions[key].client_id()));
        };
        if let Some(key) = self.by_name.get(wanted) {
            return Ok(Box::from(&**sessions[*key].client_id()));
        }
        if ownerless.is_some_and(|key| sessions[key].subscriptions().contains_key(filter)) {
            return Ok(plain_id.into());
        }
        if !pool.has_room(wanted.memory()) {
            return Err(DurableError::NoRoom);
        }
        Ok(self.unused_client_id(plain_id, wanted, sessions).into())
    }

    /// Makes `owner` the owner of a session that has none. A program that names no filter claims nothing, so
    /// that opening an old subscription by name does not take it from its program.
    pub(crate) fn claim(
        &mut self,
        owner: DurableName,
        key: SessionKey,
        session: &mut Session,
        journal: &mut Journal,
        pool: &Pool,
    ) {
        let Some(filter) = &owner.filter else { return };
        if self.by_session.contains_key(&key) {
            return;
        }
        if let Some(number) = session.number() {
            let texts = [&*owner.client_id, &*owner.name, &**filter].join("\0");
            journal.put(Space::Broker, row_key(number), [&[ROW_VERSION], texts.as_bytes()].concat().into());
            session.delay_subscribe_answer(journal.moment());
        }
        self.insert(owner, key, pool);
    }

    /// Forgets the owner of a session that ends.
    pub(crate) fn remove(&mut self, key: SessionKey, session: &Session, journal: &mut Journal) {
        let Some((owner, _)) = self.by_session.remove(&key) else { return };
        self.by_name.remove(&owner);
        if let Some(number) = session.number() {
            journal.delete(Space::Broker, row_key(number));
        }
    }

    /// Restores the owner of a durable subscription. Ignores other kinds of rows.
    pub(crate) fn restore(
        &mut self,
        row: &[u8],
        value: &[u8],
        session_of: impl FnOnce(QueueId) -> Option<SessionKey>,
        journal: &mut Journal,
        pool: &Pool,
    ) {
        let Some((number, owner)) = read_row(row, value) else { return };
        match session_of(number) {
            Some(key) => self.insert(owner, key, pool),
            // An older release has ended the session.
            None => journal.delete(Space::Broker, row.into()),
        }
    }

    fn find_by_name(
        &self,
        wanted: &DurableName,
        ownerless: Option<SessionKey>,
        sessions: &Sessions,
    ) -> Result<SessionKey, DurableError> {
        // A name without a filter sorts before the same name with any filter.
        let later = self.by_name.range::<DurableName, _>(wanted..);
        let owned =
            later.take_while(|(owner, _)| owner.client_id == wanted.client_id && owner.name == wanted.name);
        let candidates = owned.map(|(_, key)| *key).chain(ownerless);
        // A SUBSCRIBE that was denied leaves a session without a subscription.
        let mut found = candidates.filter(|key| !sessions[*key].subscriptions().is_empty());
        let key = found.next().ok_or(DurableError::Unknown)?;
        if found.next().is_some() {
            return Err(DurableError::Ambiguous);
        }
        Ok(key)
    }

    /// Chooses the client ID of a new subscription: `dsub/NAME` if that is free. Otherwise the `client-id` is
    /// appended, for operators to recognize, and then a number if necessary.
    fn unused_client_id(&self, plain_id: String, owner: &DurableName, sessions: &Sessions) -> String {
        if sessions.of_client(&plain_id).is_none() {
            return plain_id;
        }
        let mut stem = plain_id;
        if !owner.client_id.is_empty() {
            stem = format!("{stem}@{}", owner.client_id);
        }
        let mut candidate = stem.clone();
        // Most lower numbers may be taken, so the search starts above them.
        let mut number = self.by_session.len();
        while sessions.of_client(&candidate).is_some() {
            number += 1;
            candidate = format!("{stem}~{number}");
        }
        candidate
    }

    fn insert(&mut self, owner: DurableName, key: SessionKey, pool: &Pool) {
        let mut charge = pool.charge();
        charge.set(owner.memory());
        let owner = Arc::new(owner);
        self.by_name.insert(Arc::clone(&owner), key);
        self.by_session.insert(key, (owner, charge));
    }
}

impl DurableName {
    fn memory(&self) -> usize {
        OWNER_BYTES + self.client_id.len() + self.name.len() + self.filter.as_deref().map_or(0, str::len)
    }
}

fn row_key(number: QueueId) -> Box<[u8]> {
    [ROW_PREFIX, &number.0.to_be_bytes()].concat().into()
}

/// Decodes an owner's row. `None` for another kind of row, or one of a newer release.
fn read_row(row: &[u8], value: &[u8]) -> Option<(QueueId, DurableName)> {
    let number = QueueId(u32::from_be_bytes(row.strip_prefix(ROW_PREFIX)?.try_into().ok()?));
    let texts = std::str::from_utf8(value.strip_prefix(&[ROW_VERSION])?).ok()?;
    let (client_id, rest) = texts.split_once('\0')?;
    let (name, filter) = rest.split_once('\0')?;
    Some((
        number,
        DurableName { client_id: client_id.into(), name: name.into(), filter: Some(filter.into()) },
    ))
}
