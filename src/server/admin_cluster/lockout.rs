//! Finds changes of shared settings after which the operator who makes them could not connect to
//! undo them. Pure.

use crate::guard::Guard;
use crate::limits::operators::{LOCKOUT_RATE_MIN, LOCKOUT_TIMEOUT_MS_MIN};
use crabcache_common::config::Config;
use std::net::IpAddr;
use std::time::Duration;

/// The client that changes the settings.
pub(super) struct Requester {
    pub(super) address: IpAddr,
    pub(super) is_proxied: bool,
    /// The other connections of its node.
    pub(super) others: usize,
    /// Those of them that come from its address.
    pub(super) others_at_address: usize,
}

impl Requester {
    /// Why the change of one setting from `now` to `next` would lock the operator out, if it would.
    pub(super) fn lockout(&self, name: &str, now: &Config, next: &Config) -> Option<String> {
        let is_short = |time: Duration| {
            !time.is_zero() && time < Duration::from_millis(LOCKOUT_TIMEOUT_MS_MIN)
        };
        let too_short = || format!("{name} would close connections before their first command");
        let (server, guard) = (&next.server, &next.guard);
        match name {
            "guard.allow" | "guard.deny" => {
                let rules = Guard::new(guard).addresses.rules();
                rules.check(self.address, self.is_proxied).err().map(|why| why.to_string())
            }
            "guard.trusted_proxies" if self.is_proxied => {
                let stays = |old| guard.trusted_proxies.iter().any(|new| new.contains(old));
                let dropped = now.guard.trusted_proxies.iter().find(|old| !stays(*old))?;
                Some(format!("you connect through a proxy, and {dropped} would not be trusted"))
            }
            "guard.connections_per_address" => {
                let (open, address) = (self.others_at_address, self.address);
                (1..=open)
                    .contains(&guard.connections_per_address)
                    .then(|| format!("address {address} already has {open} other connections"))
            }
            "guard.rate_per_address" => (1..LOCKOUT_RATE_MIN)
                .contains(&guard.rate_per_address)
                .then(|| format!("{name} would throttle your commands too")),
            "server.max_clients" => (server.max_clients <= self.others)
                .then(|| format!("this node already has {} other connections", self.others)),
            "server.auth_timeout" => is_short(server.auth_timeout).then(too_short),
            "server.idle_timeout" => is_short(server.idle_timeout).then(too_short),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Config, Requester};

    fn locks_out(address: &str, is_proxied: bool, set: &str) -> bool {
        let load = |sets: &[String]| Config::load(None, std::iter::empty(), sets).unwrap();
        let address = address.parse().unwrap();
        let requester = Requester { address, is_proxied, others: 10, others_at_address: 2 };
        let now = load(&["guard.trusted_proxies=10.1.0.0/16".into()]);
        requester.lockout(set.split('=').next().unwrap(), &now, &load(&[set.into()])).is_some()
    }

    #[test]
    fn each_limit_is_judged_for_this_operator() {
        for (harmless, locking) in [
            ("guard.allow=192.0.2.0/24", "guard.allow=10.0.0.0/8"),
            ("guard.deny=192.0.2.8", "guard.deny=192.0.2.7"),
            ("guard.trusted_proxies=10.0.0.0/8", "guard.trusted_proxies=10.2.0.0/16"),
            ("guard.connections_per_address=3", "guard.connections_per_address=2"),
            ("guard.connections_per_address=0", "guard.connections_per_address=1"),
            ("guard.rate_per_address=0", "guard.rate_per_address=1"),
            ("server.max_clients=11", "server.max_clients=10"),
            ("server.auth_timeout=0s", "server.auth_timeout=1ms"),
            ("server.idle_timeout=1s", "server.idle_timeout=1us"),
        ] {
            assert!(!locks_out("192.0.2.7", true, harmless), "{harmless}");
            assert!(locks_out("192.0.2.7", true, locking), "{locking}");
        }
        assert!(!locks_out("127.0.0.1", false, "guard.allow=10.0.0.0/8"));
        assert!(!locks_out("192.0.2.7", false, "guard.trusted_proxies=10.2.0.0/16"));
    }
}
