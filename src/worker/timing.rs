//! Times commands from request to reply, and finds the clients that are waiting for the server.
//!
//! Replies that can be sent at once are timed by the clock reads of their batches. Otherwise the
//! client's timer runs until they can, whether they wait for another node, the disk or replicas.
//! It does not run during waits that a client or an operator has asked for.

use super::Worker;
use super::clients::Client;
use super::meter::Meter;
use super::pipeline::pause::{Next, Pause};
use crate::limits::LONG_WAIT_MS;
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_common::metrics::Failure;

/// The commands whose replies a client is waiting for. Valid while [`Client::is_timed`].
#[derive(Debug, Default)]
pub(super) struct RequestTimer {
    since_nanos: Meter,
    /// The commands that were executed or forwarded; 0 while the first one is held back.
    commands: Meter,
    database: Meter,
}

impl RequestTimer {
    fn database(&self) -> Database {
        Database::new(self.database.get() as u8).unwrap_or(Database::SPREAD)
    }
}

/// The batches of one read buffer, whose replies are sent together.
#[derive(Clone, Copy)]
pub(super) struct Batches {
    pub(super) began_nanos: u64,
    pub(super) ended_nanos: u64,
    /// The commands on data that were executed or forwarded.
    commands: u64,
    /// The database of the first of them whose reply is held, or else of the last one.
    database: Database,
}

impl Batches {
    /// No batches yet, at this monotonic time.
    #[inline]
    pub(super) fn new(database: Database, nanos: u64) -> Batches {
        Batches { began_nanos: nanos, ended_nanos: nanos, commands: 0, database }
    }

    /// Adds a batch that has ended at this time.
    #[inline]
    pub(super) fn add(&mut self, commands: u64, database: Option<Database>, ended_nanos: u64) {
        self.commands += commands;
        self.database = database.unwrap_or(self.database);
        self.ended_nanos = ended_nanos;
    }
}

/// Whether the timer keeps running when a connection continues like this. The wait itself stops it
/// if it turns out to be for a blocking command, an operator's command or CLIENT PAUSE.
pub(super) fn awaits_server(next: Next) -> bool {
    matches!(next, Next::Pause(pause) if pause == Pause::Reply || pause.retries())
}

impl Client {
    /// Starts the timer unless it is running, and adds these commands to it.
    pub(super) fn start_timer(&self, batches: Batches) {
        if !self.is_timed() {
            self.set_timed(true);
            self.timer.since_nanos.set(batches.began_nanos);
            self.timer.commands.set(0);
        }
        if self.timer.commands.get() == 0 {
            self.timer.database.set(batches.database.number().into());
        }
        self.timer.commands.add(batches.commands);
    }
}

impl Worker {
    /// Records the latency of batches, or starts the timer if their replies are held or missing.
    #[inline]
    pub(super) fn time_batches(
        &self,
        client: &Client,
        batches: Batches,
        next: Next,
        is_held: bool,
    ) {
        let Batches { began_nanos, ended_nanos, commands, database } = batches;
        let nanos = ended_nanos.saturating_sub(began_nanos);
        if is_held || awaits_server(next) {
            client.start_timer(batches);
        } else if !client.is_timed() && nanos < LONG_WAIT_MS * 1_000_000 {
            self.metrics().outcomes(database).finish(commands, nanos);
        } else if commands > 0 || next != Next::Read {
            // Otherwise the command that has waited is still in the socket.
            client.start_timer(batches);
            self.stop_timer(client, ended_nanos);
        }
    }

    /// Stops the timer at this monotonic time if it is running, and records its commands.
    pub(super) fn stop_timer(&self, client: &Client, now_nanos: u64) {
        if !client.is_timed() {
            return;
        }
        let timer = &client.timer;
        let (outcomes, commands) =
            (self.metrics().outcomes(timer.database()), timer.commands.get());
        outcomes.finish(commands, now_nanos.saturating_sub(timer.since_nanos.get()));
        if self.long_wait_ms(client, now_nanos).is_some() {
            outcomes.delayed.add(commands);
        }
        client.set_timed(false);
    }

    /// Counts the commands that a client waits for as failed, because the node closes its
    /// connection instead of replying.
    #[cold]
    pub(super) fn fail_unanswered(&self, client: &Client) {
        if client.is_timed() {
            let outcomes = self.metrics().outcomes(client.timer.database());
            match client.timer.commands.get() {
                0 => outcomes.fail(Failure::ClusterDown, 1),
                commands => outcomes.fail(Failure::Uncertain, commands),
            }
            self.stop_timer(client, clock::monotonic_nanos());
        }
    }

    /// Publishes the long waits of this worker's clients that have not ended yet.
    pub(super) fn publish_waits(&self, now_nanos: u64) {
        let all = self.shared.clients.late(self.index, |it| self.long_wait_ms(it, now_nanos));
        for database in Database::all() {
            let waits = all.iter().filter(|(client, _)| client.timer.database() == database);
            let outcomes = self.metrics().outcomes(database);
            outcomes.waiting.set(waits.clone().count() as u64);
            outcomes.oldest_wait_ms.set(waits.map(|(_, ms)| *ms).max().unwrap_or(0));
        }
    }

    /// How long a client has waited for the server, if that is at least [`LONG_WAIT_MS`].
    fn long_wait_ms(&self, client: &Client, now_nanos: u64) -> Option<u64> {
        let long_since = |nanos: u64| {
            Some(now_nanos.saturating_sub(nanos) / 1_000_000).filter(|ms| *ms >= LONG_WAIT_MS)
        };
        let timer = client.is_timed().then_some(&client.timer)?;
        let waited_ms = long_since(timer.since_nanos.get())?;
        Some(waited_ms.min(long_since(self.shared.metrics.last_pause_nanos(timer.database()))?))
    }
}
