//! The pipeline of a memcached client: its requests are translated to RESP, take the path of all
//! other commands, and their replies are translated back.

use super::batch::{self, Processed, Tools};
use super::pause::{Next, Pause};
use crate::limits::TURN_NANOS_MAX;
use crate::worker::Worker;
use crate::worker::clients::Client;
use crate::worker::connection::state::ConnectionState;
use crabcache_common::clock;
use crabcache_protocol::memcached::{Queue, Replies, Translator};
use crabcache_protocol::resp::Output;

/// The state of a memcached client between its turns.
#[derive(Debug, Default)]
pub(crate) struct Translation {
    translator: Translator,
    /// Its requests, while some are not answered.
    queue: Option<Box<Queue>>,
}

/// Memory that all memcached clients of a worker reuse.
#[derive(Default)]
pub(crate) struct Scratch {
    queue: Option<Box<Queue>>,
    /// Replies in RESP.
    replies: Output,
}

impl Client {
    /// Makes it a memcached client. Such clients know no redirections.
    pub(in crate::worker) fn speak_memcached(&self) {
        *self.translation.lock() = Some(Box::default());
        self.set_memcached(true);
        self.set_always_forwards(true);
        self.set_prefers_forwarding(true);
    }

    /// Size of its translated requests.
    pub(in crate::worker) fn translated_bytes(&self) -> usize {
        let translation = self.translation.lock();
        translation.as_ref().and_then(|it| it.queue.as_ref()).map_or(0, |queue| queue.held_bytes())
    }

    /// Translates `replies` that were not written by a batch.
    pub(in crate::worker) fn translate(&self, replies: &[u8], out: &mut Output) {
        if let Some(Translation { translator, queue }) = self.translation.lock().as_deref_mut() {
            translator.replies(Replies::new(replies, &[]), queue.get_or_insert_default(), out);
        }
    }
}

/// Like [`batch::process`], for a memcached client. Requests count as processed once they are
/// translated.
#[inline(never)]
pub(super) fn process(
    worker: &Worker,
    tools: &mut Tools,
    state: &mut ConnectionState,
    buffer: &[u8],
    out: &mut Output,
) -> Processed {
    let client = state.session.client.clone();
    let mut translation = client.translation.lock();
    let Translation { translator, queue: kept } = &mut **translation.get_or_insert_default();
    let mut scratch = tools.memcached.take().unwrap_or_default();
    let mut queue = kept.take().or_else(|| scratch.queue.take()).unwrap_or_default();
    let (mut used, mut began) = (0, None);
    let next = loop {
        let is_new = queue.is_empty();
        if is_new {
            used += translator.requests(&buffer[used..], state.decoder.limits(), &mut queue);
        }
        let is_last = is_new && (used == buffer.len() || queue.is_empty());
        if state.is_limited {
            state.rare.has_silent_request = queue.has_silent_request();
        }
        let done =
            batch::process_resp(worker, tools, state, queue.commands(), &mut scratch.replies);
        queue.advance(done.used);
        scratch.translate(translator, &mut queue, out);
        if done.next == Next::Read && !queue.is_empty() {
            // Another node has left out a reply, so later ones would answer the wrong requests.
            break Next::Pause(Pause::Close);
        }
        if done.next != Next::Read || is_last {
            break done.next;
        }
        let now = clock::monotonic_nanos();
        let output_max = state.output_max.min(worker.shared.buffers_left().for_answers());
        if now - *began.get_or_insert(now) > TURN_NANOS_MAX || out.len() >= output_max {
            break Next::Pause(Pause::Yield);
        }
    };
    if let violations @ 1.. = queue.take_violations() {
        worker.metrics().protocol_errors.add(violations);
    }
    let place = if queue.is_empty() { &mut scratch.queue } else { kept };
    *place = Some(queue);
    tools.memcached = Some(scratch);
    Processed { used, next }
}

impl Scratch {
    /// Moves the replies to `out`, in the client's protocol.
    #[inline]
    fn translate(&mut self, translator: &mut Translator, queue: &mut Queue, out: &mut Output) {
        if let Some(bytes) = self.replies.as_one() {
            translator.replies(Replies::new(bytes, &[]), queue, out);
            return self.replies.clear();
        }
        let mut bytes = Vec::new();
        let values = self.replies.split_off_values(&mut bytes);
        translator.replies(Replies::new(&bytes, &values), queue, out);
    }
}
