//! Receives the messages of channels, and subscribes again after a disconnect.

use crate::backend::{Connection, Listener, Router, Value};
use crate::error::{CacheError, Result};
use crate::limits::{REPAIR_PAUSE, UNREAD_BYTES_MAX};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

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

/// A subscription, until it is dropped.
#[must_use]
pub struct Subscription {
    router: Arc<Router>,
    command: &'static str,
    names: Vec<Vec<u8>>,
    inbox: Arc<Inbox>,
    _connection: Connection,
}

#[derive(Default)]
struct Inbox {
    unread: Mutex<Unread>,
    has_changed: Notify,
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
        let _connection = router.subscribe(command, &names, &(inbox.clone() as _)).await?;
        Ok(Subscription { router, command, names, inbox, _connection })
    }

    /// Waits for the next message, also through an outage. It fails only if the server refuses a
    /// new subscription. Cancelling it loses no message.
    pub async fn next(&mut self) -> Result<Message> {
        if let Some(message) = self.inbox.next().await {
            return Ok(message);
        }
        *self = loop {
            match Subscription::open(self.router.clone(), self.command, &self.names).await {
                Err(error) if error.is_transient() => {
                    tokio::time::sleep(REPAIR_PAUSE.mul_f64(1.0 + 4.0 * fastrand::f64())).await
                }
                result => break result?,
            }
        };
        Ok(Message::Gap)
    }
}

impl Inbox {
    /// `None` after the last message of a closed connection.
    async fn next(&self) -> Option<Message> {
        loop {
            {
                let mut unread = self.unread.lock();
                if unread.is_closed || !unread.messages.is_empty() {
                    return unread.messages.pop_front().inspect(|it| unread.bytes -= it.bytes());
                }
            }
            self.has_changed.notified().await;
        }
    }
}

impl Listener for Inbox {
    fn pushed(&self, message: &[Value]) {
        let [_, .., Value::Bytes(channel), Value::Bytes(payload)] = message else { return };
        let mut unread = self.unread.lock();
        if unread.bytes < UNREAD_BYTES_MAX {
            let message = Message::Data { channel: channel.clone(), payload: payload.clone() };
            unread.bytes += message.bytes();
            unread.messages.push_back(message);
        } else if unread.messages.back() != Some(&Message::Gap) {
            unread.messages.push_back(Message::Gap);
        }
        self.has_changed.notify_one();
    }

    fn closed(&self, _: &str, _: &str) {
        self.unread.lock().is_closed = true;
        self.has_changed.notify_one();
    }
}
