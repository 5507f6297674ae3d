//! The text that a demo prints when it is ready: addresses, and commands to try. Pure.

use super::certificates::{self, CA_CERT, CLIENT_CERT, CLIENT_KEY};
use super::{DemoSite, Ports};
use crate::cli::cluster::shell_word;
use std::fmt::Write;
use std::path::Path;

/// The TLS ports and commands to try on them; empty without TLS.
fn tls(dir: &Path, ids: &[(u64, Ports)]) -> String {
    let ports: Vec<u16> = ids.iter().map(|(_, ports)| ports.tls).collect();
    let Some(port) = ports.first().filter(|port| **port != 0) else { return String::new() };
    let all = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    let [ca, cert, key] = [CA_CERT, CLIENT_CERT, CLIENT_KEY]
        .map(|name| shell_word(&certificates::directory(dir).join(name).display().to_string()));
    format!(
        "\ntry TLS with a cluster client, on ports {all}\n  \
         redis-cli -c -p {port} --tls --cacert {ca} set hello world\n  \
         crabcache cluster status -a rediss://localhost:{port} --cacert {ca}\n\
         with a client certificate, which is optional\n  \
         redis-cli -c -p {port} --tls --cacert {ca} --cert {cert} --key {key} get hello\n"
    )
}

/// The URLs for applications, and each node's ports.
fn write_addresses(ids: &[(u64, Ports)], text: &mut String) {
    if let Some((_, ports)) = ids.first() {
        let url = format!("redis://127.0.0.1:{}", ports.forward);
        let _ = writeln!(text, "  cache      {url}     for any Redis client");
        let _ = writeln!(text, "  job queue  {url}/1   also for sessions, locks and transactions");
    }
    if let Some((_, ports)) = ids.iter().find(|(_, ports)| ports.http != 0) {
        let _ = writeln!(text, "  dashboard  http://127.0.0.1:{}/", ports.http);
    }
    text.push_str("\nevery node serves every key, on these ports\n");
    text.push_str("  node      Redis   REST API  memcached   Sentinel  dashboard\n");
    for (id, ports) in ids {
        let _ = write!(text, "  {id:>4}");
        for port in [ports.forward, ports.api, ports.memcached, ports.sentinel, ports.http] {
            let port = if port == 0 { "in use".to_owned() } else { port.to_string() };
            let _ = write!(text, "{port:>11}");
        }
        text.push('\n');
    }
}

/// The text; `process` is the process ID of the last node.
pub(super) fn ready(
    dir: &Path,
    ids: &[(u64, Ports)],
    ms: u64,
    place: &DemoSite,
    process: u32,
) -> String {
    let mut text = match ids.len() {
        1 => format!("a node is ready after {ms} ms\n\n"),
        count => format!("a cluster of {count} nodes is ready after {ms} ms\n\n"),
    };
    write_addresses(ids, &mut text);
    let Some((_, first)) = ids.first() else { return text };
    let last = ids.last().map_or(1, |(id, _)| *id);
    let (port, forward) = (first.clients, first.forward);
    let at = if port == 7001 { String::new() } else { format!(" -a 127.0.0.1:{port}") };
    let mut rows = vec![
        (format!("redis-cli -p {forward} set hello world"), "the cache"),
        (format!("redis-cli -p {forward} -n 1 rpush jobs one"), "a job queue"),
    ];
    if first.api != 0 {
        rows.push((format!("curl http://127.0.0.1:{}/v1/keys/hello", first.api), "the REST API"));
    }
    if first.memcached != 0 {
        let get = format!("echo get hello | nc -q1 127.0.0.1 {}", first.memcached);
        rows.push((get, "a memcached client"));
    }
    rows.push((format!("crabcache cluster status{at}"), "nodes, slots and replicas"));
    rows.push((add_command(place), "add a node, from another terminal"));
    // Each item has two replicas, as long as there are two nodes.
    if ids.len() > 2 {
        let remove = format!("crabcache cluster remove {last}{at}");
        rows.push((remove, "remove a node without downtime"));
    }
    if ids.len() > 1 {
        rows.push((format!("kill -9 {process}"), "kill a node; writes continue"));
    }
    write_commands(&rows, &mut text);
    let replicated = ids.iter().filter_map(|(id, _)| place.replicated_port(*id));
    let replicated: Vec<String> = replicated.map(|port| port.to_string()).collect();
    if let Some(port) = replicated.first() {
        let all = replicated.join(", ");
        let _ = writeln!(
            text,
            "\ntry a primary with replicas, on ports {all}\n  redis-cli -p {port} role"
        );
    }
    text.push_str(&tls(dir, ids));
    text
}

/// The addresses of a standby, and commands to try on it.
pub(super) fn standby(
    active: &[(u64, Ports)],
    standby: &[(u64, Ports)],
    place: &DemoSite,
) -> String {
    let (Some((_, active)), Some((_, first))) = (active.first(), standby.first()) else {
        return String::new();
    };
    let mut text = "\na second cluster was started as its standby\n\n".to_owned();
    write_addresses(standby, &mut text);
    let command =
        |name, ports: &Ports| format!("crabcache standby {name} -a 127.0.0.1:{}", ports.clients);
    let rows = [
        (format!("redis-cli -p {} get hello", first.forward), "it serves reads"),
        (command("status", first), "both roles, and the lag"),
        (command("switchover", first), "make it active, losing no write"),
        (command("switchover", active), "and back"),
    ];
    write_commands(&rows, &mut text);
    let _ = writeln!(text, "to add a node to it\n  {}", add_command(place));
    text
}

fn add_command(place: &DemoSite) -> String {
    let base = match place.port_base {
        7000 => String::new(),
        base => format!(" --port-base {base}"),
    };
    let of_dir = match &place.dir {
        Some(dir) => format!(" --dir {}", shell_word(&dir.display().to_string())),
        None => String::new(),
    };
    format!("crabcache demo add{base}{of_dir}")
}

/// The last line.
pub(super) fn folder(dir: &Path, keep: bool) -> String {
    let end = if keep { "are kept" } else { "are removed on exit" };
    format!("\nlogs and data are in {} and {end}. Ctrl-C stops all nodes.\n", dir.display())
}

fn write_commands(rows: &[(String, &str)], text: &mut String) {
    let width = rows.iter().map(|(command, _)| command.len()).max().unwrap_or(0);
    text.push_str("\ntry\n");
    for (command, why) in rows {
        let _ = writeln!(text, "  {command:<width$}   {why}");
    }
}
