//! Commands in pinned databases on a real cluster, through their primary and through other nodes.

use std::io::{BufRead, BufReader, Read, Write};
use std::thread;
use testkit::database_scenarios::{check, run_all};
use testkit::nodes::Nodes;

#[test]
fn pinned_databases_behave_the_same_on_every_node() {
    let nodes = Nodes::steady();
    for number in 1..=3 {
        run_all(cfg!(feature = "scripts"), &|| nodes.plain(number));
    }

    // A connection that redirects forwards while it has a pinned database selected.
    let mut moved = 0;
    for number in 1..=3 {
        let client = &mut nodes.client(number);
        check(client, "SELECT 5|MSET a 1 b 2|SUNION c d|SELECT 0", "+OK|+OK|*0|+OK");
        client.send("GET a\r\n");
        moved += usize::from(client.line().starts_with("-MOVED "));
        client.send("SELECT 5\r\nWATCH a\r\nSELECT 0\r\nMULTI\r\nEXEC\r\n");
        client.skip(4);
        assert!(client.line().starts_with('*'), "the slot of a pinned database is never shown");

        // No node has all of database 0.
        client.send("SELECT 5\r\nMULTI\r\nFLUSHALL\r\nSET a 9\r\nEXEC\r\n");
        client.skip(4);
        assert!(client.line().starts_with('-'));
        check(client, "GET a", "$1|1");
    }
    assert_eq!(moved, 2);

    let apart = "-ERR source and destination databases must be pinned to the same node";
    check(&mut nodes.plain(1), "MOVE a 5|SELECT 5|MOVE a 0", &format!("{apart}|+OK|{apart}"));
}

#[test]
fn a_node_that_stops_delivers_the_jobs_that_it_has_popped() {
    const JOBS: usize = 200_000;
    let mut nodes = Nodes::steady();
    let producer = &mut nodes.plain(1);
    check(producer, "SELECT 1", "+OK");
    for batch in 1..=JOBS / 10_000 {
        check(producer, &format!("RPUSH jobs{}", " j".repeat(10_000)), &format!(":{batch}0000"));
    }
    let consume = |key: &'static str| {
        let mut client = nodes.plain(3);
        check(&mut client, "SELECT 1", "+OK");
        thread::spawn(move || {
            let (mut replies, command) =
                (BufReader::new(client.stream()), format!("BRPOP {key} 0\r\n"));
            let pop = |_: &usize| {
                let is_sent = replies.get_mut().write_all(command.as_bytes()).is_ok();
                let lines = replies.by_ref().lines().take(5).map_while(Result::ok);
                is_sent && lines.last().is_some_and(|line| line == "j")
            };
            (0..JOBS).take_while(pop).count()
        })
    };
    let consumers: Vec<_> = ["jobs"; 16].into_iter().chain(["empty"]).map(consume).collect();
    nodes.stop(3);
    let popped: usize = consumers.into_iter().map(|it| it.join().expect("no panic")).sum();
    assert!(popped > 0);
    check(producer, "LLEN jobs", &format!(":{}", JOBS - popped));
}
