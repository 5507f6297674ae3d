//! `migrate` and `import` copy large keys in pieces, and never leave a part of one under its name.

use crate::import::proxy::{Action, proxy};
use ::rdb::{Field, Value, Writer};
use testkit::import::{Connection, Run, migrate, noise, start_node};
use testkit::{Redis, eventually};

/// A proxy that reports a source without free memory, so that keys above 64 KiB count as large.
fn full(source: &str, mut intercept: impl FnMut(&str) -> Action + Send + 'static) -> String {
    proxy(source, move |command| match command {
        "INFO memory" => Action::bulk("used_memory:1\r\nmaxmemory:1\r\n"),
        _ => intercept(command),
    })
}

/// Fails DUMP, so that a key can only arrive in pieces.
fn without_dump(command: &str) -> Action {
    if command.starts_with("DUMP") { Action::Close } else { Action::Forward }
}

/// 300 commands in which `#` is a number and `@` a distinct text of 500 bytes.
fn repeated(template: &str) -> impl Iterator<Item = String> {
    (1..=300).map(move |n| template.replace('#', &n.to_string()).replace('@', &format!("{n:0500}")))
}

/// The field of `hash` that is read first, as a piece of its own.
fn first_field(source: &mut Connection) -> String {
    source.get::<(u64, Vec<String>)>("HSCAN hash 0 COUNT 1").1.remove(0)
}

#[test]
fn all_types_arrive_in_pieces() {
    let Some(redis) = Redis::start("") else { return };
    let ((_node, to, mut target), mut source) = (start_node(&[]), redis.connect());
    source.get_with::<()>("SET string", &[&noise(300_000)]);
    for template in [
        "RPUSH list @",
        "SADD set @",
        "ZADD zset #.1 @",
        "HSET hash # @",
        "XADD stream #-1 a @ a 2",
    ] {
        source.run(repeated(template));
    }
    source.run([
        "ZADD zset -inf low inf high",
        "EXPIRE list 100000",
        "EXPIRE string 100000",
        "XGROUP CREATE stream readers 0",
        "XGROUP CREATE stream late $",
        "XGROUP CREATECONSUMER stream late idle",
        "XREADGROUP GROUP readers first COUNT 20 STREAMS stream >",
        "XREADGROUP GROUP readers second COUNT 20 STREAMS stream >",
        "XCLAIM stream readers second 0 9-1 IDLE 3600000",
        "XTRIM stream MINID 4",
        "XDEL stream 30-1 300-1",
    ]);
    let from = full(&redis.address, without_dump);
    migrate(&from, &to, &[]).expect(0, &["copied: 6 keys"]);
    source.assert_same(&mut target);
    assert!(target.get::<i64>("TTL list") > 90_000 && target.get::<i64>("TTL string") > 90_000);
    assert_eq!(target.get::<i64>("TTL set"), -1);
    let idle: Vec<(String, String, u64, u64)> =
        target.get("XPENDING stream readers IDLE 3000000 - + 9");
    assert!(matches!(&idle[..], [(id, _, _, 2)] if id == "9-1"), "{idle:?}");

    target.run(["RPUSH list more"]);
    migrate(&from, &to, &[]).expect(1, &["already on the target: 5", "'list'", "another value"]);
    assert_eq!(target.get::<u64>("LLEN list"), 301);
    migrate(&from, &to, &["--replace"]).expect(0, &["copied: 6 keys"]);
    source.assert_same(&mut target);
}

#[test]
fn field_ttls_arrive_in_pieces() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.run(repeated("HSET hash # @"));
    source.run(["HEXPIRE hash 100000 FIELDS 2 1 300"]);
    migrate(&full(&from, without_dump), &to, &["--prefix", "new:"]).expect(0, &["copied: 1 keys"]);
    let ttls: (i64, i64, i64) = target.get("HTTL new:hash FIELDS 3 1 2 300");
    assert!(matches!(ttls, (90_000.., -1, 90_000..)), "{ttls:?}");
    assert_eq!((target.get("HLEN new:hash"), target.get("TTL new:hash")), (300, -1));
}

#[test]
fn distant_field_ttls_and_deleted_fields_do_not_hide_changes() {
    let ((_source, from, mut source), (_target, to, _)) = (start_node(&[]), start_node(&[]));
    source.run(repeated("HSET hash # @"));
    source.run(repeated("HEXPIRE hash 100000 FIELDS 1 #"));
    let deleting = full(&from, move |command| {
        if command.starts_with("HPTTL") {
            let field = first_field(&mut source);
            source.run([format!("HDEL hash {field}")]);
        }
        Action::Forward
    });
    migrate(&deleting, &to, &[]).expect(1, &["it kept changing"]);
}

#[test]
fn hash_arrives_although_its_first_piece_expires_on_the_target() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.run(repeated("HSET hash # @"));
    let field = first_field(&mut source);
    let (mut observer, mut is_first_piece, expiring) = (Connection::to(&to), false, field.clone());
    let from = full(&from, move |command| {
        if command.starts_with("HPTTL") && is_first_piece {
            return Action::Reply("*1\r\n:20\r\n".to_owned());
        }
        is_first_piece = command == "HSCAN hash 0";
        for key in observer.get::<Vec<String>>("KEYS *") {
            let exists = format!("HEXISTS {key} {expiring}");
            eventually("the field expires", || !observer.get::<bool>(&exists));
        }
        without_dump(command)
    });
    migrate(&from, &to, &[]).expect(0, &["copied: 1 keys"]);
    source.run([format!("HDEL hash {field}")]);
    source.assert_same(&mut target);
}

#[test]
fn import_keeps_the_fields_that_follow_expiring_ones() {
    const DEADLINE_MS: u64 = 1_700_000_000_000;
    let hash = |expiring: u32| {
        let field = |n: u32| Field {
            name: n.to_string().into_bytes(),
            value: noise(100_000),
            deadline_ms: (n < expiring).then_some(DEADLINE_MS),
        };
        Value::Hash((0..30).map(field).collect())
    };
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut writer = Writer::new(file.as_file(), 12).expect("a file");
    writer.item(0, b"some", None, &hash(25)).expect("a file");
    writer.item(0, b"all", None, &hash(30)).expect("a file");
    writer.finish().expect("a file");

    // By this clock the deadline is still ahead, so the fields are sent and expire on arrival.
    let (_target, to, mut target) = start_node(&[]);
    let to = proxy(&to, |command| match command {
        "TIME" => Action::Reply("*2\r\n+1600000000\r\n+0\r\n".to_owned()),
        _ => Action::Forward,
    });
    Run::of(&["import", &file.path().to_string_lossy(), "--address", &to]).expect(0, &[]);
    assert_eq!(target.get::<Vec<String>>("KEYS *"), ["some"]);
    let mut fields: Vec<u32> = target.get("HKEYS some");
    fields.sort_unstable();
    assert_eq!((fields, target.get("TTL some")), (vec![25, 26, 27, 28, 29], -1));
}

#[test]
fn interrupted_copy_leaves_only_an_expiring_temporary_key() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.run(repeated("RPUSH list @"));
    let failing = full(&from, |command| match command {
        "LRANGE list 7" => Action::Close,
        _ => Action::Forward,
    });
    let unreachable = proxy(&to, {
        let mut unlinks = 0;
        move |command| {
            unlinks += u32::from(command.starts_with("UNLINK"));
            if unlinks > 1 { Action::Close } else { Action::Forward }
        }
    });
    migrate(&failing, &unreachable, &[]).expect(1, &["lost the connection to the source"]);
    let (left,): (String,) = target.get("KEYS *");
    assert!(left.starts_with("crabcache-migrate:"), "{left}");
    assert!(target.get::<i64>(&format!("TTL {left}")) > 0);
    migrate(&full(&from, without_dump), &to, &[]).expect(0, &["copied: 1 keys"]);
    source.assert_same(&mut target);
}

#[test]
fn key_that_changes_is_copied_again_or_named() {
    let Some(redis) = Redis::start("") else { return };
    let ((_node, to, mut target), mut source) = (start_node(&[]), redis.connect());
    source.run(repeated("RPUSH list @"));
    let writing = |mut writes: u32| {
        let mut writer = redis.connect();
        full(&redis.address, move |command| {
            if command == "LRANGE list 7" && writes > 0 {
                writes -= 1;
                writer.run([format!("LSET list 2 changed{writes}")]);
            }
            Action::Forward
        })
    };
    migrate(&writing(9), &to, &[]).expect(1, &["(list), such as 'list': it kept changing"]);
    assert_eq!(target.get::<u64>("DBSIZE"), 0);
    migrate(&writing(1), &to, &["--allow-partial"]).expect(0, &["copied: 1 keys"]);
    source.assert_same(&mut target);
}

#[test]
fn pieces_that_the_target_loses_are_noticed() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.run(repeated("SADD set @"));
    let (mut evictor, mut pieces) = (Connection::to(&to), 0);
    let forgetful = proxy(&to, move |command| {
        pieces += u32::from(command.starts_with("SADD"));
        if command.starts_with("SADD") && pieces % 3 == 0 {
            evictor.run(["FLUSHALL"]);
        }
        Action::Forward
    });
    migrate(&full(&from, without_dump), &forgetful, &[]).expect(1, &["the target evicted or lost"]);
    assert_eq!(target.get::<u64>("DBSIZE"), 0);
}

#[test]
fn value_above_the_limit_is_named_and_the_rest_is_copied() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.get_with::<()>("SET long", &[&noise(1_100_000)]);
    source.run(repeated("SET key# value"));
    let small = proxy(&to, |command| match command {
        "CONFIG GET proto-max-bulk-len" => {
            Action::Reply("*2\r\n+proto-max-bulk-len\r\n+1048576\r\n".to_owned())
        }
        _ => Action::Forward,
    });
    migrate(&from, &small, &[]).expect(1, &["such as 'long'", "limit of 1 MiB", "relaxed"]);
    assert_eq!(target.get::<u64>("DBSIZE"), 300);
}

/// Commands that create a large `key`, and writes that a comparison must notice.
const CHANGES: [(&str, &[&str]); 6] = [
    ("APPEND key @", &["SETRANGE key 149999 x", "EXPIRE key 9000", "DEL key"]),
    ("RPUSH key @", &["LSET key -1 x", "RPOP key", "SET key x"]),
    ("SADD key @", &["SPOP key;SADD key x"]),
    ("ZADD key #.1 @ -inf low", &["ZADD key 0 low"]),
    ("HSET key # @", &["HSET key 7 x", "HDEL key 7", "HEXPIRE key 9000 FIELDS 1 7", "DEL key"]),
    (
        "XADD key #-1 a @",
        &[
            "XDEL key 300-1;XADD key * a 1",
            "XSETID key 900-0",
            "XGROUP SETID key group 0",
            "XGROUP CREATECONSUMER key group other",
            "XCLAIM key group reader 0 2-1",
        ],
    ),
];

#[test]
fn large_keys_are_compared_in_pieces_after_writes_to_the_source() {
    let Some(program) = Redis::reference() else { return };
    let (redis, (_node, to, _)) = (Redis::start_program(&program, ""), start_node(&[]));
    for (template, writes) in CHANGES {
        let copy = |write: &'static str| {
            let mut source = redis.connect();
            source.run(["DEL key"]);
            source.run(repeated(template));
            if template.starts_with("XADD") {
                source.run(["XGROUP CREATE key group 0"]);
                source.run(["XREADGROUP GROUP group reader COUNT 5 STREAMS key >"]);
            } else if template.starts_with("HSET") {
                source.run(["HEXPIRE key 9000 FIELDS 1 8"]);
            }
            let from = full(&redis.address, move |command| {
                if command.starts_with("FUNCTION LIST") {
                    source.run(write.split(';'));
                }
                without_dump(command)
            });
            println!("{template}, then {write}");
            migrate(&from, &to, &["--match=key", "--replace"])
        };
        copy("INCR other").expect(0, &["0 differ"]).expect_no("not checked");
        for write in writes {
            copy(write).expect(1, &["1 write during the copy", "1 differ"]);
        }
    }
}

#[test]
fn large_key_that_cannot_be_compared_is_accepted_only_if_the_check_is_denied() {
    let ((_source, address, _), (_target, to, _)) = (start_node(&[]), start_node(&[]));
    for (error, code, text) in [("ERR", 1, "1 large key could not"), ("NOPERM", 0, "not checked")] {
        let mut source = Connection::to(&address);
        source.run(repeated("RPUSH key @"));
        let to = proxy(&to, move |command| {
            source.run(["INCR other"]);
            match command.starts_with("LRANGE") {
                true => Action::Reply(format!("-{error} refused\r\n")),
                false => Action::Forward,
            }
        });
        let from = full(&address, without_dump);
        migrate(&from, &to, &["--match=key", "--replace", "--allow-unchecked"])
            .expect(code, &[text]);
    }
}
