//! `lru_crawler metadump` and `stats cachedump` on one node.

use super::start;
use std::collections::BTreeSet;
use testkit::acl::ok;
use testkit::memcached::{ask, check, connect};

#[test]
fn a_long_listing_waits_for_its_reader_and_counts_no_access() {
    const KEYS: usize = 40_000;
    let (node, port) = start(&[]);
    let (mut client, mut redis) = (connect(port), node.connect());
    let key = |i: usize| format!("{i:0>250}");
    let sets: String = (0..KEYS).map(|i| format!("set {} 0 0 1 noreply|v|", key(i))).collect();
    check(&mut client, &format!("{sets}verbosity 1"), "OK");
    redis.check(&["RPUSH", "list", "a"], ":1\r\n");
    redis.check(&["SET", "x\r\nflush_all", "a"], "+OK\r\n");

    // The listing has 11 MB, of which the sockets hold only a part.
    client.send("stats cachedump 1 0\r\nmn\r\n");
    let mut lines = vec![client.line()];
    let usage = redis.text(&["INFO", "commandstats"]);
    assert!(!usage.contains(&format!("cmdstat_expiretime:calls={KEYS},")), "{usage}");
    lines.extend(std::iter::repeat_with(|| client.line()).take_while(|line| line != "END"));
    assert_eq!(client.line(), "MN");
    let listed: BTreeSet<_> = lines.iter().map(|line| line[5..255].to_owned()).collect();
    assert!(lines.len() == KEYS && listed == (0..KEYS).map(key).collect());
    assert!(ask(&mut client, "stats").contains("|STAT cmd_get 0|"));
    assert_eq!(ask(&mut client, "stats cachedump 1 300").matches("ITEM ").count(), 300);
}

#[test]
fn a_listing_has_only_the_keys_of_its_user() {
    let (node, port) = start(&[]);
    let (mut client, mut admin) = (connect(port), node.connect());
    check(&mut client, "set app:1 0 4102444800 1|a|set other 0 0 1|b", "STORED|STORED");
    ok(&mut admin, "ACL SETUSER default resetkeys ~app:*");
    let listing = ask(&mut client, "stats cachedump 1 0");
    assert!(listing.starts_with("ITEM app:1 [") && listing.ends_with(" b; 4102444800 s]|END"));
    assert_eq!(listing.matches("ITEM ").count(), 1);
    ok(&mut admin, "ACL SETUSER default -scan");
    let error = "CLIENT_ERROR NOPERM User default has no permissions to run the 'scan' command";
    check(&mut client, "lru_crawler metadump all", error);
}
