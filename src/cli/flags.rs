//! Redis's directives as flags, such as `--port 6379`. There are hundreds, and some take several
//! words, so they are taken out of the command line before clap sees it.

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use crabcache_common::config::redis::Directive;
use std::ffi::OsString;
use std::path::Path;

/// The flags that `--help` lists: name, value and description.
const COMMON: &[(&str, &str, &str)] = &[
    ("port", "PORT", "Port for clients [default: 7001]"),
    ("bind", "ADDRESS", "Addresses to listen on [default: 127.0.0.1]"),
    ("unixsocket", "PATH", "Unix socket to listen on"),
    ("requirepass", "PASSWORD", "Password of the user `default`; other local users can see it"),
    ("aclfile", "FILE", "File with users and their rules"),
    ("protected-mode", "yes|no", "Require a password on addresses other than loopback"),
    ("maxmemory", "SIZE", "Memory limit, such as 1gb; 0 means none"),
    ("maxmemory-policy", "POLICY", "Eviction policy, such as allkeys-lru or noeviction"),
    ("appendonly", "yes|no", "Keep a write-ahead log"),
    ("appendfsync", "always|everysec", "When the log is synced to disk"),
    ("dir", "DIR", "Data directory [default with --appendonly yes: ./crabcache-data]"),
    ("loglevel", "LEVEL", "debug, verbose, notice or warning"),
];
const HEADING: &str = "Redis options (any other directive of redis.conf works as a flag too)";

/// The options of a node that clap parses.
const OWN_LONG: [&str; 4] = ["config", "set", "help", "version"];
const OWN_WITH_VALUE: [&str; 3] = ["--config", "--set", "-c"];
const SHORT: [&str; 4] = ["-c", "-p", "-h", "-V"];

// Adds the common flags to the help, the man pages and the completions. Not a doc comment, which
// clap would show as the description of the command.
#[derive(Debug)]
pub(super) struct CommonFlags;

impl Args for CommonFlags {
    fn augment_args(command: Command) -> Command {
        command.args(COMMON.iter().map(|(name, value, help)| {
            let arg = Arg::new(*name).long(*name).value_name(*value).help(*help);
            arg.short((*name == "port").then_some('p')).help_heading(HEADING)
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        CommonFlags::augment_args(command)
    }
}

impl FromArgMatches for CommonFlags {
    fn from_arg_matches(_: &ArgMatches) -> Result<CommonFlags, clap::Error> {
        Ok(CommonFlags)
    }

    fn update_from_arg_matches(&mut self, _: &ArgMatches) -> Result<(), clap::Error> {
        Ok(())
    }
}

/// Splits a command line into the words for clap and Redis's flags.
///
/// # Errors
/// A message for a file that is given as redis-server takes it, or for a flag that is not UTF-8.
pub(super) fn extract(
    mut words: Vec<OsString>,
    cli: &Command,
) -> Result<(Vec<OsString>, Vec<Directive>), String> {
    let word = |at: usize| words.get(at).map(|word| word.to_string_lossy()).unwrap_or_default();
    let start = match (&*word(1), &*word(2)) {
        ("server", _) => 2,
        ("config", "check") => 3,
        (first, _) if first == "help" || cli.find_subcommand(first).is_some() => words.len(),
        _ => 1,
    };
    if let Some(advice) = advice_for_file(&word(start)) {
        return Err(advice);
    }
    let mut rest = words.split_off(start.min(words.len())).into_iter().peekable();
    let mut flags = Vec::new();
    while let Some(word) = rest.next() {
        let text = word.to_string_lossy().into_owned();
        let Some((name, attached)) = flag(&text) else {
            let value = rest.next_if(|_| OWN_WITH_VALUE.contains(&text.as_str()));
            let lacks_value = value.as_ref().is_some_and(|it| !it.to_string_lossy().contains('='));
            if text == "--set" && lacks_value {
                // Loading the settings reports this. clap would quote the value, maybe a password.
                while rest.next_if(|next| !is_option(&next.to_string_lossy())).is_some() {}
            }
            words.extend([word].into_iter().chain(value));
            continue;
        };
        let not_utf8 = || format!("--{name}: the value is not valid UTF-8");
        word.to_str().ok_or_else(not_utf8)?;
        let mut values: Vec<String> = attached.map(String::from).into_iter().collect();
        // Values may begin with one hyphen, as in `--bind 127.0.0.1 -::1`.
        while let Some(value) = rest.next_if(|next| !is_option(&next.to_string_lossy())) {
            values.push(value.into_string().map_err(|_| not_utf8())?);
        }
        flags.push(Directive::flag(name, values));
    }
    Ok((words, flags))
}

fn is_option(word: &str) -> bool {
    word.starts_with("--") || SHORT.contains(&word)
}

/// The name of a flag that is not clap's, and the value that is attached to it.
fn flag(word: &str) -> Option<(&str, Option<&str>)> {
    if let Some(port) = word.strip_prefix("-p") {
        return Some(("port", Some(port.trim_start_matches('=')).filter(|it| !it.is_empty())));
    }
    let long = word.strip_prefix("--")?;
    // Redis also accepts "--port 6379" as one word, which YAML files often have.
    let (name, value) = long.split_once(['=', ' ']).map_or((long, None), |(n, v)| (n, Some(v)));
    (!name.is_empty() && !OWN_LONG.contains(&name)).then_some((name, value))
}

/// What to run instead of passing a configuration file without `--config`.
fn advice_for_file(word: &str) -> Option<String> {
    if word.starts_with('-') {
        None
    } else if word.ends_with(".toml") {
        Some(format!("a configuration file needs an option: --config {word}"))
    } else if word.ends_with(".conf") || Path::new(word).is_file() {
        Some(format!(
            "CrabCache is configured in TOML. Convert a file of Redis with `crabcache config \
             convert {word} > crabcache.toml`, then run `crabcache --config crabcache.toml`"
        ))
    } else {
        None
    }
}
