//! A server of the source or the target. Connects when it is needed, again if the server has closed
//! an idle connection, waits for rate limits, and names the side in every error.

use super::MigrateError;
use super::outcome::{KeyError, Outcome};
use super::router::{Router, slot_of};
use crate::cli::client::{
    Client, ClientError, ClientLimits, Endpoint, Explained, OptionNames, Reply, call_within_rate,
    ends_connection, throttled_ms,
};
use crate::cli::cluster::document::Status;
use crate::cli::cluster::wait::pause;
use crate::limits::operators::{MIGRATE_PAUSE_MS, MIGRATE_TRIES_MAX};
use crabcache_common::clock;
use std::collections::BTreeMap;
use std::fmt;

/// Which end of the migration a server is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Side {
    Source,
    Target,
}

impl Side {
    /// An error reply of this side, followed by what to do if it is about the login.
    pub(super) fn explain(self, reply: &str) -> String {
        if self == Side::Source { OptionNames::SOURCE } else { OptionNames::USUAL }.explain(reply)
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Side::Source { "the source" } else { "the target" })
    }
}

/// The fields of a reply to INFO; none if the server refuses the command.
#[derive(Debug, Default)]
pub(super) struct Info(pub(super) BTreeMap<String, String>);

impl Info {
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    /// The databases that have keys.
    pub(super) fn keyspaces(&self) -> BTreeMap<u64, Keyspace> {
        let keyspace = |(name, value): (&String, &String)| {
            let part = |name| info_part(value, name);
            let keyspace = Keyspace {
                keys: part("keys").filter(|keys| *keys > 0)?,
                with_ttl: part("expires").unwrap_or(0),
                with_field_ttls: part("subexpiry")
                    .or(part("keys_with_volatile_items"))
                    .unwrap_or(0),
            };
            Some((name.strip_prefix("db")?.parse().ok()?, keyspace))
        };
        self.0.iter().filter_map(keyspace).collect()
    }
}

/// The numbers of keys in a database.
#[derive(Clone, Copy, Default)]
pub(super) struct Keyspace {
    pub(super) keys: u64,
    pub(super) with_ttl: u64,
    pub(super) with_field_ttls: u64,
}

/// A number in a value of INFO such as `keys=3,expires=1`.
pub(super) fn info_part(value: &str, name: &str) -> Option<u64> {
    value.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

pub(super) struct Server {
    pub(super) side: Side,
    pub(super) endpoint: Endpoint,
    /// Whether this is a CrabCache node, which serves the keys of its whole cluster.
    pub(super) is_crabcache: bool,
    /// Whether it has accepted the request to forward commands to the other nodes of its cluster.
    pub(super) is_forwarding: bool,
    /// Whether a rate limit has refused a command.
    pub(super) has_throttled: bool,
    /// Set for a target that is a Redis or Valkey cluster.
    pub(super) router: Option<Router>,
    limits: ClientLimits,
    client: Option<Client>,
}

impl Server {
    pub(super) fn new(side: Side, endpoint: Endpoint) -> Server {
        Server {
            side,
            endpoint,
            is_crabcache: false,
            is_forwarding: false,
            has_throttled: false,
            router: None,
            limits: ClientLimits::TRANSFER,
            client: None,
        }
    }

    /// A server for short queries, which fail soon if it hangs.
    pub(super) fn probe(side: Side, endpoint: Endpoint) -> Server {
        Server { limits: ClientLimits::PROBE, ..Server::new(side, endpoint) }
    }

    /// A server for queries that are asked once, and that the command can do without.
    pub(super) fn optional(side: Side, endpoint: Endpoint) -> Server {
        Server { limits: ClientLimits::ADMIN, ..Server::new(side, endpoint) }
    }

    /// The servers that each need a command about all keys or about function libraries.
    pub(super) fn primaries(&mut self) -> &mut [Server] {
        match self {
            Server { router: Some(router), .. } => &mut router.primaries,
            _ => std::slice::from_mut(self),
        }
    }

    /// Closes the connection; the next command opens another.
    pub(super) fn disconnect(&mut self) {
        self.client = None;
    }

    /// Selects a database, on this connection and on later ones.
    pub(super) fn select(&mut self, number: u64) -> Result<(), MigrateError> {
        for primary in self.router.iter_mut().flat_map(|router| &mut router.primaries) {
            primary.select(number)?;
        }
        if self.endpoint.database.replace(number).unwrap_or(0) == number || self.client.is_none() {
            return Ok(());
        }
        match self.read(&[[b"SELECT".as_slice(), number.to_string().as_bytes()]])?.pop() {
            Some(Reply::Error(text)) => Err(self.refused("SELECT", ClientError::Refused(text))),
            _ => Ok(()),
        }
    }

    /// Whether an error reply says that the server is unavailable for now.
    pub(super) fn is_temporary(&self, text: &str) -> bool {
        matches!(Outcome::of_error(self.side, text), Outcome::Retry(_))
    }

    /// Runs an exchange on the connection, which is closed if the exchange fails.
    fn exchange<T>(
        &mut self,
        run: impl FnOnce(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, MigrateError> {
        self.client.take_if(|client| !client.is_open());
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.connect()?,
        };
        let result = run(&mut client).map_err(|error| self.lost(error))?;
        self.client = Some(client);
        Ok(result)
    }

    /// Sends commands and returns their replies, which may be error replies. A rate limit can
    /// refuse some of the commands and still execute later ones.
    pub(super) fn send_once<'w, C: AsRef<[&'w [u8]]>>(
        &mut self,
        commands: impl IntoIterator<Item = C>,
    ) -> Result<Vec<Reply>, MigrateError> {
        let commands = Vec::from_iter(commands);
        let commands: Vec<_> = commands.iter().map(AsRef::as_ref).collect();
        let Some(first) = commands.first() else { return Ok(Vec::new()) };
        if let Some(router) = self.router.as_mut().filter(|_| slot_of(first).is_some()) {
            return router.send(&commands, &self.endpoint);
        }
        let replies: Vec<Reply> = self.exchange(|client| {
            commands.iter().try_for_each(|words| client.queue(words))?;
            commands.iter().map(|_| client.receive()).collect()
        })?;
        self.has_throttled |= replies.iter().any(|reply| throttled_ms(reply).is_some());
        Ok(replies)
    }

    /// Sends commands that may run in any order, and repeats those that a rate limit refuses.
    pub(super) fn pipeline<'w, C: AsRef<[&'w [u8]]>>(
        &mut self,
        commands: impl IntoIterator<Item = C>,
    ) -> Result<Vec<Reply>, MigrateError> {
        let commands = Vec::from_iter(commands);
        let mut replies = self.send_once(&commands)?;
        for (command, reply) in commands.iter().zip(&mut replies) {
            if throttled_ms(reply).is_some() {
                *reply = self.call(command.as_ref())?;
            }
        }
        Ok(replies)
    }

    /// Sends commands that must run in order. If a reply is THROTTLED, the caller has to start
    /// over. That happens only once, because such commands are sent one at a time afterwards.
    pub(super) fn send_in_order<'w, C: AsRef<[&'w [u8]]>>(
        &mut self,
        commands: impl IntoIterator<Item = C>,
    ) -> Result<Vec<Reply>, MigrateError> {
        match self.has_throttled {
            true => commands.into_iter().map(|command| self.call(command.as_ref())).collect(),
            false => self.send_once(commands),
        }
    }

    /// Like [`Server::pipeline`] for reads, which are repeated while the server is unavailable.
    pub(super) fn read<'w, C: AsRef<[&'w [u8]]>>(
        &mut self,
        commands: &[C],
    ) -> Result<Vec<Reply>, MigrateError> {
        for _ in 1..MIGRATE_TRIES_MAX {
            let replies = self.pipeline(commands)?;
            let is_temporary =
                |reply: &Reply| matches!(reply, Reply::Error(text) if self.is_temporary(text));
            if !replies.iter().any(is_temporary) {
                return Ok(replies);
            }
            pause(MIGRATE_PAUSE_MS);
        }
        self.pipeline(commands)
    }

    /// Sends a command and returns its reply, which may be an error reply.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Reply, MigrateError> {
        if self.router.is_some() {
            return Ok(self.send_once([words])?.remove(0));
        }
        self.exchange(|client| call_within_rate(client, words))
    }

    /// Sends a command about a key, whose outcome an error reply decides.
    pub(super) fn require(&mut self, words: &[&[u8]]) -> Result<Reply, KeyError> {
        let reply = self.call(words)?;
        Ok(Outcome::check(self.side, reply)?)
    }

    /// INFO for these sections, or the default ones.
    pub(super) fn info(&mut self, sections: &[&[u8]]) -> Result<Info, MigrateError> {
        let text = self.call(&[&[b"INFO".as_slice()], sections].concat())?.into_text();
        let text = text.unwrap_or_default();
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        let info = Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
        self.is_crabcache |= info.text("crabcache_version").is_some();
        Ok(info)
    }

    /// The status of its cluster, if it is in a CrabCache cluster and the user may see that.
    pub(super) fn cluster_status(&mut self) -> Result<Option<Status>, MigrateError> {
        self.cluster_status_or(|| {})
    }

    /// Like [`Server::cluster_status`], and calls `on_denied` if the user may not see it.
    pub(super) fn cluster_status_or(
        &mut self,
        on_denied: impl FnOnce(),
    ) -> Result<Option<Status>, MigrateError> {
        if !self.is_crabcache {
            return Ok(None);
        }
        let reply = self.read(&[[b"CRABCACHE".as_slice(), b"STATUS"]])?.remove(0);
        Status::of_reply(reply, on_denied).map_err(|error| self.refused("CRABCACHE STATUS", error))
    }

    /// Number of keys in the database, if the server allows DBSIZE.
    pub(super) fn key_count(&mut self) -> Result<Option<u64>, MigrateError> {
        let count = |server: &mut Server| {
            Ok(server.call(&[b"DBSIZE"])?.into_integer().ok().map(i64::unsigned_abs))
        };
        self.primaries().iter_mut().map(count).sum()
    }

    /// Milliseconds by which the server's clock is ahead of this machine's, if it reports its time.
    pub(super) fn clock_offset_ms(&mut self) -> Result<Option<i64>, MigrateError> {
        let time = self.call(&[b"TIME"])?.into_text().ok().and_then(|text| {
            let (seconds, micros) = text.split_once('\n')?;
            seconds
                .parse::<u64>()
                .ok()?
                .checked_mul(1000)?
                .checked_add(micros.parse::<u64>().ok()? / 1000)
        });
        let time_ms = match time {
            Some(time_ms) => Some(time_ms),
            None => self.info(&[b"server"])?.number("server_time_usec").map(|micros| micros / 1000),
        };
        Ok(time_ms.and_then(|time_ms| time_ms.checked_signed_diff(clock::now().0)))
    }

    /// The error for a refused command without which nothing can be copied.
    pub(super) fn refused(&self, command: &str, error: ClientError) -> MigrateError {
        let ClientError::Refused(text) = error else { return self.lost(error) };
        let message = format!("{self} refuses {command}: {}", self.side.explain(&text));
        match Outcome::of_error(self.side, &text) {
            Outcome::Retry(_) => MigrateError::Interrupted(self.side, message),
            _ => MigrateError::Fatal(message),
        }
    }

    pub(super) fn lost(&self, error: ClientError) -> MigrateError {
        let message = match error {
            ClientError::Io(_, error) => format!("lost the connection to {self}: {error}"),
            ClientError::Refused(text) => format!("{self} replied: {text}"),
            ClientError::Protocol => format!("{self} sent an unexpected reply"),
        };
        MigrateError::Interrupted(self.side, message)
    }

    /// Opens a connection that is logged in.
    pub(super) fn connect(&mut self) -> Result<Client, MigrateError> {
        let connected = Client::connect(&self.endpoint, self.limits);
        let mut client = connected.map_err(|error| match error {
            ClientError::Io(_, error) if Explained::is(&error) => {
                MigrateError::Fatal(format!("cannot connect to {self}: {error}"))
            }
            ClientError::Io(_, error) => {
                MigrateError::Interrupted(self.side, format!("cannot connect to {self}: {error}"))
            }
            error => self.lost(error),
        })?;
        self.log_in(&mut client)?;
        let mut optional = |words: &[&[u8]]| match call_within_rate(&mut client, words) {
            Ok(Reply::Error(text)) => Ok(Some(text)),
            Ok(_) => Ok(None),
            Err(error) => Err(self.lost(error)),
        };
        let refusal = optional(&[b"CLIENT", b"ROUTING", b"FORWARD"])?;
        if let Some(text) = refusal.as_ref().filter(|text| text.starts_with("NOAUTH")) {
            return Err(self.unauthenticated(text));
        }
        if self.side == Side::Source {
            // Keeps the copy from changing which keys the source evicts first.
            optional(&[b"CLIENT", b"NO-TOUCH", b"ON"])?;
        }
        if let Some(number) = self.endpoint.database.filter(|number| *number != 0)
            && let Some(text) = optional(&[b"SELECT", number.to_string().as_bytes()])?
        {
            let message = format!("{self} refuses database {number}: {text}");
            return Err(match self.is_temporary(&text) {
                true => MigrateError::Interrupted(self.side, message),
                false => MigrateError::Usage(message),
            });
        }
        self.is_forwarding = refusal.is_none();
        self.is_crabcache |= self.is_forwarding;
        Ok(client)
    }

    /// Checks that the server speaks RESP before it gets the password.
    fn log_in(&self, client: &mut Client) -> Result<(), MigrateError> {
        let is_anonymous = self.endpoint.auth_arguments().is_empty();
        match client.call(&[b"PING"]) {
            Err(ClientError::Refused(text)) if text.starts_with("NOAUTH") && is_anonymous => {
                return Err(self.unauthenticated(&text));
            }
            Err(ClientError::Refused(text)) if ends_connection(&text) => {
                return Err(MigrateError::Fatal(format!("{self} refuses the connection: {text}")));
            }
            Ok(_) | Err(ClientError::Refused(_)) => {}
            Err(ClientError::Io(_, error)) => {
                return Err(MigrateError::Fatal(format!("cannot connect to {self}: {error}")));
            }
            Err(ClientError::Protocol) => {
                return Err(MigrateError::Fatal(format!(
                    "{self} does not speak the Redis protocol, and may be an HTTP or memcached \
                     port: name a client port, such as 6379 or 7201"
                )));
            }
        }
        client.authenticate(&self.endpoint).map_err(|error| match error {
            ClientError::Refused(text) => self.unauthenticated(&text),
            error => self.lost(error),
        })
    }

    fn unauthenticated(&self, text: &str) -> MigrateError {
        MigrateError::Fatal(format!("cannot log in to {self}: {}", self.side.explain(text)))
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.side, self.endpoint.address)
    }
}
