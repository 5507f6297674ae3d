//! The keys of a node, in its engine and on its simulated disk. Each write adds one numbered key.

use cluster::control::Position;
use cluster::record::{GroupTime, Seq};
use cluster::slot::Group;
use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::parse::{Action, Request, parse};
use crabcache_protocol::command::reply::ReplyBuilder;
use crabcache_protocol::command::{Arg, Args, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The clock of expiry, which stands still because no key expires.
pub(crate) const WALL_TIME: Time = Time(1_800_000_000_000);

/// A hash tag for each group.
static TAGS: LazyLock<BTreeMap<Group, String>> = LazyLock::new(|| {
    let tags = (0..20_000).map(|number| format!("{{{number}}}"));
    let spread = tags.map(|tag| (cluster::slot::Slot::of(tag.as_bytes()).group(), tag));
    Group::with_pinned().map(|group| (group, "{}".to_owned())).chain(spread).collect()
});

/// Writes a key, and returns its place in the group's log.
pub(crate) fn write(engine: &Engine, group: Group, key: u64) -> Position {
    let text = format!("setv{}{key}", TAGS[&group]);
    let args =
        [(0, 3), (4, text.len() as u32), (3, 4)].map(|(start, end)| Arg::Span { start, end });
    let Ok(Request { action: Action::Data(command), .. }) =
        parse(Args::new(text.as_bytes(), &args), WALL_TIME, 0)
    else {
        panic!("SET is a command on data")
    };
    engine.database(group.database()).execute(&command, WALL_TIME, &mut ReplyBuilder::default());
    position(engine, group)
}

pub(crate) fn position(engine: &Engine, group: Group) -> Position {
    let (epoch, seq, _) = engine.log_position(group);
    Position { epoch, seq }
}

pub(crate) fn keys(engine: &Engine, group: Group) -> BTreeSet<u64> {
    let (mut keys, tag) = (BTreeSet::new(), &TAGS[&group]);
    if !engine.is_group_empty(group) {
        let slot = group.database().slot_of(tag.as_bytes());
        engine.database(group.database()).keys_in_slot(slot, WALL_TIME, |name| {
            keys.insert(str::from_utf8(&name[tag.len()..]).unwrap().parse().unwrap())
        });
    }
    keys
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
