//! The Rust client shares no code with the server, so its list of errors is checked here.

use crabcache_client::CacheError;
use crabcache_protocol::command::error_codes::ERROR_CODES;

#[test]
fn rust_client_retries_exactly_the_retryable_codes() {
    for &(code, class, _) in ERROR_CODES {
        let error = CacheError::Server { code: code.into(), message: String::new() };
        assert_eq!(error.is_transient(), class.is_retryable(), "{code}");
    }
}
