//! A forwarded reply is built whole on the node of its keys, so it may repeat only so many bytes.

use crate::links::{HIGH, LOW, linked};
use crabcache_protocol::command::reply::errors::{COSTLY_PATTERN, LONG_TRANSACTION, MANY_REPEATS};
use testkit::resp;

#[test]
fn forwarded_replies_that_repeat_a_value_too_often_are_refused() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    let (value, refused) = ("v".repeat(600_000), format!("-{MANY_REPEATS}\r\n"));
    client.check(&["SET", HIGH, &value], "+OK\r\n");
    client.check(&["SADD", "{foo}set", &value], ":1\r\n");
    client.check(&["HSET", "{foo}hash", "f", &value], ":1\r\n");
    for words in [
        [&["MGET"][..], &[HIGH; 1000]].concat(),
        [&["HMGET", "{foo}hash"][..], &["f"; 1000]].concat(),
        vec!["SRANDMEMBER", "{foo}set", "-10000000"],
    ] {
        client.check(&words, &refused);
        client.send([resp(&["MULTI"]), resp(&words), resp(&["EXEC"])].concat());
        client.expect("+OK\r\n+QUEUED\r\n-EXECABORT Transaction discarded because of: ");
        assert_eq!(client.line(), LONG_TRANSACTION);
    }
    client.check(&["SADD", "{foo}one", "m"], ":1\r\n");
    let expected = format!("*5000\r\n{}", "$1\r\nm\r\n".repeat(5000));
    client.check(&["SRANDMEMBER", "{foo}one", "-5000"], &expected);
}

#[test]
fn a_long_mget_requests_a_repeated_key_once_per_step() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    let value = "v".repeat(200_000);
    client.check(&["MSET", HIGH, &value, LOW, "low"], "+OK\r\n");
    let keys = [HIGH, LOW, "missing"].repeat(300);
    client.check(&[&["MGET"][..], &keys].concat(), "*900\r\n");
    let expected = format!("$200000\r\n{value}\r\n$3\r\nlow\r\n$-1\r\n");
    (0..300).for_each(|_| client.expect(&expected));
    client.check(&["PING"], "+PONG\r\n");
}

#[test]
fn a_costly_pattern_is_an_error_on_a_forwarding_port() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["SET", &format!("{{foo}}{}", "a".repeat(30_000)), "1"], "+OK\r\n");
    let pattern = format!("*{}b", "a".repeat(1000));
    client.check(&["KEYS", &pattern], &format!("-{COSTLY_PATTERN}\r\n"));
}
