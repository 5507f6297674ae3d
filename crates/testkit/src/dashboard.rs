//! A client for the dashboard's HTTP routes.

use crate::Client;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, TcpStream};

/// The routes that a user with `@observe` may read.
pub const VIEWS: [&str; 10] = [
    "/v1/vitals",
    "/v1/findings",
    "/v1/clients",
    "/v1/traffic",
    "/v1/events",
    "/v1/databases",
    "/v1/databases?all=true",
    "/v1/insight",
    "/v1/indexes",
    "/v1/session",
];

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The status line and headers.
    pub head: String,
    /// The body.
    pub body: String,
}

impl Response {
    /// The body of a successful response.
    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        serde_json::from_str(&self.body).expect("JSON")
    }

    /// Expects this status, and the reason in the body.
    #[track_caller]
    pub fn assert_refused(&self, status: u16, reason: &str) {
        assert!(self.status == status && self.body.contains(reason), "{self:?}");
    }
}

/// Sends the same headers with each request.
#[derive(Clone)]
pub struct Browser {
    port: u16,
    headers: Vec<(&'static str, String)>,
}

impl Browser {
    /// A client of this port with the headers that the dashboard's script sends.
    pub fn new(port: u16) -> Browser {
        Browser { port, headers: Vec::new() }.with("Host", "localhost").with("Crab-Request", "1")
    }

    /// A copy that sets this header.
    pub fn with(&self, name: &'static str, value: &str) -> Browser {
        let mut browser = self.without(name);
        browser.headers.push((name, value.into()));
        browser
    }

    /// A copy that omits this header.
    pub fn without(&self, name: &str) -> Browser {
        let headers = self.headers.iter().filter(|(known, _)| *known != name).cloned().collect();
        Browser { headers, ..*self }
    }

    /// The same headers for another node.
    pub fn at(&self, port: u16) -> Browser {
        Browser { port, ..self.clone() }
    }

    /// Sends a GET request.
    pub fn get(&self, path: &str) -> Response {
        self.send("GET", path, "")
    }

    /// Sends a POST request.
    pub fn post(&self, path: &str, body: &Value) -> Response {
        self.send("POST", path, &body.to_string())
    }

    /// Sends a request on a new connection.
    pub fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).expect("an HTTP port");
        let mut client = Client::new(stream);
        let lines = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        let (headers, length) = (lines.collect::<Vec<_>>().concat(), body.len());
        client.send(format!(
            "{method} {path} HTTP/1.1\r\n{headers}Connection: close\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        ));
        let text = String::from_utf8(client.rest()).expect("text");
        let (head, body) = text.split_once("\r\n\r\n").expect("a response");
        let status = head[9..12].parse().expect("a status");
        Response { status, head: head.into(), body: body.into() }
    }

    /// The keys on all pages of `/v1/browse` with these parameters. No node may be missing.
    #[track_caller]
    pub fn browse(&self, query: &str) -> Vec<Value> {
        let (mut keys, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = self.get(&format!("/v1/browse?{query}{cursor}")).json();
            assert_eq!(page["missing"], json!([]));
            keys.extend_from_slice(page["keys"].as_array().expect("keys"));
            match page["cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => return keys,
            }
        }
    }

    /// Attempts a login.
    pub fn try_login(&self, user: &str, password: &str) -> Response {
        self.post("/v1/login", &json!({ "user": user, "password": password }))
    }

    /// A browser that has the cookie of this login.
    #[track_caller]
    pub fn login(&self, user: &str, password: &str) -> Browser {
        let response = self.try_login(user, password);
        assert_eq!(response.status, 200, "{}", response.body);
        let cookie = response.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        let cookie = cookie.and_then(|cookie| cookie.split(';').next()).expect("a cookie");
        self.with("Cookie", &format!("other=ü; {cookie}"))
    }

    /// Plans an action, and performs it at the plan's revision.
    #[track_caller]
    pub fn act(&self, mut action: Value) -> Response {
        action["revision"] = self.post("/v1/plan", &action).json()["revision"].clone();
        self.post("/v1/actions", &action)
    }

    /// The request to kill the client with this name.
    pub fn kill_request(&self, name: &str) -> Option<Value> {
        let clients = self.get("/v1/clients").json();
        let row = clients.as_array()?.iter().find(|client| client["name"] == name)?;
        let (node, id, address) = (&row["node"], &row["id"], &row["address"]);
        Some(json!({ "action": "kill", "node": node, "id": id, "address": address }))
    }
}
