//! Lets clients that forward commands see the cluster as one node also in what they are told
//! without having read a key: events of keys, and changes in BCAST mode. Their node asks all others
//! to relay these, again and again, so that nodes that are new or have restarted learn of it, and
//! forget a node that is gone.
//!
//! ```text
//! Relay call   a wish; the answer is the wish before, as far as the node still has it
//!   wish       nothing, or: letters of the classes of events as word | prefixes as words
//! ```

use super::Post;
use crate::limits::{RELAY_CALL_MS_MAX, RELAY_KEPT_MS, RELAY_PREFIX_BYTES_MAX, RELAY_RENEW_MS};
use crate::messages::{Events, Relayed, Target, Tracked, TrackingOptions, Who, put, take};
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::peer::Answer;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

/// What this node has asked of others, and what they have asked of it.
#[derive(Default)]
pub(super) struct Relays {
    /// Locked for a whole round of calls, so that nodes receive wishes in order.
    asked: tokio::sync::Mutex<Asked>,
    /// The wish of the last round; `None` while another one is on its way.
    known: Mutex<Option<Wish>>,
    served: Mutex<BTreeMap<NodeId, Served>>,
}

/// What a node wants of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Wish {
    /// Letters of the classes of events.
    classes: Bytes,
    /// Prefixes of the keys whose changes it wants.
    prefixes: Vec<Bytes>,
}

/// The last round of calls.
#[derive(Default)]
struct Asked {
    wish: Wish,
    /// Nodes that did not answer.
    silent: BTreeSet<NodeId>,
}

/// The wish of another node, in force until this is dropped.
#[derive(Default)]
struct Served {
    wish: Wish,
    /// Monotonic nanoseconds when it was last repeated.
    heard: u64,
    events: Option<Relayed>,
    changes: Option<Tracked>,
}

impl Wish {
    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        if *self != Wish::default() {
            put(&self.classes, &mut out);
            self.prefixes.iter().for_each(|prefix| put(prefix, &mut out));
        }
        out.into()
    }

    fn decode(mut bytes: Bytes) -> Option<Wish> {
        let classes = if bytes.is_empty() { Bytes::new() } else { take(&mut bytes)? };
        let mut prefixes = Vec::new();
        while !bytes.is_empty() {
            prefixes.push(take(&mut bytes)?);
        }
        Some(Wish { classes, prefixes })
    }
}

/// Repeats this node's wish and ends those that others have not repeated, while there is a post.
pub(super) async fn renew(post: Weak<Post>) {
    loop {
        clock::ticks::next(RELAY_RENEW_MS).await;
        let Some(post) = post.upgrade() else { return };
        let oldest = clock::monotonic_nanos().saturating_sub(RELAY_KEPT_MS * 1_000_000);
        post.relays.served.lock().retain(|_, served| served.heard >= oldest);
        post.ask_others(&mut *post.relays.asked.lock().await).await;
    }
}

impl Post {
    /// Whether the clients of this node need something that the others were not asked for.
    pub(super) fn has_news(&self) -> bool {
        let known = self.relays.known.lock();
        known.as_ref() != Some(&self.wish())
    }

    /// Returns when the others were asked for all that the clients of this node need.
    pub(super) async fn ask_for_news(&self) {
        let mut asked = self.relays.asked.lock().await;
        if self.has_news() {
            self.ask_others(&mut asked).await;
        }
    }

    fn wish(&self) -> Wish {
        let shared = &self.shared;
        let mut classes = shared.events.classes();
        if !classes.is_empty() && !shared.channels.any_forwarding(Events::may_match) {
            classes.clear();
        }
        let mut prefixes: Vec<Bytes> = shared.tracking.prefixes_elsewhere().into_iter().collect();
        if prefixes.iter().map(Bytes::len).sum::<usize>() > RELAY_PREFIX_BYTES_MAX {
            prefixes = vec![Bytes::new()];
        }
        Wish { classes: classes.into(), prefixes }
    }

    /// One round of calls. If a node may have missed changes since the last one, the clients in
    /// BCAST mode forget all copies.
    async fn ask_others(&self, asked: &mut Asked) {
        let Some(endpoint) = self.endpoint() else { return };
        let wish = {
            let (mut known, wish) = (self.relays.known.lock(), self.wish());
            known.take_if(|known| *known != wish);
            wish
        };
        let (body, before) = (wish.encode(), asked.wish.encode());
        let longest = Duration::from_millis(RELAY_CALL_MS_MAX);
        let nodes = if body.is_empty() && before.is_empty() { Vec::new() } else { self.others() };
        let calls = nodes
            .iter()
            .map(|node| endpoint.call(*node, CallKind::Relay.number(), body.clone(), longest));
        let (mut silent, mut has_gap) = (BTreeSet::new(), false);
        for (node, answer) in nodes.iter().zip(join_all(calls).await) {
            has_gap |= match answer {
                Ok(had) => had != before,
                // Nothing can be read from it meanwhile, so once is enough.
                Err(_) => silent.insert(*node) && !asked.silent.contains(node),
            };
        }
        if has_gap && !asked.wish.prefixes.is_empty() {
            self.shared.tracking.broadcast_all_elsewhere();
        }
        *self.relays.known.lock() = Some(wish.clone());
        *asked = Asked { wish, silent };
    }

    /// Follows the wish of another node, and answers with the one before.
    pub(crate) fn relay(&self, node: NodeId, body: Bytes) -> Answer {
        let before = Wish::decode(body).and_then(|wish| self.follow(node, wish));
        Box::pin(async { before.map(|wish| wish.encode()) })
    }

    fn follow(&self, node: NodeId, wish: Wish) -> Option<Wish> {
        let (shared, line) = (&self.shared, self.line(node, true)?);
        let mut all = self.relays.served.lock();
        let served = all.entry(node).or_default();
        if wish.classes != served.wish.classes {
            // The old one ends first: an event is not told twice.
            served.events = None;
            let relay = || shared.events.relay(&wish.classes, line.clone());
            served.events = (!wish.classes.is_empty()).then(relay);
            shared.observe();
        }
        if wish.prefixes != served.wish.prefixes {
            // The new one begins first: no change is missed.
            let broadcast = Some(wish.prefixes.clone());
            let options = TrackingOptions { broadcast, ..TrackingOptions::default() };
            let who = Who::Relay(clock::random_u64());
            let begin = || shared.tracking.begin(who, options, Target::Node(line));
            served.changes = (!wish.prefixes.is_empty()).then(begin);
        }
        served.heard = clock::monotonic_nanos();
        Some(std::mem::replace(&mut served.wish, wish))
    }
}

#[cfg(test)]
mod tests {
    use super::Wish;
    use bytes::Bytes;

    #[test]
    fn wishes_keep_their_bytes() {
        let wish = Wish { classes: "gx".into(), prefixes: vec!["".into(), "a:".into()] };
        let bytes = Bytes::from_static(b"\x02\0\0\0gx\0\0\0\0\x02\0\0\0a:");
        assert_eq!((wish.encode(), Wish::decode(bytes.clone())), (bytes.clone(), Some(wish)));
        assert_eq!(Wish::decode(Wish::default().encode()), Some(Wish::default()));
        assert_eq!(Wish::decode(bytes.slice(..bytes.len() - 1)), None);
    }
}
