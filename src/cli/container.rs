//! Logs the defaults that surprise users of the container image, with the settings to change.

use crabcache_common::config::Config;

/// The variable that the image sets.
const IN_CONTAINER: &str = "CRABCACHE_IN_CONTAINER";

/// Does nothing outside the image, and does not mention a setting that the user has chosen.
pub(super) fn explain_defaults(config: &Config) {
    if std::env::var_os(IN_CONTAINER).is_none() {
        return;
    }
    if !config.given.has("server.bind") {
        tracing::warn!(
            "the client port listens on the container's loopback address, which published ports \
             do not reach: run with -e CRABCACHE_SERVER__BIND=0.0.0.0 \
             -e CRABCACHE_SERVER__TOKENS=PASSWORD"
        );
    }
    if config.api.port != 0 && !config.given.has("api.bind") {
        tracing::warn!("to publish the REST API, run with -e CRABCACHE_API__BIND=0.0.0.0");
    }
    if config.http.port != 0 && !config.given.has("http.bind") {
        tracing::info!(
            "to publish the dashboard and metrics, run with -e CRABCACHE_HTTP__BIND=0.0.0.0"
        );
    }
}
