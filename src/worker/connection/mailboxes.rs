//! Bounds the memory of all unread messages of a node. When it runs short, the stalled clients with
//! the largest backlogs are disconnected.

use super::mail::Mail;
use crate::dispatch::Buffers;
use crate::limits::{UNREAD_FREED_PART, UNREAD_PART};
use crate::worker::Shared;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The mailboxes of a node.
#[derive(Debug, Default)]
pub struct Mailboxes {
    /// The memory of the messages, each counted once, and of the queues that refer to them.
    bytes: Arc<AtomicU64>,
    /// By client ID, those with a backlog behind a full socket. It is locked after a mailbox.
    stalled: Mutex<BTreeMap<u64, Weak<Mail>>>,
}

/// The limit for which a client is disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overflow {
    /// `server.subscriber_limit`.
    Subscriber,
    /// [`UnreadLimits::stalled`].
    Node,
    /// [`UnreadLimits::any`].
    Burst,
}

/// The memory of unread messages at which clients are disconnected.
pub(super) struct UnreadLimits {
    /// For those that are stalled.
    pub(super) stalled: u64,
    /// For any client with a backlog. PUBLISH waits before that, unless it is in a script or
    /// transaction.
    pub(super) any: u64,
}

impl Overflow {
    /// The client's last reply.
    pub(super) fn error(self) -> &'static str {
        match self {
            Overflow::Subscriber => {
                "ERR Too many unread messages for this connection (server.subscriber_limit)"
            }
            Overflow::Node => {
                "ERR Too many unread messages for this connection (the unread messages of all \
                 clients together are limited to 1/16 of memory.max_memory)"
            }
            Overflow::Burst => {
                "ERR Too many unread messages for this connection (a burst of messages has \
                 exceeded 1/8 of memory.max_memory)"
            }
        }
    }

    /// What the log says.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Overflow::Subscriber => "subscriber output buffer limit reached",
            Overflow::Node | Overflow::Burst => {
                "memory limit for the unread messages of all clients reached"
            }
        }
    }
}

impl Shared {
    pub(super) fn unread_limits(&self) -> UnreadLimits {
        let any = Buffers::bytes_max(self.engine.max_memory());
        UnreadLimits { stalled: any / UNREAD_PART, any }
    }
}

impl Mailboxes {
    /// The memory of unread messages.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn account(&self) -> &Arc<AtomicU64> {
        &self.bytes
    }

    pub(super) fn add_stalled(&self, client: u64, mail: Weak<Mail>) {
        self.stalled.lock().insert(client, mail);
    }

    pub(super) fn remove_stalled(&self, client: u64) {
        self.stalled.lock().remove(&client);
    }

    /// Ends stalled clients, those with the largest backlog first, until the messages are well
    /// within this limit.
    #[cold]
    pub(super) fn disconnect_stalled(&self, bytes_max: u64) {
        let mut stalled: Vec<_> = self.stalled.lock().values().filter_map(Weak::upgrade).collect();
        stalled.sort_by_cached_key(|mail| Reverse(mail.backlog_bytes()));
        for mail in stalled {
            if self.bytes() <= bytes_max - bytes_max / UNREAD_FREED_PART {
                break;
            }
            mail.end_if_stalled();
        }
    }
}
