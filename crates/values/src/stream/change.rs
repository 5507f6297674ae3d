//! Changes of a stream as bytes.

use super::block::Entry;
use super::wire::{Deliveries, Delivery, Fields, Ids, put_deliveries, put_ids, take_wide};
use super::{Counters, Id, Idempotence, Retention};
use crate::Edits;
use crate::run::{put_bytes, put_number, take_bytes};

const ADD: u8 = 1;
const ADD_APART: u8 = 2;
const DELETE: u8 = 3;
const TRIM: u8 = 4;
const COUNTERS: u8 = 5;
const GROUP: u8 = 6;
const DROP_GROUP: u8 = 7;
const CONSUMER: u8 = 8;
const DROP_CONSUMER: u8 = 9;
const DELIVER: u8 = 10;
const ACKNOWLEDGE: u8 = 11;
const IDEMPOTENCE: u8 = 12;
const REMEMBER: u8 = 13;
const FORGET: u8 = 14;

/// One change; see the methods of [`Edits`] that encode them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change<'a> {
    Add { entry: Entry<'a>, apart: bool },
    Delete(Ids<'a>),
    Trim(u64),
    Counters(Counters),
    Group { name: &'a [u8], last: Id, read: Option<u64> },
    DropGroup(&'a [u8]),
    Consumer { group: &'a [u8], name: &'a [u8], seen: u64, active: Option<u64> },
    DropConsumer { group: &'a [u8], name: &'a [u8] },
    Deliver { group: &'a [u8], consumer: &'a [u8], deliveries: Deliveries<'a> },
    Acknowledge { group: &'a [u8], ids: Ids<'a> },
    Idempotence(Idempotence),
    Remember { producer: &'a [u8], message: &'a [u8], id: Id },
    Forget { horizon: u64, count: u64 },
}

/// Changes of streams. Commands decide on IDs, times and consumers and record them here.
impl Edits {
    /// Adds an entry behind the last one. `apart` begins a new block with it.
    pub fn entry(&mut self, id: Id, fields: &Fields<'_>, apart: bool) {
        let mut change = Vec::with_capacity(fields.names.len() + fields.values.len() + 32);
        change.push(if apart { ADD_APART } else { ADD });
        put_id(&mut change, id);
        fields.put(&mut change);
        self.stream(&change);
    }

    /// Removes entries of a stream.
    pub fn delete_entries(&mut self, ids: &[Id]) {
        self.change(DELETE, |out| put_ids(out, ids));
    }

    /// Removes the oldest entries of a stream, so that at most `keep` are left.
    pub fn trim(&mut self, keep: u64) {
        self.change(TRIM, |out| put_number(out, keep));
    }

    /// Sets the counters of a stream. The last ID stays at least that of the last entry.
    pub fn counters(&mut self, counters: &Counters) {
        self.change(COUNTERS, |out| {
            put_id(out, counters.last);
            put_id(out, counters.deleted);
            put_number(out, counters.added);
        });
    }

    /// Creates a consumer group, or sets its last delivered ID and the number of entries read.
    pub fn group(&mut self, name: &[u8], last: Id, read: Option<u64>) {
        self.change(GROUP, |out| {
            put_bytes(out, name);
            put_id(out, last);
            put_option(out, read);
        });
    }

    /// Removes a consumer group.
    pub fn drop_group(&mut self, name: &[u8]) {
        self.change(DROP_GROUP, |out| put_bytes(out, name));
    }

    /// Creates a consumer, or sets when it last sent a command and when it last received an entry.
    pub fn consumer(&mut self, group: &[u8], name: &[u8], seen: u64, active: Option<u64>) {
        self.change(CONSUMER, |out| {
            put_bytes(out, group);
            put_bytes(out, name);
            put_number(out, seen);
            put_option(out, active);
        });
    }

    /// Removes a consumer with its pending entries.
    pub fn drop_consumer(&mut self, group: &[u8], name: &[u8]) {
        self.change(DROP_CONSUMER, |out| {
            put_bytes(out, group);
            put_bytes(out, name);
        });
    }

    /// Makes entries pending for this consumer, whoever had them before.
    pub fn deliver(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        deliveries: impl Iterator<Item = Delivery>,
    ) {
        self.change(DELIVER, |out| {
            put_bytes(out, group);
            put_bytes(out, consumer);
            put_deliveries(out, deliveries);
        });
    }

    /// Removes pending entries.
    pub fn acknowledge(&mut self, group: &[u8], ids: &[Id]) {
        self.change(ACKNOWLEDGE, |out| {
            put_bytes(out, group);
            put_ids(out, ids);
        });
    }

    /// Sets the settings and counts for idempotent producers. If the settings differ from the
    /// stream's, it forgets all messages.
    pub fn idempotence(&mut self, idempotence: &Idempotence) {
        let Idempotence { retention: Retention { seconds, messages }, added, duplicates } =
            *idempotence;
        self.change(IDEMPOTENCE, |out| {
            [seconds, messages, added, duplicates].into_iter().for_each(|n| put_number(out, n));
        });
    }

    /// Remembers the entry that a message became. A producer that then has too many messages loses
    /// its oldest.
    pub fn remember(&mut self, producer: &[u8], message: &[u8], id: Id) {
        self.change(REMEMBER, |out| {
            put_bytes(out, producer);
            put_bytes(out, message);
            put_id(out, id);
        });
    }

    /// Forgets at most `count` of the oldest messages, of those with a time up to `horizon`.
    pub fn forget(&mut self, horizon: u64, count: u64) {
        self.change(FORGET, |out| {
            put_number(out, horizon);
            put_number(out, count);
        });
    }

    fn change(&mut self, op: u8, put: impl FnOnce(&mut Vec<u8>)) {
        let mut change = vec![op];
        put(&mut change);
        self.stream(&change);
    }
}

impl<'a> Change<'a> {
    /// `None` if the bytes are no change.
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Change<'a>> {
        let (&op, mut rest) = bytes.split_first()?;
        let bytes = &mut rest;
        let change = match op {
            ADD | ADD_APART => {
                let entry = Entry { id: take_id(bytes)?, fields: Fields::take(bytes)? };
                Change::Add { entry, apart: op == ADD_APART }
            }
            DELETE => Change::Delete(Ids::take(bytes)?),
            TRIM => Change::Trim(take_wide(bytes)?),
            COUNTERS => Change::Counters(Counters {
                last: take_id(bytes)?,
                deleted: take_id(bytes)?,
                added: take_wide(bytes)?,
            }),
            GROUP => Change::Group {
                name: take_bytes(bytes)?,
                last: take_id(bytes)?,
                read: take_option(bytes)?,
            },
            DROP_GROUP => Change::DropGroup(take_bytes(bytes)?),
            CONSUMER => Change::Consumer {
                group: take_bytes(bytes)?,
                name: take_bytes(bytes)?,
                seen: take_wide(bytes)?,
                active: take_option(bytes)?,
            },
            DROP_CONSUMER => {
                Change::DropConsumer { group: take_bytes(bytes)?, name: take_bytes(bytes)? }
            }
            DELIVER => Change::Deliver {
                group: take_bytes(bytes)?,
                consumer: take_bytes(bytes)?,
                deliveries: Deliveries::take(bytes)?,
            },
            ACKNOWLEDGE => {
                Change::Acknowledge { group: take_bytes(bytes)?, ids: Ids::take(bytes)? }
            }
            IDEMPOTENCE => Change::Idempotence(Idempotence {
                retention: Retention {
                    seconds: take_wide(bytes).filter(|n| *n <= Retention::MAX.seconds)?,
                    messages: take_wide(bytes).filter(|n| *n <= Retention::MAX.messages)?,
                },
                added: take_wide(bytes)?,
                duplicates: take_wide(bytes)?,
            }),
            REMEMBER => Change::Remember {
                producer: take_bytes(bytes)?,
                message: take_bytes(bytes)?,
                id: take_id(bytes)?,
            },
            FORGET => Change::Forget { horizon: take_wide(bytes)?, count: take_wide(bytes)? },
            _ => return None,
        };
        bytes.is_empty().then_some(change)
    }
}

/// Whether bytes from elsewhere are a change of a stream.
pub(crate) fn is_valid(change: &[u8]) -> bool {
    Change::decode(change).is_some()
}

/// Whether a change leaves the entries as they are, and all groups that there are.
pub fn is_about_groups(change: &[u8]) -> bool {
    matches!(change.first(), Some(&(GROUP | CONSUMER | DROP_CONSUMER | DELIVER | ACKNOWLEDGE)))
        || is_about_producers(change)
}

fn is_about_producers(change: &[u8]) -> bool {
    matches!(change.first(), Some(&(IDEMPOTENCE | REMEMBER | FORGET)))
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_number(out, id.ms);
    put_number(out, id.seq);
}

fn take_id(bytes: &mut &[u8]) -> Option<Id> {
    Some(Id { ms: take_wide(bytes)?, seq: take_wide(bytes)? })
}

fn put_option(out: &mut Vec<u8>, n: Option<u64>) {
    put_number(out, n.map_or(0, |n| n.saturating_add(1)));
}

fn take_option(bytes: &mut &[u8]) -> Option<Option<u64>> {
    Some(take_wide(bytes)?.checked_sub(1))
}
