//! Settings from outside: the documented file, the layers, and what each mistake is answered.

use crabcache_common::config::{Config, Effective, KEYS, MaxMemory, Secret};
use crabcache_engine::engine::Policy;
use std::path::Path;
use std::time::Duration;

const DOCUMENTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/crabcache.toml");

fn load(toml: impl AsRef<[u8]>, env: &[(&str, &str)], sets: &[&str]) -> Result<Config, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.toml");
    std::fs::write(&file, toml).expect("a file");
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let sets: Vec<String> = sets.iter().map(|set| (*set).to_owned()).collect();
    Config::load(Some(&file), env, &sets)
        .map_err(|error| error.to_string().replace(&format!("{}/", dir.path().display()), ""))
}

fn mistake(toml: impl AsRef<[u8]>) -> String {
    load(toml, &[], &[]).expect_err("a mistake")
}

#[test]
fn the_documented_file_says_the_defaults() {
    let config = Config::load(Some(Path::new(DOCUMENTED)), std::iter::empty(), &[]);
    assert_eq!(config, Ok(Config::default()));
}

/// The documented file of commit dead436.
#[test]
fn settings_of_earlier_versions_are_read() {
    let old = include_bytes!("../../../tests/data/format-1/crabcache.toml");
    let earlier_defaults = "data.dir = \"\"\n";
    assert_eq!(load(old, &[], &[]), load(earlier_defaults, &[], &[]));
}

#[test]
fn removed_flag_is_accepted_only_if_it_is_false() {
    let layers = |value: &str| {
        [
            load(format!("[cluster]\nannounce_replicas = {value}"), &[], &[]),
            load("", &[("CRABCACHE_CLUSTER__ANNOUNCE_REPLICAS", value)], &[]),
            load("", &[], &[&format!("cluster.announce_replicas={value}")]),
        ]
    };
    for loaded in layers("false") {
        assert_eq!(loaded, Ok(Config::default()));
    }
    for loaded in layers("true") {
        let error = loaded.expect_err("a removed setting");
        assert!(error.contains("was removed") && error.contains("\"replicated\""), "{error}");
    }
}

#[test]
fn the_documented_file_has_every_key_in_order_with_a_comment() {
    let text = std::fs::read_to_string(DOCUMENTED).expect("the file");
    let mut section = "";
    let mut found = Vec::new();
    let mut comment = String::new();
    for line in text.lines() {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
        } else if let Some(words) = line.strip_prefix('#') {
            comment.push_str(words);
            continue;
        } else if let Some((key, value)) = line.split_once(" = ") {
            found.push((format!("{section}.{key}"), value.to_owned(), comment.contains("[live]")));
            assert!(comment.len() > 10, "{section}.{key} has no comment");
        }
        comment.clear();
    }
    let config = Config::default();
    let known: Vec<_> = KEYS
        .iter()
        .map(|key| {
            let live = key.effective == Effective::Live;
            (key.name.to_owned(), key.get(&config).toml(), live)
        })
        .collect();
    assert_eq!(found, known);
}

#[test]
fn the_last_word_counts() {
    let toml = "[server]\nport = 1\nworkers = 1\nmax_clients = 1\n";
    let env = [
        ("CRABCACHE_SERVER__WORKERS", "2"),
        ("CRABCACHE_SERVER__MAX_CLIENTS", "2"),
        ("CRABCACHE_SERVICE_HOST", "not ours"),
        ("PATH", "/bin"),
    ];
    let config = load(toml, &env, &["server.max_clients=3"]).expect("a configuration");
    let server = config.server;
    assert_eq!((server.port, server.workers, server.max_clients), (1, 2, 3));
    assert_eq!(server.query_limit, Config::default().server.query_limit);
}

#[test]
fn every_way_to_write_a_value() {
    let toml = r#"
        memory.max_memory = "512MiB"
        [server]
        bind = "::1"
        tokens = ["first", "second"]
        output_limit = 1_000_000
        query_limit = "128kb"
        partial_timeout = "250ms"
        validation = "strict"
        protected = false
        [slowlog]
        threshold = "off"
    "#;
    let env = [("CRABCACHE_SERVER__TOKENS", "third,fourth, fifth")];
    let sets = ["memory.policy=volatile-ttl", "metrics.redis_compat=no"];
    let config = load(toml, &[], &sets).expect("a configuration");
    assert_eq!(config.memory.max_memory, MaxMemory::Bytes(512 << 20));
    assert_eq!(config.memory.policy, Some(Policy::VolatileTtl));
    assert_eq!(config.server.bind.to_string(), "::1");
    assert_eq!(config.server.tokens.len(), 2);
    assert_eq!(config.server.output_limit, 1_000_000);
    assert_eq!(config.server.query_limit, 128 * 1024);
    assert_eq!(config.server.partial_timeout, Duration::from_millis(250));
    assert!(!config.server.protected && !config.metrics.redis_compat);
    assert_eq!(config.slowlog.threshold, None);
    assert_eq!(load(toml, &env, &[]).expect("a configuration").server.tokens.len(), 3);
}

#[test]
fn tokens_are_shown_nowhere() {
    let config = load("server.tokens = [\"s3cret\"]", &[], &[]).expect("a configuration");
    let shown = crabcache_common::config::redis::get(&config, &[b"server.tokens", b"requirepass"]);
    assert!(!format!("{config:?} {shown:?}").contains("s3cret"));
    assert!(!mistake("server.tokens = [\"s3cret\", \"\"]").contains("s3cret"));
}

#[test]
fn tokens_with_brackets_or_quotes_are_a_whole_list() {
    for text in ["server.tokens=[a]", "server.tokens=\"a\"", "server.tokens=a,'b'"] {
        let told = load("", &[], &[text]).expect_err("a mistake");
        assert!(told.contains("without brackets and quotes"), "{told}");
    }
    for text in ["server.tokens=a,b", "server.tokens=[\"a\", 'b']"] {
        let config = load("", &[], &[text]).expect("a configuration");
        assert_eq!(config.server.tokens, [Secret::new("a"), Secret::new("b")], "{text}");
    }
}

#[test]
fn lists_are_written_with_or_without_brackets() {
    for (text, seeds) in [
        ("a:1,b:2", &["a:1", "b:2"][..]),
        ("[\"a:1\",\"b:2\"]", &["a:1", "b:2"]),
        (" [ 'a:1', \"b:2\", ] ", &["a:1", "b:2"]),
        ("[a:1,b:2]", &["a:1", "b:2"]),
        ("[::1]:1,[::2]:2", &["[::1]:1", "[::2]:2"]),
        ("[\"[::1]:1\"]", &["[::1]:1"]),
        ("[[::1]:1,[::2]:2]", &["[::1]:1", "[::2]:2"]),
        ("[]", &[]),
        ("", &[]),
    ] {
        let set = format!("cluster.seeds={text}");
        let config = load("", &[], &[&set]).expect(text);
        assert_eq!(config.cluster.seeds, seeds, "{text}");
        let config = load("", &[("CRABCACHE_CLUSTER__SEEDS", text)], &[]).expect(text);
        assert_eq!(config.cluster.seeds, seeds, "{text}");
    }
    let set = "server.listeners=[\"a 127.0.0.1:1\", \"b [::1]:2 forward\"]";
    let config = load("", &[], &[set]).expect("a configuration");
    assert_eq!(config.server.listeners.len(), 2);
    assert!(load("", &[], &["cluster.seeds=[\"a:1\""]).is_err());
}

#[test]
fn files_are_read_as_windows_saves_them() {
    let toml = "[server]\r\nport = 7002\r\n[cluster]\r\nzone = \"b\"\r\n";
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let marked = format!("\u{feff}{toml}");
    for bytes in [toml.as_bytes().to_vec(), marked.clone().into_bytes(), utf16(&marked)] {
        let config = load(bytes, &[], &[]).expect("a configuration");
        assert_eq!((config.server.port, &*config.cluster.zone), (7002, "b"));
    }
    assert_eq!(
        mistake(b"[cluster]\n# K\xf6ln\nzone = \"b\"\n"),
        "node.toml:2: byte 0xf6 is not valid UTF-8: save the file as UTF-8"
    );
    assert!(mistake(utf16(toml)).starts_with("node.toml:1: byte 0x00 is not valid UTF-8"));
    let told = mistake("[server]\nport\u{a0}= 7002\n");
    let space = "node.toml:2: column 5 has the non-ASCII character U+00A0";
    assert!(told.starts_with(space), "{told}");
}

#[test]
fn it_is_known_which_keys_were_set() {
    let config = load("http.port = 9090", &[("CRABCACHE_LOG__LEVEL", "info")], &["server.port=1"]);
    let config = config.expect("a configuration");
    for (key, given) in
        [("http.port", true), ("log.level", true), ("server.port", true), ("http.bind", false)]
    {
        assert_eq!(config.given.has(key), given, "{key}");
    }
}

#[test]
fn a_mistake_is_told_with_its_line_and_what_was_expected() {
    for (toml, told) in [
        (
            "[server]\n# here\nprot = 1\n",
            "node.toml:3: unknown setting server.prot; did you mean server.port?",
        ),
        (
            "# Redis\nport 7011\n",
            "node.toml:2: this is redis.conf syntax; use `port = …` in section `[server]`, or \
             convert the file with `crabcache config convert node.toml` (key with no value, \
             expected `=`)",
        ),
        (
            "[server]\nport = 70000\n",
            "node.toml:2: server.port is 70000, expected a whole number between 0 and 65535 \
             inclusive",
        ),
        (
            "\n[server]\n\n\nport = \"many\"\n",
            "node.toml:5: server.port is \"many\", expected a whole number between 0 and 65535 \
             inclusive",
        ),
        (
            "[memory]\nmax_memory = 1.5\n",
            "node.toml:2: memory.max_memory is 1.5, expected \"auto\", \"none\", or a size of at \
             least 1MiB such as \"512MiB\", \"1.5GiB\" or \"75%\"",
        ),
        (
            "[server]\npartial_timeout = 30\n",
            "node.toml:2: server.partial_timeout is 30, expected a duration such as \"250ms\", \
             \"5s\" or \"2m\" (\"0s\": off)",
        ),
        (
            "[server]\nvalidation = \"lax\"\n",
            "node.toml:2: server.validation is \"lax\", expected one of \"strict\", \"normal\", \
             \"relaxed\"",
        ),
        (
            "[sever]\n",
            "node.toml:1: unknown setting sever; `crabcache config defaults` lists all settings",
        ),
        (
            "[server.tls]\nkey = 1\n",
            "node.toml:1: unknown setting server.tls; `crabcache config defaults` lists all \
             settings",
        ),
    ] {
        assert_eq!(mistake(toml), told);
    }
    let syntax = mistake("[server]\nport = 1\nbind = \n");
    assert!(syntax.starts_with("node.toml:3: "), "{syntax}");
    let twice = mistake("[server]\nport = 1\nport = 2\n");
    assert!(twice.starts_with("node.toml:3: duplicate key"), "{twice}");
}

#[test]
fn a_log_needs_a_place_and_a_pace() {
    use crabcache_common::config::{OnError, WalPolicy};
    for policy in ["async", "sync"] {
        assert_eq!(
            mistake(format!("[data]\ndir = \"\"\n[wal]\npolicy = \"{policy}\"\n")),
            "wal.policy other than \"none\" needs data.dir, the folder for the log"
        );
    }
    let told = load("wal.interval = \"0s\"", &[], &[]).expect_err("a mistake");
    assert!(told.starts_with("wal.interval is 0s, expected a longer time"), "{told}");
    let told = mistake("data.dir = \"a\\nb\"\n");
    assert!(told.ends_with("expected a path such as \"/var/lib/crabcache\""), "{told}");
    let told = mistake("wal.segment_bytes = \"4kb\"\n");
    assert!(told.contains("expected a size from 1MiB to 4GiB"), "{told}");
    // The place may come from elsewhere than the policy.
    let env = [("CRABCACHE_DATA__DIR", "/var/lib/crab cache")];
    let toml = "[wal]\npolicy = \"sync\"\non_error = \"stop\"\nsnapshot_rate = 0\n";
    let config = load(toml, &env, &["wal.interval=20ms"]).expect("a configuration");
    assert_eq!(config.data.dir, Path::new("/var/lib/crab cache"));
    assert_eq!((config.wal.policy, config.wal.on_error), (WalPolicy::Sync, OnError::Stop));
    assert_eq!(config.wal.interval, Duration::from_millis(20));
    assert_eq!(config.wal.snapshot_rate, 0);
    let shown = crabcache_common::config::redis::get(&config, &[b"append*", b"dir"]);
    let shown: Vec<&str> = shown.iter().map(|(_, value)| value.as_str()).collect();
    assert_eq!(shown, ["always", "yes", "/var/lib/crab cache"]);
}

#[test]
fn mistakes_elsewhere_name_their_place() {
    let env = [("CRABCACHE_SERVER__PROT", "1")];
    assert_eq!(
        load("", &env, &[]).expect_err("a mistake"),
        "environment variable CRABCACHE_SERVER__PROT: unknown setting server.prot; did you mean \
         server.port?"
    );
    assert_eq!(
        load("", &[], &["server.workers=x"]).expect_err("a mistake"),
        "--set server.workers: server.workers is \"x\", expected a whole number between 0 and 256 \
         inclusive"
    );
    assert_eq!(
        load("", &[], &["verbose"]).expect_err("a mistake"),
        "--set verbose: expected section.key=value"
    );
    let missing = Config::load(Some(Path::new("/no/such.toml")), std::iter::empty(), &[]);
    let told = missing.expect_err("a mistake").to_string();
    assert!(told.starts_with("/no/such.toml: cannot read the configuration: No such"), "{told}");
}

#[test]
fn copied_code_fence_is_named_as_the_cause() {
    for (toml, line) in [("```toml\n[server]\nport = 1\n", 1), ("[server]\nport = 1\n```\n", 3)] {
        let error = mistake(toml);
        let expected = format!("node.toml:{line}: this line is a Markdown code fence");
        assert!(error.starts_with(&expected), "{error}");
    }
}

#[test]
fn weight_zero_is_refused_with_the_allowed_range() {
    let error = load("", &[], &["cluster.weight=0"]).expect_err("out of range");
    assert!(error.contains("between 1 and 100"), "{error}");
}
