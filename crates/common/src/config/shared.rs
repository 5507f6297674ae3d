//! Shared settings: the values that a cluster stores for all its nodes, and each node's copy of
//! them. They replace the defaults; a node's file, environment and `--set` override them.

use super::value::{Raw, Setting};
use super::{Config, KEYS, Key, Scope, redis, replace_file, text};
use std::collections::BTreeMap;
use std::path::Path;
use toml::{Table, Value};

/// The name of the copy in a node's data directory.
pub const COPY: &str = "cluster-settings.toml";

/// Values by the names of their settings, as they follow `--set name=`.
pub type Values = BTreeMap<String, String>;

/// The settings that a cluster can store.
pub fn keys() -> impl Iterator<Item = &'static Key> {
    KEYS.iter().filter(|key| key.scope == Scope::Cluster)
}

/// Finds a setting of any scope by our name, by Redis's, or by its name in section `cluster`.
pub fn find(name: &str) -> Option<&'static Key> {
    redis::own_name(name).and_then(Key::find).or_else(|| Key::find(&format!("cluster.{name}")))
}

/// The setting that a directive of Redis changes, even if it needs more than a new name.
pub fn of_directive(name: &str) -> Option<&'static Key> {
    redis::setting_of(&name.to_ascii_lowercase()).and_then(Key::find)
}

/// The name of a setting that resembles this one, if there is any.
pub fn nearest(name: &str) -> Option<&'static str> {
    redis::nearest_setting(name).or_else(|| Key::nearest(name))
}

/// Checks a value of `key`, and returns it in the form in which a cluster stores it. If `name` is
/// Redis's name of the key, the value has Redis's units.
///
/// # Errors
/// A message that names the allowed values.
pub fn parse(key: &'static Key, name: &str, value: &str) -> Result<String, String> {
    let invalid = |expected: String| format!("{name} is {value:?}, expected {expected}");
    let mut config = Config::default();
    let is_fraction = key.name == "memory.max_memory" && value.contains(['.', '%']);
    if redis::own_name(name).is_some() && !name.eq_ignore_ascii_case(key.name) && !is_fraction {
        redis::set(&mut config, &[(name.as_bytes(), value.as_bytes())]).map_err(|error| {
            let reason = error.split_once(" - ").map_or(error.as_str(), |(_, reason)| reason);
            format!("{name} is {value:?}: {reason}")
        })?;
    } else {
        key.set(&mut config, &Raw::Text(value.into())).map_err(invalid)?;
    }
    // Each node applies a percentage to its own memory.
    if is_fraction && value.contains('%') {
        return Ok(value.split_whitespace().collect());
    }
    let stored = text(key, &config);
    // Redis's `maxmemory` accepts limits that a node cannot start with.
    key.set(&mut config, &Raw::Text(stored.clone())).map_err(invalid)?;
    Ok(stored)
}

/// The value of a key as a text that [`parse`] reads again.
pub fn text(key: &Key, config: &Config) -> String {
    let value = key.get(config);
    let plain = value.plain();
    match value {
        Setting::List(list) if Raw::Text(plain.clone()).list().as_ref() != Some(&list) => {
            Value::from(list).to_string()
        }
        _ => plain,
    }
}

/// Where a node's value of a setting comes from, in the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Nothing has set it.
    Default,
    /// The cluster's shared settings.
    Cluster,
    /// The node's configuration file.
    File,
    /// An environment variable or an argument.
    Argument,
    /// CONFIG SET, since the last start or CONFIG REWRITE.
    ConfigSet,
}

impl Source {
    /// Its name for operators.
    pub fn name(self) -> &'static str {
        match self {
            Source::Default => "default",
            Source::Cluster => "cluster",
            Source::File => "file",
            Source::Argument => "variable or argument",
            Source::ConfigSet => "CONFIG SET",
        }
    }

    /// Whether the node has a value of its own, which overrides the cluster's.
    pub fn is_local(self) -> bool {
        !matches!(self, Source::Default | Source::Cluster)
    }
}

/// Where the value of a key comes from.
pub fn source(key: &Key, config: &Config) -> Source {
    let given = &config.given;
    if given.changed.contains(&key.name) {
        Source::ConfigSet
    } else if given.overrides_file(key.name) {
        Source::Argument
    } else if given.has(key.name) {
        Source::File
    } else if given.in_cluster.contains(key.name) {
        Source::Cluster
    } else {
        Source::Default
    }
}

/// Replaces the cluster's values in `config`. A value from CONFIG SET stays unless the cluster's
/// `is_newer`. Returns the names that this release does not know, or whose values it cannot read.
pub fn apply<'v>(
    config: &mut Config,
    values: &'v Values,
    is_newer: impl Fn(&str) -> bool,
) -> Vec<&'v str> {
    let mut ignored: Vec<&str> = values.keys().map(String::as_str).collect();
    let defaults = Config::default();
    for key in keys() {
        let (value, given) = (values.get(key.name), &mut config.given);
        let was_in_cluster = given.in_cluster.remove(key.name);
        given.in_cluster.extend(value.map(|_| key.name));
        let is_replaced = !given.has(key.name)
            && (is_newer(key.name)
                || (value.is_some() || was_in_cluster) && !given.changed.contains(&key.name));
        if is_replaced {
            given.changed.retain(|name| *name != key.name);
            let value = value.cloned().unwrap_or_else(|| text(key, &defaults));
            if key.set(config, &Raw::Text(value)).is_err() {
                continue;
            }
        }
        ignored.retain(|name| *name != key.name);
    }
    ignored
}

/// Records the keys that CONFIG SET changes from `now` to `next`.
pub fn note_changes(now: &Config, next: &mut Config) {
    for key in KEYS {
        if key.get(now) != key.get(next) && !next.given.changed.contains(&key.name) {
            next.given.changed.push(key.name);
        }
    }
}

/// The keys that CONFIG SET has changed since the last start or CONFIG REWRITE.
pub fn changed_keys(config: &Config) -> Vec<&'static Key> {
    config.given.changed.iter().copied().filter_map(Key::find).collect()
}

/// Records that CONFIG REWRITE has moved the changed keys to the file.
pub fn note_rewrite(config: &mut Config) {
    let defaults = Config::default();
    for key in changed_keys(config) {
        // The file gains no line for a default, unless the line has to override the cluster.
        if key.get(config) != key.get(&defaults) || config.given.in_cluster.contains(key.name) {
            config.given.keys.insert(key.name);
        }
    }
    config.given.changed.clear();
}

/// A node's copy of the shared settings. The node starts with it, because it loads its data and
/// accepts connections before it has caught up with the cluster. A cluster that has no shared
/// settings yet imports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredCopy {
    /// The ID of the cluster that it belongs to; `None` if it is meant for a new cluster.
    pub cluster: Option<String>,
    /// The version of the settings in that cluster; 0 if it is not known.
    pub version: u64,
    /// The settings.
    pub values: Values,
}

impl StoredCopy {
    /// Reads the copy in a data directory. It is empty if there is no such file.
    ///
    /// # Errors
    /// The file, the reason and what to do.
    pub fn read(directory: &Path) -> Result<StoredCopy, String> {
        let path = directory.join(COPY);
        if !path.exists() {
            return Ok(StoredCopy::default());
        }
        let text = text::read(&path).map_err(|error| error.to_string());
        text.and_then(|it| StoredCopy::parse(&it)).map_err(|reason| {
            format!(
                "{}: {reason}; this is a copy of the cluster's settings: replace it with another \
                 node's",
                path.display()
            )
        })
    }

    fn parse(text: &str) -> Result<StoredCopy, String> {
        let table = text.parse::<Table>().map_err(|error| error.message().to_owned())?;
        let settings = table.get("settings").and_then(Value::as_table);
        let entry = |(name, value): (&String, &Value)| match value.as_str() {
            Some(value) => Ok((name.clone(), value.to_owned())),
            None => Err(format!("the value of {name:?} is not a string")),
        };
        let entries = settings.ok_or("the section [settings] is missing")?.iter().map(entry);
        Ok(StoredCopy {
            cluster: table.get("cluster").and_then(Value::as_str).map(str::to_owned),
            version: table.get("version").and_then(Value::as_integer).map_or(0, i64::unsigned_abs),
            values: entries.collect::<Result<_, _>>()?,
        })
    }

    /// Replaces the copy in a data directory.
    ///
    /// # Errors
    /// The file and the system's error.
    pub fn write(&self, directory: &Path) -> Result<(), String> {
        let mut table = Table::new();
        table.extend(self.cluster.clone().map(|id| ("cluster".to_owned(), Value::from(id))));
        table.insert("version".into(), i64::try_from(self.version).unwrap_or(i64::MAX).into());
        table.insert("settings".into(), Value::from(self.values.clone()));
        let text = format!("# Change these with `crabcache cluster config set`.\n{table}");
        let path = directory.join(COPY);
        replace_file(&path, text.as_bytes()).map_err(|why| format!("{}: {why}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Config, Source, StoredCopy, Values, apply, find, note_changes, parse, source, text,
    };
    use crate::config::{Effective, redis};

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn shown(config: &Config, name: &str) -> (String, Source) {
        let key = find(name).unwrap();
        (text(key, config), source(key, config))
    }

    #[test]
    fn shared_settings_are_live_and_not_secret() {
        for key in super::keys() {
            assert!(key.effective == Effective::Live && !key.is_secret(), "{}", key.name);
        }
    }

    #[test]
    fn values_are_stored_in_our_units_and_keep_their_entries() {
        let stored = |name, value| parse(find(name).unwrap(), name, value);
        assert_eq!(stored("timeout", "120").unwrap(), "2m");
        assert_eq!(stored("MAXMEMORY", "1gb").unwrap(), "1GiB");
        assert_eq!(stored("routing", "Forward").unwrap(), "forward");
        assert_eq!(stored("insight.prefixes", r#"["a:", "b:"]"#).unwrap(), "a:,b:");
        assert_eq!(stored("insight.prefixes", r#"["[a]"]"#).unwrap(), r#"["[a]"]"#);
        assert!(stored("maxmemory", "1").unwrap_err().contains("a size of at least"));
        assert!(stored("maxmemory-policy", "x").unwrap_err().contains("noeviction"));
    }

    #[test]
    fn local_values_override_those_of_the_cluster() {
        let sets = ["slowlog.max_len=1".to_owned()];
        let mut config = Config::load(None, std::iter::empty(), &sets).unwrap();
        let all = values(&[("slowlog.max_len", "2"), ("server.max_clients", "3"), ("a.b", "4")]);
        assert_eq!(apply(&mut config, &all, |_| true), ["a.b"]);
        assert_eq!(shown(&config, "slowlog.max_len"), ("1".into(), Source::Argument));
        assert_eq!(shown(&config, "maxclients"), ("3".into(), Source::Cluster));

        let before = config.clone();
        redis::set(&mut config, &[(b"maxclients", b"5")]).unwrap();
        note_changes(&before, &mut config);
        apply(&mut config, &all, |_| false);
        assert_eq!(shown(&config, "maxclients"), ("5".into(), Source::ConfigSet));
        apply(&mut config, &all, |name| name == "server.max_clients");
        assert_eq!(shown(&config, "maxclients"), ("3".into(), Source::Cluster));
        apply(&mut config, &Values::new(), |_| false);
        assert_eq!(shown(&config, "maxclients"), ("10000".into(), Source::Default));
    }

    #[test]
    fn copy_keeps_any_text_and_damage_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(StoredCopy::read(directory.path()), Ok(StoredCopy::default()));
        let values = values(&[("insight.prefixes", "\"\n[x]\\ü"), ("later.setting", "")]);
        let copy = StoredCopy { cluster: Some("7".into()), version: 3, values };
        copy.write(directory.path()).unwrap();
        assert_eq!(StoredCopy::read(directory.path()), Ok(copy));
        for damaged in ["", "[settings]\na = 1", "\0"] {
            std::fs::write(directory.path().join(super::COPY), damaged).unwrap();
            assert!(StoredCopy::read(directory.path()).unwrap_err().contains("another node's"));
        }
    }
}
