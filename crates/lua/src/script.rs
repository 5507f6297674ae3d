//! A script as it is compiled once for all workers, and its name.

use std::fmt;
use std::sync::Arc;

use crate::compiler::compile;
use crate::header::{self, Flags};

/// What scripts are named by: the SHA-1 of their source.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Sha1([u8; 20]);

impl Sha1 {
    /// The name of `source`.
    pub fn of(source: &[u8]) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, source);
        let mut bytes = [0; 20];
        bytes.copy_from_slice(digest.as_ref());
        Self(bytes)
    }

    /// Reads 40 hexadecimal digits, of either case.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
        let (pairs, rest) = text.as_chunks::<2>();
        if pairs.len() != 20 || !rest.is_empty() {
            return None;
        }
        let mut bytes = [0; 20];
        for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
            *byte = digit(*high)? << 4 | digit(*low)?;
        }
        Some(Self(bytes))
    }
}

impl fmt::Display for Sha1 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits =
            self.0.map(|byte| [byte >> 4, byte & 15].map(|n| b"0123456789abcdef"[n as usize]));
        f.write_str(std::str::from_utf8(digits.as_flattened()).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for Sha1 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A compiled script. Every [`Runtime`](crate::Runtime) can run it.
#[derive(Debug)]
pub struct Script {
    /// Its name.
    pub sha1: Sha1,
    /// Its text.
    pub source: Arc<[u8]>,
    /// What it declares. `None` without a header: such scripts may do what each command may.
    pub flags: Option<Flags>,
    pub(crate) code: Vec<u8>,
}

impl Script {
    /// Compiles `source`. The error is the text of a reply.
    pub fn compile(source: &[u8]) -> Result<Self, String> {
        let (flags, text) = header::script(source)?;
        let code = compile(text, "user_script")
            .map_err(|error| format!("ERR Error compiling script (new function): {error}"))?;
        Ok(Self { sha1: Sha1::of(source), source: source.into(), flags, code })
    }

    /// The length of its source and code.
    pub(crate) fn bytes(&self) -> usize {
        self.source.len() + self.code.len()
    }
}

#[cfg(test)]
mod tests {
    use super::{Script, Sha1};

    #[test]
    fn scripts_are_named_as_in_redis() {
        let script = Script::compile(b"return 1").unwrap();
        let name = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
        assert_eq!(script.sha1.to_string(), name);
        assert_eq!(Sha1::parse(name.to_uppercase().as_bytes()), Some(script.sha1));
        for wrong in ["", "x", &name[1..], &format!("{name}0"), &name.replace('e', "g")] {
            assert_eq!(Sha1::parse(wrong.as_bytes()), None);
        }
    }
}
