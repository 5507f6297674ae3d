//! When records may refer to stored data, and when they must repeat it.

use crate::engine_large::{
    NOW, apply, command, content, has_short_effect, logged_bytes, logging, records,
};
use crate::engine_ops::{run, run_by, words};
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{
    Access, Duty, Engine, EngineOptions, Followed, Policy, Reach, When,
};
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::command::reply::Reply;
use crabcache_protocol::command::{Metadata, Time};

const CHANGES: [&str; 3] = ["hexpire {a}h 9 fields 1 f", "pfadd {a}p new", "rename {a}s {a}t"];

/// An engine with the keys of [`CHANGES`], which all have a TTL of 100 seconds.
fn filled() -> Engine {
    let (engine, value) = (logging(&EngineOptions::default()), "v".repeat(1000));
    let elements: String = (0..500).map(|i| format!(" {i}")).collect();
    command(&engine, &format!("hset {{a}}h f {value}"));
    command(&engine, &format!("pfadd {{a}}p{elements}"));
    command(&engine, &format!("set {{a}}s {value}"));
    for key in ["h", "p", "s"] {
        command(&engine, &format!("expire {{a}}{key} 100"));
    }
    engine
}

#[test]
fn primary_and_replica_log_short_effects() {
    for line in CHANGES {
        let (primary, replica) = (filled(), logging(&EngineOptions::default()));
        Group::all().for_each(|group| replica.become_replica(group));
        let pass = || {
            let sent = records(&primary);
            for (header, payload) in &sent {
                assert_eq!(replica.follow_at(header, payload, NOW), Ok(Followed::Applied));
            }
            [sent, records(&replica)].map(|all| all.iter().any(|(_, it)| has_short_effect(it)))
        };
        assert_eq!(pass(), [false; 2]);
        command(&primary, line);
        assert_eq!(pass(), [true; 2], "{line}");
    }
}

#[test]
fn string_that_replicas_may_have_expired_is_logged_whole() {
    let engine = filled();
    // The log's time passes the deadlines, and then the clock goes back.
    run(&engine, &words("set {a}other v"), Time(NOW.0 + 200_000));
    records(&engine);
    for line in &CHANGES[1..] {
        command(&engine, line);
        assert!(logged_bytes(&engine) > 800, "{line}");
    }
}

#[test]
fn replica_prolongs_a_field_that_has_expired_by_its_own_clock() {
    let (primary, replica) = (filled(), logging(&EngineOptions::default()));
    Group::all().for_each(|group| replica.become_replica(group));
    for line in ["hexpire {a}h 1 fields 1 f", "hexpire {a}h 90 fields 1 f"] {
        command(&primary, line);
        let late = Time(NOW.0 + 50_000);
        for (header, payload) in records(&primary) {
            assert_eq!(replica.follow_at(&header, &payload, late), Ok(Followed::Applied));
        }
        let shard = replica.shard_of(&replica.key(b"a"));
        while replica.lock(shard).store().upkeep(late) {}
    }
    assert!(content(&primary, "{a}h") == content(&replica, "{a}h"));
}

#[test]
fn transaction_does_not_refer_to_a_large_value_that_it_replaces() {
    let (engine, replayed) = (logging(&Default::default()), Engine::new(&Default::default()));
    let [first, second] = ["1", "2"].map(|it| format!("set {{a}}1 {}", it.repeat(20_000)));
    let when = When { now: NOW, access: Access::Counted, duty: Duty::Any };
    let done = engine.transact(Reach::All, when, |transaction| {
        for line in [&first, "copy {a}1 {a}2", "rename {a}1 {a}3", &second] {
            run_by(&words(line), NOW, |one, out| transaction.run(one, out).expect("in reach"));
        }
    });
    assert_eq!(done, Ok(()));
    records(&engine).iter().for_each(|(header, payload)| apply(&replayed, header.group, payload));
    for key in ["{a}1", "{a}2", "{a}3"] {
        assert!(content(&engine, key) == content(&replayed, key), "{key}");
    }
}

#[test]
fn renamed_string_keeps_its_client_flags_in_the_log() {
    let (engine, replayed) = (logging(&Default::default()), Engine::new(&Default::default()));
    let metadata = Metadata { flags: 7, cas: 9, ..Metadata::NONE };
    let (mut set, value) = (Vec::new(), &[b'v'; 1000]);
    Effect::SetWith { key: b"{a}1", value, deadline: None, metadata }.encode(&mut set);
    apply(&engine, Slot::of(b"a").group(), &set);
    command(&engine, "rename {a}1 {a}2");
    records(&engine).iter().for_each(|(header, payload)| apply(&replayed, header.group, payload));
    for engine in [&engine, &replayed] {
        let key = engine.key(b"{a}2");
        let found = engine.lock(engine.shard_of(&key)).store().metadata(&key);
        assert_eq!(found, metadata.after_change());
    }
}

#[test]
fn log_stays_correct_when_a_write_evicts_the_data_that_it_would_refer_to() {
    let (max_memory, policy) = (Some(2 << 20), Policy::AllKeysRandom);
    let engine = logging(&EngineOptions { shards: 1, max_memory, policy, ..Default::default() });
    let replayed = Engine::new(&EngineOptions::default());
    let elements: String = (0..900).map(|i| format!(" {i}")).collect();
    let (mut random, mut whole) = (testkit::Rng::with_seed(1), 0);
    for i in 0..30_000 {
        let [key, other] = [(); 2].map(|()| format!("{{a}}{}", random.u64(..1500)));
        let line = match command(&engine, &format!("exists {key}")) {
            Reply::Integer(0) => format!("pfadd {key}{elements}"),
            _ if i % 4 == 0 => format!("pfadd {key} {i}"),
            _ if i % 4 == 1 => format!("rename {key} {other}"),
            _ => format!("copy {key} {other} replace"),
        };
        command(&engine, &line);
        for (header, payload) in records(&engine) {
            whole += usize::from(payload.len() > 1000 && !line.starts_with("pfadd"));
            apply(&replayed, header.group, &payload);
        }
        for key in [key, other] {
            assert!(content(&engine, &key) == content(&replayed, &key), "{key} in step {i}");
        }
    }
    assert!(whole > 0, "no command has evicted its source");
}
