//! Describes the JSON routes of `http.port`, which the module `http` serves.

use super::openapi::reference;
use serde_json::{Value, json};

/// Paths for GET, with their operation IDs and summaries.
const READS: [(&str, &str, &str); 11] = [
    ("/v1/cluster", "get_cluster", "Read the cluster's nodes, slots and revision"),
    ("/v1/findings", "get_findings", "List the current problems"),
    ("/v1/vitals", "get_vitals", "Read the metrics of all nodes"),
    ("/v1/nodes/{node}", "get_node", "Read the metrics of one node"),
    ("/v1/databases", "get_databases", "List the pinned databases that have keys"),
    ("/v1/browse", "browse_keys", "List a page of the keys that match a pattern"),
    ("/v1/indexes", "get_indexes", "List the search indexes"),
    ("/v1/traffic", "get_traffic", "Read command counts, slow commands and hot keys"),
    ("/v1/slow", "get_slow", "List the slow commands of all nodes"),
    ("/v1/clients", "get_clients", "List the busiest clients"),
    ("/v1/audit", "get_audit", "List the latest entries of the audit log"),
];

const BROWSE_PARAMETERS: [&str; 4] = ["only_db", "key_pattern", "page_cursor", "page_count"];

/// The methods of `/v1/insight`, with their operation IDs, summaries and parameters.
const INSIGHT: [(&str, &str, &str, &[&str]); 2] = [
    ("get", "get_insight", "Read memory and hit ratios by key prefix", &["only_db"]),
    ("post", "refresh_insight", "Start a new scan of all keys", &["only_db", "Crab-Request"]),
];

/// Actions on a node, with their summaries.
const CHANGES: [(&str, &str); 4] = [
    ("drain", "Move a node's data to other nodes"),
    ("undrain", "Let a drained node receive data again"),
    ("remove", "Begin to remove a node"),
    ("failover", "Let replicas take over from a node"),
];

/// Adds the routes to the paths of an OpenAPI document.
pub(super) fn describe(paths: &mut Value) {
    for (path, name, summary) in READS {
        paths[path]["get"] = operation(path, name, summary, "200");
    }
    paths["/v1/databases"]["get"]["parameters"] = json!([reference("parameters", "all")]);
    paths["/v1/browse"]["get"]["parameters"] =
        json!(BROWSE_PARAMETERS.map(|it| reference("parameters", it)));
    for (method, name, summary, parameters) in INSIGHT {
        let mut insight = operation("/v1/insight", name, summary, "200");
        insight["parameters"] = parameters.iter().map(|it| reference("parameters", it)).collect();
        insight["responses"]["200"] = reference("responses", "Insight");
        paths["/v1/insight"][method] = insight;
    }
    for (action, summary) in CHANGES {
        let path = format!("/v1/nodes/{{node}}/{action}");
        let mut change = operation(&path, &format!("{action}_node"), summary, "202");
        change["parameters"] =
            json!(["node", "Crab-Request"].map(|it| reference("parameters", it)));
        change["requestBody"] = reference("requestBodies", "NodeChange");
        paths[&path]["post"] = change;
    }
}

fn operation(path: &str, name: &str, summary: &str, status: &str) -> Value {
    let node = path.contains("{node}").then(|| reference("parameters", "node"));
    json!({
        "operationId": name,
        "summary": summary,
        "tags": ["operator"],
        "servers": [{
            "url": "{base}",
            "variables": { "base": { "default": "http://127.0.0.1:9090" } },
        }],
        "parameters": Vec::from_iter(node),
        "responses": {
            status: reference("responses", "Report"),
            "default": reference("responses", "OperatorError"),
        },
    })
}
