//! Sends requests to one node in calls, where a channel cannot be used. They wait in a bounded
//! queue while too many calls are unanswered, and then share the next one.

use super::channels::SentRequest;
use super::reports::receive_reports;
use super::server::take;
use super::{ForwardServer, NotDone, Outcome};
use crate::limits::{
    FORWARD_CALL_BYTES_MAX, FORWARD_CALL_MS_MAX, FORWARD_CALL_REQUESTS_MAX, FORWARD_CALLS_MAX,
    FORWARD_FRAME_BYTES_MAX, FORWARD_QUEUE_BYTES_MAX, ROOM_POLL_MS, WINDOW_STALL_MS,
};
use bytes::{Buf, Bytes};
use cluster::call::CallKind;
use cluster::message::{Forwarded, Message, Undone};
use cluster::node::NodeId;
use crabcache_control::peer::Endpoint;
use crabcache_protocol::command::error_codes::{LOG_FULL, PAUSED};
use crabcache_protocol::command::reply::errors::{HANDED_OVER, NO_REPLICAS};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The queue for one node.
pub(super) struct NodeQueue {
    node: NodeId,
    endpoint: Endpoint,
    runtime: Handle,
    server: Arc<ForwardServer>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    items: VecDeque<Item>,
    /// Size of all messages that are queued or unanswered.
    bytes: usize,
    /// Number of tasks that send messages, each with one call at a time.
    callers: usize,
    /// The average reply in the last call, which predicts those of the next one.
    reply_bytes: usize,
}

struct Item {
    /// The message, preceded by its length.
    message: Vec<u8>,
    /// The client that needs a report of the keys that its script reads.
    reader: Option<u64>,
    state: Arc<AtomicU8>,
    outcome: oneshot::Sender<Outcome>,
}

/// A request whose outcome is not known yet.
pub(super) enum Ticket {
    Call { state: Arc<AtomicU8>, outcome: oneshot::Receiver<Outcome> },
    Channel(SentRequest),
}

const QUEUED: u8 = 0;
const SENT: u8 = 1;
const WITHDRAWN: u8 = 2;

impl Ticket {
    /// Withdraws the message, and returns whether it had not been sent.
    pub(super) fn withdraw(&self) -> bool {
        matches!(self, Ticket::Call { state, .. } if turn(state, WITHDRAWN))
    }

    /// Waits for the outcome. The wait may be cancelled and repeated.
    pub(super) async fn outcome(&mut self) -> Outcome {
        let stopped = |_| Err(NotDone::unknown("this node is shutting down"));
        match self {
            Ticket::Call { outcome, .. } => outcome.await.unwrap_or_else(stopped),
            Ticket::Channel(request) => request.await,
        }
    }
}

fn turn(state: &AtomicU8, to: u8) -> bool {
    state.compare_exchange(QUEUED, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
}

impl NodeQueue {
    /// Creates the queue for this node. Calls run on `runtime`.
    pub(super) fn new(
        node: NodeId,
        endpoint: Endpoint,
        runtime: Handle,
        server: Arc<ForwardServer>,
    ) -> NodeQueue {
        NodeQueue { node, endpoint, runtime, server, queue: Mutex::default() }
    }

    /// Queues a message with its length; `None` if the queue is full.
    pub(super) fn push(
        self: &Arc<NodeQueue>,
        message: Vec<u8>,
        reader: Option<u64>,
    ) -> Option<Ticket> {
        let (sender, outcome) = oneshot::channel();
        let state = Arc::new(AtomicU8::new(QUEUED));
        let mut queue = self.queue.lock();
        // An empty queue accepts any message.
        if queue.bytes > 0 && queue.bytes + message.len() > FORWARD_QUEUE_BYTES_MAX {
            return None;
        }
        queue.bytes += message.len();
        queue.items.push_back(Item { message, reader, state: state.clone(), outcome: sender });
        if queue.callers < FORWARD_CALLS_MAX {
            queue.callers += 1;
            drop(queue);
            self.runtime.spawn(self.clone().send_all());
        }
        Some(Ticket::Call { state, outcome })
    }

    /// Sends queued messages, one call after another, until the queue is empty.
    async fn send_all(self: Arc<NodeQueue>) {
        while let Some(items) = self.next_call() {
            if self.send(items).await > FORWARD_FRAME_BYTES_MAX {
                self.wait_for_memory().await;
            }
        }
    }

    /// Gives the workers time to pass on the replies that have arrived, if these displace data.
    async fn wait_for_memory(&self) {
        for _ in 0..WINDOW_STALL_MS / ROOM_POLL_MS {
            if self.server.node().engine.excess_in_flight() == 0 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(ROOM_POLL_MS)).await;
        }
    }

    /// The messages for the next call; `None` if the task is no longer needed.
    fn next_call(&self) -> Option<Vec<Item>> {
        let mut queue = self.queue.lock();
        let (mut items, mut bytes) = (Vec::new(), 0);
        while bytes < FORWARD_CALL_BYTES_MAX
            && items.len() < FORWARD_CALL_REQUESTS_MAX
            && let Some(item) = queue.items.pop_front()
        {
            if turn(&item.state, SENT) {
                bytes += item.message.len() + queue.reply_bytes;
                items.push(item);
            } else {
                queue.bytes -= item.message.len();
            }
        }
        queue.callers -= usize::from(items.is_empty());
        (!items.is_empty()).then_some(items)
    }

    /// Returns the length of the replies.
    async fn send(&self, mut items: Vec<Item>) -> usize {
        let bytes: usize = items.iter().map(|item| item.message.len()).sum();
        let body: Bytes = match &mut items[..] {
            [alone] => std::mem::take(&mut alone.message).into(),
            several => {
                let mut body = Vec::with_capacity(bytes);
                several.iter().for_each(|item| body.extend_from_slice(&item.message));
                body.into()
            }
        };
        let answer = match self.endpoint.connect(self.node).await {
            Ok(()) => {
                let longest = Duration::from_millis(FORWARD_CALL_MS_MAX);
                self.endpoint.call(self.node, CallKind::Forward.number(), body, longest).await
            }
            Err(error) => Err(error),
        };
        let reply_bytes = answer.as_ref().map_or(0, Bytes::len);
        let mut queue = self.queue.lock();
        (queue.bytes, queue.reply_bytes) = (queue.bytes - bytes, reply_bytes / items.len());
        drop(queue);
        match answer {
            Ok(mut answer) => {
                self.receive_reports(&items, answer.clone());
                for item in items {
                    let message = take(&mut answer);
                    let _ = item.outcome.send(outcome(message.as_ref()));
                }
            }
            Err(error) => {
                let why = error.to_string();
                let not_done = if error.is_unsent() { unsent(&why) } else { NotDone::unknown(why) };
                for item in items {
                    let _ = item.outcome.send(Err(not_done.clone()));
                }
            }
        }
        reply_bytes
    }

    /// Applies the reports behind the replies, before any client receives these.
    fn receive_reports(&self, items: &[Item], mut answer: Bytes) {
        let Some(feeds) = self.server.feeds.get() else { return };
        for _ in items {
            let len = answer.try_get_u32_le().map_or(0, |len| len as usize);
            answer.advance(len.min(answer.len()));
        }
        receive_reports(&**feeds, self.node, answer, items.iter().filter_map(|item| item.reader));
    }
}

/// The result for commands that did not reach the node.
pub(super) fn unsent(why: &str) -> NotDone {
    NotDone::again(format!("CLUSTERDOWN The node that owns the slot is unreachable: {why}"))
}

/// The result for commands that a node did not execute.
pub(super) fn undone(why: Undone) -> NotDone {
    NotDone::again(match why {
        Undone::Elsewhere | Undone::Refused => HANDED_OVER,
        Undone::Full => LOG_FULL,
        Undone::Paused => PAUSED,
        Undone::NoReplicas => NO_REPLICAS,
    })
}

pub(super) fn outcome(message: Option<&Bytes>) -> Outcome {
    let nonsense = || Err(NotDone::unknown("the node sent an invalid reply"));
    let Some(bytes) = message else { return nonsense() };
    match Message::decode(bytes) {
        Ok(Message::Forwarded(Forwarded::Reply(reply))) => Ok(bytes.slice_ref(reply)),
        Ok(Message::Forwarded(Forwarded::Undone(why))) => Err(undone(why)),
        Ok(_) | Err(_) => nonsense(),
    }
}
