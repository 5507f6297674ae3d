//! A bounded queue of records for the data thread. If that thread falls behind, writers are delayed
//! and then stopped. Only if it stalls for long are the oldest records dropped, and replicas
//! resynced instead.

use crate::engine::{Engine, LogPiece};
use cluster::record::Seq;
use cluster::replication::{Mark, Piece, Pressure};
use cluster::slot::Group;
use cluster::time::Millis;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};

/// Memory of a frame beside its bytes, at most.
const FRAME_BYTES: usize = 64;

/// The queue. Writers stop when it holds `bytes_max`.
#[derive(Debug)]
pub(super) struct Feed {
    bytes_max: u64,
    queue: Mutex<Queue>,
    /// Locked during [`Feed::fill`], so that the pieces of two callers stay in order. `queue`
    /// cannot serve for this: filling waits for shards, and [`Feed::look`] must not.
    filling: Mutex<()>,
}

#[derive(Debug, Default)]
struct Queue {
    pieces: VecDeque<LogPiece>,
    bytes: u64,
    /// The weight of the largest piece since the queue was empty.
    largest: u64,
    /// Further memory for writes that were under way when writers were stopped.
    overflow_bytes: u64,
    missed: BTreeMap<Group, Seq>,
    pressure: Pressure,
}

/// The records logged since the feed was last drained.
#[derive(Debug, Default)]
pub(super) struct Fed {
    /// Groups of which records were dropped, and the last of these: they come before the pieces.
    pub(super) missed: BTreeMap<Group, Seq>,
    /// Pieces of the log, in order.
    pub(super) pieces: Vec<LogPiece>,
}

/// The amount of data waiting for the data thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Waits {
    /// Approximate bytes waiting.
    pub(super) bytes: u64,
    /// How many milliseconds each write is to be delayed for that.
    pub(super) delay_ms: u64,
}

impl Feed {
    /// An empty one that keeps `bytes_max`, or one piece where that is larger.
    pub(super) fn new(bytes_max: u64) -> Feed {
        Feed { bytes_max, queue: Mutex::default(), filling: Mutex::new(()) }
    }

    /// Adds the newest piece.
    pub(super) fn push(&self, piece: LogPiece) {
        self.queue.lock().push(piece, self.bytes_max);
    }

    /// Takes what the engine has recorded, where no log on disk does that. Returns the held shards.
    pub(super) fn fill(&self, engine: &Engine) -> Vec<usize> {
        let mut pieces = Vec::new();
        let _filling = self.filling.lock();
        let held = engine.collect_log(&mut Vec::new(), &mut pieces);
        let mut queue = self.queue.lock();
        pieces.into_iter().for_each(|piece| queue.push(piece, self.bytes_max));
        held
    }

    /// Lets the queue exceed its size by `bytes` for as long as writers wait for it.
    pub(super) fn with_overflow(mut self, bytes: u64) -> Feed {
        self.queue.get_mut().overflow_bytes = bytes;
        self
    }

    /// All that is there.
    pub(super) fn take(&self) -> Fed {
        self.queue.lock().take()
    }

    /// Whether so much has piled up in an engine without a log on disk that [`Feed::fill`] should
    /// not wait for the data thread.
    pub(super) fn needs_fill(&self, engine: &Engine) -> bool {
        engine.log_bytes() > self.bytes_max / 2
    }

    /// Returns how much waits, here or in an `engine` without a log on disk. To be called often,
    /// and not by the data thread.
    pub(super) fn look(&self, engine: Option<&Engine>, now: Millis) -> Waits {
        let recorded = engine.map_or(0, Engine::log_bytes);
        let mut queue = self.queue.lock();
        let (bytes, largest) = (queue.bytes, queue.largest);
        queue.pressure.look(bytes, self.bytes_max, largest, now);
        Waits { bytes: bytes.max(recorded), delay_ms: queue.pressure.delay_ms() }
    }
}

impl Queue {
    fn push(&mut self, piece: LogPiece, bytes_max: u64) {
        let added = weight(&piece);
        (self.bytes, self.largest) = (self.bytes + added, self.largest.max(added));
        let bytes_max = match self.pressure.has_timed_out() {
            true => bytes_max,
            false => bytes_max + self.overflow_bytes,
        };
        self.pieces.push_back(piece);
        while self.bytes > bytes_max && self.pieces.len() > 1 {
            let Some(oldest) = self.pieces.pop_front() else { break };
            self.bytes -= weight(&oldest);
            self.missed.extend(oldest.marks().iter().map(|mark: &Mark| (mark.group, mark.last)));
        }
    }

    fn take(&mut self) -> Fed {
        (self.bytes, self.largest, self.pressure) = Default::default();
        let missed = std::mem::take(&mut self.missed);
        Fed { missed, pieces: std::mem::take(&mut self.pieces).into() }
    }
}

/// Memory that a piece keeps.
fn weight(piece: &LogPiece) -> u64 {
    let frames = piece.frames() * FRAME_BYTES + size_of_val(piece.marks());
    (Piece::bytes(piece) + frames + size_of::<LogPiece>()) as u64
}

/// Why writers are delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Copies on other nodes fall behind.
    Copies,
    /// The data thread does.
    Feed,
}

/// How long each write is delayed: as long as the stronger cause asks for.
pub(super) struct Delay(Mutex<Delays>);

struct Delays {
    of_copies_ms: u64,
    of_feed_ms: u64,
    tell: Box<dyn Fn(u64) + Send>,
}

impl Delay {
    /// Starts with no delay. `tell` is called whenever the delay changes.
    pub(super) fn new(tell: Box<dyn Fn(u64) + Send>) -> Delay {
        Delay(Mutex::new(Delays { of_copies_ms: 0, of_feed_ms: 0, tell }))
    }

    /// Sets the delay for this cause.
    pub(super) fn set(&self, cause: Cause, delay_ms: u64) {
        let mut delays = self.0.lock();
        let before = delays.of_copies_ms.max(delays.of_feed_ms);
        match cause {
            Cause::Copies => delays.of_copies_ms = delay_ms,
            Cause::Feed => delays.of_feed_ms = delay_ms,
        }
        let now = delays.of_copies_ms.max(delays.of_feed_ms);
        if now != before {
            (delays.tell)(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Cause, Delay, Feed};
    use crate::command::reply::ReplyBuilder;
    use crate::command::{Command, KeyOp, Time, Value};
    use crate::engine::{Engine, EngineOptions};
    use cluster::replication::{DELAY_MS_MAX, DELAY_MS_STOPPED, Mark, PRESSED_MS_MAX};
    use cluster::time::Millis;
    use std::sync::{Arc, Mutex};

    const ROOM: u64 = 64 * 1024;

    /// An engine of which nobody takes what it records.
    fn engine() -> Engine {
        let engine = Engine::new(&EngineOptions { shards: 1, ..Default::default() });
        engine.open_log();
        engine.start_log();
        engine
    }

    /// Logs `values` values of 1000 bytes, each as a separate piece.
    fn write(engine: &Engine, feed: &Feed, values: usize) {
        for _ in 0..values {
            let op = KeyOp::GetSet(Value::Slice(&[7; 1000]));
            engine.execute(&Command::Key(b"a", op), Time(1), &mut ReplyBuilder::default());
            feed.fill(engine);
        }
    }

    #[test]
    fn what_nobody_takes_is_bounded_and_the_oldest_is_dropped() {
        let (engine, feed) = (engine(), Feed::new(ROOM));
        write(&engine, &feed, 10);
        let fed = feed.take();
        assert_eq!((fed.pieces.len(), fed.missed.len()), (10, 0));
        write(&engine, &feed, 1000);
        assert!(feed.queue.lock().bytes <= ROOM);
        let fed = feed.take();
        assert!((10..64).contains(&fed.pieces.len()), "{}", fed.pieces.len());
        // Nothing is between what was dropped and what is there.
        let first: Mark = fed.pieces[0].marks()[0];
        let missed: Vec<_> = fed.missed.into_iter().collect();
        assert_eq!(missed.len(), 1);
        assert_eq!((missed[0].0, missed[0].1.next()), (first.group, first.first));
        assert!(feed.take().pieces.is_empty());
    }

    #[test]
    fn writers_are_delayed_from_half_on_but_not_for_ever() {
        let (engine, feed) = (engine(), Feed::new(ROOM));
        write(&engine, &feed, 5);
        let delay_ms = |now| feed.look(Some(&engine), Millis(now)).delay_ms;
        assert_eq!(delay_ms(0), 0);
        write(&engine, &feed, 100);
        assert_eq!(delay_ms(20), DELAY_MS_MAX);
        assert_eq!(delay_ms(20 + PRESSED_MS_MAX), 0);
        drop(feed.take());
        assert_eq!(delay_ms(40 + PRESSED_MS_MAX), 0);
    }

    #[test]
    fn records_are_kept_for_as_long_as_writers_are_stopped() {
        let (engine, feed) = (engine(), Feed::new(ROOM).with_overflow(1 << 30));
        write(&engine, &feed, 200);
        assert_eq!(feed.look(None, Millis(0)).delay_ms, DELAY_MS_STOPPED);
        assert!(feed.queue.lock().missed.is_empty());
        assert_eq!(feed.look(None, Millis(PRESSED_MS_MAX)).delay_ms, 0);
        write(&engine, &feed, 1);
        assert!(feed.queue.lock().bytes <= ROOM);
    }

    #[test]
    fn the_stronger_cause_counts() {
        let told = Arc::new(Mutex::new(Vec::new()));
        let list = told.clone();
        let delay = Delay::new(Box::new(move |ms| list.lock().expect("a list").push(ms)));
        for (cause, ms) in [
            (Cause::Copies, 0),
            (Cause::Copies, 5),
            (Cause::Feed, 3),
            (Cause::Feed, 9),
            (Cause::Copies, 0),
            (Cause::Feed, 0),
        ] {
            delay.set(cause, ms);
        }
        assert_eq!(*told.lock().expect("a list"), [5, 9, 0]);
    }
}
