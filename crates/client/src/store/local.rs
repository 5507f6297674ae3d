//! What a client keeps in its process, and how invalidations reach it.

use crate::backend::{Listener, Value};
use crate::clock::{Clock, as_ms, millis};
use crate::events::{Event, Hooks};
use crate::limits::NEAR_TAGS_MAX;
use crate::near_cache::NearCache;
use crate::removals::{Removal, Removals, Target};
use crate::stats::Counters;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// A cache of any type.
pub(crate) trait LocalCache: Send + Sync {
    /// Drops the near copy of a key, or of all keys.
    fn invalidate(&self, key: Option<&[u8]>);

    /// Drops what the server cannot invalidate: loads in progress, their errors, and the fallback.
    fn discard_loads(&self, key: Option<&[u8]>);

    fn counters(&self) -> &Counters;
}

pub(crate) struct Local {
    pub(crate) clock: Clock,
    pub(crate) hooks: Hooks,
    /// Empty, or with a colon at its end.
    pub(crate) prefix: String,
    pub(super) tag_prefix: String,
    pub(super) tag_versions: NearCache<u64>,
    /// Changes after any tag's version was dropped, so that a near hit need not check each tag.
    tag_epoch: AtomicU64,
    /// Each with the start of its keys.
    caches: Mutex<Vec<(String, Weak<dyn LocalCache>)>>,
    removals: Mutex<Removals>,
    pending: AtomicUsize,
    /// How often recent removals have become pending again.
    repeats: AtomicU64,
    /// The local time at which a pause ends; 0 without one.
    paused_until_ms: AtomicU64,
    pub(super) has_removals: Notify,
}

impl Local {
    pub(crate) fn new(prefix: &str) -> Arc<Local> {
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}:") };
        Arc::new(Local {
            clock: Clock::default(),
            hooks: Hooks::default(),
            tag_prefix: format!("{prefix}~tag:"),
            prefix,
            tag_versions: NearCache::new(NEAR_TAGS_MAX),
            tag_epoch: 0.into(),
            caches: Mutex::default(),
            removals: Mutex::default(),
            pending: 0.into(),
            repeats: 0.into(),
            paused_until_ms: 0.into(),
            has_removals: Notify::new(),
        })
    }

    pub(crate) fn register(&self, namespace: String, cache: Weak<dyn LocalCache>) {
        let mut caches = self.caches.lock();
        caches.retain(|(_, cache)| cache.strong_count() > 0);
        caches.push((namespace, cache));
    }

    /// The caches that a key belongs to, or all.
    pub(crate) fn caches(&self, key: Option<&[u8]>) -> Vec<Arc<dyn LocalCache>> {
        let caches = self.caches.lock();
        let owners =
            caches.iter().filter(|it| key.is_none_or(|key| key.starts_with(it.0.as_bytes())));
        owners.filter_map(|(_, cache)| cache.upgrade()).collect()
    }

    #[inline]
    pub(crate) fn tag_epoch(&self) -> u64 {
        self.tag_epoch.load(SeqCst)
    }

    fn is_tag(&self, key: &[u8]) -> bool {
        key.starts_with(self.tag_prefix.as_bytes())
    }

    /// Drops the near copies of a key that has changed.
    pub(crate) fn invalidate(&self, key: &[u8]) {
        if self.is_tag(key) {
            self.invalidate_tags(Some(key));
        }
        self.caches(Some(key)).iter().for_each(|cache| cache.invalidate(Some(key)));
    }

    pub(crate) fn invalidate_all(&self) {
        self.invalidate_tags(None);
        self.caches(None).iter().for_each(|cache| cache.invalidate(None));
    }

    fn invalidate_tags(&self, key: Option<&[u8]>) {
        self.tag_versions.invalidate(key);
        self.tag_epoch.fetch_add(1, SeqCst);
    }

    /// Drops everything that predates this client's own change.
    pub(crate) fn forget(&self, target: &Target) {
        let key = match target {
            Target::Key(key) => Some(&key[..]),
            Target::Prefix(_) => None,
            Target::Lease(..) => return,
        };
        key.map_or_else(|| self.invalidate_all(), |key| self.invalidate(key));
        let key = key.filter(|key| !self.is_tag(key));
        self.caches(key).iter().for_each(|cache| cache.discard_loads(key));
    }

    /// Follows a failure, in which invalidations and recent removals may have been lost.
    pub(crate) fn reset(&self) {
        if self.change_removals(|removals| removals.repeat_recent(self.clock.local_ms())) {
            self.repeats.fetch_add(1, SeqCst);
            self.has_removals.notify_one();
        }
        self.invalidate_all();
    }

    /// Holds back reads and the results of writes, but not the replay of removals.
    pub(crate) fn pause(&self, duration: Duration) {
        self.paused_until_ms.store(self.clock.local_ms() + as_ms(duration), SeqCst);
    }

    #[inline]
    pub(super) fn is_paused(&self) -> bool {
        self.paused_until_ms.load(SeqCst) != 0
    }

    pub(super) async fn end_of_pause(&self) {
        let until_ms = self.paused_until_ms.load(SeqCst);
        if until_ms != 0 {
            let left = millis(until_ms.saturating_sub(self.clock.local_ms()));
            Box::pin(tokio::time::sleep(left)).await;
            let _ = self.paused_until_ms.compare_exchange(until_ms, 0, SeqCst, SeqCst);
        }
    }

    fn change_removals<T>(&self, change: impl FnOnce(&mut Removals) -> T) -> T {
        let mut removals = self.removals.lock();
        let result = change(&mut removals);
        self.pending.store(removals.len(), SeqCst);
        result
    }

    pub(super) fn remove_later(&self, removal: Removal) {
        self.forget(&self.change_removals(|removals| removals.add(removal)));
        self.has_removals.notify_one();
    }

    pub(super) fn confirm(&self, target: &Target, last: u64) -> Option<Removal> {
        self.forget(target);
        self.change_removals(|removals| removals.confirm(target, last))
    }

    /// Sets how long a silent node can go unnoticed.
    pub(crate) fn set_detection_ms(&self, ms: u64) {
        self.removals.lock().detection_ms = ms;
    }

    pub(crate) fn remember(&self, removal: Removal) {
        self.removals.lock().remember(removal, self.clock.local_ms());
    }

    pub(super) fn last_removal(&self) -> u64 {
        self.removals.lock().last()
    }

    pub(super) fn repeats(&self) -> u64 {
        self.repeats.load(SeqCst)
    }

    pub(crate) fn pending_removal(&self, key: &[u8]) -> Option<Target> {
        (self.pending.load(SeqCst) > 0).then(|| self.removals.lock().of_key(key))?
    }

    pub(super) fn pending_removals(&self) -> Vec<Target> {
        self.removals.lock().pending()
    }
}

impl Listener for Local {
    fn pushed(&self, message: &[Value]) {
        match message {
            [kind, ..] if kind.as_str() != Some("invalidate") => {}
            [_, Value::Array(keys)] => {
                keys.iter().filter_map(Value::as_bytes).for_each(|key| self.invalidate(key))
            }
            _ => self.reset(),
        }
    }

    fn dropped(&self) {
        self.invalidate_all();
    }

    fn closed(&self, node: &str, reason: &str) {
        self.reset();
        self.hooks.emit(Event::Disconnected { node: node.into(), reason: reason.into() });
    }
}
