//! Append-only files: their commands, and the manifest that lists the files of a directory.

use crate::Error;
use std::io::{BufRead, Read};

/// Longest line: a count, a length or an annotation.
const LINE_BYTES_MAX: u64 = 4096;

/// Length of the random mark that follows a dump which a server streamed to `redis-cli --rdb -`.
const STREAM_MARK_BYTES: usize = 40;

const NOT_A_COMMAND: Error = Error::Data("the data is not a command");
const BARE_LF: Error = Error::Data("the data is not a command: a line ends with LF, not CR LF");
const TRUNCATED: Error = Error::Data("the file ends in the middle of a command");

/// Reads the next command: its name and arguments. `None` at the end of the file.
pub fn read_command(from: &mut impl BufRead) -> Result<Option<Vec<Vec<u8>>>, Error> {
    let count = loop {
        let line = read_line(from)?;
        match line.as_slice() {
            [] => return Ok(None),
            [b'*', digits @ ..] => break parse_length(digits)?,
            // An annotation, such as a timestamp.
            [b'#', ..] => {}
            line if line.trim_ascii().is_empty() || is_stream_mark(line) => {}
            _ => return Err(NOT_A_COMMAND),
        }
    };
    if count == 0 {
        return Err(NOT_A_COMMAND);
    }
    (0..count).map(|_| read_argument(from)).collect::<Result<_, _>>().map(Some)
}

fn is_stream_mark(line: &[u8]) -> bool {
    line.len() == STREAM_MARK_BYTES && line.iter().all(u8::is_ascii_hexdigit)
}

fn read_line(from: &mut impl BufRead) -> Result<Vec<u8>, Error> {
    let mut line = Vec::new();
    from.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(line)
}

fn parse_length(line: &[u8]) -> Result<u64, Error> {
    if !line.ends_with(b"\n") {
        return Err(TRUNCATED);
    }
    let digits = std::str::from_utf8(line.strip_suffix(b"\r\n").ok_or(BARE_LF)?).ok();
    digits.and_then(|digits| digits.parse().ok()).ok_or(NOT_A_COMMAND)
}

fn read_argument(from: &mut impl BufRead) -> Result<Vec<u8>, Error> {
    let length = match read_line(from)?.as_slice() {
        [] => return Err(TRUNCATED),
        [b'$', digits @ ..] => parse_length(digits)?.saturating_add(2),
        _ => return Err(NOT_A_COMMAND),
    };
    let mut bytes = Vec::new();
    if (from.take(length).read_to_end(&mut bytes)? as u64) < length {
        return Err(TRUNCATED);
    }
    if !bytes.ends_with(b"\r\n") {
        return Err(NOT_A_COMMAND);
    }
    bytes.truncate(bytes.len() - 2);
    Ok(bytes)
}

/// The names of the files that a manifest lists, in the order in which they are loaded: the base,
/// then the increments. Files that a rewrite has replaced are left out.
pub fn parse_manifest(text: &str) -> Result<Vec<String>, Error> {
    const INVALID: Error = Error::Data("a line of the manifest is not `file NAME seq N type T`");
    let (mut base, mut increments) = (None, Vec::new());
    let lines = text.trim_start_matches('\u{feff}').split(['\r', '\n']).map(str::trim);
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words = split_words(line).filter(|words| words.len() % 2 == 0).ok_or(INVALID)?;
        let value = |name: &str| {
            let mut pairs = words.chunks(2).filter(|pair| pair[0].eq_ignore_ascii_case(name));
            let only = pairs.next().filter(|_| pairs.next().is_none());
            only.map(|pair| pair[1].as_str()).ok_or(INVALID)
        };
        let name = value("file")?.to_owned();
        if name.contains(['/', '\\']) {
            return Err(Error::Data("the manifest lists a file outside of its directory"));
        }
        match value("type")? {
            "b" if base.is_some() => return Err(Error::Data("the manifest lists two base files")),
            "b" => base = Some(name),
            "i" if increments.contains(&name) => {
                return Err(Error::Data("the manifest lists a file twice"));
            }
            "i" => increments.push(name),
            "h" => {}
            _ => return Err(INVALID),
        }
    }
    let names: Vec<String> = base.into_iter().chain(increments).collect();
    if names.is_empty() { Err(Error::Data("the manifest lists no files")) } else { Ok(names) }
}

/// Splits a line at spaces. Redis puts unusual file names in double quotes, with escapes.
fn split_words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut bytes) = (Vec::new(), line.bytes());
    while let Some(first) = bytes.find(|byte| !byte.is_ascii_whitespace()) {
        let mut word = Vec::new();
        if first == b'"' {
            loop {
                word.push(match bytes.next()? {
                    b'"' => break,
                    b'\\' => unescape(&mut bytes)?,
                    byte => byte,
                });
            }
        } else {
            word.push(first);
            word.extend(bytes.by_ref().take_while(|byte| !byte.is_ascii_whitespace()));
        }
        words.push(String::from_utf8(word).ok()?);
    }
    Some(words)
}

fn unescape(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    match bytes.next()? {
        b'x' => {
            let digits = [bytes.next()?, bytes.next()?];
            u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()
        }
        b't' => Some(b'\t'),
        byte => Some(byte),
    }
}

#[cfg(test)]
mod tests {
    use super::{parse_manifest, read_command};

    #[test]
    fn commands_are_read_between_annotations() {
        let text = "#TS:1700000000\r\n*2\r\n$3\r\nDEL\r\n$4\r\na\r\nb\r\n\r\n#TS:1700000001\r\n";
        let mut file = text.as_bytes();
        assert_eq!(read_command(&mut file).unwrap().unwrap(), [b"DEL".as_slice(), b"a\r\nb"]);
        assert!(read_command(&mut file).unwrap().is_none());
        assert!(read_command(&mut "0a".repeat(20).as_bytes()).unwrap().is_none());
    }

    #[test]
    fn truncated_and_invalid_commands_are_errors() {
        let whole = "*2\r\n$3\r\nDEL\r\n$1\r\na\r\n";
        for length in 1..whole.len() {
            let error = read_command(&mut &whole.as_bytes()[..length]).unwrap_err();
            assert!(error.to_string().contains("middle of a command"), "{length}: {error}");
        }
        for text in ["DEL a\r\n", "*0\r\n", "*-1\r\n", "*1\n$1\na\n", "*1\r\n$1\r\nabc", "\0\0"] {
            let error = read_command(&mut text.as_bytes()).unwrap_err();
            assert!(error.to_string().contains("not a command"), "{text:?}: {error}");
        }
    }

    #[test]
    fn manifest_lists_the_base_first() {
        let text = "\u{feff}# note\r\nfile old seq 1 type h\r\n\
            file i2 seq 2 type i startoffset 7\n\n\
            file \"my \\xc3\\xa4.rdb\" seq 2 type b\rseq 3 type i file i3";
        assert_eq!(parse_manifest(text).unwrap(), ["my ä.rdb", "i2", "i3"]);
        let twice = "file a seq 1 type i\nfile a seq 1 type i";
        let joined = twice.replace('\n', " ");
        for text in
            ["", &joined, "file a seq 1", "file ../a seq 1 type b", "file \"a type b", twice]
        {
            assert!(parse_manifest(text).is_err(), "{text:?}");
        }
    }
}
