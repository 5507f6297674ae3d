//! Three nodes with both kinds of `replicated` listener, for clients that read from replicas.

use crate::nodes::Nodes;
use crate::replies::Reply;
use crate::{Client, eventually, ports};

/// The numbers of the nodes.
pub const NUMBERS: [u16; 3] = [1, 2, 3];

/// A running cluster.
pub struct Replicated {
    /// Its processes and their usual ports.
    pub nodes: Nodes,
    base: u16,
}

impl Replicated {
    /// Starts the nodes, and waits until database 16 has a primary and a replica.
    pub fn start() -> Replicated {
        let nodes = Nodes::prepare(3, &[], (0, ""));
        let mut cluster = Replicated { nodes, base: ports::reserve(&[1, 2, 3, 4, 5, 6]) };
        for number in NUMBERS {
            let listeners = format!(
                "server.listeners=copies 127.0.0.1:{} database 16 replicated,\
                 readers 127.0.0.1:{} replicated",
                cluster.database_port(number),
                cluster.replica_port(number)
            );
            cluster.nodes.start_with_more(number, &[listeners]);
        }
        cluster.nodes.until_well();
        cluster.nodes.steady_from_now();
        cluster.primary(&NUMBERS);
        cluster
    }

    /// The port on which a node is the primary or a replica of database 16.
    pub fn database_port(&self, number: u16) -> u16 {
        self.base + number
    }

    /// The port on which a node is a replica for cluster clients.
    pub fn replica_port(&self, number: u16) -> u16 {
        self.base + 3 + number
    }

    /// Waits until exactly one of these nodes reports the role `master`, and returns its number.
    pub fn primary(&self, numbers: &[u16]) -> u16 {
        let is_master = |number: &u16| {
            let role = Client::connect(self.database_port(*number)).run(&["ROLE"]);
            matches!(role, Reply::Array(role) if role[0] == Reply::bulk("master"))
        };
        let mut masters = Vec::new();
        eventually("one primary", || {
            masters = numbers.iter().copied().filter(is_master).collect();
            masters.len() == 1
        });
        masters[0]
    }
}
