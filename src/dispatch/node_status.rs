//! State that all connections must observe, in flags that each batch reads once: changeable
//! settings, pauses, and the end of the node. Knows no command.

use crabcache_common::config::{Config, Routing, Validation};
use parking_lot::Mutex;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Current settings that affect connections.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Most connections.
    pub clients_max: usize,
    /// Most bytes of unexecuted input per connection.
    pub query_bytes_max: usize,
    /// Unsent reply bytes at which a connection is no longer read.
    pub output_bytes_max: usize,
    /// Bytes of unread messages at which a subscriber is closed.
    pub subscriber_bytes_max: usize,
    /// How strictly keys and values are checked.
    pub validation: Validation,
    /// Longest time without a command; zero: no limit.
    pub idle: Duration,
    /// Longest pause within a command; zero: no limit.
    pub partial: Duration,
    /// Time limit for authentication; zero: no limit.
    pub auth: Duration,
    /// Longest time without accepting replies; zero: no limit.
    pub write: Duration,
    /// Idle time after which the system probes the connection; zero: never.
    pub keepalive: Duration,
    /// Commands that take longer are recorded; `u64::MAX`: none.
    pub slow_nanos: u64,
    /// Whether new connections forward what belongs to other nodes.
    pub forwards: bool,
    /// Longest time that the node waits at its end until others have copies of what it has.
    pub leave: Duration,
    /// How far a replica may be behind and still serve reads; 0: no limit.
    pub replica_staleness_nanos: u64,
    /// Most commands per second from one address.
    pub rate_per_address: Option<NonZeroU32>,
    /// Longest delay of a command that is over a rate limit.
    pub throttle_wait: Duration,
}

impl Settings {
    /// Creates the settings from the configuration.
    pub fn of(config: &Config) -> Settings {
        let server = &config.server;
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Settings {
            clients_max: server.max_clients,
            query_bytes_max: server.query_limit,
            output_bytes_max: server.output_limit,
            subscriber_bytes_max: server.subscriber_limit,
            validation: server.validation,
            idle: server.idle_timeout,
            partial: server.partial_timeout,
            auth: server.auth_timeout,
            write: server.write_timeout,
            keepalive: server.tcp_keepalive,
            slow_nanos: config.slowlog.threshold.map_or(u64::MAX, nanos),
            forwards: config.cluster.routing == Routing::Forward,
            leave: config.cluster.leave_wait,
            replica_staleness_nanos: nanos(config.cluster.replica_staleness_max),
            rate_per_address: config
                .guard
                .rate_per_address
                .try_into()
                .ok()
                .and_then(NonZeroU32::new),
            throttle_wait: config.guard.wait,
        }
    }
}

/// Commands that must wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PausedCommands {
    /// None.
    #[default]
    None,
    /// Commands that write.
    Writes,
    /// All commands, except those that an administrator needs to end the pause.
    All,
}

/// The state behind the flags.
#[derive(Clone, Copy, Debug)]
struct State {
    settings: Settings,
    pause: PausedCommands,
    pause_until_nanos: u64,
    /// Number of reasons why the node itself delays writes, independent of clients' pauses.
    holds: u32,
}

/// Settings, pauses and the end of the node, with flags that change with each of them.
#[derive(Debug)]
pub struct NodeStatus {
    flags: AtomicU64,
    state: Mutex<State>,
    resumed: Notify,
    /// The same as in the settings, for other threads that send many messages.
    subscriber_bytes_max: AtomicUsize,
    /// The same as in the settings, for each read of a replica.
    replica_staleness_nanos: AtomicU64,
    /// The number of workers that are running a long script.
    long_scripts: AtomicUsize,
}

/// The lowest bits of the flags: a pause is active, the node is ending, it is loading data, it
/// refuses writes, someone observes its commands, runs a script for too long, its memory limit
/// leaves no space for data. Two bits hold the stage of [`Shedding`], and the others count changes.
const PAUSED: u64 = 1;
const ENDING: u64 = 2;
const LOADING: u64 = 4;
const REFUSING: u64 = 8;
const OBSERVED: u64 = 16;
const BUSY: u64 = 32;
const FULL: u64 = 64;
const SHEDDING_SHIFT: u32 = 7;
const SHEDDING: u64 = 3 << SHEDDING_SHIFT;
/// No write may begin, because too many changes wait for replicas.
const BACKLOGGED: u64 = 512;
/// No write may begin, because the log has too much to write.
const LOG_FULL: u64 = 1024;
const STEP: u64 = 2048;

/// How far a node that stops or is being removed has got with sending its standalone and Sentinel
/// clients to other nodes. Each stage includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shedding {
    /// They are served as usual.
    Off,
    /// Their blocking commands take no more elements from other nodes.
    NoJobs,
    /// Connections that neither block nor subscribe are closed between two commands.
    Ordinary,
    /// All their connections are closed.
    All,
}

/// The flags at one time. Any change of the status makes them differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFlags(u64);

impl NodeFlags {
    /// Whether some commands must wait.
    pub fn is_paused(self) -> bool {
        self.0 & (PAUSED | BACKLOGGED | LOG_FULL) != 0
    }

    /// Whether writes wait until replicas or the log have caught up.
    pub(crate) fn is_backlogged(self) -> bool {
        self.0 & (BACKLOGGED | LOG_FULL) != 0
    }

    /// Whether writes wait for the log.
    pub(crate) fn is_log_full(self) -> bool {
        self.0 & LOG_FULL != 0
    }

    /// Whether the node is still loading its data.
    pub fn is_loading(self) -> bool {
        self.0 & LOADING != 0
    }

    /// Whether writes are refused because the log cannot be written.
    pub fn is_refusing(self) -> bool {
        self.0 & REFUSING != 0
    }

    /// Whether someone wants to know of each command or what it changes.
    pub fn is_observed(self) -> bool {
        self.0 & OBSERVED != 0
    }

    /// Whether a script has run for too long.
    pub fn is_busy(self) -> bool {
        self.0 & BUSY != 0
    }

    /// Whether the memory limit leaves no space for any data.
    pub fn is_full(self) -> bool {
        self.0 & FULL != 0
    }

    /// Whether the state of the node may keep a command from running.
    #[inline]
    pub(crate) fn restricts_commands(self) -> bool {
        self.0 & (PAUSED | BACKLOGGED | LOG_FULL | LOADING | REFUSING | BUSY | FULL) != 0
    }

    /// Whether no more commands are accepted.
    pub fn is_ending(self) -> bool {
        self.0 & ENDING != 0
    }

    /// Whether the node is ending, or closes some connections for another reason.
    #[inline]
    pub(crate) fn may_close_connections(self) -> bool {
        self.0 & (ENDING | SHEDDING) != 0
    }

    /// The stage of sending clients to other nodes.
    pub fn shedding(self) -> Shedding {
        match (self.0 & SHEDDING) >> SHEDDING_SHIFT {
            0 => Shedding::Off,
            1 => Shedding::NoJobs,
            2 => Shedding::Ordinary,
            _ => Shedding::All,
        }
    }
}

impl NodeStatus {
    /// Creates the state without a pause.
    pub fn new(settings: Settings) -> NodeStatus {
        let state = State { settings, pause: PausedCommands::None, pause_until_nanos: 0, holds: 0 };
        NodeStatus {
            flags: AtomicU64::new(STEP),
            state: Mutex::new(state),
            resumed: Notify::new(),
            subscriber_bytes_max: AtomicUsize::new(settings.subscriber_bytes_max),
            replica_staleness_nanos: AtomicU64::new(settings.replica_staleness_nanos),
            long_scripts: AtomicUsize::new(0),
        }
    }

    /// Reads the flags with a relaxed load. If they have changed, the caller must check the rest.
    #[inline]
    pub fn flags(&self) -> NodeFlags {
        NodeFlags(self.flags.load(Ordering::Relaxed))
    }

    /// The current settings.
    pub fn settings(&self) -> Settings {
        self.state.lock().settings
    }

    /// Replaces the settings.
    pub fn set_settings(&self, settings: Settings) {
        let mut state = self.state.lock();
        state.settings = settings;
        self.subscriber_bytes_max.store(settings.subscriber_bytes_max, Ordering::Relaxed);
        self.replica_staleness_nanos.store(settings.replica_staleness_nanos, Ordering::Relaxed);
        self.publish(&state);
    }

    /// Makes every connection read its settings and its user again before its next batch.
    pub fn announce_change(&self) {
        self.publish(&self.state.lock());
    }

    /// Bytes of unread messages at which a subscriber is closed.
    pub(crate) fn subscriber_bytes_max(&self) -> usize {
        self.subscriber_bytes_max.load(Ordering::Relaxed)
    }

    /// [`Settings::replica_staleness_nanos`], without a lock.
    pub(crate) fn replica_staleness_nanos(&self) -> u64 {
        self.replica_staleness_nanos.load(Ordering::Relaxed)
    }

    /// Which commands must wait, and until when in monotonic nanoseconds. Ends a pause that is over
    /// at `now_nanos`.
    pub fn pause_at(&self, now_nanos: u64) -> (PausedCommands, u64) {
        let asked = self.asked_pause_at(now_nanos);
        match asked.0 {
            PausedCommands::None | PausedCommands::Writes
                if self.is_held() || self.flags().is_backlogged() =>
            {
                (PausedCommands::Writes, u64::MAX)
            }
            _ => asked,
        }
    }

    /// Like `pause_at`, but without delays by the node itself, which concern only commands that it
    /// executes.
    pub fn asked_pause_at(&self, now_nanos: u64) -> (PausedCommands, u64) {
        let mut state = self.state.lock();
        if state.pause != PausedCommands::None && state.pause_until_nanos <= now_nanos {
            state.pause = PausedCommands::None;
            self.publish(&state);
        }
        (state.pause, state.pause_until_nanos)
    }

    /// Pauses commands until this time. Of two pauses, the longer time and the stricter kind apply.
    pub fn pause(&self, pause: PausedCommands, until_nanos: u64) {
        let mut state = self.state.lock();
        if state.pause == PausedCommands::None {
            state.pause_until_nanos = 0;
        }
        state.pause_until_nanos = state.pause_until_nanos.max(until_nanos);
        if state.pause != PausedCommands::All {
            state.pause = pause;
        }
        self.publish(&state);
    }

    /// Ends a pause.
    pub fn resume(&self) {
        let mut state = self.state.lock();
        state.pause = PausedCommands::None;
        self.publish(&state);
    }

    /// Delays writes until [`NodeStatus::release`] was called equally often. Clients cannot end
    /// this.
    pub fn hold(&self) {
        let mut state = self.state.lock();
        state.holds += 1;
        self.publish(&state);
    }

    /// Ends one delay of writes.
    pub fn release(&self) {
        let mut state = self.state.lock();
        state.holds -= 1;
        self.publish(&state);
    }

    /// Whether the node delays writes.
    pub fn is_held(&self) -> bool {
        self.state.lock().holds > 0
    }

    /// Sets whether writes wait until replicas have caught up.
    pub(crate) fn set_backlogged(&self, backlogged: bool) {
        self.set_delay(BACKLOGGED, backlogged);
    }

    /// Sets whether writes wait for the log.
    pub(crate) fn set_log_full(&self, is_full: bool) {
        self.set_delay(LOG_FULL, is_full);
    }

    fn set_delay(&self, flag: u64, is_set: bool) {
        if (self.flags().0 & flag != 0) != is_set {
            self.set(flag, is_set);
            self.resumed.notify_waiters();
        }
    }

    /// Sets whether the node is still loading its data.
    pub fn set_loading(&self, loading: bool) {
        self.set(LOADING, loading);
    }

    /// Sets whether writes are refused because the log cannot be written.
    pub fn set_refusing(&self, refusing: bool) {
        self.set(REFUSING, refusing);
    }

    /// Sets whether someone wants to know of each command or what it changes.
    pub fn set_observed(&self, observed: bool) {
        if self.flags().is_observed() != observed {
            self.set(OBSERVED, observed);
        }
    }

    /// Sets whether a script has run for too long, and lets those that wait for one look again.
    pub fn set_busy(&self, busy: bool) {
        self.set(BUSY, busy);
        self.resumed.notify_waiters();
    }

    /// Records that a worker's script has become long, or that such a script has ended.
    pub(crate) fn count_long_script(&self, is_running: bool) {
        match is_running {
            true => self.long_scripts.fetch_add(1, Ordering::Relaxed),
            false => self.long_scripts.fetch_sub(1, Ordering::Relaxed),
        };
    }

    /// Whether any worker is running a long script.
    pub(crate) fn has_long_script(&self) -> bool {
        self.long_scripts.load(Ordering::Relaxed) > 0
    }

    /// Lets those that wait for a script look again.
    pub(crate) fn wake(&self) {
        self.flags.fetch_add(STEP, Ordering::Relaxed);
        self.resumed.notify_waiters();
    }

    /// Sets whether the memory limit leaves no space for any data.
    pub fn set_full(&self, full: bool) {
        self.set(FULL, full);
    }

    fn set(&self, bit: u64, on: bool) {
        let next = |word: u64| Some(((word + STEP) & !bit) | if on { bit } else { 0 });
        let _ = self.flags.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    /// Accepts no more commands from now on.
    pub fn end(&self) {
        self.flags.fetch_or(ENDING, Ordering::Relaxed);
        self.resumed.notify_waiters();
    }

    /// Advances shedding to this stage, unless it is further already. [`Shedding::Off`] cancels it.
    pub fn shed(&self, stage: Shedding) {
        let next = |word: u64| {
            let is_new = stage == Shedding::Off || stage > NodeFlags(word).shedding();
            is_new.then_some(((word + STEP) & !SHEDDING) | (stage as u64) << SHEDDING_SHIFT)
        };
        let _ = self.flags.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        self.resumed.notify_waiters();
    }

    /// Waits until a condition on the end of the node, shedding or the backlog holds.
    pub(crate) async fn until(&self, holds: impl Fn(NodeFlags) -> bool) {
        loop {
            let notified = self.resumed.notified();
            if holds(self.flags()) {
                return;
            }
            notified.await;
        }
    }

    /// Waits until a pause changes, at most for `longest`.
    pub(crate) async fn changed(&self, seen: NodeFlags, longest: Duration) {
        let notified = self.resumed.notified();
        if self.flags() == seen {
            let _ = tokio::time::timeout(longest, notified).await;
        }
    }

    /// Updates the flags. Call it with the state locked.
    fn publish(&self, state: &State) {
        let bit = if state.pause == PausedCommands::None && state.holds == 0 { 0 } else { PAUSED };
        let next = |word: u64| Some(((word + STEP) & !PAUSED) | bit);
        let _ = self.flags.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        self.resumed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeStatus, PausedCommands, Settings};
    use crabcache_common::config::Config;

    #[test]
    fn every_change_shows_in_the_word() {
        let status = NodeStatus::new(Settings::of(&Config::default()));
        let first = status.flags();
        assert!(!first.is_paused() && !first.is_ending());
        status.set_settings(status.settings());
        let second = status.flags();
        assert_ne!(first, second);
        status.pause(PausedCommands::Writes, 100);
        assert!(status.flags().is_paused());
        status.pause(PausedCommands::All, 50);
        assert_eq!(status.pause_at(99), (PausedCommands::All, 100));
        status.pause(PausedCommands::Writes, 50);
        assert_eq!(status.pause_at(99).0, PausedCommands::All);
        assert_eq!(status.pause_at(100).0, PausedCommands::None);
        assert!(!status.flags().is_paused());
        status.pause(PausedCommands::Writes, 200);
        status.resume();
        assert_eq!(status.pause_at(0).0, PausedCommands::None);
        status.end();
        assert!(status.flags().is_ending());
    }

    #[test]
    fn what_clients_pause_and_resume_ends_no_hold() {
        let status = NodeStatus::new(Settings::of(&Config::default()));
        status.hold();
        status.hold();
        status.pause(PausedCommands::All, 50);
        assert_eq!(status.pause_at(10), (PausedCommands::All, 50));
        assert_eq!(status.pause_at(60), (PausedCommands::Writes, u64::MAX));
        status.resume();
        status.release();
        assert!(status.is_held() && status.flags().is_paused());
        assert_eq!(status.pause_at(70), (PausedCommands::Writes, u64::MAX));
        status.release();
        assert!(!status.is_held() && !status.flags().is_paused());
        assert_eq!(status.pause_at(80).0, PausedCommands::None);
    }
}
