//! Refuses CrabCache servers that are too old for the tools to get complete data from them.

use super::CallError;
use cluster::features::OLDEST_PEER_RELEASE;

/// What a user can do about a server that is too old.
pub(in crate::cli) const USE_OWN_BINARY: &str = "use the crabcache binary of the server's release";

/// Checks the `crabcache_version` that a server reports in HELLO or INFO.
pub(in crate::cli) fn check_release(version: &str) -> Result<(), CallError> {
    if numbers(version) >= numbers(OLDEST_PEER_RELEASE) {
        return Ok(());
    }
    Err(CallError::Other(format!(
        "the server runs CrabCache {}, but this command needs {OLDEST_PEER_RELEASE} or later: \
         {USE_OWN_BINARY}",
        version.escape_debug()
    )))
}

fn numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::{OLDEST_PEER_RELEASE, check_release};

    #[test]
    fn releases_are_compared_by_their_numbers() {
        for version in [OLDEST_PEER_RELEASE, env!("CARGO_PKG_VERSION"), "0.1.10", "1.0.0-rc.1"] {
            assert!(check_release(version).is_ok(), "{version}");
        }
        assert!(check_release("0.1.0").is_err());
    }
}
