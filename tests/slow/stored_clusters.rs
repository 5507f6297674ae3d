//! Starts today's binary on the directories of a stopped three-node cluster of each release.
//! `tests/data/clusters/record.py` has written them, and lists what they contain.

use cluster::features::PROTOCOLS;
use serde_json::{Value, json};
use std::process::Command;
use testkit::acl::{as_user, ask, call, next};
use testkit::nodes::Nodes;
use testkit::{Client, eventually, require_program};

/// The errors that a client must expect while nodes start and groups fail over.
const TRANSIENT: [&str; 5] =
    ["-CLUSTERDOWN ", "-TRYAGAIN ", "-UNCERTAIN ", "-LOADING ", "-NOREPLICAS "];
/// With this many hash tags, each node is the primary of some of the new keys.
const TAGS: usize = 20;
const SCRIPT: &str = "return redis.call('SET', KEYS[1], ARGV[1])";

macro_rules! releases {
    ($($module:ident: $commit:literal,)*) => {
        const RELEASES: &[&str] = &[$($commit),*];
        $(mod $module {
            #[test]
            fn has_all_its_data() {
                super::has_all_its_data($commit);
            }

            #[test]
            fn works_while_a_node_stays_down() {
                super::works_while_a_node_stays_down($commit);
            }
        })*
    };
}

releases! {
    of_dead436: "dead436",
    of_551afba: "551afba",
    of_8782606: "8782606",
    of_2a1dff51: "2a1dff51",
    of_67e68dae: "67e68dae",
}

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/clusters");

/// A copy of a stored cluster, on new ports.
struct Stored {
    nodes: Nodes,
    /// Commands that read everything, each with its database and the release's reply.
    contents: Vec<Value>,
}

impl Stored {
    fn start(release: &str, running: &[u16]) -> Option<Stored> {
        require_program("xz").then_some(())?;
        let mut nodes = Nodes::prepare(3, &["wal.policy=async"], (0, ""));
        let directory = nodes.folder(1).parent().expect("the cluster's directory").to_owned();
        // This also replaces the new certificates, since the cluster knows its nodes by their keys.
        let archive = format!("{ARCHIVES}/{release}.tar.xz");
        let tar = Command::new("tar").args(["-xJf", &archive, "-C"]).arg(&directory).output();
        assert!(tar.as_ref().is_ok_and(|output| output.status.success()), "{tar:?}");
        let lines = std::fs::read_to_string(directory.join("contents.jsonl")).expect("a file");
        let contents = lines.lines().map(|it| serde_json::from_str(it).expect("JSON")).collect();
        running.iter().for_each(|node| nodes.start_one(*node));
        eventually("a lease on each running node", || {
            running.iter().all(|node| nodes.status(*node).is_some_and(|it| it["lease"] == true))
        });
        Some(Stored { nodes, contents })
    }

    fn assert_contents(&self, node: u16) {
        assert!(self.contents.len() > 400, "the list of contents is incomplete");
        let (mut client, mut database) = (self.nodes.plain(node), &json!(0));
        for entry in &self.contents {
            if *database != entry["database"] {
                database = &entry["database"];
                assert_eq!(served(&mut client, &[&["SELECT", &database.to_string()]]), "+OK");
            }
            let words = entry["command"].as_array().expect("a command").iter();
            let words = Vec::from_iter(words.filter_map(Value::as_str));
            let mut reply = served(&mut client, &[&words]);
            let mut expected = entry["reply"].as_str().expect("a reply");
            if let ["ACL", "GETUSER", user] = words[..] {
                // The rest of the reply changes with each login.
                expected = expected.split_once("passwords-last-used").expect("a field").0;
                reply.truncate(expected.len());
                assert_user_works(&self.nodes, node, user);
            }
            assert!(
                reply == expected,
                "{words:?} in database {database} of node {node}: {reply:.300}, not {expected:.300}"
            );
        }
        let has_databases = self.contents.iter().any(|entry| entry["database"] != 0);
        let synchronous = if has_databases { json!([3]) } else { json!([]) };
        assert_eq!(self.nodes.status(node).expect("a status")["sync_databases"], synchronous);
    }

    fn wait_for_the_newest_version(&self) {
        eventually("the newest message version, and the pinned databases", || {
            (1..=3).map(|node| self.nodes.status(node).unwrap_or_default()).all(|status| {
                status["protocol"] == PROTOCOLS.max && status["pinned_groups"]["total"] == 16
            })
        });
        self.nodes.until_well();
    }
}

/// Sends commands that are safe to repeat until none has a transient error, and joins the replies.
fn served(client: &mut Client, commands: &[&[&str]]) -> String {
    if commands.iter().any(|words| words[0] == "SELECT") {
        client.keep_open_in_outages();
    }
    let mut replies = String::new();
    eventually(&format!("replies to {commands:?}"), || {
        replies = Vec::from_iter(commands.iter().map(|words| call(client, words))).join(" ");
        !TRANSIENT.iter().any(|code| replies.contains(code))
    });
    replies
}

/// Checks a user who has the password `pw`, and may read only the keys that start with its name.
fn assert_user_works(nodes: &Nodes, node: u16, user: &str) {
    let mut client = as_user(nodes.plain(node), user);
    assert_eq!(served(&mut client, &[&["GET", &format!("{user}:missing")]]), "$-1");
    assert!(ask(&mut client, "GET other").starts_with("-NOPERM"));
}

/// The keys that [`write`] sets through a node: a string, a hash, and one key each for a
/// transaction and a script.
fn new_keys(writer: u16) -> impl Iterator<Item = [String; 4]> {
    let kinds = ["string", "hash", "multi", "script"];
    (0..TAGS).map(move |tag| kinds.map(|kind| format!("{{new:{tag}}}:{writer}:{kind}")))
}

fn write(nodes: &Nodes, node: u16) {
    let mut client = nodes.plain(node);
    for [string, hash, multi, script] in new_keys(node) {
        assert_eq!(served(&mut client, &[&["SET", &string, "s"]]), "+OK");
        assert_eq!(served(&mut client, &[&["HMSET", &hash, "field", "h"]]), "+OK");
        let transaction = served(&mut client, &[&["MULTI"], &["SET", &multi, "m"], &["EXEC"]]);
        assert_eq!(transaction, "+OK +QUEUED [+OK]");
        assert_eq!(served(&mut client, &[&["EVAL", SCRIPT, "1", &script, "e"]]), "+OK");
    }
}

fn assert_written(nodes: &Nodes, writer: u16, reader: u16) {
    let mut client = nodes.plain(reader);
    for [string, hash, multi, script] in new_keys(writer) {
        let reads: [&[&str]; 2] = [&["MGET", &string, &multi, &script], &["HGET", &hash, "field"]];
        assert_eq!(served(&mut client, &reads), "[s m e] h", "{string} through node {reader}");
    }
}

fn assert_publish_works(nodes: &Nodes, publisher: u16, subscriber: u16) {
    let mut listener = nodes.plain(subscriber);
    assert_eq!(ask(&mut listener, "SUBSCRIBE news"), "[subscribe news :1]");
    let receivers = served(&mut nodes.plain(publisher), &[&["PUBLISH", "news", "hello"]]);
    assert!(receivers.starts_with(':'), "{receivers}");
    assert_eq!(next(&mut listener), "[message news hello]");
}

fn assert_new_databases_and_users_work(nodes: &Nodes) {
    let create = ["ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+get"];
    eventually("a new user", || call(&mut nodes.plain(1), &create) == "+OK");
    for (node, database) in [(1, "2"), (2, "3"), (3, "16")] {
        let (select, reader) = (["SELECT", database], node % 3 + 1);
        assert_eq!(
            served(&mut nodes.plain(node), &[&select, &["SET", "new", database]]),
            "+OK +OK"
        );
        let reads: [&[&str]; 3] = [&["GET", "new"], &select, &["GET", "new"]];
        assert_eq!(served(&mut nodes.plain(reader), &reads), format!("$-1 +OK {database}"));
        eventually("the new user on every node", || {
            ask(&mut nodes.plain(node), "ACL USERS").contains("app")
        });
        assert_user_works(nodes, node, "app");
    }
}

fn has_all_its_data(release: &str) {
    let Some(stored) = Stored::start(release, &[1, 2, 3]) else { return };
    stored.assert_contents(1);
    stored.wait_for_the_newest_version();
    stored.assert_contents(2);
}

/// Node 3 was the primary of a third of the slots, and of the pinned databases.
fn works_while_a_node_stays_down(release: &str) {
    let Some(mut stored) = Stored::start(release, &[1, 2]) else { return };
    // Groups wait this long for a node that is late after a restart of the whole cluster.
    let shorter_wait = ["config", "set", "lost_group_after=1s", "resync_rate=0"];
    eventually("a shorter wait", || stored.nodes.try_operate(1, &shorter_wait).status.success());
    stored.assert_contents(2);
    for (node, other) in [(1, 2), (2, 1)] {
        write(&stored.nodes, node);
        assert_written(&stored.nodes, node, other);
        assert_publish_works(&stored.nodes, node, other);
    }

    stored.nodes.start_one(3);
    stored.wait_for_the_newest_version();
    stored.assert_contents(3);
    [1, 2].into_iter().for_each(|writer| assert_written(&stored.nodes, writer, 3));
    assert_new_databases_and_users_work(&stored.nodes);
}

#[test]
fn every_stored_cluster_is_tested() {
    for entry in std::fs::read_dir(ARCHIVES).expect("a directory") {
        let name = entry.expect("an entry").file_name().to_string_lossy().into_owned();
        let release = name.strip_suffix(".tar.xz");
        assert!(release.is_none_or(|it| RELEASES.contains(&it)), "add {name} to `releases!`");
    }
}
