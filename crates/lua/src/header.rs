//! The first line of a script or library: `#!lua flags=no-writes` or `#!lua name=mylib`.

/// Upstash's flag for a script that locks only its keys. It is accepted and has no effect.
const KEY_LOCKING: &[u8] = b"allow-key-locking";

/// What a script or function declares about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u8);

impl Flags {
    /// It never writes.
    pub const NO_WRITES: Self = Self(1);
    /// It may run when memory is full.
    pub const ALLOW_OOM: Self = Self(2);
    /// It may run on a replica that has lost its primary.
    pub const ALLOW_STALE: Self = Self(4);
    /// It refuses to run in a cluster.
    pub const NO_CLUSTER: Self = Self(8);
    /// It may use keys of several slots.
    pub const ALLOW_CROSS_SLOT_KEYS: Self = Self(16);

    const NAMES: [(&str, Self); 5] = [
        ("no-writes", Self::NO_WRITES),
        ("allow-oom", Self::ALLOW_OOM),
        ("allow-stale", Self::ALLOW_STALE),
        ("no-cluster", Self::NO_CLUSTER),
        ("allow-cross-slot-keys", Self::ALLOW_CROSS_SLOT_KEYS),
    ];

    /// Whether all flags of `other` are set.
    pub fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// The names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.iter().filter(move |(_, flag)| self.contains(*flag)).map(|(name, _)| *name)
    }

    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        Self::NAMES.iter().find(|(known, _)| known.as_bytes() == name).map(|(_, flag)| *flag)
    }

    pub(crate) fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The first line of `source` if it is a header, and what follows. The line's end remains, so that
/// lines keep their numbers.
fn split(source: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = source.iter().position(|byte| *byte == b'\n')?;
    Some(source.split_at(end))
}

/// The flags of a script, `None` without a header, and its code. Errors are the text of a reply.
pub(crate) fn script(source: &[u8]) -> Result<(Option<Flags>, &[u8]), String> {
    if !source.starts_with(b"#!") {
        return Ok((None, source));
    }
    let (line, code) = split(source).ok_or("ERR Invalid script shebang")?;
    let words = words(line).ok_or("ERR Invalid engine in script shebang")?;
    let (engine, options) = words.split_first().ok_or("ERR Invalid engine in script shebang")?;
    if engine != b"#!lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {}", shown(engine)));
    }
    let mut flags = Flags::default();
    for option in options {
        let names = option
            .strip_prefix(b"flags=")
            .ok_or_else(|| format!("ERR Unknown lua shebang option: {}", shown(option)))?;
        for name in names.split(|byte| *byte == b',').filter(|_| !names.is_empty()) {
            let flag = Flags::named(name)
                .or((name == KEY_LOCKING).then(Flags::default))
                .ok_or_else(|| format!("ERR Unexpected flag in script shebang: {}", shown(name)))?;
            flags = flags.with(flag);
        }
    }
    Ok((Some(flags), code))
}

/// The name of a library and its code. Errors are the text of a reply.
pub(crate) fn library(source: &[u8]) -> Result<(String, &[u8]), String> {
    if !source.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let (line, code) = split(source).ok_or("ERR Invalid library metadata")?;
    let words = words(line).ok_or("ERR Invalid library metadata")?;
    let (engine, options) = words.split_first().ok_or("ERR Invalid library metadata")?;
    if !engine[2..].eq_ignore_ascii_case(b"lua") {
        return Err(format!("ERR Engine '{}' not found", shown(&engine[2..])));
    }
    let mut name = None;
    for option in options {
        let value = option
            .strip_prefix(b"name=")
            .ok_or_else(|| format!("ERR Invalid metadata value given: {}", shown(option)))?;
        if name.replace(value).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    Ok((checked_name(name).ok_or_else(|| format!("ERR {NAME_RULE}"))?, code))
}

/// What Redis answers to a bad name of a library or a function.
pub(crate) const NAME_RULE: &str = "Library names can only contain letters, numbers, or \
     underscores(_) and must be at least one character long";

/// `name`, if it is one for libraries and functions.
pub(crate) fn checked_name(name: &[u8]) -> Option<String> {
    let allowed = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let fits = !name.is_empty() && name.iter().all(allowed);
    fits.then(|| String::from_utf8_lossy(name).into_owned())
}

fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

/// The words of a line. Quotes keep spaces; one that is not closed makes the line invalid.
fn words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let (word, after) = word(rest)?;
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Some(words)
}

/// The word at the start of `text`, and what follows.
fn word(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut word = Vec::new();
    let mut quote = None;
    for (at, byte) in text.iter().enumerate() {
        match (quote, *byte) {
            (Some(open), byte) if byte == open => {
                let after = &text[at + 1..];
                let apart = after.first().is_none_or(u8::is_ascii_whitespace);
                return apart.then_some((word, after));
            }
            (None, b'"' | b'\'') => quote = Some(*byte),
            (None, byte) if byte.is_ascii_whitespace() => return Some((word, &text[at..])),
            (_, byte) => word.push(byte),
        }
    }
    quote.is_none().then_some((word, &[]))
}

#[cfg(test)]
mod tests {
    use super::{Flags, library, script};

    #[test]
    fn scripts_declare_flags() {
        assert_eq!(script(b"return 1"), Ok((None, &b"return 1"[..])));
        assert_eq!(script(b"#!lua\nreturn 1"), Ok((Some(Flags::default()), &b"\nreturn 1"[..])));
        let (flags, _) = script(b"#!lua  flags=no-writes,allow-oom flags=no-cluster\n").unwrap();
        let names: Vec<_> = flags.unwrap().names().collect();
        assert_eq!(names, ["no-writes", "allow-oom", "no-cluster"]);
        assert!(script(b"#!lua flags=\n").is_ok());
        let (flags, _) = script(b"#!lua flags=allow-key-locking,no-writes\n").unwrap();
        assert_eq!(flags, Some(Flags::NO_WRITES));
        let refused = [
            ("#!lua", "Invalid script shebang"),
            ("#!js\n", "Unexpected engine in script shebang: #!js"),
            ("#! lua\n", "Unexpected engine in script shebang: #!"),
            ("#!lua 'x\n", "Invalid engine in script shebang"),
            ("#!lua flags=x\n", "Unexpected flag in script shebang: x"),
            ("#!lua flags=no-writes,\n", "Unexpected flag in script shebang: "),
            ("#!lua name=x\n", "Unknown lua shebang option: name=x"),
        ];
        for (source, text) in refused {
            assert_eq!(script(source.as_bytes()), Err(format!("ERR {text}")), "{source}");
        }
    }

    #[test]
    fn libraries_declare_their_name() {
        for source in ["#!lua name=lib\nx", "#!LUA  name=lib \nx", "#!lua name=\"lib\"\nx"] {
            assert_eq!(library(source.as_bytes()), Ok(("lib".into(), &b"\nx"[..])), "{source}");
        }
        let rule = "Library names can only contain letters, numbers, or underscores(_) and must \
                    be at least one character long";
        let refused = [
            ("return 1", "Missing library metadata"),
            ("#!lua", "Invalid library metadata"),
            ("#!lua name=a 'b\n", "Invalid library metadata"),
            ("#!lua\n", "Library name was not given"),
            ("#!js name=a\n", "Engine 'js' not found"),
            ("#!lua nome=a\n", "Invalid metadata value given: nome=a"),
            (
                "#!lua name=a name=b\n",
                "Invalid metadata value, name argument was given multiple times",
            ),
            ("#!lua name=\n", rule),
            ("#!lua name=a-b\n", rule),
        ];
        for (source, text) in refused {
            assert_eq!(library(source.as_bytes()), Err(format!("ERR {text}")), "{source}");
        }
    }
}
