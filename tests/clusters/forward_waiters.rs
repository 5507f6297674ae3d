//! Clients that are blocked on keys of another node, over real links: the primary notifies them.

use crate::cluster_world::{Value, World, ask, reply};
use crate::links::{HIGH, LOW, Transport, linked, linked_by};
use testkit::{Client, eventually};

/// The node of the blocked clients, and the primary of [`HIGH`].
const NEAR: usize = 0;
const FAR: usize = 1;

/// Waits until a node's queues have so many places.
fn until_queued(world: &World, node: usize, places: usize) {
    let waiters = &world.nodes[node].shared.waiters;
    eventually(&format!("{places} places at node {node}"), || waiters.places() == places);
}

/// A client of [`NEAR`] whose command on one key is registered at [`FAR`].
fn blocked(world: &World, words: &[&str]) -> Client {
    let before = world.nodes[FAR].shared.waiters.places();
    let mut client = world.nodes[NEAR].connect(1);
    client.send_command(words);
    until_queued(world, FAR, before + 1);
    client
}

fn popped(client: &mut Client) -> String {
    reply(client).list()[1].text().to_owned()
}

#[test]
fn a_push_wakes_only_the_first_waiter_of_any_node() {
    let (world, links) = linked(2);
    let (mut producer, mut local) = (world.connect(FAR), world.connect(FAR));
    let mut waiters: Vec<_> = (0..8).map(|_| blocked(&world, &["BRPOP", HIGH, "0"])).collect();
    local.send_command(&["BRPOP", HIGH, "0"]);
    until_queued(&world, FAR, 9);
    waiters.extend([local, blocked(&world, &["BRPOP", HIGH, "0"])]);
    // A new waiter looks at its key once, and could take a job that is pushed at that moment. The
    // primary makes these looks in order, so they are over once a later waiter has been served.
    let mut later = blocked(&world, &["BRPOP", "{foo}:other", "0"]);
    producer.check(&["LPUSH", "{foo}:other", "job"], ":1\r\n");
    assert_eq!(popped(&mut later), "job");
    until_queued(&world, FAR, 10);
    let before = links[FAR].requests();
    for (i, waiter) in waiters.iter_mut().enumerate() {
        producer.check(&["LPUSH", HIGH, &i.to_string()], ":1\r\n");
        assert_eq!(popped(waiter), i.to_string());
        until_queued(&world, FAR, 9 - i);
    }
    // One for each job, and a few more if a slow machine lets a turn or a session time out. Waking
    // all waiters would take 45.
    let requests = links[FAR].requests() - before;
    assert!((9..18).contains(&requests), "{requests} requests");
}

#[test]
fn a_burst_reaches_all_waiters_that_are_left() {
    let (world, _links) = linked(2);
    let mut waiters: Vec<_> = (0..6).map(|_| blocked(&world, &["BLPOP", HIGH, "0"])).collect();
    waiters.drain(..2);
    until_queued(&world, FAR, 4);
    let mut producer = world.connect(FAR);
    producer.check(&["RPUSH", HIGH, "a", "b", "c", "d", "e"], ":5\r\n");
    let mut jobs: Vec<_> = waiters.iter_mut().map(popped).collect();
    jobs.sort();
    assert_eq!(jobs, ["a", "b", "c", "d"]);
    producer.check(&["LPOP", HIGH], "$1\r\ne\r\n");
    world.nodes[NEAR].connect(1).check(&["BLPOP", HIGH, LOW, "0.01"], "*-1\r\n");
    until_queued(&world, FAR, 0);
}

#[test]
fn waiters_are_woken_only_by_their_type_and_survive_a_flush() {
    let (world, _links) = linked(2);
    let mut sorted = blocked(&world, &["BZPOPMIN", HIGH, "0"]);
    let mut mover = blocked(&world, &["BLMOVE", HIGH, "{foo}:done", "LEFT", "LEFT", "0"]);
    let mut reader = blocked(&world, &["XREAD", "BLOCK", "0", "STREAMS", HIGH, "$"]);
    let mut producer = world.connect(FAR);
    producer.check(&["SET", HIGH, "text"], "+OK\r\n");
    producer.check(&["FLUSHALL"], "+OK\r\n");
    producer.check(&["RPUSH", HIGH, "job"], ":1\r\n");
    mover.expect("$3\r\njob\r\n");
    producer.check(&["ZADD", HIGH, "1", "member"], ":1\r\n");
    assert_eq!(popped(&mut sorted), "member");
    producer.check(&["XADD", HIGH, "1-1", "f", "v"], "$3\r\n1-1\r\n");
    assert_eq!(reply(&mut reader).list()[0].list()[1].list()[0].list()[0].text(), "1-1");
}

#[test]
fn consumers_of_a_group_take_turns_and_learn_of_its_end() {
    let (world, _links) = linked(2);
    let mut producer = world.connect(FAR);
    producer.check(&["XGROUP", "CREATE", HIGH, "g", "$", "MKSTREAM"], "+OK\r\n");
    let read = ["XREADGROUP", "GROUP", "g", "c", "COUNT", "1", "BLOCK", "0", "STREAMS", HIGH, ">"];
    let mut consumers = [(); 3].map(|()| blocked(&world, &read));
    ask(&mut producer, &["XADD", HIGH, "*", "f", "v"]);
    until_queued(&world, FAR, 2);
    producer.check(&["XGROUP", "DESTROY", HIGH, "g"], ":1\r\n");
    let mut starts = consumers.each_mut().map(|consumer| consumer.line()[..2].to_owned());
    starts.sort();
    assert_eq!(starts, ["*1", "-N", "-N"]);
}

#[test]
fn waiters_follow_their_group_and_outlive_a_link() {
    let (world, links) = linked(3);
    world.publish(&|_| vec![FAR]);
    let mut waiters = [(); 3].map(|()| blocked(&world, &["BLPOP", HIGH, "0"]));
    links[NEAR].endpoint.disconnect(world.nodes[FAR].id);
    for (node, left) in [(FAR, 3), (2, 2), (NEAR, 1)] {
        world.publish(&move |_| vec![node]);
        until_queued(&world, node, left);
        let mut producer = world.connect(node);
        producer.check(&["RPUSH", HIGH, "job"], ":1\r\n");
        eventually("a pop", || ask(&mut producer, &["LLEN", HIGH]) == Value::Integer(0));
        until_queued(&world, node, left - 1);
    }
    assert_eq!(waiters.each_mut().map(popped), ["job"; 3]);
}

#[test]
fn waiters_of_a_dead_node_do_not_block_the_queue() {
    let (world, mut links) = linked(2);
    let _dead = [(); 3].map(|()| blocked(&world, &["BLPOP", HIGH, "0"]));
    let mut local = world.connect(FAR);
    local.send_command(&["BLPOP", HIGH, "0"]);
    until_queued(&world, FAR, 4);
    links[NEAR].stop();
    world.connect(FAR).check(&["RPUSH", HIGH, "job"], ":1\r\n");
    assert_eq!(popped(&mut local), "job");
    until_queued(&world, FAR, 0);
}

#[test]
fn a_primary_without_a_channel_is_polled() {
    let (world, links) = linked_by(2, Transport::Calls);
    let mut waiter = world.nodes[NEAR].connect(1);
    waiter.send_command(&["BLPOP", HIGH, "0"]);
    eventually("polling", || links[FAR].requests() > 3);
    world.connect(FAR).check(&["RPUSH", HIGH, "job"], ":1\r\n");
    assert_eq!(popped(&mut waiter), "job");
}

#[test]
fn the_same_name_in_another_database_is_another_key() {
    let (world, links) = linked(2);
    world.publish(&|_| vec![FAR]);
    let mut spread = blocked(&world, &["BRPOP", HIGH, "0"]);
    let before = links[FAR].requests();
    let mut pinned = [(NEAR, "1"), (FAR, "16")].map(|(node, database)| {
        let mut client = world.connect(node);
        client.check(&["SELECT", database], "+OK\r\n");
        client.send_command(&["BRPOP", "urgent", LOW, HIGH, "0"]);
        client
    });
    until_queued(&world, FAR, 7);
    let mut producer = world.connect(FAR);
    let [first, last] = &mut pinned;
    for (database, waiter) in [("16", last), ("1", first), ("0", &mut spread)] {
        producer.check(&["SELECT", database], "+OK\r\n");
        producer.check(&["LPUSH", HIGH, database], ":1\r\n");
        assert_eq!(popped(waiter), database);
    }
    assert_eq!(links[FAR].requests() - before, 3, "all keys in one request");
}
