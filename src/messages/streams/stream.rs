//! An open stream: a reader that is counted, and woken when its channels change.

use super::reader::Reader;
use super::{Event, Position, Streams};
use crate::limits::streams::{OPEN_MS_MAX, READER_CHANNEL_BYTES, READERS_BYTES_MAX, STREAMS_MAX};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The node has no capacity for another stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooManyStreams;

/// The open streams of a node.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// By channel and ID of the stream.
    wakers: BTreeMap<(Bytes, u64), Arc<Notify>>,
    /// The streams that wait for the first reply about a channel, which may change nothing.
    opening: BTreeMap<u64, Arc<Notify>>,
    count: usize,
    /// Memory of their channel lists.
    bytes: usize,
    last_id: u64,
}

impl Readers {
    fn of(&self, channel: &Bytes) -> impl Iterator<Item = &Arc<Notify>> {
        self.wakers.range((channel.clone(), 0)..=(channel.clone(), u64::MAX)).map(|(_, it)| it)
    }

    /// Wakes the streams of these channels, and those that are opening.
    pub(super) fn wake(&self, channels: &[Bytes]) {
        let wakers = channels.iter().flat_map(|channel| self.of(channel));
        wakers.chain(self.opening.values()).for_each(|waker| waker.notify_one());
    }
}

fn cost<'a>(channels: impl Iterator<Item = &'a Bytes>) -> usize {
    channels.map(|name| name.len() + READER_CHANNEL_BYTES).sum()
}

/// An open stream of some channels, until it is dropped.
#[derive(Debug)]
pub struct EventStream {
    streams: Arc<Streams>,
    id: u64,
    reader: Reader,
    waker: Arc<Notify>,
    is_opening: bool,
}

impl Streams {
    /// Opens a stream of distinct channels, after the event with the ID `last` or else at their
    /// newest messages. Every message that is published after it returns arrives, or a gap does.
    ///
    /// # Errors
    /// If the node has too many streams or channels.
    pub async fn open(
        self: &Arc<Streams>,
        channels: &[Bytes],
        last: Option<&[u8]>,
    ) -> Result<EventStream, TooManyStreams> {
        let mut stream = self.register(self.attach(channels, last)?)?;
        self.requested.notify_waiters();
        let ready = async {
            while stream.check_opening() {
                stream.changed().await;
            }
        };
        // A browser does not reconnect after an error, so the stream opens during a failover too.
        let _ = timeout(Duration::from_millis(OPEN_MS_MAX), ready).await;
        stream.reader.start(&self.mirror.lock());
        Ok(stream)
    }

    fn attach(&self, channels: &[Bytes], last: Option<&[u8]>) -> Result<Reader, TooManyStreams> {
        // Spares the primaries the channels of streams that `register` would refuse.
        if self.count() >= STREAMS_MAX {
            return Err(TooManyStreams);
        }
        let (mut mirror, now) = (self.mirror.lock(), self.now());
        let attach = |name: &Bytes| mirror.attach(name, self.primary(name), now);
        let names: Vec<Bytes> = channels.iter().map_while(attach).collect();
        if names.len() < channels.len() {
            names.iter().for_each(|name| mirror.detach(name, now));
            return Err(TooManyStreams);
        }
        Ok(Reader::new(&mirror, names, last, now))
    }

    fn register(self: &Arc<Streams>, reader: Reader) -> Result<EventStream, TooManyStreams> {
        let mut readers = self.readers.lock();
        readers.last_id += 1;
        readers.count += 1;
        readers.bytes += cost(reader.channels());
        let (id, waker) = (readers.last_id, Arc::new(Notify::new()));
        readers.wakers.extend(reader.channels().map(|name| ((name.clone(), id), waker.clone())));
        readers.opening.insert(id, waker.clone());
        let fits = readers.count <= STREAMS_MAX && readers.bytes <= READERS_BYTES_MAX;
        drop(readers);
        let stream = EventStream { streams: self.clone(), id, reader, waker, is_opening: true };
        fits.then_some(stream).ok_or(TooManyStreams)
    }

    /// The number of open streams.
    pub fn count(&self) -> usize {
        self.readers.lock().count
    }

    /// The number of open streams with a channel.
    pub fn count_of(&self, channel: &Bytes) -> usize {
        self.readers.lock().of(channel).count()
    }

    /// Makes [`EventStream::changed`] return for all streams, so that they check their users.
    pub fn wake_all(&self) {
        self.readers.lock().wakers.values().for_each(|waker| waker.notify_one());
    }
}

impl EventStream {
    /// Whether it still waits for the first reply about a channel.
    fn check_opening(&mut self) -> bool {
        if self.is_opening && self.reader.is_ready(&self.streams.mirror.lock()) {
            self.is_opening = false;
            self.streams.readers.lock().opening.remove(&self.id);
        }
        self.is_opening
    }

    /// Its channels.
    pub fn channels(&self) -> impl Iterator<Item = &Bytes> {
        self.reader.channels()
    }

    /// The position in each channel after the last event, which together are its ID.
    pub fn positions(&self) -> impl Iterator<Item = Position> {
        self.reader.positions()
    }

    /// The next event, if one is there.
    pub fn try_next(&mut self) -> Option<Event> {
        self.check_opening();
        self.reader.next(&self.streams.mirror.lock(), self.streams.now())
    }

    /// Waits until there may be an event that [`EventStream::try_next`] has not seen.
    pub async fn changed(&self) {
        self.waker.notified().await;
    }
}

impl Drop for EventStream {
    fn drop(&mut self) {
        let mut readers = self.streams.readers.lock();
        readers.opening.remove(&self.id);
        readers.count -= 1;
        readers.bytes -= cost(self.channels());
        for name in self.channels() {
            readers.wakers.remove(&(name.clone(), self.id));
        }
        drop(readers);
        let (mut mirror, now) = (self.streams.mirror.lock(), self.streams.now());
        self.channels().for_each(|name| mirror.detach(name, now));
    }
}
