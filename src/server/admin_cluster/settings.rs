//! CRABCACHE SETTINGS: the cluster's settings by name, in readable units. Pure.

use crate::config::{Key, format_duration, format_size, parse_duration, parse_size};
use cluster::control::{ControlState, Kind, SETTINGS, Setting, Settings, SettingsError};
use cluster::database::DatabaseSet;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::time::Duration;

/// The settings that may be shown. Anyone who knew how keys are hashed could make them collide.
fn shown() -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().filter(|row| row.kind != Kind::Secret)
}

/// The value of a setting as text.
fn text(row: &Setting, settings: &Settings) -> String {
    let value = (row.get)(settings);
    match row.kind {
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
        (Kind::Time, _) => "a duration such as 500ms, 30s or 5m".into(),
        (Kind::Rate, _) => "bytes per second, such as 64MiB; 0: no limit".into(),
        (Kind::Databases, _) => "databases from 0 to 16, such as 1,16, or nothing".into(),
        (Kind::Word(names), _) => names.join(" or "),
    }
}

/// All settings as text, with their revision.
pub(super) fn json(state: &ControlState) -> String {
    let row = |row: &Setting| (row.name.to_owned(), Value::from(text(row, &state.settings)));
    let all: Map<String, Value> = shown().map(row).collect();
    let fixed: Vec<&str> = shown().filter(|row| row.is_fixed).map(|row| row.name).collect();
    json!({ "revision": state.revision, "settings": all, "fixed": fixed }).to_string()
}

/// The settings after changing these names and values. `revision` is not a setting: it names the
/// revision that the request is based on.
pub(super) fn changed(
    state: &ControlState,
    pairs: &[(String, String)],
) -> Result<Settings, String> {
    let mut settings = state.settings.clone();
    for (name, value) in pairs {
        let name = name.strip_prefix("cluster.").unwrap_or(name);
        if name == "revision" {
            if value.parse() == Ok(state.revision) {
                continue;
            }
            let now = state.revision;
            return Err(format!("ERR the cluster is at revision {now}, not {value}"));
        }
        let Some(row) = SETTINGS.iter().find(|row| row.name == name) else {
            if let Some(key) = Key::find(name).or_else(|| Key::find(&format!("cluster.{name}"))) {
                return Err(format!(
                    "ERR {} is a setting of each node: put it in the node's configuration file",
                    key.name
                ));
            }
            let names: Vec<&str> = shown().map(|row| row.name).collect();
            return Err(format!(
                "ERR unknown setting {name}; available settings: {}",
                names.join(", ")
            ));
        };
        if row.is_fixed {
            return Err(format!("ERR {name} cannot be changed after the cluster is formed"));
        }
        self::value(row, value)
            .and_then(|value| row.set(&mut settings, value))
            .filter(|()| row.kind != Kind::Ratio || row.is_valid(&settings))
            .ok_or_else(|| format!("ERR {name} is {value:?}, expected {}", expected(row)))?;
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
            "a node runs an older version without this setting: upgrade it first".into()
        }
        SettingsError::Heartbeat => {
            "heartbeat cannot change while a database is synchronous".into()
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
        let told: serde_json::Value = serde_json::from_str(&json(&state)).unwrap();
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
