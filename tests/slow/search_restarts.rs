//! Search during a rolling restart, with an index whose build outlasts the timeout of a query.

mod quiet {
    use std::thread;
    use testkit::nodes::Nodes;
    use testkit::{eventually, resp};

    const DOCUMENTS: usize = 120_000;
    const QUERY: [&str; 8] = ["FT.SEARCH", "i", "@n:[5 5]", "LIMIT", "0", "0", "TIMEOUT", "2000"];

    fn document(n: usize) -> Vec<u8> {
        let words = (1..=50).map(|at| format!("w{} ", n * at % 49_999));
        let (key, text) = (format!("doc:{n}"), String::from_iter(words));
        resp(&["HSET", &key, "n", &(n % 1000).to_string(), "t", &text])
    }

    #[test]
    fn no_query_fails_or_waits_for_a_build() {
        let settings = ["wal.policy=async", "memory.max_memory=1GiB"];
        let mut nodes = Nodes::with_default_timeouts(3, &settings);
        let mut client = nodes.plain(1);
        client.check(&["FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "t", "TEXT"], "+OK\r\n");
        for first in (0..DOCUMENTS).step_by(500) {
            client.send((first..first + 500).flat_map(document).collect::<Vec<u8>>());
            client.expect(":2\r\n".repeat(500));
        }
        nodes.until_well();
        let count = format!("*1\r\n:{}\r\n", DOCUMENTS / 1000);
        for number in 1..=3 {
            let mut client = nodes.plain(number % 3 + 1);
            thread::scope(|threads| {
                let restart = threads.spawn(|| {
                    nodes.stop(number);
                    nodes.start_one(number);
                    eventually("a node that is ready", || nodes.is(number, "--ready"));
                    nodes.until_well();
                });
                eventually("the end of the restart", || {
                    let is_done = restart.is_finished();
                    client.check(&QUERY, &count);
                    is_done
                });
            });
        }
    }
}
