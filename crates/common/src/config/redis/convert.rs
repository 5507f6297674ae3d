//! Converts a `redis.conf` to a configuration file of ours.

use super::syntax::Reader;
use super::translate::{Origin, Translator};
use super::{Directive, Note, Severity, names};
use crate::config::{Config, ConfigError, KEYS, Key, Place, Secret, layers};
use std::path::Path;
use toml::Value;

/// The defaults of Redis that differ from ours. They apply before the file's first line.
const REDIS_DEFAULTS: &[(&str, &str)] = &[
    ("bind", "*"),
    ("port", "6379"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", "3600 1 300 100 60 10000"),
    ("appendonly", "no"),
    ("proto-max-bulk-len", "512mb"),
    ("client-query-buffer-limit", "1gb"),
];

/// The result of [`convert`].
pub struct Converted {
    /// The configuration file, with the report as comments. It contains `requirepass`.
    pub toml: Secret,
    /// What differs from the original, warnings first, one line each.
    pub report: Vec<String>,
}

/// Converts a `redis.conf` with the files that it includes.
///
/// # Errors
/// A file cannot be read, or a line is invalid.
pub fn convert(path: &Path) -> Result<Converted, ConfigError> {
    let mut reader = Reader::default();
    reader.read(path)?;
    let directives = reader.directives;
    if let Some(first) = directives.first()
        && !directives.iter().any(|directive| names::is_directive(&directive.name))
    {
        let reason = "this is not a redis.conf: no line has a directive of Redis".into();
        return Err(ConfigError::Syntax { place: first.place.clone(), reason });
    }
    let whole_file = Place::File(path.into(), 0);
    let defaults = REDIS_DEFAULTS
        .iter()
        .map(|(name, value)| Directive::new(name, vec![(*value).into()], whole_file.clone()));
    let mut config = Config::default();
    let file = Directive::new("", Vec::new(), whole_file.clone());
    if directives.is_empty() {
        file.warn(&mut config, "the file has no directives, so the result has Redis's defaults");
    }
    let mut translator = Translator::new(Origin::File);
    for directive in defaults.chain(directives) {
        translator.apply(&mut config, &directive)?;
    }
    translator.finish(&mut config, &Config::default().data.dir)?;
    if let Err(error) = layers::check(&config) {
        let text = format!("a node will not start until this is fixed: {error}");
        file.warn(&mut config, &text);
    }
    let report = report(config.given.notes());
    let comments: String = report.iter().flat_map(|line| ["# ", line, "\n"]).collect();
    let header = "# Converted from Redis. `crabcache config defaults` describes all settings.\n";
    Ok(Converted { toml: Secret::new(format!("{header}{comments}{}", settings(&config))), report })
}

fn report(notes: &[Note]) -> Vec<String> {
    let of = |severity| notes.iter().filter(move |note| note.severity == severity);
    let warnings = of(Severity::Warning).map(|note| format!("WARNING: {note}"));
    let infos = of(Severity::Info).map(|note| format!("note: {note}"));
    let unused: Vec<&str> = of(Severity::Unused).map(|note| note.name.as_str()).collect();
    let unused =
        unused.chunks(NAMES_PER_LINE).map(|it| format!("no equivalent: {}", it.join(", ")));
    // A line break in a path would end a comment.
    warnings.chain(infos).chain(unused).map(|line| line.replace(char::is_control, "?")).collect()
}

const NAMES_PER_LINE: usize = 3;

/// The settings that were given, in sections.
fn settings(config: &Config) -> String {
    let mut lines = Vec::new();
    let mut section = "";
    for key in KEYS.iter().filter(|key| config.given.has(key.name)) {
        if key.section() != section {
            section = key.section();
            lines.push(format!("\n[{section}]"));
        }
        lines.push(format!("{} = {}", &key.name[section.len() + 1..], value(key, config)));
    }
    lines.join("\n")
}

fn value(key: &Key, config: &Config) -> String {
    let quoted = |secret: &Secret| Value::from(secret.expose()).to_string();
    match (key.name, &config.server.requirepass) {
        ("server.requirepass", Some(password)) => quoted(password),
        ("server.users", _) => {
            let users = config.server.users.iter().map(|user| format!("    {},\n", quoted(user)));
            format!("[\n{}]", users.collect::<Vec<_>>().concat())
        }
        _ => key.get(config).toml(),
    }
}
