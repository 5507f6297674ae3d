//! The dashboard of a single node: logins, permissions, values and actions.

use serde_json::json;
use std::net::{Ipv4Addr, TcpStream};
use testkit::acl::{as_user, ask, call, ok};
use testkit::dashboard::{Browser, VIEWS};
use testkit::{Client, Node, eventually, ports};

/// A node, a connection as `default` with the token `pw` if it has one, and a browser.
pub(crate) fn start(sets: &[&str]) -> (Node, Client, Browser) {
    let port = ports::free_port();
    let node = Node::start(&[sets, &[&format!("http.port={port}")]].concat());
    eventually("HTTP", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
    let admin = as_user(node.connect(), "default");
    (node, admin, Browser::new(port))
}

#[test]
fn tokens_and_passwords_are_accepted_in_headers() {
    let (_node, mut admin, browser) = start(&["server.tokens=pw"]);
    ok(&mut admin, "ACL SETUSER ops on >ops-pw +@observe");
    ok(&mut admin, "ACL SETUSER app on >app-pw ~* +@read");
    assert_eq!(browser.get("/").status, 200);
    let others = ["/v1/users", "/v1/audit", "/v1/key?name=a", "/v1/nodes/0", "/v1/browse"];
    for path in VIEWS.into_iter().chain(others) {
        browser.get(path).assert_refused(401, "authentication required");
    }
    for path in ["/v1/plan", "/v1/actions", "/v1/value"] {
        browser.post(path, &json!({})).assert_refused(401, "authentication required");
    }
    assert!(!browser.get("/v1/vitals").head.contains("www-authenticate"));
    let script = browser.without("Crab-Request").with("Host", "cache.example");
    assert!(script.get("/v1/vitals").head.contains("www-authenticate: Basic"));

    let session = |header| script.with("Authorization", header).get("/v1/session");
    assert_eq!(session("Bearer pw").json()["user"], "default");
    // ops:pw, ops:ops-pw, ops:no and app:app-pw
    assert_eq!(session("Basic b3BzOnB3").json()["user"], "default");
    assert_eq!(session("Basic b3BzOm9wcy1wdw==").json()["user"], "ops");
    session("Basic b3BzOm5v").assert_refused(401, "wrong user name or password");
    session("Basic YXBwOmFwcC1wdw==").assert_refused(403, "@observe");
    session("Bearer ops-pw").assert_refused(401, "wrong");
    browser.try_login("app", "app-pw").assert_refused(403, "@observe");
    assert!(ask(&mut admin, "ACL LOG").contains("object dashboard username ops"));
}

#[test]
fn a_wrong_password_fails_although_default_needs_none() {
    let (_node, mut admin, browser) = start(&[]);
    ok(&mut admin, "ACL SETUSER ops on >ops-pw +@observe");
    // ops:no
    browser.with("Authorization", "Basic b3BzOm5v").get("/v1/session").assert_refused(401, "wrong");
    assert_eq!(browser.get("/v1/session").json()["user"], "default");
}

#[test]
fn a_cookie_ends_with_its_user_or_password() {
    let (_node, mut admin, browser) = start(&["server.tokens=pw"]);
    assert_eq!(browser.login("", "pw").get("/v1/session").json()["user"], "default");
    for (change, status) in [
        ("ACL SETUSER ops <two", 200),
        ("ACL SETUSER ops <one", 401),
        ("ACL SETUSER ops nopass", 401),
        ("ACL SETUSER ops off", 401),
        ("ACL DELUSER ops", 401),
        ("ACL SETUSER ops -info", 403),
    ] {
        ok(&mut admin, "ACL SETUSER ops reset on >one >two +@observe");
        let ops = browser.login("ops", "one");
        assert_eq!(ops.get("/v1/vitals").status, 200);
        assert!(!ask(&mut admin, change).starts_with('-'));
        assert_eq!(ops.get("/v1/vitals").status, status, "{change}");
    }
    let head = browser.try_login("default", "pw").head;
    assert!(head.contains("; Max-Age=28800; HttpOnly; SameSite=Strict\r\n"), "{head}");
    assert!(browser.post("/v1/logout", &json!({})).head.contains("=; Path=/; Max-Age=0;"));
    let made_up = browser.with("Cookie", "crabcache_login=64656661756c74.99999999999.");
    assert_eq!(made_up.get("/v1/vitals").status, 401);
}

#[test]
fn wrong_passwords_are_throttled_and_bodies_bounded() {
    let (_node, _admin, browser) = start(&["server.tokens=pw"]);
    eventually("the limit", || {
        std::thread::scope(|scope| {
            let tries: Vec<_> =
                (0..40).map(|_| scope.spawn(|| browser.try_login("", "no"))).collect();
            tries.into_iter().any(|done| done.join().expect("a response").status == 429)
        })
    });
    browser.login("", "pw");
    browser.try_login("", &"x".repeat(16 * 1024)).assert_refused(413, "exceeds");
    let malformed = browser.send("POST", "/v1/login", r#""hunter2""#);
    assert!(malformed.status == 400 && !malformed.body.contains("hunter2"), "{malformed:?}");
}

#[test]
fn other_websites_and_machines_cannot_use_an_open_node() {
    let (_node, mut admin, browser) = start(&[]);
    ok(&mut admin, "SET k v");
    let value = |browser: &Browser| browser.post("/v1/value", &json!({ "name": "k" }));
    assert_eq!(value(&browser.with("Origin", "http://localhost")).json()["value"], "v");
    value(&browser.with("Origin", "http://localhost:8080")).assert_refused(403, "Origin");
    value(&browser.without("Crab-Request")).assert_refused(403, "Crab-Request");
    value(&browser.with("Host", "cache.example")).assert_refused(421, "domain name");
    assert_eq!(browser.with("Origin", "null").get("/v1/vitals").status, 403);
    assert_eq!(browser.get("/v1/actions").status, 405);

    let remote = browser.with("X-Forwarded-For", "192.0.2.1");
    let others = ["/v1/session", "/v1/insight", "/v1/key?name=k", "/v1/slow", "/v1/cluster"];
    for path in VIEWS.into_iter().chain(others) {
        remote.get(path).assert_refused(403, "own machine");
    }
    // The page itself has only the login form.
    for path in ["/", "/metrics", "/health", "/ready"] {
        eventually(path, || remote.get(path).status == 200);
    }
    remote.try_login("", "any").assert_refused(403, "server.tokens");
    let local_cookie = browser.login("", "any").with("X-Forwarded-For", "192.0.2.1");
    local_cookie.get("/v1/clients").assert_refused(403, "own machine");
    value(&remote).assert_refused(403, "own machine");
    browser.get("/v1/insight?db=17").assert_refused(400, "invalid database");
    let snapshot = json!({ "action": "snapshot", "node": 0 });
    remote.post("/v1/actions", &snapshot).assert_refused(403, "own machine");
    ok(&mut admin, "ACL SETUSER ops on >pw ~* +@all");
    assert_eq!(value(&remote.login("ops", "pw")).json()["value"], "v");

    // Any user without a password needs the check of the host name.
    ok(&mut admin, "ACL SETUSER ops nopass");
    ok(&mut admin, "ACL SETUSER default >pw");
    browser.with("Host", "cache.example").try_login("ops", "").assert_refused(421, "domain name");
    assert_eq!(browser.login("ops", "").get("/v1/vitals").status, 200);
}

#[test]
fn an_unprotected_node_shows_its_dashboard_to_other_machines() {
    let (_node, _admin, browser) = start(&["server.protected=false"]);
    let remote = browser.with("X-Forwarded-For", "192.0.2.1");
    assert_eq!(remote.get("/v1/insight").json()["restricted"], false);
}

#[test]
fn values_need_permission_and_are_bounded() {
    let (_node, mut admin, browser) = start(&["server.tokens=pw"]);
    ok(&mut admin, "ACL SETUSER app on >pw ~app:* %W~drop:* db=0 +@observe +get");
    assert_eq!(call(&mut admin, &["SET", "app:long", &"x".repeat(1 << 20)]), "+OK");
    assert_eq!(ask(&mut admin, "RPUSH app:list a"), ":1");
    let app = browser.login("app", "pw");
    let value = |name: &str, db: u8| app.post("/v1/value", &json!({ "name": name, "db": db }));
    let start = "x".repeat(4096);
    let long = json!({
        "type": "string", "value": start, "length": 1 << 20, "truncated": true, "cursor": "4096",
    });
    assert_eq!(value("app:long", 0).json(), long);
    let (list, missing) = (value("app:list", 0).json(), value("app:missing", 0).json());
    assert!(list["type"] == "list" && list["value"].is_null(), "{list}");
    assert!(missing["type"] == "none" && missing["value"].is_null(), "{missing}");
    for (name, db) in [("other", 0), ("drop:1", 0), ("app:long", 1)] {
        value(name, db).assert_refused(403, "no permissions");
        app.get(&format!("/v1/key?name={name}&db={db}")).assert_refused(403, "no permissions");
    }
    ok(&mut admin, "ACL SETUSER app -get");
    value("app:long", 0).assert_refused(403, "'get' command");
    assert_eq!(app.get("/v1/key?name=app:long").json()["exists"], true);
}

#[test]
fn actions_need_the_permission_for_their_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = format!("data.dir={}", directory.path().display());
    let (node, mut admin, browser) = start(&["server.tokens=pw", &data]);
    ok(&mut admin, "ACL SETUSER ops on >pw >unused +@observe");
    let mut victim = as_user(node.connect(), "default");
    ok(&mut victim, "CLIENT SETNAME victim");
    let ops = browser.login("ops", "pw");
    let kill = ops.kill_request("victim").expect("the client");
    let snapshot = json!({ "action": "snapshot", "node": 0 });
    for path in ["/v1/plan", "/v1/actions"] {
        ops.post(path, &kill).assert_refused(403, "'client|kill'");
        ops.post(path, &snapshot).assert_refused(403, "'bgsave'");
    }
    ops.get("/v1/users").assert_refused(403, "'acl|getuser'");
    ops.get("/v1/audit").assert_refused(403, "'acl|log'");

    ok(&mut admin, "ACL SETUSER ops +@operate +acl|getuser");
    assert!(ops.post("/v1/plan", &kill).body.contains("(victim)"));
    assert_eq!(ask(&mut victim, "PING"), "+PONG");
    assert_eq!(ops.act(kill.clone()).json()["changed"], true);
    victim.expect_end();
    eventually("the client is gone", || ops.post("/v1/actions", &kill).status == 409);
    assert!(ask(&mut admin, "INFO persistence").contains("rdb_saves:0"));
    assert_eq!(ops.act(snapshot).json()["changed"], true);
    eventually("the snapshot", || ask(&mut admin, "INFO persistence").contains("rdb_saves:1"));
    let plan = |action: &str| ops.post("/v1/plan", &json!({ "action": action, "node": 1 }));
    plan("drain").assert_refused(409, "does not belong to a cluster");
    plan("flush").assert_refused(400, "unknown action");
    plan("move").assert_refused(400, "slots");

    browser.try_login("ops", "wrong-pw").assert_refused(401, "wrong");
    let entries = browser.with("Authorization", "Bearer pw").get("/v1/audit").json();
    let login = &entries[0];
    assert!(login["command"] == "AUTHORIZATION" && login["kind"] == "login", "{login}");
    assert!(login["at"].as_str().is_some_and(|at| at.ends_with('Z')), "{login}");
    assert!(!entries.to_string().contains("wrong-pw"));
    for (command, outcome) in
        [("LOGIN", "ok"), ("LOGIN", "WRONGPASS"), ("BGSAVE", "NOPERM"), ("BGSAVE", "ok")]
    {
        let mut all = entries.as_array().expect("entries").iter();
        let is_recorded = all.any(|entry| {
            (entry["via"] == "dashboard" && entry["user"] == "ops" && entry["command"] == command)
                && entry["outcome"].as_str().is_some_and(|text| text.starts_with(outcome))
        });
        assert!(is_recorded, "{command} {outcome}: {entries}");
    }

    let users = ops.get("/v1/users").json();
    let passwords = &users[1]["passwords"];
    assert!(passwords[0]["last_used_ms"].is_u64() && passwords[1]["last_used_ms"].is_null());
    assert!(users[1]["name"] == "ops" && !users.to_string().contains('#'), "{users}");
}
