//! How many calls a SCAN with a filter needs, and how long its pages are.

use testkit::{Client, Node};

const KEYS: usize = 100_000;
const RARE: usize = 20;

/// The pages of a whole scan with these options.
fn pages(client: &mut Client, options: &str) -> Vec<Vec<String>> {
    let (mut cursor, mut pages) = ("0".to_owned(), Vec::new());
    let bulk = |client: &mut Client| {
        client.skip(1);
        client.line().trim_end().to_owned()
    };
    loop {
        client.send(format!("SCAN {cursor} {options}\n"));
        client.expect("*2\r\n");
        cursor = bulk(client);
        let count: usize = client.line()[1..].trim_end().parse().expect("a length");
        pages.push((0..count).map(|_| bulk(client)).collect());
        if cursor == "0" {
            return pages;
        }
    }
}

#[test]
fn a_filtered_scan_continues_until_it_has_count_keys() {
    let node = Node::start(&[]);
    let (mut admin, mut user) = (node.connect(), node.connect());
    let names =
        |prefix: &str, count| Vec::from_iter((0..count).map(|i| format!("{prefix}:{i:06}")));
    let (common, rare) = (names("common", KEYS), names("rare", RARE));
    for some in common.chunks(1000) {
        admin.run_all(&Vec::from_iter(some.iter().map(|key| ["SET", key, "v"])));
    }
    admin.run_all(&Vec::from_iter(rare.iter().map(|key| ["SADD", key, "v"])));
    admin.check(&["ACL", "SETUSER", "app", "on", ">secret", "~rare:*", "+scan"], "+OK\r\n");
    user.check(&["AUTH", "app", "secret"], "+OK\r\n");

    let of_admin = ["MATCH rare:*", "MATCH *are:*", "TYPE set"].map(|it| pages(&mut admin, it));
    let of_user = ["", "MATCH r*", "TYPE set"].map(|it| pages(&mut user, it));
    for pages in of_admin.into_iter().chain(of_user) {
        assert!((KEYS / 4000..KEYS / 1000).contains(&pages.len()), "{} calls", pages.len());
        let mut found = pages.concat();
        found.sort();
        assert_eq!(found, rare);
    }
    for (options, count) in [("MATCH common:*", KEYS), ("MATCH common:*0", KEYS / 10)] {
        let pages = pages(&mut admin, options);
        assert_eq!(pages.concat().len(), count);
        assert!((count / 25..=count / 10 + 1).contains(&pages.len()), "{} calls", pages.len());
    }
}
