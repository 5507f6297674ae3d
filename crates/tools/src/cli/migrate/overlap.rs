//! Refuses a migration that would write to what it reads.

use super::server::Server;
use super::source::Source;
use super::target::Target;
use super::{MigrateError, MigrateOptions};
use cluster::database::Database;
use std::collections::BTreeMap;
use std::net::SocketAddr;

const SAME_SERVER: &str = "are the same server";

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
            return Some(SAME_SERVER);
        }
        (self.replication_id.is_some() && self.replication_id == other.replication_id)
            .then_some("replicate the same data")
    }
}

/// Compares the named servers and all primaries of both sides. If the run `clears` a Redis or
/// Valkey, different addresses are not enough, since one server can have several.
///
/// One CrabCache may be on both sides, and then [`check_databases`] decides. In that case the
/// result says how the two are related.
pub(super) fn check(
    source: &mut Source,
    target: &mut Target,
    clears: bool,
) -> Result<Option<&'static str>, MigrateError> {
    if is_same_cluster(source, target)? {
        return Ok(Some("are in the same cluster"));
    }
    let mut targets = vec![Identity::of(&mut target.server)];
    let primaries = target.server.router.iter_mut().flat_map(|router| &mut router.primaries);
    targets.extend(primaries.map(Identity::of));
    let sources: Vec<_> = source.servers().map(Identity::of).collect();
    for from in &sources {
        if let Some((to, reason)) = targets.iter().find_map(|to| Some((to, from.overlap(to)?))) {
            if source.is_crabcache() && reason == SAME_SERVER {
                return Ok(Some(reason));
            }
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
        _ => Ok(None),
    }
}

/// Refuses to write to a database that is also read, for two sides that have this `relation`.
/// `sources` has the source's number for each database of the target.
pub(super) fn check_databases(
    options: &MigrateOptions,
    sources: &BTreeMap<Database, u64>,
    (source, target): (&Source, &Target),
    relation: &str,
) -> Result<(), MigrateError> {
    let read: Vec<u64> =
        sources.values().map(|it| if *it == 0 { source.zero } else { *it }).collect();
    let shared = sources.keys().find(|to| read.contains(&to.number().into()));
    let Some(database) = shared.filter(|_| may_select_copies(options)) else { return Ok(()) };
    Err(MigrateError::Usage(format!(
        "{} and {} {relation}, whose database {database} would be both read and written. To copy \
         one database to another, end the URLs with their numbers, such as /0 and /1. To copy \
         within one, use --prefix and a --match pattern that differs from the prefix before its \
         first wildcard, such as --prefix copy: --match 'user:*'",
        source.seed, target.server
    )))
}

/// Whether both sides are known to be in one CrabCache cluster.
fn is_same_cluster(source: &mut Source, target: &mut Target) -> Result<bool, MigrateError> {
    let Some(from) = source.seed.cluster_status()? else { return Ok(false) };
    Ok(target.server.cluster_status()?.is_some_and(|to| to.is_same_cluster(&from)))
}

/// Whether `--match` can select a name that begins with `--prefix`.
fn may_select_copies(options: &MigrateOptions) -> bool {
    let pattern = options.pattern.as_deref().unwrap_or_default();
    let literal = pattern.bytes().take_while(|byte| !b"*?[\\".contains(byte));
    literal.zip(options.prefix.bytes()).all(|(wanted, found)| wanted == found)
}
