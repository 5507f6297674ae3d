//! Memcached clients in a cluster: forwarding, users, failover and resync.

use testkit::memcached::{GET, ask, call, check, connect, contents, fill, listener};
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{acl, eventually};

#[test]
fn any_node_serves_all_keys_also_after_failover_and_resync() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    let (ports, pinned) = ([(); 3].map(|()| free_port()), [(); 3].map(|()| free_port()));
    let start = |nodes: &mut Nodes, i: usize| {
        let more = format!(", pinned 127.0.0.1:{} memcached database 3", pinned[i]);
        nodes.start_with_more(i as u16 + 1, &[listener(ports[i], &more)]);
    };
    (0..3).for_each(|i| start(&mut nodes, i));
    nodes.until_well();
    nodes.steady_from_now();
    nodes.hurry();
    let mut client = connect(ports[0]);
    fill(&mut client, "k");
    fill(&mut connect(pinned[1]), "p");
    let all = |i: usize| {
        [contents(&mut connect(ports[i]), "k"), contents(&mut connect(pinned[i]), "p")].concat()
    };
    let expected = all(0);
    assert!(all(1) == expected && all(2) == expected);
    check(&mut client, "get p1", "END");

    // Replies keep their order, whichever node has a key.
    let sets: Vec<_> = (0..300).map(|i| format!("set n{i} {i} 0 1 noreply|v")).collect();
    let keys: String = (0..300).map(|i| format!(" n{i} missing{i}")).collect();
    let values: String = (0..300).map(|i| format!("VALUE n{i} {i} 1|v|")).collect();
    check(&mut client, &format!("{}|get{keys}", sets.join("|")), &format!("{values}END"));
    let mut binary = nodes.client(2);
    for i in 0..20 {
        let found = call(&mut binary, GET, [b"", format!("n{i}").as_bytes(), b""]);
        assert_eq!(found.parts.concat(), [0, 0, 0, i, b'v']);
    }

    // Each node lists all keys, but counts only its own.
    let mut counted = 0;
    for (port, pinned) in ports.into_iter().zip(pinned) {
        assert_eq!(ask(&mut connect(port), "stats cachedump 1 0").matches("ITEM ").count(), 340);
        assert_eq!(ask(&mut connect(pinned), "stats cachedump 1 0").matches("ITEM p").count(), 40);
        let stats = ask(&mut connect(port), "stats");
        let count = stats.split('|').find_map(|line| line.strip_prefix("STAT curr_items "));
        counted += count.and_then(|count| count.parse::<usize>().ok()).expect("a number");
    }
    assert_eq!(counted, 340);

    acl::ok(&mut nodes.plain(1), "ACL SETUSER reader on >pw ~n* +get");
    assert_eq!(call(&mut binary, 0x21, [b"", b"PLAIN", b"\0reader\0pw"]).status, 0);
    for i in 0..20 {
        assert_eq!(call(&mut binary, GET, [b"", format!("n{i}").as_bytes(), b""]).status, 0);
        assert_eq!(call(&mut binary, GET, [b"", format!("k{i}").as_bytes(), b""]).status, 0x20);
    }

    // The first node returns without items, and gets them from the others. Then one of those dies.
    nodes.stop(1);
    for part in ["wal", "snapshots"] {
        let _ = std::fs::remove_dir_all(nodes.folder(1).join("data").join(part));
    }
    start(&mut nodes, 0);
    nodes.until_well();
    assert!(all(0) == expected);
    nodes.kill(2);
    eventually("all items after the failover", || all(0) == expected);
    check(&mut connect(ports[2]), &format!("flush_all|get{keys}"), "OK|END");
}
