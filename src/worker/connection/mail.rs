//! A client's mailbox: the messages that other threads have sent to it and that its socket has not
//! taken yet. It holds references, so a message takes memory once for all its receivers.
//!
//! A client is stalled while its socket is full, and may then be disconnected for its backlog.
//! Until the socket has been offered the messages, the delay is the server's, so publishers wait.
//! Only those that cannot wait can reach the limit at which any client is disconnected.

use super::mailboxes::Overflow;
use crate::limits::{
    MAIL_SLOTS_KEPT, UNOFFERED_BYTES_MAX, UNOFFERED_MS_MAX, UNREAD_BYTES_MIN, UNREAD_MESSAGE_PART,
};
use crate::messages::{Inbox, Message};
use crate::worker::session::Session;
use crate::worker::{Client, Shared};
use cluster::database::{Database, Numbering};
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_protocol::resp::Version;
use futures_util::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// The messages for one client. Exists from its first subscription until it disconnects.
pub struct Mail {
    itself: Weak<Mail>,
    client: Arc<Client>,
    shared: Arc<Shared>,
    waiting: Mutex<Waiting>,
    /// Whether the client forwarded commands when it last subscribed.
    forwards: AtomicBool,
    /// The index of its listener, if it had its own slots when the client last subscribed.
    own_slots: Mutex<Option<u8>>,
    /// The numbers under which the client sees the databases; set when it subscribes.
    numbering: OnceLock<Numbering>,
}

/// Messages that the connection has not taken yet.
#[derive(Default)]
struct Waiting {
    queue: VecDeque<Message>,
    bytes: usize,
    /// The memory of the queue itself that is counted with the node's messages.
    counted_bytes: usize,
    flow: Flow,
    /// Whether it is among the node's stalled mailboxes.
    is_listed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Flow {
    /// The socket has taken all that it was offered.
    #[default]
    Open,
    /// Many messages have waited for the connection's turn since this monotonic time.
    Unoffered(u64),
    /// The socket is full.
    Stalled,
    /// The connection ends, and receives nothing more.
    Ended(Overflow),
}

thread_local! {
    /// A mailbox for which this thread has added messages faster than its worker takes them.
    static UNOFFERED: Cell<Weak<Mail>> = const { Cell::new(Weak::new()) };
}

impl Client {
    /// What receives messages for this client.
    pub fn mail(self: &Arc<Client>, shared: &Arc<Shared>) -> Arc<Mail> {
        let (waiting, forwards, own_slots, numbering) = Default::default();
        let new = |itself: &Weak<Mail>| Mail {
            itself: itself.clone(),
            client: self.clone(),
            shared: shared.clone(),
            waiting,
            forwards,
            own_slots,
            numbering,
        };
        self.mail.lock().get_or_insert_with(|| Arc::new_cyclic(new)).clone()
    }

    /// Bytes of the replies and messages that it has not been sent yet.
    pub fn unsent_bytes(&self) -> u64 {
        let mail = self.mail.lock().clone();
        mail.map_or_else(|| self.output_bytes.get(), |mail| mail.backlog_bytes() as u64)
    }
}

impl Inbox for Mail {
    fn push(&self, message: &Message) {
        let Mail { client, shared, .. } = self;
        let version = if client.protocol.get() == 3 { Version::Resp3 } else { Version::Resp2 };
        if !message.reaches(version, client.is_subscriber()) {
            return;
        }
        let limits = shared.unread_limits();
        message.count_in(shared.mailboxes.account(), limits.stalled / UNREAD_MESSAGE_PART);
        let mut waiting = self.waiting.lock();
        if waiting.overflow().is_some() {
            return;
        }
        let before = self.backlog(&waiting);
        if before == 0 && waiting.flow == Flow::Stalled {
            self.set_flow(&mut waiting, Flow::Open);
        }
        if waiting.bytes > UNOFFERED_BYTES_MAX || shared.mailboxes.bytes() > limits.stalled {
            self.note_unoffered(&mut waiting);
        }
        waiting.bytes += message.bytes();
        waiting.queue.push_back(message.clone());
        self.count_queue(&mut waiting);
        client.set_mail(true);
        let all = shared.mailboxes.bytes();
        if before > UNREAD_BYTES_MIN && all > limits.any {
            self.end(&mut waiting, Overflow::Burst);
        } else if waiting.flow == Flow::Stalled {
            self.enforce_limit(&mut waiting);
        }
        drop(waiting);
        if all > limits.stalled {
            shared.mailboxes.disconnect_stalled(limits.stalled);
        }
    }

    fn is_open(&self) -> bool {
        self.overflow().is_none()
    }

    fn numbering(&self) -> Numbering {
        self.numbering.get().copied().unwrap_or_default()
    }

    fn restricted_user(&self) -> Option<Arc<User>> {
        self.client.restricted_user()
    }

    fn forwards(&self) -> bool {
        self.forwards.load(Ordering::Relaxed)
    }

    /// Cluster clients subscribe at each master, and expect each event from one of them.
    fn covers(&self, database: Database, key: &[u8]) -> bool {
        let Some(entrance) = *self.own_slots.lock() else { return true };
        let view = self.shared.views.get();
        view.is_none_or(|view| {
            view.listener_map(entrance).groups().contains(database.group_of(key))
        })
    }
}

impl Mail {
    /// Notes what decides which keyspace notifications and MONITOR lines the client receives.
    pub fn follow(&self, session: &Session) {
        *self.own_slots.lock() = session.has_own_slots(&self.shared).then_some(session.entrance);
        self.forwards.store(session.uses_other_nodes(&self.shared), Ordering::Relaxed);
        self.numbering.get_or_init(|| session.numbering);
    }

    /// Calls `publish`. If a worker cannot keep up with the messages that this sends, also returns
    /// a wait for that worker.
    pub(crate) fn pace<T>(publish: impl FnOnce() -> T) -> (T, Option<BoxFuture<'static, ()>>) {
        drop(UNOFFERED.take());
        (publish(), UNOFFERED.take().upgrade().map(|mail| mail.offered().boxed()))
    }

    /// Waits for a limited time until the connection has had its turn.
    async fn offered(self: Arc<Mail>) {
        // That is enough if it is on the same worker.
        tokio::task::yield_now().await;
        while matches!(self.waiting.lock().flow, Flow::Unoffered(since) if !is_overdue(since)) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[cold]
    fn note_unoffered(&self, waiting: &mut Waiting) {
        match waiting.flow {
            Flow::Open => waiting.flow = Flow::Unoffered(clock::monotonic_nanos()),
            Flow::Unoffered(since) if is_overdue(since) => waiting.flow = Flow::Stalled,
            Flow::Unoffered(_) | Flow::Stalled | Flow::Ended(_) => {}
        }
        if matches!(waiting.flow, Flow::Unoffered(_)) {
            UNOFFERED.set(self.itself.clone());
        }
    }

    /// Notes that the socket is full.
    pub(super) fn stall(&self) {
        let mut waiting = self.waiting.lock();
        if waiting.overflow().is_none() {
            waiting.flow = Flow::Stalled;
            // A single message is sent whatever its size.
            if !waiting.queue.is_empty() {
                self.enforce_limit(&mut waiting);
            }
        }
    }

    /// Ends a stalled client above its own limit, or lists it for when the node reaches its limit.
    fn enforce_limit(&self, waiting: &mut Waiting) {
        let backlog = self.backlog(waiting);
        if backlog > self.shared.status.subscriber_bytes_max() {
            self.end(waiting, Overflow::Subscriber);
        } else if backlog > UNREAD_BYTES_MIN && !std::mem::replace(&mut waiting.is_listed, true) {
            self.shared.mailboxes.add_stalled(self.client.id, self.itself.clone());
        }
    }

    /// Ends the connection for the node's limit, unless its socket has taken data meanwhile.
    pub(super) fn end_if_stalled(&self) {
        let mut waiting = self.waiting.lock();
        if waiting.flow == Flow::Stalled {
            self.end(&mut waiting, Overflow::Node);
        }
    }

    /// Drops all messages, later ones too.
    pub(crate) fn close(&self) {
        self.clear(&mut self.waiting.lock(), Overflow::Subscriber);
    }

    /// Drops all messages, and has the connection report which limit it has reached.
    fn end(&self, waiting: &mut Waiting, overflow: Overflow) {
        self.clear(waiting, overflow);
        self.client.set_mail(true);
        self.client.ring();
    }

    fn clear(&self, waiting: &mut Waiting, overflow: Overflow) {
        let overflow = waiting.overflow().unwrap_or(overflow);
        self.set_flow(waiting, Flow::Ended(overflow));
        (waiting.queue, waiting.bytes) = (VecDeque::new(), 0);
        self.count_queue(waiting);
    }

    fn set_flow(&self, waiting: &mut Waiting, flow: Flow) {
        waiting.flow = flow;
        if std::mem::take(&mut waiting.is_listed) {
            self.shared.mailboxes.remove_stalled(self.client.id);
        }
    }

    /// The limit for which the connection must end, if any.
    pub(super) fn overflow(&self) -> Option<Overflow> {
        self.waiting.lock().overflow()
    }

    /// Takes messages from the front while `take` asks for more. The socket is about to be offered
    /// them. Returns whether any are left.
    pub(super) fn take_while(&self, mut take: impl FnMut(Message) -> bool) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.overflow().is_some() {
            return true;
        }
        self.set_flow(&mut waiting, Flow::Open);
        while let Some(message) = waiting.queue.pop_front() {
            waiting.bytes -= message.bytes();
            if !take(message) {
                break;
            }
        }
        if waiting.queue.is_empty() {
            waiting.queue.shrink_to(MAIL_SLOTS_KEPT);
            self.count_queue(&mut waiting);
            self.client.set_mail(false);
        }
        !waiting.queue.is_empty()
    }

    /// Returns messages to the front that the socket has not taken.
    pub(super) fn put_back(&self, messages: impl DoubleEndedIterator<Item = Message>) {
        let mut waiting = self.waiting.lock();
        if waiting.overflow().is_none() {
            for message in messages.rev() {
                waiting.bytes += message.bytes();
                waiting.queue.push_front(message);
                self.client.set_mail(true);
            }
            self.count_queue(&mut waiting);
        }
    }

    /// Bytes of its messages and of the connection's unsent output.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.backlog(&self.waiting.lock())
    }

    fn backlog(&self, waiting: &Waiting) -> usize {
        let unsent = usize::try_from(self.client.output_bytes.get()).unwrap_or(usize::MAX);
        unsent.saturating_add(waiting.bytes)
    }

    fn count_queue(&self, waiting: &mut Waiting) {
        let bytes = waiting.queue.capacity().saturating_sub(MAIL_SLOTS_KEPT) * size_of::<Message>();
        let before = std::mem::replace(&mut waiting.counted_bytes, bytes);
        if before != bytes {
            let difference = (bytes as u64).wrapping_sub(before as u64);
            self.shared.mailboxes.account().fetch_add(difference, Ordering::Relaxed);
        }
    }
}

/// Whether messages have waited so long for a turn that their client counts as stalled.
fn is_overdue(since_nanos: u64) -> bool {
    clock::monotonic_nanos().saturating_sub(since_nanos) > UNOFFERED_MS_MAX * 1_000_000
}

impl Waiting {
    fn overflow(&self) -> Option<Overflow> {
        if let Flow::Ended(overflow) = self.flow { Some(overflow) } else { None }
    }
}

impl Drop for Mail {
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for Mail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mail").field("client", &self.client.id).finish_non_exhaustive()
    }
}
