//! MIGRATE: moves keys to another server, one after the other, while the client waits.
//!
//! It does what a careful client would: WATCH and DUMP here, RESTORE there, and DEL in a
//! transaction that fails if the key has changed. No lock is held between these steps, and the work
//! can be dropped at any of them without losing a key.

mod source;
mod target;

use super::Server;
use crate::dispatch::{Answer, WOULD_WAIT, encoded};
use crate::limits::migrate::{
    MIGRATE_CALL_MS_MAX, MIGRATE_COMMAND_MS_MAX, MIGRATE_CONNECTIONS_MAX, MIGRATE_KEY_BYTES_MAX,
    MIGRATE_TIMEOUT_MS_DEFAULT,
};
use crate::worker::{Call, Pause, Session, Shared};
use crabcache_common::clock;
use crabcache_common::config::host_and_port;
use crabcache_engine::engine::{Charge, MemoryClass};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::migrate::Migrate;
use crabcache_protocol::command::reply::ReplyWriter;
use source::{Source, Ticket};
use std::time::Duration;
use target::{Destination, Target};

const NOT_PERMITTED: &str =
    "ERR MIGRATE to this address is not permitted: add its host:port to server.migrate_targets";
const NO_FILES: &str = "IOERR the open file limit leaves no connection for MIGRATE";
const NO_BUFFERS: &str = "ERR MIGRATE has too many keys for the free buffer memory";
const TOO_SLOW: &str = "IOERR MIGRATE has reached its time limit; send it again for the other keys";
/// Bytes of a key's name that an error shows.
const SHOWN_NAME_BYTES_MAX: usize = 128;

/// Why a key was not moved, with the error for the client.
enum Failure {
    /// The other keys are still tried.
    Key(String),
    /// The command ends.
    Command(String),
}

impl Failure {
    fn command(text: &str) -> Failure {
        Failure::Command(text.into())
    }
}

/// What happened to a key.
enum Outcome {
    Missing,
    Moved,
    /// The target has a value that is out of date.
    Changed,
}

/// A command in progress.
struct Migration {
    source: Source,
    /// The error if the node may not connect.
    destination: Result<Destination, &'static str>,
    /// Connected when the first key is found.
    target: Option<Target>,
    copy: bool,
    replace: bool,
}

impl Server {
    /// Starts MIGRATE, whose reply comes later.
    pub(super) fn migrate(
        &self,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let started = match call.may_wait {
            true => self.start_migration(call.args, session),
            false => Err(WOULD_WAIT),
        };
        started.inspect_err(|text| out.error(text)).ok().map(|()| Pause::Reply)
    }

    fn start_migration(&self, args: Args<'_>, session: &mut Session) -> Result<(), &'static str> {
        let options = Migrate::parse(args)?;
        let bytes = args.iter().map(|arg| arg.len() + size_of::<Vec<u8>>()).sum();
        let reserved = reserve(&self.shared, bytes).ok_or(NO_BUFFERS)?;
        let keys: Vec<Vec<u8>> = options.keys.clone().map(|at| args.get(at).to_vec()).collect();
        if self.shared.views.is_on() && !options.copy {
            let database = session.database;
            session.note_writes(keys.iter().map(|key| database.group_of(key)));
        }
        let migration = Migration {
            source: Source::new(self.shared.clone(), session.caller()),
            destination: self.destination(args, &options),
            target: None,
            copy: options.copy,
            replace: options.replace,
        };
        let version = session.version;
        session.answer_later(async move {
            let result = migration.run(&keys).await;
            drop(reserved);
            encoded(version, |out| match result {
                Ok(status) => out.simple(status),
                Err(text) => out.error(&text),
            })
        });
        Ok(())
    }

    /// The target of a command, if the node may connect to it.
    fn destination(&self, args: Args<'_>, options: &Migrate) -> Result<Destination, &'static str> {
        let text = |at| str::from_utf8(args.get(at)).or(Err(NOT_PERMITTED));
        let address = host_and_port(text(1)?, text(2)?.parse().or(Err(NOT_PERMITTED))?);
        let clients_max = {
            let server = &self.config.lock().server;
            if !server.migrate_targets.iter().any(|one| one.eq_ignore_ascii_case(&address)) {
                return Err(NOT_PERMITTED);
            }
            server.max_clients
        };
        // The connections must not take the files that are set aside for the log.
        if let Some(files) = self.files
            && let Err(possible) = files.allow_clients(clients_max + MIGRATE_CONNECTIONS_MAX)
            && self.shared.clients.count() + MIGRATE_CONNECTIONS_MAX > possible
        {
            return Err(NO_FILES);
        }
        let timeout_ms = match options.timeout_ms {
            ..=0 => MIGRATE_TIMEOUT_MS_DEFAULT,
            millis => millis.unsigned_abs().min(MIGRATE_CALL_MS_MAX),
        };
        Ok(Destination {
            address,
            credentials: options.credentials.clone().map(|at| args.get(at).to_vec()).collect(),
            database: options.database,
            timeout: Duration::from_millis(timeout_ms),
            connections: self.migrate_connections.clone(),
        })
    }
}

impl Migration {
    /// Moves the keys, and returns the status or the error for the client.
    async fn run(mut self, keys: &[Vec<u8>]) -> Result<&'static str, String> {
        let deadline = clock::monotonic_nanos() + MIGRATE_COMMAND_MS_MAX * 1_000_000;
        let (mut status, mut error, mut changed) = ("NOKEY", None, Vec::new());
        for key in keys {
            let result = match clock::monotonic_nanos() < deadline {
                true => self.migrate_key(key).await,
                false => Err(Failure::Command(TOO_SLOW.into())),
            };
            match result {
                Ok(Outcome::Missing) => tokio::task::yield_now().await,
                Ok(Outcome::Moved) => status = "OK",
                Ok(Outcome::Changed) => changed.push(key),
                Err(Failure::Key(text)) => error = error.or(Some(text)),
                Err(Failure::Command(text)) => {
                    // Without it, the client would assume that the other keys have moved.
                    error = Some(error.into_iter().chain([text]).collect::<Vec<_>>().join("; "));
                    break;
                }
            }
        }
        let changed = changed.first().map(|first| {
            let others = match changed.len() - 1 {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            format!(
                "key '{}'{others} changed during MIGRATE and was not deleted; the target has the \
                 earlier value",
                shown(first)
            )
        });
        match (error, changed) {
            (None, None) => Ok(status),
            (None, Some(changed)) => Err(format!("ERR {changed}")),
            (Some(error), None) => Err(error),
            (Some(error), Some(changed)) => Err(format!("{error}; {changed}")),
        }
    }

    async fn migrate_key(&mut self, key: &[u8]) -> Result<Outcome, Failure> {
        if self.target.is_none() && self.source.size(key).await?.is_none() {
            return Ok(Outcome::Missing);
        }
        let destination = self.destination.as_ref();
        let destination = destination.map_err(|text| Failure::command(text))?;
        let target = match &mut self.target {
            Some(target) => target,
            None => self.target.insert(destination.connect().await?),
        };
        // Connecting can take long, and the key may have grown meanwhile.
        let Some(bytes) = self.source.size(key).await? else { return Ok(Outcome::Missing) };
        let reserved = reserve(self.source.shared(), bytes);
        let Some(_reserved) = reserved.filter(|_| bytes <= MIGRATE_KEY_BYTES_MAX) else {
            return Err(Failure::Key(format!(
                "ERR key '{}' is too large for MIGRATE: it must fit into {} MiB and the free \
                 buffer memory; use `crabcache migrate`",
                shown(key),
                MIGRATE_KEY_BYTES_MAX >> 20
            )));
        };
        let ticket = if self.copy { None } else { Some(self.source.watch(key).await?) };
        let sent = match self.source.dump(key).await {
            Ok(Some(dump)) => target.restore(key, &dump, self.replace).await.map(|()| true),
            Ok(None) => Ok(false),
            Err(failure) => Err(failure),
        };
        match (sent, ticket) {
            (Ok(true), Some(ticket)) => self.delete(key, ticket).await,
            (sent, ticket) => {
                if let Some(ticket) = ticket {
                    self.source.unwatch(key, ticket).await;
                }
                Ok(if sent? { Outcome::Moved } else { Outcome::Missing })
            }
        }
    }

    /// Deletes a key that the target has confirmed.
    async fn delete(&self, key: &[u8], ticket: Ticket) -> Result<Outcome, Failure> {
        match self.source.delete(key, ticket).await {
            Ok(true) => Ok(Outcome::Moved),
            Ok(false) => Ok(Outcome::Changed),
            Err(Failure::Key(text) | Failure::Command(text)) => Err(Failure::Command(format!(
                "ERR key '{}' was copied to the target, but deleting it failed: {text}",
                shown(key)
            ))),
        }
    }
}

fn shown(key: &[u8]) -> impl std::fmt::Display {
    key[..key.len().min(SHOWN_NAME_BYTES_MAX)].escape_ascii()
}

/// Takes a part of the memory for the buffers of all clients; `None` if less is free.
fn reserve(shared: &Shared, bytes: usize) -> Option<Charge> {
    let fits = bytes <= shared.buffers_left().for_migration();
    fits.then(|| shared.engine.charges().counted(MemoryClass::Buffers, bytes))
}
