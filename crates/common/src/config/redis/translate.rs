//! Translates Redis's directives to our settings, for flags, `--set` and `config convert` alike.

use super::syntax::Reader;
use super::unsupported::{self, NO_EFFECT};
use super::{Directive, Form, Meaning, NAMES, Severity, names, network, permissions, persistence};
use crate::config::{Config, ConfigError, Key, MaxMemory, Place, WalPolicy, parse_size};
use crabcache_protocol::limits::VALUE_BYTES_MAX;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The directives that [`NAMES`] can only show, each with the setting that it changes.
pub(super) const WRITTEN: &[(&str, &str)] = &[
    ("requirepass", "server.requirepass"),
    ("aclfile", "server.acl_file"),
    ("user", "server.users"),
    ("rename-command", "server.users"),
    ("dir", "data.dir"),
    ("appendonly", "wal.policy"),
    ("appendfsync", "wal.policy"),
    ("save", "wal.policy"),
    ("io-threads", "server.workers"),
    ("loglevel", "log.level"),
    ("log-format", "log.format"),
    ("tls-auth-clients", "tls.clients"),
    ("tls-auth-clients-user", "tls.users"),
    ("proto-max-bulk-len", "server.validation"),
    ("client-output-buffer-limit", "server.subscriber_limit"),
];

/// Valkey's names of directives that Redis has too.
pub(super) const ALIASES: &[(&str, &str)] = &[
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
];

/// `nothing` keeps warnings, which include those about the translation.
const LOG_LEVELS: &[(&str, &str)] = &[
    ("debug", "trace"),
    ("verbose", "debug"),
    ("notice", "info"),
    ("warning", "warn"),
    ("nothing", "warn"),
];
const LOG_FORMATS: &[(&str, &str)] = &[("legacy", "text"), ("logfmt", "text"), ("json", "json")];
const CLIENT_CERTIFICATES: &[(&str, &str)] =
    &[("yes", "required"), ("no", "none"), ("optional", "optional")];

/// Limits whose range is wider in Redis. A file with such a value still converts.
const NARROWER: &[&str] = &[
    "acllog-max-len",
    "client-query-buffer-limit",
    "maxclients",
    "slowlog-max-len",
    "stream-node-max-entries",
    "tcp-backlog",
    "tracking-table-max-keys",
];

/// Directives whose lines add up. Of any other, the last line counts. Unknown ones have no name.
const REPEATABLE: &[&str] =
    &["", "client-output-buffer-limit", "include", "loadmodule", "rename-command", "user"];

/// Directives with a path, which Redis resolves from `dir`.
const PATHS: &[&str] =
    &["aclfile", "unixsocket", "tls-cert-file", "tls-key-file", "tls-ca-cert-file"];

/// The last directive of each name.
pub(super) type Seen = BTreeMap<String, Directive>;

/// Where the directives come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::config) enum Origin {
    /// A whole `redis.conf`. The user reads the result before a node runs with it.
    File,
    /// The command line of a node that is about to start.
    CommandLine,
}

/// Applies directives to a configuration one by one, and then what depends on several of them.
pub(in crate::config) struct Translator {
    origin: Origin,
    seen: Seen,
    /// The policy that was chosen before the first directive about persistence, if any was.
    wal_before: Option<Option<WalPolicy>>,
    /// Rules against the commands that `rename-command` takes away.
    denials: Vec<String>,
}

impl Translator {
    pub(in crate::config) fn new(origin: Origin) -> Translator {
        Translator { origin, seen: Seen::new(), wal_before: None, denials: Vec::new() }
    }

    pub(in crate::config) fn apply(
        &mut self,
        config: &mut Config,
        directive: &Directive,
    ) -> Result<(), ConfigError> {
        let name = directive.name.as_str();
        if !REPEATABLE.contains(&name) {
            config.given.notes.retain(|note| note.name != name);
        }
        self.seen.insert(name.into(), directive.clone());
        let key = names::setting_of(name).unwrap_or_default();
        match name {
            "include" => self.include(config, directive),
            "bind" => network::bind(config, directive),
            "user" => permissions::add_user(config, directive),
            "rename-command" => permissions::rename(config, directive, &mut self.denials),
            "appendonly" | "appendfsync" | "save" => {
                let chosen = config.given.has(key).then_some(config.wal.policy);
                let before = *self.wal_before.get_or_insert(chosen);
                directive.set(config, key, persistence::policy(&self.seen, before)?.name())
            }
            "requirepass" | "aclfile" | "dir" | "io-threads" | "tls-auth-clients-user" => {
                directive.set(config, key, directive.value()?)
            }
            "loglevel" => directive.set(config, key, directive.choice(LOG_LEVELS)?),
            "log-format" => directive.set(config, key, directive.choice(LOG_FORMATS)?),
            "tls-auth-clients" => {
                directive.set(config, key, directive.choice(CLIENT_CERTIFICATES)?)
            }
            "proto-max-bulk-len" => value_limit(config, directive, key),
            "client-output-buffer-limit" => output_limits(config, directive, key),
            _ => match in_table(name) {
                Some((key, form)) => self.set(config, directive, key, form),
                None => unsupported::report(config, directive, self.origin),
            },
        }
    }

    /// Applies a directive that is one of our settings in another format.
    fn set(
        &self,
        config: &mut Config,
        directive: &Directive,
        key: &str,
        form: Form,
    ) -> Result<(), ConfigError> {
        let value = directive.value()?;
        let is_word = matches!(form, Form::YesNo | Form::Policy);
        let mut word = if is_word { value.to_ascii_lowercase() } else { value.to_owned() };
        let nearest = nearest_supported(&directive.name, &word);
        if self.origin == Origin::File && nearest != word {
            directive.warn(config, &format!("{value:?} is not supported; {nearest:?} is used"));
            word = nearest;
        }
        let text = form
            .read(&word)
            .map_err(|reason| directive.invalid(&format!("is {value:?}: {reason}")))?;
        let may_differ = self.origin == Origin::File && NARROWER.contains(&&*directive.name);
        match directive.set(config, key, &text) {
            Err(ConfigError::BadValue { expected, .. }) if may_differ => {
                directive.warn(config, &format!("not converted, because {key} must be {expected}"));
                Ok(())
            }
            done => done,
        }
    }

    /// The reader of a file has replaced its `include` lines, except those that match nothing.
    fn include(&mut self, config: &mut Config, directive: &Directive) -> Result<(), ConfigError> {
        let mut reader = Reader::default();
        if self.origin == Origin::File {
            reader.directives.push(directive.clone());
        } else {
            reader.include(directive)?;
        }
        for mut included in reader.directives {
            if included.name == "include" {
                let text = format!("no file matches {}", included.value()?);
                included.warn(config, &text);
                continue;
            }
            included.place = Place::Argument(format!("--include {}", included.place));
            self.apply(config, &included)?;
        }
        Ok(())
    }

    /// `data_dir` is used if the directives ask for persistence without naming a directory.
    pub(in crate::config) fn finish(
        self,
        config: &mut Config,
        default_dir: &Path,
    ) -> Result<(), ConfigError> {
        self.resolve_paths(config)?;
        persistence::finish(config, &self.seen, self.origin, default_dir)?;
        permissions::finish(config, &self.seen, &self.denials)?;
        network::finish(config, &self.seen, self.origin)?;
        let is_limited = matches!(config.memory.max_memory, MaxMemory::Bytes(_));
        if let Some(limit) = self.seen.get("maxmemory")
            && is_limited
            && !config.given.has("memory.policy")
        {
            let text = "cache entries are evicted at this limit; for Redis's default, which \
                        refuses writes instead, add --maxmemory-policy noeviction";
            limit.note(config, Severity::Info, text);
        }
        Ok(())
    }

    fn resolve_paths(&self, config: &mut Config) -> Result<(), ConfigError> {
        let Some(dir) = self.seen.get("dir") else { return Ok(()) };
        let dir = PathBuf::from(dir.value()?);
        for directive in PATHS.iter().filter_map(|name| self.seen.get(*name)) {
            let path = directive.value()?;
            let key = names::setting_of(&directive.name).and_then(Key::find);
            // A later `--set` may have replaced the path.
            if let Some(key) = key.filter(|key| key.get(config).plain() == path)
                && !path.is_empty()
                && dir != Path::new(".")
            {
                directive.set(config, key.name, &dir.join(path).display().to_string())?;
            }
        }
        Ok(())
    }
}

/// The value that comes closest to one that only Redis accepts. Any other is returned as it is.
fn nearest_supported(name: &str, value: &str) -> String {
    match name {
        "maxmemory-policy" => value.replace("-lrm", "-lru"),
        "notify-keyspace-events" => value.replace(['o', 'c', 'a', 'S', 'T', 'I', 'V'], ""),
        _ => value.to_owned(),
    }
}

/// The setting and format of a directive that CONFIG SET knows too.
pub(super) fn in_table(name: &str) -> Option<(&'static str, Form)> {
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| name);
    match NAMES.iter().find(|(known, _)| *known == name)? {
        (_, Meaning::Key(key, form)) => Some((key, *form)),
        _ => None,
    }
}

fn size(directive: &Directive, text: &str) -> Result<u64, ConfigError> {
    let invalid = || directive.invalid(&format!("has {text:?}, expected a size such as 64mb"));
    parse_size(text).ok_or_else(invalid)
}

fn value_limit(config: &mut Config, directive: &Directive, key: &str) -> Result<(), ConfigError> {
    let bytes = size(directive, directive.value()?)?;
    directive.set(
        config,
        key,
        if bytes > VALUE_BYTES_MAX as u64 { "relaxed" } else { "normal" },
    )?;
    let limit = config.server.validation.value_bytes_max() as u64;
    if limit != bytes {
        directive.warn(config, &format!("values may have up to {} MiB instead", limit >> 20));
    }
    Ok(())
}

/// Only subscribers have a limit at which they are closed. Other clients are paused instead.
fn output_limits(config: &mut Config, directive: &Directive, key: &str) -> Result<(), ConfigError> {
    let values = directive.values()?;
    let (classes, rest) = values.as_chunks::<4>();
    if classes.is_empty() || !rest.is_empty() {
        return Err(directive.invalid("takes a class, a hard limit, a soft limit and seconds"));
    }
    for [class, hard, ..] in classes {
        match (class.to_ascii_lowercase().as_str(), size(directive, hard)?) {
            ("pubsub", 0) => directive.warn(config, &format!("subscribers are limited by {key}")),
            ("pubsub", bytes) => directive.set(config, key, &bytes.to_string())?,
            (class @ ("normal" | "replica" | "slave"), _) => {
                let name = format!("{} {class}", directive.name);
                Directive { name, ..directive.clone() }.note(config, Severity::Unused, NO_EFFECT);
            }
            _ => return Err(directive.invalid("needs the class normal, replica or pubsub")),
        }
    }
    Ok(())
}
