//! Chooses address and ports of a new node. Refuses addresses under which it and the other nodes
//! could not reach each other, and describes the one that applications use.

use super::document::Status;
use super::node_file::Ports;
use crate::cli::client::CallError;
use crabcache_common::config::{Config, Port, host_and_port, host_of, without_brackets};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Tells an operator which URLs of a node to give to applications.
pub(super) fn application_urls(node: &Config) -> String {
    let (port, forward) = (node.server.port, node.server.forward_port);
    if forward == 0 {
        let address = host_and_port(&node.cluster.host(), port);
        return format!("server.forward_port is 0, so applications connect to {address}.\n");
    }
    let scheme = if node.tls.is_enabled_on(Port::Forward) { "rediss" } else { "redis" };
    let url = format!("{scheme}://{}", host_and_port(&node.cluster.host(), forward));
    format!(
        "Applications connect to any node, with any Redis client:\n  \
         {url}     a cache\n  \
         {url}/1   a job queue, sessions or locks\n\
         Cluster clients are sent on to each node's server.port ({port}), so firewalls must allow \
         it too.\n"
    )
}

/// Address and ports of a node.
pub(in crate::cli) struct NodePorts {
    /// Host under which other nodes reach it.
    pub(in crate::cli) host: String,
    /// Address that it listens on.
    pub(in crate::cli) bind: IpAddr,
    pub(in crate::cli) ports: Ports,
}

impl NodePorts {
    /// A place on `host`. A name may resolve to any address, so the node then listens on all
    /// addresses of one IP version.
    pub(super) fn on(host: &str, is_ipv6: bool, ports: Ports) -> NodePorts {
        let bind: IpAddr = match (host.parse(), is_local(host), is_ipv6) {
            (Ok(address), ..) => address,
            (_, true, true) => Ipv6Addr::LOCALHOST.into(),
            (_, true, false) => Ipv4Addr::LOCALHOST.into(),
            (_, false, true) => Ipv6Addr::UNSPECIFIED.into(),
            (_, false, false) => Ipv4Addr::UNSPECIFIED.into(),
        };
        let host = if is_local(host) { bind.to_string() } else { host.to_owned() };
        NodePorts { host, bind, ports }
    }

    /// Chooses a place on `host`, or, without one, on this machine if all other nodes run here.
    /// `is_ipv6` applies to the other nodes. Also returns whether one of them is on the same host.
    pub(super) fn of(
        host: Option<&str>,
        is_ipv6: bool,
        status: &Status,
        number: u64,
    ) -> Result<(NodePorts, bool), CallError> {
        let nodes = || status.nodes.iter().filter(|node| node.id != number);
        let others: Vec<&str> = nodes().map(|node| host_of(&node.control)).collect();
        let refused = |reason: String| Err(CallError::Other(reason));
        let near = others.iter().find(|other| is_local(other));
        let far = others.iter().find(|other| !is_local(other));
        match (host, near, far) {
            (Some(host), Some(near), _) if !is_local(host) => refused(format!(
                "the other nodes use {near}, which {host} cannot reach: set their \
                 cluster.advertise, and set their cluster.bind to a non-loopback address"
            )),
            (Some(host), _, Some(far)) if is_local(host) => refused(format!(
                "--host {host} is reachable from this machine only, but other nodes run \
                 elsewhere, such as {far}"
            )),
            (None, _, Some(_)) => refused(
                "--host HOST is required: the address at which other nodes reach the new node"
                    .into(),
            ),
            (Some(host), ..) if !is_local(host) => {
                // A node that is down is being replaced, and leaves its ports to the new one.
                let is_shared =
                    nodes().any(|it| it.up && host_of(&it.control).eq_ignore_ascii_case(host));
                let ports = if is_shared { numbered(status, number)? } else { Ports::USUAL };
                Ok((NodePorts::on(host, is_ipv6, ports), is_shared))
            }
            _ => {
                let bind = loopback(host, &others);
                let ports = numbered(status, number)?;
                Ok((NodePorts { host: bind.to_string(), bind, ports }, true))
            }
        }
    }
}

/// The address of a node on this machine that the others can reach.
fn loopback(host: Option<&str>, others: &[&str]) -> IpAddr {
    let theirs = others.iter().find_map(|other| other.parse().ok());
    let theirs = theirs.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    // IPv4 and IPv6 sockets do not reach each other.
    let asked = host.and_then(|host| host.parse().ok());
    asked.filter(|ip: &IpAddr| ip.is_ipv4() == theirs.is_ipv4()).unwrap_or(theirs)
}

/// Ports for a node that shares its host, numbered like those of the other nodes.
fn numbered(status: &Status, number: u64) -> Result<Ports, CallError> {
    let base = status.nodes.iter().find_map(|node| {
        let port: u64 = node.address()?.rsplit(':').next()?.parse().ok()?;
        u16::try_from(port.checked_sub(node.id)?).ok()
    });
    let none = || CallError::Other(format!("no free ports for node {number} on this machine"));
    Ports::of(base.unwrap_or(Ports::USUAL.clients - 1), number).ok_or_else(none)
}

/// Parses a host: an IP address, with or without brackets, or a name. Ports are refused.
pub(super) fn host(text: &str) -> Result<String, String> {
    let bare = without_brackets(text);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return match address.is_unspecified() {
            true => Err("other nodes cannot reach this address".into()),
            false => Ok(bare.to_owned()),
        };
    }
    if let Some((host, port)) = text.rsplit_once(':')
        && port.parse::<u16>().is_ok()
    {
        return Err(format!("expected a host without a port, such as {host}"));
    }
    let is_right = |c: u8| c.is_ascii_alphanumeric() || b".-_".contains(&c);
    if text.is_empty() || text.len() > HOST_BYTES_MAX || !text.bytes().all(is_right) {
        return Err("expected an address or a name of letters, digits, \".\", \"-\", \"_\"".into());
    }
    Ok(text.to_owned())
}

/// Longest host name (RFC 1035).
const HOST_BYTES_MAX: usize = 253;

/// Whether only this machine can reach a host.
pub(super) fn is_local(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::host;

    #[test]
    fn hosts_have_no_ports() {
        for (text, is) in [("10.0.0.4", "10.0.0.4"), ("[fd00::4]", "fd00::4"), ("::1", "::1")] {
            assert_eq!(host(text).as_deref(), Ok(is));
        }
        assert_eq!(host("crab_4.example-1").as_deref(), Ok("crab_4.example-1"));
        for text in ["127.0.0.1:7004", "crab4:7004", "[::1]:7004"] {
            assert!(host(text).is_err_and(|why| why.contains("without a port")), "{text}");
        }
        for text in ["", "a b", "a/b", "[crab4]", "0.0.0.0", "::"] {
            assert!(host(text).is_err(), "{text}");
        }
    }
}
