//! A node that answers operators, whose cluster is a control state in the test's own hands, and the
//! command line that asks it.
#![allow(dead_code, unreachable_pub, reason = "each test program uses a part of it")]

use crate::cluster_world::World;
use cluster::control::{
    Change, ControlCommand, ControlState, GroupChange, Health, Outcome, Settings, plan,
};
use cluster::group_set::GroupSet;
use cluster::node::{Addresses, ClientAddress, ClusterId, NodeId, Registration};
use cluster::published::Published;
use cluster::time::Millis;
use crabcache::dispatch::{ClusterView, ViewParts};
use crabcache::worker::{ClusterAdmin, ClusterServices, Ordered};
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

/// A node that answers, and the cluster that it believes in.
pub struct Desk {
    pub world: World,
    pub fake: Fake,
}

/// A cluster without a network: commands are applied as they come, and with every look at it
/// everybody has done what they should.
#[derive(Clone)]
pub struct Fake {
    pub state: Arc<Mutex<ControlState>>,
    up: BTreeSet<NodeId>,
    pub without: Arc<Mutex<Vec<String>>>,
    /// Whether nobody does anything.
    pub stuck: Arc<AtomicBool>,
    /// Of so many proposals the first group has changed when they come.
    pub disturbed: Arc<AtomicU32>,
}

/// A node by its number.
pub fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("it works")
}

/// What a node on this machine registers with, whose clients come in by this port.
pub fn registration(number: u64, port: u16) -> Registration {
    let client =
        ClientAddress { listener: String::new(), host: "127.0.0.1".into(), port, forward: false };
    let addresses = Addresses {
        control: format!("127.0.0.1:{}", 7100 + number),
        data: format!("127.0.0.1:{}", 7300 + number),
        clients: vec![client],
    };
    let zone = format!("z{number}");
    Registration { addresses, zone, ..Registration::current(node(number), number) }
}

impl Fake {
    /// One round of planner and primaries.
    fn step(&self) {
        if self.stuck.load(Ordering::Relaxed) {
            return;
        }
        let mut state = self.state.lock().expect("it works");
        let health = Health { up: self.up.clone(), ..Health::default() };
        for command in plan(&state, &health, Millis(0)) {
            state.apply(&command);
        }
        let mut changes = Vec::new();
        for (group, config) in state.groups_with_pinned() {
            let (Some(by), Some(first)) = (config.primary, config.target.first()) else { continue };
            if !self.up.contains(&by.node) {
                continue;
            }
            let learner = config.learners.first().and_then(|node| state.member(*node));
            let change = match learner {
                Some(add) => Change::Expand { by, add, clear: true },
                None => {
                    match config.in_sync(*first).filter(|to| *to != by && self.up.contains(first)) {
                        Some(to) => Change::Handover { by, to, clear: true },
                        None => continue,
                    }
                }
            };
            changes.push(GroupChange { group, version: config.version, change });
        }
        state.apply(&ControlCommand::Change(changes));
    }
}

impl ClusterAdmin for Fake {
    fn published(&self) -> Arc<Published> {
        self.step();
        let state = self.state.lock().expect("it works").clone();
        let me = state.member(node(1));
        let trouble = (!state.is_formed()).then(|| "waiting for seed b:7101 to respond".to_owned());
        Arc::new(Published { me, leader: me.map(|me| me.node), trouble, ..Published::of(state) })
    }

    fn clocks(&self) -> BTreeMap<NodeId, i64> {
        BTreeMap::new()
    }

    fn propose(&self, mut command: ControlCommand) -> Ordered {
        if let ControlCommand::Change(changes) = &mut command
            && self.disturbed.load(Ordering::Relaxed) > 0
        {
            self.disturbed.fetch_sub(1, Ordering::Relaxed);
            changes[0].version += 1;
        }
        let outcome = self.state.lock().expect("it works").apply(&command);
        Box::pin(async move { Ok(outcome) })
    }

    fn form_without(&self, seeds: Vec<String>) -> Result<(), String> {
        self.without.lock().expect("it works").extend(seeds);
        Ok(())
    }
}

impl Desk {
    /// So many nodes, of which all but the last `down` are there. None: no cluster yet.
    pub fn start(nodes: u64, down: u64) -> Desk {
        Desk::start_of(ClusterId(0xC1), nodes, down, &[])
    }

    /// The same of this cluster, the answering node with these settings.
    pub fn start_of(cluster: ClusterId, nodes: u64, down: u64, sets: &[&str]) -> Desk {
        let world = World::start(1, sets);
        let mut state = ControlState::blank();
        if nodes > 0 {
            let settings = Settings { moves_max: 1024, linger_ms: 0, ..Settings::default() };
            let nodes = (1..=nodes).map(|number| registration(number, world.port(0))).collect();
            let formed = state.apply(&ControlCommand::Form { cluster, settings, nodes });
            assert_eq!(formed, Outcome::Done);
        }
        let all: BTreeSet<NodeId> = (1..=nodes).map(node).collect();
        let up: BTreeSet<NodeId> = (1..=nodes.saturating_sub(down)).map(node).collect();
        let down = &all - &up;
        let local = &world.nodes[0];
        local.shared.views.publish(Some(Arc::new(ClusterView::new(ViewParts {
            me: node(1),
            published: Arc::new(Published { down, ..Published::of(state.clone()) }),
            handovers: GroupSet::default(),
            lease: local.lease.clone(),
            entrances: local.shared.entrances.clone(),
        }))));
        let state = Arc::new(Mutex::new(state));
        let fake = Fake {
            state,
            up,
            without: Arc::default(),
            stuck: Arc::default(),
            disturbed: Arc::default(),
        };
        let admin = Box::new(fake.clone());
        local.shared.set_services(ClusterServices { admin: Some(admin), ..Default::default() });
        Desk { world, fake }
    }

    /// `crabcache cluster` with these words, asking the node.
    pub fn command(&self, words: &[&str]) -> Command {
        let address = format!("127.0.0.1:{}", self.world.port(0));
        let waits = ["drain", "undrain", "remove", "rebalance", "move"].contains(&words[0]);
        let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
        command
            .arg("cluster")
            .args(words)
            .args(waits.then_some("--timeout=20"))
            .env_clear()
            .env("CRABCACHE_ADDRESS", address);
        command
    }

    /// How that ends.
    pub fn run(&self, words: &[&str]) -> Output {
        self.command(words).output().expect("the binary runs")
    }

    /// What it prints when it goes well.
    #[track_caller]
    pub fn well(&self, words: &[&str]) -> String {
        let output = self.run(words);
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words:?}: {told}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// What it prints when all is not well with the cluster.
    #[track_caller]
    pub fn unwell(&self) -> String {
        let output = self.run(&["status"]);
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Why it does not.
    #[track_caller]
    pub fn refused(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert_eq!(output.status.code(), Some(1), "{words:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// What the cluster is by now.
    pub fn state(&self) -> ControlState {
        self.fake.state.lock().expect("it works").clone()
    }
}
