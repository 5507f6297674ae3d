//! Finds and previews keys, and reads about indexes, in a browser on a cluster.

use super::page::Page;
use testkit::acl::ask;
use testkit::nodes::Nodes;
use testkit::{Client, require_program};

const KEYS: usize = 100_000;
const WANTED: usize = 20;

/// For each type: the command that creates a key, the type's label, and a part of its preview.
const TYPES: [(&str, &str, &str); 8] = [
    ("SET shop:string <img>text", "string", "<img>text"),
    ("RPUSH shop:list first <img>second", "list", "1<img>second"),
    ("SADD shop:set <img>member", "set", "<img>member"),
    ("ZADD shop:ranks 2.5 <img>ranked", "sorted set", "<img>ranked2.5"),
    ("HSET shop:hash price <img>free", "hash", "price<img>free"),
    ("XADD shop:stream 5-1 event <img>sold", "stream", "5-1event <img>sold"),
    (r#"JSON.SET shop:json $ {"id":9007199254740993}"#, "JSON", "\"id\": 9007199254740993"),
    ("BF.ADD shop:bloom item", "Bloom filter", "Number of items inserted1"),
];

fn fill(client: &mut Client) {
    let strings = KEYS - TYPES.len() - 1;
    let name = |n| if n < WANTED - TYPES.len() - 1 { "shop:item" } else { "page" };
    let names = Vec::from_iter((0..strings).map(|n| format!("{}:{n}", name(n))));
    for batch in names.chunks(5000) {
        let words = batch.iter().flat_map(|key| [key.as_str(), "v"]);
        client.check(&Vec::from_iter(["MSET"].into_iter().chain(words)), "+OK\r\n");
    }
    client.check(&["FT.CREATE", "<img>catalog", "SCHEMA", "price", "NUMERIC"], "+OK\r\n");
    for (line, ..) in TYPES {
        let reply = ask(client, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    client.run(&[&b"SET"[..], b"shop:<img>\xff", &[&b"\xfe"[..], &[b'a'; 5000], b"end"].concat()]);
    assert_eq!(client.number(&["DBSIZE"]), KEYS as u64);
}

fn search(page: &mut Page, pattern: &str) {
    page.fill("pattern", pattern);
    page.click("button", "Search");
}

/// Checks that nothing is wider than the window, and that no text has become markup.
#[track_caller]
fn check_layout(page: &mut Page) {
    for width in [390, 1280] {
        page.resize(width);
        let boxes = "[document.documentElement, ...document.querySelectorAll('.scroll')]";
        let fits = page.evaluate(&format!("{boxes}.every(it => it.scrollWidth <= it.clientWidth)"));
        assert_eq!(fits, true, "at {width} pixels");
    }
    let html = page.html();
    for text in ["<img", "NaN", "undefined", "[object"] {
        assert!(!html.contains(text), "{text} in {html}");
    }
}

fn check_previews(page: &mut Page) {
    for (line, label, preview) in TYPES {
        page.click("td a", line.split(' ').nth(1).expect("a key"));
        page.expect(".facts dd", label);
        page.expect(".preview", preview);
        check_layout(page);
        page.click("main a", "← Keys");
    }
    page.click("td a", r"shop:<img>\xff");
    page.expect(".preview", r"\xfeaaa");
    page.click("button", "Show more");
    page.expect(".preview", "aaaend");
    check_layout(page);
    page.click("main a", "← Keys");
}

#[test]
fn twenty_keys_are_found_among_100_000_and_each_type_has_a_preview() {
    if !require_program("chromium") {
        return;
    }
    let mut nodes = Nodes::start(3, &["cluster.replication_factor=1"]);
    fill(&mut nodes.plain(1));
    let page = &mut Page::open(nodes.http_port(1));
    page.click("nav a", "Keys");
    page.click("button:enabled", "Next");
    page.expect(".summary", "100 keys so far");
    page.expect(".toolbar", "Page 2");
    search(page, "shop:[1");
    page.expect("[role=alert]", "Invalid pattern");
    search(page, "shop:*");
    page.expect(".summary", "20 keys found");
    assert_eq!(page.texts("tbody tr").len(), WANTED);
    check_layout(page);
    check_previews(page);

    page.click("nav a", "Indexes");
    page.expect(".index h2", "<img>catalog");
    page.expect(".failure", "shop:hash");
    page.expect(".failure", "field `price` must be a number");
    check_layout(page);
    page.go("insight");
    page.expect("td a[href='#/indexes']", "<img>catalog");

    nodes.kill(3);
    page.go("keys/shop:*/0");
    page.expect(".banner", "some keys of database 0 were not searched");
    page.expect(".summary", "keys found, but some");
    page.go("indexes");
    page.expect(".banner", "Node 3");
}
