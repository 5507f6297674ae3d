//! Keeps the login of an `admin.env` from a target that is not part of its cluster.
//!
//! The address cannot decide that, because the cluster has further ports, names and load balancers,
//! and a Redis may share a node's host. This guards against a mistake. Only TLS guards against a
//! server that imitates the cluster.

use super::{Client, ClientError, ClientLimits, ConnectOptions, Endpoint, OptionNames, Url};

const NAMES: OptionNames = OptionNames::USUAL;

impl Endpoint {
    /// Like [`Endpoint::new`], for a server that may also be a Redis or another cluster.
    pub(in crate::cli) fn of_any_server(
        url: Url,
        options: &ConnectOptions,
    ) -> Result<Endpoint, String> {
        let usual = Endpoint::new(url.clone(), options, NAMES)?;
        // A token that the user has set after loading the file is meant for this server.
        let is_admin = NAMES.read("NODES_TOKEN").is_some_and(|it| NAMES.read("TOKEN") == Some(it));
        let nodes = NAMES.read("NODES").unwrap_or_default();
        if !is_admin
            || nodes.split(',').any(|node| node.trim() == usual.address)
            || with_cluster_trust(url.clone(), options).is_some_and(|it| is_crabcache(&it))
        {
            return Ok(usual);
        }
        let other = Endpoint::new(url, options, OptionNames { reads_login: false, ..NAMES })?;
        if other.password.is_none() {
            eprintln!(
                "crabcache: not using the login of admin.env, since {} does not respond as a node \
                 of that cluster",
                other.address
            );
        }
        Ok(other)
    }
}

/// An endpoint that trusts only the CAs of `admin.env`. `None` if the cluster uses TLS, but the
/// connection would not.
fn with_cluster_trust(url: Url, options: &ConnectOptions) -> Option<Endpoint> {
    let needs_tls = NAMES.read("ADDRESS").is_some_and(|address| address.starts_with("rediss://"));
    let mut options = options.clone();
    options.tls.tls = options.tls.is_requested(NAMES).ok()?;
    (options.tls.cacert, options.tls.server_cert) = (None, None);
    Endpoint::new(url, &options, NAMES).ok().filter(|it| it.tls.is_some() || !needs_tls)
}

/// Whether the server is a CrabCache. Sends no credentials: a node checks this command's arguments
/// first, whereas Redis reports an unknown command, and Valkey that or NOAUTH.
fn is_crabcache(endpoint: &Endpoint) -> bool {
    let client = Client::connect(endpoint, ClientLimits::ADMIN);
    let reply = client.and_then(|mut client| client.call(&[b"CRABCACHE"]));
    matches!(reply, Err(ClientError::Refused(text)) if text.starts_with("ERR wrong number"))
}
