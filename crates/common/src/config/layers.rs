//! Merges defaults, file, environment, flags and `--set` by precedence, and locates each error.

mod variables;

use super::keys::REMOVED_FLAGS;
use super::redis::{self, Directive, Note, Origin, Translator, instead_of};
use super::text::{self, TextError, special_character};
use super::value::{Flag, Kind, Raw};
use super::{Config, ConfigError, KEYS, Key, Place, password_in_variable, passwords};
use std::collections::BTreeSet;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Prefix of environment variables.
const PREFIX: &str = "CRABCACHE_";
/// Stands for the directory of the configuration file, so that a node's directory can be moved.
/// Other relative paths start at the working directory.
const CONFIG_DIR: &str = "${config_dir}/";
/// The variable that the container image sets, and the directory that the image has for data.
const IN_CONTAINER: (&str, &str) = ("CRABCACHE_IN_CONTAINER", "/data");

impl Config {
    /// Like [`Config::load`], with Redis's flags between the environment and `sets`.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn load_with_flags(
        file: Option<&Path>,
        env: impl Iterator<Item = (String, String)>,
        flags: &[Directive],
        sets: &[String],
    ) -> Result<Config, ConfigError> {
        let mut config = Config::default();
        let (secrets, env): (Vec<_>, Vec<_>) =
            env.partition(|(variable, _)| variable.starts_with(passwords::PREFIX));
        if env.iter().any(|(variable, _)| variable == IN_CONTAINER.0) {
            config.data.dir = IN_CONTAINER.1.into();
        }
        let default_dir = config.data.dir.clone();
        if let Some(path) = file {
            let read = text::read(path).map_err(|error| unreadable(path, &error))?;
            read_file(&mut config, path, &read)?;
        }
        read_env(&mut config, env.into_iter())?;
        let mut translator = Translator::new(Origin::CommandLine);
        for flag in flags {
            translator.apply(&mut config, flag)?;
        }
        for set in sets {
            read_set(&mut config, &mut translator, set)?;
        }
        translator.finish(&mut config, &default_dir)?;
        for (variable, value) in secrets {
            let added = passwords::add(&mut config, &variable[passwords::PREFIX.len()..], &value);
            let place = Place::Environment(variable);
            let key = added.map_err(|reason| ConfigError::Syntax { place, reason })?;
            config.given.keys.insert(key);
            config.given.outside_file.insert(key);
        }
        check(&config)?;
        Ok(config)
    }
}

/// Checks that the settings go together.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    config.wal.check(&config.data)?;
    config.cluster.check()?;
    config.standby.check(config.cluster.enabled)?;
    config.trace.header_map()?;
    config.check_tls()?;
    config.check_guard()?;
    config.check_listeners()?;
    config.check_api()?;
    config.users().map_err(|reason| ConfigError::Together { reason })?;
    Ok(())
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
        let reason = match special_character(line)
            .or_else(|| code_fence(line))
            .or_else(|| instead_of(path, line))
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
        let raw = raw(value.get_ref(), &source.text[value.span()]);
        let Some(found) = find(&name, &raw, place)? else { continue };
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
/// are no error, because container systems define some for every service.
fn read_env(
    config: &mut Config,
    env: impl Iterator<Item = (String, String)>,
) -> Result<(), ConfigError> {
    for (variable, value) in env {
        let rest = variable.strip_prefix(PREFIX);
        let Some(rest) = rest.filter(|rest| !variables::is_for_service(rest, &value)) else {
            continue;
        };
        let Some((section, key)) = rest.split_once("__") else {
            config.given.notes.extend(variables::mistyped(rest));
            continue;
        };
        let name = format!("{section}.{key}").to_ascii_lowercase();
        let place = || Place::Environment(variable.clone());
        let Some(found) = find(&name, &Raw::Text(value.clone()), place)? else { continue };
        let is_password = found.name == "server.requirepass";
        let text = if is_password { password_in_variable(&value) } else { &value };
        if text.is_empty() && !value.is_empty() {
            let reason = "the password is only a line break".into();
            return Err(ConfigError::Syntax { place: place(), reason });
        }
        put(config, found, &Raw::Text(text.to_owned()), place)?;
    }
    Ok(())
}

fn read_set(
    config: &mut Config,
    translator: &mut Translator,
    set: &str,
) -> Result<(), ConfigError> {
    let Some((name, value)) = set.split_once('=') else {
        // What follows a blank may be a password.
        let place = Place::Argument(set.split_whitespace().next().unwrap_or_default().to_owned());
        return Err(ConfigError::Syntax { place, reason: "expected section.key=value".into() });
    };
    let name = name.trim();
    let place = || Place::Argument(name.to_owned());
    if redis::is_directive(name) {
        return translator.apply(config, &Directive::new(name, vec![value.to_owned()], place()));
    }
    let raw = Raw::Text(value.to_owned());
    find(name, &raw, place)?.map_or(Ok(()), |found| put(config, found, &raw, place))
}

/// The key that is being set to `raw`, or `None` for a removed flag that is turned off.
fn find(
    name: &str,
    raw: &Raw,
    place: impl Fn() -> Place,
) -> Result<Option<&'static Key>, ConfigError> {
    match REMOVED_FLAGS.iter().find(|(removed, _)| *removed == name) {
        None => Key::find(name).map(Some).ok_or_else(|| unknown(place(), name)),
        Some(_) if Flag::read(raw, ()) == Ok(false) => Ok(None),
        Some((_, replacement)) => {
            let reason = format!("{name} was removed: delete this setting, and {replacement}");
            Err(ConfigError::Syntax { place: place(), reason })
        }
    }
}

pub(super) fn put(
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
    pub(super) notes: Vec<Note>,
}

impl Given {
    /// What the user should know about how flags and variables were understood.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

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
    // Only `--set` accepts Redis's names.
    let is_set = matches!(place, Place::Argument(_));
    let directive = redis::nearest_directive(name).filter(|_| is_set);
    let last = name.rsplit('.').next().unwrap_or_default();
    let nearest = Key::nearest(name).or(directive).or_else(|| {
        redis::nearest_setting(last).filter(|_| redis::is_directive(&last.replace('_', "-")))
    });
    ConfigError::UnknownKey { place, name: name.to_owned(), nearest }
}
