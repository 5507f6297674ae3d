//! Reads a channel of records, one thread at a time. The lane's driver applies them itself, and
//! passes a message that is large or has to wait to the pool. The channel is not read meanwhile.

use super::drive::RETRY;
use super::shared::Shared;
use crate::limits::flows::INLINE_BYTES_MAX;
use bytes::Bytes;
use cluster::message::{HEAD_BYTES, Message};
use crabcache_common::clock;
use crabcache_control::peer::{Channel, ChannelHandler, Driver};
use crabcache_replication::replication::{
    Applier, Host, Invalid, Origin, Progress, acknowledge, acknowledge_when_due, apply,
};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(super) struct Inlet {
    shared: Arc<Shared>,
    /// From the channel's first message.
    token: OnceLock<u64>,
    /// The number of events since the current reader began, including its own.
    events: Arc<AtomicUsize>,
}

impl Inlet {
    pub(super) fn new(shared: Arc<Shared>) -> Inlet {
        Inlet { shared, token: OnceLock::new(), events: Arc::default() }
    }

    /// Reads for one turn. Returns a frame that the pool must apply before the next message.
    fn read(&self, channel: &Channel) -> Result<Option<(Origin, Bytes)>, Invalid> {
        let (shared, node, mut bytes) = (&*self.shared, channel.node(), 0);
        while bytes < INLINE_BYTES_MAX {
            if shared.source.expects_space() {
                channel.wake_after(RETRY);
                return Ok(None);
            }
            let Some(body) = channel.next().map_err(|_| Invalid)? else {
                shared.make_room_for_arrivals();
                let left_ms = acknowledge_when_due(shared, &mut shared.lock(), node);
                left_ms.inspect(|ms| channel.wake_after(Duration::from_millis(*ms)));
                return Ok(None);
            };
            bytes += body.len();
            match (Message::decode(&body), self.token.get().copied()) {
                (Ok(Message::Attach { token }), None) => {
                    self.token.set(token).map_err(|_| Invalid)?
                }
                (Ok(Message::AckRequest), Some(_)) => acknowledge(shared, &mut shared.lock(), node),
                (Ok(Message::Append(_)), token @ Some(_)) => {
                    let (origin, frame) = (Origin { node, token }, body.slice(HEAD_BYTES..));
                    let apply = || apply(shared, origin, &frame, Applier::Worker);
                    if frame.len() > INLINE_BYTES_MAX
                        || self.shared.with_batch(apply)? == Progress::Blocked
                    {
                        return Ok(Some((origin, frame)));
                    }
                }
                _ => return Err(Invalid),
            }
        }
        channel.wake_after(Duration::ZERO);
        Ok(None)
    }
}

impl ChannelHandler for Inlet {
    fn on_event(&self, channel: &Channel, _: Driver) {
        if self.events.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        match self.read(channel) {
            Ok(None) if self.events.swap(0, Ordering::AcqRel) == 1 => {}
            Ok(None) => channel.wake_after(Duration::ZERO),
            Ok(Some((origin, frame))) => {
                let (shared, events, channel) =
                    (self.shared.clone(), self.events.clone(), channel.clone());
                self.shared.run_in_pool(move || {
                    // Applying copies the values.
                    Host::shared(&*shared).engine.make_room_for_transfer(frame.len(), clock::now());
                    if apply(&*shared, origin, &frame, Applier::Background).is_err() {
                        return channel.close();
                    }
                    events.store(0, Ordering::Release);
                    channel.wake_after(Duration::ZERO);
                });
            }
            Err(Invalid) => channel.close(),
        }
    }
}
