//! `cluster config`: shows and changes the settings of a whole cluster.

use super::change::wish;
use super::document::{NodeValue, SettingRow, SettingsReport, read};
use super::show::{Side, table};
use super::{CallResult, print};
use crate::cli::client::{CallError, RetryOptions, Target};
use clap::{Args, Subcommand};
use crabcache_common::config::shared;
use crabcache_engine::engine::glob_match;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write;

const SYNC: &str = "sync_databases";

/// Options of `config`. Without a subcommand, it shows all settings.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(in crate::cli) struct ConfigOptions {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Show settings, their sources, and the nodes that have other values (the default).
    Get {
        /// Names of settings, or patterns such as 'slowlog.*' [default: all].
        names: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Change settings on all present and future nodes.
    Set {
        /// Settings such as memory.policy=noeviction or moves_max=32. Redis's names work too, as
        /// does its form NAME VALUE.
        #[arg(required = true, value_name = "NAME=VALUE")]
        pairs: Vec<String>,
        #[command(flatten)]
        change: Change,
    },
    /// Return settings to their defaults.
    Unset {
        /// Names of settings.
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        change: Change,
    },
}

#[derive(Args, Clone, Debug)]
struct Change {
    /// Make the change even if you could not connect afterwards.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    retry: RetryOptions,
    #[command(flatten)]
    target: Target,
}

pub(super) fn run(options: &ConfigOptions) -> CallResult {
    match &options.command {
        None => get(None, &options.target),
        Some(Command::Get { names, target }) => get(Some(names), target),
        Some(Command::Set { pairs, change }) => change.send(&names_and_values(pairs)?),
        Some(Command::Unset { names, change }) => {
            change.send(&Vec::from_iter(names.iter().map(|name| ("unset", name.as_str()))))
        }
    }
}

/// Reads settings as `NAME=VALUE`, or as two words like CONFIG SET.
fn names_and_values(words: &[String]) -> Result<Vec<(&str, &str)>, CallError> {
    let (mut words, mut pairs) = (words.iter().map(String::as_str), Vec::new());
    while let Some(word) = words.next() {
        // A forgotten value must not be replaced by the next setting.
        let is_value = |it: &&str| it.split_once('=').is_none_or(|it| shared::find(it.0).is_none());
        let pair = word.split_once('=').or_else(|| Some((word, words.next().filter(is_value)?)));
        pairs.push(pair.ok_or_else(|| CallError::Other(format!("{word}: expected NAME=VALUE")))?);
    }
    Ok(pairs)
}

impl Change {
    fn send(&self, pairs: &[(&str, &str)]) -> CallResult {
        match self.request(pairs) {
            Err(CallError::Refused(text))
                if text.contains("heartbeat cannot change") && self.has_default_mode(pairs)? =>
            {
                self.send_while_asynchronous(pairs)
            }
            result => result,
        }
    }

    /// Whether no operator has asked for synchronous databases, now or before.
    fn has_default_mode(&self, pairs: &[(&str, &str)]) -> Result<bool, CallError> {
        let SettingsReport { sources, .. } = read(&self.target.ask(&["SETTINGS", "NODES"])?)?;
        let is_default = |(name, value): (&str, &str)| {
            sources.iter().any(|row| row.name == name && row.value == value)
                && pairs.iter().all(|pair| pair.0 != name || pair.1 == value)
        };
        Ok([(SYNC, "auto"), ("replication", "async")].into_iter().all(is_default))
    }

    /// The leases of synchronous databases last some heartbeats, so none may exist meanwhile.
    fn send_while_asynchronous(&self, pairs: &[(&str, &str)]) -> CallResult {
        let ask = |words: &[&str]| {
            self.retry.run(CallError::is_temporary, || self.target.ask(words).map(drop))
        };
        eprintln!("crabcache: databases 1 to 16 are asynchronous while the heartbeat changes");
        let others = Vec::from_iter(pairs.iter().copied().filter(|pair| pair.0 != SYNC));
        let changed = ask(&["SETTINGS", SYNC, ""]).and_then(|()| self.request(&others));
        ask(&["SETTINGS", SYNC, "auto"]).map_err(|error| {
            let remedy = "run `crabcache cluster config set sync_databases=auto`";
            CallError::Other(format!(
                "databases 1 to 16 may still be asynchronous ({error}): {remedy}"
            ))
        })?;
        changed
    }

    fn request(&self, pairs: &[(&str, &str)]) -> CallResult {
        let mut words = vec!["SETTINGS"];
        words.extend(pairs.iter().flat_map(|(name, value)| [*name, *value]));
        words.extend(self.force.then_some("FORCE"));
        self.retry.run(CallError::is_temporary, || wish(&self.target, &words))
    }
}

/// Shows the settings with these names, or all. `names` is `None` without the subcommand `get`.
fn get(names: Option<&[String]>, target: &Target) -> CallResult {
    let answer = target.ask(&["SETTINGS", "NODES"])?;
    let SettingsReport { fixed, sources: mut rows, no_reply } = read(&answer)?;
    if names.is_some() {
        // Scripts take the last word of these lines as the value.
        let is_own = |row: &&mut SettingRow| !row.name.contains('.') && !fixed.contains(&row.name);
        rows.iter_mut().filter(is_own).for_each(|row| row.source.clear());
    }
    let selected: Vec<&SettingRow> = match names.unwrap_or_default() {
        [] => rows.iter().collect(),
        names => {
            names.iter().map(|name| find(&rows, name)).collect::<Result<Vec<_>, _>>()?.concat()
        }
    };
    print(&if target.json { json(&answer, &selected)? } else { text(&selected, &no_reply) });
    Ok(())
}

/// The node's reply, without the settings that are not in `rows`.
fn json(answer: &str, rows: &[&SettingRow]) -> Result<String, CallError> {
    let mut reply: Value = read(answer)?;
    let is_selected = |name: Option<&str>| rows.iter().any(|row| Some(row.name.as_str()) == name);
    if let Some(Value::Object(settings)) = reply.get_mut("settings") {
        settings.retain(|name, _| is_selected(Some(name)));
    }
    if let Some(Value::Array(sources)) = reply.get_mut("sources") {
        sources.retain(|row| is_selected(row["name"].as_str()));
    }
    Ok(format!("{reply}\n"))
}

/// The rows that a name or a pattern selects.
fn find<'r>(rows: &'r [SettingRow], name: &str) -> Result<Vec<&'r SettingRow>, CallError> {
    let key = shared::find(name).map(|key| key.name);
    let names = [Some(name), name.strip_prefix("cluster."), key];
    let matches = |row: &&SettingRow| {
        names.iter().flatten().any(|name| glob_match(name.as_bytes(), row.name.as_bytes()))
    };
    Some(Vec::from_iter(rows.iter().filter(matches))).filter(|it| !it.is_empty()).ok_or_else(|| {
        let known: Vec<&str> = rows.iter().map(|row| row.name.as_str()).collect();
        CallError::Other(match key {
            Some(key) => format!("{key} is a setting of each node: read it with CONFIG GET"),
            None => format!("unknown setting {name}; available settings: {}", known.join(", ")),
        })
    })
}

fn text(rows: &[&SettingRow], no_reply: &[u64]) -> String {
    let cells = |row: &&SettingRow| {
        let source = row.source.escape_debug().to_string();
        vec![printable(&row.name), printable(&row.value), source, differences(row)]
    };
    let has_differences = rows.iter().any(|row| !row.nodes.is_empty());
    let head = ["setting", "value", "source", if has_differences { "on some nodes" } else { "" }];
    let mut text = String::new();
    table(&head.map(|name| (name, Side::Left)), &Vec::from_iter(rows.iter().map(cells)), &mut text);
    for node in no_reply {
        let _ = writeln!(text, "  node {node} did not reply, so its own values are missing");
    }
    text
}

/// For example `nodes 1, 2: 5ms (file); node 3: 1s (CONFIG SET)`.
fn differences(row: &SettingRow) -> String {
    let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for NodeValue { node, value, source } in &row.nodes {
        groups.entry((value, source)).or_default().push(node.to_string());
    }
    let describe = |((value, source), nodes): ((&String, &String), Vec<String>)| {
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        format!("{noun} {}: {} ({})", nodes.join(", "), printable(value), printable(source))
    };
    groups.into_iter().map(describe).collect::<Vec<_>>().join("; ")
}

fn printable(text: &str) -> String {
    match text.is_empty() || text.contains(char::is_control) {
        true => format!("{text:?}"),
        false => text.to_owned(),
    }
}
