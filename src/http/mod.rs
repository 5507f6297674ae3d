//! The HTTP listener for /metrics, /health, /ready and the dashboard. It has a thread of its own,
//! so that it answers while all workers are busy. Knows neither sessions nor workers.

mod access;
mod board;
mod collector;
mod compat;
mod connections;
mod databases;
mod families;
pub(crate) mod headers;
mod health;
mod listen;
mod ready;

pub use access::HttpAccess;
pub(crate) use access::TLS_HANDSHAKE;
pub(crate) use connections::{OpenConnection, OpenConnections};
pub(crate) use listen::spawn_thread;
pub use listen::{HttpServer, serve, serve_at_most};

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use collector::NodeCollector;
use crabcache_common::metrics::{Metrics, NodeFacts};
use crabcache_common::vitals::Board;
use crabcache_engine::engine::StatsReader;
use health::Health;
use prometheus::{Registry, TextEncoder};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Sources of the pages.
#[derive(Clone)]
pub struct HttpState {
    /// Statistics of the shards.
    pub stats: StatsReader,
    /// Counters of the workers.
    pub metrics: Arc<Metrics>,
    /// Returns the node's current facts.
    pub facts: Arc<dyn Fn() -> NodeFacts + Send + Sync>,
    /// Whether the node accepts clients: it is listening and not about to stop.
    pub ready: Arc<AtomicBool>,
    /// Whether `/metrics` includes the names of redis_exporter.
    pub redis_compat: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Answers the dashboard.
    pub board: Arc<dyn Board>,
    /// Returns the OpenAPI document.
    pub openapi: fn() -> &'static str,
}

impl HttpState {
    fn health(&self) -> Health {
        let facts = (self.facts)();
        Health::new(&facts, &self.metrics, self.ready.load(Ordering::Acquire))
    }
}

/// The pages, and the registry for `/metrics`.
#[derive(Clone)]
struct Pages {
    state: HttpState,
    registry: Registry,
}

/// Routes the pages by path.
///
/// # Errors
/// When the collector does not go with those registered before.
fn router(state: HttpState) -> Result<Router, prometheus::Error> {
    let registry = Registry::new();
    registry.register(Box::new(NodeCollector::new(state.clone())?))?;
    Ok(board::routes()
        .route("/metrics", get(metrics))
        .route("/health", get(health))
        .route("/health/live", get(health))
        .route("/health/ready", get(ready))
        .route("/health/settled", get(settled))
        .route("/ready", get(ready))
        .route("/v1/openapi.json", get(openapi))
        .with_state(Pages { state, registry }))
}

async fn metrics(State(pages): State<Pages>) -> Response {
    match TextEncoder::new().encode_to_string(&pages.registry.gather()) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "cannot encode the metrics");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

async fn openapi(State(pages): State<Pages>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], (pages.state.openapi)()).into_response()
}

async fn health(State(pages): State<Pages>) -> Response {
    let health = pages.state.health();
    answer(health.is_healthy(), &health)
}

async fn ready(State(pages): State<Pages>, RawQuery(query): RawQuery) -> Response {
    let health = pages.state.health();
    match ready::refusal(&query.unwrap_or_default(), &health) {
        Ok(reason) => answer(reason.is_none(), &health.with_reason(reason)),
        Err(reason) => (StatusCode::BAD_REQUEST, reason).into_response(),
    }
}

async fn settled(State(pages): State<Pages>) -> Response {
    let health = pages.state.health();
    answer(health.is_settled(), &health)
}

fn answer(good: bool, health: &Health) -> Response {
    let status = if good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, health.json()).into_response()
}

#[cfg(test)]
mod golden_tests;
#[cfg(test)]
mod tests;
