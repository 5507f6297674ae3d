//! What releases before the one in `released.rs` offered, and programs can still use.

#![allow(deprecated, reason = "deprecated items must keep working")]

use super::{NOW, run, with_args};
use cluster::slot::Group;
use crabcache::command::reply::Reply;
use crabcache::command::spec::{KeyFlag, KeySpec};
use crabcache::config::{Join, Replication};
use crabcache::engine::{Engine, EngineOptions, Landing, Policy};

#[test]
fn a_key_spec_is_built_by_a_literal() {
    let flags = &[KeyFlag::Rw];
    let keys =
        KeySpec { first: 1, word: None, is_counted: false, last: -1, step: 2, flags, notes: None };
    let words = ["MSET", "a", "1", "b", "2"];
    assert_eq!(with_args(&words, |args| keys.positions(args).collect::<Vec<_>>()), [1, 3]);
}

#[test]
fn a_collection_outgrows_its_shard_without_becoming_tight() {
    let (max_memory, policy) = (Some(32 << 20), Policy::NoEviction);
    let engine =
        Engine::new(&EngineOptions { shards: 16, max_memory, policy, ..Default::default() });
    let push = format!("RPUSH list {}", "x".repeat(8 << 10));
    for length in 1..=1024 {
        assert_eq!(run(&engine, NOW, &push), Reply::Integer(length));
    }
    for shard in 0..engine.shard_count() {
        assert!(!engine.lock(shard).store().take_tight());
        engine.widen(shard);
    }
}

#[test]
fn renamed_items_keep_their_old_names() {
    let engine = Engine::new(&EngineOptions::default());
    let group = Group::all().next().unwrap();
    engine.open_log();
    assert!(!engine.lacks(group));
    engine.set_lacks(group);
    assert!(engine.lacks(group) && engine.is_incomplete(group));
    assert!(!engine.log_began_anew(group));
    let _: Option<Landing<'_>> = None;
}

#[test]
fn cluster_settings_have_defaults() {
    assert_eq!((Join::default(), Replication::default()), (Join::Token, Replication::Async));
}
