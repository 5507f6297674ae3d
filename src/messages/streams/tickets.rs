//! Single-use tickets, with which a browser opens a stream without credentials. The node that
//! issued a ticket stores it, and the others redeem it there.

use crate::limits::streams::{TICKET_BYTES, TICKETS_BYTES_MAX};
use bytes::Bytes;
use crabcache_common::acl::UserId;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

/// What a client presents.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The node that issued it.
    pub node: u64,
    /// An unguessable number.
    pub secret: u128,
}

/// What a ticket allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The name of the user who requested it.
    pub user: Bytes,
    /// The channels that its stream may have.
    pub channels: Vec<Bytes>,
}

impl Ticket {
    /// Reads its text form.
    pub fn parse(text: &[u8]) -> Option<Ticket> {
        let (node, secret) = str::from_utf8(text).ok()?.split_once('.')?;
        Some(Ticket { node: node.parse().ok()?, secret: u128::from_str_radix(secret, 16).ok()? })
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:032x}", self.node, self.secret)
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The unused tickets of this node.
#[derive(Default)]
pub(super) struct Tickets {
    by_secret: HashMap<u128, Issued>,
    bytes_by_user: BTreeMap<UserId, usize>,
}

struct Issued {
    user: UserId,
    channels: Vec<Bytes>,
    expires: u64,
}

impl Issued {
    fn bytes(&self) -> usize {
        self.channels.iter().map(|name| name.len() + TICKET_BYTES).sum::<usize>() + TICKET_BYTES
    }

    fn release(&self, bytes_by_user: &mut BTreeMap<UserId, usize>) {
        bytes_by_user.entry(self.user).and_modify(|bytes| *bytes -= self.bytes());
    }
}

impl Tickets {
    /// Stores a ticket. Returns false without memory for it.
    pub(super) fn add(
        &mut self,
        secret: u128,
        user: UserId,
        names: &[Bytes],
        expires: u64,
    ) -> bool {
        let channels = names.iter().map(|name| Bytes::copy_from_slice(name)).collect();
        let issued = Issued { user, channels, expires };
        let all = self.bytes_by_user.values().sum::<usize>() + issued.bytes();
        let own = self.bytes_by_user.entry(user).or_default();
        let fits = all <= TICKETS_BYTES_MAX && *own + issued.bytes() <= TICKETS_BYTES_MAX / 2;
        if fits {
            *own += issued.bytes();
            self.by_secret.insert(secret, issued);
        }
        fits
    }

    /// Uses a ticket up, and returns its user and channels if it was valid.
    pub(super) fn redeem(&mut self, secret: u128, now: u64) -> Option<(UserId, Vec<Bytes>)> {
        let issued = self.by_secret.remove(&secret)?;
        issued.release(&mut self.bytes_by_user);
        (now < issued.expires).then_some((issued.user, issued.channels))
    }

    /// Drops expired tickets.
    pub(super) fn tick(&mut self, now: u64) {
        self.remove_if(|issued| now >= issued.expires);
    }

    /// Drops the tickets of some users.
    pub(super) fn revoke(&mut self, is_revoked: impl Fn(UserId) -> bool) {
        self.remove_if(|issued| is_revoked(issued.user));
    }

    fn remove_if(&mut self, matches: impl Fn(&Issued) -> bool) {
        for (_, removed) in self.by_secret.extract_if(|_, issued| matches(issued)) {
            removed.release(&mut self.bytes_by_user);
        }
        self.bytes_by_user.retain(|_, bytes| *bytes > 0);
    }
}
