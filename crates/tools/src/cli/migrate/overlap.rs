//! Refuses a migration that would write to its own source.

use super::MigrateError;
use super::server::Server;
use super::source::Source;
use super::target::Target;
use std::net::SocketAddr;

/// What a server can be recognised by.
struct Identity {
    name: String,
    run_id: Option<String>,
    replication_id: Option<String>,
    addresses: Vec<SocketAddr>,
}

impl Identity {
    /// A server that does not answer INFO is known only by its addresses.
    fn of(server: &mut Server) -> Identity {
        let mut info = server.info(&[]).unwrap_or_default().0;
        server.disconnect();
        Identity {
            name: server.to_string(),
            run_id: info.remove("run_id"),
            replication_id: info.remove("master_replid"),
            addresses: server.endpoint.resolve().unwrap_or_default(),
        }
    }

    /// Why two servers hold the same data, if they do.
    fn overlap(&self, other: &Identity) -> Option<&'static str> {
        let is_same = match (&self.run_id, &other.run_id) {
            // A proxy may offer different servers at one address.
            (Some(own), Some(other)) => own == other,
            _ => self.addresses.iter().any(|address| other.addresses.contains(address)),
        };
        if is_same {
            return Some("are the same server");
        }
        (self.replication_id.is_some() && self.replication_id == other.replication_id)
            .then_some("replicate the same data")
    }
}

/// Compares the named servers and all primaries of both sides. If the run `clears` a Redis or
/// Valkey, different addresses are not enough, since one server can have several.
pub(super) fn check(
    source: &mut Source,
    target: &mut Target,
    clears: bool,
) -> Result<(), MigrateError> {
    let mut targets = vec![Identity::of(&mut target.server)];
    let primaries = target.server.router.iter_mut().flat_map(|router| &mut router.primaries);
    targets.extend(primaries.map(Identity::of));
    let sources: Vec<_> = source.servers().map(Identity::of).collect();
    for from in &sources {
        if let Some((to, reason)) = targets.iter().find_map(|to| Some((to, from.overlap(to)?))) {
            return Err(MigrateError::Usage(format!("{} and {} {reason}", from.name, to.name)));
        }
    }
    match sources.iter().chain(&targets).find(|server| server.run_id.is_none()) {
        Some(unknown) if clears && !target.server.is_crabcache => {
            Err(MigrateError::Usage(format!(
                "--replace would delete the target's keys, and the target may be the source: allow \
                 INFO on {}, or empty the target yourself",
                unknown.name
            )))
        }
        _ => Ok(()),
    }
}
