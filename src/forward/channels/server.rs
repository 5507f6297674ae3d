//! Executes the requests of a channel on the worker that drives it. Only a request that has to wait
//! becomes a task.

use super::{LONG_REPLIES, PRIORITY, REQUESTS};
use crate::clock;
use crate::forward::ForwardServer;
use crate::forward::server::put;
use crate::limits::{
    AHEAD_CONNECTIONS_MAX, FORWARD_CALLS_MAX, FORWARD_CHANNEL_QUEUE_BYTES_MAX,
    FORWARD_FRAME_BYTES_MAX, FORWARD_QUEUE_BYTES_MAX, FORWARD_TURN_NANOS_MAX,
};
use crate::peer::{Channel, ChannelHandler, Driver, Lanes};
use bytes::Bytes;
use cluster::message::{Forwarded, Message, Undone};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Waker};
use std::time::Duration;

const TAG_BYTES: usize = size_of::<u64>();

/// Runs a request as a task: on the driver if that is a worker, or else on a thread that may block.
pub type Executor = Box<dyn Fn(BoxFuture<'static, ()>, Driver<'_>) + Send + Sync>;

/// What all channels of a node share.
struct Service {
    server: Arc<ForwardServer>,
    executor: Executor,
    /// The memory of the requests that have become tasks.
    task_bytes: AtomicUsize,
}

/// The channels from one lane of another node.
struct Requester {
    service: Arc<Service>,
    channel: Channel,
    long_replies: Mutex<Option<Channel>>,
    /// The number of long replies since their queue was last short.
    long_queued: AtomicUsize,
}

/// Accepts the channels of other nodes.
pub(in crate::forward) fn listen(lanes: &Lanes, server: Arc<ForwardServer>, executor: Executor) {
    let service = Arc::new(Service { server, executor, task_bytes: 0.into() });
    let accept = move |channel: &Channel| -> Arc<dyn ChannelHandler> {
        channel.set_priority(PRIORITY);
        let (service, channel) = (service.clone(), channel.clone());
        let (long_replies, long_queued) = Default::default();
        Arc::new(Handler(Arc::new(Requester { service, channel, long_replies, long_queued })))
    };
    lanes.listen(REQUESTS, Box::new(accept));
}

/// Handles the events of both channels, since space on either may allow further requests.
struct Handler(Arc<Requester>);

impl ChannelHandler for Handler {
    fn on_event(&self, _: &Channel, driver: Driver<'_>) {
        let (requester, began) = (&self.0, clock::monotonic_nanos());
        let mut frames = [const { Bytes::new() }; AHEAD_CONNECTIONS_MAX];
        let mut spare = None;
        while requester.has_space() {
            let count = requester.read(&mut frames);
            if count > 1 && driver.worker().is_some() {
                let calls = frames[..count].iter().map(|frame| frame.slice(TAG_BYTES..));
                requester.service.server.prefetch(calls);
            }
            for frame in frames[..count].iter_mut().map(std::mem::take) {
                if requester.service.task_bytes.load(Relaxed) >= FORWARD_QUEUE_BYTES_MAX {
                    requester.refuse(&frame);
                } else {
                    let (bytes, request) = (frame.len(), requester.clone().serve(frame));
                    requester.service.run((request, bytes), &mut spare, driver);
                }
            }
            if count < frames.len() {
                return;
            }
            if clock::monotonic_nanos() - began > FORWARD_TURN_NANOS_MAX {
                return requester.channel.wake_after(Duration::ZERO);
            }
        }
    }
}

impl Service {
    /// Runs a request of this size. One that finishes at once leaves its allocation in `spare`.
    #[inline]
    fn run<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Service>,
        (request, bytes): (F, usize),
        spare: &mut Option<Pin<Box<F>>>,
        driver: Driver<'_>,
    ) {
        let mut task = match spare.take() {
            Some(mut task) => {
                task.set(request);
                task
            }
            None => Box::pin(request),
        };
        let cx = &mut Context::from_waker(Waker::noop());
        if driver.worker().is_some() && task.as_mut().poll(cx).is_ready() {
            *spare = Some(task);
            return;
        }
        let (service, bytes) = (self.clone(), bytes + size_of::<F>());
        service.task_bytes.fetch_add(bytes, Relaxed);
        let counted = async move {
            task.await;
            service.task_bytes.fetch_sub(bytes, Relaxed);
        };
        (self.executor)(Box::pin(counted), driver);
    }
}

impl Requester {
    /// Whether the other node takes its replies. If not, its requests stay unread.
    fn has_space(&self) -> bool {
        let has_space = |channel: &Channel| {
            channel.watch_queue(FORWARD_CHANNEL_QUEUE_BYTES_MAX) < FORWARD_CHANNEL_QUEUE_BYTES_MAX
        };
        if self.long_queued.load(Relaxed) > 0 && self.long_replies.lock().iter().all(has_space) {
            self.long_queued.store(0, Relaxed);
        }
        self.long_queued.load(Relaxed) < FORWARD_CALLS_MAX && has_space(&self.channel)
    }

    /// Fills `frames` with the next requests, and returns their number.
    fn read(&self, frames: &mut [Bytes]) -> usize {
        for (count, place) in frames.iter_mut().enumerate() {
            match self.channel.next() {
                Ok(Some(frame)) if frame.len() > TAG_BYTES => *place = frame,
                Ok(None) => return count,
                Ok(Some(_)) | Err(_) => {
                    self.channel.close();
                    self.long_replies.lock().iter().for_each(Channel::close);
                    // The sender has given up on these requests.
                    return 0;
                }
            }
        }
        frames.len()
    }

    async fn serve(self: Arc<Requester>, mut frame: Bytes) {
        let tag = frame.split_to(TAG_BYTES);
        let reply = self.service.server.serve(Some(self.channel.node()), frame).await;
        let reply = reply.unwrap_or_default();
        // If a channel is closed, the other node reports that the outcome is unknown.
        if reply.len() <= FORWARD_FRAME_BYTES_MAX {
            let _ = self.channel.send(&[&tag, &reply]);
        } else {
            self.send_long(&[tag, reply.into()]);
        }
    }

    #[cold]
    fn send_long(self: &Arc<Requester>, parts: &[Bytes]) {
        let mut channel = self.long_replies.lock();
        if channel.is_none() && self.channel.is_connected() {
            *channel =
                self.channel.open_sibling(LONG_REPLIES, Arc::new(Handler(self.clone()))).ok();
        }
        if channel.as_ref().is_some_and(|channel| channel.send_shared(parts).is_ok()) {
            self.long_queued.fetch_add(1, Relaxed);
        }
    }

    /// Makes the other node send a request again later.
    #[cold]
    fn refuse(&self, frame: &[u8]) {
        let mut reply = frame[..TAG_BYTES].to_vec();
        put(&Message::Forwarded(Forwarded::Undone(Undone::Refused)), &mut reply);
        let _ = self.channel.send(&[&reply]);
    }
}
