//! CRABCACHE SETTINGS: the cluster's settings by name, in readable units. Pure.

use cluster::control::{
    AUTO, ControlState, Kind, SETTINGS, Setting, Settings, SettingsError, SharedChange,
};
use cluster::database::DatabaseSet;
use crabcache_common::config::shared;
use crabcache_common::config::{
    Config, Key, Scope, format_duration, format_size, parse_duration, parse_size,
};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::time::Duration;

/// Why a change of shared settings is refused for its size.
pub(super) const TOO_LARGE: &str = "the shared settings would exceed 256 KiB";
const _: () = assert!(cluster::control::SHARED_BYTES_MAX == 256 * 1024);

/// The settings that may be shown. Anyone who knew how keys are hashed could make them collide.
fn shown() -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().filter(|row| row.kind != Kind::Secret)
}

/// The value of a setting as text.
fn text(row: &Setting, settings: &Settings) -> String {
    let value = (row.get)(settings);
    match row.kind {
        _ if row.has_auto && value == AUTO => "auto".into(),
        Kind::Number => value.to_string(),
        Kind::Ratio => (value as f64 / 100.0).to_string(),
        Kind::Time => format_duration(Duration::from_millis(value)),
        Kind::Rate => format_size(value),
        Kind::Word(names) => usize::try_from(value)
            .ok()
            .and_then(|place| names.get(place))
            .map_or_else(String::new, |name| (*name).to_owned()),
        Kind::Databases => DatabaseSet::try_from(value).unwrap_or_default().to_string(),
        Kind::Secret => String::new(),
    }
}

/// The value that a text stands for.
fn value(row: &Setting, text: &str) -> Option<u64> {
    match row.kind {
        _ if row.has_auto && text == "auto" => Some(AUTO),
        Kind::Number => text.parse().ok(),
        Kind::Ratio => Some((text.parse::<f64>().ok()? * 100.0).round() as u64),
        Kind::Time => parse_duration(text)?.as_millis().try_into().ok(),
        Kind::Rate => parse_size(text),
        Kind::Word(names) => Some(names.iter().position(|name| *name == text)? as u64),
        Kind::Databases => DatabaseSet::parse(text).map(u64::from),
        Kind::Secret => None,
    }
}

/// Describes valid values.
fn expected(row: &Setting) -> String {
    match (row.kind, row.range) {
        (Kind::Number, Some(range)) => format!("a whole number from {range}"),
        (Kind::Number | Kind::Secret, _) => "a whole number".into(),
        (Kind::Ratio, range) => format!("a number from {}", range.unwrap_or("0")),
        (Kind::Time, _) if row.has_auto => "a duration such as 30s or 5m, or auto".into(),
        (Kind::Time, _) => "a duration such as 500ms, 30s or 5m".into(),
        (Kind::Rate, _) => "bytes per second, such as 64MiB; 0: no limit".into(),
        (Kind::Databases, _) => "databases from 0 to 16, such as 1,16, or nothing, or auto".into(),
        (Kind::Word(names), _) => names.join(" or "),
    }
}

/// The cluster's own settings and the shared ones that are set, as text, with their revision.
pub(super) fn json(state: &ControlState) -> Value {
    let mut all = state.shared.values();
    all.extend(shown().map(|row| (row.name.to_owned(), text(row, &state.settings))));
    let fixed: Vec<&str> = shown().filter(|row| row.is_fixed).map(|row| row.name).collect();
    json!({ "revision": state.revision, "settings": all, "fixed": fixed })
}

/// The name, value and source of every setting of the cluster, including unset shared ones.
pub(super) fn with_sources(state: &ControlState) -> Vec<(String, String, &'static str)> {
    let own = shown().map(|row| {
        let is_default = (row.get)(&state.settings) == (row.get)(&Settings::default());
        let source = match (row.is_fixed, is_default) {
            (true, _) => "fixed",
            (false, true) => "default",
            (false, false) => "cluster",
        };
        (row.name.to_owned(), text(row, &state.settings), source)
    });
    let (mut values, defaults) = (state.shared.values(), Config::default());
    let mut all: Vec<_> = own.collect();
    all.extend(shared::keys().map(|key| match values.remove(key.name) {
        Some(value) => (key.name.to_owned(), value, "cluster"),
        None => (key.name.to_owned(), shared::text(key, &defaults), "default"),
    }));
    // A later release has set these.
    all.extend(values.into_iter().map(|(name, value)| (name, value, "cluster")));
    all
}

/// What a name in a request stands for.
enum Named {
    /// Not a setting: the revision that the request is based on.
    Revision,
    Own(&'static Setting),
    Shared(&'static Key),
}

/// The name and the value in a pair. The pair `unset NAME` has no value, and stands for the
/// default.
pub(super) fn name_and_value((name, value): &(String, String)) -> (&str, Option<&str>) {
    if name.eq_ignore_ascii_case("unset") { (value, None) } else { (name, Some(value)) }
}

fn find(name: &str) -> Result<Named, String> {
    let short = name.strip_prefix("cluster.").unwrap_or(name);
    if short == "revision" {
        return Ok(Named::Revision);
    }
    if let Some(row) = SETTINGS.iter().find(|row| row.name == short) {
        return Ok(Named::Own(row));
    }
    let of_node = || shared::of_directive(name).filter(|key| key.scope == Scope::Node);
    match shared::find(name).or_else(of_node) {
        Some(key) if key.scope == Scope::Cluster => Ok(Named::Shared(key)),
        Some(key) if ["server.requirepass", "server.users"].contains(&key.name) => {
            Err("ERR change the users of a cluster with ACL SETUSER on any node".into())
        }
        Some(key) => Err(format!(
            "ERR {} is a setting of each node: put it in the node's configuration file",
            key.name
        )),
        None => Err(match shared::nearest(name) {
            Some(nearest) => format!("ERR unknown setting {short}; did you mean {nearest}?"),
            None => {
                let names = shown().map(|row| row.name).chain(shared::keys().map(|key| key.name));
                let names = names.collect::<Vec<_>>().join(", ");
                format!("ERR unknown setting {short}; available settings: {names}")
            }
        }),
    }
}

/// The shared settings among these names and values.
pub(super) fn shared_change(pairs: &[(String, String)]) -> Result<SharedChange, String> {
    let mut change = SharedChange::new();
    for (name, value) in pairs.iter().map(name_and_value) {
        if let Named::Shared(key) = find(name)? {
            let value = value.map(|value| shared::parse(key, name, value)).transpose();
            change.insert(key.name.to_owned(), value.map_err(|error| format!("ERR {error}"))?);
        }
    }
    Ok(change)
}

/// The cluster's own settings after changing these names and values.
pub(super) fn changed(
    state: &ControlState,
    pairs: &[(String, String)],
) -> Result<Settings, String> {
    let (mut settings, mut is_mode_named) = (state.settings.clone(), false);
    for (name, value) in pairs.iter().map(name_and_value) {
        let row = match find(name)? {
            Named::Own(row) => row,
            Named::Shared(_) => continue,
            Named::Revision => {
                let (now, value) = (state.revision, value.unwrap_or_default());
                if value.parse() == Ok(now) {
                    continue;
                }
                return Err(format!("ERR the cluster is at revision {now}, not {value}"));
            }
        };
        let name = row.name;
        if row.is_fixed {
            return Err(format!("ERR {name} cannot be changed after the cluster is formed"));
        }
        let value = value.map_or_else(|| text(row, &Settings::default()), str::to_owned);
        self::value(row, &value)
            .and_then(|value| row.set(&mut settings, value))
            .filter(|()| row.kind != Kind::Ratio || row.is_valid(&settings))
            .ok_or_else(|| format!("ERR {name} is {value:?}, expected {}", expected(row)))?;
        is_mode_named |= row.kind == Kind::Databases;
    }
    if is_mode_named {
        settings.fit_to_nodes(state.staying_nodes());
    }
    match state.check_settings(&settings) {
        Ok(()) => Ok(settings),
        Err(SettingsError::Bounds) => Err(format!("ERR {}", out_of_range(&settings))),
        Err(error) => Err(format!("ERR {}", explain(error))),
    }
}

/// Names the settings that are out of range, each with its value and range.
fn out_of_range(settings: &Settings) -> String {
    let describe = |row: &Setting| {
        Some(format!("{} would be {}, but must be {}", row.name, text(row, settings), row.range?))
    };
    let invalid = shown().filter(|row| !row.is_valid(settings));
    invalid.filter_map(describe).collect::<Vec<_>>().join("; ")
}

/// Explains to people why settings are refused.
pub(super) fn explain(error: SettingsError) -> Cow<'static, str> {
    match error {
        SettingsError::NotUpgraded => {
            "the cluster's upgrade is unfinished: start or forget the nodes that are down".into()
        }
        SettingsError::Heartbeat => {
            "heartbeat cannot change while a database is synchronous: turn that off for the \
             change with sync_databases= and replication=async"
                .into()
        }
        SettingsError::TooFewNodes => {
            "there are fewer active nodes than the synchronous databases \
            need: add nodes, or lower sync_replication_factor and min_isr"
                .into()
        }
        SettingsError::Unserved => {
            "a database cannot become synchronous while it lacks a primary".into()
        }
        SettingsError::Bounds => "a setting is out of range".into(),
        SettingsError::Fixed => "this setting cannot be changed after the cluster is formed".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::{changed, json, text};
    use cluster::control::{ControlState, SETTINGS};

    #[test]
    fn what_is_told_is_taken_again() {
        let state = ControlState::blank();
        let settings = &state.settings;
        let told = json(&state);
        let fixed: Vec<&str> =
            told["fixed"].as_array().unwrap().iter().filter_map(|name| name.as_str()).collect();
        let is_told = |name| told["settings"].get(name).is_some();
        for row in SETTINGS.iter().filter(|row| is_told(row.name) && !fixed.contains(&row.name)) {
            let pair = (row.name.to_owned(), text(row, settings));
            assert_eq!(changed(&state, &[pair]), Ok(settings.clone()), "{}", row.name);
        }
        for name in fixed {
            assert!(changed(&state, &[(name.into(), "1".into())]).is_err(), "{name}");
        }
        let at = |revision: &str| changed(&state, &[("revision".into(), revision.into())]);
        assert_eq!(at("0"), Ok(settings.clone()));
        assert_eq!(at("7"), Err("ERR the cluster is at revision 0, not 7".into()));
    }

    #[test]
    fn refusals_say_what_was_expected() {
        let refused = |name: &str, value: &str| {
            changed(&ControlState::blank(), &[(name.into(), value.into())]).unwrap_err()
        };
        assert!(refused("lease", "soon").ends_with("expected a duration such as 500ms, 30s or 5m"));
        assert!(refused("balance_threshold", "1").ends_with("a number from 1.05 to 100"));
        assert!(refused("join", "all").ends_with("expected token or certificate"));
        assert!(refused("leese", "1s").contains("unknown setting leese; available settings:"));
        assert!(refused("weight", "2").contains("cluster.weight is a setting of each node"));
        assert_eq!(
            refused("replication_factor", "9"),
            "ERR replication_factor would be 9, but must be 1 to 8"
        );
        assert_eq!(
            refused("heartbeat", "400ms"),
            "ERR lease would be 1s, but must be at least 4 heartbeats"
        );
        assert!(refused("replication_factor", "999").ends_with("from 1 to 8"));
        assert!(refused("moves_max", "99999999").ends_with("from 1 to 1024"));
    }
}
