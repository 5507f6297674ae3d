//! `crabcache cluster ca rotate`, as `docs/security/security.md` describes it.

use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_common::security::{
    Authority, Identity, Peer, Rotation, RotationStage, ephemeral_ca,
};
use crabcache_control::peer::{Answer, Endpoint, EndpointOptions, Handler, Plane, Receiver};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use testkit::acl::ask;
use testkit::nodes::{Nodes, check_answered};
use testkit::{Client, crabcache, eventually};
use tokio::runtime::Runtime;

const WRITES_MAX: usize = 20_000;
const FILES: [&str; 3] = ["ca.crt", "node.crt", "node.key"];

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not 0")
}

fn load(dir: &Path) -> Identity {
    let [ca, cert, key] = FILES.map(|name| dir.join(name));
    Identity::load(&ca, &cert, &key).expect("an identity")
}

fn copy(from: &Path, to: &Path, names: &[&str]) {
    fs::create_dir_all(to).expect("a directory");
    for name in names {
        fs::copy(from.join(name), to.join(name)).expect("a copy");
    }
}

/// Runs `cluster ca` in a directory.
fn ca(dir: &Path, words: &str) -> Output {
    let words = Vec::from_iter(["cluster", "ca"].into_iter().chain(words.split(' ')));
    crabcache(&words).current_dir(dir).output().expect("it runs")
}

#[track_caller]
fn expect(done: &Output, succeeds: bool, text: &str) {
    let printed = String::from_utf8_lossy(if succeeds { &done.stdout } else { &done.stderr });
    assert!(done.status.success() == succeeds && printed.contains(text), "{done:?}");
}

struct Mute;

impl Handler for Mute {
    fn on_datagram(&self, _: &Peer, _: Bytes) {}

    fn on_call(&self, _: &Peer, _: u8, _: Bytes) -> Answer {
        Box::pin(async { None })
    }

    fn on_stream(&self, _: NodeId, _: u8, _: Receiver) {}
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn endpoint(identity: &Identity) -> Endpoint {
    let options = EndpointOptions::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), Plane::Control);
    Endpoint::bind(&options, identity, Arc::new(Mute)).expect("an endpoint")
}

/// Lets the endpoints run briefly, and returns whether the first link has failed for this reason.
fn is_down_for(runtime: &Runtime, endpoint: &Endpoint, reason: &str) -> bool {
    runtime.block_on(async { tokio::time::sleep(Duration::from_millis(10)).await });
    endpoint.links()[0].why.as_ref().is_some_and(|why| why.contains(reason))
}

/// A running cluster, and the directory that holds `ca` and `node-N`.
struct Site {
    nodes: Nodes,
    root: PathBuf,
}

impl Site {
    fn rotate(&self, words: &str) -> Output {
        ca(&self.root, &self.rotate_words(words))
    }

    fn rotate_words(&self, words: &str) -> String {
        format!("rotate --dir ca {words} --address 127.0.0.1:{}", self.nodes.port(1))
    }

    /// Copies a file from `copy-N` to the node, and waits until the node has loaded it.
    fn deliver(&self, number: u16, file: &str) {
        let dir = self.nodes.folder(number);
        copy(&self.root.join(format!("copy-{number}")), &dir, &[file]);
        self.nodes.signal(number, "HUP");
        let line = format!("cluster_certificates:{}", load(&dir).checksum());
        let mut client = self.nodes.client(number);
        eventually("the reload", || client.text(&["INFO", "crabcache"]).contains(&line));
    }

    /// Rotates with copies of the directories, as for nodes on other machines.
    fn rotate_copies(&self) {
        for number in 1..=3 {
            copy(&self.nodes.folder(number), &self.root.join(format!("copy-{number}")), &FILES);
        }
        expect(&self.rotate("copy-1 copy-2"), false, "node 3 is a member");
        expect(&ca(&self.root, "issue --renew --dir ca --node 3 --out copy-3"), true, "renewed");
        let step = || self.rotate("copy-1 copy-2 copy-3 --no-wait");
        expect(&step(), false, "cannot start the rotation: node 3 has not loaded");
        assert!(!self.root.join("ca/next.key").exists());
        self.deliver(3, "node.crt");
        expect(&ca(&self.root, "issue --dir ca --node 9 --out old"), true, "node 9");

        expect(&step(), true, "copy-2/ca.crt is for node 2");
        expect(&ca(&self.root, "issue --dir ca --node 8 --out late"), false, "being replaced");
        (1..=2).for_each(|number| self.deliver(number, "ca.crt"));
        let hurried = self.rotate("copy-1 copy-2 copy-3 --timeout 0");
        expect(&hurried, false, "not finished: node 3 has not loaded");
        self.deliver(3, "ca.crt");
        expect(&step(), true, "copy-2/node.crt is for node 2");
        (1..=3).for_each(|number| self.deliver(number, "node.crt"));
        // Node 9 trusts both CAs, so only the cluster can refuse its connection.
        copy(&self.nodes.folder(1), &self.root.join("old"), &["ca.crt"]);
        expect(&step(), true, "stage 3 of 3");
        self.refuses_old_node_after(|| (1..=3).for_each(|number| self.deliver(number, "ca.crt")));
        expect(&step(), true, "the old key is kept as ca/retired-");
    }

    /// Checks that a node of the old CA loses its connection, and gets no new one.
    fn refuses_old_node_after(&self, last_stage: impl FnOnce()) {
        let runtime = runtime();
        let _inside = runtime.enter();
        let old = endpoint(&load(&self.root.join("old")));
        old.set_peers(vec![(id(1), self.nodes.control_addresses().remove(0))]);
        eventually("a connection", || runtime.block_on(old.connect(id(1))).is_ok());
        last_stage();
        eventually("the end of the connection", || {
            is_down_for(&runtime, &old, "no longer trusted")
        });
        eventually("a refusal", || {
            old.ready(id(1)).is_err() && is_down_for(&runtime, &old, "peer certificate")
        });
        runtime.block_on(old.close());
    }

    /// Rotates the nodes' own directories with one command.
    fn rotate_in_place(&self) {
        let words = self.rotate_words("node-1 node-2 node-3 --timeout 60");
        let root = &self.root;
        thread::scope(|scope| {
            let command = scope.spawn(|| ca(root, &words));
            eventually("the end of the rotation", || {
                (1..=3).for_each(|number| self.nodes.signal(number, "HUP"));
                command.is_finished()
            });
            expect(&command.join().expect("no panic"), true, "rotated the CA");
        });
    }
}

/// Writes through each client in turn until `stop` is set, and returns the number of keys.
fn write(mut clients: [Client; 3], stop: &AtomicBool) -> usize {
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) && written < WRITES_MAX {
        let reply = ask(&mut clients[written % 3], &format!("SET key:{written} {written}"));
        assert_eq!(reply, "+OK", "write {written}");
        written += 1;
        thread::park_timeout(Duration::from_millis(10));
    }
    written
}

#[test]
fn rotation_under_load_fails_no_write_and_shuts_out_the_old_ca() {
    let nodes = Nodes::steady();
    let root = nodes.authority().parent().expect("a parent").to_owned();
    let mut site = Site { nodes, root };
    let cluster = |nodes: &Nodes| nodes.status(1).expect("a status")["cluster"].clone();
    let (before, stop) = (cluster(&site.nodes), Arc::new(AtomicBool::new(false)));
    let mut clients = [1, 2, 3].map(|number| site.nodes.plain(number));
    clients.iter_mut().for_each(|client| check_answered(client, &["SET", "a", "1"], "+OK\r\n"));
    let writer = thread::spawn({
        let stop = stop.clone();
        move || write(clients, &stop)
    });
    site.rotate_copies();
    fs::remove_file(site.root.join("ca/ca.key")).expect("the key");
    site.rotate_in_place();
    stop.store(true, Ordering::Relaxed);
    let written = writer.join().expect("no failed write");
    assert!((1..WRITES_MAX).contains(&written), "{written}");
    for number in 1..=3 {
        let log = site.nodes.said(number);
        let mut closed = log.lines().filter(|line| line.contains("no longer trusted"));
        assert!(closed.all(|line| line.contains("peer=9")), "members stay connected: {log}");
    }

    site.nodes.stop(3);
    expect(&site.rotate("node-1 node-2 node-3"), false, "node 3");
    assert!(!site.root.join("ca/next.key").exists());
    (1..=2).for_each(|number| site.nodes.stop(number));
    // Node 3 returns with a new key and a certificate from the new CA.
    expect(&ca(&site.root, "issue --dir ca --node 3 --out fresh"), true, "node 3");
    copy(&site.root.join("fresh"), &site.nodes.folder(3), &FILES);
    (1..=3).for_each(|number| site.nodes.start_one(number));
    site.nodes.until_well();
    assert_eq!(cluster(&site.nodes), before);
    let mut client = site.nodes.plain(3);
    for key in 0..written {
        let reply = format!("${}\r\n{key}\r\n", key.to_string().len());
        check_answered(&mut client, &["GET", &format!("key:{key}")], &reply);
    }
}

#[test]
fn an_open_connection_survives_only_with_the_key_that_the_new_ca_has_certified() {
    let root = tempfile::tempdir().expect("a directory");
    let root = root.path();
    let dirs = ephemeral_ca(root, &[id(1), id(2)]).expect("certificates");
    let other_key = Authority::load(&root.join("ca")).expect("a CA").identity(id(2));
    let identities = [load(&dirs[0]), load(&dirs[1]), other_key.expect("a certificate")];
    let runtime = runtime();
    let _inside = runtime.enter();
    let [one, two, replaced] = identities.each_ref().map(endpoint);
    for (from, node, to) in [(&one, id(2), &two), (&two, id(1), &one), (&replaced, id(1), &one)] {
        from.set_peers(vec![(node, to.local_address().to_string())]);
        eventually("a connection", || runtime.block_on(from.connect(node)).is_ok());
    }
    let rotation = Rotation::open(&root.join("ca"), &dirs).expect("valid directories");
    rotation.write(RotationStage::NewAuthorityOnly).expect("the files");
    for (identity, dir) in identities.iter().zip(&dirs) {
        let [ca, cert, key] = FILES.map(|name| dir.join(name));
        assert_eq!(identity.reload(&ca, &cert, &key), Ok(true));
    }
    eventually("the end of the connection", || {
        is_down_for(&runtime, &replaced, "no longer trusted")
    });
    assert!(!is_down_for(&runtime, &one, "") && one.links()[0].up);
}

/// What a rotation must not change.
fn constants(dir: &Path) -> impl PartialEq + std::fmt::Debug + use<> {
    let identity = load(dir);
    identity.check().expect("a valid certificate");
    (identity.name(), identity.fingerprint(), identity.shared_secret("a"), identity.secret("a"))
}

#[test]
fn offline_rotations_keep_the_identity_and_every_old_key() {
    let root = tempfile::tempdir().expect("a directory");
    let (root, ca_dir) = (root.path(), root.path().join("ca"));
    let dirs = ephemeral_ca(root, &[id(1), id(2)]).expect("certificates");
    let before = constants(&dirs[0]);
    for _ in 0..2 {
        let (old, key) = (Authority::load(&ca_dir).expect("a CA"), fs::read(ca_dir.join("ca.key")));
        let done = ca(root, "rotate --dir ca node-1 node-2 --offline");
        expect(&done, true, "rotated the CA");
        let printed = String::from_utf8_lossy(&done.stdout);
        let kept = printed.trim().rsplit(' ').next().expect("a path");
        assert_eq!(fs::read(root.join(kept)).expect("the old key"), key.expect("the key"));
        assert_eq!(constants(&dirs[0]), before);
        old.issue(id(3), &root.join("old")).expect("a certificate");
        copy(&dirs[0], &root.join("old"), &["ca.crt"]);
        assert!(load(&root.join("old")).check().is_err());
        fs::remove_dir_all(root.join("old")).expect("the directory");
    }
    fs::remove_dir_all(&ca_dir).expect("the directory");
    expect(&ca(root, "rotate --dir ca node-1 node-2 --offline"), false, "copy a node's ca.crt");
    copy(&dirs[0], &ca_dir, &["ca.crt"]);
    expect(&ca(root, "rotate --dir ca node-1 node-2 --offline --json"), true, "\"finished\":true");
    expect(&ca(root, "issue --renew --dir ca --node 1 --out node-1"), true, "renewed");
    assert_eq!(constants(&dirs[0]), before);
}

#[test]
fn an_interrupted_rotation_continues_with_the_same_ca() {
    use RotationStage::{NewAuthorityOnly, NewCertificate, TrustBoth};
    for stage in [TrustBoth, NewCertificate, NewAuthorityOnly] {
        let root = tempfile::tempdir().expect("a directory");
        let (root, ca_dir) = (root.path(), root.path().join("ca"));
        let dirs = ephemeral_ca(root, &[id(1), id(2)]).expect("certificates");
        let (before, rotation) = (constants(&dirs[1]), Rotation::open(&ca_dir, &dirs[..1]));
        let rotation = rotation.expect("valid directories");
        rotation.write(stage).expect("the files");
        assert_eq!(rotation.stage(), Ok(stage));
        expect(&ca(root, "rotate --dir ca node-1 node-2 --offline"), false, "is running");
        drop(rotation);
        let next = fs::read(ca_dir.join("next.crt")).expect("the successor");
        if stage == NewAuthorityOnly {
            // The command ended between its last two steps.
            fs::rename(ca_dir.join("next.key"), ca_dir.join("ca.key")).expect("the key");
        }
        // A child process of another test may hold a copy of the lock until it has started.
        eventually("the rotation", || {
            ca(root, "rotate --dir ca node-1 node-2 --offline").status.success()
        });
        for dir in [&ca_dir, &dirs[0], &dirs[1]] {
            assert_eq!(fs::read(dir.join("ca.crt")).expect("the CA"), next);
        }
        assert_eq!(constants(&dirs[1]), before);
        Authority::load(&ca_dir).expect("a CA").identity(id(3)).expect("a certificate");
    }
}

#[test]
fn bad_directories_change_nothing() {
    let root = tempfile::tempdir().expect("a directory");
    let root = root.path();
    let dirs = ephemeral_ca(root, &[id(1)]).expect("certificates");
    ephemeral_ca(&root.join("other"), &[id(2)]).expect("certificates");
    let before = load(&dirs[0]).checksum();
    for (nodes, reason) in [
        ("node-1 other/node-2", "belongs to another cluster"),
        ("node-1 ./node-1", "node 1 is also in"),
        ("node-1 node-2", "node-2/ca.crt"),
        ("node-1 ca", "ca/node.crt"),
    ] {
        expect(&ca(root, &format!("rotate --offline --dir ca {nodes}")), false, reason);
    }
    assert_eq!(load(&dirs[0]).checksum(), before);
    assert_eq!(fs::read_dir(root.join("ca")).expect("the directory").count(), 2);
}
