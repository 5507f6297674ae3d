//! Executes the requests of a channel on the worker that drives it. Only a request that has to wait
//! becomes a task. Unexecuted requests and woken tasks stay with the channel, so another thread
//! continues with them if the worker blocks.

use super::{LONG_REPLIES, PRIORITY, REQUESTS};
use crate::dispatch::spare_buffers;
use crate::forward::ForwardServer;
use crate::forward::server::put;
use crate::limits::{
    AHEAD_CONNECTIONS_MAX, FORWARD_CHANNEL_QUEUE_BYTES_MAX, FORWARD_FRAME_BYTES_MAX,
    FORWARD_LONG_REPLIES_MAX, FORWARD_TURN_NANOS_MAX,
};
use bytes::Bytes;
use cluster::message::{Forwarded, Message, Undone};
use crabcache_common::clock;
use crabcache_control::peer::{Channel, ChannelHandler, Driver, Lanes};
use crabcache_engine::engine::Charge;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::any::Any;
use std::cell::Cell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use tokio::runtime::Handle;

const TAG_BYTES: usize = size_of::<u64>();

thread_local! {
    /// The memory of this thread's last request: an `Option<Pin<Box<F>>>` for the future of
    /// [`Requester::serve`], whose type has no name.
    static SPARE_REQUEST: Cell<Option<Box<dyn Any>>> = const { Cell::new(None) };
}

/// The channels from one lane of another node.
struct Requester {
    server: Arc<ForwardServer>,
    lanes: Lanes,
    /// The thread that executes requests while the worker is blocked. It also runs their timers.
    background: Handle,
    /// Whether that thread has been asked for a turn.
    is_delegated: AtomicBool,
    channel: Channel,
    /// Requests whose keys were prefetched together.
    prefetched: Mutex<VecDeque<Bytes>>,
    woken: Mutex<VecDeque<Arc<Task>>>,
    long_replies: Mutex<Option<Channel>>,
    /// The number of long replies since their queue was last short.
    long_queued: AtomicUsize,
}

/// A request that waits, for example for replicas. Its wakers own it.
struct Task {
    requester: Arc<Requester>,
    /// `None` once it has finished.
    request: Mutex<Option<(BoxFuture<'static, ()>, Charge)>>,
    /// The number of polls that were asked for and are not done.
    polls: AtomicUsize,
}

/// Accepts the channels of other nodes.
pub(in crate::forward) fn listen(lanes: &Lanes, server: Arc<ForwardServer>, background: Handle) {
    let all = lanes.clone();
    let accept = move |channel: &Channel| -> Arc<dyn ChannelHandler> {
        channel.set_priority(PRIORITY);
        Arc::new(Handler(Arc::new(Requester {
            server: server.clone(),
            lanes: all.clone(),
            background: background.clone(),
            is_delegated: false.into(),
            channel: channel.clone(),
            prefetched: Mutex::default(),
            woken: Mutex::default(),
            long_replies: Mutex::default(),
            long_queued: 0.into(),
        })))
    };
    lanes.listen(REQUESTS, Box::new(accept));
}

/// Handles the events of both channels, since space on either may allow further requests.
struct Handler(Arc<Requester>);

impl ChannelHandler for Handler {
    fn on_event(&self, _: &Channel, driver: Driver) {
        match driver {
            Driver::Worker => {
                let _timers = self.0.background.enter();
                self.0.turn();
            }
            Driver::Standby => self.0.delegate(),
        }
    }
}

impl Task {
    /// A poll may run a long script. A thread that would have to wait for that leaves its own poll
    /// to the thread that is polling.
    fn poll(self: Arc<Task>) {
        if self.polls.fetch_add(1, Ordering::SeqCst) > 0 {
            return;
        }
        let waker = Waker::from(self.clone());
        let cx = &mut Context::from_waker(&waker);
        loop {
            self.request.lock().take_if(|(request, _)| request.as_mut().poll(cx).is_ready());
            if self.polls.fetch_sub(1, Ordering::SeqCst) == 1 {
                return;
            }
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Task>) {
        let requester = self.requester.clone();
        requester.woken.lock().push_back(self);
        if !requester.channel.wake() {
            requester.delegate();
        }
    }
}

impl Requester {
    /// Requests a turn on the background thread.
    fn delegate(self: &Arc<Requester>) {
        if self.is_delegated.swap(true, Ordering::SeqCst) {
            return;
        }
        let (requester, held) =
            (self.clone(), self.server.node().hold_for_peer(size_of::<Requester>()));
        self.background.spawn(async move {
            requester.is_delegated.store(false, Ordering::SeqCst);
            let _counted_until_flushed = (requester.lanes.batch(), held);
            requester.turn();
        });
    }

    fn turn(self: &Arc<Requester>) {
        let woken = self.woken.lock().len();
        std::iter::from_fn(|| self.woken.lock().pop_front()).take(woken).for_each(Task::poll);
        // The time for new requests begins only now, or running queries would use all of it.
        let (began, mut may_have_more) = (clock::monotonic_nanos(), true);
        while self.has_space_for_long_replies() {
            let mut prefetched = self.prefetched.lock();
            if prefetched.is_empty() && may_have_more {
                if clock::monotonic_nanos() - began > FORWARD_TURN_NANOS_MAX {
                    return self.channel.wake_after(Duration::ZERO);
                }
                may_have_more = self.read(&mut prefetched);
            }
            let Some(frame) = prefetched.pop_front() else { return };
            drop(prefetched);
            if self.server.node().is_full_for_peers() {
                self.refuse(&frame);
            } else {
                self.run(frame.len(), self.clone().serve(frame));
            }
        }
    }

    /// Runs a request of this size. One that finishes at once leaves its memory to the next.
    #[inline]
    fn run<F>(self: &Arc<Requester>, bytes: usize, request: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut spare: Box<Option<Pin<Box<F>>>> =
            SPARE_REQUEST.take().and_then(|it| it.downcast().ok()).unwrap_or_default();
        let mut request = match spare.take() {
            Some(mut memory) => {
                memory.set(request);
                memory
            }
            None => Box::pin(request),
        };
        if request.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            *spare = Some(request);
        } else {
            let held = self.server.node().hold_for_peer(bytes + size_of::<F>());
            let request = Mutex::new(Some((request as BoxFuture<_>, held)));
            Arc::new(Task { requester: self.clone(), request, polls: 0.into() }).poll();
        }
        SPARE_REQUEST.set(Some(spare));
    }

    fn has_space_for_long_replies(&self) -> bool {
        let queued = &self.long_queued;
        if queued.load(Ordering::Relaxed) > 0 && self.long_replies.lock().iter().all(has_space) {
            queued.store(0, Ordering::Relaxed);
        }
        queued.load(Ordering::Relaxed) < FORWARD_LONG_REPLIES_MAX
    }

    /// Reads the next requests, unless the other node does not take its replies. Returns whether
    /// there may be more.
    fn read(&self, frames: &mut VecDeque<Bytes>) -> bool {
        let wanted = if has_space(&self.channel) { AHEAD_CONNECTIONS_MAX } else { 0 };
        while frames.len() < wanted {
            match self.channel.next() {
                Ok(Some(frame)) if frame.len() > TAG_BYTES => frames.push_back(frame),
                Ok(None) => break,
                Ok(Some(_)) | Err(_) => {
                    self.channel.close();
                    self.long_replies.lock().iter().for_each(Channel::close);
                    // The sender has given up on these requests.
                    frames.clear();
                    break;
                }
            }
        }
        if frames.len() > 1 {
            self.server.prefetch(frames.iter().map(|frame| frame.slice(TAG_BYTES..)));
        }
        frames.len() == AHEAD_CONNECTIONS_MAX
    }

    async fn serve(self: Arc<Requester>, mut frame: Bytes) {
        let tag = frame.split_to(TAG_BYTES);
        let reply = self.server.serve(Some(self.channel.node()), frame, spare_buffers::take());
        let reply = reply.await.unwrap_or_default();
        // If a channel is closed, the other node reports that the outcome is unknown.
        if reply.len() <= FORWARD_FRAME_BYTES_MAX {
            let _ = self.channel.send(&[&tag, &reply]);
            spare_buffers::keep(reply);
        } else {
            self.send_long(&[tag, self.server.node().hold_until_sent(reply)]);
        }
    }

    #[cold]
    fn send_long(self: &Arc<Requester>, parts: &[Bytes]) {
        let mut channel = self.long_replies.lock();
        if channel.is_none() && self.channel.is_connected() {
            let handler = Arc::new(Handler(self.clone()));
            *channel = self.channel.open_sibling(LONG_REPLIES, handler).ok();
            channel.iter().for_each(|channel| channel.set_priority(PRIORITY));
        }
        if channel.as_ref().is_some_and(|channel| channel.send_shared(parts).is_ok()) {
            self.long_queued.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Makes the other node send a request again later.
    #[cold]
    fn refuse(&self, frame: &[u8]) {
        let mut reply = frame[..TAG_BYTES].to_vec();
        put(&Message::Forwarded(Forwarded::Undone(Undone::Paused)), &mut reply);
        let _ = self.channel.send(&[&reply]);
    }
}

fn has_space(channel: &Channel) -> bool {
    channel.watch_queue(FORWARD_CHANNEL_QUEUE_BYTES_MAX) < FORWARD_CHANNEL_QUEUE_BYTES_MAX
}
