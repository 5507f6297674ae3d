//! Tracks whether streams may store idempotent producers, and whether any has. Release 0.1.1
//! cannot read those changes, in files or from other nodes.

use super::Engine;
use std::sync::atomic::{AtomicBool, Ordering};
use values::Kind;
use values::stream::changes_producers;

/// Shared by all shards of a node.
#[derive(Debug, Default)]
pub(super) struct ProducerFormat {
    is_refused: AtomicBool,
    /// Set before the first such change is stored, recorded or passed to a walk.
    is_used: AtomicBool,
}

impl ProducerFormat {
    /// Returns whether a command may make such a change.
    ///
    /// A node that has such changes always may. No older node can follow it anyway.
    pub(super) fn is_allowed(&self) -> bool {
        self.is_used() || !self.is_refused.load(Ordering::Acquire)
    }

    /// Like [`ProducerFormat::is_allowed`], and notes that the command makes the change.
    pub(super) fn admit(&self) -> bool {
        if !self.is_used() && self.is_allowed() {
            self.is_used.store(true, Ordering::Release);
        }
        self.is_used()
    }

    /// Notes the edits of a record or a file.
    pub(super) fn observe(&self, kind: Kind, edits: &[u8]) {
        if kind == Kind::Stream && !self.is_used() && changes_producers(edits) {
            self.is_used.store(true, Ordering::Release);
        }
    }

    fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }
}

impl Engine {
    /// Sets whether streams may begin to store idempotent producers. They may at first, so a node
    /// must call this before it serves clients beside nodes that cannot read them.
    #[doc(hidden)]
    pub fn allow_producers(&self, is_allowed: bool) {
        self.producer_format.is_refused.store(!is_allowed, Ordering::Release);
    }

    /// Whether any stream or record since the node started has had idempotent producers.
    #[doc(hidden)]
    pub fn has_producers(&self) -> bool {
        self.producer_format.is_used()
    }
}
