//! Prints replies as redis-cli does: with types and quotes for people, or raw or as JSON.

use crate::cli::client::{Frame, ListKind};
use std::io::{self, BufWriter, Write};

/// How replies are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// No byte from the server reaches the terminal as a control character.
    Readable,
    /// One value per line, and error replies on standard error.
    Raw,
    /// One reply per line, and error replies on standard error.
    Json,
}

impl Format {
    /// Prints a reply. If it `is_text`, a bulk string is not quoted.
    pub(super) fn print(self, frame: &Frame, is_text: bool) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        match (self, frame) {
            (Format::Raw | Format::Json, Frame::Error(text)) => note(text),
            (Format::Json, _) => write_json(&mut out, frame).and_then(|()| writeln!(out))?,
            (Format::Raw, _) => write_raw(&mut out, frame)?,
            (Format::Readable, Frame::Bulk(bytes)) if is_text => write_text(&mut out, bytes)?,
            (Format::Readable, _) => write_readable(&mut out, frame, 0)?,
        }
        out.flush()
    }
}

/// Prints a line on standard error. It may quote the server.
pub(super) fn note(text: &str) {
    let mut line = Vec::new();
    let _ = write_text(&mut line, text.as_bytes()).and_then(|()| io::stderr().write_all(&line));
}

fn write_raw(out: &mut impl Write, frame: &Frame) -> io::Result<()> {
    match frame {
        Frame::Status(bytes) | Frame::Bulk(bytes) | Frame::Verbatim(bytes) => {
            out.write_all(bytes)?;
            writeln!(out)
        }
        Frame::Error(text) | Frame::Number(_, text) => writeln!(out, "{text}"),
        Frame::Boolean(value) => writeln!(out, "({value})"),
        Frame::List(_, elements) if !elements.is_empty() => {
            elements.iter().try_for_each(|element| write_raw(out, element))
        }
        Frame::Null | Frame::List(..) => writeln!(out),
    }
}

fn write_json(out: &mut impl Write, frame: &Frame) -> io::Result<()> {
    match frame {
        Frame::Status(bytes) | Frame::Bulk(bytes) | Frame::Verbatim(bytes) => {
            write_json_string(out, bytes)
        }
        Frame::Error(text) => write!(out, "{}", serde_json::json!({ "error": text })),
        // The digits are kept, since a big number would lose some as a float.
        Frame::Number(_, digits) if digits.parse::<serde_json::Number>().is_ok() => {
            write!(out, "{digits}")
        }
        Frame::Number(_, text) => write_json_string(out, text.as_bytes()),
        Frame::Boolean(value) => write!(out, "{value}"),
        Frame::Null => write!(out, "null"),
        Frame::List(kind, elements) => {
            let is_map = *kind == ListKind::Map;
            out.write_all(if is_map { b"{" } else { b"[" })?;
            for (index, element) in elements.iter().enumerate() {
                let is_key = is_map && index % 2 == 0;
                if index > 0 {
                    out.write_all(if is_map && !is_key { b":" } else { b"," })?;
                }
                if is_key { write_json_key(out, element) } else { write_json(out, element) }?;
            }
            out.write_all(if is_map { b"}" } else { b"]" })
        }
    }
}

/// JSON allows only strings as keys, so a number or nil becomes its text.
fn write_json_key(out: &mut impl Write, key: &Frame) -> io::Result<()> {
    let mut text = Vec::new();
    match key {
        Frame::Status(_) | Frame::Bulk(_) | Frame::Verbatim(_) => return write_json(out, key),
        // Quoting JSON within JSON would double the length with each level.
        _ => write_raw(&mut text, key)?,
    }
    write_json_string(out, text.trim_ascii_end())
}

/// Bytes that are not UTF-8 become text such as `\xff`.
fn write_json_string(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    Ok(serde_json::to_writer(out, &text)?)
}

/// Writes whole lines. The first continues the current line, and the others start at `indent`.
fn write_readable(out: &mut impl Write, frame: &Frame, indent: usize) -> io::Result<()> {
    match frame {
        Frame::Status(bytes) | Frame::Verbatim(bytes) => write_text(out, bytes),
        Frame::Error(text) => write_text(out, format!("(error) {text}").as_bytes()),
        Frame::Number(kind, digits) => write_text(out, format!("({kind}) {digits}").as_bytes()),
        Frame::Boolean(value) => writeln!(out, "({value})"),
        Frame::Bulk(bytes) => write_quoted(out, bytes).and_then(|()| writeln!(out)),
        Frame::Null => writeln!(out, "(nil)"),
        Frame::List(kind, elements) => write_list(out, *kind, elements, indent),
    }
}

fn write_list(
    out: &mut impl Write,
    kind: ListKind,
    elements: &[Frame],
    indent: usize,
) -> io::Result<()> {
    let (name, mark, step) = match kind {
        ListKind::Array | ListKind::Push => ("array", ')', 1),
        ListKind::Set => ("set", '~', 1),
        ListKind::Map => ("hash", '#', 2),
    };
    if elements.is_empty() {
        return writeln!(out, "(empty {name})");
    }
    let width = (elements.len() / step).to_string().len();
    let inner = indent + width + 2;
    for (index, entry) in elements.chunks(step).enumerate() {
        let margin = if index == 0 { 0 } else { indent };
        write!(out, "{:margin$}{:width$}{mark} ", "", index + 1)?;
        if let [key, value] = entry {
            let mut text = Vec::new();
            write_readable(&mut text, key, inner)?;
            out.write_all(text.trim_ascii_end())?;
            match value {
                Frame::List(_, all) if !all.is_empty() => write!(out, " =>\n{:inner$}", "")?,
                _ => write!(out, " => ")?,
            }
        }
        write_readable(out, &entry[step - 1], inner)?;
    }
    Ok(())
}

/// Writes a string in the notation that the prompt reads.
fn write_quoted(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(b"\"")?;
    for &byte in bytes {
        match byte {
            b'\'' => out.write_all(b"'")?,
            0x07 => out.write_all(b"\\a")?,
            0x08 => out.write_all(b"\\b")?,
            _ => write!(out, "{}", byte.escape_ascii())?,
        }
    }
    out.write_all(b"\"")
}

/// Writes lines of text, with control characters and invalid UTF-8 escaped.
fn write_text(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    for line in bytes.strip_suffix(b"\n").unwrap_or(bytes).split(|byte| *byte == b'\n') {
        for chunk in line.strip_suffix(b"\r").unwrap_or(line).utf8_chunks() {
            for character in chunk.valid().chars() {
                let mut buffer = [0; 4];
                let encoded = character.encode_utf8(&mut buffer).as_bytes();
                match character.is_control() && character != '\t' {
                    true => write!(out, "{}", encoded.escape_ascii())?,
                    false => out.write_all(encoded)?,
                }
            }
            write!(out, "{}", chunk.invalid().escape_ascii())?;
        }
        writeln!(out)?;
    }
    Ok(())
}
