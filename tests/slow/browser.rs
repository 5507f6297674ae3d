//! Uses the dashboard in headless Chromium: opens every page, logs in and performs an action.

mod data;
mod incident;
mod page;

use page::Page;
use std::path::Path;
use std::process::Command;
use testkit::acl::{as_user, ask, call, ok};
use testkit::nodes::{Nodes, check_answered};
use testkit::ports::free_port;
use testkit::{Client, Node, compile_library, eventually, require_program};

const MARKUP_KEY: &str = "app:<img src=x onerror=alert()>:1";
const MARKUP_CLIENT: &str = "<img>billing";

/// The routes that every user may open, each with one of its headings.
const PAGES: [(&str, &str); 11] = [
    ("metrics", "p99 latency"),
    ("traffic", "Load by group"),
    ("insight", "Key prefixes"),
    ("clients", "Top clients"),
    ("events", "Events"),
    ("keys", "Keys"),
    ("indexes", "Search indexes"),
    ("node/2", "Execution time"),
    ("playbook/busy", "One key or client"),
    ("login", "Log in"),
    ("", "Databases"),
];

/// A browser that reaches only loopback and keeps its profile in `directory`.
pub(crate) fn chromium(directory: &Path) -> Command {
    let library = directory.join("no_netlink.so");
    compile_library(include_str!("browser/no_netlink.c"), &library);
    let mut command = Command::new("env");
    command.args([
        &format!("LD_PRELOAD={}", library.display()),
        "chromium",
        "--headless",
        "--no-sandbox",
        "--no-proxy-server",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--disable-background-networking",
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        &format!("--user-data-dir={}/profile", directory.display()),
    ]);
    command
}

fn log_in(page: &mut Page, user: &str) {
    page.fill("user", user);
    page.fill("password", "pw");
    page.click_and_reload("Log in");
    page.expect("#account", user);
}

/// Opens each page, and checks that it shows no broken value, no markup of a user and no secret.
fn visit(page: &mut Page, routes: &[(&str, &str)], secrets: &[&str]) {
    for (route, heading) in routes {
        page.go(route);
        page.expect("main h2", heading);
        let html = page.html();
        for text in ["<img", "NaN", "undefined", "Infinity", "[object"].iter().chain(secrets) {
            assert!(!html.contains(text), "{text} in #/{route}: {html}");
        }
    }
}

fn cluster_with_keys() -> Nodes {
    let nodes = Nodes::start(3, &["databases.max_memory=3=16MiB"]);
    let mut client = nodes.plain(1);
    for command in [
        &["ACL", "SETUSER", "ops", "on", ">pw", "~*", "&*", "+@all"][..],
        &["ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@observe", "+@read"],
        &["SET", MARKUP_KEY, "<img>value"],
        &["SET", "payroll:1", "v"],
        &["SELECT", "16"],
        &["SET", "jobs", "v"],
    ] {
        check_answered(&mut client, command, "+OK\r\n");
    }
    nodes
}

fn check_overview(page: &mut Page) {
    page.expect("#asked", "as seen by node");
    page.expect("tr:has([href='#/node/3'])", env!("CARGO_PKG_VERSION"));
    // Replicas do not count.
    page.expect("h2", "Databases 3 keys");
    page.expect("tr:has([href='#/insight/0'])", "spread over the nodes");
    page.expect("tr:has([href='#/insight/3'])", "16.0 MiB");
}

fn check_insight_and_lookup(page: &mut Page) {
    page.click("nav a", "Insight");
    page.click("button", "Scan now");
    page.expect("td.prefix", "payroll:*");
    page.expect("td.prefix", "app:<img src=x onerror=alert()>:*");
    page.click("th button", "no TTL");
    page.expect("th[aria-sort]", "no TTL");
    page.click("td a", MARKUP_KEY);
    page.expect(".preview", "<img>value");

    page.click("nav a", "Keys");
    page.fill("pattern", "jobs");
    page.click("button", "Look up");
    page.expect("[role=alert]", "does not exist in database 0, but it exists in database 16");
    page.click("[role=alert] a", "database 16");
    page.expect(".facts dd", "16");
}

fn check_slow_commands(page: &mut Page, nodes: &Nodes, client: &mut Client) {
    let set_threshold = |micros: i32| {
        let line = format!("CONFIG SET slowlog-log-slower-than {micros}");
        (1..=3).for_each(|node| ok(&mut nodes.client(node), &line));
    };
    (1..=3).for_each(|node| ok(&mut nodes.client(node), "SLOWLOG RESET"));
    set_threshold(0);
    check_answered(client, &["STRLEN", MARKUP_KEY], ":10\r\n");
    set_threshold(-1);
    let address = client.stream().local_addr().expect("an address");
    page.go("traffic");
    page.expect("td", &format!("STRLEN {MARKUP_KEY}{MARKUP_CLIENT} {address} as app"));
}

#[test]
fn an_operator_and_a_restricted_user_open_every_page() {
    if !require_program("chromium") {
        return;
    }
    let nodes = cluster_with_keys();
    let forwards = |node: &u16| call(&mut nodes.client(*node), &["EXISTS", MARKUP_KEY]) != ":1";
    let forwarder = (1..=3).find(forwards).unwrap();
    let mut client = as_user(nodes.plain(forwarder), "app");
    client.run(&["HELLO", "2", "SETNAME", MARKUP_CLIENT]);
    let page = &mut Page::open(nodes.http_port(forwarder));
    page.click("#account a", "Log in");
    log_in(page, "ops");
    check_overview(page);
    check_insight_and_lookup(page);
    check_slow_commands(page, &nodes, &mut client);
    visit(page, &PAGES, &[]);
    visit(page, &[("users", "Users"), ("actions", "Move slots")], &[]);

    page.go("clients");
    let address = client.stream().local_addr().unwrap();
    let kill = format!("button[title$='{address}']");
    page.expect(&format!("tr:has({kill}) td"), "app");
    page.click(&kill, "Kill");
    page.click("dialog form button", "Kill");
    client.expect_end();

    page.click_and_reload("Log out");
    page.click("#account a", "Log in");
    log_in(page, "app");
    page.go("insight");
    page.expect("td.prefix", "app:");
    page.expect("td.prefix", "(hidden)");
    visit(page, &PAGES, &["payroll"]);
    page.go("keys");
    page.expect(".summary", "1 key found");
    page.expect("td a", MARKUP_KEY);

    let revoke = ["ACL", "SETUSER", "app", "-crabcache|insight"];
    check_answered(&mut nodes.plain(1), &revoke, "+OK\r\n");
    page.go("insight");
    page.expect("main p", "+crabcache|insight");
    visit(page, &[("", "Databases")], &[]);
}

#[test]
fn a_single_node_asks_for_a_password_and_shows_a_full_database() {
    if !require_program("chromium") {
        return;
    }
    let port = free_port();
    let node = Node::start(&[
        &format!("http.port={port}"),
        "memory.max_memory=64MiB",
        "databases.max_memory=1=8MiB",
    ]);
    let mut client = node.connect();
    ok(&mut client, "ACL SETUSER default >pw");
    let page = &mut Page::open(port);
    page.fill("password", "wrong");
    page.click("button", "Log in");
    page.expect("[role=alert]", "password");
    log_in(page, "default");
    page.expect("h2", "Databases 0 keys");
    page.go("insight");
    page.expect("main p", "No keys");

    ok(&mut client, "SET page:1 v");
    eventually("the chart", || {
        client.run_all(&[["GET", "page:1"]; 100]);
        page.html().contains("Estimated hit ratio")
    });

    page.go("");
    ok(&mut client, "SELECT 1");
    let push = format!("RPUSH jobs {}", "x".repeat(100_000));
    assert!((0..1000).any(|_| ask(&mut client, &push).starts_with("-OOM")));
    page.expect("tr:has([href='#/insight/1']) .badge.bad", "1");
    page.expect(".banner.bad", "");
}
