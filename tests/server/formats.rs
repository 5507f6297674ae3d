//! What earlier versions stored opens whole: the data folder of a node that was killed, with a
//! snapshot and a log, and a backup. The files of each version were written by the commit that the
//! table in docs/internals/formats.md names for it.

use crabcache_wal::wal::backup::{Appendix, BackupWriter, verify};
use crabcache_wal::wal::segment::version_of;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use testkit::memcached::{GET, call};
use testkit::{Client, Node, eventually};

/// As long as the node had made it: what it had not written yet is zeros.
const SEGMENT_BYTES: u64 = 64 << 20;

fn files(version: u32) -> String {
    format!("{}/tests/data/format-{version}", env!("CARGO_MANIFEST_DIR"))
}

/// A node on a copy of the data folder, and one on what its backup is restored to.
fn each(version: u32, check: impl Fn(&mut Client)) {
    let (from, folder) = (files(version), tempfile::tempdir().expect("a folder"));
    let data = folder.path().join("data");
    for (part, file) in [("wal", "wal"), ("snapshots", "snap")] {
        fs::create_dir_all(data.join(part)).expect("a folder");
        let names = (1..=2).map(|number| format!("{number:020}.{file}"));
        let name = names.rev().find(|name| Path::new(&from).join(name).exists()).expect("a file");
        let to = data.join(part).join(&name);
        fs::copy(format!("{from}/{name}"), &to).expect("copied");
        if part == "wal" {
            let log = File::options().write(true).open(to).expect("it is there");
            log.set_len(SEGMENT_BYTES).expect("longer");
        }
    }
    check(&mut opened(&data).connect());
    // It has been opened, and perhaps written anew: again.
    check(&mut opened(&data).connect());

    let restored = folder.path().join("restored");
    let (backup, to) = (format!("{from}/backup.crab"), restored.display().to_string());
    let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
    // Before format 6, a backup had only keys.
    command.args(["restore", "--from", &backup, "--data-dir", &to, "--without=functions"]);
    let done = command.output().expect("the program runs");
    assert!(done.status.success(), "{done:?}");
    check(&mut opened(&restored).connect());
}

fn opened(folder: &Path) -> Node {
    let node = Node::start(&[&format!("data.dir={}", folder.display()), "wal.policy=sync"]);
    node.until("its data is loaded", |client| {
        client.send_command(&["STRLEN", "counter"]);
        client.line() == ":2"
    });
    node
}

fn strings(client: &mut Client) {
    for i in 0..200 {
        let found = client.text(&["GET", &format!("snapshot:{i}")]);
        let value = match i {
            7 => "value 7 and more".into(),
            8 => "Value 8".into(),
            _ => format!("value {i}"),
        };
        assert_eq!(found, value);
        assert_eq!(client.text(&["GET", &format!("log:{i}")]), format!("value {i}"));
    }
    client.check(&["GET", "counter"], "$2\r\n42\r\n");
    client.check(&["GET", "overwritten"], "$3\r\nnew\r\n");
    client.check(&["EXISTS", "deleted", "gone"], ":0\r\n");
    client.check(&["GET", "large"], &format!("$20480\r\n{}\r\n", "0123456789abcdef".repeat(1280)));
    client.check(&["PEXPIRETIME", "far"], ":4102444800000\r\n");
    client.check(&["PEXPIRETIME", "snapshot:9"], ":4102444800000\r\n");
    client.check(&["TTL", "persisted"], ":-1\r\n");
    client.check(&["MGET", "{a}1", "{a}2", "", "empty"], MANY);
    client.send(b"*2\r\n$3\r\nGET\r\n$10\r\nbinary\r\n\0\xff\r\n");
    client.expect([&b"$256\r\n"[..], &(0..=255).collect::<Vec<u8>>(), b"\r\n"].concat());
}

/// The files contain an expired key, which DBSIZE counts until maintenance has removed it.
fn holds_keys(client: &mut Client, count: usize) {
    eventually(&format!("{count} keys"), || {
        client.send_command(&["DBSIZE"]);
        client.line() == format!(":{count}")
    });
}

const PENDING: &str = "*4\r\n:2\r\n$3\r\n1-1\r\n$3\r\n1-3\r\n*1\r\n*2\r\n$2\r\nme\r\n$1\r\n2\r\n";

const MANY: &str = "*4\r\n$3\r\none\r\n$3\r\ntwo\r\n$14\r\nthe empty name\r\n$0\r\n\r\n";

/// The flag is in a field of the end marker that these files have too.
#[test]
fn no_earlier_backup_has_the_flag_of_an_incomplete_source() {
    for version in (1..=7).chain(9..=12) {
        let path = format!("{}/backup.crab", files(version));
        let facts = verify(path.as_ref(), &mut |_| {}).expect("a backup");
        assert!(!facts.has_incomplete_source, "{version}");
    }
}

/// A node of the previous release sends one of these versions, and no appendix.
#[test]
fn backup_has_the_current_version_whichever_the_node_sends() {
    let directory = tempfile::tempdir().expect("a directory");
    let copy = directory.path().join("copy.crab");
    for version in [5, 9, 10, 11] {
        let path = format!("{}/backup.crab", files(version));
        let sent = verify(path.as_ref(), &mut |_| {}).expect("a backup");
        let (bytes, mut out) = (fs::read(path).expect("a backup"), Vec::new());
        let mut writer = BackupWriter::new(&mut out, &copy, Appendix::default());
        writer.begin_part(&bytes[..sent.keys_end as usize]).expect("valid frames");
        writer.finish().expect("all groups");
        fs::write(&copy, &out).expect("space");
        let written = verify(&copy, &mut |_| {}).expect("a backup");
        assert_eq!((version_of(&out), written.items), (12, sent.items), "{version}");
    }
}

#[test]
fn what_version_1_stored_opens_whole() {
    each(1, |client| {
        strings(client);
        holds_keys(client, 410);
    });
}

#[test]
fn what_version_2_stored_opens_whole() {
    each(2, |client| {
        strings(client);
        for (command, answer) in [
            ("HGET hash field", "$5\r\nvalue\r\n"),
            ("HLEN hash", ":301\r\n"),
            ("HPEXPIRETIME hash FIELDS 2 field dying", "*2\r\n:-1\r\n:4102444800000\r\n"),
            ("HGETALL {a}small", "*2\r\n$1\r\na\r\n$1\r\n1\r\n"),
            ("LRANGE list 0 2", "*3\r\n$1\r\n0\r\n$1\r\n1\r\n$1\r\n2\r\n"),
            ("LLEN list", ":399\r\n"),
            ("SCARD set", ":300\r\n"),
            ("SMISMEMBER set 7 none", "*2\r\n:1\r\n:0\r\n"),
            ("SMEMBERS numbers", "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n"),
            ("ZSCORE sorted 7", "$3\r\n7.5\r\n"),
            ("ZRANGE sorted 0 1", "*2\r\n$1\r\n0\r\n$1\r\n1\r\n"),
            ("ZCARD sorted", ":299\r\n"),
            ("XLEN stream", ":50\r\n"),
            ("XRANGE stream 1-17 1-17", "*1\r\n*2\r\n$4\r\n1-17\r\n*2\r\n$1\r\nn\r\n$2\r\n17\r\n"),
            ("XPENDING stream group", PENDING),
            ("BITCOUNT bits", ":2\r\n"),
            ("PFCOUNT distinct", ":100\r\n"),
        ] {
            client.check(&command.split(' ').collect::<Vec<_>>(), answer);
        }
        holds_keys(client, 419);
    });
}

/// Its log has patches, a move, a copy, and a collection that was renamed to another group.
#[test]
fn what_version_3_stored_opens_whole() {
    each(3, |client| {
        for (command, answer) in [
            ("GET counter", "$2\r\n42\r\n"),
            ("STRLEN bits", ":25001\r\n"),
            ("BITCOUNT bits", ":11\r\n"),
            ("PFCOUNT distinct", ":3105\r\n"),
            ("ZCARD {a}moved", ":3001\r\n"),
            ("ZSCORE {a}moved later", "$2\r\n-1\r\n"),
            ("PEXPIRETIME {a}moved", ":4102444800000\r\n"),
            ("ZCARD elsewhere", ":3000\r\n"),
            ("ZRANK elsewhere member:2000", ":2000\r\n"),
            ("DBSIZE", ":5\r\n"),
        ] {
            client.check(&command.split(' ').collect::<Vec<_>>(), answer);
        }
    });
}

/// Its snapshot and its log both have pinned databases, with equal key names.
#[test]
fn what_version_4_stored_opens_whole() {
    each(4, |client| {
        for (database, keys) in [("0", 2), ("1", 5), ("2", 0), ("15", 1), ("16", 2)] {
            client.check(&["SELECT", database], "+OK\r\n");
            client.check(&["DBSIZE"], &format!(":{keys}\r\n"));
            assert!(keys == 0 || client.text(&["GET", "name"]) == database);
        }
        for (command, answer) in [
            ("HMGET renamed field later", "*2\r\n$5\r\nvalue\r\n$1\r\n1\r\n"),
            ("SELECT 1", "+OK\r\n"),
            ("LRANGE queue 0 -1", "*2\r\n$1\r\nb\r\n$1\r\nc\r\n"),
            ("LRANGE working 0 -1", "*1\r\n$1\r\na\r\n"),
            ("GET copied", "$1\r\n1\r\n"),
            ("PEXPIRETIME far", ":4102444800000\r\n"),
        ] {
            client.check(&command.split(' ').collect::<Vec<_>>(), answer);
        }
    });
}

/// Its snapshot and its log both have client flags and stored CAS tokens of memcached clients.
#[test]
fn what_version_5_stored_opens_whole() {
    each(5, |client| {
        holds_keys(client, 9);
        client.check(&["PEXPIRETIME", "log:far"], ":4102444800000\r\n");
        client.check(&["PEXPIRETIME", "snapshot:far"], ":4102444800000\r\n");
        client.reconnect();
        for part in ["snapshot", "log"] {
            // The last two tokens are computed, and clients may hold them across an upgrade.
            for (name, flags, cas, value) in [
                ("far", 300u32, 77, "far".into()),
                ("large", u32::MAX, 78, "0123456789abcdef".repeat(1280)),
                ("small", 1, 6_297_337_225_664_358_925, "small".into()),
                ("patched", 2, 1_977_221_796_430_783_658, format!("{}!", "p".repeat(100))),
            ] {
                let found = call(client, GET, [b"", format!("{part}:{name}").as_bytes(), b""]);
                assert_eq!(found.parts, [flags.to_be_bytes().into(), vec![], value.into_bytes()]);
                assert_eq!(found.cas, cas, "{name}");
            }
        }
    });
}

/// They are from a standby, which was made active before the last write.
#[test]
fn what_version_7_stored_opens_whole() {
    each(7, |client| {
        for (command, answer) in [
            ("GET counter", "$2\r\n42\r\n"),
            ("LRANGE list 0 -1", "*2\r\n$1\r\nb\r\n$1\r\nc\r\n"),
            ("PEXPIRETIME far", ":4102444800000\r\n"),
            ("DBSIZE", ":3\r\n"),
            ("SELECT 1", "+OK\r\n"),
            ("GET name", "$1\r\n1\r\n"),
        ] {
            client.check(&command.split(' ').collect::<Vec<_>>(), answer);
        }
    });
}

/// Only logs have this version. The first segment has version 5, and the second the short effects.
#[test]
fn what_version_8_stored_opens_whole() {
    let folder = tempfile::tempdir().expect("a folder");
    let log = folder.path().join("wal");
    fs::create_dir(&log).expect("a folder");
    for name in [1, 2].map(|number| format!("{number:020}.wal")) {
        let mut bytes = fs::read(format!("{}/{name}", files(8))).expect("a segment");
        bytes.resize(1 << 20, 0);
        fs::write(log.join(name), bytes).expect("written");
    }
    for _ in 0..2 {
        let node = opened(folder.path());
        let client = &mut node.connect();
        for command in ["GET {a}moved", "GET {a}copied", "HGET {a}hash expiring"] {
            assert_eq!(client.text(&command.split(' ').collect::<Vec<_>>()), "v".repeat(500));
        }
        for (command, answer) in [
            ("PEXPIRETIME {a}copied", ":4102444800000\r\n"),
            ("HPEXPIRETIME {a}hash FIELDS 2 lasting expiring", "*2\r\n:-1\r\n:4102444800000\r\n"),
            ("PFADD {a}distinct one two 0 99", ":0\r\n"),
            ("PFCOUNT {a}distinct", ":102\r\n"),
            ("DBSIZE", ":5\r\n"),
        ] {
            client.check(&command.split(' ').collect::<Vec<_>>(), answer);
        }
    }
}

/// Its snapshot and its log both have idempotent producers, whose entries lie in the future.
#[test]
fn what_version_9_stored_opens_whole() {
    each(9, |client| {
        for (command, answer) in [
            ("XADD stream IDMP p snapshot * a 1", "$15\r\n9999999999999-1\r\n"),
            ("XADD stream IDMPAUTO p * a 1", "$15\r\n9999999999999-2\r\n"),
            ("XADD stream IDMP q log * a 1", "$15\r\n9999999999999-3\r\n"),
            // These are its settings, so it forgets nothing.
            ("XCFGSET stream IDMP-DURATION 500 IDMP-MAXSIZE 7", "+OK\r\n"),
            ("XADD stream IDMP q log * a 1", "$15\r\n9999999999999-3\r\n"),
            ("XLEN stream", ":4\r\n"),
        ] {
            client.check(&command.split(' ').collect::<Vec<_>>(), answer);
        }
    });
}

/// Its snapshot has a small and a large document, and its log changes both.
#[test]
fn what_version_10_stored_opens_whole() {
    each(10, |client| {
        assert_eq!(client.text(&["JSON.GET", "small"]), r#"{"a":[1,2,"é"],"n":2.5}"#);
        assert_eq!(client.text(&["JSON.GET", "large", "$..n"]), "[11,12]");
        assert_eq!(client.text(&["JSON.GET", "log"]), "null");
        client.check(&["JSON.STRLEN", "large", "text"], ":20000\r\n");
        client.check(&["PEXPIRETIME", "small"], ":4102444800000\r\n");
    });
}

/// Its snapshot has two filters. Its log changes both, adds layers to one and creates a third.
#[test]
fn what_version_11_stored_opens_whole() {
    each(11, |client| {
        for key in ["growing", "fixed", "log"] {
            client.check(&["BF.MEXISTS", key, "a", "h", "z"], "*3\r\n:1\r\n:1\r\n:0\r\n");
            client.check(&["BF.CARD", key], ":8\r\n");
        }
        client.check(&["BF.INFO", "growing", "FILTERS"], "*1\r\n:3\r\n");
        client.check(&["PEXPIRETIME", "fixed"], ":4102444800000\r\n");
    });
}
