//! One dataset through every pair of source and target. Exit code 0 always means that the target
//! has everything and the source lost nothing.

use crate::follow::{DISKLESS, Follow, redis_cluster};
use std::collections::BTreeMap;
use testkit::dataset::LIBRARY;
use testkit::import::{Connection, Run, migrate, noise, start_node};
use testkit::nodes::Nodes;
use testkit::samples::incompressible;
use testkit::{Node, Redis, eventually, memcached, ports};

const ELEMENT_BYTES: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    CrabCache,
    Backup,
    Redis,
    Stream,
    Rdb,
    AppendOnly,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    CrabCache,
    Valkey,
    Directory,
    /// An exported RDB file, which a Valkey then loads.
    File,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Condition {
    Normal,
    FullSource,
    /// A target that has too little memory, with this policy.
    FullTarget(&'static str),
    /// A user of the target with these rules, and whether they allow everything that is needed.
    User(&'static str, bool),
    RateLimit,
    /// A user of the source with the documented commands, who may read these keys.
    SourceUser(&'static str),
    SourceRateLimit,
}

/// How the lines begin that `migrate --quiet` prints besides its failures.
const SUMMARY: [&str; 5] =
    ["copied: ", "function libraries: ", "the source has ", "compared: ", "databases: "];

const PAIRS: [(Source, &[Target]); 6] = [
    (Source::CrabCache, &[Target::File, Target::CrabCache, Target::Valkey]),
    (Source::Backup, &[Target::File, Target::CrabCache, Target::Valkey, Target::Directory]),
    (Source::Redis, &[Target::CrabCache, Target::Valkey]),
    (Source::Stream, &[Target::CrabCache, Target::Valkey]),
    (Source::Rdb, &[Target::CrabCache, Target::Valkey, Target::Directory]),
    (Source::AppendOnly, &[Target::CrabCache, Target::Valkey, Target::Directory]),
];

/// Writes small keys of all types to the selected database.
fn write_small_keys(server: &mut Connection) {
    server.run((0..30).map(|n| format!("SET app:string{n} {n} EXAT 4000000500")));
    server.run([
        "RPUSH app:list a b",
        "SADD app:set a 1",
        "ZADD app:zset 0.1 a -inf b",
        "PFADD app:sketch a b",
        "HSET app:hash a 1 b 2",
        "HEXPIREAT app:hash 4000000000 FIELDS 1 a",
        "XADD app:stream 1-1 a 1",
        "XADD app:stream 2-1 a 2",
        "XGROUP CREATE app:stream readers 0",
        "XREADGROUP GROUP readers first COUNT 1 STREAMS app:stream >",
    ]);
}

/// The small keys of the selected database, with their expiry times in units of 1,000 s.
fn small_keys(server: &mut Connection) -> BTreeMap<String, (rdb::Value, i64)> {
    let names = server.get::<Vec<String>>("KEYS *").into_iter().filter(|it| it != "app:large");
    let read = |name: String| {
        let expiry = server.get::<i64>(&format!("EXPIRETIME {name}")) / 1000;
        let mut value = server.value(&name);
        if let rdb::Value::Hash(fields) = &mut value {
            let deadlines = fields.iter_mut().filter_map(|field| field.deadline_ms.as_mut());
            deadlines.for_each(|ms| *ms = (*ms + 500_000) / 1_000_000);
        }
        (name, (value, expiry))
    };
    names.map(read).collect()
}

fn start_with_memcached(settings: &[&str]) -> (Node, String, u16) {
    let port = ports::free_port();
    let listener = memcached::listener(port, "");
    let (node, address, mut connection) = start_node(&[settings, &[&listener]].concat());
    eventually("loading", || connection.info("loading") == 0);
    (node, address, port)
}

/// The rules of the user who reads a running source.
fn reader_rules(source: Source, target: Target, condition: Condition) -> String {
    const MIGRATE: &str = "+@read +@connection +@transaction +info +time +cluster|slots \
        +cluster|nodes +function|list";
    match (condition, source, target) {
        (Condition::SourceUser(keys), _, Target::File) => {
            format!("{keys} +@observe +backup +function|dump")
        }
        (Condition::SourceUser(keys), Source::Stream, _) => {
            format!("{keys} {MIGRATE} +psync +replconf +role")
        }
        (Condition::SourceUser(keys), Source::CrabCache, _) => {
            format!("{keys} {MIGRATE} +crabcache|status +backup|indexes")
        }
        (Condition::SourceUser(keys), ..) => format!("{keys} {MIGRATE}"),
        (Condition::SourceRateLimit, _, Target::File) => "~* +@all rate:3/s".into(),
        (Condition::SourceRateLimit, ..) => "~* +@all rate:100/s".into(),
        _ => "~* +@all".into(),
    }
}

fn throttled(server: &mut Connection) -> Option<String> {
    server.get::<redis::InfoDict>("INFO errorstats").get("errorstat_THROTTLED")
}

/// The dataset in a Redis, in a CrabCache, and in their files.
struct Origins {
    redis: Redis,
    crab: (Node, String, u16),
    valkey: String,
    large: Vec<Vec<u8>>,
}

impl Origins {
    fn new(large_bytes: usize) -> Option<Origins> {
        let valkey = Redis::all_programs().into_iter().find(|it| it.contains("valkey"))?;
        let options = format!(
            "{DISKLESS} --appendonly yes --auto-aof-rewrite-percentage 0 --rdbcompression no"
        );
        let redis = Redis::start_program(&Redis::reference()?, &options);
        let (bytes, crab) = (noise(2 * ELEMENT_BYTES), start_with_memcached(&[]));
        let large = bytes.windows(ELEMENT_BYTES).take(large_bytes / ELEMENT_BYTES).map(Vec::from);
        let all = Origins { redis, crab, valkey, large: large.collect() };
        for mut server in [all.redis.connect(), Connection::to(&all.crab.1)] {
            server.get_with::<()>("FUNCTION LOAD", &[LIBRARY.as_bytes()]);
            write_small_keys(&mut server);
            server.run(["SELECT 3"]);
            write_small_keys(&mut server);
            all.large.iter().for_each(|it| server.get_with::<()>("RPUSH app:large", &[it]));
        }
        memcached::fill(&mut memcached::connect(all.crab.2), "app:item");
        all.redis.connect().run(["SAVE", "CONFIG SET appendonly no"]);
        let backup = all.path(Source::Backup);
        Run::of(&["backup", "--to", &backup, "--address", &all.crab.1, "--rate", "0"])
            .expect(0, &[]);
        Some(all)
    }

    fn path(&self, source: Source) -> String {
        let name = match source {
            Source::Backup => "backup",
            Source::Rdb => "dump.rdb",
            _ => "appendonlydir",
        };
        self.redis.directory().join(name).display().to_string()
    }

    fn address(&self, source: Source) -> &str {
        match source {
            Source::CrabCache | Source::Backup => &self.crab.1,
            _ => &self.redis.address,
        }
    }

    fn url(&self, source: Source) -> String {
        format!("redis://reader:secret@{}", self.address(source))
    }

    /// Copies to a running server. Returns whether the exit code is 0, and the output.
    fn send(&self, source: Source, to: &str) -> (bool, String) {
        let run = match source {
            Source::CrabCache | Source::Redis => {
                migrate(&self.url(source), to, &["--rate=0", "-q"])
            }
            Source::Stream => {
                return Follow::start(&self.url(source), to, &["--rate=0"]).load_and_stop();
            }
            _ => Run::of(&["import", &self.path(source), "--address", to, "--rate=0", "-q"]),
        };
        (run.is_success(), run.output)
    }

    /// Writes to a directory, if the target is not a running server.
    fn write_files(&self, source: Source, target: Target, path: &str) -> Option<Run> {
        let from = match source {
            Source::CrabCache => format!("--address={}", self.url(source)),
            Source::Backup => format!("--from={}", self.path(source)),
            _ => format!("--rdb={}", self.path(source)),
        };
        let file = format!("--rdb={path}/dump.rdb");
        match target {
            Target::Directory => Some(Run::of(&["restore", &from, "--data-dir", path])),
            Target::File => {
                Some(Run::of(&["export", &from, &file, "--for=valkey", "--rate=0", "-q"]))
            }
            Target::CrabCache | Target::Valkey => None,
        }
    }

    fn check_all_pairs(&self, condition: Condition) {
        for (source, targets) in PAIRS {
            let is_server = matches!(source, Source::CrabCache | Source::Redis | Source::Stream);
            let applies = |target: &&Target| match condition {
                Condition::Normal => true,
                Condition::FullSource | Condition::SourceUser(_) => is_server,
                Condition::SourceRateLimit => source == Source::CrabCache,
                Condition::RateLimit => **target == Target::CrabCache,
                _ => matches!(target, Target::CrabCache | Target::Valkey),
            };
            targets.iter().filter(applies).for_each(|it| self.check(source, *it, condition));
        }
    }

    fn check(&self, source: Source, target: Target, condition: Condition) {
        eprintln!("{source:?} to {target:?}, {condition:?}");
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().display().to_string();
        let mut original = Connection::to(self.address(source));
        let rules = reader_rules(source, target, condition);
        original.run([format!("ACL SETUSER reader reset on >secret {rules}")]);
        let throttled_before = throttled(&mut original);
        let written = self.write_files(source, target, &path);
        let mut settings = Vec::from_iter(written.is_some().then(|| format!("data.dir={path}")));
        let mut options = format!("--dir {path}");
        if let Condition::FullTarget(policy) = condition {
            settings
                .extend(["databases.max_memory=3=4MiB".into(), format!("memory.policy={policy}")]);
            options += &format!(" --maxmemory 3mb --maxmemory-policy {policy}");
        }
        let is_crab = matches!(target, Target::CrabCache | Target::Directory);
        let crab =
            is_crab.then(|| start_with_memcached(&Vec::from_iter(settings.iter().map(|it| &**it))));
        let valkey = (!is_crab).then(|| Redis::start_program(&self.valkey, &options));
        let address = crab.as_ref().map(|it| &it.1).or(valkey.as_ref().map(|it| &it.address));
        let address = address.expect("a target");
        let mut copy = Connection::to(address);
        copy.run(["ACL SETUSER app on >secret +@all"]);
        match condition {
            Condition::User(rules, _) => copy.run([format!("ACL SETUSER app {rules}")]),
            Condition::RateLimit => {
                copy.run(["ACL SETUSER app ~* rate:100/s", "CONFIG SET guard.wait 0s"])
            }
            _ => copy.run(["ACL SETUSER app ~*"]),
        }
        let (is_success, output) = match written {
            Some(run) => (run.is_success(), run.output),
            None => self.send(source, &format!("redis://app:secret@{address}")),
        };
        let has_items = matches!(source, Source::CrabCache | Source::Backup);
        if condition == Condition::SourceRateLimit {
            assert_ne!(throttled(&mut original), throttled_before);
        }
        assert_eq!(original.info("evicted_keys"), 0);
        // Key patterns do not apply to a replication stream.
        let hides_keys = source != Source::Stream
            && matches!(condition, Condition::SourceUser(keys) if keys != "~*");
        if hides_keys || matches!(condition, Condition::FullTarget(_) | Condition::User(_, false)) {
            let reasons = ["is full", "evicted", "may not access", "may not read", "NOPERM"];
            return assert!(
                !is_success && reasons.iter().any(|it| output.contains(it)),
                "{output}"
            );
        }
        // Only CrabCache can store the flags of memcached items.
        let loses_flags = has_items && !is_crab;
        assert_eq!(
            (is_success, output.contains("memcached")),
            (!loses_flags, loses_flags),
            "{output}"
        );
        for line in output.lines().filter(|line| loses_flags && !line.contains("memcached")) {
            assert!(SUMMARY.iter().any(|start| line.starts_with(start)), "{output}");
        }
        if let Some((.., port)) = crab.as_ref().filter(|_| has_items) {
            let items = |port| memcached::contents(&mut memcached::connect(port), "app:item");
            assert!(items(*port) == items(self.crab.2));
        }
        self.assert_copied(&mut original, &mut copy, is_crab);
    }

    fn assert_copied(&self, original: &mut Connection, copy: &mut Connection, keeps_stale: bool) {
        assert_eq!(copy.get::<u8>("FCALL dataset_answer 0"), 42);
        for select in ["SELECT 0", "SELECT 3"] {
            original.run([select]);
            copy.run([select]);
            let mut expected = small_keys(original);
            // These are the items that `memcached::fill` leaves stale.
            for n in (1..40).step_by(5).filter(|_| !keeps_stale) {
                expected.remove(&format!("app:item{n}"));
            }
            assert_eq!(small_keys(copy), expected);
        }
        assert_eq!(copy.get::<usize>("LLEN app:large"), self.large.len());
        for (index, element) in self.large.iter().enumerate().rev().step_by(7) {
            assert!(copy.get::<Vec<u8>>(&format!("LINDEX app:large {index}")) == *element);
        }
    }
}

#[test]
fn every_pair_copies_everything_including_a_key_of_100_mb() {
    let Some(origins) = Origins::new(100_000_000) else { return };
    origins.check_all_pairs(Condition::Normal);
}

#[test]
fn every_pair_succeeds_exactly_if_its_limits_allow_a_complete_copy() {
    let Some(origins) = Origins::new(6_000_000) else { return };
    for condition in [
        Condition::FullTarget("noeviction"),
        Condition::FullTarget("allkeys-lru"),
        Condition::User("~app:* -info", true),
        Condition::User("~app:s*", false),
        Condition::RateLimit,
    ] {
        origins.check_all_pairs(condition);
    }
    let mut redis = origins.redis.connect();
    let limit = redis.info("used_memory") + (1 << 20);
    redis.run([format!("CONFIG SET maxmemory {limit} maxmemory-policy allkeys-lru")]);
    // The dataset has 113 keys, and a node begins to evict slightly below its limit.
    Connection::to(&origins.crab.1).run(["CONFIG SET memory.max_items 125"]);
    origins.check_all_pairs(Condition::FullSource);
}

#[test]
fn every_running_source_is_read_within_the_limits_of_its_user() {
    let Some(origins) = Origins::new(1_500_000) else { return };
    Connection::to(&origins.crab.1).run(["CONFIG SET guard.wait 0s"]);
    origins.check_all_pairs(Condition::SourceUser("~*"));
    origins.check_all_pairs(Condition::SourceRateLimit);
    origins.check_all_pairs(Condition::SourceUser("~app:s*"));
}

#[test]
fn clusters_of_redis_and_valkey_are_targets() {
    let (_node, from, mut source) = start_node(&[]);
    write_small_keys(&mut source);
    source.get_with::<()>("FUNCTION LOAD", &[LIBRARY.as_bytes()]);
    for (n, piece) in noise(1_200_000).chunks(12_000).enumerate() {
        source.get_with::<()>("XADD app:stream * field", &[piece]);
        source.get_with::<()>(&format!("HSET app:hash {n}"), &[piece]);
    }
    // The first is the installed Redis, which may be too old for TTLs of fields.
    for program in Redis::all_programs().iter().skip(1) {
        let cluster = redis_cluster(program, 2);
        migrate(&from, &cluster[0].address, &[]).expect(0, &["36 keys now, the target 36"]);
        let mut found = BTreeMap::new();
        for mut primary in cluster.iter().map(Redis::connect) {
            assert_eq!(primary.get::<u8>("FCALL dataset_answer 0"), 42);
            found.extend(small_keys(&mut primary));
        }
        assert!(found == small_keys(&mut source), "{program}");

        let redis = Redis::start_program(program, DISKLESS);
        redis.connect().run(["RPUSH a 1 2"]);
        let follow = Follow::start(&redis.address, &cluster[1].address, &["--replace"]);
        follow.until(&["in sync"]);
        redis.connect().run(["LMOVE a {b}moved LEFT LEFT", "XGROUP CREATE {b}x g 0 MKSTREAM"]);
        follow.finish();
        let found = cluster.iter().flat_map(|primary| small_keys(&mut primary.connect()));
        assert_eq!(BTreeMap::from_iter(found), small_keys(&mut redis.connect()));

        // Slot 3300 is half moved, so the first primary redirects new keys with ASK.
        let [mut low, mut high] = [0, 1].map(|at| cluster[at].connect());
        high.run([format!("CLUSTER SETSLOT 3300 IMPORTING {}", low.get::<String>("CLUSTER MYID"))]);
        low.run([format!("CLUSTER SETSLOT 3300 MIGRATING {}", high.get::<String>("CLUSTER MYID"))]);
        source.run(["SELECT 16", "SET b 1", "SELECT 0"]);
        migrate(&from, &cluster[0].address, &[]).expect(1, &["database 16 (1 keys)", "--map"]);
        migrate(&from, &cluster[0].address, &["--db", "16"]).expect(0, &["copied: 1 keys"]);
        assert_eq!(high.get::<u8>("CLUSTER COUNTKEYSINSLOT 3300"), 1);
        source.run(["SELECT 16", "DEL b", "SELECT 0"]);
    }
}

#[test]
fn evictions_on_any_node_of_the_target_count_but_earlier_ones_do_not() {
    let Some(redis) = Redis::start(DISKLESS) else { return };
    let sets = ["databases.max_memory=1=6MiB", "databases.policy=1=volatile-lru"];
    let (nodes, mut source) = (Nodes::start(3, &sets), redis.connect());
    source.run(["SELECT 2", "SET small 1", "SELECT 1"]);
    for n in 0..800 {
        source.get_with::<()>(&format!("SETEX key{n} 9000"), &[&incompressible(10_000)]);
    }
    source.run(["SAVE"]);
    let file = redis.directory().join("dump.rdb").display().to_string();
    for port in [nodes.port(1), nodes.forward_port(2), nodes.port(3)] {
        let to = format!("127.0.0.1:{port}");
        let import = ["import", &file, "--address", &to, "--replace", "--map"];
        Run::of(&[&import[..], &["2=0"]].concat()).expect(1, &["evicted"]);
        let follow = Follow::start(&redis.address, &to, &["--replace", "--map", "2=0"]);
        let (is_success, output) = follow.load_and_stop();
        assert!(!is_success && output.contains("evicted"), "{output}");
        testkit::database_scenarios::check(&mut nodes.plain(1), "SELECT 1|FLUSHALL", "+OK|+OK");
        Run::of(&[&import[..], &["2=1", "--db", "2"]].concat()).expect(0, &["imported: 1 keys"]);
    }
}
