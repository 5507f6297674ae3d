//! A node's replication against a primary that the test plays, over a real link.

use crate::peer_world;

use bytes::Bytes;
use cluster::control::{ControlCommand, ControlState, Settings};
use cluster::features::PROTOCOLS;
use cluster::group_set::GroupSet;
use cluster::message::{Hello, Message, Plane, STREAM_SALT};
use cluster::node::{Addresses, ClusterId, Incarnation, Member, Registration};
use cluster::record::frame::FrameWriter;
use cluster::record::{Epoch, GroupTime, Header, Kind, Seq};
use cluster::slot::{Group, Slot};
use crabcache::replication::{Replicator, ReplicatorOptions};
use crabcache_common::clock;
use crabcache_common::security::Authority;
use crabcache_control::peer::{Receiver, Sender};
use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::parse::{Action, Request, parse};
use crabcache_protocol::command::reply::{Reply, ReplyBuilder};
use crabcache_protocol::command::{Arg, Args};
use crabcache_replication::replication::{Followers, World};
use peer_world::{LONG, Node, any_port, id, run};
use std::net::UdpSocket;
use std::sync::Arc;
use testkit::eventually;
use tokio::sync::watch;

/// The kind of the streams of records.
const RECORDS: u8 = 1;

fn member(number: u64) -> Member {
    Member { node: id(number), incarnation: Incarnation(1) }
}

/// Two nodes, the first of which is reached there.
fn formed(address: String) -> ControlState {
    let addresses = Addresses { data: address, ..Addresses::default() };
    let registration = |number| Registration {
        addresses: addresses.clone(),
        ..Registration::current(id(number), number)
    };
    let nodes = (1..=2).map(registration).collect();
    let mut state = ControlState::blank();
    let settings = Settings::default();
    state.apply(&ControlCommand::Form { cluster: ClusterId(1), settings, nodes });
    state
}

/// A replicator that keeps nothing on disk.
fn replicator(authority: &Authority, engine: &Arc<Engine>, world: World) -> Replicator {
    replicator_with(authority, engine, world, |_| ())
}

/// The same, with other options.
fn replicator_with(
    authority: &Authority,
    engine: &Arc<Engine>,
    world: World,
    change: impl FnOnce(&mut ReplicatorOptions),
) -> Replicator {
    let (told, worlds) = watch::channel(None);
    let mut options = ReplicatorOptions {
        endpoint: any_port(),
        identity: Arc::new(authority.identity(world.me.node).expect("an identity")),
        engine: engine.clone(),
        log: None,
        restored: Vec::new(),
        worlds,
        propose: Box::new(drop),
        on_roles: Box::new(|| ()),
        save_copy: Box::new(|_| None),
        on_copied: Box::new(|| ()),
        calls: Arc::new(|_, _, _| Box::pin(async { None })),
        standby: Arc::new(crabcache_replication::replication::StandbyBacklog::new(0)),
        backlog_bytes: 1 << 20,
        damaged: GroupSet::default(),
        followers: Arc::default(),
        replicas: Arc::default(),
        commits: Arc::default(),
        on_modes: Box::new(drop),
        on_delay: Box::new(drop),
        traffic: Box::new(Default::default),
    };
    change(&mut options);
    let (replicator, ()) = Replicator::start(options, drop).expect("a replicator");
    told.send_replace(Some(world));
    replicator
}

fn say(sender: &Sender, message: &Message<'_>) {
    sender.try_send(&[Bytes::from(message.to_bytes())]).expect("a stream");
}

/// A record of the first epoch.
fn record(group: Group, kind: Kind, seq: u64, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    let mut writer = FrameWriter::begin(&mut frame, STREAM_SALT);
    let header = Header { kind, group, epoch: Epoch(1), seq: Seq(seq), time: GroupTime(1) };
    writer.push(header, &[payload]).expect("a short record");
    writer.finish();
    frame
}

/// Waits until the node says what it has of the group; whether that is a whole copy.
async fn has(replies: &mut Receiver, group: Group) -> bool {
    loop {
        let body = replies.next().await.expect("a stream").expect("a message");
        let Ok(Message::Have(list)) = Message::decode(&body) else { continue };
        if let Some(have) = list.iter().find(|have| have.group == group) {
            return have.position.is_some();
        }
    }
}

#[test]
fn a_replica_that_gets_an_invalid_record_keeps_its_data_and_requests_a_full_sync() {
    run(async {
        let authority = Authority::new().expect("an authority");
        let mut primary = Node::new(&authority, 1);
        let engine = Arc::new(Engine::new(&EngineOptions::default()));
        engine.open_log();
        engine.start_log();
        let state = Arc::new(formed(primary.address()));
        let leads = |group: &Group| state.group(*group).primary == Some(member(1));
        let group = Group::all().find(leads).expect("a group");
        let world = World { me: member(2), state: state.clone() };
        let replica = replicator(&authority, &engine, world);
        primary.endpoint.set_peers(vec![(id(2), replica.endpoint().local_address().to_string())]);
        let sender = primary.endpoint.open(id(2), RECORDS, LONG).await.expect("a stream");
        let (cluster, protocol, plane) = (ClusterId(1), PROTOCOLS, Plane::Data);
        say(&sender, &Message::Hello(Hello { cluster, from: member(1), protocol, plane }));
        let (_, _, mut replies) = primary.stream().await;
        assert!(has(&mut replies, group).await && engine.is_whole(group));
        say(&sender, &Message::Append(&record(group, Kind::EpochStart, 1, b"")));
        say(&sender, &Message::Append(&record(group, Kind::Effects, 2, b"no effect")));
        assert!(!has(&mut replies, group).await);
        assert!(engine.is_whole(group));
        assert_eq!(engine.log_seq(group).0, 1);
    });
}

#[test]
fn records_are_collected_while_the_data_thread_stands_still() {
    const BACKLOG: u64 = 1 << 20;
    let authority = Authority::new().expect("an authority");
    let engine = Arc::new(Engine::new(&EngineOptions { shards: 2, ..Default::default() }));
    engine.open_log();
    engine.start_log();
    // The other node never says anything.
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let address = silent.local_addr().expect("an address").to_string();
    let world = World { me: member(1), state: Arc::new(formed(address)) };
    let leads = |group: &Group| world.state.group(*group).primary == Some(member(1));
    let group = Group::all().find(leads).expect("a group");
    // It stops when it has begun to lead a group, until the sender is dropped.
    let (release, stopped) = std::sync::mpsc::channel::<()>();
    let followers = Arc::new(Followers::default());
    let of_thread = followers.clone();
    let is_there = |name: &String| Slot::of(name.as_bytes()).group() == group;
    let name = (0..).map(|i| i.to_string()).find(is_there).expect("a name").into_bytes();
    let shard = engine.shard_of(&engine.key(&name));
    let led = engine.clone();
    let replicator = replicator_with(&authority, &engine, world, move |options| {
        options.on_roles = Box::new(move || {
            if led.lock(shard).serves(group) {
                let _ = stopped.recv();
            }
        });
        options.endpoint.lanes = 1;
        options.followers = of_thread;
        options.backlog_bytes = BACKLOG;
    });
    // Dropped before the replicator, which waits for its threads, also when an assertion fails.
    let gate = release;
    let write = || set(&engine, &name, &[b'v'; 10_000]);
    eventually("it leads the group", || engine.lock(shard).serves(group));
    for _ in 0..20 {
        assert!((0..40).all(|_| write()));
        eventually("what was written is taken", || engine.log_bytes() <= BACKLOG / 2);
    }
    drop(gate);
    eventually("no record is forgotten", || followers.lags(cluster::time::Millis(0)).records > 800);
    drop(replicator);
}

/// Executes SET as a command, since a write directly to the store makes no record.
fn set(engine: &Engine, name: &[u8], value: &[u8]) -> bool {
    let (buffer, mut end) = ([b"SET", name, value].concat(), 0);
    let spans = [3, name.len(), value.len()].map(|len| {
        let start = end;
        end += len as u32;
        Arg::Span { start, end }
    });
    let mut out = ReplyBuilder::default();
    let request = parse(Args::new(&buffer, &spans), clock::now(), 0);
    if let Ok(Request { action: Action::Data(command), .. }) = request {
        engine.execute(&command, clock::now(), &mut out);
    }
    out.finish() == [Reply::Simple("OK".into())]
}
