//! Passwords, of which only SHA-256 digests are kept.

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use subtle::ConstantTimeEq;

/// The digest of a password. Clones share the time of its last use.
#[derive(Clone)]
pub struct Password {
    digest: [u8; 32],
    /// Milliseconds since the Unix epoch; 0 if this process has not seen it used.
    used_ms: Arc<AtomicU64>,
}

impl Password {
    /// Hashes a password.
    pub fn of(text: &[u8]) -> Password {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, text).as_ref());
        Password { digest: bytes, used_ms: Arc::default() }
    }

    /// Parses a digest of 64 lower-case hexadecimal digits.
    pub(super) fn from_hex(digits: &[u8]) -> Option<Password> {
        let bytes = HEXLOWER.decode(digits).ok()?;
        Some(Password { digest: bytes.try_into().ok()?, used_ms: Arc::default() })
    }

    /// The digest as ACL LIST shows it.
    pub fn digest_hex(&self) -> String {
        HEXLOWER.encode(&self.digest)
    }

    /// When a client last logged in with it on this node, in milliseconds since the Unix epoch.
    pub fn last_used_ms(&self) -> Option<u64> {
        Some(self.used_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)
    }

    pub(super) fn note_use(&self, now_ms: u64) {
        self.used_ms.store(now_ms, Ordering::Relaxed);
    }
}

/// Compares in constant time.
impl PartialEq for Password {
    fn eq(&self, other: &Password) -> bool {
        self.digest.ct_eq(&other.digest).into()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}
