//! Connects the nodes of a [`World`] over QUIC, with the forwarding code and the lanes of a real
//! node. A test can count the requests that a node receives, and make it ignore them.

use crate::cluster_world::{Local, World};
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::node::NodeId;
use crabcache::dispatch::{Caller, NodeContext, Origin};
use crabcache::forward::{ClusterAccess, Executed, ForwardServer, REQUEST_CHANNEL};
use crabcache::node;
use crabcache::worker::Shared;
use crabcache_common::security::{Authority, Peer};
use crabcache_control::peer::{
    Address, Answer, Channel, ChannelHandler, Driver, Endpoint, EndpointOptions, Handler, Lanes,
    Plane, Receiver,
};
use crabcache_protocol::resp::outcomes;
use crabcache_wal::wal::files::{Files, SystemFiles};
use futures_util::future::BoxFuture;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use testkit::{eventually, ports};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A listener that always forwards, behind the usual one.
pub(crate) const PLAIN: &str = "server.listeners=plain 127.0.0.1:0 forward";
/// Keys in the first and in the second half of the slots.
pub(crate) const LOW: &str = "bar";
pub(crate) const HIGH: &str = "foo";

/// A kind of channel that only these tests open, to see when a lane is connected.
const PROBE_CHANNEL: u8 = u8::MAX;

/// How requests travel.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Transport {
    /// As between real nodes: on channels, unless a request is long or the channel is not ready.
    Lanes,
    /// Always in calls, as those exceptions do. Blocked clients poll.
    Calls,
    /// On lanes, between nodes that trace every request.
    Traced,
}

/// What a test sees and controls of the requests that reach a node.
#[derive(Default)]
struct Tap {
    /// Requests that were executed or ignored, on either transport.
    requests: AtomicU64,
    /// The commands of the executed ones.
    commands: AtomicU64,
    /// Calls with forwarded commands.
    calls: AtomicU64,
    /// Scripts that were passed to a worker through its inbox.
    queued_scripts: AtomicU64,
    is_silent: AtomicBool,
}

/// A node that counts the requests which it executes for others.
struct CountingNode(Arc<Shared>, Arc<Tap>);

impl ClusterAccess for CountingNode {
    fn node(&self) -> &NodeContext {
        ClusterAccess::node(&*self.0)
    }

    fn run_script(
        &self,
        caller: Caller,
        from: Option<NodeId>,
        commands: Vec<u8>,
    ) -> BoxFuture<'_, Executed> {
        self.1.queued_scripts.fetch_add(1, Ordering::Relaxed);
        self.0.run_script(caller, from, commands)
    }

    fn run_script_now(&self, caller: Caller, from: NodeId, commands: &[u8]) -> Option<Executed> {
        self.0.run_script_now(caller, from, commands)
    }

    fn note_duration(&self, origin: Origin, commands: &[u8], nanos: u64) -> bool {
        if origin == Origin::Peer {
            self.1.requests.fetch_add(1, Ordering::Relaxed);
            self.1.commands.fetch_add(outcomes(commands).count() as u64, Ordering::Relaxed);
        }
        self.0.note_duration(origin, commands, nanos)
    }

    fn note_slow(&self, client: u64, node: Option<NodeId>, commands: &[u8], nanos: u64) {
        ClusterAccess::note_slow(&*self.0, client, node, commands, nanos);
    }
}

/// Passes calls to the node's server, unless the node is silent.
struct TappedCalls(Arc<ForwardServer>, Arc<Tap>);

impl Handler for TappedCalls {
    fn on_datagram(&self, _: &Peer, _: Bytes) {}

    fn on_call(&self, from: &Peer, kind: u8, body: Bytes) -> Answer {
        let TappedCalls(server, tap) = self;
        assert_eq!(kind, CallKind::Forward.number());
        tap.calls.fetch_add(1, Ordering::Relaxed);
        if tap.is_silent.load(Ordering::Relaxed) {
            tap.requests.fetch_add(1, Ordering::Relaxed);
            return Box::pin(std::future::pending());
        }
        server.answer_node(from.name.node, body)
    }

    fn on_stream(&self, _: NodeId, _: u8, _: Receiver) {}
}

/// The same for the requests on a channel.
struct TappedChannel(Arc<dyn ChannelHandler>, Arc<Tap>);

impl ChannelHandler for TappedChannel {
    fn on_event(&self, channel: &Channel, driver: Driver) {
        if !self.1.is_silent.load(Ordering::Relaxed) {
            return self.0.on_event(channel, driver);
        }
        while let Ok(Some(_)) = channel.next() {
            self.1.requests.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn tap_channels(lanes: &Lanes, tap: Arc<Tap>) {
    let accept = lanes.listener(REQUEST_CHANNEL).expect("the server's listener");
    let tapped = move |channel: &Channel| -> Arc<dyn ChannelHandler> {
        Arc::new(TappedChannel(accept(channel), tap.clone()))
    };
    lanes.listen(REQUEST_CHANNEL, Box::new(tapped));
}

struct IgnoreEvents;

impl ChannelHandler for IgnoreEvents {
    fn on_event(&self, _: &Channel, _: Driver) {}
}

/// A node's end of the data plane, on a thread of its own.
pub(crate) struct Link {
    pub(crate) endpoint: Endpoint,
    tap: Arc<Tap>,
    /// The thread ends when the sender is dropped.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Link {
    fn start(node: &Local, authority: &Authority, transport: Transport) -> Link {
        let identity = authority.identity(node.id).expect("a certificate");
        let (shared, tap) = (node.shared.clone(), Arc::<Tap>::default());
        let server = ForwardServer::new(Arc::new(CountingNode(shared.clone(), tap.clone())));
        let (server, tapped) = (Arc::new(server), tap.clone());
        let mut options =
            EndpointOptions::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), Plane::Data);
        options.lanes = if transport == Transport::Calls { 0 } else { shared.load.workers() };
        let ((bound, is_bound), (stop, stopped)) = (mpsc::channel(), oneshot::channel());
        let thread = thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                let handler = Arc::new(TappedCalls(server.clone(), tapped.clone()));
                let endpoint = Endpoint::bind(&options, &identity, handler).expect("an endpoint");
                shared.set_services(node::forward::open(
                    server,
                    endpoint.clone(),
                    Handle::current(),
                ));
                tokio::spawn(async move { shared.inboxes.all_have_turned().await });
                endpoint.lanes().inspect(|lanes| tap_channels(lanes, tapped));
                bound.send(endpoint.clone()).expect("the test waits");
                let _ = stopped.await;
                endpoint.close().await;
            });
        });
        Link { endpoint: is_bound.recv().expect("an endpoint"), tap, running: Some((stop, thread)) }
    }

    /// Waits for the connections to a node. A lane then needs a call only for its first request.
    fn connect(&self, node: NodeId) {
        eventually("a connection", || self.endpoint.ready(node).is_ok());
        let Some(lanes) = self.endpoint.lanes() else { return };
        for lane in 0..lanes.count() {
            let probe = lanes.open(lane, node, PROBE_CHANNEL, Arc::new(IgnoreEvents));
            let probe = probe.expect("a channel");
            // The other node has no listener for it, and closes it as soon as it arrives.
            probe.send(&[b"probe"]).expect("an open channel");
            eventually("a connected lane", || probe.next().is_err());
        }
    }

    /// The number of requests of other nodes that this one has executed, or ignored in silence.
    pub(crate) fn requests(&self) -> u64 {
        self.tap.requests.load(Ordering::Relaxed)
    }

    /// The number of commands in the requests that this node has executed for others.
    pub(crate) fn commands(&self) -> u64 {
        self.tap.commands.load(Ordering::Relaxed)
    }

    /// The number of calls with forwarded commands that the node has received.
    pub(crate) fn calls(&self) -> u64 {
        self.tap.calls.load(Ordering::Relaxed)
    }

    /// The number of scripts that the node has passed from one thread to another.
    pub(crate) fn queued_scripts(&self) -> u64 {
        self.tap.queued_scripts.load(Ordering::Relaxed)
    }

    /// From now on the node takes requests, on both transports, and neither executes nor answers
    /// them.
    pub(crate) fn silence(&self) {
        self.tap.is_silent.store(true, Ordering::Relaxed);
    }

    pub(crate) fn stop(&mut self) {
        let Some((stop, thread)) = self.running.take() else { return };
        drop(stop);
        let _ = thread.join();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Nodes that share the groups evenly, and that reach each other as real ones do.
pub(crate) fn linked(count: usize) -> (World, Vec<Link>) {
    linked_by(count, Transport::Lanes)
}

/// Like [`linked`], with this transport.
pub(crate) fn linked_by(count: usize, transport: Transport) -> (World, Vec<Link>) {
    linked_on(count, transport, &[], Arc::new(SystemFiles))
}

/// Like [`linked_by`], with further settings and with the nodes' logs on these files.
pub(crate) fn linked_on(
    count: usize,
    transport: Transport,
    sets: &[&str],
    files: Arc<dyn Files>,
) -> (World, Vec<Link>) {
    let collector = format!("trace.endpoint=http://127.0.0.1:{}", ports::free_port());
    let mut sets = [&[PLAIN], sets].concat();
    if transport == Transport::Traced {
        sets.extend([&collector[..], "trace.sample=1"]);
    }
    let world = World::start_on(count, &sets, &files);
    let links = link(&world, transport);
    (world, links)
}

/// Connects the nodes of a world with each other.
pub(crate) fn link(world: &World, transport: Transport) -> Vec<Link> {
    let authority = Authority::new().expect("a CA");
    let start = |node| Link::start(node, &authority, transport);
    let links: Vec<Link> = world.nodes.iter().map(start).collect();
    let address = |link: &Link| link.endpoint.local_address().to_string();
    let peers: Vec<(NodeId, Address)> =
        world.nodes.iter().zip(&links).map(|(node, link)| (node.id, address(link))).collect();
    links.iter().for_each(|link| link.endpoint.set_peers(peers.clone()));
    for (node, link) in world.nodes.iter().zip(&links) {
        peers.iter().filter(|(other, _)| *other != node.id).for_each(|it| link.connect(it.0));
    }
    links
}
