//! Who may use the REST API: users, web pages, addresses, certificates, and clients of nginx.

use crate::rest_api::start;
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command};
use testkit::certificates::Pki;
use testkit::ports::free_port;
use testkit::rest::Http;
use testkit::{eventually, require_program};

const USER: &str = "server.users=app on >secret ~app:* +get +set +incrby cert:app";
/// `app:secret`.
const APP: &str = "Authorization: Basic YXBwOnNlY3JldA==";
const TOKENS: &str = "server.tokens=a-token-that-is-long-enough";
const TOKEN: &str = "Authorization: Bearer a-token-that-is-long-enough";

#[test]
fn each_request_has_its_own_user() {
    let (_node, port) = start(&[TOKENS, USER]);
    let mut http = Http::connect(port);
    assert_eq!(http.status("PUT /v1/keys/other", &[TOKEN], "1"), 204);
    assert_eq!(http.status("GET /v1/keys/other", &[], ""), 401);
    assert_eq!(http.status("GET /v1/keys/other", &["Authorization: Bearer wrong"], ""), 401);
    assert_eq!(http.status("PUT /v1/keys/app:a", &[APP], "1"), 204);
    assert_eq!(http.status("GET /v1/keys/app:a", &[APP], ""), 200);
    assert_eq!(http.status("POST /v1/counters/app:n", &[APP], r#"{"ttl":"1h"}"#), 403);
    assert_eq!(http.call("POST /v1/counters/app:n", &[APP], "").json()["value"], 1);
    let mut admin = Http::connect(port);
    let log = admin.command(&[TOKEN], &["ACL", "LOG"]).json();
    assert_eq!(log["result"].as_array().map(Vec::len), Some(1), "only the wrong token: {log}");
    assert_eq!(http.status("GET /v1/keys/other", &[APP], ""), 403);
    // The user may not run SELECT or MULTI, so nothing behind them may run.
    assert_eq!(http.status("PUT /v1/keys/app:a?db=1", &[APP], "2"), 403);
    assert_eq!(http.status("POST /v1/commands/multi-exec", &[APP], r#"[["SET","app:a",2]]"#), 403);
    assert_eq!(http.call("GET /v1/keys/app:a", &[APP], "").body, b"1");
    assert_eq!(admin.command(&[TOKEN], &["ACL", "SETUSER", "app", "<secret"]).status, 200);
    assert_eq!(http.status("GET /v1/keys/app:a", &[APP], ""), 401);
}

#[test]
fn earlier_requests_do_not_change_what_a_user_may_do() {
    for (rules, in_database_0) in [("db=4", 403), ("-select +select|4", 404)] {
        let (_node, port) = start(&[&format!("server.users=app on >secret ~* &* +@all {rules}")]);
        let mut http = Http::connect(port);
        for _ in 0..2 {
            assert_eq!(http.status("GET /v1/keys/a", &[APP], ""), in_database_0, "{rules}");
            assert_eq!(http.status("PUT /v1/keys/a?db=4", &[APP], "1"), 204);
            assert_eq!(http.status("POST /v1/tickets", &[APP], r#"{"channels":["a"]}"#), 201);
            assert_eq!(http.status("GET /v1/keys/a?db=4", &[APP], ""), 200);
            assert_eq!(http.status("GET /v1/keys/a?db=5", &[APP], ""), 403);
            assert_eq!(http.status("GET /v1/keys/a?db=4", &[APP], ""), 200);
        }
    }
}

#[test]
fn only_the_commands_of_a_request_take_tokens() {
    let (_node, port) =
        start(&["server.users=app on >secret ~* &* +@all rate:4/s", "guard.wait=0s"]);
    let mut http = Http::connect(port);
    assert_eq!(http.status("POST /v1/tickets", &[APP], r#"{"channels":["a"]}"#), 201);
    for database in [2, 0, 3] {
        assert_eq!(http.status(&format!("PUT /v1/keys/a?db={database}"), &[APP], "1"), 204);
    }
}

#[test]
fn limits_of_a_user_apply() {
    let (_node, port) = start(&[&format!("{USER} rate:2/s connections:1"), "guard.wait=0s"]);
    let mut http = Http::connect(port);
    assert_eq!(http.status("GET /v1/keys/app:a", &[APP], ""), 404);
    assert_eq!(Http::connect(port).status("GET /v1/keys/app:a", &[APP], ""), 429);
    let mut responses = (0..1000).map(|_| http.call("GET /v1/keys/app:a", &[APP], ""));
    let throttled = responses.find(|response| response.status == 429).expect("a refusal");
    assert_eq!(throttled.json()["code"], "THROTTLED");
    assert_eq!(throttled.header("retry-after"), Some("1"));
}

#[test]
fn foreign_web_pages_are_refused() {
    let (node, port) = start(&["api.origins=https://app.example"]);
    let mut http = Http::connect(port);
    for (headers, status) in [
        (&["Origin: https://other.example"][..], 403),
        (&["Origin: null"], 403),
        (&["Host: other.example", "Origin: http://other.example"], 421),
        (&["Host: other.example", "Authorization: Bearer any"], 421),
        (&["X-Forwarded-For: 192.0.2.1"], 401),
    ] {
        let refused = http.call("POST /v1/counters/n", headers, "");
        assert_eq!((refused.status, refused.header("access-control-allow-origin")), (status, None));
    }
    node.connect().check(&["DBSIZE"], ":0\r\n");
    let listed = ["Origin: https://app.example"];
    let preflight = http.call("OPTIONS /v1/keys/a", &listed, "");
    assert!(preflight.header("access-control-allow-methods").is_some_and(|it| it.contains("PUT")));
    for response in [preflight, http.call("GET /v1/keys/a", &listed, "")] {
        assert_eq!(response.header("access-control-allow-origin"), Some("https://app.example"));
    }
}

#[test]
fn a_protected_node_needs_a_password_beyond_loopback() {
    let sets = ["api.port=8000", "api.bind=192.0.2.1"].map(String::from);
    let config =
        crabcache_common::config::Config::load(None, std::iter::empty(), &sets).expect("valid");
    let refusal =
        crabcache_common::security::check_listeners(&config, false).expect_err("no password");
    assert!(refusal.contains("192.0.2.1"), "{refusal}");
    assert!(crabcache_common::security::requires_password(&config, false));
}

#[test]
fn only_trusted_proxies_report_addresses() {
    let (_node, port) = start(&[TOKENS, "guard.deny=192.0.2.9"]);
    let mut http = Http::connect(port);
    let info = |http: &mut Http, addresses: &str| {
        let headers = [TOKEN, &format!("X-Forwarded-For: {addresses}")];
        http.command(&headers, &["CLIENT", "INFO"]).json().to_string()
    };
    assert!(info(&mut http, "192.0.2.9").contains(" addr=127.0.0.1:"));
    http.command(&[TOKEN], &["CONFIG", "SET", "guard.trusted_proxies", "127.0.0.1,10.0.0.1"]);
    assert!(info(&mut http, "192.0.2.9, 192.0.2.1, 10.0.0.1").contains(" addr=192.0.2.1:"));
    assert!(info(&mut http, "192.0.2.2").contains(" addr=192.0.2.2:"));
    assert!(info(&mut http, "192.0.2.1, 192.0.2.9").contains("\"status\":403"));
    assert!(info(&mut http, "unknown").contains("\"status\":400"));
}

#[test]
fn client_certificates_are_required_and_select_the_user() {
    let pki = Pki::new();
    let files = pki.settings();
    pki.issue("Billing Service", 2100);
    let users = format!("{USER} cert:Billing%20Service");
    let mut sets =
        vec![TOKENS, &users, "tls.enable_on=api", "tls.clients=required", "tls.users=cn"];
    sets.extend(files.iter().map(String::as_str));
    let (_node, port) = start(&sets);
    let get = |name, key: &str| {
        let request = format!("GET /v1/keys/{key} HTTP/1.1\r\nConnection: close\r\n\r\n");
        pki.connect(port, name).exchange(&request)
    };
    assert!(get(None, "app:a").is_err());
    assert!(get(Some("app"), "app:a").expect("a response").starts_with("HTTP/1.1 404"));
    let spaced = get(Some("Billing Service"), "app:a").expect("a response");
    assert!(spaced.starts_with("HTTP/1.1 404"), "{spaced}");
    assert!(get(Some("app"), "other").expect("a response").starts_with("HTTP/1.1 403"));
}

struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_nginx_example_works() {
    if !require_program("nginx") {
        return;
    }
    let (_node, api) = start(&[TOKENS, "guard.trusted_proxies=127.0.0.1"]);
    let (pki, port) = (Pki::new(), free_port());
    let mut example = include_str!("../../docker/nginx.conf")
        .replace("listen 443", &format!("listen 127.0.0.1:{port}"))
        .replace("tls/cert.pem", &pki.path("server.crt"))
        .replace("tls/key.pem", &pki.path("server.key"));
    for node in ["crab1:8000", "crab2:8000", "crab3:8000"] {
        example = example.replace(node, &format!("127.0.0.1:{api}"));
    }
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = paths.map(|name| format!("{name}_temp_path {name};")).concat();
    let main = "daemon off; master_process off; pid nginx.pid; events {}";
    pki.write("nginx.conf", format!("{main} http {{ access_log off; {paths}\n{example} }}"));
    let mut nginx = Command::new("nginx");
    nginx.args(["-e", "stderr", "-p", &pki.path(""), "-c", &pki.path("nginx.conf")]);
    let _nginx = Nginx(nginx.spawn().expect("nginx runs"));
    eventually("nginx", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
    let call = |line: &str, header: &str, body: &str| {
        let head = format!("Host: cache.example\r\nConnection: close\r\n{header}");
        let length = body.len();
        let request =
            format!("{line} HTTP/1.1\r\n{head}\r\nContent-Length: {length}\r\n\r\n{body}");
        pki.connect(port, None).exchange(&request).expect("a response")
    };
    assert!(call("PUT /v1/keys/a//b%2F%0A", TOKEN, "value").starts_with("HTTP/1.1 204"));
    assert_eq!(Http::connect(api).command(&[TOKEN], &["GET", "a//b/\n"]).json()["result"], "value");
    assert!(call("GET /v1/keys/a", "Accept: */*", "").starts_with("HTTP/1.1 401"));
    assert!(call("POST /v1/commands", TOKEN, r#"["CLIENT","INFO"]"#).contains("=127.0.0.1:0 "));
}

#[test]
fn audit_entries_have_the_request_id() {
    let (node, port) = start(&[TOKENS, USER]);
    let mut http = Http::connect(port);
    for (id, login, words) in [
        ("login", APP, "GET app:a"),
        ("denial", APP, "GET b"),
        ("token", TOKEN, "PING"),
        ("flush", TOKEN, "FLUSHDB"),
        ("change", TOKEN, "SLOWLOG RESET"),
    ] {
        http.command(
            &[login, &format!("X-Request-Id: {id}")],
            &words.split(' ').collect::<Vec<_>>(),
        );
        node.logged(&format!(r#""request_id":"{id}""#));
    }
}

#[test]
fn clients_that_do_not_read_lock_nobody_out() {
    let (_node, port) = start(&["memory.max_memory=1GiB"]);
    let (mut http, value) = (Http::connect(port), vec![7; 60 << 20]);
    assert_eq!(http.call("PUT /v1/keys/huge", &[], &value).status, 204);
    let _stalled = [(); 2].map(|()| {
        let mut stalled = Http::connect(port);
        stalled.send("GET /v1/keys/huge", &[], "");
        assert_eq!(stalled.receive(false).status, 200);
        stalled
    });
    assert!(http.call("GET /v1/keys/huge", &[], "").body == value);
}
