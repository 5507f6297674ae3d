//! Patterns of broken links, with lossy links and slow or full disks. As long as a majority is
//! fully connected, its groups must serve again within ten seconds through every ready node.

use super::host::DiskState;
use super::network::{Loss, Port};
use super::seeds::{run_seeds, seeds};
use super::world::{World, id};
use cluster::control::Settings;
use cluster::database::Database;
use cluster::node::NodeId;
use cluster::slot::Group;
use cluster::time::Millis;

/// Enough for each pattern of three nodes on each port and on both. Five nodes need 3,072.
const SEEDS: u64 = 24;
pub(crate) const RECOVERY_MS_MAX: u64 = 10_000;
/// For how long clients try each pair of node and group at the end of that time.
const PROBE_MS: u64 = 1_500;

#[test]
fn a_connected_majority_of_three_nodes_serves() {
    run_seeds(seeds(SEEDS), |seed| run(3, seed));
}

#[test]
fn a_connected_majority_of_five_nodes_serves() {
    run_seeds(seeds(SEEDS), |seed| run(5, seed));
}

/// Consecutive seeds go through all patterns of links on each choice of ports.
fn run(nodes: u64, seed: u64) {
    let mut world = World::healthy(seed, nodes, 2 + u8::from(seed % 5 == 4));
    let links: Vec<_> = (1..=nodes).flat_map(|a| (a + 1..=nodes).map(move |b| (a, b))).collect();
    // The odd factor shuffles the patterns, so that short runs see more than the first links.
    let pattern = seed / 3 * 397 % (1 << links.len());
    let ports =
        [&[Port::Data][..], &[Port::Control], &[Port::Control, Port::Data]][seed as usize % 3];
    for (bit, &(a, b)) in links.iter().enumerate() {
        let percent = if ports == [Port::Data] && world.chance(30) { 70 } else { 100 };
        let directions =
            if percent < 100 { 0..2 } else { [0..1, 1..2, 0..2][world.below(3) as usize].clone() };
        for &(from, to) in [(a, b), (b, a)][directions].iter().filter(|_| pattern >> bit & 1 == 1) {
            ports.iter().for_each(|port| world.lose(from, to, *port, percent));
        }
    }
    if world.chance(30) {
        let state = [DiskState::Slow, DiskState::LogFull, DiskState::Full][world.below(3) as usize];
        let node = 1 + world.below(nodes);
        world.set_disk(node, state);
    }
    world.check_serves_within(RECOVERY_MS_MAX);
    world.recover();
}

impl World {
    /// A cluster with data and without faults, whose database 16 is synchronous.
    pub(crate) fn healthy(seed: u64, nodes: u64, factor: u8) -> World {
        let (mut world, mut settings) =
            (World::new(seed), Settings { factor, ..Settings::default() });
        settings.extended.sync_databases = [Database::STANDALONE].into_iter().collect();
        (settings.lost_group_after_ms, world.errors_until) = (5_000, Millis(0));
        world.form_with(nodes, settings);
        world.recover();
        world.run_for(1_500);
        world.resyncs.clear();
        world
    }

    /// Drops packets from one node to a port of another, until [`World::heal`].
    pub(crate) fn lose(&mut self, from: u64, to: u64, port: Port, percent: u64) {
        if self.tells {
            println!("{:>6} {percent} % loss from {from} to {to} on {port:?}", self.now.0);
        }
        let (ends, until) = ([id(from), id(to)], self.now.after(60_000));
        self.network.losses.insert((ends[0], ends[1], port), Loss { percent, until });
        self.happens(&ends, until);
    }

    pub(crate) fn set_disk(&mut self, node: u64, state: DiskState) {
        if self.tells {
            println!("{:>6} the disk of {node} is {state:?}", self.now.0);
        }
        self.processes[&id(node)].host().disk.set(state);
        self.happens(&[id(node)], self.now.after(60_000));
    }

    /// The majorities of nodes whose disks work, and which all reach each other on both ports.
    fn connected_majorities(&self) -> Vec<Vec<NodeId>> {
        let ids = self.ids();
        let subset = |bits: u32| (0..).zip(&ids).filter(move |(i, _)| bits >> i & 1 == 1);
        let sets = (0..1 << ids.len()).map(|bits| subset(bits).map(|(_, id)| *id).collect());
        let works = |node: &NodeId| {
            self.processes.get(node).is_some_and(|it| {
                matches!(it.host().disk.get(), DiskState::Working | DiskState::Slow)
            })
        };
        let reach =
            |a, b| [Port::Control, Port::Data].iter().all(|it| self.network.works(a, b, *it));
        let is_connected =
            |set: &Vec<NodeId>| set.iter().all(|a| works(a) && set.iter().all(|b| reach(*a, *b)));
        sets.filter(|set: &Vec<_>| 2 * set.len() > ids.len()).filter(is_connected).collect()
    }

    /// Runs for this long, and checks that some connected majority then serves its groups.
    pub(crate) fn check_serves_within(&mut self, ms: u64) {
        let before = self.raft.states.last().unwrap().state.clone();
        let majorities = self.connected_majorities();
        self.run_for(ms - PROBE_MS);
        let (since, mut ready) = (self.now, self.ids());
        let is_served =
            |world: &World, node, group| world.served.get(&(node, group)) >= Some(&since);
        for _ in 0..PROBE_MS / 100 {
            // The only ready node may change while the last groups move.
            let is_ready =
                |node: &NodeId| self.processes.get(node).is_some_and(|it| it.is_ready(self.now));
            if !ready.iter().any(is_ready) {
                ready = self.ids();
            }
            ready.retain(is_ready);
            for (node, group) in ready
                .iter()
                .flat_map(|node| self.groups.clone().into_iter().map(|it| (*node, it)))
                .collect::<Vec<_>>()
            {
                if !is_served(self, node, group) {
                    self.write(node, group);
                }
            }
            self.run_for(100);
        }
        let unserved = |majority: &Vec<NodeId>| {
            let has_copy = |group: &Group| {
                majority.iter().any(|it| before.group(*group).in_sync(*it).is_some())
            };
            let lacks = |group: &Group| {
                ready.is_empty() || ready.iter().any(|it| !is_served(self, *it, *group))
            };
            self.groups.iter().copied().filter(has_copy).find(lacks)
        };
        let unserved: Option<Vec<Group>> = majorities.iter().map(unserved).collect();
        if let Some(&group) = unserved.unwrap_or_default().first() {
            let (config, leader) = (self.raft.state().group(group), self.raft.leader);
            for (node, it) in &self.processes {
                let (lease, fitness) = (it.liveness.lease_ok(self.now), it.reports.own.fitness);
                println!("{node:?}: {lease}, {fitness:?}, {:?}, {:?}", it.published.down, it.view);
            }
            panic!("{ready:?} do not serve {group:?}: {config:?}; {majorities:?}, {leader:?}");
        }
    }
}
