//! Runs `crabcache insight` and reads its report.

use crate::{Client, crabcache, eventually};
use serde_json::Value;

/// Runs the command against a port or URL. Returns its output, or its error message if it fails.
pub fn run(address: impl ToString, options: &[&str]) -> Result<String, String> {
    let mut command = crabcache(&["insight", "--address", &address.to_string()]);
    let output = command.args(options).output().expect("crabcache runs");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// The reply to CRABCACHE INSIGHT with these options.
pub fn report(client: &mut Client, options: &[&str]) -> Value {
    let reply = client.text(&[&["CRABCACHE", "INSIGHT"], options].concat());
    serde_json::from_str(&reply).expect("JSON")
}

/// The report after a new scan, in which `nodes` nodes must take part.
pub fn scan(client: &mut Client, nodes: usize) -> Value {
    let is_complete = |report: &Value| report["nodes"].as_array().expect("nodes").len() == nodes;
    eventually("a reply from every node", || is_complete(&report(client, &["REFRESH"])));
    let mut latest = Value::Null;
    eventually("the end of the scan", || {
        latest = report(client, &[]);
        is_complete(&latest) && latest["scanning"] == false
    });
    latest
}

/// The prefixes that have keys, as sorted lines of database, prefix and number of keys.
pub fn key_counts(report: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for database in report["databases"].as_array().expect("databases") {
        let rows = database["prefixes"].as_array().expect("prefixes");
        lines.extend(rows.iter().filter(|row| row["keys"] != 0).map(|row| {
            let prefix = row["prefix"].as_str().expect("a prefix");
            format!("{} {prefix} {}", database["db"], row["keys"])
        }));
    }
    lines.sort();
    lines
}
