//! The tables of `cluster status` that show the memory and load of nodes, and the databases. Pure.

use super::document::{Node, PinnedDatabase, Size, Status};
use super::show::{Side, table};
use std::fmt::Write;

/// Appends a table of what the nodes report about themselves, unless none has reported.
pub(super) fn nodes(status: &Status, text: &mut String) {
    if status.nodes.iter().all(|node| node.usage.version.is_none()) {
        return;
    }
    let row = |Node { id, usage, .. }: &Node| {
        let limit = usage.memory_max_bytes;
        let percent =
            usage.memory_bytes.zip(limit).map(|(used, max)| (used * 100).checked_div(max));
        vec![
            id.to_string(),
            cell(usage.version.as_deref(), |version| version.escape_debug().to_string()),
            cell(usage.memory_bytes, mib),
            cell(limit, |bytes| if bytes == 0 { "none".into() } else { mib(bytes) }),
            cell(percent, |percent| percent.map_or("-".into(), |it| format!("{it}%"))),
            cell(usage.ops, |ops| format!("{ops:.0}")),
            cell(usage.cpu, |cores| format!("{:.0}%", cores * 100.0)),
            cell(usage.client_p99_us, |micros| match micros > 0.0 {
                true => format!("{:.2} ms", micros / 1000.0),
                false => "-".into(),
            }),
        ]
    };
    let head = ["node", "version", "memory", "limit", "used", "ops/s", "CPU", "p99 latency"];
    let rows: Vec<_> = status.nodes.iter().map(row).collect();
    text.push('\n');
    table(&head.map(|name| (name, Side::Right)), &rows, text);
    for node in status.nodes.iter().filter(|node| node.up && node.usage.version.is_none()) {
        let id = node.id;
        let _ = writeln!(text, "  node {id} did not reply in time, so its findings are missing");
    }
}

/// Appends a table of database 0 and the pinned databases that are in use, with their total.
pub(super) fn databases(status: &Status, text: &mut String) {
    let row = |name: String, size: Size, placement: [&str; 3]| -> Vec<String> {
        let numbers = [name, cell(size.keys, |keys| keys.to_string()), cell(size.bytes, mib)];
        numbers.into_iter().chain(placement.map(String::from)).collect()
    };
    let replica = |id: &u64| match status.node(*id).is_some_and(|node| node.up) {
        true => id.to_string(),
        false => format!("{id} (DOWN)"),
    };
    let pinned = |one: &PinnedDatabase| {
        let primary = one.primary.map_or("NONE".into(), |node| node.to_string());
        let replicas = one.replicas.iter().map(replica).collect::<Vec<_>>().join(", ");
        let replicas = if replicas.is_empty() { "-" } else { replicas.as_str() };
        let note = if one.separate { "placed separately" } else { "" };
        let size = Size { keys: one.keys, bytes: one.bytes };
        row(one.database.to_string(), size, [primary.as_str(), replicas, note])
    };
    let spread = status.database_0;
    let bytes = status.databases.iter().map(|one| one.bytes).chain([spread.bytes]).sum();
    let mut rows = vec![row("0".into(), spread, ["by slot", "by slot", ""])];
    rows.extend(status.databases.iter().map(pinned));
    rows.push(row("total".into(), Size { keys: status.keys, bytes }, [""; 3]));
    let head = [
        ("database", Side::Right),
        ("keys", Side::Right),
        ("size", Side::Right),
        ("primary", Side::Right),
        ("replicas", Side::Left),
        ("", Side::Left),
    ];
    text.push('\n');
    table(&head, &rows, text);
}

fn cell<T>(value: Option<T>, format: impl FnOnce(T) -> String) -> String {
    value.map_or("?".into(), format)
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
