//! Opens the port of the REST API, and starts its thread.

use super::NodeError;
use crate::api::{self, ApiOptions};
use crate::dispatch::Entrance;
use crate::http::HttpServer;
use crate::worker::{self, Shared};
use cluster::database::Numbering;
use crabcache_common::config::{Config, Port};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

/// The API's open port.
pub(super) struct ApiPort {
    listener: TcpListener,
    entrance: u8,
}

/// Opens the port if there is to be one, and adds the entrance that its commands use.
pub(super) fn open(
    config: &Config,
    entrances: &mut Arc<[Entrance]>,
) -> Result<Option<ApiPort>, NodeError> {
    if config.api.port == 0 {
        return Ok(None);
    }
    let address = SocketAddr::new(config.api.bind, config.api.port);
    let failed = |error| NodeError::of_port(address, "api.port", error);
    worker::check_free(address).map_err(failed)?;
    let listener = worker::listen(address, config.server.tcp_backlog).map_err(failed)?;
    let entrance = u8::try_from(entrances.len()).unwrap_or(u8::MAX);
    let own = Entrance {
        // CLUSTER SLOTS reports the addresses of `server.port`.
        name: entrances.first().map(|main| main.name.clone()).unwrap_or_default(),
        forwards: true,
        partner: None,
        numbering: Numbering::default(),
        is_sentinel: false,
        is_memcached: false,
        is_open: false,
        is_local: false,
        is_replicated: false,
    };
    *entrances = entrances.iter().cloned().chain([own]).collect();
    Ok(Some(ApiPort { listener, entrance }))
}

impl ApiPort {
    /// Serves the API from now on.
    pub(super) fn serve(
        self,
        config: &Config,
        shared: &Arc<Shared>,
    ) -> Result<HttpServer, NodeError> {
        let tls = shared.certificates.client().filter(|_| config.tls.is_enabled_on(Port::Api));
        let options = ApiOptions {
            shared: shared.clone(),
            entrance: self.entrance,
            settings: config.api.clone(),
            is_protected: config.server.protected,
            tls: tls.cloned(),
        };
        let server = api::serve(self.listener, options)?;
        tracing::info!(at = %server.address(), tls = tls.is_some(), "serving the REST API");
        if !config.api.bind.is_loopback() && shared.acl.is_open() {
            let address = server.address();
            tracing::warn!("anyone who can reach {address} can read and change all data");
        }
        Ok(server)
    }
}
