//! The log's thread with an engine before it: waiting for records, and the versions of segments.

use crate::engine_ops::{run, words};
use cluster::record::{Epoch, GroupTime, Seq};
use cluster::slot::Group;
use crabcache_common::config::{Wal, WalPolicy};
use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::{Time, Value};
use crabcache_wal::wal::collect::Collector;
use crabcache_wal::wal::files::SystemFiles;
use crabcache_wal::wal::lane::{Lane, LaneOptions};
use crabcache_wal::wal::log::{Hooks, Log};
use crabcache_wal::wal::recovery::verify;
use crabcache_wal::wal::segment::{file_name, version_of};
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

const NOW: Time = Time(1_700_000_000_000);

fn start(folder: PathBuf) -> (Arc<Engine>, Arc<Log>, JoinHandle<()>) {
    let options = LaneOptions { folder, first_number: 1, segment_bytes: 1 << 20, is_direct: true };
    let files = Arc::new(SystemFiles);
    let lane = Lane::open(files, options, Box::new(|| 7), Box::new(|| NOW.0)).expect("a lane");
    let engine = Arc::new(Engine::new(&EngineOptions::default()));
    engine.open_log();
    let wal = Wal { policy: WalPolicy::Sync, ..Wal::default() };
    let log = Arc::new(Log::new(engine.clone(), wal));
    let hooks = Hooks {
        on_state: Box::new(|_| {}),
        want_snapshot: Box::new(|| {}),
        last_snapshot_ms: None,
    };
    let thread = log.start(lane, Collector::default(), hooks).expect("a thread");
    (engine, log, thread)
}

#[test]
fn one_segment_of_version_11_takes_all_kinds_of_records() {
    let dir = tempfile::tempdir().expect("a directory");
    let folder = dir.path().join("wal");
    let (engine, log, thread) = start(folder.clone());
    let write = |lines: &[&str]| {
        lines.iter().for_each(|line| drop(run(&engine, &words(line), NOW)));
        let group = engine.key(b"a").group();
        let (epoch, seq, _) = engine.log_position(group);
        assert!(log.wait_durable(&[(group, epoch, seq)]).is_ok());
        let files = (1..).map_while(|number| fs::read(folder.join(file_name(number))).ok());
        files.map(|bytes| version_of(&bytes)).collect::<Vec<_>>()
    };
    let (value, elements) = ("v".repeat(500), String::from_iter((0..100).map(|i| format!(" {i}"))));
    let plain = [
        "set counter 42",
        &format!("set {{a}}old {value} pxat 4102444800000"),
        &format!("hset {{a}}hash lasting {value} expiring {value}"),
        &format!("pfadd {{a}}distinct{elements}"),
    ];
    assert_eq!(write(&plain), [11]);
    let short = [
        "rename {a}old {a}moved",
        "copy {a}moved {a}copied",
        "hpexpireat {a}hash 4102444800000 fields 2 lasting expiring",
        "hpersist {a}hash fields 1 lasting",
        "pfadd {a}distinct one two",
    ];
    assert_eq!(write(&short), [11]);
    assert_eq!(write(&["json.set {a}json $ 1", "bf.add {a}filter one"]), [11]);
    log.end();
    thread.join().expect("the thread ends");
    assert!(verify(&folder).expect("a readable log").is_sound());
}

#[test]
fn nobody_waits_for_records_of_a_log_that_has_begun_anew() {
    let dir = tempfile::tempdir().expect("a directory");
    let (engine, log, thread) = start(dir.path().join("wal"));
    let key = engine.key(b"key");
    let group = key.group();
    engine.become_primary(group, Epoch(1), NOW);
    for _ in 0..9 {
        let mut shard = engine.lock(engine.shard_of(&key));
        assert_eq!(shard.store().set(&key, Value::Slice(b"value"), None, NOW), Ok(()));
    }
    let (epoch, seq, _) = engine.log_position(group);
    let waits = |groups: Vec<(Group, Epoch, Seq)>| {
        let (log, (tell, told)) = (log.clone(), mpsc::channel());
        std::thread::spawn(move || tell.send(log.wait_durable(&groups).is_ok()));
        told.recv_timeout(Duration::from_secs(60))
    };
    assert_eq!(waits(vec![(group, epoch, seq)]), Ok(true));
    // All copies were lost, the group began anew elsewhere, and a copy of that comes.
    engine.begin_copy(group);
    engine.end_copy(group, Epoch(2), Seq(1), GroupTime(NOW.0));
    assert!(engine.log_position(group).1 < seq);
    assert_eq!(waits(vec![(group, epoch, seq)]), Ok(true), "it waits for ever");
    // Answers that depend on it never go.
    assert!(log.is_gone(group, seq) && !log.is_durable(group, seq));
    assert!(!log.is_gone(group, Seq(1)) && log.is_durable(group, Seq(1)));
    assert_eq!(waits(vec![(group, Epoch(2), Seq(1))]), Ok(true));
    log.end();
    thread.join().expect("the thread ends");
}
