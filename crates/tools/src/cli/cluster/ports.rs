//! Chooses address and ports of a new node. Refuses addresses under which it and the other nodes
//! could not reach each other.

use super::document::Status;
use super::node_file::Ports;
use crate::cli::client::{CallError, Target};
use crate::config::without_brackets;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Address and ports of a node.
pub(super) struct NodePorts {
    /// Host under which other nodes reach it.
    pub(super) host: String,
    /// Address that it listens on.
    pub(super) bind: IpAddr,
    pub(super) ports: Ports,
}

impl NodePorts {
    /// Chooses a place on `host`, or, without one, on this machine if all other nodes run here.
    pub(super) fn of(
        host: Option<&str>,
        target: &Target,
        status: &Status,
        number: u64,
    ) -> Result<NodePorts, CallError> {
        let others = status.nodes.iter().filter(|node| node.id != number);
        let others: Vec<&str> = others.map(|node| host_of(&node.control)).collect();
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
            (Some(host), ..) if !is_local(host) => NodePorts::elsewhere(host, target),
            _ => NodePorts::beside(host, &others, status, number),
        }
    }

    /// A place on another machine, with the usual ports.
    fn elsewhere(host: &str, target: &Target) -> Result<NodePorts, CallError> {
        let bind = match host.parse() {
            Ok(address) => address,
            // A name may resolve to any address: listen on all, with the IP version of the other
            // nodes.
            Err(_) => match target.setting("cluster.bind")?.map(|bind| bind.parse()) {
                Some(Ok(IpAddr::V6(_))) => Ipv6Addr::UNSPECIFIED.into(),
                _ => Ipv4Addr::UNSPECIFIED.into(),
            },
        };
        Ok(NodePorts { host: host.to_owned(), bind, ports: Ports::USUAL })
    }

    /// A place on this machine, with ports numbered like those of the other nodes.
    fn beside(
        host: Option<&str>,
        others: &[&str],
        status: &Status,
        number: u64,
    ) -> Result<NodePorts, CallError> {
        let theirs = others.iter().find_map(|other| other.parse().ok());
        let theirs = theirs.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        // IPv4 and IPv6 sockets do not reach each other.
        let asked = host.and_then(|host| host.parse().ok());
        let bind = asked.filter(|ip: &IpAddr| ip.is_ipv4() == theirs.is_ipv4()).unwrap_or(theirs);
        let base = status.nodes.iter().find_map(|node| {
            let port: u64 = node.address()?.rsplit(':').next()?.parse().ok()?;
            u16::try_from(port.checked_sub(node.id)?).ok()
        });
        let base = base.unwrap_or(Ports::USUAL.clients - 1);
        let none = || CallError::Other(format!("no free ports for node {number} on this machine"));
        let ports = Ports::of(base, number).ok_or_else(none)?;
        Ok(NodePorts { host: bind.to_string(), bind, ports })
    }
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

fn host_of(address: &str) -> &str {
    without_brackets(address.rsplit_once(':').map_or(address, |(host, _)| host))
}

fn is_local(host: &str) -> bool {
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
