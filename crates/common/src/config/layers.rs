//! Merges defaults, file, environment and `--set` by precedence, and locates each error. Knows
//! TOML, but no key by name.

use super::redis::instead_of;
use super::text::{Text, TextError, lookalike};
use super::value::Raw;
use super::{Config, ConfigError, KEYS, Key, Place, passwords};
use std::collections::BTreeSet;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Prefix of environment variables.
const PREFIX: &str = "CRABCACHE_";
/// Stands for the directory of the configuration file, so that a node's directory can be moved.
/// Other relative paths start at the working directory.
const CONFIG_DIR: &str = "${config_dir}/";

/// Applies the defaults, then `file`, then `env`, then `sets`. Later values override earlier ones.
pub(super) fn load(
    file: Option<&Path>,
    env: impl Iterator<Item = (String, String)>,
    sets: &[String],
) -> Result<Config, ConfigError> {
    let mut config = Config::default();
    if let Some(path) = file {
        let read = Text::read(path).map_err(|error| unreadable(path, &error))?;
        read_file(&mut config, path, &read.text)?;
    }
    let (secrets, env): (Vec<_>, Vec<_>) =
        env.partition(|(variable, _)| variable.starts_with(passwords::PREFIX));
    read_env(&mut config, env.into_iter())?;
    for set in sets {
        read_set(&mut config, set)?;
    }
    for (variable, value) in secrets {
        let key =
            passwords::add(&mut config, &variable[passwords::PREFIX.len()..], &value).map_err(
                |reason| ConfigError::Syntax { place: Place::Environment(variable), reason },
            )?;
        config.given.keys.insert(key);
        config.given.outside_file.insert(key);
    }
    config.wal.check(&config.data)?;
    config.cluster.check()?;
    config.trace.header_map()?;
    config.check_tls()?;
    config.check_guard()?;
    config.check_listeners()?;
    config.check_api()?;
    config.users().map_err(|reason| ConfigError::Together { reason })?;
    Ok(config)
}

fn unreadable(path: &Path, error: &TextError) -> ConfigError {
    match error {
        TextError::System(_) => {
            ConfigError::Read { path: path.to_owned(), reason: error.to_string() }
        }
        TextError::Encoding { line, byte } => ConfigError::Syntax {
            place: Place::File(path.to_owned(), *line),
            reason: format!("byte 0x{byte:02x} is not valid UTF-8: save the file as UTF-8"),
        },
    }
}

/// The file being read, for reporting the location of an error.
struct Source<'a> {
    path: &'a Path,
    text: &'a str,
}

impl Source<'_> {
    fn place(&self, offset: usize) -> Place {
        let before = self.text.as_bytes().iter().take(offset);
        let line = 1 + before.filter(|byte| **byte == b'\n').count();
        Place::File(self.path.to_owned(), line)
    }

    /// Replaces [`CONFIG_DIR`] at the start of a path.
    fn with_directory(&self, raw: Raw) -> Raw {
        let Raw::Text(text) = &raw else { return raw };
        let Some(rest) = text.strip_prefix(CONFIG_DIR) else { return raw };
        let file = std::path::absolute(self.path).unwrap_or_else(|_| self.path.to_owned());
        Raw::Text(file.with_file_name(rest).display().to_string())
    }

    /// The line that has this byte.
    fn line(&self, offset: usize) -> &str {
        let offset = self.text.floor_char_boundary(offset);
        let (before, after) = self.text.split_at(offset);
        let start = before.rfind('\n').map_or(0, |at| at + 1);
        let end = after.find('\n').map_or(self.text.len(), |at| offset + at);
        &self.text[start..end]
    }
}

/// Applies the settings in a file's `text` to `config`.
pub(super) fn read_file(config: &mut Config, path: &Path, text: &str) -> Result<(), ConfigError> {
    let source = Source { path, text };
    let table = DeTable::parse(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        let reason = error.message().replace('\n', ", ");
        let line = source.line(at);
        let reason = match lookalike(line).or_else(|| instead_of(line)).or_else(|| code_fence(line))
        {
            Some(found) => format!("{found} ({reason})"),
            None => reason,
        };
        ConfigError::Syntax { place: source.place(at), reason }
    })?;
    for (section, value) in table.get_ref() {
        let known = KEYS.iter().any(|key| key.section() == section.get_ref().as_ref());
        let (true, DeValue::Table(keys)) = (known, value.get_ref()) else {
            return Err(unknown(source.place(section.span().start), section.get_ref()));
        };
        read_section(config, &source, section, keys)?;
    }
    Ok(())
}

/// Explains a Markdown code fence that was copied along with an example.
fn code_fence(line: &str) -> Option<String> {
    let is_fence = line.trim_start().starts_with("```");
    is_fence.then(|| "this line is a Markdown code fence: remove it".to_owned())
}

fn read_section(
    config: &mut Config,
    source: &Source<'_>,
    section: &Spanned<impl AsRef<str>>,
    keys: &DeTable<'_>,
) -> Result<(), ConfigError> {
    for (key, value) in keys {
        let name = format!("{}.{}", section.get_ref().as_ref(), key.get_ref());
        let place = || source.place(key.span().start);
        let found = Key::find(&name).ok_or_else(|| unknown(place(), &name))?;
        let raw = raw(value.get_ref(), &source.text[value.span()]);
        put(config, found, &source.with_directory(raw), place)?;
    }
    Ok(())
}

fn raw(value: &DeValue<'_>, written: &str) -> Raw {
    match value {
        DeValue::String(text) => Raw::Text(text.to_string()),
        DeValue::Boolean(flag) => Raw::Boolean(*flag),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| Raw::Other(written.to_owned()), Raw::Integer),
        DeValue::Array(list)
            if !list.is_empty() && list.iter().all(|it| it.get_ref().is_integer()) =>
        {
            Raw::Integers(list.iter().map(|item| raw(item.get_ref(), written).shown()).collect())
        }
        DeValue::Array(list) => {
            let texts: Option<Vec<String>> =
                list.iter().map(|item| item.get_ref().as_str().map(str::to_owned)).collect();
            texts.map_or_else(|| Raw::Other("a list with non-string values".into()), Raw::List)
        }
        DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Table(_) => {
            Raw::Other(written.to_owned())
        }
    }
}

/// Applies environment variables: `CRABCACHE_SERVER__PORT` is `server.port`. Variables without `__`
/// are ignored, because container systems define some for every service.
fn read_env(
    config: &mut Config,
    env: impl Iterator<Item = (String, String)>,
) -> Result<(), ConfigError> {
    for (variable, value) in env {
        let Some((section, key)) =
            variable.strip_prefix(PREFIX).and_then(|rest| rest.split_once("__"))
        else {
            continue;
        };
        let name = format!("{section}.{key}").to_ascii_lowercase();
        let place = || Place::Environment(variable.clone());
        let found = Key::find(&name).ok_or_else(|| unknown(place(), &name))?;
        put(config, found, &Raw::Text(value), place)?;
    }
    Ok(())
}

fn read_set(config: &mut Config, set: &str) -> Result<(), ConfigError> {
    let Some((name, value)) = set.split_once('=') else {
        let place = Place::Argument(set.to_owned());
        return Err(ConfigError::Syntax { place, reason: "expected section.key=value".into() });
    };
    let name = name.trim();
    let place = || Place::Argument(name.to_owned());
    let found = Key::find(name).ok_or_else(|| unknown(place(), name))?;
    put(config, found, &Raw::Text(value.to_owned()), place)
}

fn put(
    config: &mut Config,
    key: &'static Key,
    raw: &Raw,
    place: impl Fn() -> Place,
) -> Result<(), ConfigError> {
    key.set(config, raw).map_err(|expected| ConfigError::BadValue {
        place: place(),
        key: key.name,
        value: if key.is_secret() {
            "invalid (not shown, since it is secret)".into()
        } else {
            raw.shown()
        },
        expected,
    })?;
    config.given.keys.insert(key.name);
    if !matches!(place(), Place::File(..)) {
        config.given.outside_file.insert(key.name);
    }
    Ok(())
}

/// The keys that a file, the environment or an argument has set. Configurations with the same
/// values are equal, wherever the values come from.
#[derive(Clone, Debug, Default)]
pub struct Given {
    pub(super) keys: BTreeSet<&'static str>,
    outside_file: BTreeSet<&'static str>,
    /// The keys for which the cluster has a value, whether or not this node overrides it.
    pub(super) in_cluster: BTreeSet<&'static str>,
    /// The keys that CONFIG SET has changed since the start or the last CONFIG REWRITE, in order.
    pub(super) changed: Vec<&'static str>,
}

impl Given {
    /// Whether this key was set explicitly, even if to its default.
    pub fn has(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    /// Whether the environment or an argument has set this key, so that the file cannot change it.
    pub fn overrides_file(&self, key: &str) -> bool {
        self.outside_file.contains(key)
    }
}

impl PartialEq for Given {
    fn eq(&self, _: &Given) -> bool {
        true
    }
}

fn unknown(place: Place, name: &str) -> ConfigError {
    ConfigError::UnknownKey { place, name: name.to_owned(), nearest: Key::nearest(name) }
}
