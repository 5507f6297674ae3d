//! The order in which blocked clients and the clients that wake them are served.

use testkit::{Client, Node};

fn block(node: &Node, count: usize, command: &[&str]) -> Client {
    let mut client = node.connect();
    client.send_command(command);
    let blocked = format!("blocked_clients:{count}\r\n");
    node.until(&blocked, |admin| admin.text(&["INFO", "clients"]).contains(&blocked));
    client
}

#[test]
fn all_woken_clients_go_before_the_next_command() {
    let node = Node::start(&[]);
    let mut waiters = [1, 2].map(|count| block(&node, count, &["BLPOP", "q", "0"]));
    let mut producer = node.connect();
    producer.send("RPUSH q a b c\nLRANGE q 0 -1\n");
    producer.expect(":3\r\n*1\r\n$1\r\nc\r\n");
    waiters[0].expect("*2\r\n$1\r\nq\r\n$1\r\na\r\n");
    waiters[1].expect("*2\r\n$1\r\nq\r\n$1\r\nb\r\n");
}

#[test]
fn a_pipeline_of_pushes_does_not_cost_a_write_for_each_reply() {
    let node = Node::start(&[]);
    let mut waiters: Vec<_> =
        (1..=20).map(|count| block(&node, count, &["BLPOP", "q", "0"])).collect();
    let mut producer = node.connect();
    let before = producer.info("total_writes_processed");
    producer.send("RPUSH q a\n".repeat(20));
    producer.expect(":1\r\n".repeat(20));
    waiters.iter_mut().for_each(|waiter| waiter.expect("*2\r\n$1\r\nq\r\n$1\r\na\r\n"));
    let writes = producer.info("total_writes_processed") - before;
    assert!(writes < 30, "{writes} writes");
}

#[test]
fn the_reply_to_a_push_does_not_wait_for_what_follows_it() {
    for rest in ["BLPOP other 0\n", "*2\r\n$3\r\nGET"] {
        let node = Node::start(&[]);
        let _waiter = block(&node, 1, &["BLPOP", "q", "0"]);
        let mut producer = node.connect();
        producer.send(format!("RPUSH q a\n{rest}"));
        producer.expect(":1\r\n");
    }
}

#[test]
fn a_chain_of_moves_ends_before_the_next_command() {
    let node = Node::start(&[]);
    let _there = block(&node, 1, &["BRPOPLPUSH", "a", "b", "0"]);
    let _back = block(&node, 2, &["BRPOPLPUSH", "b", "c", "0"]);
    let mut producer = node.connect();
    producer.send("RPUSH a job\nLLEN a\nLLEN b\nLLEN c\n");
    producer.expect(":1\r\n:0\r\n:0\r\n:1\r\n");
}

#[test]
fn a_blocked_command_enters_the_slow_log_when_it_is_served() {
    let node = Node::start(&["slowlog.threshold=0s"]);
    let mut waiter = block(&node, 1, &["BLPOP", "q", "0"]);
    let logged = || {
        let mut admin = node.connect();
        admin.send("SLOWLOG GET -1\nQUIT\n");
        String::from_utf8_lossy(&admin.rest()).matches("BLPOP").count()
    };
    assert_eq!(logged(), 0);
    node.connect().check(&["RPUSH", "q", "job"], ":1\r\n");
    waiter.expect("*2\r\n$1\r\nq\r\n$3\r\njob\r\n");
    assert_eq!(logged(), 1);
}
