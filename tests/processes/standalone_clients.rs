//! The standalone ports of a cluster as one server: PUBLISH counts the subscribers of all nodes,
//! and CLIENT commands reach their clients.

use crate::standalone::Cluster;
use testkit::database_scenarios::check;
use testkit::{Client, eventually};

/// Repetitions of what a race could get right by chance.
const ROUNDS: usize = 30;

/// The lines of an array of these words, followed by `more` further values.
fn lines(words: &[&str], more: usize) -> String {
    let words: Vec<String> = words.iter().map(|word| format!("${}|{word}", word.len())).collect();
    format!("*{}|{}", words.len() + more, words.join("|"))
}

/// Sends SUBSCRIBE or one of its relatives, after which `left` subscriptions remain.
#[track_caller]
fn change(client: &mut Client, verb: &str, name: &str, left: usize) {
    check(client, &format!("{verb} {name}"), &format!("{}|:{left}", lines(&[verb, name], 1)));
}

#[track_caller]
fn expect(client: &mut Client, lines: &str) {
    client.expect(format!("{lines}|").replace('|', "\r\n"));
}

fn id(client: &mut Client) -> String {
    client.number(&["CLIENT", "ID"]).to_string()
}

/// The sorted values of a field in CLIENT LIST with this filter.
fn listed(client: &mut Client, filter: &str, field: &str) -> Vec<String> {
    let words: Vec<&str> =
        ["CLIENT", "LIST"].into_iter().chain(filter.split_whitespace()).collect();
    let text = client.text(&words);
    let values = text.split_whitespace().filter_map(|it| it.strip_prefix(field)?.strip_prefix('='));
    let mut values: Vec<String> = values.filter(|it| !it.is_empty()).map(str::to_owned).collect();
    values.sort();
    values
}

fn acknowledged_subscriptions_count_on_every_node(cluster: &Cluster) {
    let mut publishers = [1, 2, 3].map(|node| cluster.connect(node));
    let subscriber = &mut cluster.connect(cluster.other);
    for round in 0..ROUNDS {
        let publisher = &mut publishers[round % 3];
        for (prefix, publish) in [("", "PUBLISH"), ("p", "PUBLISH"), ("s", "SPUBLISH")] {
            // A new channel, because the previous one's last message may still be on its way.
            let (channel, pattern) = (format!("{prefix}{round}!"), format!("{prefix}{round}!*"));
            let names =
                if prefix == "p" { vec![&pattern[..], &channel] } else { vec![&channel[..]] };
            change(subscriber, &format!("{prefix}subscribe"), names[0], 1);
            check(publisher, &format!("{publish} {channel} x"), ":1");
            let kind = format!("{prefix}message");
            expect(subscriber, &lines(&[&[&kind[..]], &names[..], &["x"]].concat(), 0));
            change(subscriber, &format!("{prefix}unsubscribe"), names[0], 0);
            check(publisher, &format!("{publish} {channel} x"), ":0");
        }
    }
    // Only RESP3 lets a subscriber begin a transaction.
    subscriber.send("HELLO 3\r\nSUBSCRIBE queued\r\nECHO ready\r\n");
    while subscriber.line() != "ready" {}
    let confirmed = "+OK|+QUEUED|*1|>3|$11|unsubscribe|$6|queued|:0";
    check(subscriber, "MULTI|UNSUBSCRIBE queued|EXEC", confirmed);
    check(&mut cluster.connect(cluster.primary), "PUBLISH queued x", ":0");
}

/// Redisson's `RLongAdder.sum()` waits for as many answers as its PUBLISH has counted.
fn every_way_to_publish_counts_all_nodes(cluster: &Cluster) {
    let mut adders = [1, 2, 3].map(|node| cluster.connect(node));
    adders.iter_mut().for_each(|adder| change(adder, "subscribe", "adder", 1));
    let mut ways = vec![
        ("PUBLISH adder sum", ":3"),
        ("MULTI|SET a 1|PUBLISH adder sum|EXEC", "+OK|+QUEUED|+QUEUED|*2|+OK|:3"),
        (
            "MULTI|SET a 1|PUBLISH adder sum|SET {a}b 1|EXEC",
            "+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|:3|+OK",
        ),
    ];
    if cfg!(feature = "scripts") {
        let library = "#!lua name=adder\nredis.register_function('sum', function() \
                       return redis.call('PUBLISH', 'adder', 'sum') end)";
        cluster.connect(1).check(&["FUNCTION", "LOAD", library], "$5\r\nadder\r\n");
        ways.push(("EVAL \"return redis.call('PUBLISH','adder','sum')\" 0", ":3"));
        ways.push(("FCALL sum 1 a", ":3"));
    }
    for node in 1..=3 {
        for mut client in [cluster.connect(node), cluster.nodes.plain(node)] {
            for (commands, replies) in &ways {
                check(&mut client, commands, replies);
                adders
                    .iter_mut()
                    .for_each(|it| expect(it, &lines(&["message", "adder", "sum"], 0)));
            }
        }
    }
    check(&mut cluster.nodes.client(1), "PUBLISH adder sum", ":1");

    // Subscriptions on the cluster port, and connections that close, are reported with a delay.
    let mut direct = cluster.nodes.client(2);
    change(&mut direct, "subscribe", "adder", 1);
    drop(adders);
    eventually("only that subscriber", || {
        [1, 3].map(|node| cluster.connect(node).number(&["PUBLISH", "adder", "x"])) == [1, 1]
    });
}

/// BullMQ's `getWorkers()` reads the names in CLIENT LIST. portalocker's `RedisLock` looks there
/// for a holder that does not answer, and kills it by its ID.
fn clients_of_other_nodes_are_listed_and_killed(cluster: &Cluster) {
    let admin = &mut cluster.connect(1);
    let named = |node: u16| {
        let mut client = cluster.connect(node);
        check(&mut client, &format!("CLIENT SETNAME bull:{node}"), "+OK");
        client
    };
    let mut workers = [1, 2, 3].map(named);
    let ids = workers.each_mut().map(id);
    assert_eq!(listed(admin, "", "name"), ["bull:1", "bull:2", "bull:3"]);
    assert_eq!(listed(admin, &format!("ID {} {}", ids[0], ids[2]), "name"), ["bull:1", "bull:3"]);
    assert_eq!(listed(&mut cluster.nodes.plain(2), "NAME bull:3", "id"), [ids[2].as_str()]);
    assert_eq!(listed(&mut cluster.nodes.client(2), "", "name"), ["bull:2"]);
    check(&mut cluster.nodes.client(2), &format!("CLIENT KILL ID {}", ids[2]), ":0");

    change(&mut workers[2], "subscribe", "lock", 1);
    assert_eq!(listed(admin, "TYPE pubsub", "name"), ["bull:3"]);
    check(admin, &format!("CLIENT KILL ID {}", ids[2]), ":1");
    workers[2].expect_end();
    eventually("a free lock", || admin.number(&["PUBLISH", "lock", "ping"]) == 0);

    let address = listed(admin, "NAME bull:2", "addr").remove(0);
    check(admin, &format!("CLIENT KILL {address}"), "+OK");
    workers[1].expect_end();
    check(admin, "CLIENT KILL 127.0.0.1:1", "-ERR No such client");

    let mut queued = named(3);
    let transaction = "MULTI|CLIENT KILL NAME bull:3|SET a 1|EXEC";
    check(admin, transaction, "+OK|+QUEUED|+QUEUED|*2|:1|+OK");
    queued.expect_end();
}

fn kill_follows_users_and_skipme(cluster: &Cluster) {
    cluster.connect(1).check(&["ACL", "SETUSER", "app", "on", "nopass", "+client|kill"], "+OK\r\n");
    let log_in = |node| {
        let mut client = cluster.connect(node);
        check(&mut client, "AUTH app any", "+OK");
        client
    };
    let [mut own, mut second] = [1, 2].map(log_in);
    own.send_command(&["CLIENT", "LIST"]);
    assert!(own.line().starts_with("-NOPERM "));
    check(&mut own, "CLIENT KILL USER app", ":1");
    second.expect_end();
    let mut third = log_in(3);
    check(&mut own, "CLIENT KILL USER app SKIPME no", ":2");
    own.expect_end();
    third.expect_end();

    // The whole reply to a transaction comes first.
    for filter in ["NAME own", "ID {id}"] {
        let client = &mut cluster.connect(1);
        let kill = format!("CLIENT KILL {} SKIPME no", filter.replace("{id}", &id(client)));
        let commands = format!("CLIENT SETNAME own|MULTI|{kill}|CLIENT LIST NAME none|EXEC");
        check(client, &commands, "+OK|+OK|+QUEUED|+QUEUED|*2|:1|$0|");
        client.expect_end();
    }
}

fn clients_of_other_nodes_are_unblocked(cluster: &Cluster) {
    let admin = &mut cluster.connect(cluster.replica);
    for node in [cluster.primary, cluster.other] {
        let blocked = &mut cluster.connect(node);
        let id = id(blocked);
        check(admin, &format!("CLIENT UNBLOCK {id}"), ":0");
        blocked.send("BLPOP empty 0\r\n");
        eventually("a blocked client", || admin.number(&["CLIENT", "UNBLOCK", &id, "ERROR"]) == 1);
        expect(blocked, "-UNBLOCKED client unblocked via CLIENT UNBLOCK");
    }
}

/// A client that receives invalidations in RESP2, and its ID.
fn receiver(mut client: Client) -> (Client, String) {
    let id = id(&mut client);
    change(&mut client, "subscribe", "__redis__:invalidate", 1);
    (client, id)
}

fn invalidation(key: &str) -> String {
    format!("{}|{}", lines(&["message", "__redis__:invalidate"], 1), lines(&[key], 0))
}

fn invalidations_are_redirected_to_other_nodes(cluster: &Cluster) {
    const MISSING: &str = "-ERR The client ID you want redirect to does not exist";
    let writer = &mut cluster.connect(cluster.primary);
    writer.check(&["ACL", "SETUSER", "few", "on", "nopass", "+@all", "&*", "~seen"], "+OK\r\n");
    for (reading, receiving) in [(cluster.other, cluster.replica), (cluster.primary, cluster.other)]
    {
        let mut restricted = cluster.connect(receiving);
        check(&mut restricted, "AUTH few any", "+OK");
        let (mut receiver, id) = receiver(restricted);
        let (reader, on) = (&mut cluster.connect(reading), "CLIENT TRACKING ON REDIRECT");
        check(reader, &format!("{on} 99999{id}|CLIENT GETREDIR"), &format!("{MISSING}|:-1"));
        check(&mut cluster.nodes.client(reading), &format!("{on} {id}"), MISSING);
        check(writer, "MSET hidden 1 seen 1", "+OK");
        check(reader, &format!("PING|{on} {id}|CLIENT GETREDIR"), &format!("+PONG|+OK|:{id}"));
        check(reader, "GET hidden|GET seen", "$1|1|$1|1");
        check(writer, "SET hidden 2|SET seen 2", "+OK|+OK");
        expect(&mut receiver, &invalidation("seen"));
        drop(receiver);
        eventually("a broken redirection", || {
            reader.text(&["CLIENT", "INFO"]).contains(" flags=tR ")
        });
    }
}

#[test]
fn publish_and_client_commands_cover_all_nodes() {
    let cluster = Cluster::start();
    clients_of_other_nodes_are_listed_and_killed(&cluster);
    kill_follows_users_and_skipme(&cluster);
    clients_of_other_nodes_are_unblocked(&cluster);
    invalidations_are_redirected_to_other_nodes(&cluster);
    acknowledged_subscriptions_count_on_every_node(&cluster);
    every_way_to_publish_counts_all_nodes(&cluster);
}

#[test]
fn killed_node_loses_its_subscribers_and_learns_the_counts_again() {
    const CHANNELS: usize = 8000;
    let mut cluster = Cluster::start();
    let (victim, survivor) = (cluster.primary, cluster.replica);
    // More than fit in one report.
    let (many, last) = (&mut cluster.nodes.plain(cluster.other), format!("c{}", CHANNELS - 1));
    let names: String = (0..CHANNELS).map(|number| format!(" c{number}")).collect();
    many.send_all(&[format!("SUBSCRIBE{names}").split(' ').collect::<Vec<_>>()]);
    let confirmed = |n: usize| format!("{}|:{}", lines(&["subscribe", &format!("c{n}")], 1), n + 1);
    expect(many, &(0..CHANNELS).map(confirmed).collect::<Vec<_>>().join("|"));
    let (mut lost, lost_id) = receiver(cluster.connect(victim));
    change(&mut lost, "subscribe", &last, 2);
    // The forwarding port keeps its connections during the failover.
    let admin = &mut cluster.nodes.plain(survivor);
    let on = format!("CLIENT TRACKING ON REDIRECT {lost_id}");
    check(admin, &format!("PUBLISH {last} x|{on}"), ":2|+OK");

    cluster.nodes.kill(victim);
    let late = &mut cluster.nodes.plain(cluster.other);
    check(late, "CLIENT SETNAME late", "+OK");
    late.send("SUBSCRIBE late\r\n");
    assert_eq!(listed(admin, "", "name"), ["late"]);
    expect(late, &format!("{}|:1", lines(&["subscribe", "late"], 1)));
    eventually("the living subscribers", || admin.number(&["PUBLISH", &last, "x"]) == 1);
    check(admin, &format!("PUBLISH late x|CLIENT KILL ID {lost_id}"), ":1|:0");
    eventually("a broken redirection", || admin.text(&["CLIENT", "INFO"]).contains(" flags=tR "));

    cluster.nodes.start_one(victim);
    cluster.nodes.until_well();
    let returned = &mut cluster.connect(victim);
    eventually("the counts", || returned.number(&["PUBLISH", &last, "x"]) == 1);
    check(returned, "PUBLISH c0 x", ":1");
    check(admin, &format!("PUBLISH {last} x"), ":1");
    change(returned, "subscribe", &last, 1);
    check(admin, &format!("PUBLISH {last} x"), ":2");
}
