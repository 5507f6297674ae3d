//! Streams: random commands get the replies of Redis, where one is installed, and a restart keeps
//! entries, groups and what is pending.

use std::net::TcpStream;
use testkit::replies::Frame;
use testkit::{Client, Node, Redis, seed};

const COMMANDS: usize = 3000;

/// A reply as it is sent: lists are taken apart, all else is text.
#[derive(Clone, Debug, PartialEq)]
enum Sent {
    Text(String),
    List(Vec<Sent>),
}

/// A connection to any server.
struct Peer(Client);

impl Peer {
    fn run(&mut self, words: &[String]) -> Sent {
        self.0.frames(&[words]).remove(0).into()
    }
}

impl From<Frame> for Sent {
    fn from(frame: Frame) -> Sent {
        match frame {
            Frame::Line(line) => Sent::Text(line.trim_end().to_owned()),
            Frame::String(_, bytes) => Sent::Text(String::from_utf8_lossy(&bytes).into_owned()),
            Frame::Aggregate(_, frames) => Sent::List(frames.into_iter().map(Sent::from).collect()),
        }
    }
}

/// Makes commands. The same seed makes the same ones.
struct Dice(u64);

impl Dice {
    fn below(&mut self, n: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }

    fn of(&mut self, words: &[&str]) -> String {
        words[self.below(words.len() as u64) as usize].to_owned()
    }

    fn id(&mut self) -> String {
        match self.below(8) {
            0 => self.below(30).to_string(),
            _ => format!("{}-{}", self.below(30), self.below(3)),
        }
    }

    fn bound(&mut self) -> String {
        match self.below(6) {
            0 | 1 => self.of(&["-", "+"]),
            2 => format!("({}", self.id()),
            _ => self.id(),
        }
    }

    /// Words that are there half of the time, with a random number where they have `#`.
    fn option(&mut self, words: &str) -> String {
        match self.below(2) {
            0 => String::new(),
            _ => words.replace('#', &self.below(12).to_string()),
        }
    }

    fn trim(&mut self) -> String {
        let threshold = match self.below(2) {
            0 => format!("MAXLEN {} {}", self.option("="), self.below(30)),
            _ => format!("MINID {} {}", self.option("~"), self.id()),
        };
        format!(
            "{threshold} {}",
            if threshold.contains('~') { self.option("LIMIT #") } else { String::new() }
        )
    }

    fn command(&mut self) -> Vec<String> {
        let key = self.of(&["{k}1", "{k}1", "{k}2", "text"]);
        let text = match self.below(40) {
            0..20 => self.on_entries(&key),
            20..39 => self.on_groups(&key),
            _ => self.of(&["DEL {k}1", "SET text t", "TYPE {k}1", "OBJECT ENCODING {k}1"]),
        };
        let mut words = words(&text);
        // Some commands are wrong: a word is missing, or another one.
        let at = self.below(words.len() as u64) as usize;
        match self.below(60) {
            0 if at > 0 => drop(words.remove(at)),
            1 if at > 0 => {
                words[at] = self.of(&["", "-", "x", "-1", "9".repeat(20).as_str(), "COUNT"])
            }
            _ => {}
        }
        words
    }

    fn on_entries(&mut self, key: &str) -> String {
        let (id, other) = (self.id(), self.id());
        let (from, to, count) = (self.bound(), self.bound(), self.option("COUNT #"));
        match self.below(20) {
            0..9 => {
                let trim = if self.below(4) == 0 { self.trim() } else { String::new() };
                let (later, in_ms) = (self.below(60), self.below(40));
                let id = self.of(&[&id, &format!("{later}-1"), &format!("{in_ms}-*")]);
                let (create, more) = (self.option("NOMKSTREAM"), self.option("other #"));
                format!("XADD {key} {create} {trim} {id} name {} {more}", self.below(99))
            }
            9 => format!("XLEN {key}"),
            10..13 => format!("XRANGE {key} {from} {to} {count}"),
            13..15 => format!("XREVRANGE {key} {to} {from} {count}"),
            15 => format!("XDEL {key} {id} {other} {id}"),
            16 => format!("XTRIM {key} {}", self.trim()),
            17 => format!("XSETID {key} {id} {}", self.option("ENTRIESADDED # MAXDELETEDID 1-1")),
            _ => {
                let from = self.of(&["$", "0", &other]);
                format!("XREAD {count} STREAMS {key} {{k}}2 {id} {from}")
            }
        }
    }

    fn on_groups(&mut self, key: &str) -> String {
        let (group, consumer) = (self.of(&["g", "g", "h"]), self.of(&["a", "b", "c"]));
        let (id, other, start) = (self.id(), self.id(), self.of(&["$", "0", "7-1"]));
        let (idle, just_id) = (self.of(&["0", "3600000"]), self.option("JUSTID"));
        match self.below(20) {
            0..6 => {
                let no_ack = if self.below(5) == 0 { "NOACK" } else { "" };
                let (from, count) = (self.of(&[">", ">", ">", "0", &id]), self.option("COUNT #"));
                format!("XREADGROUP GROUP {group} {consumer} {count} {no_ack} STREAMS {key} {from}")
            }
            6..8 => format!("XACK {key} {group} {id} {other} {id}"),
            8..10 => format!("XGROUP CREATE {key} {group} {start} {}", self.option("MKSTREAM")),
            10 => format!("XGROUP SETID {key} {group} {start} {}", self.option("ENTRIESREAD #")),
            11 => self.of(&[
                &format!("XGROUP DESTROY {key} {group}"),
                &format!("XGROUP CREATECONSUMER {key} {group} {consumer}"),
                &format!("XGROUP DELCONSUMER {key} {group} {consumer}"),
            ]),
            12..14 => self.of(&[
                &format!("XPENDING {key} {group}"),
                &format!("XPENDING {key} {group} - + 10"),
                &format!("XPENDING {key} {group} {id} + 3 {consumer}"),
                &format!("XPENDING {key} {group} IDLE 3600000 - + 10"),
            ]),
            14..16 => {
                let time = [self.option("IDLE 7200000"), self.option("RETRYCOUNT #")].join(" ");
                let how = [self.option("FORCE"), just_id].join(" ");
                format!("XCLAIM {key} {group} {consumer} {idle} {id} {other} {id} {time} {how}")
            }
            16 => {
                let count = self.option("COUNT 2");
                format!("XAUTOCLAIM {key} {group} {consumer} {idle} {id} {count} {just_id}")
            }
            _ => self.of(&[
                &format!("XINFO STREAM {key}"),
                &format!("XINFO STREAM {key} FULL"),
                &format!("XINFO GROUPS {key}"),
                &format!("XINFO CONSUMERS {key} {group}"),
            ]),
        }
    }
}

/// What both servers must agree on: not times, nor what Redis 7.0 reports in another way.
fn comparable(words: &[String], reply: Sent) -> Sent {
    let is_time = |text: &str| text.strip_prefix(':').is_some_and(|n| n.len() > 11);
    let mut list = match reply {
        Sent::List(list) => list.into_iter().peekable(),
        Sent::Text(text) if is_time(&text) => return Sent::Text(":time".into()),
        Sent::Text(text) if text.contains("smaller than") => return Sent::Text("smaller".into()),
        Sent::Text(text) if text.contains("Unbalanced") => return Sent::Text("unbalanced".into()),
        text => return text,
    };
    let is_pending = words[0] == "XPENDING" && list.len() == 4;
    let mut kept = Vec::new();
    while let Some(item) = list.next() {
        let name = if let Sent::Text(text) = &item { text.as_str() } else { "" };
        if words[0] == "XINFO"
            && (["radix-tree-nodes", "active-time", "inactive", "idle", "entries-read", "lag"]
                .contains(&name)
                || ["idmp-", "pids-", "iids-"].iter().any(|start| name.starts_with(start)))
        {
            list.next();
        } else if is_pending && kept.len() == 2 && name.starts_with(':') {
            kept.push(Sent::Text("idle".into()));
        } else {
            kept.push(comparable(words, item));
        }
    }
    Sent::List(kept)
}

/// Creates the consumer of a command. Redis 7.0 does not if there is nothing for it.
fn consumer(words: &[String]) -> Option<Vec<String>> {
    let (key, group) = match words[0].as_str() {
        "XREADGROUP" => (words.iter().position(|word| word == "STREAMS")? + 1, 2),
        "XCLAIM" | "XAUTOCLAIM" => (1, 2),
        _ => return None,
    };
    let words = [key, group, group + 1].map(|i| words.get(i).cloned());
    let head = ["XGROUP", "CREATECONSUMER"].map(|word| Some(word.to_owned()));
    head.into_iter().chain(words).collect()
}

#[test]
fn random_commands_have_the_replies_of_redis() {
    let Some(redis) = Redis::start("") else { return };
    let node = Node::start(&[]);
    let (mut ours, mut theirs) = (Peer(node.connect()), Peer(redis.client()));
    let seed = seed();
    let (mut dice, mut done) = (Dice(seed), Vec::new());
    for _ in 0..COMMANDS {
        let words = dice.command();
        done.push(words.join(" "));
        if let Some(create) = consumer(&words) {
            ours.run(&create);
            theirs.run(&create);
        }
        let [ours, theirs] =
            [ours.run(&words), theirs.run(&words)].map(|reply| comparable(&words, reply));
        let last = || done[done.len().saturating_sub(30)..].join("\n");
        assert!(ours == theirs, "seed {seed}\n{}\nours   {ours:?}\ntheirs {theirs:?}", last());
    }
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// All that can be known about the streams.
fn state(peer: &mut Peer) -> [Sent; 3] {
    ["{k}1", "{k}2", "{k}long"]
        .map(|key| peer.run(&words(&format!("XINFO STREAM {key} FULL COUNT 0"))))
}

#[test]
fn a_restart_keeps_streams() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = format!("data.dir={}", folder.path().display());
    let start = || {
        let node = Node::start(&[&dir, "wal.policy=async", "wal.segment_bytes=1MiB"]);
        node.until("its data is loaded", |client| {
            client.send_command(&["DBSIZE"]);
            !client.line().starts_with("-LOADING")
        });
        let stream = TcpStream::connect(node.address()).expect("connected");
        (node, Peer(Client::new(stream)))
    };
    let seed = seed();
    let (mut dice, (mut node, mut peer)) = (Dice(seed), start());
    for round in 0..3 {
        for _ in 0..COMMANDS / 3 {
            peer.run(&dice.command());
        }
        for i in 0..300 {
            peer.run(&words(&format!("XADD {{k}}long * field {round} number {i}")));
        }
        let before = state(&mut peer);
        node.signal("SIGTERM");
        assert!(node.ended().success());
        (node, peer) = start();
        assert_eq!(state(&mut peer), before, "seed {seed}, round {round}");
    }
}

#[test]
fn a_waiting_consumer_does_not_wake_itself() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"], "+OK\r\n");
    let read = ["XREADGROUP", "GROUP", "g", "c", "BLOCK", "100", "STREAMS", "s", ">"];
    client.check(&read, "*-1\r\n");
    let stats = client.text(&["INFO", "commandstats"]);
    assert!(stats.contains("cmdstat_xreadgroup:calls=1,"), "{stats}");
}

#[test]
fn who_waits_for_entries_ignores_other_types() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (node.connect(), node.connect());
    reader.send_command(&["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]);
    node.until("the reader waits", |client| {
        client.text(&["INFO", "clients"]).contains("blocked_clients:1")
    });
    writer.check(&["SET", "s", "text"], "+OK\r\n");
    writer.check(&["DEL", "s"], ":1\r\n");
    writer.check(&["XADD", "s", "5-1", "name", "value"], "$3\r\n5-1\r\n");
    let entry = "*2\r\n$3\r\n5-1\r\n*2\r\n$4\r\nname\r\n$5\r\nvalue\r\n";
    reader.expect(format!("*1\r\n*2\r\n$1\r\ns\r\n*1\r\n{entry}"));
}
