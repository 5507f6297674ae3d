//! Keyspace notifications: tells subscribers what happened to keys, with the names and classes of
//! Redis. The name of most events is that of their command, which is taken from [`Cause`]; the
//! engine names the others.

use super::cause::Cause;
use super::{Audience, Channels, Kind};
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_common::acl::User;
use crabcache_engine::engine::{Change, Engine, Listener};
use crabcache_protocol::command::Value;
use parking_lot::{Mutex, RwLock};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Letters of `notify-keyspace-events`; the position of each is its bit.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";
/// The classes for which `A` stands.
const ALL: &[u8] = b"g$lshzxetd";

/// Publishes events of keys.
pub struct Events {
    engine: Arc<Engine>,
    channels: Arc<Channels>,
    /// A bit for each enabled letter.
    enabled: AtomicU32,
    /// Other nodes that want events, with the bits of their letters.
    relays: RwLock<Vec<(u32, Arc<dyn Relay>)>>,
    /// Whether changes are reported.
    is_listening: Mutex<bool>,
}

/// An event: its class and name.
type Event = (u8, &'static str);

/// Takes events to another node.
pub trait Relay: Send + Sync {
    /// An event with this class and name has happened to a key.
    fn happened(&self, database: Database, class: u8, name: &str, key: &[u8]);
}

/// Events are relayed until this is dropped.
pub struct Relayed {
    events: Arc<Events>,
    to: Arc<dyn Relay>,
}

impl Drop for Relayed {
    fn drop(&mut self) {
        self.events.relays.write().retain(|(_, to)| !Arc::ptr_eq(to, &self.to));
        self.events.listen();
    }
}

impl Events {
    /// Creates it without events.
    pub fn new(engine: Arc<Engine>, channels: Arc<Channels>) -> Events {
        let (enabled, is_listening) = (AtomicU32::new(0), Mutex::new(false));
        Events { engine, channels, enabled, relays: RwLock::default(), is_listening }
    }

    /// Whether any events are published or relayed.
    pub fn are_on(&self) -> bool {
        *self.is_listening.lock()
    }

    /// Enables the events with these letters.
    pub fn enable(self: &Arc<Events>, letters: &str) {
        self.enabled.store(bits_of(letters.as_bytes()), Ordering::Relaxed);
        self.listen();
    }

    /// The letters of the classes that are published.
    pub fn classes(&self) -> Vec<u8> {
        let enabled = self.enabled.load(Ordering::Relaxed);
        let classes = if enabled & bits_of(b"KE") == 0 { 0 } else { enabled & !bits_of(b"KE") };
        LETTERS.iter().copied().filter(|letter| classes & bits(*letter) != 0).collect()
    }

    /// Relays the events of these classes, whichever are published here.
    pub fn relay(self: &Arc<Events>, classes: &[u8], to: Arc<dyn Relay>) -> Relayed {
        self.relays.write().push((bits_of(classes), to.clone()));
        self.listen();
        Relayed { events: self.clone(), to }
    }

    /// Publishes an event of another node to the clients that see the whole cluster.
    pub fn happened_elsewhere(&self, database: Database, class: u8, name: &[u8], key: &[u8]) {
        self.publish((class, name), (database, key), Audience::FORWARDING);
    }

    /// Whether a subscription may match the channel of an event.
    pub fn may_match(kind: Kind, name: &[u8]) -> bool {
        let is_plain = |byte: &&u8| kind != Kind::Pattern || !b"*?[\\".contains(byte);
        let plain = &name[..name.iter().take_while(is_plain).count()];
        matches!(kind, Kind::Channel | Kind::Pattern)
            && (plain.starts_with(b"__key")
                || plain.len() < name.len() && b"__key".starts_with(plain))
    }

    /// Listens to changes while there are events to publish or relay.
    fn listen(self: &Arc<Events>) {
        let mut is_listening = self.is_listening.lock();
        let wanted = !self.classes().is_empty() || !self.relays.read().is_empty();
        if wanted != *is_listening {
            let listener: Arc<dyn Listener> = self.clone();
            match wanted {
                true => self.engine.add_listener(&listener),
                false => self.engine.remove_listener(&listener),
            }
            *is_listening = wanted;
        }
    }

    fn publish(
        &self,
        (class, name): (u8, &[u8]),
        (database, key): (Database, &[u8]),
        to: Audience<'_>,
    ) {
        let enabled = self.enabled.load(Ordering::Relaxed);
        if enabled & bits(class) == 0 {
            return;
        }
        let kinds = [(b'K', b"__keyspace@", key, name), (b'E', b"__keyevent@", name, key)];
        let kinds = kinds.iter().filter(|(letter, ..)| enabled & bits(*letter) != 0);
        let may_read = |user: &User| user.may_read(Some(database), key);
        for (number, to) in to.of_users(&may_read).of_key(database, key).by_number_of(database) {
            let mut digits = itoa::Buffer::new();
            let number = digits.format(number).as_bytes();
            for (_, prefix, subject, value) in kinds.clone() {
                let channel = [&prefix[..], number, b"__:", subject].concat();
                self.channels.publish_to(to, Kind::Channel, &channel, Value::Slice(value));
            }
        }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").field("enabled", &self.enabled).finish_non_exhaustive()
    }
}

impl Listener for Events {
    fn changed(&self, key: &[u8], change: Change) {
        self.changed_in(Database::SPREAD, key, change);
    }

    fn changed_in(&self, database: Database, key: &[u8], change: Change) {
        for (class, name) in events(change, Cause::current()).into_iter().flatten() {
            self.publish((class, name.as_bytes()), (database, key), Audience::ALL);
            let relays = self.relays.read();
            let wanted = relays.iter().filter(|(classes, _)| classes & bits(class) != 0);
            wanted.for_each(|(_, to)| to.happened(database, class, name, key));
        }
    }

    /// As in Redis, FLUSHALL has no event.
    fn emptied(&self, _group: Group) {}
}

fn bits(letter: u8) -> u32 {
    match letter {
        b'A' => bits_of(ALL),
        letter => LETTERS.iter().position(|known| *known == letter).map_or(0, |bit| 1 << bit),
    }
}

fn bits_of(letters: &[u8]) -> u32 {
    letters.iter().map(|letter| bits(*letter)).fold(0, |all, bits| all | bits)
}

/// The events of a change, at most two. Without a command there are only those of expiry and
/// eviction: a replica repeats what its primary has done.
fn events(change: Change, cause: Cause) -> [Option<Event>; 2] {
    const DELETED: Event = (b'g', "del");
    let own = written(cause.command);
    let deadline = (b'g', if cause.sets_deadline { "expire" } else { "persist" });
    match change {
        Change::Added => [(!cause.command.is_empty()).then_some((b'n', "new")), None],
        Change::Consumer => [Some((b't', "xgroup-createconsumer")), None],
        Change::Evicted => [Some((b'e', "evicted")), None],
        Change::Expired => [Some((b'x', "expired")), None],
        Change::Dropped | Change::CLAIMABLE => [None, None],
        Change::Named(name) => [Some((class_of(name), name)), None],
        _ if cause.command.is_empty() => [None, None],
        Change::Missed => [Some((b'm', "keymiss")), None],
        Change::Deadline => [Some(deadline), None],
        // The whole item was written, because replicas may lack it.
        Change::Value if is_about_deadlines(cause.command) => [Some(deadline), None],
        // A duplicate of an idempotent producer was only counted.
        Change::Groups if cause.command == "xadd" => [None, None],
        Change::Value | Change::Groups => [own, cause.sets_deadline.then_some(deadline)],
        Change::Deleted if cause.command.starts_with("rename") || cause.command == "move" => {
            [None, None]
        }
        Change::Deleted if matches!(own, Some((b'd', _))) => [own, None],
        // The result is empty.
        Change::Deleted if own.is_some_and(|(_, name)| name.ends_with("store")) => {
            [Some(DELETED), None]
        }
        // The command has removed the last element of a collection.
        Change::Deleted => [own.filter(|(class, _)| b"lshz".contains(class)), Some(DELETED)],
    }
}

/// The class of an event that the engine has named.
fn class_of(name: &str) -> u8 {
    match name {
        "lpush" | "lpop" | "rpush" | "rpop" => b'l',
        "sadd" | "srem" => b's',
        "zadd" | "zincr" | "zpopmin" | "zpopmax" => b'z',
        "hset" | "hdel" | "hexpire" | "hexpired" | "hpersist" => b'h',
        "xadd" | "xtrim" => b't',
        _ => b'g',
    }
}

fn is_about_deadlines(command: &str) -> bool {
    matches!(command, "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" | "getex")
}

/// The event of a command that changes a value; `None` if it only changes deadlines or deletes,
/// or if the engine names its events.
fn written(command: &'static str) -> Option<Event> {
    let class = |class: u8, name: &'static str| Some((class, name));
    match command {
        "set" | "setex" | "psetex" | "setnx" | "getset" | "mset" | "msetnx" | "msetex"
        | "bitop" => class(b'$', "set"),
        "setrange" => class(b'$', "setrange"),
        "append" => class(b'$', "append"),
        "incr" | "decr" | "incrby" | "decrby" => class(b'$', "incrby"),
        "incrbyfloat" => class(b'$', "incrbyfloat"),
        "setbit" | "bitfield" => class(b'$', "setbit"),
        "pfadd" | "pfmerge" => class(b'$', "pfadd"),
        "copy" => class(b'g', "copy_to"),
        "restore" => class(b'g', "restore"),
        "lpush" | "lpushx" => class(b'l', "lpush"),
        "rpush" | "rpushx" => class(b'l', "rpush"),
        "linsert" => class(b'l', "linsert"),
        "lset" => class(b'l', "lset"),
        "lrem" => class(b'l', "lrem"),
        "ltrim" => class(b'l', "ltrim"),
        "sort" => class(b'l', "sortstore"),
        "sadd" => class(b's', "sadd"),
        "srem" => class(b's', "srem"),
        "spop" => class(b's', "spop"),
        "sinterstore" => class(b's', "sinterstore"),
        "sunionstore" => class(b's', "sunionstore"),
        "sdiffstore" => class(b's', "sdiffstore"),
        "hset" | "hmset" | "hsetnx" => class(b'h', "hset"),
        "hincrby" => class(b'h', "hincrby"),
        "hincrbyfloat" => class(b'h', "hincrbyfloat"),
        "hdel" | "hgetdel" => class(b'h', "hdel"),
        "hpersist" => class(b'h', "hpersist"),
        "json.forget" => class(b'd', "json.del"),
        _ if command.starts_with("json.") || command.starts_with("bf.") => class(b'd', command),
        _ => written_in_order(command),
    }
}

/// The same for sorted sets and streams.
fn written_in_order(command: &str) -> Option<Event> {
    let (class, name) = match command {
        "geoadd" => (b'z', "zadd"),
        "zrem" => (b'z', "zrem"),
        "zremrangebyscore" => (b'z', "zremrangebyscore"),
        "zremrangebyrank" => (b'z', "zremrangebyrank"),
        "zremrangebylex" => (b'z', "zremrangebylex"),
        "zunionstore" => (b'z', "zunionstore"),
        "zinterstore" => (b'z', "zinterstore"),
        "zdiffstore" => (b'z', "zdiffstore"),
        "zrangestore" => (b'z', "zrangestore"),
        "geosearchstore" => (b'z', "geosearchstore"),
        "georadius" | "georadiusbymember" => (b'z', "georadiusstore"),
        "xdel" | "xdelex" | "xackdel" => (b't', "xdel"),
        "xsetid" => (b't', "xsetid"),
        "xgroup|create" => (b't', "xgroup-create"),
        "xgroup|destroy" => (b't', "xgroup-destroy"),
        "xgroup|setid" => (b't', "xgroup-setid"),
        "xgroup|createconsumer" => (b't', "xgroup-createconsumer"),
        "xgroup|delconsumer" => (b't', "xgroup-delconsumer"),
        _ => return None,
    };
    Some((class, name))
}

#[cfg(test)]
mod tests {
    use super::{Events, Kind, bits, bits_of, events};
    use crate::messages::Cause;
    use crabcache_engine::engine::Change;

    #[track_caller]
    fn check(command: &'static str, sets_deadline: bool, change: Change, names: &[&str]) {
        let cause = Cause { client: 1, command, sets_deadline };
        let found = events(change, cause).into_iter().flatten().map(|(_, name)| name);
        assert_eq!(found.collect::<Vec<_>>(), names, "{command}");
    }

    #[test]
    fn events_have_the_names_of_redis() {
        check("set", false, Change::Value, &["set"]);
        check("xgroup|create", false, Change::Groups, &["xgroup-create"]);
        check("xreadgroup", false, Change::Groups, &[]);
        check("xadd", false, Change::Groups, &[]);
        check("xcfgset", false, Change::Groups, &[]);
        check("xreadgroup", false, Change::Consumer, &["xgroup-createconsumer"]);
        check("set", false, Change::Added, &["new"]);
        check("setex", true, Change::Value, &["set", "expire"]);
        check("expire", true, Change::Deadline, &["expire"]);
        check("expire", true, Change::Value, &["expire"]);
        check("persist", false, Change::Deadline, &["persist"]);
        check("expire", true, Change::Deleted, &["del"]);
        check("rename", false, Change::Deleted, &[]);
        check("rename", false, Change::Named("rename_to"), &["rename_to"]);
        check("lrem", false, Change::Deleted, &["lrem", "del"]);
        check("sinterstore", false, Change::Deleted, &["del"]);
        check("set", false, Change::Dropped, &[]);
        check("hdel", false, Change::Value, &["hdel"]);
        check("getdel", false, Change::Deleted, &["del"]);
        check("", false, Change::Value, &[]);
        check("", false, Change::Expired, &["expired"]);
    }

    #[test]
    fn only_some_subscriptions_match_events() {
        for name in ["*", "_?key*", "__keyevent@*__:expired", "__keyspace@0__:a", "[_]*"] {
            assert!(Events::may_match(Kind::Pattern, name.as_bytes()), "{name}");
        }
        for name in ["news.*", "", "__", "_x*"] {
            assert!(!Events::may_match(Kind::Pattern, name.as_bytes()), "{name}");
        }
        assert!(Events::may_match(Kind::Channel, b"__keyevent@0__:del"));
        assert!(
            !Events::may_match(Kind::Channel, b"*") && !Events::may_match(Kind::Shard, b"__key")
        );
    }

    #[test]
    fn letters_are_classes() {
        assert_eq!(bits(b'A') & bits_of(b"KEmn"), 0);
        assert_eq!(bits(b'A') & bits(b'x'), bits(b'x'));
        assert_eq!(bits(b'?'), 0);
    }
}
