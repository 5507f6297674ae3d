//! The keys of a node, in its engine and on its simulated disk. Each write adds one numbered key.

use cluster::control::Position;
use cluster::record::{GroupTime, Seq};
use cluster::slot::Group;
use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::parse::{Action, Request, parse};
use crabcache_protocol::command::reply::{Reply, ReplyBuilder};
use crabcache_protocol::command::{Arg, Args, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::LazyLock;

/// The clock of expiry, which stands still because no key expires.
pub(crate) const WALL_TIME: Time = Time(1_800_000_000_000);

/// A hash tag for each group.
static TAGS: LazyLock<BTreeMap<Group, String>> = LazyLock::new(|| {
    let tags = (0..20_000).map(|number| format!("{{{number}}}"));
    let spread = tags.map(|tag| (cluster::slot::Slot::of(tag.as_bytes()).group(), tag));
    Group::with_pinned().map(|group| (group, "{}".to_owned())).chain(spread).collect()
});

fn execute(engine: &Engine, group: Group, words: &[&str], reply: &mut ReplyBuilder) {
    let (text, mut end) = (words.concat(), 0);
    let span = |word: &&str| {
        let start = end;
        end += word.len() as u32;
        Arg::Span { start, end }
    };
    let args: Vec<_> = words.iter().map(span).collect();
    let Ok(Request { action: Action::Data(command), .. }) =
        parse(Args::new(text.as_bytes(), &args), WALL_TIME, 0)
    else {
        panic!("{words:?} is no command on data")
    };
    engine.database(group.database()).execute(&command, WALL_TIME, reply);
}

/// Writes a key, and returns its place in the group's log.
pub(crate) fn write(engine: &Engine, group: Group, key: u64) -> Position {
    let name = format!("{}{key}", TAGS[&group]);
    execute(engine, group, &["set", &name, "v"], &mut ReplyBuilder::default());
    position(engine, group)
}

pub(crate) fn position(engine: &Engine, group: Group) -> Position {
    let (epoch, seq, _) = engine.log_position(group);
    Position { epoch, seq }
}

/// Visits the number of each key of a group, as text.
fn visit_keys(engine: &Engine, group: Group, mut visit: impl FnMut(&[u8])) {
    let tag = &TAGS[&group];
    if !engine.is_group_empty(group) {
        let slot = group.database().slot_of(tag.as_bytes());
        engine.database(group.database()).keys_in_slot(slot, WALL_TIME, |name| {
            visit(&name[tag.len()..]);
            true
        });
    }
}

pub(crate) fn keys(engine: &Engine, group: Group) -> BTreeSet<u64> {
    let mut keys = Vec::new();
    visit_keys(engine, group, |it| keys.push(str::from_utf8(it).unwrap().parse().unwrap()));
    keys.into_iter().collect()
}

/// A sum that differs between different sets of keys, and takes less time than [`keys`].
pub(crate) fn digest(engine: &Engine, group: Group) -> u64 {
    let (mut sum, hasher) = (0_u64, BuildHasherDefault::<DefaultHasher>::default());
    visit_keys(engine, group, |it| sum = sum.wrapping_add(hasher.hash_one(it)));
    sum
}

pub(crate) fn contains(engine: &Engine, group: Group, key: u64) -> bool {
    let mut reply = ReplyBuilder::default();
    execute(engine, group, &["exists", &format!("{}{key}", TAGS[&group])], &mut reply);
    reply.finish() == [Reply::Integer(1)]
}

/// The complete replicas that a node starts with.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk(pub(crate) BTreeMap<Group, Replica>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Replica {
    pub(crate) position: Position,
    pub(crate) keys: BTreeSet<u64>,
}

impl Disk {
    pub(crate) fn load(&self) -> Engine {
        let engine = Engine::new(&EngineOptions { shards: 2, ..EngineOptions::default() });
        engine.open_log();
        for (&group, Replica { position, keys }) in &self.0 {
            keys.iter().for_each(|key| _ = write(&engine, group, *key));
            engine.set_log(group, position.epoch, position.seq, GroupTime(WALL_TIME.0));
        }
        engine
    }

    pub(crate) fn replica(&self, group: Group) -> Replica {
        self.0.get(&group).cloned().unwrap_or_default()
    }

    /// Drops the last records of each group, given where each key was written. A group that loses
    /// the beginning of its epoch is gone.
    pub(crate) fn cut(&mut self, records: u64, written: &BTreeMap<u64, Position>) {
        self.0.retain(|_, Replica { position, keys }| {
            let before = keys.len() as u64;
            position.seq = Seq(position.seq.0.saturating_sub(records));
            keys.retain(|key| written.get(key).is_none_or(|at| at <= position));
            before - keys.len() as u64 == records
        });
    }
}
