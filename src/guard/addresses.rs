//! Decides which addresses may connect, and counts the open connections of each.

use arc_swap::ArcSwap;
use crabcache_common::config;
use ipnet::IpNet;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Why a connection is refused. `Display` gives the text after `-DENIED `.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressRefusal {
    /// `guard.allow` does not include the address.
    #[error("address {0} may not connect (guard.allow)")]
    NotAllowed(IpAddr),
    /// `guard.deny` includes the address.
    #[error("address {0} may not connect (guard.deny)")]
    Denied(IpAddr),
    /// The listener is for proxies, and the address is not that of one.
    #[error("address {0} may not connect to a proxy listener (guard.trusted_proxies)")]
    UntrustedProxy(IpAddr),
    /// The address has the most connections that it may have.
    #[error("address {0} has too many connections (guard.connections_per_address)")]
    TooManyConnections(IpAddr),
}

/// Sorted networks that do not overlap.
#[derive(Debug, Default)]
struct NetworkSet(Vec<IpNet>);

impl NetworkSet {
    fn new(networks: &[IpNet]) -> NetworkSet {
        let mut networks = networks.to_vec();
        // A network sorts before those that it contains.
        networks.sort_by_key(|network| (network.network(), network.prefix_len()));
        networks.dedup_by(|next, kept| kept.contains(&*next));
        NetworkSet(networks)
    }

    fn contains(&self, address: IpAddr) -> bool {
        let after = self.0.partition_point(|network| network.network() <= address);
        self.0[..after].last().is_some_and(|network| network.contains(&address))
    }
}

/// The address lists at one time.
#[derive(Debug, Default)]
pub struct AddressRules {
    allow: NetworkSet,
    deny: NetworkSet,
    trusted_proxies: NetworkSet,
    connections_max: usize,
}

impl AddressRules {
    /// Whether every address may connect.
    pub fn allows_all(&self) -> bool {
        self.allow.0.is_empty() && self.deny.0.is_empty()
    }

    /// Checks a client's address. Loopback is always allowed, unless the connection comes through a
    /// proxy.
    ///
    /// # Errors
    /// The list that excludes the address.
    pub fn check(&self, address: IpAddr, is_proxied: bool) -> Result<(), AddressRefusal> {
        let address = address.to_canonical();
        if address.is_loopback() && !is_proxied {
            Ok(())
        } else if self.deny.contains(address) {
            Err(AddressRefusal::Denied(address))
        } else if !self.allow.0.is_empty() && !self.allow.contains(address) {
            Err(AddressRefusal::NotAllowed(address))
        } else {
            Ok(())
        }
    }

    /// Checks that an address may report the addresses of clients.
    ///
    /// # Errors
    /// When it is not a trusted proxy.
    pub fn check_proxy(&self, address: IpAddr) -> Result<(), AddressRefusal> {
        let address = address.to_canonical();
        let is_trusted = self.trusted_proxies.contains(address);
        if is_trusted { Ok(()) } else { Err(AddressRefusal::UntrustedProxy(address)) }
    }
}

/// The address under which limits count a client: an IPv4 address itself, or the /64 network of an
/// IPv6 address, since one machine can use all of that.
pub fn address_group(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// The rules in force, and the open connections by address.
#[derive(Debug, Default)]
pub struct Addresses {
    rules: ArcSwap<AddressRules>,
    /// Also kept without a limit, so that one that is set later counts existing connections.
    open: Mutex<BTreeMap<IpAddr, usize>>,
    denied: AtomicU64,
    limited: AtomicU64,
}

/// Counts as a connection of its address until it is dropped.
#[derive(Debug)]
pub struct AddressPermit {
    addresses: Arc<Addresses>,
    group: IpAddr,
}

impl Addresses {
    pub(super) fn configure(&self, settings: &config::Guard) {
        self.rules.store(Arc::new(AddressRules {
            allow: NetworkSet::new(&settings.allow),
            deny: NetworkSet::new(&settings.deny),
            trusted_proxies: NetworkSet::new(&settings.trusted_proxies),
            connections_max: settings.connections_per_address,
        }));
    }

    /// The rules in force.
    pub fn rules(&self) -> Arc<AddressRules> {
        self.rules.load_full()
    }

    /// Admits a new connection.
    ///
    /// # Errors
    /// When a list excludes the address, or it has too many connections.
    pub fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        is_proxied: bool,
    ) -> Result<AddressPermit, AddressRefusal> {
        let rules = self.rules.load();
        rules.check(address, is_proxied)?;
        let group = address_group(address);
        let mut open = self.open.lock();
        let count = open.entry(group).or_default();
        if rules.connections_max != 0 && *count >= rules.connections_max {
            return Err(AddressRefusal::TooManyConnections(address.to_canonical()));
        }
        *count += 1;
        Ok(AddressPermit { addresses: self.clone(), group })
    }

    pub(super) fn count(&self, refusal: &AddressRefusal) {
        let is_limit = matches!(refusal, AddressRefusal::TooManyConnections(_));
        if is_limit { &self.limited } else { &self.denied }.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of connections that were closed because of a list.
    pub fn denied(&self) -> u64 {
        self.denied.load(Ordering::Relaxed)
    }

    /// Number of connections that were closed because their address had too many.
    pub fn limited(&self) -> u64 {
        self.limited.load(Ordering::Relaxed)
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut entry) = self.addresses.open.lock().entry(self.group) {
            *entry.get_mut() -= 1;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AddressRefusal, Addresses, NetworkSet};
    use crabcache_common::config;
    use ipnet::IpNet;
    use proptest::prelude::{any, proptest};
    use std::net::{IpAddr, Ipv4Addr};
    use std::sync::Arc;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn networks(texts: &[&str]) -> Vec<IpNet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn deny_wins_and_only_direct_loopback_is_exempt() {
        let addresses = Addresses::default();
        addresses.configure(&config::Guard {
            allow: networks(&["10.0.0.0/8", "fd00::/8"]),
            deny: networks(&["10.2.0.0/16", "127.0.0.0/8"]),
            ..config::Guard::default()
        });
        let rules = addresses.rules();
        for allowed in ["10.1.0.9", "::ffff:10.1.0.9", "fd00::1", "127.0.0.1", "::1"] {
            assert_eq!(rules.check(ip(allowed), false), Ok(()), "{allowed}");
        }
        let denied = Err(AddressRefusal::Denied(ip("10.2.0.9")));
        assert_eq!(rules.check(ip("::ffff:10.2.0.9"), false), denied);
        for (outside, is_proxied) in [("11.0.0.0", false), ("fe00::", false), ("::1", true)] {
            let refusal = AddressRefusal::NotAllowed(ip(outside));
            assert_eq!(rules.check(ip(outside), is_proxied), Err(refusal));
        }
        assert!(rules.check_proxy(ip("127.0.0.1")).is_err());
    }

    #[test]
    fn connections_are_counted_by_address_group() {
        let addresses = Arc::new(Addresses::default());
        let first = addresses.admit(ip("fd00::1"), false).unwrap();
        addresses.configure(&config::Guard { connections_per_address: 1, ..Default::default() });
        assert!(addresses.admit(ip("fd00::2"), false).is_err());
        assert!(addresses.admit(ip("fd00:0:0:1::2"), false).is_ok());
        drop(first);
        assert!(addresses.open.lock().is_empty());
    }

    proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

        #[test]
        fn the_search_agrees_with_a_scan(list in any::<Vec<(u8, u8)>>(), first in any::<u8>()) {
            let address = |first: u8| IpAddr::from(Ipv4Addr::new(first, 0, 0, 0));
            let network = |(first, bits): &(u8, u8)| IpNet::new(address(*first), 3 + bits % 6);
            let list: Vec<IpNet> = list.iter().map(|it| network(it).unwrap().trunc()).collect();
            let is_listed = list.iter().any(|network| network.contains(&address(first)));
            assert_eq!(NetworkSet::new(&list).contains(address(first)), is_listed);
        }
    }
}
