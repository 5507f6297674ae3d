//! Opens a connection, logs in, and learns what kind of server has replied.

use super::node::{CACHING, Node, NodeKind};
use super::{Connection, Router, Value, transport};
use crate::config::Credentials;
use crate::error::{CacheError, Result};
use std::sync::atomic::Ordering::Relaxed;

pub(super) async fn log_in(node: &Node, router: &Router) -> Result<Connection> {
    let (settings, url) = (&router.settings, &router.settings.url);
    let socket = transport::open(&node.address, settings.tls.as_ref()).await;
    let socket = socket.map_err(|error| node.unavailable(error))?;
    let connection = Connection::start(socket, node.address.clone(), settings.response_timeout);
    let expects_sentinel = node.kind == NodeKind::Sentinel;
    let credentials =
        if expects_sentinel { &settings.sentinel_credentials } else { &url.credentials };
    let reply = match hello(node, &connection, credentials).await {
        Err(error) if expects_sentinel && error.has_code("NOAUTH") => {
            hello(node, &connection, &url.credentials).await?
        }
        reply => reply?,
    };
    let field = |name| reply.field(name).and_then(Value::as_str);
    let wrong_port = |advice| Err(CacheError::Config(format!("{} {advice}", node.address)));
    match (field("mode") == Some("sentinel"), expects_sentinel) {
        (true, true) => return Ok(connection),
        (true, false) => return wrong_port("is a Sentinel: use redis+sentinel://host:port/master"),
        (false, true) => return wrong_port("is not a Sentinel: use redis://host:port"),
        (false, false) => {}
    }
    if url.database != 0 {
        node.prepare(&connection, &[b"SELECT", url.database.to_string().as_bytes()]).await?;
    }
    // CrabCache forwards the commands of all databases but 0.
    let is_cluster = field("mode") == Some("cluster")
        && (url.database == 0 || field("server") == Some("valkey"));
    if node.kind == NodeKind::Data {
        // A redirection may already have shown that this is a cluster.
        router.is_cluster.fetch_or(is_cluster, Relaxed);
        router.is_crabcache.store(field("server_name") == Some("crabcache"), Relaxed);
        router.primary.note_role(node, &reply);
    } else if is_cluster && node.kind == NodeKind::Replica {
        node.prepare(&connection, &[b"READONLY"]).await?;
    }
    Ok(connection)
}

async fn hello(node: &Node, connection: &Connection, credentials: &Credentials) -> Result<Value> {
    let Credentials { user, password } = credentials;
    let mut words: Vec<&[u8]> = vec![b"HELLO", b"3"];
    if user.is_some() || password.is_some() {
        words.extend([
            b"AUTH",
            user.as_deref().unwrap_or(b"default"),
            password.as_deref().unwrap_or_default(),
        ]);
    }
    let advice = match node.kind {
        NodeKind::Sentinel => "check sentinel_user and sentinel_password",
        _ => "use redis://user:password@host",
    };
    node.prepare(connection, &words).await.map_err(|error| {
        if error.has_code("NOAUTH") {
            CacheError::of_reply(&format!("NOAUTH a password is required: {advice}"))
        } else if error.has_code("WRONGPASS") && node.kind == NodeKind::Sentinel {
            CacheError::of_reply(&format!("WRONGPASS the Sentinel refused the login: {advice}"))
        } else {
            error
        }
    })
}

pub(super) async fn start_tracking(
    node: &Node,
    router: &Router,
    connection: &Connection,
) -> Result<()> {
    for words in [&[&b"CLIENT"[..], b"TRACKING", b"ON", b"OPTIN"][..], CACHING] {
        match node.prepare(connection, words).await {
            Ok(_) => {}
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => {
                router.tracks.store(false, Relaxed);
                router.local.hooks.report_missing("CLIENT TRACKING");
                break;
            }
        }
    }
    Ok(())
}
