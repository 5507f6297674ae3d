//! Combines the INFO of the client's node with that of the primary of its pinned database: figures
//! about data come from the primary, those about connections and the process from the client's
//! node.

use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{Flag, lookup_full};

/// The fields of the Stats section that are about data.
const DATA_STATS: [&str; 5] =
    ["expired_subkeys", "expired_keys", "evicted_keys", "keyspace_hits", "keyspace_misses"];

/// The sections in which the primary has a part.
pub(super) const SECTIONS: [&str; 6] =
    ["memory", "persistence", "stats", "replication", "commandstats", "latencystats"];

/// Returns the sections of `own`, with the primary's lines where it has a part in them.
pub(in crate::server) fn merge(own: &str, primary: &str) -> String {
    let merged = sections(own).map(|own| {
        let title = own[0];
        let Some(primary) = sections(primary).find(|lines| lines[0] == title) else {
            return own.join("\r\n");
        };
        let lines = match title {
            "# Stats" => own.iter().map(|line| data_stat(line, &primary).to_owned()).collect(),
            "# Commandstats" | "# Latencystats" => commands(&own, &primary),
            // It describes the client's listener, and has the primary's offset already.
            "# Replication" => return own.join("\r\n"),
            _ => return primary.join("\r\n"),
        };
        lines.join("\r\n")
    });
    merged.map(|section| section + "\r\n").collect::<Vec<_>>().join("\r\n")
}

/// The lines of each section, beginning with its heading.
fn sections(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.split("\r\n\r\n").filter(|it| !it.is_empty()).map(|section| section.lines().collect())
}

fn field(line: &str) -> &str {
    line.split_once(':').map_or(line, |(name, _)| name)
}

fn same_field<'a>(line: &str, lines: &[&'a str]) -> Option<&'a str> {
    lines.iter().copied().find(|other| field(other) == field(line))
}

fn data_stat<'a>(line: &'a str, primary: &[&'a str]) -> &'a str {
    same_field(line, primary).filter(|_| DATA_STATS.contains(&field(line))).unwrap_or(line)
}

/// The primary's lines of the commands that it executes, and this node's of the others.
fn commands(own: &[&str], primary: &[&str]) -> Vec<String> {
    let of_primary = primary.iter().filter(|line| is_counted_by_primary(line));
    let rest = own.iter().filter(|line| !is_counted_by_primary(line) || is_missing(line, primary));
    let of_primary = of_primary.map(|line| {
        let sum = same_field(line, own).and_then(|own| with_rejections(line, own));
        sum.unwrap_or_else(|| (*line).to_owned())
    });
    rest.map(|line| (*line).to_owned()).chain(of_primary).collect()
}

fn is_missing(line: &str, lines: &[&str]) -> bool {
    same_field(line, lines).is_none()
}

/// Whether a line is about a command on data. A blocked command reaches the primary repeatedly, so
/// only the client's node counts it correctly.
fn is_counted_by_primary(line: &str) -> bool {
    let prefixes = ["cmdstat_", "latency_percentiles_usec_"];
    let name = prefixes.iter().find_map(|prefix| field(line).strip_prefix(prefix));
    name.and_then(|name| lookup_full(name.as_bytes())).is_some_and(|spec| {
        matches!(spec.session_op(), None | Some(SessionOp::Run(_)))
            && !spec.flags.contains(Flag::Blocking)
    })
}

/// Adds the calls that this node has rejected, which never reached the primary.
fn with_rejections(primary: &str, own: &str) -> Option<String> {
    const NAME: &str = "rejected_calls=";
    fn split(line: &str) -> Option<(&str, u64, &str)> {
        let (before, rest) = line.split_once(NAME)?;
        let (count, after) = rest.split_once(',')?;
        Some((before, count.parse().ok()?, after))
    }
    let ((before, count, after), (_, own, _)) = (split(primary)?, split(own)?);
    Some(format!("{before}{NAME}{},{after}", count.saturating_add(own)))
}

#[cfg(test)]
mod tests {
    use super::merge;

    #[test]
    fn data_comes_from_the_primary_and_connections_from_this_node() {
        let text = |lines: &str| lines.replace('|', "\r\n");
        let own = "# Clients|connected_clients:1||# Memory|used_memory:1||\
            # Stats|rejected_connections:1|evicted_keys:1||\
            # Commandstats|cmdstat_ping:calls=1|cmdstat_set:calls=1,rejected_calls=1,failed=1|";
        let primary = "# Memory|used_memory:2||# Stats|rejected_connections:2|evicted_keys:2||\
            # Commandstats|cmdstat_ping:calls=2|cmdstat_set:calls=2,rejected_calls=2,failed=2|";
        let merged = "# Clients|connected_clients:1||# Memory|used_memory:2||\
            # Stats|rejected_connections:1|evicted_keys:2||\
            # Commandstats|cmdstat_ping:calls=1|cmdstat_set:calls=2,rejected_calls=3,failed=2|";
        assert_eq!(merge(&text(own), &text(primary)), text(merged));
        assert_eq!(merge(&text(own), ""), text(own));
        assert_eq!(merge("", ""), "");
    }
}
