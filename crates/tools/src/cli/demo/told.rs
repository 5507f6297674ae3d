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
        "\ntry TLS, on ports {all}\n  \
         redis-cli -c -p {port} --tls --cacert {ca} set hello world\n  \
         crabcache cluster status -a rediss://localhost:{port} --cacert {ca}\n\
         with a client certificate, which is optional\n  \
         redis-cli -c -p {port} --tls --cacert {ca} --cert {cert} --key {key} get hello\n"
    )
}

fn write_addresses(ids: &[(u64, Ports)], text: &mut String) {
    if let Some((_, ports)) = ids.iter().find(|(_, ports)| ports.http != 0) {
        let _ = writeln!(text, "  dashboard  http://127.0.0.1:{}/\n", ports.http);
    }
    let apis: Vec<u16> = ids.iter().map(|(_, ports)| ports.api).collect();
    let memcached = ids.iter().map(|(_, ports)| ports.memcached).collect();
    for (name, scheme, ports) in [("REST API ", "http://", apis), ("memcached", "", memcached)] {
        let open = ports.iter().filter(|port| **port != 0);
        let open: Vec<_> = open.map(|port| format!("{scheme}127.0.0.1:{port}")).collect();
        if !open.is_empty() {
            let _ = writeln!(text, "  {name}  {}\n", open.join("  "));
        }
    }
    text.push_str(
        "  node  clients         forwarding      standalone      sentinel        metrics\n",
    );
    let address = |port: u16| match port {
        0 => "port in use".to_owned(),
        port => format!("127.0.0.1:{port}"),
    };
    for (id, ports) in ids {
        let metrics = match ports.http {
            0 => "disabled: the port is in use".into(),
            port => format!("http://127.0.0.1:{port}/metrics"),
        };
        let _ = write!(text, "  {id:>4}  ");
        for port in [ports.clients, ports.forward, ports.standalone, ports.sentinel] {
            let _ = write!(text, "{:<16}", address(port));
        }
        let _ = writeln!(text, "{metrics}");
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
        (format!("redis-cli -c -p {port} set hello world"), "a cluster client"),
        (format!("redis-cli -p {forward} get hello"), "a non-cluster client, on any node"),
        (format!("crabcache cluster status{at}"), "nodes, slots and replicas"),
        (add_command(place), "add a node, from another terminal"),
    ];
    if first.standalone != 0 {
        let push = format!("redis-cli -p {} rpush jobs one", first.standalone);
        rows.insert(2, (push, "an application written for one Redis"));
    }
    if first.api != 0 {
        rows.insert(
            2,
            (
                format!("curl http://127.0.0.1:{}/v1/keys/hello", first.api),
                "the REST API, on any node",
            ),
        );
    }
    if first.memcached != 0 {
        let get = format!("echo get hello | nc -q1 127.0.0.1 {}", first.memcached);
        rows.insert(rows.len() - 2, (get, "a memcached client, on any node"));
    }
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
