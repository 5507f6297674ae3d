//! One directive of Redis, from a file or the command line, and the notes about its translation.

use super::syntax::split;
use crate::config::layers::put;
use crate::config::value::Raw;
use crate::config::{Config, ConfigError, Key, Place};
use std::fmt;

/// A line of `redis.conf`, a flag such as `--port 6379`, or a `--set` with Redis's name. It has no
/// `Debug`, because its arguments may be passwords.
#[derive(Clone)]
pub struct Directive {
    /// In lower case.
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
    pub(super) place: Place,
}

/// How much a [`Note`] matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Security, durability or behaviour differs from what the user asked for.
    Warning,
    /// The translation has made a choice that the user should know.
    Info,
    /// The directive has no equivalent, and nothing depends on it.
    Unused,
}

/// Something that the user should know about a directive or variable. Never contains a secret.
#[derive(Clone, Debug)]
pub struct Note {
    /// How much it matters.
    pub severity: Severity,
    pub(in crate::config) place: Place,
    /// The name of the directive; empty if the place says enough.
    pub(in crate::config) name: String,
    pub(in crate::config) text: String,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Note { place, name, text, .. } = self;
        match place {
            Place::File(..) if !name.is_empty() => write!(f, "{place}: {name}: {text}"),
            _ => write!(f, "{place}: {text}"),
        }
    }
}

impl Directive {
    /// The flag `--name` with the words that follow it.
    pub fn flag(name: &str, arguments: Vec<String>) -> Directive {
        Directive::new(name, arguments, Place::Argument(format!("--{name}")))
    }

    pub(in crate::config) fn new(name: &str, arguments: Vec<String>, place: Place) -> Directive {
        Directive { name: name.to_ascii_lowercase(), arguments, place }
    }

    /// Its only argument.
    pub(super) fn value(&self) -> Result<&str, ConfigError> {
        match &self.arguments[..] {
            [value] => Ok(value),
            [] => Err(self.invalid("needs a value")),
            [_, next, ..] if next.starts_with('#') => {
                Err(self.invalid("takes one value; a comment needs a line of its own"))
            }
            [first, ..] if first == "=" => Err(self.invalid("takes its value without `=`")),
            _ => Err(self.invalid("takes one value; put quotes around a value with blanks")),
        }
    }

    /// The arguments of a directive that takes several. As in Redis, one argument may hold all.
    pub(super) fn values(&self) -> Result<Vec<String>, ConfigError> {
        match &self.arguments[..] {
            [all] => split(all.as_bytes()).map_err(|reason| self.invalid(reason)),
            several => Ok(several.to_vec()),
        }
    }

    /// What its only argument stands for among `choices`, in any case.
    pub(super) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T, ConfigError> {
        let value = self.value()?;
        let found = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(value));
        found.map(|(_, meaning)| *meaning).ok_or_else(|| {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            self.invalid(&format!("is {value:?}, expected one of {}", words.join(", ")))
        })
    }

    /// An error whose reason continues a sentence that begins with the directive's name.
    pub(super) fn invalid(&self, reason: &str) -> ConfigError {
        ConfigError::Syntax { place: self.place.clone(), reason: format!("{} {reason}", self.name) }
    }

    /// Sets one of our settings on behalf of this directive.
    pub(super) fn set(&self, config: &mut Config, key: &str, to: &str) -> Result<(), ConfigError> {
        self.set_raw(config, key, &Raw::Text(to.to_owned()))
    }

    pub(super) fn set_raw(
        &self,
        config: &mut Config,
        key: &str,
        raw: &Raw,
    ) -> Result<(), ConfigError> {
        let key = Key::find(key).ok_or_else(|| self.invalid("has no equivalent"))?;
        put(config, key, raw, || self.place.clone())
    }

    pub(super) fn note(&self, config: &mut Config, severity: Severity, text: &str) {
        let (place, name) = (self.place.clone(), self.name.clone());
        config.given.notes.push(Note { severity, place, name, text: text.to_owned() });
    }

    pub(super) fn warn(&self, config: &mut Config, text: &str) {
        self.note(config, Severity::Warning, text);
    }
}
