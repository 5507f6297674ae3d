//! Commands about the connection: PING, ECHO, HELLO, AUTH, QUIT, RESET, SELECT.

use super::Server;
use super::deployment::Role;
use crate::audit::OK;
use crate::dispatch::{Answer, DATABASE_IS_FIXED, NOT_UPGRADED};
use crate::limits;
use crate::worker::{Call, LoginError, Pause, Replies, Session};
use crabcache_common::acl::{Context, DEFAULT_USER, Password, User, UserId, quoted};
use crabcache_common::clock;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::Value;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::ConnectionOp;
use crabcache_protocol::resp::Version;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the \
                           default user. Are you sure your configuration is correct?";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const TOO_MANY_ATTEMPTS: &str = "ERR too many failed AUTH attempts from this address: closing \
                                 this connection";
const HELLO_FIRST: &str = "NOAUTH HELLO must be called with the client already authenticated, \
                           otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
                           authenticate the client and select the RESP protocol version at the \
                           same time";

/// Why authentication failed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Denied {
    /// The token is wrong.
    Wrong,
    /// The token is wrong, after many others from the same address.
    TooMany,
    /// The user has too many connections; with the error.
    OverLimit(String),
    /// The user may be one that the node has yet to learn from its cluster.
    Starting,
}

impl Denied {
    fn answer(self, out: &mut Answer<'_>) -> Option<Pause> {
        match self {
            Denied::Wrong => {
                out.error(WRONG_PASSWORD);
                None
            }
            Denied::Starting => {
                out.error(super::cluster::STARTING);
                None
            }
            Denied::OverLimit(text) => {
                out.error(&text);
                None
            }
            Denied::TooMany => {
                out.error(TOO_MANY_ATTEMPTS);
                Some(Pause::Close)
            }
        }
    }
}

/// Recent wrong tokens by address. More than a few guesses per second need a new connection for
/// each.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    by_address: Mutex<BTreeMap<IpAddr, (u64, u32)>>,
}

impl Attempts {
    /// Counts a wrong token, and returns whether there were only few in this second.
    pub(super) fn wrong(&self, address: IpAddr, second: u64) -> bool {
        let mut by_address = self.by_address.lock();
        if by_address.len() >= limits::AUTH_ADDRESSES_MAX {
            by_address.retain(|_, (when, _)| *when == second);
        }
        let is_known = by_address.contains_key(&address);
        if by_address.len() >= limits::AUTH_ADDRESSES_MAX && !is_known {
            return true;
        }
        let (when, wrong) = by_address.entry(address).or_insert((second, 0));
        if *when != second {
            (*when, *wrong) = (second, 0);
        }
        *wrong = wrong.saturating_add(1);
        *wrong <= limits::AUTH_FAILURES_PER_SECOND_MAX
    }
}

/// Arguments of HELLO.
#[derive(Default)]
struct Hello<'a> {
    version: Option<Version>,
    user: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

impl Server {
    /// Executes a command about the connection.
    pub(super) fn handshake(
        &self,
        op: ConnectionOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let args = call.args;
        match (op, args.len()) {
            (ConnectionOp::Ping, 1 | 2) if session.only_subscribes() => {
                out.array(2);
                out.bulk(b"pong");
                out.bulk(args.get(1));
            }
            (ConnectionOp::Ping, 1) => out.simple("PONG"),
            (ConnectionOp::Ping, 2) | (ConnectionOp::Echo, _) => match args.value(1) {
                Value::Shared(bytes) => out.bulk_shared(bytes),
                value => out.bulk(value.bytes()),
            },
            (ConnectionOp::Ping, _) => {
                out.error("ERR wrong number of arguments for 'ping' command")
            }
            (ConnectionOp::Hello, _) => return self.hello(call, session, out),
            (ConnectionOp::Auth, 2) if self.shared.acl.is_open() => out.error(NO_PASSWORD),
            (ConnectionOp::Auth, 2) => {
                return self.auth(call, DEFAULT_USER.as_bytes(), args.get(1), session, out);
            }
            (ConnectionOp::Auth, 3) => {
                return self.auth(call, args.get(1), args.get(2), session, out);
            }
            (ConnectionOp::Auth, _) => out.error(errors::SYNTAX),
            (ConnectionOp::Select, _) => match self.select(call, session) {
                Ok(()) if call.may_wait => return self.confirm_tracking_scope(true, session, out),
                Ok(()) => out.simple("OK"),
                Err(text) => out.error(text),
            },
            (ConnectionOp::Reset, _) => {
                self.reset(session);
                out.set_version(session.version);
                out.simple("RESET");
            }
            (ConnectionOp::Quit, _) => {
                out.simple("OK");
                return Some(Pause::Close);
            }
        }
        None
    }

    /// SELECT. The error is the text of the reply.
    fn select(&self, call: &Call<'_>, session: &mut Session) -> Result<(), &'static str> {
        let shown = number::any_database(call.args.get(1))?.number();
        let database = session.numbering.real(shown).ok_or(errors::NO_DATABASE)?;
        if database == session.database {
            return Ok(());
        }
        if !call.may_wait {
            return Err(DATABASE_IS_FIXED);
        }
        if self.shared.views.get().is_some_and(|view| !view.has_databases()) {
            return Err(NOT_UPGRADED);
        }
        session.select(database);
        Ok(())
    }

    fn auth(
        &self,
        call: &Call<'_>,
        user: &[u8],
        password: &[u8],
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        match self.login(call, user, password, session) {
            Ok(()) => out.simple("OK"),
            Err(denied) => return denied.answer(out),
        }
        None
    }

    /// Logs a client in if its password is valid. That always works, however many wrong ones
    /// came from the same address, which others may share. Guessing is slowed down by closing the
    /// connection, so that each further guess needs a new one.
    fn login(
        &self,
        call: &Call<'_>,
        user: &[u8],
        password: &[u8],
        session: &mut Session,
    ) -> Result<(), Denied> {
        let acl = &self.shared.acl;
        if self.are_users_pending() && acl.users().by_name(user).is_none() {
            return Err(Denied::Starting);
        }
        match self.authenticate(user, password).map(|it| session.log_in(acl, it.id())) {
            Some(Ok(())) => {
                self.audit_login(call, user, session, OK);
                return Ok(());
            }
            Some(Err(LoginError::OverLimit(error))) => {
                let text = error.to_string();
                self.shared.metrics.worker(call.worker).logins_over_limit.add(1);
                self.audit_login(call, user, session, &text);
                return Err(Denied::OverLimit(text));
            }
            Some(Err(LoginError::Deleted)) | None => {}
        }
        self.audit_login(call, user, session, WRONG_PASSWORD);
        self.shared.metrics.worker(call.worker).auth_failures.add(1);
        self.log_denial(("auth", Context::TopLevel), "AUTH".into(), quoted(user), session);
        let second = clock::monotonic_nanos() / 1_000_000_000;
        // If anyone may do everything, there is nothing to guess.
        let is_open =
            acl.user(UserId::DEFAULT).is_some_and(|it| it.is_open() && it.is_unrestricted());
        let few = is_open || self.attempts.wrong(session.client.peer.ip(), second);
        Err(if few { Denied::Wrong } else { Denied::TooMany })
    }

    /// The user with this name and password. Tokens are passwords of `default`.
    pub(super) fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        // Hash whatever the name is, so that the duration reveals nothing about names.
        let (candidate, is_token) = (Password::of(password), self.tokens.check(password));
        let user = self.shared.acl.users().by_name(name)?.clone();
        let has_token = is_token && user.id() == UserId::DEFAULT && user.is_on();
        (user.accepts(&candidate, clock::now().0) || has_token).then_some(user)
    }

    fn hello(&self, call: &Call<'_>, session: &mut Session, out: &mut Answer<'_>) -> Option<Pause> {
        let wanted = match Hello::parse(call.args) {
            Ok(wanted) => wanted,
            Err(text) => {
                out.error(&text);
                return None;
            }
        };
        if let Some((user, password)) = wanted.user
            && let Err(denied) = self.login(call, user, password, session)
        {
            return denied.answer(out);
        }
        if !session.client.is_authenticated() {
            let refusal = session.take_login_refusal(&self.shared, call.worker);
            out.error(refusal.as_deref().unwrap_or(HELLO_FIRST));
            return refusal.map(|_| Pause::Close);
        }
        if let Some(name) = wanted.name {
            session.client.names.lock().name = name.to_vec();
        }
        if let Some(version) = wanted.version {
            session.version = version;
            let number = if version == Version::Resp3 { 3 } else { 2 };
            session.client.protocol.set(number);
            out.set_version(version);
        }
        self.greet(session, out);
        None
    }

    fn greet(&self, session: &Session, out: &mut Answer<'_>) {
        let text = |out: &mut Answer<'_>, name: &str, value: &str| {
            out.bulk(name.as_bytes());
            out.bulk(value.as_bytes());
        };
        let deployment = self.deployment(session);
        out.map(9 + usize::from(!deployment.zone.is_empty()));
        // Some clients refuse unknown servers and versions, so ours are in additional fields.
        text(out, "server", "redis");
        text(out, "version", super::facts::REDIS_VERSION);
        out.bulk(b"proto");
        out.integer(if session.version == Version::Resp3 { 3 } else { 2 });
        out.bulk(b"id");
        out.integer(i64::try_from(session.client.id).unwrap_or(i64::MAX));
        let mode = if deployment.is_cluster() { "cluster" } else { "standalone" };
        text(out, "mode", if session.client.is_sentinel() { "sentinel" } else { mode });
        text(out, "role", if deployment.role() == Role::Primary { "master" } else { "replica" });
        out.bulk(b"modules");
        out.array(0);
        text(out, "server_name", "crabcache");
        text(out, "crabcache_version", super::facts::VERSION);
        if !deployment.zone.is_empty() {
            text(out, "availability_zone", &deployment.zone);
        }
    }

    /// Restores the initial state of the connection.
    fn reset(&self, session: &mut Session) {
        let client = session.client.clone();
        client.names.lock().name.clear();
        client.set_no_evict(false);
        client.set_no_touch(false);
        client.set_knows_cluster(false);
        client.protocol.set(2);
        session.version = Version::Resp2;
        session.replies = Replies::On;
        session.transaction = None;
        session.tracked = None;
        drop(client.subscriber.lock().take());
        client.set_subscriber(false);
        session.set_readonly(false, &self.shared);
        session.select(session.numbering.zero);
        session
            .prefer_forwarding(client.always_forwards() || self.shared.status.settings().forwards);
        session.reset_login(&self.shared.acl);
    }
}

impl<'a> Hello<'a> {
    fn parse(args: Args<'a>) -> Result<Hello<'a>, String> {
        let mut hello = Hello::default();
        if args.len() > 1 {
            hello.version = Some(match number::integer(args.get(1)) {
                Some(2) => Version::Resp2,
                Some(3) => Version::Resp3,
                Some(_) => return Err("NOPROTO unsupported protocol version".into()),
                None => {
                    return Err("ERR Protocol version is not an integer or out of range".into());
                }
            });
        }
        let mut i = 2;
        while i < args.len() {
            let (option, left) = (args.get(i), args.len() - i - 1);
            if option.eq_ignore_ascii_case(b"auth") && left >= 2 {
                hello.user = Some((args.get(i + 1), args.get(i + 2)));
                i += 3;
            } else if option.eq_ignore_ascii_case(b"setname") && left >= 1 {
                let name = args.get(i + 1);
                if let Some(error) = name_error(CLIENT_NAMES, name) {
                    return Err(error);
                }
                hello.name = Some(name);
                i += 2;
            } else {
                let option = String::from_utf8_lossy(option);
                return Err(format!("ERR Syntax error in HELLO option '{option}'"));
            }
        }
        Ok(hello)
    }
}

/// Explains what is wrong with a client's name, or with the data about its library; `what` names
/// it.
pub(super) fn name_error(what: &str, name: &[u8]) -> Option<String> {
    let bytes_max = limits::CLIENT_NAME_BYTES_MAX;
    if name.len() > bytes_max {
        return Some(format!("ERR {what} cannot be longer than {bytes_max} bytes."));
    }
    let plain = name.iter().all(|b| (b'!'..=b'~').contains(b));
    (!plain).then(|| format!("ERR {what} cannot contain spaces, newlines or special characters."))
}

/// Name of this field in errors.
pub(super) const CLIENT_NAMES: &str = "Client names";

#[cfg(test)]
mod tests {
    use super::Attempts;
    use crate::limits::{AUTH_ADDRESSES_MAX, AUTH_FAILURES_PER_SECOND_MAX};
    use std::net::{IpAddr, Ipv4Addr};

    #[test]
    fn guessing_is_slow_and_bounded() {
        let attempts = Attempts::default();
        let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
        for _ in 0..AUTH_FAILURES_PER_SECOND_MAX {
            assert!(attempts.wrong(address, 7));
        }
        assert!(!attempts.wrong(address, 7));
        assert!(attempts.wrong(address, 8));
        for i in 0..2 * AUTH_ADDRESSES_MAX as u32 {
            attempts.wrong(IpAddr::V4(Ipv4Addr::from_bits(i)), 9);
        }
        assert!(attempts.by_address.lock().len() <= AUTH_ADDRESSES_MAX);
        // Who is counted already is so when there is no room for others.
        let first = IpAddr::V4(Ipv4Addr::from_bits(0));
        assert!((0..AUTH_FAILURES_PER_SECOND_MAX).any(|_| !attempts.wrong(first, 9)));
    }
}
