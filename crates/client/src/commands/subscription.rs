//! Receives the messages of channels, and subscribes again after a disconnect.

use crate::backend::{Connection, Listener, Router, Value};
use crate::error::{CacheError, Result};
use crate::limits::{REPAIR_PAUSE, UNREAD_BYTES_MAX};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// What a [`Subscription`] receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A published message.
    Data {
        /// Its channel.
        channel: Bytes,
        /// Its content.
        payload: Bytes,
    },
    /// Messages may be missing here: the connection was lost, or 32 MiB were unread.
    Gap,
}

impl Message {
    fn bytes(&self) -> usize {
        match self {
            Message::Data { channel, payload } => {
                size_of::<Message>() + channel.len() + payload.len()
            }
            Message::Gap => 0,
        }
    }
}

/// A subscription, until it is dropped. It is also an endless [`futures_util::Stream`] of the
/// results of [`Subscription::next`].
#[must_use]
pub struct Subscription {
    router: Arc<Router>,
    command: &'static str,
    names: Vec<Vec<u8>>,
    inbox: Arc<Inbox>,
    /// `None` while subscribing again, so that it does not count against the server's limit.
    connection: Option<Connection>,
    /// The mutex only makes the subscription `Sync`.
    reopening: Mutex<Option<BoxFuture<'static, Result<Subscription>>>>,
}

#[derive(Default)]
struct Inbox {
    unread: Mutex<Unread>,
    has_changed: AtomicWaker,
}

#[derive(Default)]
struct Unread {
    messages: VecDeque<Message>,
    bytes: usize,
    is_closed: bool,
}

impl Subscription {
    pub(crate) async fn open(
        router: Arc<Router>,
        command: &'static str,
        names: &[impl AsRef<[u8]>],
    ) -> Result<Subscription> {
        if names.is_empty() {
            return Err(CacheError::Config("expected at least one channel".into()));
        }
        let names: Vec<_> = names.iter().map(|name| name.as_ref().to_vec()).collect();
        let inbox = Arc::new(Inbox::default());
        let connection = Some(router.subscribe(command, &names, &(inbox.clone() as _)).await?);
        Ok(Subscription { router, command, names, inbox, connection, reopening: Mutex::default() })
    }

    /// Waits for the next message, also through an outage. It fails only if the server refuses a
    /// new subscription. Cancelling it loses no message.
    pub async fn next(&mut self) -> Result<Message> {
        poll_fn(|context| self.poll_message(context)).await
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Message>> {
        if let Some(message) = ready!(self.inbox.poll_next(context)) {
            return Poll::Ready(Ok(message));
        }
        self.connection = None;
        let reopening = self.reopening.get_mut();
        let start = || Box::pin(reopen(self.router.clone(), self.command, self.names.clone())) as _;
        let reopened = ready!(reopening.get_or_insert_with(start).as_mut().poll(context));
        *reopening = None;
        *self = reopened?;
        Poll::Ready(Ok(Message::Gap))
    }
}

async fn reopen(
    router: Arc<Router>,
    command: &'static str,
    names: Vec<Vec<u8>>,
) -> Result<Subscription> {
    loop {
        match Subscription::open(router.clone(), command, &names).await {
            Err(error) if error.is_transient() => {
                tokio::time::sleep(REPAIR_PAUSE.mul_f64(1.0 + 4.0 * fastrand::f64())).await
            }
            result => return result,
        }
    }
}

impl futures_util::Stream for Subscription {
    type Item = Result<Message>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_message(context).map(Some)
    }
}

impl Inbox {
    /// `None` after the last message of a closed connection.
    fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Message>> {
        self.has_changed.register(context.waker());
        let mut unread = self.unread.lock();
        if !unread.is_closed && unread.messages.is_empty() {
            return Poll::Pending;
        }
        Poll::Ready(unread.messages.pop_front().inspect(|it| unread.bytes -= it.bytes()))
    }
}

impl Listener for Inbox {
    fn pushed(&self, message: &[Value]) {
        let [_, .., Value::Bytes(channel), Value::Bytes(payload)] = message else { return };
        let mut unread = self.unread.lock();
        if unread.is_closed {
            return;
        }
        if unread.bytes < UNREAD_BYTES_MAX {
            let message = Message::Data { channel: channel.clone(), payload: payload.clone() };
            unread.bytes += message.bytes();
            unread.messages.push_back(message);
        } else if unread.messages.back() != Some(&Message::Gap) {
            unread.messages.push_back(Message::Gap);
        }
        self.has_changed.wake();
    }

    fn closed(&self, _: &str, _: &str) {
        self.unread.lock().is_closed = true;
        self.has_changed.wake();
    }
}
