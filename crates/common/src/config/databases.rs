//! Section `databases`: the eviction policy and the memory quota of each pinned database.

use super::value::{Expected, Kind, Raw, Setting, format_size};
use super::{Config, Memory, Service};
use ::cluster::database::{Database, DatabaseSet, PINNED_DATABASES};
use crabcache_engine::engine::{Engine, Policy, QUOTA_BYTES_MIN};
use std::collections::BTreeMap;

/// Settings of the pinned databases, by their real numbers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Databases {
    /// The policies of databases that do not use `memory.policy`.
    pub policy: BTreeMap<Database, Policy>,
    /// The quotas in bytes of databases that have one.
    pub max_memory: BTreeMap<Database, u64>,
}

impl Databases {
    /// The quotas in words. Nodes compare this text, so all versions must write it alike.
    pub fn describe_quotas(&self) -> String {
        let entries: Vec<String> = self.max_memory.iter().map(quota_entry).collect();
        if entries.is_empty() { "no quotas".into() } else { entries.join(" ") }
    }

    /// Describes the first quota that exceeds the node's memory limit, if any does.
    pub fn oversized_quota(&self, memory: &Memory) -> Option<String> {
        let limit = memory.max_bytes()?;
        let (database, quota) = self.max_memory.iter().find(|(_, quota)| **quota > limit)?;
        Some(format!(
            "databases.max_memory gives database {database} {}, but memory.max_memory is only {} \
             MiB",
            format_size(*quota),
            limit >> 20
        ))
    }
}

impl Config {
    /// The effective policy of a database. For a pinned one `auto` means `noeviction`.
    pub fn policy_of(&self, database: Database) -> Policy {
        if !database.is_pinned() {
            return self.memory.policy_in_force();
        }
        self.chosen_policy(database).unwrap_or(self.memory.automatic_policy(database))
    }

    /// A warning for each pinned database that has a memcached listener and the policy `auto`.
    /// Memcached clients expect that every item can be evicted. The listener does not change the
    /// policy, because Redis clients can select the same database and keep a job queue there.
    pub fn memcached_policy_warnings(&self) -> Vec<String> {
        let needs_warning = |database: &Database| {
            let mut listeners = self.server.listeners.iter();
            listeners.any(|it| it.memcached && it.service == Service::Standalone(*database))
                && self.chosen_policy(*database).is_none()
        };
        let warning = |database| {
            format!(
                "database {database} has a memcached listener and the policy {}, so its items are \
                 never evicted and can fill the node: if it holds only a cache, add \
                 \"{database}=allkeys-tinylfu\" to databases.policy",
                self.policy_of(database).name()
            )
        };
        Database::all().filter(needs_warning).map(warning).collect()
    }

    fn chosen_policy(&self, database: Database) -> Option<Policy> {
        self.databases.policy.get(&database).copied().or(self.memory.policy)
    }

    /// Turns a change of `memory.policy`, which was `before`, into a change of one pinned database
    /// only. An application that sets the policy of its cache must not expose another one's jobs.
    pub fn confine_policy(&mut self, database: Database, before: Option<Policy>) {
        if !database.is_pinned() {
            return;
        }
        let wanted = std::mem::replace(&mut self.memory.policy, before);
        let policy = wanted.unwrap_or(self.memory.automatic_policy(database));
        let is_first_choice = wanted.is_some() && self.chosen_policy(database).is_none();
        if is_first_choice || policy != self.policy_of(database) {
            self.databases.policy.insert(database, policy);
        }
    }

    /// Gives an engine the policy and the quota of each database.
    pub fn apply_databases(&self, engine: &Engine) {
        engine.set_keep_prefixes(&self.memory.keep_prefixes);
        engine.set_compression(self.memory.compression);
        for database in Database::all() {
            engine.set_database_policy(database, self.policy_of(database));
            engine.set_quota(database, self.databases.max_memory.get(&database).copied());
        }
    }
}

/// A list of entries of the form `database=value`.
pub(super) struct ByDatabase;

impl Kind<BTreeMap<Database, Policy>> for ByDatabase {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<BTreeMap<Database, Policy>, Expected> {
        let names = Policy::NAMES.map(|(name, _)| name).join(", ");
        entries(raw, "1=noeviction", &format!("one of the policies {names}"), |name| {
            name.parse().ok()
        })
    }

    fn show(policies: &BTreeMap<Database, Policy>) -> Setting {
        let entry = |(database, policy): (_, &Policy)| format!("{database}={}", policy.name());
        Setting::List(policies.iter().map(entry).collect())
    }
}

impl Kind<BTreeMap<Database, u64>> for ByDatabase {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<BTreeMap<Database, u64>, Expected> {
        let sizes = format!("a size of at least {}", format_size(QUOTA_BYTES_MIN));
        entries(raw, "1=2GiB", &sizes, |size| {
            super::fraction::size(size).filter(|bytes| *bytes >= QUOTA_BYTES_MIN)
        })
    }

    fn show(quotas: &BTreeMap<Database, u64>) -> Setting {
        Setting::List(quotas.iter().map(quota_entry).collect())
    }
}

/// `None` is `auto`.
impl Kind<Option<DatabaseSet>> for ByDatabase {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Option<DatabaseSet>, Expected> {
        if raw.text() == Some("auto") {
            return Ok(None);
        }
        let list = if let Raw::Integers(list) = raw { Some(list.clone()) } else { raw.list() };
        let set = list.and_then(|list| DatabaseSet::parse(&list.join(",")));
        set.map(Some)
            .ok_or_else(|| "a list of databases from 0 to 16, such as [1, 16], or \"auto\"".into())
    }

    fn show(set: &Option<DatabaseSet>) -> Setting {
        let list = |set: DatabaseSet| set.iter().map(|database| database.to_string()).collect();
        set.map_or_else(|| Setting::Text("auto".into()), |set| Setting::List(list(set)))
    }
}

fn quota_entry((database, bytes): (&Database, &u64)) -> String {
    format!("{database}={}", format_size(*bytes))
}

/// Parses a list, in which `parse` accepts the `values`. An error names the first invalid entry.
fn entries<T>(
    raw: &Raw,
    example: &str,
    values: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<BTreeMap<Database, T>, Expected> {
    let list = raw.list().ok_or_else(|| format!("a list of entries such as \"{example}\""))?;
    let mut entries = BTreeMap::new();
    for entry in list {
        let expected = |what: &str| format!("{what} in the entry {entry:?}");
        let (number, value) = entry
            .split_once('=')
            .ok_or_else(|| expected(&format!("a database and a value, as in \"{example}\",")))?;
        let database = number.trim().parse().ok().and_then(Database::new);
        let database = database
            .filter(|database| database.is_pinned())
            .ok_or_else(|| expected(&format!("a database from 1 to {PINNED_DATABASES}")))?;
        let value = parse(value.trim()).ok_or_else(|| expected(values))?;
        if entries.insert(database, value).is_some() {
            return Err(expected("a database that is not listed yet"));
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Key};
    use ::cluster::database::Database;
    use crabcache_engine::engine::Policy;

    fn load(sets: &[&str]) -> Result<Config, String> {
        let sets: Vec<String> = sets.iter().map(|set| (*set).to_owned()).collect();
        Config::load(None, std::iter::empty(), &sets).map_err(|error| error.to_string())
    }

    #[test]
    fn a_database_uses_its_entry_or_else_the_policy_of_the_node() {
        let policies = |sets: &[&str]| {
            let config = load(sets).expect("valid");
            Database::all().take(3).map(|database| config.policy_of(database)).collect::<Vec<_>>()
        };
        let entry = "databases.policy=16=allkeys-lfu, 1=noeviction";
        assert_eq!(
            policies(&[entry]),
            [Policy::CacheEntries, Policy::NoEviction, Policy::NoEviction]
        );
        assert_eq!(
            policies(&[entry, "memory.policy=allkeys-lru"]),
            [Policy::AllKeysLru, Policy::NoEviction, Policy::AllKeysLru]
        );
    }

    #[test]
    fn an_error_names_the_setting_the_entry_and_its_fault() {
        for (key, valid, entry, expected) in [
            ("policy", "2=noeviction", "0=noeviction", "a database from 1 to 16"),
            ("policy", "2=noeviction", "17=noeviction", "a database from 1 to 16"),
            ("policy", "2=noeviction", "1=lru", "one of the policies"),
            ("policy", "2=noeviction", "1", "a database and a value"),
            ("policy", "2=noeviction", "2=allkeys-lru", "a database that is not listed yet"),
            ("max_memory", "2=1GiB", "x=1GiB", "a database from 1 to 16"),
            ("max_memory", "2=1GiB", "1=1kb", "a size of at least"),
            ("max_memory", "2=1GiB", "1=much", "a size of at least"),
        ] {
            let error = load(&[&format!("databases.{key}={valid},{entry}")]).expect_err(entry);
            assert!(error.contains(&format!("databases.{key} is")), "{error}");
            assert!(error.contains(&format!("expected {expected}")), "{error}");
            assert!(error.ends_with(&format!("in the entry \"{entry}\"")), "{error}");
        }
    }

    #[test]
    fn a_quota_above_the_limit_is_reported() {
        let quota = "databases.max_memory=[\"2=2GiB\", \"1=64MiB\"]";
        let config = load(&[quota, "memory.max_memory=1GiB"]).expect("valid");
        let shown = Key::find("databases.max_memory").expect("a key").get(&config);
        assert_eq!(shown.toml(), "[\"1=64MiB\", \"2=2GiB\"]");
        let text = config.databases.oversized_quota(&config.memory).expect("too large");
        assert!(text.contains("database 2 2GiB"), "{text}");
    }

    #[test]
    fn memcached_listener_warns_about_the_policy_but_does_not_change_it() {
        let listeners = "server.listeners=a 127.0.0.1:1 database 2 memcached,\
            b 127.0.0.1:2 database 5,c 127.0.0.1:3 memcached";
        for (setting, policy, warnings) in [
            ("memory.policy=auto", Policy::NoEviction, 1),
            ("memory.policy=noeviction", Policy::NoEviction, 0),
            ("databases.policy=2=allkeys-tinylfu", Policy::TinyLfu, 0),
        ] {
            let config = load(&[listeners, setting]).expect("valid");
            assert_eq!(config.policy_of(Database::new(2).expect("a database")), policy);
            assert_eq!(config.memcached_policy_warnings().len(), warnings, "{setting}");
        }
    }
}
