//! Properties of the slot maps that listeners announce.

use cluster::node::NodeId;
use cluster::record::Epoch;
use cluster::slot::{GROUPS, Group};
use cluster::slot_map::{Endpoint, Host, Layout, SlotMap};
use cluster::topology::{Holders, Topology};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use std::collections::BTreeSet;

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not 0")
}

fn healthy(number: u64) -> Host<'static> {
    Host {
        node: node(number),
        zone: "",
        is_up: true,
        is_active: true,
        has_master_address: true,
        has_replica_address: true,
    }
}

/// A topology that repeats these lists of holders, each of which begins with the primary.
fn repeating(lists: &[Vec<u64>]) -> Topology {
    let holders = lists.iter().cycle().take(GROUPS.into()).map(|list| Holders {
        epoch: Epoch(1),
        primary: list.first().copied().map(node),
        replicas: list.iter().skip(1).copied().map(node).collect(),
    });
    Topology::new(1, holders.collect()).expect("a topology")
}

fn clusters() -> impl Strategy<Value = (Topology, Vec<Host<'static>>)> {
    (1..=7u64).prop_flat_map(|count| {
        let mostly = || proptest::bool::weighted(0.8);
        let host = move |number| {
            (select(&["", "a", "b"][..]), mostly(), mostly(), mostly(), mostly()).prop_map(
                move |(zone, is_up, is_active, has_master_address, has_replica_address)| Host {
                    node: node(number),
                    zone,
                    is_up,
                    is_active,
                    has_master_address,
                    has_replica_address,
                },
            )
        };
        let holders = subsequence(Vec::from_iter(1..=count), 0..=count.min(3) as usize);
        let topology = vec(holders.prop_shuffle(), 1..24).prop_map(|lists| repeating(&lists));
        (topology, (1..=count).map(host).collect::<Vec<_>>())
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::scaled(64)))]

    #[test]
    fn a_zone_serves_every_group_from_its_best_copy((topology, hosts) in clusters()) {
        let map = SlotMap::new(&topology, &hosts, Layout::Zone("a"));
        let live = hosts.iter().filter(|it| it.zone == "a" && it.is_up && it.has_master_address);
        let live: Vec<NodeId> = live.map(|host| host.node).collect();
        prop_assert!(map.endpoints().eq(live.iter().copied().map(Endpoint::Master)));
        for group in Group::with_pinned() {
            let (master, holders) = (map.master(group), topology.holders(group));
            prop_assert_eq!(master.is_some_and(|it| live.contains(&it)), !live.is_empty());
            if holders.primary.is_some_and(|it| live.contains(&it)) {
                prop_assert_eq!(master, holders.primary);
            } else if holders.nodes().any(|it| live.contains(&it)) {
                prop_assert!(holders.nodes().any(|it| Some(it) == master));
            }
        }
    }

    #[test]
    fn a_failure_moves_only_the_groups_of_the_failed_node((topology, mut hosts) in clusters()) {
        let layout = Layout::Zone(hosts[0].zone);
        let before = SlotMap::new(&topology, &hosts, layout);
        hosts[0].is_up = false;
        let after = SlotMap::new(&topology, &hosts, layout);
        for group in Group::all().filter(|group| before.master(*group) != Some(hosts[0].node)) {
            prop_assert_eq!(after.master(group), before.master(group));
        }
    }

    #[test]
    fn disagreement_about_failures_causes_no_redirect_loop(
        (topology, hosts) in clusters(),
        beliefs in vec(vec(any::<bool>(), 7), 7),
    ) {
        let map_of = |(me, belief): (&Host<'_>, &Vec<bool>)| {
            let seen = hosts.iter().zip(belief).map(|(host, is_up)| Host {
                is_up: *is_up || host.node == me.node,
                zone: "",
                has_master_address: true,
                ..*host
            });
            SlotMap::new(&topology, &seen.collect::<Vec<_>>(), Layout::Zone(""))
        };
        let maps: Vec<SlotMap> = hosts.iter().zip(&beliefs).map(map_of).collect();
        for (group, start) in Group::all().zip(hosts.iter().cycle()) {
            let next = |at: NodeId| maps[at.number() as usize - 1].master(group).unwrap();
            let end = hosts.iter().fold(start.node, |at, _| next(at));
            prop_assert_eq!(next(end), end);
        }
    }

    #[test]
    fn replicas_are_spread_evenly_over_the_masters((topology, mut hosts) in clusters()) {
        let map = SlotMap::new(&topology, &hosts, Layout::Primaries);
        for group in Group::with_pinned() {
            let primary = topology.owner(group).filter(|it| map.masters().contains(it));
            prop_assert_eq!(map.master(group), primary);
        }
        for host in &hosts {
            let is_replica = host.is_up && host.has_replica_address && !map.masters().is_empty();
            prop_assert_eq!(map.master_of_replica(host.node).is_some(), is_replica);
        }
        let with_slots: BTreeSet<NodeId> = map.ranges().iter().map(|it| it.master).collect();
        let counts = || with_slots.iter().map(|master| map.replicas_of(*master).count());
        prop_assert!(counts().max().unwrap_or(0) <= counts().min().unwrap_or(0) + 1);
        let ids: BTreeSet<String> = map.endpoints().map(|it| it.to_string()).collect();
        prop_assert!(ids.len() == map.endpoints().count() && ids.iter().all(|id| id.len() == 40));
        hosts.reverse();
        prop_assert_eq!(SlotMap::new(&topology, &hosts, Layout::Primaries), map);
    }
}

/// The master of each node's replica address.
fn followed(count: u64, lists: &[Vec<u64>]) -> Vec<u64> {
    let hosts: Vec<_> = (1..=count).map(healthy).collect();
    let map = SlotMap::new(&repeating(lists), &hosts, Layout::Primaries);
    hosts.iter().map(|host| map.master_of_replica(host.node).expect("a master").number()).collect()
}

#[test]
fn a_replica_follows_another_node_whose_groups_it_holds() {
    assert_eq!(followed(3, &[vec![1, 2], vec![2, 3], vec![3, 1]]), [3, 1, 2]);
    assert_eq!(followed(3, &[vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]]), [2, 3, 1]);
    assert_eq!(followed(3, &[vec![1], vec![2], vec![3]]), [2, 3, 1]);
    // Nodes 1 and 2 prefer each other, which would leave node 3 to itself.
    assert_eq!(followed(3, &[vec![1, 2], vec![2, 1], vec![3, 1]]), [3, 1, 2]);
    assert_eq!(followed(1, &[vec![1]]), [1]);
}

#[test]
fn groups_without_a_copy_in_the_zone_are_spread_over_its_active_nodes() {
    let mut hosts: Vec<_> = (1..=4).map(healthy).collect();
    hosts[3].is_active = false;
    let map = SlotMap::new(&repeating(&[vec![9]]), &hosts, Layout::Zone(""));
    let counts: Vec<usize> = hosts.iter().map(|host| map.groups_of(host.node).len()).collect();
    assert!(counts[..3].iter().all(|count| (290..400).contains(count)), "{counts:?}");
    assert_eq!(counts[3], 0);
}
