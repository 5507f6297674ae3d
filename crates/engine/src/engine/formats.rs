//! Tracks the kinds of data that release 0.1.1 cannot read, in files or from other nodes: whether
//! commands may begin to store them, and whether the node has had any.

use super::Engine;
use crate::command::effect::Effect;
use std::sync::atomic::{AtomicBool, Ordering};

/// Shared by all shards of a node.
#[derive(Debug, Default)]
pub(super) struct Formats {
    /// The idempotent producers of streams.
    pub(super) producers: Format,
    /// JSON documents.
    pub(super) documents: Format,
    /// Bloom filters.
    pub(super) filters: Format,
}

impl Formats {
    /// Notes an effect of a record or a file.
    #[inline]
    pub(super) fn observe(&self, effect: &Effect<'_>) {
        if matches!(effect, Effect::Put { .. } | Effect::Change { .. }) {
            self.producers.note(|| effect.changes_producers());
            self.documents.note(|| effect.has_document());
            self.filters.note(|| effect.has_filter());
        }
    }
}

/// The state of one kind of data.
#[derive(Debug, Default)]
pub(super) struct Format {
    is_refused: AtomicBool,
    /// Set before the first such change is stored, recorded or passed to a walk.
    is_used: AtomicBool,
}

impl Format {
    /// Returns whether a command may make such a change.
    ///
    /// A node that has such changes always may. No older node can follow it anyway.
    pub(super) fn is_allowed(&self) -> bool {
        self.is_used() || !self.is_refused.load(Ordering::Acquire)
    }

    /// Like [`Format::is_allowed`], and notes that the command makes the change.
    pub(super) fn admit(&self) -> bool {
        self.note(|| self.is_allowed());
        self.is_used()
    }

    fn note(&self, is_used: impl FnOnce() -> bool) {
        if !self.is_used() && is_used() {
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
        self.formats.producers.is_refused.store(!is_allowed, Ordering::Release);
    }

    /// Whether any stream or record since the node started has had idempotent producers.
    #[doc(hidden)]
    pub fn has_producers(&self) -> bool {
        self.formats.producers.is_used()
    }

    /// Like [`Engine::allow_producers`], for JSON documents.
    #[doc(hidden)]
    pub fn allow_documents(&self, is_allowed: bool) {
        self.formats.documents.is_refused.store(!is_allowed, Ordering::Release);
    }

    /// Whether any key or record since the node started has had a JSON document.
    #[doc(hidden)]
    pub fn has_documents(&self) -> bool {
        self.formats.documents.is_used()
    }

    /// Like [`Engine::allow_producers`], for Bloom filters.
    #[doc(hidden)]
    pub fn allow_filters(&self, is_allowed: bool) {
        self.formats.filters.is_refused.store(!is_allowed, Ordering::Release);
    }

    /// Whether any key or record since the node started has had a Bloom filter.
    #[doc(hidden)]
    pub fn has_filters(&self) -> bool {
        self.formats.filters.is_used()
    }
}
