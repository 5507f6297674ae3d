//! `restore --rdb` with dumps, append-only files and append-only directories.

use ::rdb::{Crc64, Entry, Stream, StreamId, Value, Writer};
use flate2::write::GzEncoder;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use testkit::import::{Connection, Run, noise, start_node};
use testkit::{Node, Redis, eventually, resp};

/// An expiry time in 2020.
const PAST_MS: u64 = 1_600_000_000_000;

/// The directory for one restore.
struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Scratch {
        Scratch(tempfile::tempdir().expect("a directory"))
    }

    fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    fn restore(&self, from: &Path, options: &[&str]) -> Run {
        let _ = fs::remove_dir_all(self.data());
        let [from, to] = [from, &self.data()].map(|path| path.display().to_string());
        Run::of(&[&["restore", "--rdb", &from, "--data-dir", &to], options].concat())
    }

    fn restore_bytes(&self, bytes: &[u8], options: &[&str]) -> Run {
        let file = self.0.path().join("input");
        fs::write(&file, bytes).expect("a file");
        self.restore(&file, options)
    }

    fn start(&self) -> (Node, Connection) {
        let (node, _, connection) = start_node(&[&format!("data.dir={}", self.data().display())]);
        node.until("its data is loaded", |client| {
            client.send_command(&["DBSIZE"]);
            !client.line().starts_with("-LOADING")
        });
        (node, connection)
    }
}

/// An RDB file of strings: database, key and expiry time.
fn dump(keys: &[(u64, &[u8], Option<u64>)]) -> Vec<u8> {
    let mut file = Writer::new(Vec::new(), 12).expect("memory");
    for (database, key, deadline) in keys {
        file.item(*database, key, *deadline, &Value::String(b"1".to_vec())).expect("memory");
    }
    file.finish().expect("memory")
}

/// An RDB file with this key, given as its type, name and value, before a string `last`.
pub(super) fn dump_with(item: &[u8]) -> Vec<u8> {
    let body = [b"REDIS0013", item, b"\x00\x04last\x01x\xff"].concat();
    [body.as_slice(), &Crc64::of(&body).to_le_bytes()].concat()
}

pub(super) fn commands(lines: &[&str]) -> Vec<u8> {
    lines.iter().flat_map(|line| resp(&line.split(' ').collect::<Vec<_>>())).collect()
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("memory")
}

/// Writes keys of all types, rewrites the append-only file, and changes them.
fn fill_append_only(source: &mut Connection) {
    source.run((0..50).map(|n| format!("SET key{n} old")));
    source.run(["RPUSH list a b", "SADD set a b c", "ZADD zset 1 a", "HSET hash a 1"]);
    source.run(["XADD stream 1-1 a 1", "XADD stream 2-1 a 2", "XGROUP CREATE stream readers 0"]);
    source.run(["XREADGROUP GROUP readers first COUNT 1 STREAMS stream >", "BGREWRITEAOF"]);
    eventually("the rewrite ends", || {
        source.info("aof_rewrite_in_progress") + source.info("aof_rewrite_scheduled") == 0
    });
    source.run((40..60).map(|n| format!("SET key{n} new EX 100000")));
    source.run(["DEL key0", "LMOVE list other LEFT RIGHT", "SPOP set", "HINCRBYFLOAT hash a 0.5"]);
    source.run(["MULTI", "INCR count", "ZINCRBY zset 2 a", "EXEC", "XADD stream * a 3"]);
    source.get_with::<()>("EVAL", &[b"redis.call('SET', 'scripted', 1)", b"0"]);
}

#[test]
fn append_only_directory_and_single_file_give_what_redis_has() {
    for preamble in ["yes", "no"] {
        let options =
            format!("--appendonly yes --appendfsync always --aof-use-rdb-preamble {preamble}");
        let Some(redis) = Redis::start(&options) else { return };
        let (mut source, scratch) = (redis.connect(), Scratch::new());
        fill_append_only(&mut source);
        let directory = redis.directory().join("appendonlydir");
        let manifest = directory.join("appendonly.aof.manifest");
        let names = ::rdb::parse_manifest(&fs::read_to_string(&manifest).unwrap()).unwrap();
        let parts: Vec<_> =
            names.iter().map(|name| fs::read(directory.join(name)).unwrap()).collect();

        scratch.restore(&directory.join(&names[0]), &[]).expect(1, &["55 items", &names[1]]);
        let (_node, to, mut target) = start_node(&[]);
        let import = |path: &Path| Run::of(&["import", &path.to_string_lossy(), "--address", &to]);
        import(&directory.join(&names[0])).expect(1, &["55 keys", &names[1]]);
        target.run(["FLUSHALL"]);
        import(&directory).expect(0, &["67 keys"]);
        source.assert_same(&mut target);
        scratch.restore(&manifest, &[]).expect(0, &["67 items"]);
        scratch.restore(&directory, &[]).expect(0, &["67 items"]);
        source.assert_same(&mut scratch.start().1);
        scratch.restore_bytes(&gzip(&parts.concat()), &[]).expect(0, &["67 items"]);
        source.assert_same(&mut scratch.start().1);
    }
}

#[test]
fn expiry_follows_the_order_of_the_commands() {
    let base = dump(&[(0, b"extended", Some(PAST_MS)), (0, b"counter", Some(PAST_MS))]);
    let tail = commands(&[
        "PEXPIREAT extended 4102444800000",
        "INCR counter",
        &format!("SET kept 1 PXAT {PAST_MS}"),
        "PERSIST kept",
        "SET relative 1 EX 100000",
        "HSET hash old 1 new 2",
        &format!("HPEXPIREAT hash {PAST_MS} FIELDS 2 old new"),
        "HPERSIST hash FIELDS 1 new",
        "XADD stream 1-1 a 1",
        "XGROUP CREATE stream readers 0",
        "XCLAIM stream readers first 0 1-1 TIME 1500000000000 RETRYCOUNT 1 FORCE JUSTID LASTID 1-1",
    ]);
    let scratch = Scratch::new();
    scratch.restore_bytes(&[base, tail].concat(), &[]).expect(0, &["5 items", "expired: 1 keys"]);
    let (_node, mut restored) = scratch.start();
    assert_eq!(restored.get::<u64>("EXISTS extended kept relative"), 3);
    assert_eq!(restored.get::<Vec<String>>("HKEYS hash"), ["new"]);
    let Ok(Value::Stream(stream)) = ::rdb::load(&restored.get::<Vec<u8>>("DUMP stream")) else {
        panic!("a stream")
    };
    assert_eq!(stream.groups[0].pending[0].delivered_ms, 1_500_000_000_000);
}

#[test]
fn commands_move_keys_between_databases() {
    let base = dump(&[(0, b"flushed", None), (1, b"moved", None), (2, b"swapped", None)]);
    let tail =
        commands(&["FLUSHDB", "SWAPDB 0 2", "SELECT 1", "COPY moved copied DB 0", "MOVE moved 0"]);
    let scratch = Scratch::new();
    scratch.restore_bytes(&[base, tail].concat(), &[]).expect(0, &["3 items"]);
    assert_eq!(scratch.start().1.get::<u64>("EXISTS swapped copied moved"), 3);
}

#[test]
fn entries_of_idempotent_producers_are_restored() {
    let file = commands(&[
        "XADD stream IDMP producer 1 1-1 a 1",
        "XADD stream MINID = 0-1 IDMPAUTO producer 2-1 a 2",
        "XADD stream 3-1 IDMPAUTO field",
        // Redis has suppressed these duplicates.
        "XADD stream IDMP producer 1 MAXLEN 0 * a 1",
        "XADD stream MINID 9-1 idmpauto producer * a 2",
        "XCFGSET stream IDMP-DURATION 500",
    ]);
    let scratch = Scratch::new();
    scratch.restore_bytes(&file, &[]).expect(0, &["1 items"]);
    assert_eq!(scratch.start().1.get::<u64>("XLEN stream"), 3);
}

#[test]
fn trimming_with_a_limit_is_replayed() {
    let file = commands(&[
        "XADD stream MAXLEN = 9 LIMIT 100 1-1 LIMIT 1",
        "XADD stream MINID = 0-1 LIMIT 100 2-1 a 2",
        "XADD stream 3 LIMIT 3",
        "XTRIM stream MINID = 2-1 LIMIT 100",
    ]);
    let scratch = Scratch::new();
    scratch.restore_bytes(&file, &[]).expect(0, &["1 items"]);
    assert_eq!(scratch.start().1.get::<u64>("XLEN stream"), 2);
}

#[test]
fn what_cannot_be_replayed_is_named() {
    let (scratch, start) = (Scratch::new(), commands(&["SET a 1"]));
    let whole = commands(&["SET b 2"]);
    for (tail, text) in [
        (commands(&["CF.ADD seen 1"]), "1 (command CF.ADD), such as 'seen'"),
        (commands(&["LPUSH a 1"]), "WRONGTYPE"),
        (commands(&["MULTI", "SET b 2"]), "middle of a transaction"),
        (whole[..whole.len() - 3].to_vec(), "middle of a command"),
        ([b"rubbish\r\n".as_slice(), &whole].concat(), "after the first 1 commands"),
        (resp(&["FUNCTION", "LOAD", "#!lua name=tools\n"]), "function libraries 'tools'"),
        (commands(&["SELECT 50", "SET b 2"]), "database 50 (1 keys)"),
    ] {
        scratch
            .restore_bytes(&[start.clone(), tail].concat(), &["--allow-truncated"])
            .expect(1, &["1 items", text]);
    }
}

#[test]
fn unusable_keys_are_named_and_the_rest_is_restored() {
    let scratch = Scratch::new();
    let array = b"\x1c\x03arr\x02\x01\x05\x00\x03\x02hi\x05\x01\x07\0\0\0\0\0\0\0";
    for (file, text) in [
        (dump_with(array), "'arr': values of type array are not supported"),
        (dump_with(b"\x14\x03set\x03bad"), "'set': a listpack is corrupt"),
        (dump_with(b"\x02\x03dup\x02\x01a\x01a"), "(set), such as 'dup'"),
        (dump(&[(0, &[b'k'; 40_000], None), (0, b"last", None)]), "longer than 32 KiB"),
    ] {
        let run = scratch.restore_bytes(&file, &[]).expect(1, &["1 items", text]);
        assert!(run.output.len() < 1000, "{}", run.output);
    }
    let unknown = dump_with(b"\x63\x03new\x00");
    scratch.restore_bytes(&unknown, &[]).expect(1, &["cannot read key 'new'", "type 99"]);
    assert!(!scratch.data().exists());
}

#[test]
fn stream_with_a_wrong_stated_length_is_restored() {
    let id = StreamId { ms: 7, seq: 0 };
    let entries = vec![Entry { id, fields: vec![(b"a".to_vec(), b"b".to_vec())] }];
    let stream = Value::Stream(Stream { entries, last_id: id, ..Stream::default() });
    let mut value = ::rdb::dump_for(&stream, 9).unwrap();
    value.truncate(value.len() - 10);
    // The value ends with its length, its last ID and the number of groups.
    let length_at = value.len() - 4;
    assert_eq!(std::mem::replace(&mut value[length_at], 3), 1);
    let scratch = Scratch::new();
    let file = dump_with(&[b"\x0f\x01s", &value[1..]].concat());
    scratch.restore_bytes(&file, &[]).expect(0, &["2 items"]);
    assert_eq!(scratch.start().1.get::<u64>("XLEN s"), 1);
}

#[test]
fn databases_keep_their_numbers_unless_they_are_mapped_or_chosen() {
    let file = dump(&[(0, b"a", None), (1, b"a", None), (1, b"b", None), (16, b"c", None)]);
    let scratch = Scratch::new();
    let keys = |expected: [&[&str]; 3]| {
        let (_node, mut restored) = scratch.start();
        for (database, expected) in [0, 1, 16].into_iter().zip(expected) {
            restored.run([format!("SELECT {database}")]);
            let mut keys: Vec<String> = restored.get("KEYS *");
            keys.sort();
            assert_eq!(keys, expected, "database {database}");
        }
    };
    let texts = ["3 items", "not restored: database 16 (1 keys)", "--map"];
    scratch.restore_bytes(&file, &[]).expect(1, &texts);
    keys([&["a"], &["a", "b"], &[]]);
    let swap = ["--map", "0=16", "--map", "16=0"];
    scratch.restore_bytes(&file, &swap).expect(0, &["databases: 16 as 0, 1, 0 as 16"]);
    keys([&["c"], &["a", "b"], &["a"]]);
    let with_commands = [file.clone(), commands(&["SWAPDB 1 16", "SELECT 1", "SET d 1"])].concat();
    scratch.restore_bytes(&with_commands, &swap).expect(0, &["5 items"]);
    keys([&["a", "b"], &["c", "d"], &["a"]]);
    scratch.restore_bytes(&file, &["--db", "1"]).expect(0, &["2 items"]);
    keys([&["a", "b"], &[], &[]]);
    for (options, code, text) in [
        (["--db", "3"], 1, "database 0 (1 keys), database 1"),
        (["--map", "0=1"], 2, "databases 0 and 1 would both become database 1"),
    ] {
        scratch.restore_bytes(&file, &options).expect(code, &[text]);
        assert!(!scratch.data().exists());
    }
}

#[test]
fn truncated_gzip_file_is_reported_as_such() {
    let scratch = Scratch::new();
    let value = Value::String(noise(5000));
    let mut file = Writer::new(Vec::new(), 12).expect("memory");
    file.item(0, b"key", None, &value).expect("memory");
    let sets: Vec<_> = (0..1000).flat_map(|n| resp(&["SET", &n.to_string(), "1"])).collect();
    for packed in [gzip(&file.finish().expect("memory")), gzip(&sets)] {
        for length in [5, packed.len() / 2, packed.len() - 1] {
            scratch
                .restore_bytes(&packed[..length], &["--allow-truncated"])
                .expect(1, &["gzip file is truncated"]);
        }
    }
    assert_eq!(scratch.start().1.get::<u64>("DBSIZE"), 1000);
}

#[test]
fn gzip_is_read_and_other_formats_are_explained() {
    let (scratch, file) = (Scratch::new(), dump(&[(0, b"a", None)]));
    let packed = gzip(&file);
    scratch.restore_bytes(&packed, &[]).expect(0, &["1 items"]);
    let mut corrupt = packed.clone();
    corrupt[packed.len() - 6] ^= 1;
    for (bytes, text) in [
        (corrupt.as_slice(), "checksum"),
        (&file[..file.len() - 1], "truncated"),
        (b"", "empty"),
        (b"\x28\xb5\x2f\xfd", "unpack it first"),
        (b"CRABBAK1", "--from"),
        (b"port 6379\n", "neither an RDB file nor an append-only file"),
    ] {
        scratch.restore_bytes(bytes, &[]).expect(1, &[text]);
        assert!(!scratch.data().exists());
    }
    scratch.restore(scratch.0.path(), &[]).expect(1, &["has no manifest"]);
    fs::write(scratch.0.path().join("a.manifest"), "file lost seq 1 type b\n").unwrap();
    scratch.restore(scratch.0.path(), &[]).expect(1, &["\"lost\", which is missing"]);
}

#[test]
fn truncated_foreign_and_newer_files_are_refused_before_anything_is_written() {
    let (scratch, (_node, to, mut target)) = (Scratch::new(), start_node(&[]));
    let (keys, log) = (dump(&[(0, b"a", None)]), commands(&["SET a 1", "SET b 2"]));
    let with_head = |head: &[u8]| [head, b"\x00\x01a\x01x\xff\0\0\0\0\0\0\0\0"].concat();
    for (bytes, text) in [
        (keys[..keys.len() - 1].to_vec(), "truncated"),
        (log[..log.len() - 1].to_vec(), "--allow-truncated"),
        ([&keys[..], &log[..5]].concat(), "--allow-truncated"),
        (commands(&["SET a 1", "MULTI", "SET b 2"]), "middle of a transaction"),
        (b"name,value\n".to_vec(), "neither"),
        (with_head(b"REDIS0015"), "newer"),
        (with_head(b"VALKEY081"), "newer"),
    ] {
        scratch.restore_bytes(&bytes, &[]).expect(1, &[text]);
        let file = scratch.0.path().join("input");
        Run::of(&["import", &file.to_string_lossy(), "--address", &to]).expect(1, &[text]);
        assert!(!scratch.data().exists() && target.get::<u64>("DBSIZE") == 0, "{text}");
    }
}
