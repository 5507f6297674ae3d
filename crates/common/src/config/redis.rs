//! CONFIG GET and CONFIG SET: access to settings by their own and by Redis's names, including Redis
//! settings that are fixed here. Knows names and formats; `keys` knows the values. The submodules
//! use the same table to translate `redis.conf` and the flags of `redis-server`.

mod convert;
mod directive;
mod limits;
mod names;
mod network;
mod permissions;
mod persistence;
mod syntax;
mod translate;
mod unsupported;

pub use convert::{Converted, convert};
pub use directive::{Directive, Note, Severity};
pub(super) use names::{is_directive, nearest_directive, nearest_setting, setting_of};
pub use persistence::redis_data_in;
pub(super) use translate::{Origin, Translator};

use super::value::{Raw, parse_size};
use super::{
    CertificateUsers, ClientCertificates, Config, Effective, KEYS, Key, Level, MaxMemory, WalPolicy,
};
use crate::limits::MAX_MEMORY_BYTES_MIN;
use crabcache_engine::engine::{Policy, glob_match};
use std::path::Path;

/// The meaning of a Redis setting in CrabCache.
enum Meaning {
    /// A setting of ours in Redis's format.
    Key(&'static str, Form),
    /// Computed from other settings.
    Derived(fn(&Config) -> String),
    /// A constant value, the same on every node.
    Fixed(&'static str),
}

/// Redis's format of a value.
#[derive(Clone, Copy)]
enum Form {
    /// Our own format, unchanged.
    Plain,
    /// Bytes; 0 means no memory limit.
    Bytes,
    /// Arbitrary text, unchanged.
    Text,
    /// Whole seconds.
    Seconds,
    /// Milliseconds.
    Millis,
    /// Microseconds; a negative value means off.
    Micros,
    /// `yes` or `no`.
    YesNo,
    /// The name of an eviction policy.
    Policy,
}

use Meaning::{Derived, Fixed, Key as Ours};

/// Redis's settings. Fixed ones are included if common tools read them at startup.
static NAMES: &[(&str, Meaning)] = &[
    ("bind", Ours("server.bind", Form::Plain)),
    ("port", Ours("server.port", Form::Plain)),
    ("io-threads", Derived(|config| config.server.worker_count().to_string())),
    ("protected-mode", Ours("server.protected", Form::YesNo)),
    ("requirepass", Fixed("")),
    ("aclfile", Derived(|config| config.server.acl_file.display().to_string())),
    ("acllog-max-len", Ours("server.acl_log_len", Form::Plain)),
    ("acl-pubsub-default", Fixed("resetchannels")),
    ("maxclients", Ours("server.max_clients", Form::Plain)),
    ("timeout", Ours("server.idle_timeout", Form::Seconds)),
    ("tcp-backlog", Ours("server.tcp_backlog", Form::Plain)),
    ("tcp-keepalive", Ours("server.tcp_keepalive", Form::Seconds)),
    ("client-query-buffer-limit", Ours("server.query_limit", Form::Bytes)),
    ("client-output-buffer-limit", Derived(output_limits)),
    ("proto-max-bulk-len", Derived(|c| c.server.validation.value_bytes_max().to_string())),
    ("maxmemory", Ours("memory.max_memory", Form::Bytes)),
    ("maxmemory-policy", Ours("memory.policy", Form::Policy)),
    ("stream-node-max-entries", Ours("memory.stream_block_entries", Form::Plain)),
    ("lua-time-limit", Ours("server.script_time", Form::Millis)),
    ("busy-reply-threshold", Ours("server.script_time", Form::Millis)),
    ("loglevel", Derived(|config| log_level(config.log.level).into())),
    ("slowlog-log-slower-than", Ours("slowlog.threshold", Form::Micros)),
    ("slowlog-max-len", Ours("slowlog.max_len", Form::Plain)),
    ("latency-monitor-threshold", Ours("slowlog.latency", Form::Millis)),
    ("tracking-table-max-keys", Ours("server.tracking_keys", Form::Plain)),
    ("activedefrag", Fixed("no")),
    ("active-expire-effort", Fixed("1")),
    ("appendfsync", Derived(|config| append_fsync(config.wal.policy).into())),
    ("appendonly", Derived(append_only)),
    ("cluster-enabled", Derived(|config| yes_no(config.cluster.enabled).into())),
    ("daemonize", Fixed("no")),
    ("databases", Fixed("16")),
    ("dbfilename", Fixed("")),
    ("dir", Derived(|config| config.data.dir.display().to_string())),
    ("hz", Fixed("10")),
    ("lazyfree-lazy-eviction", Fixed("no")),
    ("lazyfree-lazy-expire", Fixed("no")),
    ("lazyfree-lazy-server-del", Fixed("no")),
    ("lazyfree-lazy-user-del", Fixed("no")),
    ("lazyfree-lazy-user-flush", Fixed("no")),
    ("logfile", Fixed("")),
    ("maxmemory-clients", Fixed("0")),
    ("maxmemory-samples", Fixed("5")),
    ("min-replicas-max-lag", Fixed("10")),
    ("min-replicas-to-write", Fixed("0")),
    ("notify-keyspace-events", Ours("server.keyspace_events", Form::Text)),
    ("replica-read-only", Fixed("yes")),
    ("replica-serve-stale-data", Fixed("yes")),
    ("replicaof", Fixed("")),
    ("save", Fixed("")),
    ("slave-read-only", Fixed("yes")),
    ("slaveof", Fixed("")),
    ("stop-writes-on-bgsave-error", Fixed("no")),
    ("tls-port", Ours("tls.port", Form::Plain)),
    ("tls-cert-file", Ours("tls.cert", Form::Text)),
    ("tls-key-file", Ours("tls.key", Form::Text)),
    ("tls-ca-cert-file", Ours("tls.ca", Form::Text)),
    ("tls-auth-clients", Derived(|config| auth_clients(config.tls.clients).into())),
    ("tls-auth-clients-user", Derived(|config| auth_clients_user(config.tls.users).into())),
    ("unixsocket", Ours("server.unix_socket", Form::Text)),
    ("unixsocketperm", Ours("server.unix_socket_mode", Form::Text)),
    // The limits by which OBJECT ENCODING names an encoding. Collections have their own format.
    ("hash-max-listpack-entries", Fixed("512")),
    ("hash-max-listpack-value", Fixed("64")),
    ("hash-max-ziplist-entries", Fixed("512")),
    ("hash-max-ziplist-value", Fixed("64")),
    ("list-compress-depth", Fixed("0")),
    ("list-max-listpack-size", Fixed("-2")),
    ("list-max-ziplist-size", Fixed("-2")),
    ("set-max-intset-entries", Fixed("512")),
    ("set-max-listpack-entries", Fixed("128")),
    ("set-max-listpack-value", Fixed("64")),
    ("zset-max-listpack-entries", Fixed("128")),
    ("zset-max-listpack-value", Fixed("64")),
    ("zset-max-ziplist-entries", Fixed("128")),
    ("zset-max-ziplist-value", Fixed("64")),
    ("hll-sparse-max-bytes", Fixed("3000")),
    ("stream-node-max-bytes", Fixed("4096")),
];

/// What to do about a line that is not TOML, if it or its file is in the syntax of `redis.conf`.
pub(super) fn instead_of(path: &Path, line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let name = words.next()?.to_ascii_lowercase();
    let is_assignment = words.next().is_some_and(|word| word.starts_with('='));
    let is_named_so = path.extension().is_some_and(|it| it == "conf") && !line.contains('=');
    if is_assignment || !is_named_so && !is_directive(&name) {
        return None;
    }
    let own = setting_of(&name).and_then(|key| key.split_once('.'));
    let own = own.map(|(section, key)| format!("use `{key} = …` in section `[{section}]`, or "));
    Some(format!(
        "this is redis.conf syntax; {}convert the file with `crabcache config convert {}`",
        own.unwrap_or_default(),
        path.display()
    ))
}

/// All settings whose name matches one of `patterns`, without repetition: Redis's names first, then
/// ours. A name requested without a pattern is returned as written, as in Redis since 7.0.
pub fn get(config: &Config, patterns: &[&[u8]]) -> Vec<(String, String)> {
    let asked = patterns;
    let patterns: Vec<Vec<u8>> = patterns.iter().map(|p| p.to_ascii_lowercase()).collect();
    let wanted = |name: &str| patterns.iter().any(|p| glob_match(p, name.as_bytes()));
    let shown = |name: &str| {
        let first = patterns.iter().position(|p| glob_match(p, name.as_bytes()));
        let exact = first.map(|i| asked[i]).filter(|a| a.eq_ignore_ascii_case(name.as_bytes()));
        exact.map_or_else(|| name.to_owned(), |a| String::from_utf8_lossy(a).into_owned())
    };
    let redis = NAMES
        .iter()
        .filter(|(name, _)| wanted(name))
        .map(|(name, meaning)| (shown(name), meaning.get(config)));
    let ours = KEYS
        .iter()
        .filter(|key| wanted(key.name))
        .map(|key| (shown(key.name), key.get(config).plain()));
    redis.chain(ours).collect()
}

/// Changes settings by Redis's or our names: all of them, or none with an error in Redis's words.
///
/// # Errors
/// An unknown or repeated name, a setting that only counts at the start, a value that cannot be.
pub fn set(config: &mut Config, pairs: &[(&[u8], &[u8])]) -> Result<(), String> {
    let mut changed = config.clone();
    let mut seen = Vec::new();
    for (name, value) in pairs {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let value = String::from_utf8_lossy(value);
        let target = Target::find(&name).ok_or_else(|| {
            format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'")
        })?;
        let repeated = seen.contains(&target.name());
        seen.push(target.name());
        let done = if repeated {
            Err("duplicate parameter".into())
        } else {
            target.set(&mut changed, &value)
        };
        done.map_err(|reason| {
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
        })?;
    }
    *config = changed;
    Ok(())
}

/// Our name of a setting that is given by our or Redis's name, in any case.
pub fn own_name(name: &str) -> Option<&'static str> {
    Target::find(&name.to_ascii_lowercase()).map(|target| target.name())
}

/// A setting that CONFIG SET changes.
enum Target {
    Ours(&'static Key, Option<Form>),
    Unchangeable(&'static str, &'static Meaning),
}

impl Target {
    fn find(name: &str) -> Option<Target> {
        if let Some(key) = Key::find(name) {
            return Some(Target::Ours(key, None));
        }
        let (name, meaning) = NAMES.iter().find(|(redis, _)| *redis == name)?;
        match meaning {
            Ours(key, form) => Some(Target::Ours(Key::find(key)?, Some(*form))),
            Derived(_) | Fixed(_) => Some(Target::Unchangeable(name, meaning)),
        }
    }

    /// A common name for two names of the same setting.
    fn name(&self) -> &'static str {
        match self {
            Target::Ours(key, _) => key.name,
            Target::Unchangeable(name, _) => name,
        }
    }

    fn set(&self, config: &mut Config, value: &str) -> Result<(), String> {
        match self {
            Target::Unchangeable(_, meaning) if meaning.get(config) == value => Ok(()),
            Target::Unchangeable(..) => Err(IMMUTABLE.into()),
            Target::Ours(key, form) if key.effective == Effective::AtStart => {
                let shown = match form {
                    Some(form) => form.show(key.name, config),
                    None => key.get(config).plain(),
                };
                if shown == value { Ok(()) } else { Err(IMMUTABLE.into()) }
            }
            Target::Ours(key, Some(Form::Bytes))
                if key.name == "memory.max_memory" && is_tiny(value) =>
            {
                config.memory.max_memory = MaxMemory::Bytes(parse_size(value).unwrap_or(1));
                Ok(())
            }
            Target::Ours(key, form) => {
                let text = form.map_or_else(|| Ok(value.to_owned()), |form| form.read(value))?;
                key.set(config, &Raw::Text(text)).map_err(|expected| {
                    if matches!(form, Some(Form::Text)) {
                        return "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".into();
                    }
                    let expected = expected.strip_prefix("a whole number ").unwrap_or(&expected);
                    format!("argument must be {expected}")
                })
            }
        }
    }
}

/// Whether a memory limit leaves no space for any data: the node then refuses what needs memory.
fn is_tiny(value: &str) -> bool {
    parse_size(value).is_some_and(|bytes| (1..MAX_MEMORY_BYTES_MIN).contains(&bytes))
}

/// Longest time that Redis accepts in seconds.
const SECONDS_MAX: i64 = i32::MAX as i64;

const IMMUTABLE: &str = "can't set immutable config";

impl Meaning {
    fn get(&self, config: &Config) -> String {
        match self {
            Ours(name, form) => form.show(name, config),
            Derived(value) => value(config),
            Fixed(value) => (*value).to_owned(),
        }
    }
}

impl Form {
    /// The value of our setting `name` in Redis's format.
    fn show(self, name: &str, config: &Config) -> String {
        use super::Setting;
        let Some(setting) = Key::find(name).map(|key| key.get(config)) else {
            return String::new();
        };
        match (self, setting) {
            (Form::Policy, _) => config.memory.policy_in_force().redis_name().to_owned(),
            (Form::Bytes, Setting::Text(_)) => {
                config.memory.max_bytes().unwrap_or_default().to_string()
            }
            (Form::Micros, Setting::Text(_)) => "-1".into(),
            (_, Setting::Size(bytes)) => bytes.to_string(),
            (Form::Seconds, Setting::Time(time)) => time.as_millis().div_ceil(1000).to_string(),
            (Form::Millis, Setting::Time(time)) => time.as_millis().to_string(),
            (_, Setting::Time(time)) => time.as_micros().to_string(),
            (_, Setting::Flag(flag)) => if flag { "yes" } else { "no" }.to_owned(),
            (_, other) => other.plain(),
        }
    }

    /// Converts a value from Redis's format to ours.
    fn read(self, value: &str) -> Result<String, String> {
        match self {
            Form::Text => Ok(value.to_owned()),
            Form::Plain => integer(value).map(|number| number.to_string()),
            // Our format allows a blank before the unit, Redis's does not.
            Form::Bytes => match parse_size(value).filter(|_| !value.contains(' ')) {
                Some(0) => Ok("none".into()),
                Some(bytes) => Ok(bytes.to_string()),
                None => Err("argument must be a memory value".into()),
            },
            Form::Seconds => match integer(value)? {
                seconds @ 0..=SECONDS_MAX => Ok(format!("{seconds}s")),
                _ => Err("argument must be between 0 and 2147483647 inclusive".into()),
            },
            Form::Millis => match integer(value)? {
                millis @ 0.. => Ok(format!("{millis}ms")),
                _ => Err(format!("argument must be between 0 and {} inclusive", i64::MAX)),
            },
            Form::Micros => match integer(value)? {
                micros @ 0.. => Ok(format!("{micros}us")),
                -1 => Ok("off".into()),
                _ => Err(format!("argument must be between -1 and {} inclusive", i64::MAX)),
            },
            Form::YesNo if matches!(value, "yes" | "no") => Ok(value.to_owned()),
            Form::YesNo => Err("argument must be 'yes' or 'no'".into()),
            Form::Policy if value == "auto" => Ok(value.to_owned()),
            Form::Policy => value.parse::<Policy>().map(|p| p.name().to_owned()).map_err(|()| {
                let names: Vec<&str> = Policy::NAMES.iter().map(|(name, _)| *name).collect();
                format!("argument(s) must be one of the following: {}", names.join(", "))
            }),
        }
    }
}

fn integer(text: &str) -> Result<i64, String> {
    // As strict as Redis: no plus sign and no leading zeros.
    let number = text.parse().ok().filter(|number: &i64| number.to_string() == text);
    number.ok_or_else(|| "argument couldn't be parsed into an integer".into())
}

fn output_limits(config: &Config) -> String {
    let (normal, pubsub) = (config.server.output_limit, config.server.subscriber_limit);
    format!("normal {normal} 0 0 slave 0 0 0 pubsub {pubsub} 0 0")
}

fn append_only(config: &Config) -> String {
    if config.wal.policy == WalPolicy::None { "no" } else { "yes" }.into()
}

fn yes_no(is: bool) -> &'static str {
    if is { "yes" } else { "no" }
}

fn auth_clients(clients: ClientCertificates) -> &'static str {
    match clients {
        ClientCertificates::None => "no",
        ClientCertificates::Optional => "optional",
        ClientCertificates::Required => "yes",
    }
}

fn auth_clients_user(users: CertificateUsers) -> &'static str {
    match users {
        CertificateUsers::Off => "off",
        CertificateUsers::CommonName => "CN",
        CertificateUsers::Uri => "URI",
    }
}

fn append_fsync(policy: WalPolicy) -> &'static str {
    match policy {
        WalPolicy::None => "no",
        WalPolicy::Async => "everysec",
        WalPolicy::Sync => "always",
    }
}

fn log_level(level: Level) -> &'static str {
    match level {
        Level::Error | Level::Warn => "warning",
        Level::Info => "notice",
        Level::Debug => "verbose",
        Level::Trace => "debug",
    }
}

#[cfg(test)]
mod tests {
    use super::{NAMES, get, set};
    use crate::config::{Config, Effective, Key, MaxMemory};
    use crabcache_engine::engine::Policy;
    use std::time::Duration;

    fn one(config: &Config, name: &str) -> String {
        let mut found = get(config, &[name.as_bytes()]);
        assert_eq!(found.len(), 1, "{name}");
        found.remove(0).1
    }

    fn change(config: &mut Config, pairs: &[(&str, &str)]) -> Result<(), String> {
        let pairs: Vec<_> = pairs.iter().map(|(n, v)| (n.as_bytes(), v.as_bytes())).collect();
        set(config, &pairs)
    }

    #[test]
    fn what_tools_read() {
        let config = Config::default();
        for (name, value) in [
            ("save", ""),
            ("appendonly", "yes"),
            ("databases", "16"),
            ("hash-max-listpack-entries", "512"),
            ("zset-max-ziplist-value", "64"),
            ("port", "7001"),
            ("server.port", "7001"),
            ("MaxClients", "10000"),
            ("timeout", "0"),
            ("maxmemory-policy", "allkeys-lfu"),
            ("memory.policy", "auto"),
            ("slowlog-log-slower-than", "10000"),
            ("slowlog.threshold", "10ms"),
            ("protected-mode", "yes"),
            ("client-output-buffer-limit", "normal 1048576 0 0 slave 0 0 0 pubsub 33554432 0 0"),
            ("proto-max-bulk-len", "67108864"),
        ] {
            assert_eq!(one(&config, name), value, "{name}");
        }
        assert_eq!(get(&config, &[b"no-such-name"]), []);
    }

    #[test]
    fn patterns_match_each_name_once_whatever_its_case() {
        let names = |patterns: &[&str]| -> Vec<String> {
            let patterns: Vec<&[u8]> = patterns.iter().map(|p| p.as_bytes()).collect();
            get(&Config::default(), &patterns).into_iter().map(|(name, _)| name).collect()
        };
        assert_eq!(names(&["MAXM*ory", "MAXMEMORY"]), ["maxmemory"]);
        assert_eq!(names(&["MAXMEMORY", "maxm*ory"]), ["MAXMEMORY"]);
        assert_eq!(names(&["Server.Port"]), ["Server.Port"]);
        assert_eq!(
            names(&["http.*", "*.port"]),
            ["server.port", "tls.port", "http.bind", "http.port", "api.port", "cluster.port"]
        );
        assert_eq!(names(&["*"]).len(), NAMES.len() + crate::config::KEYS.len());
    }

    #[test]
    fn every_name_is_there_once_and_means_a_key() {
        let config = Config::default();
        for (i, (name, meaning)) in NAMES.iter().enumerate() {
            assert!(NAMES[i + 1..].iter().all(|(other, _)| other != name), "{name} twice");
            if let super::Meaning::Key(key, _) = meaning {
                assert!(Key::find(key).is_some(), "{key}");
            }
            let _ = one(&config, name);
        }
    }

    #[test]
    fn what_a_live_name_shows_it_takes_again() {
        let mut config = Config::default();
        config.memory.max_memory = MaxMemory::Bytes(100 << 20);
        for (name, meaning) in NAMES {
            let super::Meaning::Key(key, _) = meaning else { continue };
            if Key::find(key).is_some_and(|key| key.effective == Effective::Live) {
                let value = one(&config, name);
                assert_eq!(change(&mut config, &[(name, &value)]), Ok(()), "{name} {value}");
                assert_eq!(one(&config, name), value);
            }
        }
    }

    #[test]
    fn live_changes() {
        let mut config = Config::default();
        let pairs = [
            ("maxmemory", "100mb"),
            ("maxmemory-policy", "volatile-lru"),
            ("maxclients", "5"),
            ("timeout", "60"),
            ("slowlog-log-slower-than", "-1"),
            ("save", ""),
        ];
        assert_eq!(change(&mut config, &pairs), Ok(()));
        assert_eq!(config.memory.max_memory, MaxMemory::Bytes(100 << 20));
        assert_eq!(config.memory.policy, Some(Policy::VolatileLru));
        assert_eq!(config.server.max_clients, 5);
        assert_eq!(config.server.idle_timeout, Duration::from_secs(60));
        assert_eq!(config.slowlog.threshold, None);
        assert_eq!(change(&mut config, &[("maxmemory", "0")]), Ok(()));
        assert_eq!(config.memory.max_memory, MaxMemory::Unbounded);
        assert_eq!(change(&mut config, &[("memory.max_memory", "64MiB")]), Ok(()));
        assert_eq!(config.memory.max_memory, MaxMemory::Bytes(64 << 20));
        assert_eq!(change(&mut config, &[("maxmemory", "1")]), Ok(()));
        assert_eq!(one(&config, "maxmemory"), "1");
        assert_eq!(change(&mut config, &[("port", "7001")]), Ok(()));
    }

    #[test]
    fn all_or_nothing_with_the_errors_of_redis() {
        let failed = |name: &str, why: &str| {
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
        };
        let before = Config::default();
        let mut config = before.clone();
        for (pairs, error) in [
            (
                &[("maxclients", "5"), ("nonsense", "1")][..],
                "ERR Unknown option or number of arguments for CONFIG SET - 'nonsense'".to_owned(),
            ),
            (&[("maxclients", "5"), ("port", "1")], failed("port", super::IMMUTABLE)),
            (&[("maxclients", "5"), ("appendonly", "no")], failed("appendonly", super::IMMUTABLE)),
            (
                &[("maxclients", "5"), ("maxclients", "6")],
                failed("maxclients", "duplicate parameter"),
            ),
            (
                &[("maxclients", "x")],
                failed("maxclients", "argument couldn't be parsed into an integer"),
            ),
            (
                &[("maxclients", "0")],
                failed("maxclients", "argument must be between 1 and 1000000 inclusive"),
            ),
            (&[("maxmemory", "much")], failed("maxmemory", "argument must be a memory value")),
            (&[("maxmemory", "1 gb")], failed("maxmemory", "argument must be a memory value")),
            (
                &[("maxclients", "+5")],
                failed("maxclients", "argument couldn't be parsed into an integer"),
            ),
            (
                &[("timeout", "99999999999")],
                failed("timeout", "argument must be between 0 and 2147483647 inclusive"),
            ),
        ] {
            assert_eq!(change(&mut config, pairs), Err(error));
            assert_eq!(config, before);
        }
    }
}
