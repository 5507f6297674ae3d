//! Reads `redis.conf` as Redis does: lines, quotes, escapes and `include`.
//! The caller interprets the directives.

use super::Directive;
use super::limits::{FILE_BYTES_MAX, FILES_MAX};
use crate::config::text::{self, special_character};
use crate::config::{ConfigError, Place};
use crabcache_engine::engine::glob_match;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

const UNBALANCED: &str = "has unbalanced quotes, or no blank after a closing quote";
const NOT_UTF8: &str = "has a value that is not valid UTF-8";

/// Collects the directives of a file and of the files that it includes, in Redis's order.
#[derive(Default)]
pub(super) struct Reader {
    pub(super) directives: Vec<Directive>,
    /// The files that are being read, outermost first.
    open: Vec<PathBuf>,
    files: usize,
    /// Redis changes its working directory as soon as it reads `dir`.
    dir: PathBuf,
}

impl Reader {
    pub(super) fn read(&mut self, path: &Path) -> Result<(), ConfigError> {
        let bytes =
            contents(path).map_err(|reason| ConfigError::Read { path: path.into(), reason })?;
        self.files += 1;
        self.open.push(identity(path));
        let lines = (1..).zip(bytes.split(|byte| *byte == b'\n'));
        // If a lone carriage return ended no line, a comment at the top would hide the whole file.
        for (number, lines) in lines {
            for line in lines.split(|byte| *byte == b'\r') {
                self.read_line(line, Place::File(path.into(), number))?;
            }
        }
        self.open.pop();
        Ok(())
    }

    fn read_line(&mut self, line: &[u8], place: Place) -> Result<(), ConfigError> {
        // Files that were concatenated have byte-order marks in the middle.
        let line = &text::decode(line);
        if line.trim_ascii_start().starts_with(b"#") {
            return Ok(());
        }
        let invalid = |reason| ConfigError::Syntax { place: place.clone(), reason };
        let words = split(line).map_err(|reason| invalid(format!("this line {reason}")))?;
        let Some((name, arguments)) = words.split_first() else { return Ok(()) };
        if let Some(cause) =
            special_character(name).and_then(|_| special_character(&String::from_utf8_lossy(line)))
        {
            return Err(invalid(cause));
        }
        let directive = Directive::new(name, arguments.to_vec(), place);
        match directive.name.as_str() {
            "include" => return self.include(&directive),
            "dir" => self.dir.push(directive.value()?),
            _ => {}
        }
        self.directives.push(directive);
        Ok(())
    }

    /// Reads the files that an `include` names. A relative path that Redis would not find from here
    /// is also tried beside the including file, since Redis may run in another directory.
    pub(super) fn include(&mut self, directive: &Directive) -> Result<(), ConfigError> {
        let pattern = directive.value()?;
        let mut found = matches(&self.dir.join(pattern));
        if let (true, Place::File(file, _)) = (found.is_empty(), &directive.place) {
            found = matches(&file.with_file_name("").join(pattern));
        }
        if found.is_empty() && !is_glob(pattern) {
            return Err(directive.invalid(&format!("names {pattern}, which does not exist")));
        }
        if found.is_empty() {
            // Redis accepts this. It stays in the list so that the translation reports it.
            self.directives.push(directive.clone());
        }
        for path in found {
            let name = path.display();
            if self.open.contains(&identity(&path)) {
                return Err(directive.invalid(&format!("makes {name} include itself")));
            } else if self.files >= FILES_MAX {
                return Err(directive.invalid(&format!("exceeds the limit of {FILES_MAX} files")));
            } else if !path.is_file() {
                return Err(directive.invalid(&format!("names {name}, which is not a file")));
            }
            self.read(&path)?;
        }
        Ok(())
    }
}

fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.into())
}

/// The bytes of a file, with UTF-16 decoded. Comments may be in any encoding that extends ASCII.
fn contents(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = |file: File| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    File::open(path).and_then(read).map_err(|error| error.to_string())?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!("the file is larger than {FILE_BYTES_MAX} bytes"));
    }
    match text::to_string(&bytes) {
        Err(error) if bytes.contains(&0) => Err(error.to_string()),
        _ => Ok(text::decode(&bytes)),
    }
}

fn is_glob(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

/// The existing paths that match a pattern, in order, and at most one more than [`FILES_MAX`].
fn matches(pattern: &Path) -> Vec<PathBuf> {
    if pattern.exists() {
        return vec![pattern.into()];
    }
    let mut found = vec![PathBuf::new()];
    for part in pattern {
        let text = part.to_string_lossy();
        let children = |parent: &PathBuf| -> Vec<PathBuf> {
            if !is_glob(&text) {
                return vec![parent.join(part)];
            }
            let entries = fs::read_dir(Path::new(".").join(parent)).into_iter().flatten().flatten();
            let names = entries.map(|entry| entry.file_name()).filter(|name| {
                let name = name.as_encoded_bytes();
                let is_hidden = name.starts_with(b".") && !text.starts_with('.');
                !is_hidden && glob_match(text.as_bytes(), name)
            });
            names.map(|name| parent.join(name)).collect()
        };
        let existing = found.iter().flat_map(children).filter(|path| path.exists());
        found = existing.take(FILES_MAX + 1).collect();
    }
    found.sort();
    found
}

/// Splits a line into words like Redis's `sdssplitargs`.
pub(super) fn split(line: &[u8]) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let is_end = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b'"' | b'\'');
        let (plain, after) = rest.split_at(rest.iter().position(is_end).unwrap_or(rest.len()));
        let mut word = plain.to_vec();
        rest = match after {
            [quote @ (b'"' | b'\''), inner @ ..] => quoted(*quote, inner, &mut word)?,
            _ => after,
        };
        words.push(String::from_utf8(word).map_err(|_| NOT_UTF8)?);
        rest = rest.trim_ascii_start();
    }
    Ok(words)
}

/// Appends the text up to the closing quote to `word`, and returns what follows that quote.
fn quoted<'t>(quote: u8, mut text: &'t [u8], word: &mut Vec<u8>) -> Result<&'t [u8], &'static str> {
    let digit = |byte: u8| char::from(byte).to_digit(16).unwrap_or_default() as u8;
    loop {
        let (byte, rest) = match (quote, text) {
            (b'"', [b'\\', b'x', high, low, rest @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (digit(*high) * 16 + digit(*low), rest)
            }
            (b'"', [b'\\', letter, rest @ ..]) => (escaped(*letter), rest),
            (b'\'', [b'\\', b'\'', rest @ ..]) => (b'\'', rest),
            (_, [byte, rest @ ..]) if *byte == quote => {
                let is_last = rest.first().is_none_or(u8::is_ascii_whitespace);
                return if is_last { Ok(rest) } else { Err(UNBALANCED) };
            }
            (_, [byte, rest @ ..]) => (*byte, rest),
            (_, []) => return Err(UNBALANCED),
        };
        word.push(byte);
        text = rest;
    }
}

fn escaped(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}
