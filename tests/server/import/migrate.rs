//! What `migrate` accepts as a source, and what it reports as left behind.

use crate::import::proxy::{Action, proxy};
use testkit::dataset::LIBRARY;
use testkit::import::{Connection, Run, migrate, noise, start_node};
use testkit::{Redis, eventually, ports};

fn keys(prefix: &str, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |n| format!("SET {prefix}{n} value"))
}

/// A reply to CLUSTER SLOTS: ranges with the address of their primary.
fn slots(ranges: &[(u16, u16, &str)]) -> Action {
    let range = |(first, last, address): &(u16, u16, &str)| {
        let port = address.rsplit(':').next().expect("a port");
        format!("*3\r\n:{first}\r\n:{last}\r\n*2\r\n$9\r\n127.0.0.1\r\n:{port}\r\n")
    };
    Action::Reply(format!("*{}\r\n{}", ranges.len(), ranges.iter().map(range).collect::<String>()))
}

#[test]
fn nearly_full_source_evicts_nothing() {
    let Some(redis) = Redis::start("--maxmemory-policy allkeys-lru") else { return };
    let ((_node, to, mut target), mut source) = (start_node(&[]), redis.connect());
    source.run(keys("small", 300));
    let value = noise(100_000);
    (0..150).for_each(|n| source.get_with::<()>(&format!("SET large{n}"), &[&value]));
    let limit = source.info("used_memory") * 100 / 95;
    source.run([format!("CONFIG SET maxmemory {limit}")]);
    migrate(&redis.address, &to, &[]).expect(0, &["copied: 450 keys"]);
    assert_eq!((source.info("evicted_keys"), target.get("DBSIZE")), (0, 450));
}

#[test]
fn evictions_on_the_source_are_reported() {
    let Some(redis) = Redis::start("--maxmemory-policy allkeys-lru") else { return };
    let ((_node, to, _), mut source) = (start_node(&[]), redis.connect());
    source.run(keys("key", 1));
    let to = proxy(&to, move |command| {
        if command.starts_with("RESTORE") {
            source.run(["CONFIG SET maxmemory 1", "PING", "CONFIG SET maxmemory 0"]);
        }
        Action::Forward
    });
    migrate(&redis.address, &to, &[]).expect(1, &["the source 127.0.0.1", "evicted 1 keys"]);
}

#[test]
fn evictions_on_the_target_are_reported_with_the_keys() {
    let ((_source, from, mut source), (_target, to, _)) =
        (start_node(&[]), start_node(&["memory.max_items=990"]));
    source.run(keys("key", 1000));
    migrate(&from, &to, &[]).expect(1, &["raise its memory.max_memory", "such as 'key"]);
}

#[test]
fn key_created_during_the_copy_is_named() {
    let ((_source, from, mut source), (_target, to, _)) = (start_node(&[]), start_node(&[]));
    source.run(keys("key", 1));
    let to = proxy(&to, move |command| {
        if command.starts_with("DUMP") {
            source.run(["SET late value"]);
        }
        Action::Forward
    });
    migrate(&from, &to, &[]).expect(1, &["not copied: 1 (key), such as 'late'"]);
}

#[test]
fn writes_to_copied_keys_are_reported() {
    let Some(redis) = Redis::start("") else { return };
    let ((_source, own, _), (_target, to, _)) = (start_node(&[]), start_node(&[]));
    let script = "EVAL return(redis.call('DEL',KEYS[1])) 1 key0";
    for from in [&redis.address, &own] {
        // The keys have been compared when the source is asked for its libraries.
        let copy = |commands: &[&'static str], option: &str| {
            let (mut source, commands) = (Connection::to(from), commands.to_vec());
            source.run(keys("key", 2));
            let from = proxy(from, move |command| {
                if command.starts_with("FUNCTION LIST") {
                    source.run(&commands);
                }
                Action::Forward
            });
            migrate(&from, &to, &["--replace", option])
        };
        for write in ["SET key0 other", "DEL key0", "EXPIRE key0 9000", script] {
            if write != script || cfg!(feature = "scripts") {
                copy(&[write], "--rate=0").expect(1, &["all equal", "1 write during the copy"]);
            }
        }
        copy(&["DEL key0"], "--allow-partial").expect(0, &["1 write during the copy"]);
        copy(&["GET key0", "PUBLISH a b"], "--rate=0").expect(0, &[]).expect_no("write");
        if *from == redis.address {
            copy(&["DEL missing"], "--rate=0").expect(0, &[]).expect_no("write");
            copy(&["DEL key0", "SAVE"], "--rate=0").expect(1, &["1 write during the copy"]);
        }
    }
}

/// Migrates, and calls `act` after the keys were compared.
fn migrate_and_then(from: &str, options: &[&str], mut act: impl FnMut() + Send + 'static) -> Run {
    let from = proxy(from, move |command| {
        if command.starts_with("FUNCTION LIST") {
            act();
        }
        Action::Forward
    });
    let (_target, to, _) = start_node(&[]);
    migrate(&from, &to, options)
}

#[test]
fn only_writes_to_the_selected_keys_make_a_copy_incomplete() {
    let Some(redis) = Redis::start("") else { return };
    let copy = |option, commands: &'static [&str]| {
        let mut source = redis.connect();
        source.run(["SELECT 1", "SET other 1", "SELECT 0", "SET key0 1", "SET key1 1"]);
        migrate_and_then(&redis.address, &[option], move || source.run(commands))
    };
    copy("--db=0", &["SELECT 1", "DEL other"]).expect(0, &["0 differ", "1 possible change"]);
    copy("--match=key*", &["SET foreign 1"]).expect(0, &["0 differ"]).expect_no("not checked");
    for write in [&["SET key0 2"], &["DEL key0"], &["EXPIRE key0 9000"]] {
        copy("--match=key*", write).expect(1, &["1 write during the copy", "--allow-partial"]);
    }
    copy("--db=1", &["SELECT 1", "SET other 2"]).expect(1, &["1 write during the copy"]);
    copy("--db=0", &["DEL key0"]).expect(1, &["1 write during the copy"]);
    copy("--match=*", &["SET key0 2"]).expect(1, &["1 write during the copy"]);
    redis.connect().run(["SETRANGE key2 5000000 large"]);
    copy("--match=key*", &["SET foreign 2"]).expect(0, &["0 differ"]).expect_no("not checked");
}

#[test]
fn expiries_on_a_replica_are_not_writes() {
    let Some(primary) = Redis::start("--repl-diskless-sync-delay 0") else { return };
    let upstream = primary.address.replace(':', " ");
    let Some(replica) = Redis::start(&format!("--replicaof {upstream}")) else { return };
    // A replica receives an expiry as this DEL, and TTLs are compared with a tolerance of 10 s.
    for (write, code, text) in [("DEL brief", 0, "1 possible change"), ("DEL key", 1, "1 write")] {
        let (mut source, mut copy) = (primary.connect(), replica.connect());
        source.run(["SET brief 1 EX 10", "SET key 1"]);
        eventually("both keys", || copy.get::<u64>("DBSIZE") == 2);
        let act = move || {
            source.run([write]);
            eventually("the deletion", || copy.get::<u64>("DBSIZE") == 1);
        };
        migrate_and_then(&replica.address, &[], act).expect(code, &[text]);
    }
}

#[test]
fn source_that_loses_its_counters_may_have_had_writes() {
    for (option, code) in [("--rate=0", 1), ("--allow-partial", 0)] {
        let (_source, from, mut source) = start_node(&[]);
        source.run(keys("key", 2));
        migrate_and_then(&from, &[option], move || source.run(["CONFIG RESETSTAT"]))
            .expect(code, &["reset its statistics during the copy"]);
    }
}

#[test]
fn read_only_user_copies_a_server_but_not_one_node_of_a_cluster() {
    let user = "--user reader on >secret ~* +@read +@connection";
    let Some(single) = Redis::start(user) else { return };
    let cluster = format!("{user} --cluster-enabled yes --cluster-port {}", ports::free_port());
    let Some(member) = Redis::start(&cluster) else { return };
    let (_node, to, _) = start_node(&[]);
    let url = |redis: &Redis| format!("redis://reader:secret@{}", redis.address);
    migrate(&url(&member), &to, &[]).expect(1, &["is part of a cluster", "+cluster|slots"]);
    single.connect().run(keys("key", 3));
    let unchecked = "not checked: whether the source has function libraries";
    migrate(&url(&single), &to, &[])
        .expect(1, &["copied: 3 keys", unchecked, "+function|list", "--allow-unchecked"]);
    single.connect().run(["ACL SETUSER reader +function|list"]);
    migrate(&url(&single), &to, &["--replace", "--allow-unchecked"])
        .expect(0, &["copied: 3 keys", "not checked: evictions"])
        .expect_no(unchecked);
    single.connect().run(["SELECT 2", "SET other value"]);
    migrate(&url(&single), &to, &["--allow-unchecked"]).expect(0, &["databases: 0, 2"]);
}

#[test]
fn writes_are_found_by_comparing_if_the_user_may_not_count_them() {
    let Some(redis) = Redis::start("--user reader on >secret ~* +@read +@connection") else {
        return;
    };
    let ((_node, to, _), mut source) = (start_node(&[]), redis.connect());
    source.run(keys("key", 2));
    let from = proxy(&redis.address, move |command| {
        if command.starts_with("FUNCTION LIST") {
            source.run(["SET key0 other"]);
        }
        Action::Forward
    });
    migrate(&format!("redis://reader:secret@{from}"), &to, &["--allow-unchecked"])
        .expect(1, &["1 write during the copy"]);
}

#[test]
fn keys_that_the_target_already_has_must_be_equal() {
    let Some(redis) = Redis::start("") else { return };
    let ((_node, to, mut target), mut source) = (start_node(&[]), redis.connect());
    source.run(["SET balance 1", "RPUSH jobs a", "SET lock 1 EX 9000", "SET same 1"]);
    source.get_with::<()>("RPUSH large", &[&noise(3 << 20), &noise(3 << 20)]);
    let file = redis.directory().join("dump.rdb").display().to_string();
    let tools = [&["migrate", "--from", &redis.address][..], &["import", &file]];
    let run = |tool: &[&str], option| Run::of(&[tool, &["-a", &to, "--rate=0", option]].concat());
    source.run(["SAVE"]);
    run(tools[0], "-q").expect(0, &[]);
    tools.iter().for_each(|tool| drop(run(tool, "-q").expect(0, &[])));

    source.run(["INCR balance", "RPUSH jobs b", "PERSIST lock", "RPUSH large c", "SAVE"]);
    for tool in tools {
        let texts = ["'balance'", "'jobs'", "'lock'", "'large'", "another value", "--replace"];
        run(tool, "--allow-unchecked").expect(1, &texts).expect_no("'same'");
        run(tool, "--allow-partial").expect(0, &["--replace overwrites them"]);
    }
    assert_eq!(target.get::<u8>("GET balance"), 1);
    run(tools[0], "--replace").expect(0, &[]);
    target.run(["ACL SETUSER default -dump"]);
    for tool in tools {
        run(tool, "-q").expect(1, &["not checked: whether", "already had", "--allow-unchecked"]);
        run(tool, "--allow-unchecked").expect(0, &["not checked: whether"]);
    }
}

#[test]
fn read_only_user_copies_a_cluster_with_only_the_slot_map() {
    let user = "--user reader on >secret ~* +@read +@connection +cluster|slots";
    let cluster = format!("{user} --cluster-enabled yes --cluster-port {}", ports::free_port());
    let Some(member) = Redis::start(&cluster) else { return };
    let ((_node, to, _), mut source) = (start_node(&[]), member.connect());
    source.run(["CLUSTER ADDSLOTSRANGE 0 16383"]);
    eventually("a cluster", || source.get::<String>("CLUSTER INFO").contains("cluster_state:ok"));
    source.run(keys("key", 3));
    migrate(&format!("redis://reader:secret@{}", member.address), &to, &[])
        .expect(1, &["copied: 3 keys", "not checked: half-moved slots", "+cluster|nodes"]);
}

#[test]
fn libraries_that_the_user_may_count_but_not_list_are_missing() {
    let Some(redis) = Redis::start("--user reader on >secret ~* +@read +@connection +info") else {
        return;
    };
    let ((_node, to, _), from) =
        (start_node(&[]), format!("redis://reader:secret@{}", redis.address));
    migrate(&from, &to, &[]).expect(0, &[]).expect_no("function libraries");
    redis.connect().get_with::<()>("FUNCTION LOAD", &[LIBRARY.as_bytes()]);
    migrate(&from, &to, &[]).expect(1, &["not copied: the function libraries", "+function|list"]);
}

#[cfg(feature = "scripts")]
#[test]
fn library_that_the_target_already_has_needs_no_right_to_load_it() {
    let (_source, from, mut source) = start_node(&[]);
    let (_target, to, mut target) = start_node(&[]);
    target.run(["ACL SETUSER writer on >secret ~* +@all -function|load"]);
    let to = format!("redis://writer:secret@{to}");
    source.get_with::<()>("FUNCTION LOAD", &[LIBRARY.as_bytes()]);
    migrate(&from, &to, &[]).expect(1, &["not copied: function library 'dataset': NOPERM"]);
    target.get_with::<()>("FUNCTION LOAD", &[LIBRARY.as_bytes()]);
    migrate(&from, &to, &[]).expect(0, &["already present: function library 'dataset'"]);
}

#[test]
fn function_libraries_are_copied_or_named() {
    let Some(redis) = Redis::start("") else { return };
    let ((_node, to, mut target), mut source) = (start_node(&[]), redis.connect());
    let from = &redis.address;
    migrate(from, &to, &[]).expect(0, &["no keys to copy"]);
    let code = b"#!lua name=tools\nredis.register_function('one', function() return 1 end)";
    source.get_with::<()>("FUNCTION LOAD", &[code]);
    migrate(from, &to, &["--match", "*"]).expect(0, &["ignored: function libraries 'tools'"]);
    if cfg!(feature = "scripts") {
        let other = b"#!lua name=other\nredis.register_function('one', function() return 2 end)";
        target.get_with::<()>("FUNCTION LOAD", &[other]);
        migrate(from, &to, &[]).expect(1, &["not copied: function library 'tools'"]);
        target.run(["FUNCTION FLUSH"]);
        migrate(from, &to, &[]).expect(0, &["function libraries: 1"]);
        assert_eq!(target.get::<u8>("FCALL one 0"), 1);
        migrate(from, &to, &[]).expect(0, &["already present: function library 'tools'"]);
        source.get_with::<()>("FUNCTION LOAD REPLACE", &[&[&code[..], b" -- new"].concat()]);
        migrate(from, &to, &[]).expect(1, &["library 'tools': the target has other code"]);
        migrate(from, &to, &["--replace"]).expect(0, &["function libraries: 1"]);
    }
}

#[test]
fn replica_without_a_link_is_refused() {
    let Some(redis) = Redis::start(&format!("--replicaof 127.0.0.1 {}", ports::free_port())) else {
        return;
    };
    let (_node, to, _) = start_node(&[]);
    migrate(&redis.address, &to, &[]).expect(1, &["link to its primary is down"]);
}

#[test]
fn moved_slots_and_dead_primaries_are_reported() {
    let Some(redis) = Redis::start("") else { return };
    let (_node, to, mut target) = start_node(&[]);
    redis.connect().run(keys("key", 3));
    let (live, dead) = (redis.address.clone(), format!("127.0.0.1:{}", ports::free_port()));
    let (expected, mut border) = (format!("some or all keys of {dead}"), 100);
    let from = proxy(&redis.address, move |command| match command {
        "CLUSTER SLOTS" => {
            border += 500;
            slots(&[(0, border, &dead), (border + 1, 16383, &live)])
        }
        _ => Action::Forward,
    });
    migrate(&from, &to, &[]).expect(1, &["slots moved during the copy", &expected]);
    assert_eq!(target.get::<u64>("DBSIZE"), 3);
}

#[test]
fn half_moved_slot_is_reported() {
    let Some(redis) = Redis::start("") else { return };
    let ((_node, to, _), address) = (start_node(&[]), redis.address.clone());
    redis.connect().run(keys("key", 3));
    let from = proxy(&redis.address, move |command| match command {
        "CLUSTER SLOTS" => slots(&[(0, 16383, &address)]),
        "CLUSTER NODES" => Action::bulk("a :1@2 myself,master - 0 0 1 connected 0-16383 [7->-b]\n"),
        _ => Action::Forward,
    });
    migrate(&from, &to, &[]).expect(1, &["copied: 3 keys", "in the middle of moving a slot"]);
}

#[test]
fn lost_keys_are_reported_if_evictions_cannot_be_checked() {
    let Some(redis) = Redis::start("--user reader on >secret ~* +@read +@connection") else {
        return;
    };
    let ((_node, to, _), mut evictor) = (start_node(&[]), redis.connect());
    evictor.run(keys("key", 3));
    let from = proxy(&redis.address, move |command| {
        if command.starts_with("SCAN") {
            evictor.run(["DEL key0"]);
        }
        Action::Forward
    });
    migrate(&format!("redis://reader:secret@{from}"), &to, &[])
        .expect(1, &["lost keys during the copy"]);
}

#[test]
fn replica_of_a_single_shard_leads_to_its_primary() {
    let (Some(primary), Some(replica)) = (Redis::start(""), Redis::start("")) else { return };
    let (_node, to, _) = start_node(&[]);
    primary.connect().run(keys("key", 3));
    let address = primary.address.clone();
    let from = proxy(&replica.address, move |command| match command {
        "INFO" => Action::bulk("redis_mode:cluster\r\nrole:slave\r\n"),
        "CLUSTER SLOTS" => slots(&[(0, 16383, &address)]),
        _ => Action::Forward,
    });
    migrate(&from, &to, &[]).expect(0, &["copied: 3 keys"]);
}

#[test]
fn connections_that_were_closed_while_idle_are_opened_again() {
    let (Some(first), Some(second)) = (Redis::start(""), Redis::start("")) else { return };
    let (_node, to, _) = start_node(&[]);
    let mut sources = [first.connect(), second.connect()];
    sources[0].run(keys("a", 2));
    sources[1].run(keys("b", 2));
    let addresses = [first.address.clone(), second.address.clone()];
    let from = proxy(&first.address, move |command| match command {
        "CLUSTER SLOTS" => slots(&[(0, 99, &addresses[0]), (100, 16383, &addresses[1])]),
        _ => Action::Forward,
    });
    let to = proxy(&to, move |command| {
        if command.starts_with("RESTORE") {
            sources.iter_mut().for_each(|source| source.run(["CLIENT KILL TYPE normal"]));
        }
        Action::Forward
    });
    migrate(&from, &to, &[]).expect(0, &["copied: 4 keys", "4 of the copied keys, all equal"]);
}

#[test]
fn field_ttls_survive_a_clock_difference() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.run(["HSET hash a 1 b 2", "HPEXPIREAT hash 4102444800000 FIELDS 1 a"]);
    let mut clock = Connection::to(&from);
    let from = proxy(&from, move |command| match command {
        "TIME" => {
            let behind = clock.get::<(u64, u64)>("TIME").0 - 86_400;
            Action::Reply(format!("*2\r\n$10\r\n{behind}\r\n$1\r\n0\r\n"))
        }
        _ => Action::Forward,
    });
    migrate(&from, &to, &[]).expect(0, &["all equal"]);
    let (a, b): (i64, i64) = target.get("HEXPIRETIME hash FIELDS 2 a b");
    assert_eq!(((a - 4_102_444_800 + 1800) / 3600, b), (24, -1));
}

#[test]
fn optional_commands_may_be_disabled() {
    let disabled = ["DBSIZE", "MEMORY", "TIME", "WATCH", "CLUSTER"];
    let options = disabled.map(|name| format!("--rename-command {name} hidden-{name}")).join(" ");
    let Some(redis) = Redis::start(&options) else { return };
    let ((_node, to, mut target), mut source) = (start_node(&[]), redis.connect());
    source.run(keys("key", 3).chain((0..1500).map(|n| format!("RPUSH long {n}"))));
    source.run(["HSET short a 1"]);
    migrate(&redis.address, &to, &[]).expect(0, &["copied: 5 keys"]);
    source.assert_same(&mut target);
}

#[test]
fn urls_carry_credentials_that_are_never_printed() {
    let Some(redis) = Redis::start("--requirepass s3cret:@/ --user app on >s3cret% ~* +@all")
    else {
        return;
    };
    let (_node, to, _) = start_node(&[]);
    let from = &redis.address;
    for credentials in [":s3cret%3A%40%2F", "s3cret%3A%40%2F", "default:s3cret:@/", "app:s3cret%25"]
    {
        let url = format!("redis://{credentials}@{from}");
        migrate(&url, &format!("redis://{to}/0"), &[]).expect(0, &[]).expect_no("s3cret");
    }
    let (good, wrong) =
        (format!("redis://app:s3cret%25@{from}"), format!("redis://:s3cret@{from}"));
    for (from, to, code, text) in [
        (wrong.as_str(), to.as_str(), 1, "cannot log in to the source"),
        (from, &to, 1, "cannot log in to the source"),
        (&good, &wrong, 1, "cannot log in to the target"),
        (&format!("{good}/one"), &to, 2, "not a number"),
        (&good, &format!("redis://:s3cret@{to}/17"), 2, "databases 0 to 16"),
    ] {
        migrate(from, to, &[]).expect(code, &[text]).expect_no("s3cret").expect_no("again");
    }
}

#[test]
fn port_that_closes_at_once_may_be_tls() {
    let (_node, to, _) = start_node(&[]);
    let from = proxy(&to, |_| Action::Close);
    migrate(&from, &to, &[]).expect(1, &["the source", "use --from-tls"]).expect_no("again");
}

#[test]
fn keys_that_a_crabcache_hides_from_the_user_count_as_missing() {
    let ((_source, from, mut source), (_target, to, _)) = (start_node(&[]), start_node(&[]));
    source.run(["ACL SETUSER app on >secret ~app:* +@all", "SET app:1 a"]);
    let from = format!("redis://app:secret@{from}");
    migrate(&from, &to, &[]).expect(0, &["copied: 1 keys"]);
    source.run(["SET other:1 b"]);
    for options in [&[][..], &["--match", "*:1"]] {
        migrate(&from, &to, options).expect(1, &["1 keys in database 0", "may not read"]);
    }
    migrate(&from, &to, &["--match", "app:[0-9]*"]).expect(0, &[]);
}

#[test]
fn source_that_cannot_report_memcached_flags_is_complete_only_without_a_listener() {
    let listener = testkit::memcached::listener(ports::free_port(), "");
    for (settings, code, text) in [(&[][..], 0, "copied: 1"), (&[&*listener], 1, "memcached flags")]
    {
        let ((_source, from, mut source), (_target, to, _)) =
            (start_node(settings), start_node(&[]));
        source.run(keys("key", 1));
        let from = proxy(&from, |command| match command.starts_with("mc ") {
            true => Action::Reply("-NOPERM no permissions\r\n".into()),
            false => Action::Forward,
        });
        migrate(&from, &to, &[]).expect(code, &[text]);
    }
}
