//! Files that real servers wrote, read whole. `data/NAME.rdb` is what a server saved after
//! `redis-cli < data/fill.redis`, `data/NAME.txt` what the file holds; `CRABCACHE_RECORD=1` writes
//! the latter anew.

use rdb::{Consumer, Item, Pending, Reader, Stream, StreamId, Value};
use std::fmt::Write;
use std::fs;
use std::path::Path;

/// Longer texts are cut.
const TEXT_BYTES_MAX: usize = 60;

fn text(bytes: &[u8]) -> String {
    let shown = bytes.escape_ascii().to_string();
    match shown.len() {
        0..=TEXT_BYTES_MAX => format!("'{shown}'"),
        _ => format!("'{}' and so on, {} bytes", &shown[..TEXT_BYTES_MAX], bytes.len()),
    }
}

/// A line for each element, in an order that does not depend on hash tables.
fn lines(value: &Value) -> Vec<String> {
    let mut lines: Vec<String> = match value {
        Value::String(string) | Value::Json(string) => return vec![text(string)],
        Value::Bloom(filter) => return vec![format!("{filter:?}")],
        Value::List(elements) => return elements.iter().map(|element| text(element)).collect(),
        Value::Set(members) => members.iter().map(|member| text(member)).collect(),
        Value::Sorted(members) => {
            members.iter().map(|(member, score)| format!("{} {score:?}", text(member))).collect()
        }
        Value::Hash(fields) => fields
            .iter()
            .map(|field| {
                let deadline = field.deadline_ms.map(|ms| format!(" until {ms}"));
                let (name, value) = (text(&field.name), text(&field.value));
                format!("{name} {value}{}", deadline.unwrap_or_default())
            })
            .collect(),
        Value::Stream(stream) => return stream_lines(stream),
    };
    lines.sort();
    lines
}

fn id(id: StreamId) -> String {
    format!("{}-{}", id.ms, id.seq)
}

fn stream_lines(stream: &Stream) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in &stream.entries {
        let fields = entry.fields.iter().map(|(n, v)| format!(" {} {}", text(n), text(v)));
        lines.push(format!("{}{}", id(entry.id), fields.collect::<String>()));
    }
    let Stream { last_id, first_id, max_deleted_id, entries_added, .. } = *stream;
    let (last, first, deleted) = (id(last_id), id(first_id), id(max_deleted_id));
    lines.push(format!("last {last}, first {first}, deleted {deleted}, added {entries_added}"));
    for group in &stream.groups {
        let (name, last) = (text(&group.name), id(group.last_id));
        lines.push(format!("group {name}: last {last}, read {:?}", group.entries_read));
        for Pending { id: entry, delivered_ms, deliveries } in &group.pending {
            lines.push(format!("  {} pending, {deliveries} times, at {delivered_ms}", id(*entry)));
        }
        for Consumer { name, seen_ms, active_ms, pending } in &group.consumers {
            let pending: Vec<String> = pending.iter().map(|entry| id(*entry)).collect();
            let name = text(name);
            lines.push(format!("  {name} has {pending:?}, seen {seen_ms}, active {active_ms:?}"));
        }
    }
    lines
}

fn describe(item: &Item) -> String {
    let mut out = format!("{} {}", item.database, text(&item.key));
    if let Some(deadline) = item.deadline_ms {
        let _ = write!(out, " until {deadline}");
    }
    match &item.value {
        Ok(value) => {
            let _ = writeln!(out, " {}", value.type_name());
            lines(value).iter().for_each(|line| out.push_str(&format!("    {line}\n")));
        }
        Err(error) => out.push_str(&format!(" {error}\n")),
    }
    out
}

fn check(name: &str) {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    let file = fs::File::open(data.join(format!("{name}.rdb"))).expect("the file");
    let mut reader = Reader::new(file, 1 << 20).expect("a head");
    let mut items = Vec::new();
    while let Some(item) = reader.next_item().expect("an item") {
        assert!(item.frequency.is_some() && item.idle_s.is_none(), "saved under an LFU policy");
        items.push(describe(&item));
    }
    items.sort();
    let found = format!(
        "version {}, libraries of functions {}\n{}",
        reader.version(),
        reader.functions(),
        items.concat()
    );
    let expected = data.join(format!("{name}.txt"));
    if std::env::var_os("CRABCACHE_RECORD").is_some() {
        fs::write(&expected, &found).expect("written");
    }
    assert_eq!(found, fs::read_to_string(&expected).expect("what it holds"), "{name}");
}

#[test]
fn of_redis_6_2() {
    check("redis-6.2");
}

#[test]
fn of_redis_7_0() {
    check("redis-7.0");
}

#[test]
fn of_redis_8_2() {
    check("redis-8.2");
}

#[test]
fn of_valkey_9_1() {
    check("valkey-9.1");
}
