//! Finds in the words of a blocking command what it waits for.

use crate::dispatch::{WaitKeys, Wants};
use cluster::database::Database;
use crabcache_protocol::command::parse::{self, Action};
use crabcache_protocol::command::types::streams::ReadOp;
use crabcache_protocol::command::types::{SeveralOp, Take};
use crabcache_protocol::command::{Args, Command, KeysOp, Time};
use smallvec::SmallVec;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// What the words of a command say about its wait.
#[derive(Default)]
pub(super) struct Wait<'a> {
    pub(super) timeout_ms: u64,
    /// Positions of the IDs that stand for the end of a stream, and of their keys.
    pub(super) ends: Vec<(usize, usize)>,
    /// The keys that it waits for.
    pub(super) names: SmallVec<&'a [u8], 2>,
    pub(super) wants: Wants,
}

impl Wait<'_> {
    /// Its keys in a database.
    pub(super) fn keys(&self, database: Database) -> WaitKeys {
        let names = self.names.iter().map(|name| Box::from(*name)).collect();
        WaitKeys { database, names, wants: self.wants }
    }

    /// `None` if the command does not wait.
    pub(super) fn of(args: Args<'_>) -> Option<Wait<'_>> {
        let Ok(Action::Data(Command::Keys(keys @ KeysOp::Typed(_, op)))) =
            parse::parse(args, Time(0), 0).map(|request| request.action)
        else {
            return None;
        };
        match op {
            SeveralOp::Wait(op) => {
                let (names, wants) = (keys.keys().take(op.take.sources_max()), wants_of(op.take));
                Some(Wait {
                    timeout_ms: op.timeout_ms,
                    ends: Vec::new(),
                    names: names.collect(),
                    wants,
                })
            }
            SeveralOp::Streams(op) => {
                let (read, claim) = ReadOp::parse(op.args, op.by_group).ok()?;
                let len = read.keys.len();
                let is_end = |i: &usize| read.ids.get(*i) == b"$";
                let ends =
                    (0..len).filter(is_end).map(|i| (read.ids_at + i, read.ids_at - len + i));
                // Unseeded, so that all nodes give the consumers of a group the same number.
                let hasher = BuildHasherDefault::<DefaultHasher>::default();
                let wants = read.group.map_or(Wants::Entries, |(group, _)| {
                    Wants::Deliveries(hasher.hash_one((group, claim)))
                });
                let names = read.keys.iter().collect();
                Some(Wait { timeout_ms: read.block?, ends: ends.collect(), names, wants })
            }
            _ => None,
        }
    }
}

/// What a command that takes elements waits for.
fn wants_of(take: Take) -> Wants {
    match take {
        Take::Value(_) | Take::Values(..) | Take::Move(..) => Wants::Values,
        Take::Member(_) | Take::Members(..) => Wants::Members,
    }
}
