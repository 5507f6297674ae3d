//! Other data gets the memory of documents that have left a search index.

use super::{LIMIT, MEMORY};
use testkit::acl::ok;
use testkit::resident::Growth;
use testkit::{Client, Node, Rng, seed, within_patience};

const DOCUMENTS: usize = 25_000;
/// One document of this many survives.
const KEPT_PART: usize = 20;

/// Sends the commands, and returns how many of them got this reply.
fn count_replies(client: &mut Client, commands: &[String], reply: &str) -> usize {
    let batch = |commands: &[String]| {
        client.send(commands.join("\r\n") + "\r\n");
        commands.iter().filter(|_| client.line() == reply).count()
    };
    commands.chunks(100).map(batch).sum()
}

/// Adds strings until the node refuses one, and returns how many it has now.
fn fill(client: &mut Client, mut strings: usize) -> usize {
    let value = "v".repeat(4000);
    while strings < LIMIT as usize / value.len() {
        let writes = Vec::from_iter((strings..strings + 50).map(|i| format!("SET s:{i} {value}")));
        let written = count_replies(client, &writes, "+OK");
        strings += written;
        if written < writes.len() {
            break;
        }
    }
    strings
}

#[test]
fn strings_get_the_memory_of_deleted_documents() {
    let mut random = Rng::with_seed(seed());
    let text = |_| [(); 40].map(|()| format!("{:012x}", random.u64(..1 << 48))).join(",");
    let texts = Vec::from_iter((0..DOCUMENTS).map(text));
    let [node, fresh] = [(); 2].map(|()| Node::start(&[MEMORY, "memory.policy=noeviction"]));
    let mut growth = Growth::of(node.process());
    let [mut client, mut fresh_client] = [(&node, 1), (&fresh, KEPT_PART)].map(|(node, step)| {
        let mut client = node.connect();
        ok(&mut client, "FT.CREATE all SCHEMA text TEXT NOSTEM");
        let write = |i: usize| format!("HSET d:{i} text {}", texts[i]);
        let writes = Vec::from_iter((0..DOCUMENTS).step_by(step).map(write));
        assert_eq!(count_replies(&mut client, &writes, ":1"), writes.len());
        client
    });
    let deleted = (0..DOCUMENTS).filter(|i| i % KEPT_PART != 0).map(|i| format!("DEL d:{i}"));
    count_replies(&mut client, &Vec::from_iter(deleted), ":1");

    let (expected, mut strings) = (fill(&mut fresh_client, 0), 0);
    let is_enough = within_patience(|| {
        strings = fill(&mut client, strings);
        strings * 100 >= expected * 85
    });
    let peak = growth.peak_bytes() as f64 / LIMIT as f64;
    assert!(is_enough && peak <= 1.15, "{strings} of {expected} strings, peak {peak}");
    for text in texts.iter().step_by(KEPT_PART * 25) {
        let query = ["FT.SEARCH", "all", &text[..12], "DIALECT", "2"];
        assert_eq!(client.run(&query), fresh_client.run(&query));
    }
}
