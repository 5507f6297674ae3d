//! Whom the nodes of a cluster speak to: a certificate of the cluster is not enough. And what they
//! say to a member that sends its clients after a group.

use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_common::security::{Authority, Identity, Peer};
use crabcache_control::peer::{Answer, Endpoint, EndpointOptions, Handler, Plane, Receiver};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use testkit::eventually;
use testkit::nodes::{Nodes, check_answered};

/// Says nothing to anybody.
struct Mute;

impl Handler for Mute {
    fn on_datagram(&self, _: &Peer, _: Bytes) {}

    fn on_call(&self, _: &Peer, _: u8, _: Bytes) -> Answer {
        Box::pin(async { None })
    }

    fn on_stream(&self, _: NodeId, _: u8, _: Receiver) {}
}

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not 0")
}

fn identity(ca: &Path, folder: &Path) -> Identity {
    let file = |name: &str| folder.join(name);
    Identity::load(ca, &file("node.crt"), &file("node.key")).expect("an identity")
}

/// Somebody with this certificate, who knows the data plane of node 1.
fn endpoint(nodes: &Nodes, identity: &Identity) -> Endpoint {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let options = EndpointOptions::new(any, Plane::Data);
    let endpoint = Endpoint::bind(&options, identity, Arc::new(Mute)).expect("an endpoint");
    endpoint.set_peers(vec![(id(1), nodes.data_address(1))]);
    endpoint
}

/// Whether node 1 speaks to it.
async fn is_let_in(endpoint: &Endpoint) -> bool {
    // Of a later version: nobody minds.
    endpoint.open(id(1), 99, Duration::from_secs(5)).await.is_ok()
}

/// Removes a node that does not answer.
fn forget_third(nodes: &Nodes) {
    eventually("the end of node 3", || {
        let mut client = nodes.client(1);
        client.send_command(&["CRABCACHE", "FORGET", "3", "FORCE"]);
        client.line();
        nodes
            .status(1)
            .is_some_and(|status| status["gone"].as_array().expect("a list").contains(&3.into()))
    });
}

#[test]
fn neither_a_removed_node_nor_another_certificate_of_a_member_is_let_in() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.stop(3);
    let (ca, folder) = (nodes.folder(3).join("ca.crt"), nodes.folder(3));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let _inside = runtime.enter();
    let third = endpoint(&nodes, &identity(&ca, &folder));
    eventually("a member, with its certificate", || runtime.block_on(is_let_in(&third)));
    let authority = Authority::load(&nodes.authority()).expect("an authority");
    let other = authority.identity(id(2)).expect("an identity");
    let other = endpoint(&nodes, &other);
    assert!(!runtime.block_on(is_let_in(&other)), "a certificate that nobody has registered");
    forget_third(&nodes);
    // The connection that it had is closed, and it gets no other.
    eventually("no word with a removed node", || !runtime.block_on(is_let_in(&third)));
    assert!(!runtime.block_on(is_let_in(&third)));
    runtime.block_on(async {
        third.close().await;
        other.close().await;
    });
}

/// The kind of the calls that ask whether a node goes by a topology.
const VIEW_CALL: u8 = cluster::call::CallKind::View.number();

#[test]
fn a_node_says_that_it_goes_by_a_topology_only_when_it_does() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.stop(3);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let _inside = runtime.enter();
    let third = endpoint(&nodes, &identity(&nodes.folder(3).join("ca.crt"), &nodes.folder(3)));
    let goes_by = |version: u64| {
        let body = Bytes::copy_from_slice(&version.to_le_bytes());
        runtime.block_on(third.call(id(1), VIEW_CALL, body, Duration::from_secs(5))).is_ok()
    };
    let version = |nodes: &Nodes| {
        let status = nodes.status(1).expect("a node that answers");
        status["version"].as_u64().expect("a number")
    };
    let before = version(&nodes);
    eventually("an answer", || goes_by(before));
    assert!(!goes_by(before + 1_000_000), "nobody has heard of that one");
    nodes.operate(1, &["config", "set", "moves_max=13"]);
    eventually("a later topology", || version(&nodes) > before);
    let after = version(&nodes);
    eventually("the next one", || goes_by(after));
    runtime.block_on(third.close());
}

#[test]
fn a_node_that_missed_its_removal_learns_of_it() {
    let nodes = Nodes::start(3, &[]);
    nodes.pause(3);
    forget_third(&nodes);
    nodes.signal(3, "CONT");
    eventually("a node that says that it was removed", || {
        let mut client = nodes.client(3);
        client.send_command(&["GET", "key"]);
        client.line_or_end().is_some_and(|line| line.ends_with("was removed from its cluster"))
    });
}

mod quiet {
    use super::{Nodes, check_answered};

    #[test]
    fn a_second_process_with_the_certificate_of_a_running_node_ends_and_disturbs_nobody() {
        let mut nodes = Nodes::with_default_timeouts(3, &[]);
        let started = |nodes: &Nodes| {
            let status = nodes.status(1).expect("a node that answers");
            status["nodes"].as_array().expect("a list")[2]["incarnation"].clone()
        };
        let before = started(&nodes);
        let mut client = nodes.plain(3);
        check_answered(&mut client, &["SET", "kept", "by the first"], "+OK\r\n");
        let from = nodes.said(1).len();
        let said = nodes.run_second(3);
        assert!(said.contains("cannot join a cluster: node 3 is already running at 127.0.0.1:"));
        nodes.until_well();
        assert_eq!(started(&nodes), before);
        assert!(!nodes.said(1)[from..].contains("a node is unreachable"), "{}", nodes.said(1));
        check_answered(&mut client, &["GET", "kept"], "$12\r\nby the first\r\n");
    }
}
