//! Events, and the hooks that receive them.

use crate::error::CacheError;
use parking_lot::Mutex;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Something that the client has handled by itself; see [`Client::on_event`](crate::Client).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A connection to the node with this address is ready.
    Connected(String),
    /// A connection was lost.
    Disconnected {
        /// The node's address.
        node: String,
        /// What failed.
        reason: String,
    },
    /// Requests for the node with this address fail at once until a probe succeeds.
    CircuitOpened(String),
    /// A request is sent again after this error.
    Retry(CacheError),
    /// The server lacks this feature or denies it to the user. Reported once.
    MissingFeature(&'static str),
    /// An operation has failed. A read then counts as a miss.
    Error {
        /// The cache's name; empty for a tag.
        cache: String,
        /// What failed.
        error: CacheError,
    },
    /// A loader, or the writer of a write-behind cache, has failed.
    SourceFailed {
        /// The cache's name.
        cache: String,
        /// The application's own error.
        error: Arc<dyn Error + Send + Sync>,
    },
}

type Hook = Arc<dyn Fn(&Event) + Send + Sync>;

#[derive(Default)]
pub(crate) struct Hooks {
    hooks: Mutex<Vec<Hook>>,
    missing: Mutex<Vec<&'static str>>,
}

impl Hooks {
    /// Adds a hook, and tells it of the features that were found missing while connecting.
    pub(crate) fn add(&self, hook: Hook) {
        let missing = self.missing.lock().clone();
        missing.into_iter().for_each(|feature| hook(&Event::MissingFeature(feature)));
        self.hooks.lock().push(hook);
    }

    pub(crate) fn emit(&self, event: Event) {
        match &event {
            // The application's error may contain a value.
            Event::SourceFailed { cache, .. } => tracing::warn!(cache, "the source has failed"),
            Event::Connected(_) | Event::Retry(_) | Event::Error { .. } => tracing::debug!(?event),
            _ => tracing::warn!(?event),
        }
        let hooks = self.hooks.lock().clone();
        // A panic must not end the task of a connection.
        hooks.iter().for_each(|hook| drop(catch_unwind(AssertUnwindSafe(|| hook(&event)))));
    }

    pub(crate) fn is_missing(&self, feature: &str) -> bool {
        self.missing.lock().contains(&feature)
    }

    pub(crate) fn report_missing(&self, feature: &'static str) {
        let mut missing = self.missing.lock();
        if !missing.contains(&feature) {
            missing.push(feature);
            drop(missing);
            self.emit(Event::MissingFeature(feature));
        }
    }
}
