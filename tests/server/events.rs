//! Events of keys whose names or order the name of their command does not tell. They are those of
//! Redis 8.

use testkit::{Client, Node};

/// What exists before each case.
const KEYS: &str = "FLUSHALL|SET s 1|RPUSH l a b|RPUSH one a|SADD e a b|SADD f b|ZADD z 1 a 2 b|\
                    HSET h a 1 b 2|XADD x 1-1 a 1|XADD x 2-1 a 1";

/// Commands, and their events with their keys.
const CASES: &[(&str, &str)] = &[
    ("LMOVE l one LEFT RIGHT", "rpush:one lpop:l"),
    ("RPOPLPUSH one n", "new:n lpush:n rpop:one del:one"),
    ("LMOVE l l LEFT RIGHT", "rpush:l lpop:l"),
    ("LMPOP 2 n l RIGHT COUNT 9", "rpop:l del:l"),
    ("BLPOP n l 1|RPOP l 0", "lpop:l"),
    ("SMOVE e f a", "srem:e sadd:f"),
    ("SMOVE e f b", "srem:e"),
    ("SDIFFSTORE f f e", "del:f"),
    ("ZADD z INCR 1 a|ZINCRBY z 1 a|ZADD z 5 c", "zincr:z zincr:z zadd:z"),
    ("ZMPOP 1 z MAX COUNT 9", "zpopmax:z del:z"),
    ("BZPOPMAX z 1|ZPOPMIN z", "zpopmax:z zpopmin:z del:z"),
    ("RENAME s n", "new:n rename_from:s rename_to:n"),
    ("HEXPIRE h 100 FIELDS 1 a|HPERSIST h FIELDS 1 a", "hexpire:h hpersist:h"),
    ("HEXPIRE h 0 FIELDS 1 a|HGETDEL h FIELDS 1 b", "hdel:h hdel:h del:h"),
    ("HGETEX h PERSIST FIELDS 1 a|HGETEX h EX 100 FIELDS 1 a", "hexpire:h"),
    ("HSETEX h EX 100 FIELDS 1 a 2", "hset:h hexpire:h"),
    ("HPEXPIRE h 1 FIELDS 2 a b", "hexpire:h hexpired:h del:h"),
    ("XADD x MAXLEN 3 3-1 a 1|XADD x MAXLEN 3 4-1 a 1", "xadd:x xadd:x xtrim:x"),
    ("XADD x MINID 2 3-1 a 1|XDELEX x IDS 1 2-1", "xadd:x xtrim:x xdel:x"),
    ("GET n|GET s|HGET n a", "keymiss:n keymiss:n"),
    ("MULTI|DEL s|PUBLISH __keyevent@0__:told us|DEL l|EXEC", "del:s told:us del:l"),
];

/// Sends commands, and skips their replies.
fn run(client: &mut Client, lines: &str) {
    client.send(format!("{}\r\nECHO done\r\n", lines.replace('|', "\r\n")));
    while client.line() != "done" {}
}

/// The next event, with its key.
fn event(reader: &mut Client) -> String {
    let lines: Vec<String> = (0..9).map(|_| reader.line()).collect();
    format!("{}:{}", lines[6].trim_start_matches("__keyevent@0__:"), lines[8])
}

#[test]
fn events_have_the_names_and_order_of_redis() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (node.connect(), node.connect());
    writer.check(&["CONFIG", "SET", "notify-keyspace-events", "EAnm"], "+OK\r\n");
    reader.send("PSUBSCRIBE __keyevent@0__:*\r\n");
    reader.skip(6);
    for (commands, expected) in CASES {
        run(&mut writer, &format!("{KEYS}|PUBLISH __keyevent@0__:case begins"));
        while event(&mut reader) != "case:begins" {}
        run(&mut writer, commands);
        let events: Vec<String> = expected.split(' ').map(|_| event(&mut reader)).collect();
        run(&mut writer, "PUBLISH __keyevent@0__:case ends");
        let all = format!("{} {}", events.join(" "), event(&mut reader));
        assert_eq!(all, format!("{expected} case:ends"), "{commands}");
    }
}
