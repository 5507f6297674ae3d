//! The one-time token with which a node joins a cluster, in addition to its certificate. The
//! cluster stores only its SHA-256.

use super::token::digest;
use super::{SecurityError, files, tls};
use crate::config::Secret;
use data_encoding::HEXLOWER;
use std::path::{Path, PathBuf};

/// File with a node's token, beside its certificate.
pub const JOIN_TOKEN: &str = "join.token";

/// Longest token file that is read.
const FILE_BYTES_MAX: u64 = 1024;
/// Number of random bytes in a token.
const BYTES: usize = 32;

/// A one-time token of 64 hexadecimal digits.
#[derive(Clone, Debug)]
pub struct JoinToken(Secret);

impl JoinToken {
    /// Creates a random token.
    ///
    /// # Errors
    /// When the system has no chance to give.
    pub fn new() -> Result<JoinToken, SecurityError> {
        let mut chance = [0; BYTES];
        let random = tls::provider().secure_random;
        random.fill(&mut chance).map_err(|_| {
            SecurityError::Make("the system's random number generator failed".into())
        })?;
        Ok(JoinToken(Secret::new(HEXLOWER.encode(&chance))))
    }

    /// Loads a token from a file; `None` if the file does not exist, because the token was used.
    ///
    /// # Errors
    /// When the file cannot be read, or is far too long.
    pub fn load(path: &Path) -> Result<Option<JoinToken>, SecurityError> {
        let length = match path.metadata() {
            Ok(metadata) => metadata.len(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(_) => 0,
        };
        if length > FILE_BYTES_MAX {
            let reason = format!("the file is too large for a join token ({length} bytes)");
            return Err(SecurityError::File { path: path.to_owned(), reason });
        }
        Ok(Some(JoinToken(Secret::new(files::read(path)?.trim()))))
    }

    /// Saves the token in a folder as [`JOIN_TOKEN`], readable by the owner only, and replaces an
    /// earlier one.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn save(&self, dir: &Path) -> Result<PathBuf, SecurityError> {
        let path = dir.join(JOIN_TOKEN);
        if let Err(error) = std::fs::remove_file(&path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(SecurityError::File { path, reason: error.to_string() });
        }
        files::create(dir, &[(JOIN_TOKEN, self.0.expose())])?;
        Ok(path)
    }

    /// SHA-256 of the token, which the cluster stores.
    pub fn hash(&self) -> [u8; 32] {
        digest(&[self.0.expose().as_bytes()])
    }

    /// The hash as hexadecimal digits.
    pub fn hash_text(&self) -> String {
        HEXLOWER.encode(&self.hash())
    }

    /// The token itself, for its recipient.
    pub fn expose(&self) -> &str {
        self.0.expose()
    }
}

#[cfg(test)]
mod tests {
    use super::{JOIN_TOKEN, JoinToken};

    #[test]
    fn a_token_is_kept_in_a_file_and_shown_to_nobody() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(JOIN_TOKEN);
        assert!(JoinToken::load(&path).unwrap().is_none());
        let (one, two) = (JoinToken::new().unwrap(), JoinToken::new().unwrap());
        assert_ne!(one.hash(), two.hash());
        assert_eq!((one.expose().len(), one.hash_text().len()), (64, 64));
        assert!(!format!("{one:?}").contains(one.expose()));
        for token in [&one, &two] {
            assert_eq!(token.save(dir.path()).unwrap(), path);
            let read = JoinToken::load(&path).unwrap().unwrap();
            assert_eq!(read.hash(), token.hash());
        }
        std::fs::write(&path, "x".repeat(2000)).unwrap();
        assert!(JoinToken::load(&path).is_err());
    }
}
