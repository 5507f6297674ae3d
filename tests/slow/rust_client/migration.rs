//! Batches while a Redis cluster migrates a slot.

use super::{connect, run, url};
use testkit::ports::free_port;
use testkit::{Redis, eventually};

/// How often the server has read from a socket.
fn reads(server: &Redis) -> i64 {
    let info = server.client().text(&["INFO", "stats"]);
    let count = info.lines().find_map(|line| line.strip_prefix("total_reads_processed:"));
    count.and_then(|it| it.parse().ok()).expect("a number")
}

#[test]
fn redirected_commands_of_a_batch_are_sent_together() {
    let Some(program) = Redis::reference() else { return };
    let buses = [free_port(), free_port()];
    let [source, target] = &buses.map(|bus| {
        Redis::start_program(&program, &format!("--cluster-enabled yes --cluster-port {bus}"))
    });
    let accept = |server: &Redis, command: &str| {
        server.client().check(&command.split(' ').collect::<Vec<_>>(), "+OK\r\n");
    };
    accept(source, "CLUSTER ADDSLOTSRANGE 1 16383");
    accept(target, "CLUSTER ADDSLOTS 0");
    accept(source, &format!("CLUSTER MEET 127.0.0.1 {} {}", target.port, buses[1]));
    let [from, to] = [source, target].map(|server| {
        eventually("a cluster", || server.client().text(&["CLUSTER", "INFO"]).contains("state:ok"));
        server.client().text(&["CLUSTER", "MYID"])
    });
    accept(source, "SET {foo}old 0");
    accept(target, &format!("CLUSTER SETSLOT 12182 IMPORTING {from}"));
    accept(source, &format!("CLUSTER SETSLOT 12182 MIGRATING {to}"));
    run(async {
        let client = connect(&url(source.port)).await?;
        let mut batch = client.batch();
        batch.extend(
            ["{foo}new", "{foo}old"].repeat(500).iter().map(|it| client.command("INCR").key(it)),
        );
        let count_from = async |first: i64| {
            let before = reads(target);
            for (reply, at) in batch.send().await.expect("replies").into_iter().zip(0..) {
                assert_eq!(reply.map(|it| it.as_i64()), Ok(Some(first + at / 2)));
            }
            assert!(reads(target) - before < 100);
        };
        count_from(1).await;
        accept(source, &format!("MIGRATE 127.0.0.1 {} {{foo}}old 0 60000", target.port));
        for server in [target, source] {
            accept(server, &format!("CLUSTER SETSLOT 12182 NODE {to}"));
        }
        count_from(501).await;
        Ok(())
    });
}
