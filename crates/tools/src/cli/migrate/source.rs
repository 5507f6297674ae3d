//! The servers that hold the source's keys: the named one, or the primaries of its cluster.

use super::MigrateError;
use super::evictions::Evictions;
use super::inventory::Route;
use super::report::Report;
use super::server::{Info, Server, Side};
use crate::cli::backup::download::settled_standby;
use crate::cli::client::{ClientError, Endpoint, Reply, check_release};
use crate::cli::cluster::document::Status;
use crate::cli::completeness::{Evidence, Policy, check_source};
use crate::limits::operators::MIGRATE_SCAN_KEYS;
use cluster::database::{Database, Numbering};
use std::collections::BTreeSet;

/// Slot ranges, each with the address of its primary.
pub(super) type SlotMap = BTreeSet<(i64, i64, String)>;

pub(super) struct Source {
    /// The server that the user named.
    pub(super) seed: Server,
    /// `None` unless the source is a Redis cluster.
    pub(super) slots: Option<SlotMap>,
    /// The database that its port serves as 0, which is known once the keys were counted.
    pub(super) zero: u64,
    nodes: Vec<Node>,
}

/// A server to read keys from.
pub(super) struct Node {
    pub(super) server: Server,
    /// How far its clock is ahead of this machine's, if known.
    pub(super) clock_offset_ms: Option<i64>,
    evictions: Option<Evictions>,
    /// Its number of keys in the copied databases before the migration, if known.
    keys: Option<u64>,
    is_in_cluster: bool,
}

impl Source {
    pub(super) fn connect(endpoint: Endpoint) -> Result<Source, MigrateError> {
        let mut seed = Server::new(Side::Source, endpoint.clone());
        let info = describe(&mut seed)?;
        let slots = if seed.is_crabcache { None } else { slot_map(&mut seed, &info)? };
        let primaries = slots.iter().flatten().map(|(_, _, address)| address.clone());
        let mut addresses: BTreeSet<String> = primaries.collect();
        // The address that a lone primary announces may not be reachable from here.
        if addresses.is_empty() || addresses.len() == 1 && !is_replica(&info) {
            addresses = BTreeSet::from([endpoint.address.clone()]);
        }
        let node = |address| {
            let server = Server::new(Side::Source, Endpoint { address, ..endpoint.clone() });
            Node {
                server,
                clock_offset_ms: None,
                evictions: None,
                keys: None,
                is_in_cluster: slots.is_some(),
            }
        };
        let nodes = addresses.into_iter().map(node).collect();
        seed.disconnect();
        Ok(Source { seed, slots, zero: 0, nodes })
    }

    pub(super) fn is_crabcache(&self) -> bool {
        self.seed.is_crabcache
    }

    /// How its port numbers the databases.
    pub(super) fn numbering(&self) -> Numbering {
        Numbering { zero: u8::try_from(self.zero).ok().and_then(Database::new).unwrap_or_default() }
    }

    /// The named server, and the others that keys are read from.
    pub(super) fn servers(&mut self) -> impl Iterator<Item = &mut Server> {
        let named = self.seed.endpoint.address.clone();
        let nodes = self.nodes.iter_mut().map(|node| &mut node.server);
        std::iter::once(&mut self.seed).chain(nodes.filter(move |it| it.endpoint.address != named))
    }

    /// The addresses that keys are read from.
    pub(super) fn addresses(&self) -> impl Iterator<Item = String> {
        self.nodes.iter().map(|node| node.server.endpoint.address.clone())
    }

    /// Waits for the end of a failover within a standby, for a limited time.
    pub(super) fn await_standby(
        &mut self,
        allow_partial: bool,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        let read = || Ok(self.status(report)?.and_then(|status| status.standby));
        settled_standby(Policy::of(allow_partial), read).map(drop)
    }

    /// Refuses a cluster that may lack data of its peer, unless the user allows that.
    pub(super) fn check_standby(
        &mut self,
        allow_partial: bool,
        report: &mut Report,
    ) -> Result<Option<Status>, MigrateError> {
        let status = self.status(report)?;
        let facts = status.as_ref().and_then(|status| status.standby.as_ref());
        let verdict = check_source(Evidence::Pair(facts), Policy::of(allow_partial));
        verdict.map_err(MigrateError::Fatal)?.into_iter().for_each(|line| report.note(line));
        Ok(status)
    }

    /// The status of a CrabCache cluster, if the user may see it.
    fn status(&mut self, report: &mut Report) -> Result<Option<Status>, MigrateError> {
        const UNCHECKED: &str = "whether the source is a standby, and writes to its other nodes; \
            the user needs +crabcache|status";
        self.seed.cluster_status_or(|| report.not_checked(UNCHECKED))
    }

    /// Visits the nodes in turn, each on a new connection. A node that fails is reported and not
    /// visited again, unless it is the last one.
    pub(super) fn for_each_node(
        &mut self,
        report: &mut Report,
        mut visit: impl FnMut(&mut Node, &mut Report) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        let mut at = 0;
        while at < self.nodes.len() {
            let visited = visit(&mut self.nodes[at], report);
            self.nodes[at].server.disconnect();
            match visited {
                Err(MigrateError::Interrupted(Side::Source, reason)) if self.nodes.len() > 1 => {
                    let address = self.nodes.remove(at).server.endpoint.address;
                    report.problem(format!("not copied: some or all keys of {address}: {reason}"));
                }
                Err(error) => return Err(error),
                Ok(()) => at += 1,
            }
        }
        Ok(())
    }

    /// SCAN's guarantee holds for one server, not for keys that move between servers.
    pub(super) fn check_slots_unchanged(
        &mut self,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        if self.slots.is_some() && slot_map(&mut self.seed, &Info::default())? != self.slots {
            report.problem(
                "the source's slots moved during the copy, so keys may be missing: run the same \
                 command again"
                    .to_owned(),
            );
        }
        Ok(())
    }
}

impl Node {
    /// Checks that the node can be read, and notes its state.
    pub(super) fn prepare(&mut self) -> Result<(), MigrateError> {
        self.check_link()?;
        self.clock_offset_ms = self.server.clock_offset_ms()?;
        self.evictions = Some(Evictions::of(&mut self.server));
        Ok(())
    }

    /// Notes and returns about how many keys there are to copy.
    pub(super) fn note_key_count(&mut self, routes: &[Route]) -> Result<u64, MigrateError> {
        self.keys = self.key_count(routes)?;
        Ok(self.keys.unwrap_or(0))
    }

    fn key_count(&mut self, routes: &[Route]) -> Result<Option<u64>, MigrateError> {
        let count = |route: &Route| {
            self.server.select(route.from)?;
            self.server.key_count()
        };
        routes.iter().map(count).sum()
    }

    /// Reports evictions since [`Node::prepare`], unless all selected keys are known to be intact.
    pub(super) fn check_unharmed(
        &mut self,
        routes: &[Route],
        is_intact: bool,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        self.check_link()?;
        if is_intact {
            return Ok(());
        }
        let has_lost_keys = report.gone > 0 || self.key_count(routes)? < self.keys;
        if let Some(evictions) = &self.evictions {
            evictions.check_source(&mut self.server, has_lost_keys, report);
        }
        Ok(())
    }

    /// Reports a slot that is being moved. Its keys may be on a node that the slot map lacks.
    pub(super) fn check_not_resharding(&mut self, report: &mut Report) -> Result<(), MigrateError> {
        if self.is_in_cluster && is_resharding(&mut self.server, report)? {
            report.problem(format!(
                "{} is in the middle of moving a slot, so keys may be missing: finish the move, \
                 for example with redis-cli --cluster fix",
                self.server
            ));
        }
        Ok(())
    }

    /// Refuses a replica that may lack its primary's keys.
    fn check_link(&mut self) -> Result<(), MigrateError> {
        let info = describe(&mut self.server)?;
        if !is_replica(&info) || self.server.is_crabcache {
            return Ok(());
        }
        let (address, link) = (&self.server.endpoint.address, info.text("master_link_status"));
        let verdict = check_source(Evidence::Replica { address, link }, Policy::Reject);
        verdict.map(drop).map_err(MigrateError::Fatal)
    }

    /// Passes the node's keys to `visit`, one page of SCAN at a time.
    pub(super) fn scan(
        &mut self,
        pattern: Option<&str>,
        mut visit: impl FnMut(&mut Node, Vec<Vec<u8>>) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        let mut scan = Scan::new(pattern);
        while let Some(keys) = scan.next_page(&mut self.server)? {
            visit(self, keys)?;
        }
        Ok(())
    }
}

/// An iteration over the keys of a server's selected database.
pub(super) struct Scan<'a> {
    pattern: Option<&'a str>,
    /// `None` after the last page.
    cursor: Option<Vec<u8>>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(pattern: Option<&'a str>) -> Scan<'a> {
        Scan { pattern, cursor: Some(b"0".to_vec()) }
    }

    /// The next page that has keys.
    pub(super) fn next_page(
        &mut self,
        server: &mut Server,
    ) -> Result<Option<Vec<Vec<u8>>>, MigrateError> {
        let count = MIGRATE_SCAN_KEYS.to_string();
        while let Some(cursor) = self.cursor.take() {
            let mut words = vec![b"SCAN".as_slice(), &cursor, b"COUNT", count.as_bytes()];
            words.extend(self.pattern.iter().flat_map(|pattern| [b"MATCH", pattern.as_bytes()]));
            let reply = server.read(&[words])?.pop().unwrap_or(Reply::Null);
            let (next, mut keys) = scan_page(reply).map_err(|e| server.refused("SCAN", e))?;
            self.cursor = (next != b"0").then_some(next);
            // A page may contain a key twice.
            keys.sort_unstable();
            keys.dedup();
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
        }
        Ok(None)
    }
}

/// Whether a node of a cluster is moving a slot. Reports if that cannot be known.
pub(super) fn is_resharding(node: &mut Server, report: &mut Report) -> Result<bool, MigrateError> {
    match node.call(&[b"CLUSTER", b"NODES"])?.into_text() {
        Ok(nodes) => return Ok(nodes.contains("->-") || nodes.contains("-<-")),
        Err(ClientError::Refused(text)) if text.contains("support disabled") => {}
        Err(ClientError::Refused(text)) if text.starts_with("NOPERM") => {
            report.not_checked("half-moved slots; the user needs +cluster|nodes");
        }
        Err(error) => report.omit(&format!("any keys of half-moved slots: {error}")),
    }
    Ok(false)
}

/// The next cursor and the strings of a reply to SCAN, HSCAN, SSCAN or ZSCAN.
pub(super) fn scan_page(reply: Reply) -> Result<(Vec<u8>, Vec<Vec<u8>>), ClientError> {
    let [cursor, strings] = reply.into_tuple()?;
    Ok((cursor.into_bulk()?, strings.into_bulks()?))
}

/// The server's INFO. A read-only user may not run that, but HELLO also reports mode and role.
/// Fails for a Sentinel, which has no keys, and for a CrabCache that is too old.
pub(super) fn describe(server: &mut Server) -> Result<Info, MigrateError> {
    let mut info = server.info(&[])?;
    if info.0.is_empty() {
        let hello = server.call(&[b"HELLO", b"2"])?;
        for (name, field) in [
            ("mode", "redis_mode"),
            ("role", "role"),
            ("server", "server_name"),
            ("version", "redis_version"),
            ("crabcache_version", "crabcache_version"),
        ] {
            let value = hello.field(name).and_then(|value| value.into_text().ok());
            info.0.extend(value.map(|value| (field.to_owned(), value)));
        }
    }
    // A forwarding port answers CLUSTER SLOTS, but must not be taken for a node of a Redis cluster.
    server.is_crabcache |= info.text("crabcache_version").is_some();
    let mode = info.text("redis_mode").or(info.text("server_mode"));
    if mode == Some("sentinel") {
        let advice =
            if server.is_crabcache { "a client port, such as 7201" } else { "the primary" };
        return Err(MigrateError::Usage(format!("{server} is a Sentinel: name {advice}")));
    }
    if let Some(Err(error)) = info.text("crabcache_version").map(check_release) {
        return Err(MigrateError::Fatal(format!("cannot use {server}: {error}")));
    }
    if server.is_crabcache && mode == Some("cluster") && !server.is_forwarding {
        return Err(MigrateError::Fatal(format!(
            "{server} serves only its own node's keys to this user: allow +client|routing, or name \
             a forwarding port, such as 7201"
        )));
    }
    Ok(info)
}

fn is_replica(info: &Info) -> bool {
    matches!(info.text("role"), Some("slave" | "replica"))
}

/// The slot map of a cluster; `None` for a single server.
pub(super) fn slot_map(seed: &mut Server, info: &Info) -> Result<Option<SlotMap>, MigrateError> {
    let reply = seed.read(&[[b"CLUSTER".as_slice(), b"SLOTS"]])?.pop().unwrap_or(Reply::Null);
    let Reply::Error(text) = reply else {
        let slots = parse_slots(reply, seed.endpoint.host());
        return slots.map(Some).map_err(|error| seed.refused("CLUSTER SLOTS", error));
    };
    let problem = match info.text("redis_mode").or(info.text("server_mode")) {
        _ if text.contains("cluster support disabled") => return Ok(None),
        Some("standalone") => return Ok(None),
        Some(_) => "is part of a cluster",
        // A proxy, which has no CLUSTER command.
        None if !info.0.is_empty() && text.starts_with("ERR") => return Ok(None),
        None => "may be part of a cluster",
    };
    Err(MigrateError::Fatal(format!(
        "{seed} {problem}, but refuses CLUSTER SLOTS: {text}. The user needs the permission \
         +cluster|slots"
    )))
}

/// Parses a reply to CLUSTER SLOTS. A node without a name is on `seed_host`.
fn parse_slots(reply: Reply, seed_host: &str) -> Result<SlotMap, ClientError> {
    let range = |range: Reply| {
        let [first, last, primary] = range.into_tuple()?;
        let [host, port] = primary.into_tuple()?;
        let host = match if host == Reply::Null { String::new() } else { host.into_text()? } {
            host if host.is_empty() => seed_host.to_owned(),
            host if host.contains(':') && !host.starts_with('[') => format!("[{host}]"),
            host => host,
        };
        let address = format!("{host}:{}", port.into_integer()?);
        Ok((first.into_integer()?, last.into_integer()?, address))
    };
    reply.into_array()?.into_iter().map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::parse_slots;
    use crate::cli::client::Reply::{self, Array, Bulk, Integer, Null};

    fn range(host: Reply, port: i64) -> Reply {
        let node = |host| Array(vec![host, Integer(port), Bulk(b"id".to_vec())]);
        Array(vec![Integer(port), Integer(9), node(host), node(Bulk(b"replica".to_vec()))])
    }

    #[test]
    fn slot_map_has_the_address_of_each_primary() {
        let hosts = [Bulk(b"a".to_vec()), Bulk(b"::1".to_vec()), Bulk(Vec::new()), Null];
        let ranges = hosts.into_iter().zip(1..).map(|(host, port)| range(host, port)).collect();
        let slots = parse_slots(Array(ranges), "seed").unwrap();
        let addresses: Vec<_> = slots.into_iter().map(|(_, _, address)| address).collect();
        assert_eq!(addresses, ["a:1", "[::1]:2", "seed:3", "seed:4"]);
        for invalid in [Null, Array(vec![Array(vec![])])] {
            assert!(parse_slots(invalid, "seed").is_err());
        }
    }
}
