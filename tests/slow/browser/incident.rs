//! What an operator uses in an incident: the charts, and the page of a dead node.

use super::page::Page;
use serde_json::Value;
use testkit::dashboard::Browser;
use testkit::nodes::Nodes;
use testkit::{Client, crabcache, eventually, require_program};

const CLIENTS: &str = "[data-chart=clients]";
const PHONE_WIDTH: u32 = 375;

/// The five latest even minutes, as the browser's clock shows them.
const EVEN_MINUTES: &str = "[8, 6, 4, 2, 0].map(ago => ago + new Date().getMinutes() % 2)
    .map(ago => new Date(Date.now() - ago * 60000).toTimeString().slice(0, 5)).join()";

fn now_ms(page: &mut Page) -> u64 {
    page.evaluate("Date.now()").as_f64().expect("a time") as u64
}

fn clock(page: &mut Page, ms: u64) -> String {
    let time = page.evaluate(&format!("new Date({ms}).toTimeString().slice(0, 8)"));
    time.as_str().expect("a time").to_owned()
}

/// Waits until a node reports since when node 3 is down.
fn down_since_ms(nodes: &Nodes, asked: u16) -> u64 {
    let mut since = None;
    eventually("the outage", || {
        let vitals: Value = Browser::new(nodes.http_port(asked)).get("/v1/vitals").json();
        since = vitals["members"][2]["down"]["since_ms"].as_u64();
        since.is_some()
    });
    since.expect("a time")
}

fn assert_fits_the_window(page: &mut Page) {
    assert_eq!(page.evaluate("document.documentElement.scrollWidth <= innerWidth"), true);
}

/// Points at the latest values of the chart of clients, where node 2 has 30 to 40.
fn check_readout(page: &mut Page) {
    eventually("the readout", || {
        let [_, top, right, _] = page.edges(CLIENTS, "");
        page.point_at(right - 1.0, top + 50.0);
        let rows = page.texts(&format!("{CLIENTS} .readout .reading"));
        let highest = rows.first().and_then(|row| row.strip_prefix("node 2 (127.0.0.1)"));
        rows.len() == 3 && highest.is_some_and(|count| count.len() == 2 && count.starts_with('3'))
    });
    assert_fits_the_window(page);
}

fn check_axes(page: &mut Page) {
    let labels = |page: &mut Page, axis: &str| page.texts(&format!("{CLIENTS} .{axis} text"));
    eventually("the value axis", || labels(page, "value-axis") == ["0", "10", "20", "30", "40"]);
    eventually("the time axis", || {
        page.evaluate(EVEN_MINUTES) == labels(page, "time-axis").join(",")
    });
    eventually("node 2's point between the ticks for 30 and 40", || {
        check_readout(page);
        let mut middle = |selector: &str, text: &str| {
            let [_, top, _, bottom] = page.edges(&format!("{CLIENTS} {selector}"), text);
            top.midpoint(bottom)
        };
        let between = middle(".value-axis text", "40")..middle(".value-axis text", "30");
        between.contains(&middle("circle", ""))
    });
    eventually("the readout's time to match the tick under the pointer", || {
        let Some(tick) = labels(page, "time-axis").into_iter().nth(1) else { return false };
        let [left, top, right, _] = page.edges(&format!("{CLIENTS} .time-axis text"), &tick);
        page.point_at(left.midpoint(right) + 8.0, top - 50.0);
        page.texts(".readout time").concat().contains(&format!("{tick}:"))
    });
}

/// The map disappears soon after the last command, so commands are sent during every check.
fn check_heatmap(page: &mut Page, client: &mut Client) {
    page.go("traffic");
    let mut expect = |selector: &str, holds: fn(Vec<String>) -> bool| {
        eventually(selector, || {
            client.run_all(&[["GET", "foo"]; 500]);
            holds(page.texts(selector))
        });
    };
    // The key is in slot 12182, which belongs to group 761.
    expect(".heatmap td", |cells| cells.starts_with(&["761".into(), "12176-12191".into()]));
    expect(".heatmap td a", |links| links.concat().contains("(127.0.0.1)"));
    expect(".heatmap p a", |links| links.concat().contains("node 3 (127.0.0.1)"));
    expect(".heatmap .legend", |legend| legend.concat().contains("ops/s:0≤ "));
    expect(".squares i", |squares| squares.len() == 1024);
}

#[test]
fn charts_have_axes_a_readout_and_a_line_for_each_node() {
    if !require_program("chromium") {
        return;
    }
    let nodes = Nodes::start(3, &[]);
    let mut clients: Vec<_> = (0..35).map(|_| nodes.plain(2)).collect();
    let page = &mut Page::open(nodes.http_port(1));
    page.resize(1280);
    page.click("nav a", "Metrics");
    check_axes(page);
    eventually("three lines", || page.texts(&format!("{CLIENTS} .lines path")).len() == 3);
    page.resize(PHONE_WIDTH);
    check_readout(page);
    page.click(".choices button", "node 2");
    eventually("two lines", || page.texts(&format!("{CLIENTS} .lines path")).len() == 2);
    check_heatmap(page, &mut clients[0]);
}

/// Checks the other pages that mention node 3 while it is down.
fn check_mentions(page: &mut Page, since_ms: u64) {
    let since = clock(page, since_ms);
    page.go("");
    page.expect(".banner", "Node 3 (127.0.0.1) is down");
    page.expect(".banner", &since);
    page.expect("tr:has(.badge.bad) td", "node 3 (127.0.0.1)");
    page.go("actions");
    page.expect("tr:has([title='forget node 3']) td", "node 3 (127.0.0.1)");
    page.go("metrics");
    page.expect(&format!("{CLIENTS} svg.mark.bad"), "");
    eventually("the outage in the readout for its time", || {
        let [left, top, right, _] = page.edges(CLIENTS, "");
        let age = (now_ms(page) - since_ms) as f64 / 600_000.0;
        page.point_at(right - 1.0 - age * (right - left), top + 50.0);
        page.texts(".readout .event").concat().contains("Node 3 (127.0.0.1) is down")
    });
    page.go("events");
    page.click("td a[href='#/playbook/node_down']", "playbook");
    page.expect(".book code", "crabcache cluster forget 3");
    page.click(".book a", "groups_unserved");
    page.expect("h2", "CrabGroupsUnserved");
}

#[test]
fn a_dead_nodes_page_has_its_time_its_host_and_a_command_that_works() {
    if !require_program("chromium") {
        return;
    }
    let mut nodes = Nodes::start(3, &[]);
    let page = &mut Page::open(nodes.http_port(1));
    page.resize(1280);
    page.expect("tr:has([href='#/node/3'])", env!("CARGO_PKG_VERSION"));
    let killed_ms = now_ms(page);
    nodes.kill(3);
    let since_ms = down_since_ms(&nodes, 1);
    assert!((killed_ms..=now_ms(page)).contains(&since_ms), "{killed_ms} {since_ms}");
    check_mentions(page, since_ms);

    page.resize(PHONE_WIDTH);
    page.go("node/3");
    page.expect("h1", "Node 3 (127.0.0.1) is down");
    let since = clock(page, since_ms);
    page.expect(".banner p", &since);
    page.expect("dd", &format!("127.0.0.1:{}", nodes.port(3)));
    page.expect("h2", "Until its last report");
    let command = format!("crabcache cluster forget 3 --address 127.0.0.1:{}", nodes.port(1));
    eventually("the commands", || {
        let shown = page.texts("pre");
        shown.contains(&command) && shown.get(1) == Some(&command.replace("forget", "replace"))
    });
    assert_fits_the_window(page);
    let words: Vec<&str> = command.split(' ').skip(1).collect();
    eventually("the removal", || {
        crabcache(&words).output().expect("it runs");
        page.texts("h2") == ["Unknown node"]
    });
}

#[test]
fn the_time_of_an_outage_survives_a_second_failure_and_a_restart() {
    if !require_program("chromium") {
        return;
    }
    let mut nodes = Nodes::start(3, &[]);
    nodes.kill(3);
    let since_ms = down_since_ms(&nodes, 1);
    nodes.kill(2);
    let page = &mut Page::open(nodes.http_port(1));
    page.expect("#asked", "as seen by node 1");
    page.go("node/3");
    page.expect("h1", "Node 3 (127.0.0.1) is unreachable");
    let since = clock(page, since_ms);
    page.expect(".banner p", &since);
    page.expect(".steps", "has no majority");
    assert!(!page.texts("pre").concat().contains("forget"));

    nodes.start_one(2);
    eventually("node 2 to serve", || nodes.status(2).is_some());
    eventually("node 2 to learn the time", || down_since_ms(&nodes, 2) == since_ms);
}
