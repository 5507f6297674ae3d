//! Blocking commands with `+` and CLAIM, and inside scripts.

use testkit::Node;

const ENTRY: &str = "$3\r\n5-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n";

#[test]
fn xread_of_the_last_entry_blocks_on_an_empty_stream() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (node.connect(), node.connect());
    reader.send_command(&["XREAD", "BLOCK", "0", "STREAMS", "s", "+"]);
    node.until("the reader is blocked", |client| {
        client.text(&["INFO", "clients"]).contains("blocked_clients:1")
    });
    node.until("its key is counted", |client| {
        client.text(&["INFO", "clients"]).contains("total_blocking_keys:1\r\n")
    });
    writer.check(&["XADD", "s", "5-1", "f", "v"], "$3\r\n5-1\r\n");
    reader.expect(format!("*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n{ENTRY}"));
}

#[test]
fn blocked_claim_wakes_when_an_entry_is_idle_long_enough() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["XADD", "s", "5-1", "f", "v"], "$3\r\n5-1\r\n");
    client.check(&["XGROUP", "CREATE", "s", "g", "0"], "+OK\r\n");
    client.send("XREADGROUP GROUP g a STREAMS s >\r\n");
    client.expect(format!("*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n{ENTRY}"));
    client.send("XREADGROUP GROUP g b CLAIM 200 BLOCK 0 STREAMS s >\r\n");
    client.expect(format!("*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*4\r\n{ENTRY}"));
    let idle: u64 = client.line()[1..].parse().expect("the idle time");
    assert!(idle >= 200, "{idle}");
    client.expect(":1\r\n");
}

#[test]
fn blocking_commands_return_at_once_in_scripts() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    let mut check = |command: &str, reply| {
        let mut words = vec!["EVAL", "return redis.call(unpack(ARGV))", "1", "q"];
        words.extend(command.split(' '));
        client.check(&words, reply);
    };
    for command in [
        "BLPOP q 0",
        "BRPOP q 0",
        "BRPOPLPUSH q q 0",
        "BLMOVE q q LEFT LEFT 0",
        "BZPOPMIN q 0",
        "BZPOPMAX q 0",
        "XREAD BLOCK 0 STREAMS q $",
    ] {
        check(command, "$-1\r\n");
    }
    check("RPUSH q a", ":1\r\n");
    check("BLPOP q 0", "*2\r\n$1\r\nq\r\n$1\r\na\r\n");
}

#[test]
fn info_counts_watches_and_keys_of_blocked_groups() {
    let node = Node::start(&[]);
    let expect = |counts: [u8; 3]| {
        let names = ["watching_clients", "total_watched_keys", "total_blocking_keys_on_nokey"];
        node.until(&format!("{names:?} are {counts:?}"), |client| {
            let info = client.text(&["INFO", "clients"]);
            names.iter().zip(counts).all(|(name, n)| info.contains(&format!("{name}:{n}\r\n")))
        });
    };
    let (mut first, mut second, mut popper) = (node.connect(), node.connect(), node.connect());
    popper.send("BLPOP list 0\r\n");
    first.check(&["WATCH", "a", "b"], "+OK\r\n");
    second.check(&["WATCH", "b", "c"], "+OK\r\n");
    expect([2, 3, 0]);
    first.check(&["UNWATCH"], "+OK\r\n");
    first.check(&["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"], "+OK\r\n");
    first.send("XREADGROUP GROUP g c BLOCK 0 STREAMS s >\r\n");
    expect([1, 2, 1]);
    drop((first, second));
    expect([0, 0, 0]);
}
