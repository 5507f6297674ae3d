//! Receives the requests that other nodes forward, passes them to `dispatch` in order, and sends
//! the replies when their conditions hold.
//!
//! ```text
//! call, reply  (length u32 | message)*      Forward and Forwarded of `cluster::message`, in order
//! ```
//!
//! See `reports` for what may precede and follow these.

use super::reports::{Feeds, put_slow, take_header, take_reply_limit, take_trace};
use super::waiters::WaitServer;
use super::{ClusterAccess, channels};
use crate::dispatch::{
    Caller, NoSession, NodeContext, Origin, Pace, RemoteReplies, RemoteRequest, ReplyCondition,
    RequestKind, WakeupBudget, spare_buffers,
};
use crate::limits::{
    FEED_ATTACHED_BYTES_MAX, FEED_ATTACHED_READS_BYTES_MAX, FORWARD_FRAME_BYTES_MAX,
    FORWARD_REPLY_BYTES_MAX, FORWARD_SHORT_SCRIPT_NANOS, FORWARD_SPACES_MAX,
    FORWARD_TURN_NANOS_MAX, LOG_FULL_FORWARD_MS_MAX, STOPPED_FORWARD_MS_MAX,
};
use crate::trace::SpanKind;
use bytes::{Buf, Bytes};
use cluster::database::{Database, Numbering};
use cluster::message::{Forward, Forwarded, Message, Undone};
use cluster::node::NodeId;
use crabcache_common::acl::UserId;
use crabcache_common::clock;
use crabcache_control::limits::PEER_DATA_MESSAGE_BYTES_MAX;
use crabcache_control::peer;
use crabcache_engine::engine::Prefetcher;
use crabcache_protocol::limits::BATCH_COMMANDS_MAX;
use crabcache_protocol::resp::{Version, likely_key, outcomes, value_end};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

const REPLY_TOO_LONG: &[u8] = b"-ERR the reply is too long to be forwarded\r\n";

/// The replies to a request, or why nothing was executed.
pub type Executed = Result<RemoteReplies, Undone>;

/// Executes forwarded requests, of other nodes and of this one.
pub struct ForwardServer {
    pub(super) access: Arc<dyn ClusterAccess>,
    /// Limits the commands on all keys that run at the same time.
    all_keys: Semaphore,
    pub(super) waiters: Arc<WaitServer>,
    /// A moving average of the time that forwarded scripts take.
    script_nanos: AtomicU64,
    pub(super) feeds: OnceLock<Arc<dyn Feeds>>,
}

impl ForwardServer {
    /// Creates the server of a node.
    pub fn new(access: Arc<dyn ClusterAccess>) -> ForwardServer {
        let waiters = Arc::new(WaitServer::new(access.clone()));
        let all_keys = Semaphore::new(FORWARD_SPACES_MAX);
        let (script_nanos, feeds) = Default::default();
        ForwardServer { access, all_keys, waiters, script_nanos, feeds }
    }

    /// Lets requests and replies carry reports. Call it before commands are forwarded.
    pub fn set_feeds(&self, feeds: Arc<dyn Feeds>) {
        let _ = self.feeds.set(feeds);
    }

    pub(super) fn node(&self) -> &NodeContext {
        self.access.node()
    }

    /// Answers a call of `CallKind::Forward` on the current thread, in turns that let other
    /// work run. There is no reply if it is unknown whether the writes are valid.
    pub fn answer(self: &Arc<ForwardServer>, body: Bytes) -> peer::Answer {
        self.clone().answer_call(None, body)
    }

    /// Like [`ForwardServer::answer`], with reports for the node that has called.
    pub fn answer_node(self: &Arc<ForwardServer>, from: NodeId, body: Bytes) -> peer::Answer {
        self.clone().answer_call(Some(from), body)
    }

    /// Serves the requests that other nodes send on lanes. The runtime `background` executes them
    /// while a lane's worker is blocked, and must outlive the workers. Call it within the
    /// endpoint's runtime.
    pub fn listen(self: &Arc<ForwardServer>, lanes: &peer::Lanes, background: Handle) {
        channels::listen(lanes, self.clone(), background);
        self.waiters.listen(lanes);
    }

    /// Whether no request from a lane waits, and all long replies have been delivered.
    pub fn is_idle(&self) -> bool {
        self.node().peer_bytes() == 0
    }

    fn answer_call(self: Arc<ForwardServer>, from: Option<NodeId>, body: Bytes) -> peer::Answer {
        Box::pin(async move {
            self.prefetch(std::iter::once(body.clone()));
            let reply = self.serve(from, body, Vec::new()).await?;
            let is_long = reply.len() > FORWARD_FRAME_BYTES_MAX;
            Some(if is_long { self.node().hold_until_sent(reply) } else { reply.into() })
        })
    }

    /// Executes the messages of a call, and returns its reply in the empty buffer `out`. It usually
    /// finishes at once.
    pub(super) async fn serve(
        self: &Arc<ForwardServer>,
        from: Option<NodeId>,
        mut body: Bytes,
        mut out: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let feed = from.zip(self.feeds.get());
        let position = || feed.map(|(node, feeds)| feeds.position(node));
        let (before, mut has_reads) = (position(), false);
        let mut turn = clock::monotonic_nanos();
        let mut condition = ReplyCondition::new(turn);
        let (mut budget, began) = (WakeupBudget::default(), turn);
        // They end with the reply.
        let mut spans = Vec::new();
        while !body.is_empty() {
            let reply_bytes_max = take_reply_limit(&mut body);
            if let parent @ Some(_) = take_trace(&mut body)
                && let Some(mut span) = self.node().tracer.span(SpanKind::Server, parent)
            {
                span.name("execute forwarded");
                spans.push(span);
            }
            let ((id, reports), bytes) = (take_header(&mut body)?, take(&mut body)?);
            has_reads |= reports.reads;
            let forward = decode(&bytes)?;
            let kind = kind(&forward);
            let executed = match (self.user(&forward), kind) {
                _ if out.len() >= FORWARD_REPLY_BYTES_MAX => Err(Undone::Refused),
                // The user is gone, or so new that the sender's next attempt will find it.
                (None, _) => Err(Undone::Refused),
                (Some(user), RequestKind::AllKeys(_)) => {
                    self.execute_on_all_keys(bytes.clone(), user).await?
                }
                (Some(user), _) => {
                    let mut request = request(&forward, kind, user)?;
                    (request.caller.id, request.caller.reports) = (id, reports);
                    request.reply_bytes_max = reply_bytes_max;
                    loop {
                        let executed = self.execute(request, from, &mut budget).await;
                        if !matches!(executed, Err(Undone::Paused | Undone::Full))
                            || !self.wait_for_backlog(began).await
                        {
                            break executed;
                        }
                    }
                }
            };
            match executed {
                Ok(done) if matches!(kind, RequestKind::Query(_)) => {
                    condition.merge(done.condition);
                    Box::pin(put_results(self.node(), done.replies, &mut out)).await;
                }
                Ok(done) => {
                    let slow_nanos = (done.is_slow && from.is_some()).then_some(done.nanos);
                    condition.merge(done.condition);
                    put_replies(done.replies, slow_nanos, &mut out);
                }
                Err(reason) => put(&Message::Forwarded(Forwarded::Undone(reason)), &mut out),
            }
            if !body.is_empty() && clock::monotonic_nanos() - turn > FORWARD_TURN_NANOS_MAX {
                tokio::task::yield_now().await;
                turn = clock::monotonic_nanos();
            }
        }
        let is_delayed = condition.must_wait() || condition.is_throttled(self.node());
        let _held = is_delayed.then(|| self.node().hold_replies(out.capacity()));
        if !condition.wait(self.node()).await {
            return None;
        }
        if let Some((node, feeds)) = feed.filter(|_| has_reads || position() != before) {
            feeds.attach(node, attached_bytes_max(has_reads), &mut out);
        }
        Some(out)
    }

    /// Prefetches the first key of the first messages of some calls.
    pub(super) fn prefetch(&self, calls: impl Iterator<Item = Bytes>) {
        let mut messages = calls.flat_map(|mut body| {
            std::iter::from_fn(move || {
                take_reply_limit(&mut body);
                take_trace(&mut body);
                take_header(&mut body)?;
                take(&mut body)
            })
        });
        // A single lookup has nothing to overlap with.
        let (Some(first), Some(second)) = (messages.next(), messages.next()) else { return };
        let engine = &*self.node().engine;
        let mut prefetcher = Prefetcher::new(engine);
        for message in [first, second].into_iter().chain(messages).take(BATCH_COMMANDS_MAX) {
            if let Some(Forward { request, caller, .. }) = decode(&message)
                && let Some(database) = Database::new(caller.database)
                && let Some(key) = likely_key(request)
            {
                prefetcher.add(&engine.database(database).key(&request[key]), 0);
            }
        }
        prefetcher.start();
        prefetcher.finish();
    }

    /// The user whose rules apply to a message. Senders name only restricted users.
    fn user(&self, forward: &Forward<'_>) -> Option<UserId> {
        match forward.caller.user {
            [] => Some(UserId::NODE),
            name => self.node().acl.users().by_name(name).map(|user| user.id()),
        }
    }

    /// Executes a request. After a command that wakes blocked clients, it continues when these
    /// have been served.
    pub(super) async fn execute(
        &self,
        mut request: RemoteRequest<'_>,
        sender: Option<NodeId>,
        budget: &mut WakeupBudget,
    ) -> Executed {
        self.node().check_log();
        let mut all = self.execute_part(request, sender).await.map_err(|why| match why {
            Undone::Paused if self.node().status.flags().is_log_full() => Undone::Full,
            why => why,
        })?;
        let mut from = 0;
        while let Some(wakeup) = all.wakeup.take() {
            wakeup.served_within(budget).await;
            if request.is_transaction() || all.replies.len() >= request.reply_bytes_max {
                break;
            }
            let answered = outcomes(&all.replies[from..]).count();
            let at = (0..answered).try_fold(0, |at, _| value_end(request.commands, at));
            let Some(at) = at.filter(|at| *at < request.commands.len()) else { break };
            (request.commands, from) = (&request.commands[at..], all.replies.len());
            // The sender repeats the commands that have no reply.
            let Ok(mut part) = self.execute_part(request, sender).await else { break };
            all.replies.append(&mut part.replies);
            all.condition.merge(part.condition);
            all.wakeup = part.wakeup;
            all.nanos += part.nanos;
            all.is_slow |= part.is_slow;
        }
        Ok(all)
    }

    /// Executes the first commands of a request on this thread, unless it needs a worker.
    async fn execute_part(&self, request: RemoteRequest<'_>, sender: Option<NodeId>) -> Executed {
        if let RequestKind::Query(groups) = request.kind {
            // Its large future would otherwise be a part of every forwarded request.
            return Box::pin(request.execute_query(self.node(), groups)).await;
        }
        if !request.needs_worker() {
            return self.execute_on_this_thread(request);
        }
        let (RemoteRequest { caller, commands, .. }, order) = (request, Ordering::Relaxed);
        let are_short = self.script_nanos.load(order) < FORWARD_SHORT_SCRIPT_NANOS;
        let run_now = |from| self.access.run_script_now(caller, from, commands);
        let done = match sender.filter(|_| are_short).and_then(run_now) {
            Some(executed) => executed?,
            None => {
                let Ok(_copy) = self.node().reserve_copy(commands.len()) else {
                    return Ok(RemoteReplies::of_error(self.node().engine.no_working_memory()));
                };
                self.access.run_script(caller, sender, commands.to_vec()).await?
            }
        };
        // An update that another thread overwrites does no harm.
        let (average, nanos) = (self.script_nanos.load(order), done.nanos);
        self.script_nanos.store((15 * average + nanos.min(FORWARD_TURN_NANOS_MAX)) / 16, order);
        Ok(self.note_duration(request, done))
    }

    pub(super) fn execute_on_this_thread(&self, request: RemoteRequest<'_>) -> Executed {
        let executed = request.execute(self.node(), None, &mut NoSession);
        executed.map(|done| self.note_duration(request, done))
    }

    fn note_duration(&self, request: RemoteRequest<'_>, done: RemoteReplies) -> RemoteReplies {
        let is_slow =
            self.access.note_duration(request.caller.origin, request.commands, done.nanos);
        RemoteReplies { is_slow, ..done }
    }

    /// Executes a command on all keys, which takes long, on a thread of its own.
    async fn execute_on_all_keys(
        self: &Arc<ForwardServer>,
        message: Bytes,
        user: UserId,
    ) -> Option<Executed> {
        let _permit = self.all_keys.acquire().await.ok()?;
        let server = self.clone();
        let execute = move || {
            let forward = decode(&message)?;
            Some(server.execute_on_this_thread(request(&forward, kind(&forward), user)?))
        };
        tokio::task::spawn_blocking(execute).await.ok()?
    }

    /// Returns whether writes were stopped for lagging replicas or the log, and have resumed in
    /// time for a call. Waiting here keeps the sender from repeating large values over a congested
    /// link, but also delays the reads in the same call.
    async fn wait_for_backlog(&self, began_nanos: u64) -> bool {
        let (status, flags) = (&self.node().status, self.node().status.flags());
        let wait_ms =
            if flags.is_log_full() { LOG_FULL_FORWARD_MS_MAX } else { STOPPED_FORWARD_MS_MAX };
        let waited = Duration::from_nanos(clock::monotonic_nanos() - began_nanos);
        let left = Duration::from_millis(wait_ms).saturating_sub(waited);
        let resumed = status.until(|flags| !flags.is_backlogged());
        flags.is_backlogged()
            && !left.is_zero()
            && tokio::time::timeout(left, resumed).await.is_ok()
    }
}

/// The most bytes of reports that follow the replies of a call.
fn attached_bytes_max(has_reads: bool) -> usize {
    if has_reads { FEED_ATTACHED_READS_BYTES_MAX } else { FEED_ATTACHED_BYTES_MAX }
}

fn decode(message: &[u8]) -> Option<Forward<'_>> {
    match Message::decode(message) {
        Ok(Message::Forward(forward)) => Some(forward),
        Ok(_) | Err(_) => None,
    }
}

fn kind<'a>(forward: &'a Forward<'_>) -> RequestKind<'a> {
    RequestKind::of(forward.request, forward.groups.as_ref(), forward.transaction)
}

/// The request in a message; `None` if it names a database that does not exist.
fn request<'a>(
    forward: &Forward<'a>,
    kind: RequestKind<'a>,
    user: UserId,
) -> Option<RemoteRequest<'a>> {
    let version = if forward.resp3 { Version::Resp3 } else { Version::Resp2 };
    let caller = Caller {
        user,
        is_replica: forward.caller.is_replica,
        database: Database::new(forward.caller.database)?,
        numbering: Numbering { zero: Database::new(forward.caller.shown_as_zero)? },
        // Only the client's own node knows whether a replica has the client's writes.
        ..Caller::remote(Origin::Peer, version, false, forward.caller.no_touch)
    };
    Some(RemoteRequest {
        caller,
        commands: forward.request,
        kind,
        reply_bytes_max: FORWARD_REPLY_BYTES_MAX,
    })
}

/// Appends a message to a call or its reply.
pub(super) fn put(message: &Message<'_>, out: &mut Vec<u8>) {
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    message.encode(out);
    set_length(&mut out[at..]);
}

/// Fills in the length at the start of a message.
#[inline]
fn set_length(message: &mut [u8]) {
    let len = u32::try_from(message.len() - 4).unwrap_or(u32::MAX);
    message[..4].copy_from_slice(&len.to_le_bytes());
}

/// Appends the replies to a request, with its execution time if it was slow.
fn put_replies(mut replies: Vec<u8>, slow_nanos: Option<u64>, out: &mut Vec<u8>) {
    if replies.len() > PEER_DATA_MESSAGE_BYTES_MAX - 2 * FORWARD_REPLY_BYTES_MAX {
        replace_last_reply(&mut replies);
    }
    if let Some(nanos) = slow_nanos {
        put_slow(nanos, &mut replies);
    }
    if replies.len() > FORWARD_FRAME_BYTES_MAX.max(out.len()) {
        // Long replies become the buffer, so that they do not exist twice.
        let at = out.len();
        put(&Message::Forwarded(Forwarded::Reply(&[])), out);
        replies.splice(..0, out.iter().copied());
        set_length(&mut replies[at..]);
        return spare_buffers::keep(std::mem::replace(out, replies));
    }
    out.reserve(replies.len() + 16);
    put(&Message::Forwarded(Forwarded::Reply(&replies)), out);
    spare_buffers::keep(replies);
}

/// Appends the reply to the part of a query, in turns.
async fn put_results(node: &NodeContext, results: Vec<u8>, out: &mut Vec<u8>) {
    let at = out.len();
    // Reports that are attached later must not move the buffer.
    out.reserve(results.len() + results.len().min(2 * FEED_ATTACHED_READS_BYTES_MAX));
    put(&Message::Forwarded(Forwarded::Reply(&[])), out);
    Pace::append(node, out, results).await;
    set_length(&mut out[at..]);
}

/// Takes the next message from the front.
pub(super) fn take(body: &mut Bytes) -> Option<Bytes> {
    let len = usize::try_from(body.try_get_u32_le().ok()?).ok()?;
    (len <= body.len()).then(|| body.split_to(len))
}

/// Replaces the last reply by an error. Only that one can be too long, because nothing is executed
/// after a long reply.
fn replace_last_reply(replies: &mut Vec<u8>) {
    let mut last = 0;
    while let Some(end) = value_end(replies, last).filter(|end| *end < replies.len()) {
        last = end;
    }
    replies.truncate(last);
    replies.extend_from_slice(REPLY_TOO_LONG);
}

#[cfg(test)]
mod tests {
    use super::{Forwarded, Message, REPLY_TOO_LONG, put, put_replies, replace_last_reply};

    #[test]
    fn long_replies_are_framed_in_their_own_buffer() {
        let (mut long, mut out, mut expected) = (Vec::with_capacity(2 << 20), vec![1], vec![1]);
        long.resize(1 << 20, 7);
        put(&Message::Forwarded(Forwarded::Reply(&long)), &mut expected);
        let address = long.as_ptr();
        put_replies(long, None, &mut out);
        assert!(out == expected && out.as_ptr() == address);
    }

    #[test]
    fn replies_before_a_long_one_are_kept() {
        let mut replies = b":1\r\n$2\r\nab\r\n*2\r\n:1\r\n$3\r\nabc\r\n".to_vec();
        replace_last_reply(&mut replies);
        assert_eq!(replies, [b":1\r\n$2\r\nab\r\n", REPLY_TOO_LONG].concat());
        replies = b"$1\r\na\r\n".to_vec();
        replace_last_reply(&mut replies);
        assert_eq!(replies, REPLY_TOO_LONG);
    }
}
