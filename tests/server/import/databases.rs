//! How `migrate` copies and renumbers databases, and what it reports about a target that lacks
//! them, is full or fails over.

use crate::import::proxy::{Action, proxy};
use testkit::Redis;
use testkit::import::{Connection, Run, migrate, noise, start_node};

/// Stores each database's number under the same key.
fn fill(server: &mut Connection, databases: &[u8]) {
    server.run(databases.iter().flat_map(|n| [format!("SELECT {n}"), format!("SET key {n}")]));
}

/// The databases that have the key, with its value. Deletes all keys.
fn take(server: &mut Connection) -> Vec<(u8, u8)> {
    let value = |database| {
        server.run([format!("SELECT {database}")]);
        Some((database, server.get::<Option<u8>>("GET key")?))
    };
    let found = (0..=16).filter_map(value).collect();
    server.run(["FLUSHALL"]);
    found
}

#[test]
fn databases_keep_their_numbers_unless_they_are_mapped_or_chosen() {
    let Some(redis) = Redis::start("--databases 32") else { return };
    let ((_node, to, mut target), from) = (start_node(&[]), &redis.address);
    fill(&mut redis.connect(), &[0, 3, 16]);
    migrate(from, &to, &[]).expect(1, &["not copied: database 16 (1 keys)", "--map"]);
    assert_eq!(take(&mut target), [(0, 0), (3, 3)]);
    migrate(from, &to, &["--map", "0=16", "--map", "16=0"])
        .expect(0, &["databases: 16 as 0, 3, 0 as 16", "has 3 keys now, the target 3"]);
    assert_eq!(take(&mut target), [(0, 16), (3, 3), (16, 0)]);
    migrate(from, &to, &["--db", "3"]).expect(0, &["ignored: database 0 (1 keys), database 16"]);
    migrate(&format!("redis://{from}/3"), &format!("redis://{to}/7"), &[]).expect(0, &[]);
    assert_eq!(take(&mut target), [(0, 3), (7, 3)]);
    migrate(from, &to, &["--db", "5"]).expect(1, &["the chosen database 5 is empty"]);
    migrate(from, &to, &["--map", "16=3"]).expect(2, &["3 and 16 would both become database 3"]);
    migrate(from, &to, &["--map", "0=17"]).expect(2, &["databases 0 to 16"]);
    assert_eq!(take(&mut target), []);
}

#[test]
fn database_in_the_url_of_the_target_receives_database_0_if_that_is_the_only_one() {
    let Some(redis) = Redis::start("") else { return };
    let (_node, to, mut target) = start_node(&[]);
    let copy = |options: &[&str]| migrate(&redis.address, &format!("redis://{to}/1"), options);
    fill(&mut redis.connect(), &[0]);
    copy(&[]).expect(0, &["databases: 0 as 1"]);
    assert_eq!(take(&mut target), [(1, 0)]);
    fill(&mut redis.connect(), &[3]);
    for option in ["--replace", "--follow"] {
        copy(&[option]).expect(2, &["also has database 3 (1 keys)", "--db N"]);
    }
    assert_eq!(take(&mut target), []);
}

#[test]
fn one_node_is_both_source_and_target_with_one_login() {
    let (_node, address, mut server) = start_node(&[]);
    fill(&mut server, &[0, 3]);
    server.run(["ACL SETUSER default resetpass >secret"]);
    let copy = |database: u8| {
        let (from, to) = (format!("redis://{address}"), format!("redis://{address}/{database}"));
        let words = ["migrate", "--from", &from, "--to", &to];
        Run::with_environment(&words, &[("CRABCACHE_TOKEN", "secret")])
    };
    copy(0).expect(2, &["the same server, whose database 0 would be both read and written"]);
    copy(1).expect(0, &["copied: 1 keys", "0 as 1", "ignored: database 3"]).expect_no("database 1");
    copy(1).expect(0, &["already on the target: 1"]);
    server.run(["SELECT 1", "SET key 1"]);
    copy(1).expect(1, &["queues are not merged"]).expect_no("--allow-partial");
    assert_eq!(take(&mut server), [(0, 0), (1, 1), (3, 3)]);
}

#[test]
fn evictions_within_one_node_count_only_if_a_selected_key_disappears() {
    for loses_key in [false, true] {
        let (_node, address, mut server) = start_node(&["memory.max_items=500"]);
        server.run(["RPUSH rq:jobs a"]);
        let to = proxy(&address, move |command| {
            if command.starts_with("RESTORE") {
                server.run((0..1000).map(|n| format!("SET cached{n} 1")));
                if loses_key {
                    server.run(["DEL rq:jobs"]);
                }
            }
            Action::Forward
        });
        let run = migrate(&address, &format!("redis://{to}/1"), &["--match", "rq:*"]);
        match loses_key {
            false => run.expect(0, &["copied: 1 keys", "evicted keys meanwhile"]),
            true => run.expect(1, &["keys during the copy: raise"]),
        };
    }
}

#[test]
fn crabcache_source_is_copied_whole_whatever_its_info_lists() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    fill(&mut source, &[1, 16]);
    let from = proxy(&from, |command| match command {
        "INFO" => Action::bulk("crabcache_version:1\r\nevicted_keys:0\r\n"),
        _ => Action::Forward,
    });
    migrate(&from, &to, &[]).expect(0, &["databases: 1, 16"]);
    assert_eq!(take(&mut target), [(1, 1), (16, 16)]);
}

#[test]
fn port_without_database_16_serves_it_as_0() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    let to = proxy(&to, |command| match command {
        "SELECT 16" => Action::Reply("-ERR DB index is out of range\r\n".into()),
        _ => Action::Forward,
    });
    fill(&mut source, &[0, 1]);
    for options in [&[][..], &["--map", "0=16"]] {
        migrate(&from, &to, options).expect(0, &["databases: 1, 0 as 16"]);
        assert_eq!(take(&mut target), [(0, 0), (1, 1)]);
    }
    migrate(&from, &to, &["--map", "1=16"]).expect(2, &["would both become database 16"]);
    migrate(&to, &from, &[]).expect(1, &["the source's real database 0", "--allow-partial"]);
    for option in ["--allow-partial", "--db=0"] {
        migrate(&to, &from, &[option]).expect(0, &["the source's real database 0"]);
    }
}

#[test]
fn databases_that_the_target_refuses_or_that_appear_later_are_named() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    fill(&mut source, &[0, 1]);
    let to = proxy(&to, move |command| {
        if command.starts_with("RESTORE") {
            fill(&mut source, &[2]);
        }
        match command.starts_with("SELECT") {
            true => Action::Reply("-ERR not upgraded yet\r\n".into()),
            false => Action::Forward,
        }
    });
    let texts =
        ["database 1 (1 keys)", "ERR not upgraded yet", "database 2 (1 keys): it was empty"];
    migrate(&from, &to, &[]).expect(1, &texts);
    assert_eq!(take(&mut target), [(0, 0)]);
}

#[test]
fn all_keys_that_a_full_target_refuses_are_counted() {
    let (_source, from, mut source) = start_node(&[]);
    let (_target, to, mut target) =
        start_node(&["memory.max_memory=32MiB", "memory.policy=noeviction"]);
    let value = noise(50_000);
    source.run(["SELECT 2"]);
    (0..1000).for_each(|n| source.get_with::<()>(&format!("SET key{n}"), &[&value]));
    let texts = ["(string) in database 2, such as 'key", "OOM", "the target is full"];
    let output = migrate(&from, &to, &["--rate", "0"]).expect(1, &texts).output;
    let count = |line: &str| line.strip_prefix("not copied: ")?.split(' ').next()?.parse().ok();
    let missing: u64 = output.lines().filter_map::<u64, _>(count).sum();
    target.run(["SELECT 2"]);
    assert_eq!(target.get::<u64>("DBSIZE") + missing, 1000, "{output}");
}

#[test]
fn failover_of_the_target_may_undo_overwrites() {
    let ((_source, from, mut source), (_target, to, _)) = (start_node(&[]), start_node(&[]));
    fill(&mut source, &[0]);
    let to = proxy(&to, |command| match command.starts_with("WAIT") {
        true => Action::Reply("-UNCERTAIN Groups have failed over\r\n".into()),
        false => Action::Forward,
    });
    migrate(&from, &to, &[]).expect(0, &["copied: 1 keys"]);
    migrate(&from, &to, &["--replace"]).expect(1, &["had a failover", "old values"]);
}

#[test]
fn import_looks_up_its_keys_if_the_target_hides_its_evictions() {
    let Some(redis) = Redis::start("") else { return };
    let (_node, to, mut target) = start_node(&["memory.max_items=500"]);
    redis.connect().run((0..1000).map(|n| format!("SET key{n} 1")).chain(["SAVE".into()]));
    target.run(["ACL SETUSER default -info"]);
    let file = redis.directory().join("dump.rdb");
    Run::of(&["import", &file.to_string_lossy(), "--address", &to])
        .expect(1, &["such as 'key", "evicted or lost"]);
}
