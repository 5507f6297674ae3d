//! A standby's primary applies the records of an active engine, and passes its own to a replica.

use crate::engine_large::{KEYS, content, has_short_effect, random_step};
use crate::engine_ops::generate::{self, START_MS, steps};
use crate::engine_ops::{run, stored, words};
use crate::engine_replica::{config, engine, taken};
use bytes::Bytes;
use cluster::control::{HistoryId, Position};
use cluster::mutant::{ACTIVE, Mutant};
use cluster::record::{Epoch, Kind};
use cluster::slot::Group;
use cluster::standby::{Cursor, Pairing, Role, Step, Succession, Upstream};
use crabcache_engine::engine::{Engine, EngineOptions, Followed, Policy};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::Reply;
use proptest::prelude::proptest;
use std::cell::Cell;

const LINK: u64 = 7;
/// The standby's clock is far ahead, so that it would expire every key if it went by that.
const AHEAD: Time = Time(START_MS + 100_000_000);

struct Chain {
    active: Engine,
    standby: Engine,
    replica: Engine,
    /// Whether a short effect has reached the replica.
    has_short_effects: Cell<bool>,
}

impl Chain {
    fn new(options: &EngineOptions) -> Chain {
        let plain = EngineOptions { hash_seed: 1, ..EngineOptions::default() };
        let chain = Chain {
            active: engine(4, &plain),
            standby: engine(1, options),
            replica: engine(2, &EngineOptions::default()),
            has_short_effects: Cell::new(false),
        };
        Group::with_pinned().for_each(|group| chain.replica.become_replica(group));
        let pairing = Pairing { role: Role::Standby, link: LINK, ..Pairing::default() };
        chain.standby.all_shards().for_each(|it| chain.standby.set_pairing(it, pairing, AHEAD));
        for group in Group::all() {
            let (epoch, seq, time) = chain.active.log_position(group);
            chain.apply(group, Step::CopyEnd(Position { epoch, seq }, time), &Bytes::new());
        }
        chain
    }

    fn apply(&self, group: Group, step: Step, payload: &Bytes) {
        let at = (group, self.standby.log_position(group).0, LINK);
        assert_eq!(self.standby.apply_step(at, step, payload, AHEAD), Ok(()));
    }

    fn pass(&self) {
        for (header, payload) in taken(&self.active) {
            let position = Position { epoch: header.epoch, seq: header.seq };
            self.apply(header.group, Step::Records(position, header.time), &payload);
        }
        self.standby.lock(0).store().upkeep(AHEAD);
        for (header, payload) in taken(&self.standby) {
            self.has_short_effects.set(self.has_short_effects.get() || has_short_effect(&payload));
            assert_eq!(self.replica.follow(&header, &payload), Ok(Followed::Applied));
        }
    }
}

fn upstream(engine: &Engine, group: Group) -> Upstream {
    engine.group_states(&[group].into_iter().collect())[0].upstream
}

/// The keys of a group that have not expired, with their values and expiry times.
fn items(engine: &Engine, group: Group, now: u64) -> Vec<String> {
    let (mut items, mut from) = (Vec::new(), Some(0));
    while let Some(at) = from {
        let mut guard = engine.lock(usize::from(group.number()) % engine.shard_count());
        let store = &*guard.store();
        from = store.walk(group, at, 64, Time(now), |key, item| {
            items.push(format!("{:?}", (key, stored(engine, store, key, &item), item.deadline)));
        });
    }
    items.sort();
    items
}

proptest! {
    #![proptest_config(config(24))]

    #[test]
    fn a_standby_and_its_replica_equal_the_source(steps in steps(16, 300), often in 1usize..50) {
        let (chain, mut now) = (Chain::new(&EngineOptions::default()), START_MS);
        for (i, step) in steps.iter().enumerate() {
            match step {
                generate::Step::Do(words) => drop(run(&chain.active, words, Time(now))),
                generate::Step::Wait(ms) => now += ms,
                generate::Step::Upkeep => _ = chain.active.lock(i % 4).store().upkeep(Time(now)),
            }
            if i % often == 0 {
                chain.pass();
            }
        }
        chain.pass();
        for group in Group::all() {
            let expected = items(&chain.active, group, now);
            assert_eq!(items(&chain.standby, group, now), expected);
            assert_eq!(items(&chain.replica, group, now), expected);
            let (epoch, seq, _) = chain.active.log_position(group);
            let cursor = upstream(&chain.standby, group).cursor(LINK);
            assert_eq!(cursor, Cursor::After(Position { epoch, seq }));
        }
    }
}

#[test]
fn a_standby_and_its_replica_apply_records_that_refer_to_stored_data() {
    let (chain, mut random) = (Chain::new(&EngineOptions::default()), testkit::Rng::with_seed(1));
    for round in 0..300 {
        (0..4).for_each(|_| random_step(&chain.active, &mut random));
        chain.pass();
        for key in KEYS {
            let [active, standby, replica] =
                [&chain.active, &chain.standby, &chain.replica].map(|it| content(it, key));
            assert!(active == standby && active == replica, "{key} in round {round}");
        }
    }
    assert!(chain.has_short_effects.get());
}

#[test]
fn a_log_gets_a_new_id_after_a_restart_and_keeps_it_in_a_failover() {
    let [primary, replica] = [1, 2].map(|shards| engine(shards, &EngineOptions::default()));
    let (group, now) = (Group::new(0).expect("a group"), Time(START_MS));
    let peer = Some(HistoryId::from_random(9));
    let pairing = Pairing { peer, link: LINK, ..Pairing::default() };
    for engine in [&primary, &replica] {
        engine.all_shards().for_each(|shard| engine.set_pairing(shard, pairing, now));
    }
    replica.become_replica(group);
    let succession = |random| Some(Succession { continuous_since: Epoch(2), random });
    primary.succeed_primary(group, Epoch(2), succession(5), now);
    let records = taken(&primary);
    let kinds: Vec<Kind> = records.iter().map(|(header, _)| header.kind).collect();
    assert_eq!(kinds, [Kind::EpochStart, Kind::Effects]);
    for (header, payload) in &records {
        assert_eq!(replica.follow(header, payload), Ok(Followed::Applied));
    }
    replica.succeed_primary(group, Epoch(3), succession(6), now);
    assert_ne!(upstream(&primary, group), Upstream::default());
    assert_eq!(upstream(&replica, group), upstream(&primary, group));
}

#[test]
fn a_standby_takes_what_an_equal_cluster_can_hold_with_its_overdraft() {
    let (policy, max_memory) = (Policy::NoEviction, Some(32 << 20));
    let options = EngineOptions { policy, max_memory, ..EngineOptions::default() };
    let set = |engine: &Engine, key: usize| {
        let command = format!("SET {key} {}", "v".repeat(2000));
        let is_stored = !matches!(run(engine, &words(&command), Time(START_MS)), Reply::Error(_));
        (is_stored, taken(engine))
    };
    let equal = engine(1, &options);
    let plain = (0..100_000).position(|key| !set(&equal, key).0).expect("a full engine");
    // Transactions can add an eighth, and the same keys may take 2 % more memory elsewhere.
    let wanted = plain + plain / 8 + plain / 50;
    for mutant in [None, Some(Mutant::NoExtraMemoryForStandby), Some(Mutant::NoOverdraftForStandby)]
    {
        ACTIVE.set(mutant);
        let Chain { active, standby, .. } = Chain::new(&options);
        let is_refused = |key| {
            taken(&standby);
            set(&active, key).1.iter().any(|(header, payload)| {
                let position = Position { epoch: header.epoch, seq: header.seq };
                let at = (header.group, standby.log_position(header.group).0, LINK);
                standby
                    .apply_step(at, Step::Records(position, header.time), payload, AHEAD)
                    .is_err()
            })
        };
        let held = (0..100_000).position(is_refused).expect("a full standby");
        assert_eq!(held >= wanted, mutant.is_none(), "{mutant:?}: {held} keys for {plain}");
    }
}

#[test]
fn a_key_that_seems_expired_is_evicted_with_a_record_and_marks_its_group() {
    for policy in [Policy::TinyLfu, Policy::AllKeysLru, Policy::VolatileTtl] {
        let max_memory = Some(16 << 20);
        let chain = Chain::new(&EngineOptions { policy, max_memory, ..EngineOptions::default() });
        let set = |key: usize| {
            let command = format!("SET {key} {} PX 5000", "v".repeat(2000));
            assert!(!matches!(
                run(&chain.active, &words(&command), Time(START_MS)),
                Reply::Error(_)
            ));
        };
        (0..3000).for_each(set);
        chain.pass();
        chain.standby.set_limits(Some(4 << 20), None);
        (0..200).for_each(|_| chain.pass());
        let mut partial = 0;
        for group in Group::all() {
            let own = items(&chain.standby, group, START_MS);
            assert_eq!(own.len(), items(&chain.replica, group, START_MS).len(), "{policy:?}");
            let lacks_keys = own != items(&chain.active, group, START_MS);
            assert_eq!(upstream(&chain.standby, group).is_partial, lacks_keys, "{policy:?}");
            partial += usize::from(lacks_keys);
        }
        assert!(partial > 0, "{policy:?}");
    }
}
