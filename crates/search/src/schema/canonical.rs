//! The stored form of a definition: its FT.CREATE in RESP, with the options in a fixed order.
//! Nodes of different releases compare hashes of it, so it must never change for a definition.

use super::{Definition, Field, FieldKind};
use crate::Error;
use crate::text::StopWords;

const COMMAND: &str = "FT.CREATE";

impl Definition {
    /// The command that creates this index, in RESP.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut command = Command::default();
        command.word(COMMAND).word(&self.name).word("ON").word(self.source.name());
        command.word("PREFIX").list(&self.prefixes).word("SCORE").number(self.score);
        if let StopWords::Custom(words) = &self.stop_words {
            command.word("STOPWORDS").list(words);
        }
        if self.has_language() {
            command.word("LANGUAGE").word(self.language.name());
        }
        command.word("SCHEMA");
        self.fields.iter().for_each(|field| command.field(field));
        [format!("*{}\r\n", command.words).into_bytes(), command.bytes].concat()
    }

    /// Reads the result of [`Definition::to_bytes`].
    ///
    /// # Errors
    /// When the bytes are damaged, or use a feature of a later release.
    pub fn from_bytes(bytes: &[u8]) -> Result<Definition, Error> {
        Definition::parse(&split(bytes).ok_or(Error::Damaged)?)
    }
}

#[derive(Default)]
struct Command {
    words: usize,
    bytes: Vec<u8>,
}

impl Command {
    fn word(&mut self, word: impl AsRef<[u8]>) -> &mut Command {
        let word = word.as_ref();
        self.words += 1;
        self.bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        self
    }

    fn number(&mut self, number: impl ToString) -> &mut Command {
        self.word(number.to_string())
    }

    fn list(&mut self, words: &[Vec<u8>]) -> &mut Command {
        words.iter().fold(self.number(words.len()), Command::word)
    }

    fn field(&mut self, field: &Field) {
        self.word(&field.identifier).word("AS").word(&field.name).word(field.kind.name());
        match field.kind {
            FieldKind::Text { weight, .. } => {
                self.word("WEIGHT").number(weight);
            }
            FieldKind::Tag { separator: Some(separator), .. } => {
                self.word("SEPARATOR").word([separator]);
            }
            FieldKind::Vector(vector) => {
                if let Some(graph) = vector.graph {
                    self.word("HNSW").number(10).word("M").number(graph.m);
                    self.word("EF_CONSTRUCTION").number(graph.ef_construction);
                } else {
                    self.word("FLAT").number(6);
                }
                self.word("TYPE").word(vector.element.name()).word("DIM").number(vector.dimensions);
                self.word("DISTANCE_METRIC").word(vector.metric.name());
            }
            FieldKind::Tag { separator: None, .. } | FieldKind::Numeric | FieldKind::Geo => {}
        }
        for flag in field.flags() {
            self.word(flag);
        }
    }
}

/// The arguments that follow the name of the command.
pub(super) fn split(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut words = Vec::new();
    for _ in 0..header(&mut bytes, '*')? {
        let len = header(&mut bytes, '$')?;
        words.push(bytes.split_off(..len)?);
        bytes = bytes.strip_prefix(b"\r\n")?;
    }
    (bytes.is_empty() && *words.first()? == COMMAND.as_bytes()).then(|| words.split_off(1))
}

fn header(bytes: &mut &[u8], marker: char) -> Option<usize> {
    let line = bytes.split_off(..=bytes.iter().position(|&byte| byte == b'\n')?)?;
    str::from_utf8(line).ok()?.strip_prefix(marker)?.strip_suffix("\r\n")?.parse().ok()
}
