//! The table of endpoints, from which routing, metrics and the OpenAPI document follow.

use super::problem::Problem;
use super::request::Request;
use super::response::Response;
use super::{batch, commands, events, keys, openapi};
use futures_util::future::BoxFuture;

/// Serves a request.
pub(super) type Handler = for<'a> fn(&'a mut Request) -> BoxFuture<'a, Result<Response, Problem>>;

/// A row of the table. Parameters, bodies and responses are named as in `components.json`.
#[derive(Clone, Copy)]
pub(super) struct Endpoint {
    /// The operation ID, and the label in metrics.
    pub(super) name: &'static str,
    pub(super) method: &'static str,
    /// It may have one `{parameter}`, which can contain slashes.
    pub(super) path: &'static str,
    pub(super) summary: &'static str,
    /// Whether the client is authenticated before the handler runs. What its user may do is decided
    /// by the commands that the handler executes.
    pub(super) needs_login: bool,
    /// The query parameters. A request with any other is refused.
    pub(super) query: &'static [&'static str],
    pub(super) headers: &'static [&'static str],
    pub(super) body: Option<&'static str>,
    /// The responses that are particular to it, beginning with the usual one.
    pub(super) responses: &'static [(u16, &'static str)],
    pub(super) handler: Handler,
}

const GET_KEY: Endpoint = Endpoint {
    name: "get_key",
    method: "GET",
    path: "/v1/keys/{key}",
    summary: "Read a value",
    needs_login: true,
    query: &["db", "as"],
    headers: &["If-Match", "If-None-Match"],
    body: None,
    responses: &[(200, "Value"), (304, "NotModified"), (404, "Problem"), (412, "Problem")],
    handler: |request| Box::pin(keys::get(request)),
};

const COMMAND: Endpoint = Endpoint {
    name: "command",
    method: "POST",
    path: "/v1/commands",
    summary: "Execute a command",
    needs_login: true,
    query: &["db"],
    headers: &["Upstash-Encoding"],
    body: Some("Command"),
    responses: &[(200, "Result")],
    handler: |request| Box::pin(commands::single(request)),
};

const PIPELINE: Endpoint = Endpoint {
    name: "pipeline",
    path: "/v1/commands/pipeline",
    summary: "Execute several commands, not atomically",
    body: Some("Commands"),
    responses: &[(200, "Results")],
    handler: |request| Box::pin(commands::pipeline(request)),
    ..COMMAND
};

const TRANSACTION: Endpoint = Endpoint {
    name: "transaction",
    path: "/v1/commands/multi-exec",
    summary: "Execute several commands between MULTI and EXEC",
    handler: |request| Box::pin(commands::transaction(request)),
    ..PIPELINE
};

/// Its handler logs the client in unless that has a ticket.
const STREAM: Endpoint = Endpoint {
    name: "stream_channel",
    method: "GET",
    path: "/v1/channels/{name}/events",
    summary: "Receive the messages of a channel as server-sent events",
    needs_login: false,
    query: &["last", "lastEventId", "ticket"],
    headers: &["Last-Event-ID"],
    body: None,
    responses: &[(200, "Events")],
    handler: |request| Box::pin(events::stream_one(request)),
};

pub(super) static ENDPOINTS: &[Endpoint] = &[
    GET_KEY,
    Endpoint {
        name: "head_key",
        method: "HEAD",
        summary: "Read the size, ETag and TTL of a value",
        ..GET_KEY
    },
    Endpoint {
        name: "put_key",
        method: "PUT",
        summary: "Store a value",
        query: &["db", "ttl"],
        body: Some("Value"),
        responses: &[(204, "Stored"), (412, "Problem")],
        handler: |request| Box::pin(keys::put(request)),
        ..GET_KEY
    },
    Endpoint {
        name: "expire_key",
        method: "PATCH",
        summary: "Set or remove the TTL of a key",
        query: &["db"],
        headers: &[],
        body: Some("Expiry"),
        responses: &[(204, "Done"), (404, "Problem")],
        handler: |request| Box::pin(keys::expire(request)),
        ..GET_KEY
    },
    Endpoint {
        name: "delete_key",
        method: "DELETE",
        summary: "Delete a key",
        query: &["db"],
        headers: &["If-Match"],
        responses: &[(204, "Done"), (404, "Problem"), (412, "Problem")],
        handler: |request| Box::pin(keys::delete(request)),
        ..GET_KEY
    },
    Endpoint {
        name: "increment",
        method: "POST",
        path: "/v1/counters/{key}",
        summary: "Add to a counter",
        needs_login: true,
        query: &["db"],
        headers: &[],
        body: Some("Increment"),
        responses: &[(200, "Counter")],
        handler: |request| Box::pin(keys::increment(request)),
    },
    Endpoint {
        name: "batch",
        method: "POST",
        path: "/v1/batch",
        summary: "Perform operations on several keys, not atomically",
        needs_login: true,
        query: &["db"],
        headers: &[],
        body: Some("Batch"),
        responses: &[(200, "Outcomes")],
        handler: |request| Box::pin(batch::batch(request)),
    },
    COMMAND,
    PIPELINE,
    TRANSACTION,
    // Upstash's clients append to their URL, so it cannot have a query.
    COMMAND.at("database_command", "/v1/db/{database}/commands"),
    PIPELINE.at("database_pipeline", "/v1/db/{database}/commands/pipeline"),
    TRANSACTION.at("database_transaction", "/v1/db/{database}/commands/multi-exec"),
    Endpoint {
        name: "publish",
        method: "POST",
        path: "/v1/channels/{name}",
        summary: "Publish a message",
        needs_login: true,
        query: &[],
        headers: &[],
        body: Some("Message"),
        responses: &[(202, "Published")],
        handler: |request| Box::pin(events::publish(request)),
    },
    STREAM,
    Endpoint {
        name: "stream_channels",
        path: "/v1/events",
        summary: "Receive the messages of several channels as server-sent events",
        query: &["channel", "last", "lastEventId", "ticket"],
        handler: |request| Box::pin(events::stream_many(request)),
        ..STREAM
    },
    Endpoint {
        name: "issue_ticket",
        method: "POST",
        path: "/v1/tickets",
        summary: "Request a ticket that opens one stream without credentials",
        needs_login: true,
        query: &[],
        headers: &[],
        body: Some("Ticket"),
        responses: &[(201, "Ticket")],
        handler: |request| Box::pin(events::issue_ticket(request)),
    },
    Endpoint {
        name: "openapi",
        method: "GET",
        path: "/v1/openapi.json",
        summary: "Read this description",
        needs_login: false,
        query: &[],
        headers: &[],
        body: None,
        responses: &[(200, "Object")],
        handler: |request| Box::pin(async { Ok(openapi::serve(request)) }),
    },
];

impl Endpoint {
    /// The same endpoint at a path that names the database.
    const fn at(self, name: &'static str, path: &'static str) -> Endpoint {
        Endpoint { name, path, query: &[], ..self }
    }

    /// Whether the parameter in its path stands for `db` in the query.
    pub(super) fn has_database_in_path(&self) -> bool {
        self.path.starts_with("/v1/db/")
    }

    /// The undecoded parameter in `path`, if that is this endpoint's; empty if it has none.
    pub(super) fn matches<'p>(&self, path: &'p str) -> Option<&'p str> {
        let Some((before, rest)) = self.path.split_once('{') else {
            return (path.strip_suffix('/').unwrap_or(path) == self.path).then_some("");
        };
        let (_, after) = rest.split_once('}')?;
        path.strip_prefix(before)?.strip_suffix(after).filter(|parameter| !parameter.is_empty())
    }
}

/// The endpoint of a request, and the undecoded parameter in its path.
pub(super) fn find<'p>(method: &str, path: &'p str) -> Option<(&'static Endpoint, &'p str)> {
    let mut candidates = ENDPOINTS.iter().filter(|endpoint| endpoint.method == method);
    candidates.find_map(|endpoint| Some((endpoint, endpoint.matches(path)?)))
}

/// The methods that a path has.
pub(super) fn methods(path: &str) -> Vec<&'static str> {
    let matching = ENDPOINTS.iter().filter(|endpoint| endpoint.matches(path).is_some());
    matching.map(|endpoint| endpoint.method).collect()
}
