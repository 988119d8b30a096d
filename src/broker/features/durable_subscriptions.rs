//! Which session belongs to which durable STOMP subscription.
//!
//! A subscription is identified by the `client-id` of its program, its name and its topic filter, because
//! unrelated programs often choose the same name. The first one with a name gets the session `dsub/NAME`,
//! and later ones get a suffix. A session that is stored by its name alone has no
//! owner, and goes to the first program that asks for its name and one of its filters.
//!
//! RabbitMQ's `x-queue-name` stands in for a missing `client-id`. A subscription that is stored without either, and
//! is not marked as anonymous, goes to the first program that asks for it, with or without a queue name.
//!
//! An owner is stored in a row of the space `Broker`:
//!
//! ```text
//! durable/ session number u32 BE -> 1 | client-id | NUL | name | NUL | filter
//! durable/ session number u32 BE -> 2 | "x-queue-name=" queue name | NUL | name | NUL | filter
//! durable/ session number u32 BE /anonymous -> nothing: the owner has neither a client-id nor a queue name
//! ```
//!
//! Bound: one owner for each session, counted against the pool of subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidegate_model::limits::DURABLE_SUBSCRIPTION_PREFIX;
use tidegate_model::memory::{Charge, Pool};
use tidegate_model::storage::RowSpace;
use tidegate_model::{QueueId, SessionKey};

use crate::state::journal::Journal;
use crate::state::session::table::Sessions;

const ROW_PREFIX: &[u8] = b"durable/";
const ROW_VERSION: u8 = 1;
/// The same row for an owner with a queue name. A program that skips this version finds the session by its name.
const ROW_VERSION_QUEUE_NAME: u8 = 2;
const ANONYMOUS_ROW_SUFFIX: &[u8] = b"/anonymous";
/// Marks a `client_id` that is a queue name.
const QUEUE_NAME_PREFIX: &str = "x-queue-name=";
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
#[derive(Debug)]
pub(crate) struct DurableSubscriptions {
    pool: Pool,
    by_name: BTreeMap<Arc<DurableName>, SessionKey>,
    by_session: BTreeMap<SessionKey, (Arc<DurableName>, Charge)>,
    /// The sessions whose owner is known to have neither a `client-id` nor a queue name.
    anonymous: BTreeSet<SessionKey>,
}

impl DurableSubscriptions {
    pub(crate) fn new(pool: Pool) -> Self {
        Self { pool, by_name: BTreeMap::new(), by_session: BTreeMap::new(), anonymous: BTreeSet::new() }
    }

    /// The client identifier of the session that has this subscription, or that is to be created for it.
    pub(crate) fn client_id_for(
        &self,
        wanted: &DurableName,
        sessions: &Sessions,
    ) -> Result<Box<str>, DurableError> {
        let plain_id = [DURABLE_SUBSCRIPTION_PREFIX, &wanted.name].concat();
        let ownerless = sessions.of_client(&plain_id).filter(|key| !self.by_session.contains_key(key));
        let Some(filter) = &wanted.filter else {
            // Also match a subscription with an `x-queue-name`, since the destination `/dsub/NAME` cannot name one.
            let may_open = |key: &SessionKey| {
                wanted.client_id.is_empty()
                    && self.by_session.get(key).is_some_and(|(owner, _)| owner.has_queue_name())
            };
            let of_queue = sessions.of_client(&plain_id).filter(may_open);
            let key = self.find_by_name(wanted, ownerless.or(of_queue), sessions)?;
            return Ok(Box::from(&**sessions[key].client_id()));
        };
        if let Some(key) = self.by_name.get(wanted).or_else(|| self.find_by_queue_name(wanted, sessions)) {
            return Ok(Box::from(&**sessions[*key].client_id()));
        }
        if ownerless.is_some_and(|key| sessions[key].subscriptions().contains_key(filter)) {
            return Ok(plain_id.into());
        }
        if !self.pool.has_room(wanted.memory()) {
            return Err(DurableError::NoRoom);
        }
        Ok(self.unused_client_id(plain_id, wanted, sessions).into())
    }

    /// Makes `owner` the owner of its session. A program that names no filter claims nothing, so
    /// that opening an old subscription by name does not take it from its program.
    ///
    /// `number` is that of a stored session. Returns whether a new owner was written.
    pub(crate) fn claim(
        &mut self,
        owner: DurableName,
        key: SessionKey,
        number: Option<QueueId>,
        journal: &mut Journal,
    ) -> bool {
        let Some(filter) = &owner.filter else { return false };
        if owner.client_id.is_empty()
            && self.anonymous.insert(key)
            && let Some(number) = number
        {
            journal.put(RowSpace::Broker, anonymous_row_key(number), Box::default());
        }

        if let Some((old, _)) = self.by_session.get(&key) {
            if **old == owner {
                return false;
            }
            self.by_name.remove(old);
        }
        if let Some(number) = number {
            let texts = [&*owner.client_id, &*owner.name, &**filter].join("\0");
            let version = if owner.has_queue_name() { ROW_VERSION_QUEUE_NAME } else { ROW_VERSION };
            journal.put(RowSpace::Broker, row_key(number), [&[version], texts.as_bytes()].concat().into());
        }
        self.insert(owner, key);
        number.is_some()
    }

    /// Forgets the owner of a session that ends.
    pub(crate) fn remove(&mut self, key: SessionKey, number: Option<QueueId>, journal: &mut Journal) {
        let Some((owner, _)) = self.by_session.remove(&key) else { return };
        self.by_name.remove(&owner);
        let is_anonymous = self.anonymous.remove(&key);
        if let Some(number) = number {
            journal.delete(RowSpace::Broker, row_key(number));
            if is_anonymous {
                journal.delete(RowSpace::Broker, anonymous_row_key(number));
            }
        }
    }

    /// Restores the owner of a durable subscription. Ignores other kinds of rows.
    pub(crate) fn restore(
        &mut self,
        row: &[u8],
        value: &[u8],
        session_of: impl FnOnce(QueueId) -> Option<SessionKey>,
        journal: &mut Journal,
    ) {
        let Some((number, suffix)) = row.strip_prefix(ROW_PREFIX).and_then(<[u8]>::split_first_chunk) else {
            return;
        };
        let Some(key) = session_of(QueueId(u32::from_be_bytes(*number))) else {
            // Delete an owner row whose session no longer exists.
            return journal.delete(RowSpace::Broker, row.into());
        };

        if suffix == ANONYMOUS_ROW_SUFFIX {
            self.anonymous.insert(key);
        } else if suffix.is_empty()
            && let Some(owner) = read_owner(value)
        {
            self.insert(owner, key);
        }
    }

    fn find_by_name(
        &self,
        wanted: &DurableName,
        ownerless: Option<SessionKey>,
        sessions: &Sessions,
    ) -> Result<SessionKey, DurableError> {
        // Scan from `wanted` on: a name without a filter sorts before the same name with any filter.
        let later = self.by_name.range::<DurableName, _>(wanted..);
        let owned =
            later.take_while(|(owner, _)| owner.client_id == wanted.client_id && owner.name == wanted.name);
        let candidates = owned.map(|(_, key)| *key).chain(ownerless);
        // Skip sessions without a subscription, which a denied SUBSCRIBE leaves behind.
        let mut found = candidates.filter(|key| !sessions[*key].subscriptions().is_empty());
        let key = found.next().ok_or(DurableError::Unknown)?;
        if found.next().is_some() {
            return Err(DurableError::Ambiguous);
        }
        Ok(key)
    }

    /// The subscription that is stored without the queue name. Otherwise an offline one with this
    /// queue name and filter, since some libraries choose a new `id` at each start.
    fn find_by_queue_name(&self, wanted: &DurableName, sessions: &Sessions) -> Option<&SessionKey> {
        if !wanted.has_queue_name() {
            return None;
        }

        let unnamed = DurableName { client_id: "".into(), ..wanted.clone() };
        if let Some(key) = self.by_name.get(&unnamed).filter(|key| !self.anonymous.contains(*key)) {
            return Some(key);
        }

        let first = DurableName { name: "".into(), ..wanted.clone() };
        let later = self.by_name.range::<DurableName, _>(&first..);
        let mut named = later.take_while(|(owner, _)| owner.client_id == wanted.client_id);
        let offline =
            named.find(|(owner, key)| owner.filter == wanted.filter && sessions[**key].conn().is_none());
        offline.map(|(_, key)| key)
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
        // Start the search for a free suffix at the number of subscriptions, since most lower ones may be taken.
        let mut number = self.by_session.len();
        while sessions.of_client(&candidate).is_some() {
            number += 1;
            candidate = format!("{stem}~{number}");
        }
        candidate
    }

    fn insert(&mut self, owner: DurableName, key: SessionKey) {
        let mut charge = self.pool.charge();
        charge.set(owner.memory());
        let owner = Arc::new(owner);
        self.by_name.insert(Arc::clone(&owner), key);
        self.by_session.insert(key, (owner, charge));
    }
}

impl DurableName {
    /// Lets the header `x-queue-name` stand in for a missing `client-id`.
    pub fn set_queue_name(&mut self, queue: &str) {
        if self.client_id.is_empty() && self.filter.is_some() {
            self.client_id = [QUEUE_NAME_PREFIX, queue].concat().into();
        }
    }

    /// Whether a queue name stands in for the `client-id`.
    pub fn has_queue_name(&self) -> bool {
        self.client_id.starts_with(QUEUE_NAME_PREFIX)
    }

    fn memory(&self) -> usize {
        OWNER_BYTES + self.client_id.len() + self.name.len() + self.filter.as_deref().map_or(0, str::len)
    }
}

fn row_key(number: QueueId) -> Box<[u8]> {
    [ROW_PREFIX, &number.0.to_be_bytes()].concat().into()
}

fn anonymous_row_key(number: QueueId) -> Box<[u8]> {
    [&*row_key(number), ANONYMOUS_ROW_SUFFIX].concat().into()
}

/// Decodes the value of an owner's row. `None` for one of a newer release.
fn read_owner(value: &[u8]) -> Option<DurableName> {
    let [ROW_VERSION | ROW_VERSION_QUEUE_NAME, texts @ ..] = value else { return None };
    let (client_id, rest) = std::str::from_utf8(texts).ok()?.split_once('\0')?;
    let (name, filter) = rest.split_once('\0')?;
    Some(DurableName { client_id: client_id.into(), name: name.into(), filter: Some(filter.into()) })
}
