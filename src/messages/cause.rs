//! What changes keys on this thread at the moment: listeners to changes learn only the key. Set
//! only where somebody may ask for it.

use super::tracking::send_broadcasts;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::command::{ExpiryChange, KeyOp, SetExpiry};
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

/// The causes of a thread.
struct Causes {
    current: Cell<Cause>,
    /// How many causes are in force, one within the other.
    depth: Cell<u32>,
}

thread_local! {
    static CAUSES: Causes = const {
        let current = Cell::new(Cause { client: 0, command: "", sets_deadline: false });
        Causes { current, depth: Cell::new(0) }
    };
}

/// Unlike `LocalKey::with`, this is inlined in every codegen unit, which saves 2 % of an EXEC.
#[inline]
fn with_causes<T>(act: impl FnOnce(&Causes) -> T) -> T {
    CAUSES.try_with(act).expect("the value has no destructor")
}

/// A cause in force, until this is dropped.
#[must_use]
#[derive(Debug)]
pub struct InForce {
    before: Cause,
}

impl Drop for InForce {
    fn drop(&mut self) {
        let was_outermost = with_causes(|causes| {
            causes.current.set(self.before);
            causes.depth.replace(causes.depth.get() - 1) == 1
        });
        if was_outermost {
            send_broadcasts();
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
        with_causes(|causes| {
            causes.depth.set(causes.depth.get() + 1);
            InForce { before: causes.current.replace(self) }
        })
    }

    /// Whether any cause is in force on this thread.
    pub(super) fn is_known() -> bool {
        with_causes(|causes| causes.depth.get()) > 0
    }

    /// The present cause.
    pub(super) fn current() -> Cause {
        with_causes(|causes| causes.current.get())
    }
}
