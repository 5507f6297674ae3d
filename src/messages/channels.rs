//! Channels: who has subscribed to which, by name or by pattern. A channel exists while it has
//! subscribers.

use super::patterns::Patterns;
use super::{CountLog, Inbox, Message};
use crate::limits::SUBSCRIPTION_BYTES;
use bytes::Bytes;
use cluster::database::Database;
use crabcache_common::acl::User;
use crabcache_engine::engine::{Charges, MemoryClass, glob_match};
use crabcache_engine::limits::CLIENT_TABLE_BYTES_MIN;
use crabcache_protocol::command::Value;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::Notify;

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// SUBSCRIBE: a channel.
    Channel,
    /// PSUBSCRIBE: all channels that match a pattern.
    Pattern,
    /// SSUBSCRIBE: a channel of another namespace, which Redis keeps with the slot of its name.
    Shard,
    /// MONITOR: all commands. Its only name is `""`.
    Monitor,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 4] = [Kind::Channel, Kind::Pattern, Kind::Shard, Kind::Monitor];
}

/// Which subscribers receive a message.
#[derive(Clone, Copy)]
pub struct Audience<'a> {
    /// Only those that forward commands.
    only_forwarding: bool,
    /// Only those that see this database under this number.
    database: Option<(Database, u8)>,
    /// Only those that cover this key.
    key: Option<(Database, &'a [u8])>,
    /// Of restricted users, only those that pass this test.
    users: Option<&'a dyn Fn(&User) -> bool>,
}

impl<'a> Audience<'a> {
    /// All subscribers.
    pub const ALL: Audience<'a> =
        Audience { only_forwarding: false, database: None, key: None, users: None };
    /// Those that forward commands.
    pub const FORWARDING: Audience<'a> = Audience { only_forwarding: true, ..Audience::ALL };

    /// Leaves out the restricted users that fail a test.
    #[must_use]
    pub fn of_users(self, test: &'a dyn Fn(&User) -> bool) -> Audience<'a> {
        Audience { users: Some(test), ..self }
    }

    /// Leaves out the subscribers whose address does not serve this key.
    #[must_use]
    pub fn of_key(self, database: Database, key: &'a [u8]) -> Audience<'a> {
        Audience { key: Some((database, key)), ..self }
    }

    /// Divides the subscribers by the number under which they see a database.
    pub fn by_number_of(self, database: Database) -> impl Iterator<Item = (u8, Audience<'a>)> {
        let numbers = database.is_pinned().then_some(database.number()).into_iter().chain([0]);
        numbers.map(move |number| (number, Audience { database: Some((database, number)), ..self }))
    }

    fn includes(self, inbox: &dyn Inbox) -> bool {
        let sees = |(database, number)| inbox.numbering().shown(database) == Some(number);
        (!self.only_forwarding || inbox.forwards())
            && self.database.is_none_or(sees)
            && self.key.is_none_or(|(database, key)| inbox.covers(database, key))
            && self.users.is_none_or(|test| inbox.restricted_user().is_none_or(|user| test(&user)))
    }
}

/// All subscriptions of a node.
#[derive(Debug)]
pub struct Channels {
    table: RwLock<Table>,
    /// Most memory for subscriptions.
    bytes_max: usize,
    memory: Arc<Charges>,
    /// The counts for other nodes, once there are any. It is locked after `table`.
    count_log: Mutex<Option<CountLog>>,
    counts_are_due: Notify,
}

/// Receivers by client.
type Inboxes = BTreeMap<u64, Arc<dyn Inbox>>;

#[derive(Debug, Default)]
struct Table {
    /// For each [`Kind`], the receivers by name.
    names: [HashMap<Bytes, Inboxes>; Kind::ALL.len()],
    /// The names of [`Kind::Pattern`].
    patterns: Patterns,
    /// Memory of all subscriptions, approximately.
    bytes: usize,
    /// Number of clients with subscriptions to channels.
    clients: usize,
}

/// The node has no memory for another subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl Channels {
    /// Creates an empty table that may take `bytes_max`, and counts them in `memory`.
    pub fn new(bytes_max: usize, memory: Arc<Charges>) -> Channels {
        let (table, count_log, counts_are_due) = Default::default();
        Channels { table, bytes_max, memory, count_log, counts_are_due }
    }

    /// Most memory for subscriptions.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Calls `use_log` with the log of subscriber counts. If there is none yet, `starts` decides
    /// whether it is created.
    pub fn with_count_log<T>(
        &self,
        starts: bool,
        use_log: impl FnOnce(&mut CountLog) -> T,
    ) -> Option<T> {
        if starts && self.count_log.lock().is_none() {
            let (table, mut log) = (self.table.read(), CountLog::new(self.bytes_max));
            for kind in Kind::ALL {
                table.of(kind).iter().for_each(|(name, all)| log.set(kind, name, all.len()));
            }
            self.count_log.lock().get_or_insert(log);
        }
        self.count_log.lock().as_mut().map(use_log)
    }

    /// Has all changes of subscriber counts sent now, and returns the version of the last one.
    pub fn flush_counts(&self) -> u64 {
        let flush = |log: &mut CountLog| {
            if log.due() != log.flush() {
                self.counts_are_due.notify_one();
            }
            log.due()
        };
        self.with_count_log(false, flush).unwrap_or(0)
    }

    /// Returns after [`Channels::flush_counts`] has found changes.
    pub async fn counts_are_due(&self) {
        self.counts_are_due.notified().await;
    }

    /// Sends a message to all subscribers of a channel and returns their number. `kind` is that of
    /// the channel.
    pub fn publish(&self, kind: Kind, channel: &[u8], value: Value<'_>) -> usize {
        self.publish_to(Audience::ALL, kind, channel, value)
    }

    /// Like [`Channels::publish`], for some of the subscribers.
    pub fn publish_to(
        &self,
        to: Audience<'_>,
        kind: Kind,
        channel: &[u8],
        value: Value<'_>,
    ) -> usize {
        let table = self.table.read();
        let mut count = 0;
        if let Some(inboxes) = table.of(kind).get(channel) {
            let word: &[u8] = if kind == Kind::Shard { b"smessage" } else { b"message" };
            count += send(to, inboxes, &Message::with_value(&[word, channel], value));
        }
        if kind == Kind::Channel {
            for pattern in table.patterns.matching(channel) {
                let message = Message::with_value(&[b"pmessage", pattern, channel], value);
                count += send(to, &table.of(Kind::Pattern)[pattern], &message);
            }
        }
        count
    }

    /// Sends a message to subscribers of a name.
    pub fn send(&self, to: Audience<'_>, kind: Kind, name: &[u8], message: &Message) {
        if let Some(inboxes) = self.table.read().of(kind).get(name) {
            send(to, inboxes, message);
        }
    }

    /// Whether a client that forwards commands has a subscription for which `test` is true.
    pub fn any_forwarding(&self, test: impl Fn(Kind, &[u8]) -> bool) -> bool {
        let table = self.table.read();
        Kind::ALL.into_iter().any(|kind| {
            let mut chosen = table.of(kind).iter().filter(|(name, _)| test(kind, name));
            chosen.any(|(_, inboxes)| inboxes.values().any(|inbox| inbox.forwards()))
        })
    }

    /// The names with subscriptions of this kind that match a pattern, in order.
    pub fn names(&self, kind: Kind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let table = self.table.read();
        let names = table.of(kind).keys();
        let matches = |name: &&Bytes| pattern.is_none_or(|pattern| glob_match(pattern, name));
        let mut names: Vec<Bytes> = names.filter(matches).cloned().collect();
        names.sort_unstable();
        names
    }

    /// Maps and collects the names with subscriptions of this kind.
    pub fn map_names<T, C: FromIterator<T>>(&self, kind: Kind, map: impl Fn(&Bytes) -> T) -> C {
        self.table.read().of(kind).keys().map(map).collect()
    }

    /// Number of subscribers to a name.
    pub fn subscribers(&self, kind: Kind, name: &[u8]) -> usize {
        self.table.read().of(kind).get(name).map_or(0, Inboxes::len)
    }

    /// Number of clients with subscriptions to channels.
    pub fn clients(&self) -> usize {
        self.table.read().clients
    }

    /// Number of names with subscriptions of this kind.
    pub fn count(&self, kind: Kind) -> usize {
        self.table.read().of(kind).len()
    }
}

fn send(to: Audience<'_>, inboxes: &Inboxes, message: &Message) -> usize {
    let chosen = inboxes.values().filter(|inbox| to.includes(inbox.as_ref()));
    chosen.inspect(|inbox| inbox.push(message)).count()
}

impl Table {
    fn of(&self, kind: Kind) -> &HashMap<Bytes, Inboxes> {
        &self.names[kind as usize]
    }
}

/// The subscriptions of one client, which end when this is dropped.
#[derive(Debug)]
pub struct Subscriber {
    channels: Arc<Channels>,
    id: u64,
    inbox: Arc<dyn Inbox>,
    /// The names for each [`Kind`].
    names: [BTreeSet<Bytes>; Kind::ALL.len()],
    /// Their memory, approximately.
    bytes: usize,
}

impl Subscriber {
    /// Creates a subscriber without subscriptions. No other one may have this ID.
    pub fn new(channels: Arc<Channels>, id: u64, inbox: Arc<dyn Inbox>) -> Subscriber {
        Subscriber { channels, id, inbox, names: Default::default(), bytes: 0 }
    }

    /// Subscribes to a name, which may have been done before.
    ///
    /// # Errors
    /// If there is no memory for it.
    pub fn add(&mut self, kind: Kind, name: &[u8]) -> Result<(), Full> {
        if self.names[kind as usize].contains(name) {
            return Ok(());
        }
        let has_channels = self.has_channels();
        let mut table = self.channels.table.write();
        let bytes = table.bytes + cost(name);
        // Other clients cannot take the memory for the first few subscriptions of this one.
        if bytes > self.channels.bytes_max && self.bytes + cost(name) > CLIENT_TABLE_BYTES_MIN {
            return Err(Full);
        }
        self.bytes += cost(name);
        table.bytes = bytes;
        self.channels.memory.change(MemoryClass::Subscriptions, 0, cost(name));
        let known = table.of(kind).get_key_value(name).map(|(name, _)| name.clone());
        let name = known.unwrap_or_else(|| Bytes::copy_from_slice(name));
        if kind == Kind::Pattern {
            table.patterns.insert(&name);
        }
        let inboxes = table.names[kind as usize].entry(name.clone()).or_default();
        inboxes.insert(self.id, self.inbox.clone());
        self.channels.with_count_log(false, |log| log.set(kind, &name, inboxes.len()));
        self.names[kind as usize].insert(name);
        table.clients += usize::from(!has_channels && self.has_channels());
        Ok(())
    }

    /// Whether it has subscribed to anything but commands.
    fn has_channels(&self) -> bool {
        let mut kinds = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Monitor);
        kinds.any(|kind| !self.names[kind as usize].is_empty())
    }

    /// Ends a subscription, if there is one.
    pub fn remove(&mut self, kind: Kind, name: &[u8]) {
        let has_channels = self.has_channels();
        let Some(name) = &self.names[kind as usize].take(name) else { return };
        let mut table = self.channels.table.write();
        table.clients -= usize::from(has_channels && !self.has_channels());
        table.bytes -= cost(name);
        self.bytes -= cost(name);
        self.channels.memory.change(MemoryClass::Subscriptions, cost(name), 0);
        if let Some(inboxes) = table.names[kind as usize].get_mut(name) {
            inboxes.remove(&self.id);
            self.channels.with_count_log(false, |log| log.set(kind, name, inboxes.len()));
            if inboxes.is_empty() {
                let names = &mut table.names[kind as usize];
                names.remove(name);
                if names.capacity() > 4 * names.len() + 64 {
                    names.shrink_to(2 * names.len());
                }
                if kind == Kind::Pattern {
                    table.patterns.remove(name);
                }
            }
        }
    }

    /// The names of all subscriptions of this kind, in order.
    pub fn names(&self, kind: Kind) -> Vec<Bytes> {
        self.names[kind as usize].iter().cloned().collect()
    }

    /// Number of subscriptions of this kind.
    pub fn count(&self, kind: Kind) -> usize {
        self.names[kind as usize].len()
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for kind in Kind::ALL {
            self.names(kind).iter().for_each(|name| self.remove(kind, name));
        }
        if self.inbox.forwards() {
            self.channels.flush_counts();
        }
    }
}

/// Approximate memory of a subscription.
fn cost(name: &[u8]) -> usize {
    name.len() + SUBSCRIPTION_BYTES
}

#[cfg(test)]
mod tests {
    use super::{Channels, Full, Kind, Subscriber};
    use crate::messages::{Inbox, Message};
    use crabcache_protocol::command::Value;
    use crabcache_protocol::resp::Version;
    use parking_lot::Mutex;
    use std::sync::Arc;

    #[derive(Debug, Default)]
    struct Box(Mutex<Vec<String>>);

    impl Inbox for Box {
        fn push(&self, message: &Message) {
            let text = String::from_utf8_lossy(message.parts(Version::Resp3).head).into_owned();
            let words = text.split("\r\n").filter(|word| !word.starts_with('$')).skip(1);
            self.0.lock().push(words.collect::<Vec<_>>().join(" ").trim().to_owned());
        }
    }

    #[test]
    fn subscribers_receive_what_they_want_while_they_exist() {
        let channels = Arc::new(Channels::new(1000, Arc::default()));
        let inboxes = [Arc::new(Box::default()), Arc::new(Box::default())];
        let new = |i: usize| Subscriber::new(channels.clone(), i as u64, inboxes[i].clone());
        let (mut one, mut two) = (new(0), new(1));
        assert_eq!(one.add(Kind::Channel, b"news"), Ok(()));
        assert_eq!(one.add(Kind::Channel, b"news"), Ok(()));
        assert_eq!(two.add(Kind::Pattern, b"n*"), Ok(()));
        assert_eq!(two.add(Kind::Shard, b"news"), Ok(()));
        let publish = |kind, text: &[u8]| channels.publish(kind, b"news", Value::Slice(text));
        assert_eq!((publish(Kind::Channel, b"1"), publish(Kind::Shard, b"2")), (2, 1));
        assert_eq!(channels.clients(), 2);
        assert_eq!(*inboxes[0].0.lock(), ["message news 1"]);
        assert_eq!(*inboxes[1].0.lock(), ["pmessage n* news 1", "smessage news 2"]);
        assert_eq!(channels.names(Kind::Channel, Some(b"x*")), [""; 0]);
        one.remove(Kind::Channel, b"news");
        drop(two);
        assert_eq!((publish(Kind::Channel, b"3"), publish(Kind::Shard, b"4")), (0, 0));
        assert_eq!((channels.count(Kind::Channel), channels.table.read().bytes), (0, 0));
        assert_eq!(channels.clients(), 0);
        assert_eq!(one.add(Kind::Channel, &[b'x'; 3000]), Ok(()));
        assert_eq!(one.add(Kind::Channel, &[b'x'; 1000]), Err(Full));
        assert_eq!(new(1).add(Kind::Channel, b"news"), Ok(()));
    }
}
