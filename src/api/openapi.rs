//! Generates the OpenAPI document from the table of endpoints and `components.json`.

use super::endpoints::{ENDPOINTS, Endpoint};
use super::request::Request;
use super::response::{JSON, Response};
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

/// The parameters, bodies, responses and schemas that the table names.
const COMPONENTS: &str = include_str!("components.json");
/// The errors that any request may get.
const PROBLEMS: [u16; 12] = [400, 401, 403, 404, 408, 409, 413, 415, 421, 429, 503, 504];
/// The error of a write to a full node.
const OUT_OF_MEMORY: u16 = 507;

static DOCUMENT: LazyLock<String> = LazyLock::new(|| build().to_string());

/// The OpenAPI 3.1 document, as JSON.
pub fn document() -> &'static str {
    &DOCUMENT
}

pub(super) fn serve(request: &mut Request) -> Response {
    request.respond_text(JSON, document().into())
}

fn build() -> Value {
    let mut paths = json!({});
    for endpoint in ENDPOINTS {
        paths[endpoint.path][endpoint.method.to_lowercase()] = operation(endpoint);
    }
    super::operators::describe(&mut paths);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "CrabCache",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Operations with the tag `application` are served on `api.port`, and \
                those with the tag `operator` on `http.port`.",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        // A node without passwords needs no credentials.
        "security": [{ "token": [] }, { "user": [] }, {}],
        "paths": paths,
        "components": serde_json::from_str::<Value>(COMPONENTS).unwrap_or_default(),
    })
}

pub(super) fn reference(kind: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{kind}/{name}") })
}

fn operation(endpoint: &Endpoint) -> Value {
    let in_path = endpoint.path.split(['{', '}']).nth(1);
    let names = in_path.iter().chain(endpoint.query).chain(endpoint.headers);
    let parameters: Vec<Value> =
        names.chain(&["X-Request-Id"]).map(|name| reference("parameters", name)).collect();
    let problems = PROBLEMS.iter().chain(endpoint.body.map(|_| &OUT_OF_MEMORY));
    let all = problems.map(|status| (*status, "Problem")).chain(endpoint.responses.iter().copied());
    let response = |(status, name): (u16, &str)| {
        let name = if endpoint.method == "HEAD" { "Head" } else { name };
        (status.to_string(), reference("responses", name))
    };
    let mut operation = json!({
        "operationId": endpoint.name,
        "summary": endpoint.summary,
        "tags": ["application"],
        "parameters": parameters,
        "responses": all.map(response).collect::<Map<_, _>>(),
    });
    if let Some(body) = endpoint.body {
        operation["requestBody"] = reference("requestBodies", body);
    }
    if !endpoint.needs_login && !endpoint.query.contains(&"ticket") {
        operation["security"] = json!([]);
    }
    operation
}

#[cfg(test)]
mod tests {
    use super::{ENDPOINTS, build, document};

    #[test]
    fn every_endpoint_is_described_and_every_reference_resolves() {
        let all = build();
        for endpoint in ENDPOINTS {
            let operation = &all["paths"][endpoint.path][endpoint.method.to_lowercase()];
            assert_eq!(operation["operationId"], endpoint.name);
        }
        for rest in document().split("\"$ref\":\"#").skip(1) {
            let (pointer, _) = rest.split_once('"').unwrap();
            assert!(all.pointer(pointer).is_some(), "{pointer}");
        }
    }
}
