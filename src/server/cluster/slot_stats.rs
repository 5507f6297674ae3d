//! CLUSTER SLOT-STATS: the number of keys in each slot that this address serves and this node
//! stores. No counters are kept per slot, so the keys are counted on demand.

use super::super::Server;
use super::slot;
use crate::dispatch::{Answer, ClusterView, encoded};
use crate::worker::{Call, Pause, Session};
use cluster::group_set::GroupSet;
use cluster::slot::{Group, SLOTS, SLOTS_PER_GROUP};
use crabcache_engine::engine::Engine;
use crabcache_protocol::command::parse::{self, number};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{Args, Time};
use std::cmp::Reverse;
use std::ops::RangeInclusive;

const KEY_COUNT: &[u8] = b"key-count";
const INVALID_SLOT: &str = "ERR Invalid or out of range slot";
const UNKNOWN_METRIC: &str = "ERR Unrecognized sort metric for ORDERBY.";
const INVALID_LIMIT: &str =
    "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
const REPEATED: &str = "ERR Multiple filters of the same type are disallowed.";

/// Which slots are reported, and in which order.
#[derive(Clone, Debug)]
struct Query {
    slots: RangeInclusive<u16>,
    order: Order,
    limit: usize,
}

#[derive(Clone, Copy, Debug)]
enum Order {
    BySlot,
    FewestKeysFirst,
    MostKeysFirst,
}

impl Server {
    pub(super) fn slot_stats(
        &self,
        view: &ClusterView,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let query = Query::parse(call.args).map_err(|text| out.error(&text)).ok()?;
        let served = view.listener_map(session.entrance).groups();
        let (engine, led) = (self.shared.engine.clone(), served.intersection(view.keeps()));
        let (version, now) = (session.version, call.now);
        let reply = move || encoded(version, |out| write(&query.run(&engine, &led, now), out));
        if !call.may_wait {
            out.raw(&reply());
            return None;
        }
        // A walk over all keys would keep the worker's other clients waiting.
        let turn = self.slot_stats_turn.clone();
        session.answer_while_there(async move {
            let turn = turn.lock_owned().await;
            let counted = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                reply()
            });
            let stopping = |_| encoded(version, |out| out.error("ERR the node is shutting down"));
            counted.await.unwrap_or_else(stopping)
        });
        Some(Pause::Reply)
    }
}

impl Query {
    fn parse(words: Args<'_>) -> Result<Query, String> {
        let (filter, args) = (words.get(2), words.from(3));
        if filter.eq_ignore_ascii_case(b"orderby") {
            return Query::parse_order(args).map_err(str::to_owned);
        }
        if !filter.eq_ignore_ascii_case(b"slotsrange") || args.len() != 2 {
            return Err(parse::wrong_subcommand(words));
        }
        let slot_at = |at| number::integer(args.get(at)).and_then(slot).ok_or(INVALID_SLOT);
        let (first, last) = (slot_at(0)?.number(), slot_at(1)?.number());
        if first > last {
            return Err(format!(
                "ERR Start slot number {first} is greater than end slot number {last}"
            ));
        }
        Ok(Query { slots: first..=last, order: Order::BySlot, limit: SLOTS.into() })
    }

    fn parse_order(args: Args<'_>) -> Result<Query, &'static str> {
        let mut words = args.iter();
        if !words.next().is_some_and(|metric| metric.eq_ignore_ascii_case(KEY_COUNT)) {
            return Err(UNKNOWN_METRIC);
        }
        let (mut order, mut limit) = (None, None);
        while let Some(word) = words.next() {
            let is_repeated = if word.eq_ignore_ascii_case(b"asc") {
                order.replace(Order::FewestKeysFirst).is_some()
            } else if word.eq_ignore_ascii_case(b"desc") {
                order.replace(Order::MostKeysFirst).is_some()
            } else if word.eq_ignore_ascii_case(b"limit") {
                let count = number::integer(words.next().ok_or(errors::SYNTAX)?);
                let count = count.filter(|count| (1..=i64::from(SLOTS)).contains(count));
                limit.replace(count.ok_or(INVALID_LIMIT)? as usize).is_some()
            } else {
                return Err(errors::SYNTAX);
            };
            if is_repeated {
                return Err(REPEATED);
            }
        }
        let (order, limit) = (order.unwrap_or(Order::MostKeysFirst), limit.unwrap_or(SLOTS.into()));
        Ok(Query { slots: 0..=SLOTS - 1, order, limit })
    }

    /// The selected slots with their numbers of keys. Equal numbers are in the order of the slots.
    fn run(&self, engine: &Engine, led: &GroupSet, now: Time) -> Vec<(u16, u64)> {
        let groups = self.slots.start() / SLOTS_PER_GROUP..=self.slots.end() / SLOTS_PER_GROUP;
        let mut rows = Vec::new();
        for group in groups.filter_map(Group::new).filter(|group| led.contains(*group)) {
            let counts = (group.number() * SLOTS_PER_GROUP..).zip(engine.keys_per_slot(group, now));
            rows.extend(counts.filter(|(slot, _)| self.slots.contains(slot)));
        }
        match self.order {
            Order::BySlot => {}
            Order::FewestKeysFirst => rows.sort_by_key(|(_, keys)| *keys),
            Order::MostKeysFirst => rows.sort_by_key(|(_, keys)| Reverse(*keys)),
        }
        rows.truncate(self.limit);
        rows
    }
}

fn write(rows: &[(u16, u64)], out: &mut impl ReplyWriter) {
    out.array(rows.len());
    for (slot, keys) in rows {
        out.array(2);
        out.integer(i64::from(*slot));
        out.map(1);
        out.bulk(KEY_COUNT);
        out.integer(keys.cast_signed());
    }
}
