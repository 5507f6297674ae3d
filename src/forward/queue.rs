//! Sends commands to one node. They wait in a bounded queue and are combined into few calls, so
//! that more commands share the cost of each. Slow calls do not delay others. Interprets neither
//! groups nor replies.

use super::server::take;
use super::{Feeds, NotDone, Outcome};
use crate::command::error_codes::{LOG_FULL, PAUSED};
use crate::command::reply::errors::{HANDED_OVER, NO_REPLICAS};
use crate::limits::{
    FORWARD_CALL_BYTES_MAX, FORWARD_CALL_MS_MAX, FORWARD_CALLS_MAX, FORWARD_QUEUE_BYTES_MAX,
    FORWARD_QUICK_CALLS_MAX, FORWARD_QUICK_MS,
};
use crate::peer::Endpoint;
use bytes::{Buf, Bytes};
use cluster::call::CallKind;
use cluster::message::{Forwarded, Message, Undone};
use cluster::node::NodeId;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The queue for one node.
pub(super) struct NodeQueue {
    node: NodeId,
    endpoint: Endpoint,
    runtime: Handle,
    feeds: Option<Arc<dyn Feeds>>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    items: VecDeque<Item>,
    /// Size of all messages that are queued or unanswered.
    bytes: usize,
    /// Number of tasks that send messages, each with one call at a time.
    callers: usize,
    /// Number of those whose call is slow.
    slow: usize,
    /// The thread that last scheduled a flush, until that runs. Other threads do not rely on it,
    /// because a script may block it.
    flusher: Option<ThreadId>,
}

impl Queue {
    /// Whether another task should start, which is then counted.
    fn hires(&mut self) -> bool {
        let quick = self.callers - self.slow;
        let hires = !self.items.is_empty()
            && quick < FORWARD_QUICK_CALLS_MAX
            && self.callers < FORWARD_CALLS_MAX;
        self.callers += usize::from(hires);
        hires
    }
}

struct Item {
    /// The message, preceded by its length.
    message: Vec<u8>,
    /// The client that needs a report of the keys that its script reads.
    reader: Option<u64>,
    state: Arc<AtomicU8>,
    outcome: oneshot::Sender<Outcome>,
}

/// A queued message whose outcome is not known yet.
pub(super) struct Ticket {
    state: Arc<AtomicU8>,
    pub(super) outcome: oneshot::Receiver<Outcome>,
}

const QUEUED: u8 = 0;
const SENT: u8 = 1;
const WITHDRAWN: u8 = 2;

impl Ticket {
    /// Withdraws the message, and returns whether it had not been sent.
    pub(super) fn withdraw(&self) -> bool {
        turn(&self.state, WITHDRAWN)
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
        feeds: Option<Arc<dyn Feeds>>,
    ) -> NodeQueue {
        NodeQueue { node, endpoint, runtime, feeds, queue: Mutex::default() }
    }

    /// Queues a message with its length; `None` if the queue is full. It is sent once the calling
    /// task yields, together with those of the worker's other connections. If the endpoint's thread
    /// were woken at once, it would send the first message in a call of its own.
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
        let this_thread = thread::current().id();
        let is_scheduled = queue.flusher.replace(this_thread) == Some(this_thread);
        drop(queue);
        if !is_scheduled {
            let queue = self.clone();
            tokio::spawn(async move { queue.flush() });
        }
        Some(Ticket { state, outcome })
    }

    /// Starts to send the queued messages, unless enough calls are in flight.
    pub(super) fn flush(self: &Arc<NodeQueue>) {
        let mut queue = self.queue.lock();
        queue.flusher = None;
        let hires = queue.hires();
        drop(queue);
        if hires {
            self.runtime.spawn(self.clone().empty());
        }
    }

    /// Sends queued messages, one call after another, until the queue is empty. While a call is
    /// slow, another task runs beside it.
    async fn empty(self: Arc<NodeQueue>) {
        while let Some(items) = self.next_call() {
            let mut call = pin!(self.send(items));
            if timeout(Duration::from_millis(FORWARD_QUICK_MS), &mut call).await.is_ok() {
                continue;
            }
            if self.slows() {
                self.runtime.spawn(self.clone().begin());
            }
            call.await;
            self.queue.lock().slow -= 1;
        }
    }

    /// Records that a call is slow, and returns whether another task should start.
    fn slows(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.slow += 1;
        queue.hires()
    }

    /// Like [`NodeQueue::empty`], for a task that starts another one of its own type.
    fn begin(self: Arc<NodeQueue>) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.empty())
    }

    /// The messages for the next call; `None` if the task is no longer needed.
    fn next_call(&self) -> Option<Vec<Item>> {
        let mut queue = self.queue.lock();
        let (mut items, mut bytes) = (Vec::new(), 0);
        while bytes < FORWARD_CALL_BYTES_MAX
            && let Some(item) = queue.items.pop_front()
        {
            if turn(&item.state, SENT) {
                bytes += item.message.len();
                items.push(item);
            } else {
                queue.bytes -= item.message.len();
            }
        }
        queue.callers -= usize::from(items.is_empty());
        (!items.is_empty()).then_some(items)
    }

    async fn send(&self, mut items: Vec<Item>) {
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
        self.queue.lock().bytes -= bytes;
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
    }

    /// Applies the reports behind the replies, before any client receives these.
    fn receive_reports(&self, items: &[Item], mut answer: Bytes) {
        let Some(feeds) = &self.feeds else { return };
        for _ in items {
            let len = answer.try_get_u32_le().map_or(0, |len| len as usize);
            answer.advance(len.min(answer.len()));
        }
        if answer.is_empty() || !feeds.receive(self.node, answer) {
            items.iter().filter_map(|item| item.reader).for_each(|it| feeds.invalidate_all(it));
        }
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

fn outcome(message: Option<&Bytes>) -> Outcome {
    let nonsense = || Err(NotDone::unknown("the node sent an invalid reply"));
    let Some(bytes) = message else { return nonsense() };
    match Message::decode(bytes) {
        Ok(Message::Forwarded(Forwarded::Reply(reply))) => Ok(bytes.slice_ref(reply)),
        Ok(Message::Forwarded(Forwarded::Undone(why))) => Err(undone(why)),
        Ok(_) | Err(_) => nonsense(),
    }
}
