//! The events that a Sentinel listener publishes when addresses change. Some libraries refresh
//! their list of replicas only on these events. Pure.

use super::directory::Directory;
use crate::server::deployment::Located;
use cluster::database::Database;
use std::collections::BTreeMap;

/// A host and a port.
type Address = (String, u16);

/// What a Sentinel listener reports about one master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Announced {
    master: Address,
    /// Its replicas, and whether each is up.
    replicas: BTreeMap<Address, bool>,
}

impl Announced {
    /// `None` while the database has no address.
    pub(super) fn of(directory: &Directory<'_>, database: Database) -> Option<Announced> {
        let address = |(_, at): Located<'_>| (at.host.clone(), at.port);
        let replicas = directory.replicas(database).into_iter();
        Some(Announced {
            master: address(directory.master(database)?),
            replicas: replicas.map(|at| (address(at), directory.is_up(at.0))).collect(),
        })
    }

    /// The channels and messages that report the changes since `old`.
    pub(super) fn events(&self, old: &Announced, name: &str) -> Vec<(&'static str, String)> {
        let master = format!("{} {}", self.master.0, self.master.1);
        let mut events = Vec::new();
        if old.master != self.master {
            let (host, port) = &old.master;
            events.push(("+switch-master", format!("{name} {host} {port} {master}")));
        }
        let mut publish = |channel, (host, port): &Address| {
            events.push((channel, format!("slave {host}:{port} {host} {port} @ {name} {master}")));
        };
        for (address, &is_up) in &self.replicas {
            let was_up = old.replicas.get(address).copied();
            if was_up.is_none() {
                publish("+slave", address);
            }
            if was_up.unwrap_or(true) != is_up {
                publish(if is_up { "-sdown" } else { "+sdown" }, address);
            }
        }
        for (address, &was_up) in &old.replicas {
            if was_up && *address != self.master && !self.replicas.contains_key(address) {
                publish("+sdown", address);
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::Announced;

    fn announced(master: u16, replicas: &[(u16, bool)]) -> Announced {
        let replicas = replicas.iter().map(|&(port, is_up)| (("h".into(), port), is_up));
        Announced { master: ("h".into(), master), replicas: replicas.collect() }
    }

    #[test]
    fn every_change_of_an_address_is_published() {
        let events = |old: &Announced, new: &Announced| -> Vec<String> {
            let all = new.events(old, "m").into_iter();
            all.map(|(channel, text)| format!("{channel} {text}")).collect()
        };
        let healthy = announced(1, &[(2, true), (3, true)]);
        let failed_over = announced(2, &[(1, false), (3, true)]);
        let returned = announced(2, &[(1, true), (3, true)]);
        let removed = announced(2, &[(1, true)]);
        assert!(events(&healthy, &healthy).is_empty());
        assert_eq!(
            events(&healthy, &failed_over),
            [
                "+switch-master m h 1 h 2",
                "+slave slave h:1 h 1 @ m h 2",
                "+sdown slave h:1 h 1 @ m h 2"
            ]
        );
        assert_eq!(events(&failed_over, &returned), ["-sdown slave h:1 h 1 @ m h 2"]);
        assert_eq!(events(&returned, &removed), ["+sdown slave h:3 h 3 @ m h 2"]);
    }
}
