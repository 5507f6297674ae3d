//! Section `guard`: which addresses may connect, and how much each may use.

use super::value::{Expected, Kind, Raw, Setting};
use super::{Config, ConfigError};
use crate::limits::connections::NETWORKS_MAX;
use ipnet::{IpNet, Ipv4Net};
use std::net::IpAddr;
use std::time::Duration;

/// Limits on clients by their address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    /// The networks that may connect; empty: all.
    pub allow: Vec<IpNet>,
    /// The networks that may not connect, even if `allow` includes them.
    pub deny: Vec<IpNet>,
    /// Most open connections from one address; 0: no limit.
    pub connections_per_address: usize,
    /// The networks that may connect to listeners with the option `proxy`.
    pub trusted_proxies: Vec<IpNet>,
    /// Most commands per second from one address; 0: no limit.
    pub rate_per_address: usize,
    /// Longest delay of a command over any rate limit before it is refused.
    pub wait: Duration,
}

impl Default for Guard {
    fn default() -> Guard {
        Guard {
            allow: Vec::new(),
            deny: Vec::new(),
            connections_per_address: 0,
            trusted_proxies: Vec::new(),
            rate_per_address: 0,
            wait: Duration::from_secs(1),
        }
    }
}

impl Config {
    /// Checks that some proxy can use each listener with the option `proxy`.
    pub(super) fn check_guard(&self) -> Result<(), ConfigError> {
        match self.server.listeners.iter().find(|listener| listener.proxy) {
            Some(listener) if self.guard.trusted_proxies.is_empty() => Err(ConfigError::Together {
                reason: format!(
                    "the listener \"{}\" has the option proxy, but guard.trusted_proxies is \
                     empty: list the addresses of the proxies there",
                    listener.name
                ),
            }),
            _ => Ok(()),
        }
    }
}

/// Value type: a list of networks in CIDR notation, or single addresses.
pub(super) struct Networks;

const NETWORKS: &str = "a list of networks such as \"10.0.0.0/8\", \"fd00::/8\" or \"192.0.2.7\"";

impl Kind<Vec<IpNet>> for Networks {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<Vec<IpNet>, Expected> {
        let list = raw.list().ok_or(NETWORKS)?;
        let entries: Vec<&str> = list.iter().flat_map(|text| text.split_whitespace()).collect();
        if entries.len() > NETWORKS_MAX {
            return Err(format!("a list of at most {NETWORKS_MAX} networks"));
        }
        let read = |(number, text): (usize, &str)| {
            parse(text).map_err(|reason| format!("{NETWORKS}; entry {number}, {text:?}, {reason}"))
        };
        (1..).zip(entries).map(read).collect()
    }

    fn show(value: &Vec<IpNet>) -> Setting {
        Setting::List(value.iter().map(IpNet::to_string).collect())
    }
}

/// Parses a network. An IPv4-mapped one becomes the IPv4 network, as clients' addresses do.
fn parse(text: &str) -> Result<IpNet, String> {
    let (address, length) = text.split_once('/').map_or((text, None), |(a, l)| (a, Some(l)));
    let address: IpAddr = address.parse().map_err(|_| "has no valid IP address")?;
    let single = IpNet::from(address);
    let network = match length {
        None => single,
        Some(length) => length
            .parse()
            .ok()
            .and_then(|length| IpNet::new(address, length).ok())
            .ok_or_else(|| format!("needs a prefix length from 0 to {}", single.prefix_len()))?,
    };
    if network != network.trunc() {
        return Err(format!("has host bits set: write {} or {address}", network.trunc()));
    }
    let mapped = match (address.to_canonical(), network.prefix_len().checked_sub(96)) {
        (IpAddr::V4(address), Some(length)) => Ipv4Net::new(address, length).ok(),
        _ => None,
    };
    Ok(mapped.map_or(network, IpNet::V4))
}

#[cfg(test)]
mod tests {
    use super::{Kind, Networks, Raw};

    fn read(text: &str) -> Result<String, String> {
        Networks::read(&Raw::Text(text.into()), ()).map(|list| Networks::show(&list).plain())
    }

    #[test]
    fn networks_are_normalised() {
        let shown = read("10.0.0.0/8, fd00::/8 192.0.2.7,::ffff:10.1.0.0/112").unwrap();
        assert_eq!(shown, "10.0.0.0/8,fd00::/8,192.0.2.7/32,10.1.0.0/16");
    }

    #[test]
    fn errors_name_the_entry_and_the_reason() {
        for (text, reason) in [
            ("::1,10.0.0/8", "entry 2, \"10.0.0/8\", has no valid IP address"),
            ("10.0.0.0/33", "needs a prefix length from 0 to 32"),
            ("fd00::/", "needs a prefix length from 0 to 128"),
            ("10.0.0.1/8", "has host bits set: write 10.0.0.0/8 or 10.0.0.1"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.ends_with(reason), "{error}");
        }
    }
}
