//! Invalidations, MONITOR and statistics on the standalone port of a node that is not the primary.

use crate::standalone::{Cluster, info};
use testkit::database_scenarios::check;
use testkit::{Client, eventually};

/// Repetitions of what a race could get right by chance.
const ROUNDS: usize = 20;

/// A RESP3 client that has sent CLIENT TRACKING ON with these options.
fn tracking(cluster: &Cluster, node: u16, options: &str) -> Client {
    with_tracking(cluster.connect(node), options)
}

fn with_tracking(mut client: Client, options: &str) -> Client {
    client.send("HELLO 3\r\nECHO ready\r\n");
    while client.line() != "ready" {}
    check(&mut client, &format!("CLIENT TRACKING ON {options}"), "+OK");
    client
}

/// The lines of an invalidation of these keys.
fn invalidation(keys: &[&str]) -> String {
    let words: Vec<String> = keys.iter().map(|key| format!("${}|{key}", key.len())).collect();
    format!(">2|$10|invalidate|*{}|{}", keys.len(), words.join("|"))
}

/// Checks that the client has received these invalidations and no others by now.
#[track_caller]
fn check_invalidated(client: &mut Client, messages: &[&[&str]]) {
    let lines: Vec<_> =
        messages.iter().map(|it| invalidation(it)).chain(["+PONG".into()]).collect();
    check(client, "PING", &lines.join("|"));
}

/// Returns when the replica has applied the client's writes.
fn replicate(writer: &mut Client) {
    check(writer, "WAIT 1 60000", ":1");
}

fn invalidations_precede_the_next_command(cluster: &Cluster, node: u16) {
    let (reader, writer) = (&mut tracking(cluster, node, ""), &mut cluster.connect(node));
    for _ in 0..ROUNDS {
        // The replica's late copy of the first write does not invalidate the read.
        check(writer, "SET k 1", "+OK");
        check(reader, "GET k", "$1|1");
        replicate(writer);
        check_invalidated(reader, &[]);
        check(writer, "SET k 2", "+OK");
        check_invalidated(reader, &[&["k"]]);
    }
    check(reader, "GET k", "$1|2");
    check(writer, "FLUSHDB", "+OK");
    assert_eq!(info(writer, "tracking_total_keys"), "0");
    check(reader, "PING", ">2|$10|invalidate|_|+PONG");
}

fn broadcasts_are_grouped_and_sent_once(cluster: &Cluster, node: u16) {
    let reader = &mut tracking(cluster, node, "BCAST PREFIX a: PREFIX b: NOLOOP");
    let writer = &mut cluster.connect(node);
    for _ in 0..ROUNDS {
        check(writer, "MSET a:1 1 b:1 1 c:1 1 a:2 1", "+OK");
        check_invalidated(reader, &[&["a:1", "a:2"], &["b:1"]]);
        check(reader, "SET a:own 1", "+OK");
        replicate(reader);
        check_invalidated(reader, &[]);
    }
    // An expiry is not the client's own change.
    check(reader, "SET b:brief 1 PX 50", &format!("+OK|{}", invalidation(&["b:brief"])));
}

fn noloop_hides_only_own_writes(cluster: &Cluster, node: u16) {
    let (own, other) = (&mut tracking(cluster, node, "NOLOOP"), &mut tracking(cluster, node, ""));
    check(own, "SET n 1|GET n", "+OK|$1|1");
    check(other, "GET n", "$1|1");
    // The read is registered before the write in front of it is executed.
    check(own, "SET n 2|GET n", "+OK|$1|2");
    replicate(own);
    check_invalidated(own, &[]);
    check_invalidated(other, &[&["n"]]);
    check(other, "SET n 3", "+OK");
    check_invalidated(own, &[&["n"]]);
}

fn an_invalidation_follows_the_reply_of_a_blocked_command(cluster: &Cluster, node: u16) {
    let (mover, pusher) = (&mut tracking(cluster, node, ""), &mut cluster.connect(node));
    for _ in 0..ROUNDS {
        check(mover, "LLEN to", ":0");
        mover.send("BLMOVE from to LEFT LEFT 0\r\n");
        eventually("the blocked client", || info(pusher, "total_blocking_keys") == "1");
        check(pusher, "RPUSH from job", ":1");
        mover.expect(format!("$3|job|{}|", invalidation(&["to"])).replace('|', "\r\n"));
        check(pusher, "DEL to", ":1");
    }
}

fn scripts_track_the_keys_that_they_read(cluster: &Cluster, node: u16) {
    let (reader, writer) = (&mut tracking(cluster, node, ""), &mut cluster.connect(node));
    let script = "EVAL \"redis.call('GET', 'read') return 1\" 1 declared";
    for (commands, replies) in
        [(script.into(), ":1"), (format!("MULTI|{script}|EXEC"), "+OK|+QUEUED|*1|:1")]
    {
        check(reader, &commands, replies);
        check(writer, "SET declared 1", "+OK");
        check_invalidated(reader, &[]);
        check(writer, "SET read 1", "+OK");
        check_invalidated(reader, &[&["read"]]);
    }
}

fn monitor_shows_the_commands_of_scripts(cluster: &Cluster, node: u16) {
    let (monitor, client) = (&mut cluster.connect(node), &mut cluster.connect(node));
    check(monitor, "MONITOR", "+OK");
    check(client, "EVAL \"return redis.call('SET', 'm', 'x')\" 0", "+OK");
    check(client, "PING", "+PONG");
    assert!(monitor.line().contains("\"EVAL\""));
    let line = monitor.line();
    assert!(line.ends_with(" [0 lua] \"SET\" \"m\" \"x\""), "{line}");
    assert!(monitor.line().ends_with("\"PING\""));
}

fn restricted_users_hear_only_of_their_keys(cluster: &Cluster) {
    let admin = &mut cluster.connect(cluster.other);
    check(admin, "ACL SETUSER app on >pw ~app:* +@all", "+OK");
    let [reader, monitor] = &mut [(); 2].map(|()| cluster.connect(cluster.other));
    reader.send("HELLO 3 AUTH app pw\r\nECHO ready\r\n");
    while reader.line() != "ready" {}
    check(reader, "CLIENT TRACKING ON BCAST", "+OK");
    check(monitor, "AUTH app pw|MONITOR", "+OK|+OK");
    check(admin, "EVAL \"redis.call('SET', 'secret', 1) redis.call('SET', 'app:a', 1)\" 0", "$-1");
    check_invalidated(reader, &[&["app:a"]]);
    let first = std::iter::repeat_with(|| monitor.line()).find(|line| line.contains(" lua] "));
    assert!(first.is_some_and(|line| line.ends_with("\"app:a\" \"1\"")));
}

#[test]
fn invalidations_are_those_of_a_single_node() {
    let cluster = Cluster::start();
    for node in [cluster.replica, cluster.other] {
        invalidations_precede_the_next_command(&cluster, node);
        broadcasts_are_grouped_and_sent_once(&cluster, node);
        noloop_hides_only_own_writes(&cluster, node);
        an_invalidation_follows_the_reply_of_a_blocked_command(&cluster, node);
        if cfg!(feature = "scripts") {
            scripts_track_the_keys_that_they_read(&cluster, node);
            monitor_shows_the_commands_of_scripts(&cluster, node);
        }
    }

    if cfg!(feature = "scripts") {
        restricted_users_hear_only_of_their_keys(&cluster);
    }

    // A client that reads from the replica hears of its changes.
    let (reader, writer) =
        (&mut cluster.nodes.client(cluster.replica), &mut cluster.connect(cluster.other));
    reader.send("HELLO 3\r\nECHO ready\r\n");
    while reader.line() != "ready" {}
    check(reader, "CLIENT TRACKING ON|READONLY|SELECT 16", "+OK|+OK|+OK");
    for change in ["SET r 2", "FLUSHDB"] {
        check(writer, "SET r 1", "+OK");
        replicate(writer);
        check(reader, "GET r", "$1|1");
        check(writer, change, "+OK");
        reader.expect(">2\r\n$10\r\ninvalidate\r\n");
        replicate(writer);
        reader.send("ECHO done\r\n");
        while reader.line() != "done" {}
    }
}

#[test]
fn broadcasts_follow_select_and_pass_a_frozen_primary() {
    let cluster = Cluster::start();
    let writer = &mut cluster.connect(cluster.other);
    for (prefix, command) in [("a:", "SELECT 16"), ("b:", "CLIENT ROUTING FORWARD")] {
        let redirecting = cluster.nodes.client(cluster.other);
        let reader = &mut with_tracking(redirecting, &format!("BCAST PREFIX {prefix}"));
        // The client keeps its cached values when it stops forwarding.
        for command in [command, "SELECT 0"] {
            check(reader, command, "+OK");
            check(writer, &format!("SET {prefix} 1"), "+OK");
            check_invalidated(reader, &[&[prefix]]);
        }
    }

    let local = &mut cluster.nodes.client(cluster.other);
    let mut keys = (0..1000).map(|i| format!("local:{i}"));
    let key = keys.find(|key| {
        local.send_command(&["EXISTS", key]);
        local.line() == ":0"
    });
    let key = key.expect("a key of this node");
    let reader = &mut with_tracking(cluster.nodes.client(cluster.other), "");
    check(reader, &format!("GET {key}|SELECT 16"), "_|+OK");
    // Unlike a stopped process, a paused primary causes no election.
    let primary = &mut cluster.nodes.client(cluster.primary);
    check(primary, "CLIENT PAUSE 600000 WRITE", "+OK");
    reader.send("BLPOP jobs 0\r\n");
    eventually("the blocked client", || info(local, "blocked_clients") == "1");
    check(local, &format!("SET {key} 1"), "+OK");
    reader.expect(format!("{}|", invalidation(&[&key])).replace('|', "\r\n"));
    check(primary, "CLIENT UNPAUSE|SELECT 16|RPUSH jobs a", "+OK|+OK|:1");
    reader.expect("*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}

fn a_blocked_command_is_counted_and_logged_when_served(cluster: &Cluster) {
    let [waiter, client] = &mut [cluster.other; 2].map(|node| cluster.connect(node));
    let is_logged = |client: &mut Client| {
        client.send("SLOWLOG GET -1\r\nECHO done\r\n");
        let lines = std::iter::repeat_with(|| client.line()).take_while(|line| line != "done");
        lines.filter(|line| line == "XREADGROUP").count()
    };
    check(client, "XGROUP CREATE s g $ MKSTREAM|CONFIG SET slowlog-log-slower-than 0", "+OK|+OK");
    waiter.send("XREADGROUP GROUP g c BLOCK 0 STREAMS s >\r\n");
    eventually("the blocked client", || info(client, "total_blocking_keys_on_nokey") == "1");
    assert_eq!((info(client, "total_blocking_keys"), is_logged(client)), ("1".into(), 0));
    check(client, "XADD s 1-1 f v", "$3|1-1");
    while waiter.line() != "v" {}
    assert_eq!((info(client, "total_blocking_keys"), is_logged(client)), ("0".into(), 1));
}

fn latency_events_include_the_primary(cluster: &Cluster) {
    let (client, primary) =
        (&mut cluster.connect(cluster.other), &mut cluster.nodes.client(cluster.primary));
    check(client, "CONFIG SET latency-monitor-threshold 1", "+OK");
    let spin =
        "local t = redis.call('TIME')[1] while redis.call('TIME')[1] - t < 2 do end return 1";
    client.check(&["EVAL", spin, "0"], ":1\r\n");
    check(client, "CONFIG SET latency-monitor-threshold 0", "+OK");
    let doctor = |client: &mut Client| client.text(&["LATENCY", "DOCTOR"]);
    assert!(doctor(primary).starts_with("command: ") && doctor(client).starts_with("command: "));
    check(client, "LATENCY RESET command|LATENCY HISTORY command", ":1|*0");
    check(primary, "LATENCY HISTORY command", "*0");
}

fn errors_in_scripts_are_counted_once(cluster: &Cluster) {
    let client = &mut cluster.connect(cluster.other);
    for script in ["redis.pcall('SELECT', 99) return 1", "return redis.call('SELECT', 99)"] {
        check(client, "CONFIG RESETSTAT", "+OK");
        client.send_command(&["EVAL", script, "0"]);
        client.skip(1);
        assert_eq!(
            [info(client, "errorstat_ERR"), info(client, "total_error_replies")],
            ["count=1", "1"]
        );
        let select = info(client, "cmdstat_select");
        assert!(select.starts_with("calls=1,") && select.contains("failed_calls=1"), "{select}");
    }
}

fn denials_in_scripts_are_in_the_acl_log(cluster: &Cluster) {
    let [admin, user] = &mut [cluster.other; 2].map(|node| cluster.connect(node));
    check(admin, "ACL SETUSER app on >pw +eval", "+OK");
    check(user, "AUTH app pw", "+OK");
    user.send_command(&["EVAL", "redis.call('INCR', 'n')", "0"]);
    assert!(user.line().starts_with('-'));
    admin.send("ACL LOG\r\nECHO done\r\n");
    let log: String =
        std::iter::repeat_with(|| admin.line()).take_while(|it| it != "done").collect();
    assert!(log.starts_with("*1*20") && log.contains("lua") && log.contains("cmd=eval"), "{log}");
    check(admin, "ACL LOG RESET|ACL LOG", "+OK|*0");
}

fn functions_change_in_a_transaction(cluster: &Cluster, node: u16) {
    let client = &mut cluster.connect(node);
    let load =
        r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return 7 end)""##;
    let commands =
        format!("MULTI|SET t 1|FUNCTION FLUSH|{load}|GET t|FUNCTION DELETE x|PING|EXEC|FCALL f 0");
    let replies = "*6|+OK|+OK|$1|l|$1|1|-ERR Library not found|+PONG|:7";
    check(client, &commands, &format!("+OK|{}{replies}", "+QUEUED|".repeat(6)));
}

fn a_forwarded_command_is_not_blocked(cluster: &Cluster) {
    let [writer, client] = &mut [cluster.other; 2].map(|node| cluster.connect(node));
    let [node, primary] = &mut [cluster.other, cluster.primary].map(|it| cluster.nodes.client(it));
    check(primary, "CLIENT PAUSE 600000 WRITE", "+OK");
    writer.send("SET late 1\r\n");
    eventually("the waiting client", || info(node, "blocked_clients") == "1");
    assert_eq!(info(client, "blocked_clients"), "0");
    check(primary, "CLIENT UNPAUSE", "+OK");
}

#[test]
fn statistics_are_those_of_a_single_node() {
    let cluster = Cluster::start();
    a_blocked_command_is_counted_and_logged_when_served(&cluster);
    if cfg!(feature = "scripts") {
        latency_events_include_the_primary(&cluster);
        errors_in_scripts_are_counted_once(&cluster);
        denials_in_scripts_are_in_the_acl_log(&cluster);
        functions_change_in_a_transaction(&cluster, cluster.other);
        functions_change_in_a_transaction(&cluster, cluster.primary);
    }
    a_forwarded_command_is_not_blocked(&cluster);
}
