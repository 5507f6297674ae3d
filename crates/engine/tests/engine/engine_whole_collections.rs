//! A replica never shows a large collection that a command has stored as half built.

use crate::engine_ops::generate::START_MS;
use crate::engine_ops::{run, words};
use crate::engine_replica::{engine, taken};
use cluster::replication::Digester;
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::{Engine, EngineOptions, Followed};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::Reply;

const NOW: Time = Time(START_MS);

/// Executes a command, and checks that the replica equals the primary before or after it whenever
/// it has applied a record.
#[track_caller]
fn check_atomic(primary: &Engine, replica: &Engine, command: &str) {
    let digest = |engine: &Engine| {
        let counted = engine.digest(Slot::of(b"{t}").group(), NOW, &Digester::new(1));
        counted.expect("no concurrent change").1
    };
    let (name, before) = (&command[..command.len().min(40)], digest(primary));
    let reply = run(primary, &words(command), NOW);
    assert!(!matches!(reply, Reply::Error(_)), "{name}: {reply:?}");
    let after = digest(primary);
    assert_ne!(before, after, "{name}");
    for (header, payload) in taken(primary) {
        assert_eq!(replica.follow_at(&header, &payload, NOW), Ok(Followed::Applied));
        assert!([before, after].contains(&digest(replica)), "{name} is half applied");
    }
    assert_eq!(digest(replica), after, "{name}");
}

#[test]
fn replica_applies_a_stored_collection_at_once() {
    // Below and above the size up to which a collection is logged under the lock.
    for len in [600, 5000] {
        let options = EngineOptions::default();
        let (primary, replica) = (engine(2, &options), engine(2, &options));
        primary.keep_groups_apart();
        Group::all().for_each(|group| replica.become_replica(group));
        let members: String = (0..len).map(|i| format!(" member-{i:030}")).collect();
        let pairs: String = (0..len).map(|i| format!(" {i} member-{i:030}")).collect();
        let check = |command: &str| check_atomic(&primary, &replica, command);
        check(&format!("SADD {{t}}set{members}"));
        check(&format!("ZADD {{t}}sorted{pairs}"));
        check(&format!("HSET {{t}}hash{pairs}"));
        check("HEXPIRE {t}hash 100 FIELDS 1 7");
        check(&format!("XADD {{t}}stream 1-1{pairs}"));
        check("XGROUP CREATE {t}stream readers 0");
        check("SUNIONSTORE {t}out {t}set {t}missing");
        check("ZUNIONSTORE {t}out 2 {t}sorted {t}set");
        check("SORT {t}set ALPHA STORE {t}out");
        check("ZRANGESTORE {t}out {t}sorted 0 -1");
        for name in ["hash", "stream"] {
            check(&format!("COPY {{t}}{name} {{t}}{name}2"));
            // Only a copy from another group always logs the elements.
            run(&primary, &words(&format!("COPY {{t}}{name} {{u}}{name}")), NOW);
            check(&format!("COPY {{u}}{name} {{t}}{name}3"));
        }
    }
}
