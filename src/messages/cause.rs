//! What changes keys on this thread at the moment: listeners to changes learn only the key. Set
//! only where somebody may ask for it.

use super::together;
use crate::command::spec::Spec;
use crate::command::{ExpiryChange, KeyOp, SetExpiry};
use std::cell::Cell;

/// The command that is executing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cause {
    /// ID of the client that sent it. That of another node's client is 0, or has the bit
    /// [`REMOTE_CLIENT`](super::REMOTE_CLIENT).
    pub client: u64,
    /// Its name in lower case, or `""`.
    pub command: &'static str,
    /// Whether it also sets a deadline.
    pub sets_deadline: bool,
}

thread_local! {
    static CURRENT: Cell<Cause> = const {
        Cell::new(Cause { client: 0, command: "", sets_deadline: false })
    };
    /// How many causes are in force, one within the other.
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// A cause in force, until this is dropped.
#[must_use]
#[derive(Debug)]
pub struct InForce {
    before: Cause,
}

impl Drop for InForce {
    fn drop(&mut self) {
        CURRENT.set(self.before);
        DEPTH.set(DEPTH.get() - 1);
        if DEPTH.get() == 0 {
            together::send();
        }
    }
}

impl Cause {
    /// A command of the client with this ID.
    pub fn new(client: u64, spec: &Spec, op: Option<&KeyOp<'_>>) -> Cause {
        let sets_deadline = match op {
            Some(KeyOp::Set(op)) => matches!(op.expiry, SetExpiry::At(_)),
            Some(KeyOp::GetEx(change)) => matches!(change, ExpiryChange::At(_)),
            Some(KeyOp::Expire { .. }) => true,
            Some(KeyOp::Memcached(op)) => op.sets_deadline(),
            Some(_) | None => false,
        };
        Cause { client, command: spec.name, sets_deadline }
    }

    /// Makes this the cause of all changes by this thread while the returned value exists.
    pub fn begin(self) -> InForce {
        DEPTH.set(DEPTH.get() + 1);
        InForce { before: CURRENT.replace(self) }
    }

    /// Whether any cause is in force on this thread.
    pub(super) fn is_known() -> bool {
        DEPTH.get() > 0
    }

    /// The present cause.
    pub(super) fn current() -> Cause {
        CURRENT.get()
    }
}
