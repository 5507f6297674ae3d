//! Commands that a node forwards for its client, and their results. Both are opaque bytes in the
//! client protocol, RESP.

use super::MessageError;
use super::bytes::{Reader, Writer};
use crate::database::PINNED_DATABASES;
use crate::group_set::GroupSet;

/// Commands forwarded to a node that holds their group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward<'a> {
    /// Whether replies are to be in RESP3; else in RESP2.
    pub resp3: bool,
    /// Whether a replica may answer.
    pub readonly: bool,
    /// More about the client.
    pub caller: ForwardedCaller<'a>,
    /// The groups that a command on all keys is about; `None` with commands on keys.
    pub groups: Option<GroupSet>,
    /// Whether the commands are one transaction.
    pub transaction: bool,
    /// Commands, one or more: those on keys all of one group, and executed together or not at all.
    pub request: &'a [u8],
}

/// The state of a client that affects how its commands run. The default takes no bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForwardedCaller<'a> {
    /// Whether it has sent CLIENT NO-TOUCH ON.
    pub no_touch: bool,
    /// Whether its listener acts as a Redis replica, so that its scripts may not write.
    pub is_replica: bool,
    /// Its database.
    pub database: u8,
    /// The database that its listener shows as 0.
    pub shown_as_zero: u8,
    /// The name of its user, of at most 65,535 bytes; empty for the default user.
    pub user: &'a [u8],
}

/// The result of forwarded commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarded<'a> {
    /// Their replies, in order.
    Reply(&'a [u8]),
    /// Nothing was executed, and all may be sent again.
    Undone(Undone),
}

/// Why a node has not executed commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undone {
    /// The node does not hold the group.
    Elsewhere,
    /// The node may not serve now, or has reached the limit on replies for one call.
    Refused,
    /// The node's log accepts no more writes for now.
    Full,
    /// A client has paused the node.
    Paused,
    /// The group is synchronous and lacks in-sync replicas.
    NoReplicas,
}

const RESP3: u8 = 1;
const READONLY: u8 = 2;
const GROUPS: u8 = 4;
const TRANSACTION: u8 = 8;
const CALLER: u8 = 16;
const PINNED_GROUPS: u8 = 32;
const NUMBERING: u8 = 64;
const NO_TOUCH: u8 = 1;
const REPLICA: u8 = 2;
const REPLY: u8 = 0;
const ELSEWHERE: u8 = 1;
const REFUSED: u8 = 2;
const FULL: u8 = 3;
const PAUSED: u8 = 4;
const NO_REPLICAS: u8 = 5;

impl<'a> Forward<'a> {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        let shown_as_zero = self.caller.shown_as_zero;
        let has_caller = self.caller != ForwardedCaller { shown_as_zero, ..Default::default() };
        let pinned = self.groups.as_ref().map_or(0, |groups| groups.words()[GroupSet::SLOT_WORDS]);
        let flags = [
            (self.resp3, RESP3),
            (self.readonly, READONLY),
            (self.groups.is_some(), GROUPS),
            (self.transaction, TRANSACTION),
            (has_caller, CALLER),
            (pinned != 0, PINNED_GROUPS),
            (shown_as_zero != 0, NUMBERING),
        ];
        to.u8(flags.into_iter().map(|(is_set, flag)| u8::from(is_set) * flag).sum());
        if let Some(groups) = &self.groups {
            groups.words()[..GroupSet::SLOT_WORDS].iter().for_each(|word| to.u64(*word));
        }
        if pinned != 0 {
            to.u64(pinned);
        }
        if has_caller {
            let ForwardedCaller { no_touch, is_replica, .. } = self.caller;
            to.u8(u8::from(no_touch) * NO_TOUCH + u8::from(is_replica) * REPLICA);
            to.u8(self.caller.database);
            to.bytes(self.caller.user);
        }
        if shown_as_zero != 0 {
            to.u8(shown_as_zero);
        }
        to.rest(self.request);
    }

    pub(super) fn take(from: &mut Reader<'a>) -> Result<Forward<'a>, MessageError> {
        let flags = from.u8()?;
        let known = RESP3 | READONLY | GROUPS | TRANSACTION | CALLER | PINNED_GROUPS | NUMBERING;
        if flags & !known != 0 || flags & (GROUPS | PINNED_GROUPS) == PINNED_GROUPS {
            return Err(MessageError::Field);
        }
        let (resp3, readonly) = (flags & RESP3 != 0, flags & READONLY != 0);
        let groups = if flags & GROUPS != 0 {
            let mut words = [0; GroupSet::WORDS];
            for word in &mut words[..GroupSet::SLOT_WORDS] {
                *word = from.u64()?;
            }
            if flags & PINNED_GROUPS != 0 {
                let is_valid = |word: &u64| (1..1 << PINNED_DATABASES).contains(word);
                words[GroupSet::SLOT_WORDS] =
                    Some(from.u64()?).filter(is_valid).ok_or(MessageError::Field)?;
            }
            Some(GroupSet::from_words(words))
        } else {
            None
        };
        let mut caller = ForwardedCaller::default();
        if flags & CALLER != 0 {
            let (modes, database, user) = (from.u8()?, from.u8()?, from.bytes()?);
            let (no_touch, is_replica) = (modes & NO_TOUCH != 0, modes & REPLICA != 0);
            caller = ForwardedCaller { no_touch, is_replica, database, shown_as_zero: 0, user };
            // A message has exactly one encoding.
            if caller == ForwardedCaller::default() || modes & !(NO_TOUCH | REPLICA) != 0 {
                return Err(MessageError::Field);
            }
        }
        if flags & NUMBERING != 0 {
            caller.shown_as_zero =
                Some(from.u8()?).filter(|n| *n != 0).ok_or(MessageError::Field)?;
        }
        let transaction = flags & TRANSACTION != 0;
        Ok(Forward { resp3, readonly, caller, groups, transaction, request: from.rest() })
    }
}

impl<'a> Forwarded<'a> {
    pub(super) fn put(&self, to: &mut Writer<'_>) {
        match self {
            Forwarded::Reply(reply) => {
                to.u8(REPLY);
                to.rest(reply);
            }
            Forwarded::Undone(Undone::Elsewhere) => to.u8(ELSEWHERE),
            Forwarded::Undone(Undone::Refused) => to.u8(REFUSED),
            Forwarded::Undone(Undone::Full) => to.u8(FULL),
            Forwarded::Undone(Undone::Paused) => to.u8(PAUSED),
            Forwarded::Undone(Undone::NoReplicas) => to.u8(NO_REPLICAS),
        }
    }

    pub(super) fn take(from: &mut Reader<'a>) -> Result<Forwarded<'a>, MessageError> {
        Ok(match from.u8()? {
            REPLY => Forwarded::Reply(from.rest()),
            ELSEWHERE => Forwarded::Undone(Undone::Elsewhere),
            REFUSED => Forwarded::Undone(Undone::Refused),
            FULL => Forwarded::Undone(Undone::Full),
            PAUSED => Forwarded::Undone(Undone::Paused),
            NO_REPLICAS => Forwarded::Undone(Undone::NoReplicas),
            _ => return Err(MessageError::Field),
        })
    }
}
