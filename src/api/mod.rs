//! The REST API on `api.port`. It has threads of its own, translates requests into commands, and
//! sends them to a worker as a client would, so that every rule of `dispatch` applies to them.
//!
//! A request passes `listen`, `serve`, and the handler that its row in `endpoints` names. Handlers
//! get a `Request` and return a `Response` or a `Problem`.

mod auth;
mod batch;
mod buffers;
mod commands;
pub mod decode;
mod endpoints;
mod events;
mod headers;
mod json;
mod keys;
mod link;
mod listen;
mod openapi;
mod operation;
mod operators;
mod problem;
mod render;
mod reply;
mod request;
mod response;
mod serve;
mod socket;
mod threads;

pub use listen::serve;
pub use openapi::document as openapi;

use crate::worker::Shared;
use buffers::BufferPool;
use crabcache_common::config;
use crabcache_common::security::ClientTls;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// What the API needs to run.
pub struct ApiOptions {
    /// The workers' shared state.
    pub shared: Arc<Shared>,
    /// Index of the forwarding entrance that its commands use.
    pub entrance: u8,
    /// Section `api`.
    pub settings: config::Api,
    /// `server.protected`.
    pub is_protected: bool,
    /// `None`: plain HTTP.
    pub tls: Option<Arc<ClientTls>>,
}

/// State shared by all requests.
struct Api {
    shared: Arc<Shared>,
    entrance: u8,
    settings: config::Api,
    is_protected: bool,
    tls: Option<Arc<ClientTls>>,
    buffers: Arc<BufferPool>,
    stream_buffers: Arc<BufferPool>,
    /// A permit for each event stream.
    streams: Arc<Semaphore>,
    /// A permit for each connection to a worker.
    links: Arc<Semaphore>,
}
