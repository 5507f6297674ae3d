//! A node whose heartbeats arrive, but whose data port or log does not work, gives up its groups.

mod quiet {
    use crate::slow_links::relay_between;
    use crate::stalls::move_databases;
    use crate::synchronous::select;
    use jepsen::health::Watch;
    use std::net::SocketAddr;
    use testkit::nodes::{Nodes, answered};
    use testkit::{dataset, eventually};

    const DATABASES: &[u8] = &[0, 2, 16];
    const KEYS: usize = 100;

    fn primaries(nodes: &Nodes, asked: u16, node: u16) -> Option<u64> {
        nodes.status(asked)?["nodes"][usize::from(node) - 1]["primaries"].as_u64()
    }

    #[test]
    fn leader_with_a_cut_data_port_is_replaced_reported_and_reinstated() {
        let mut nodes = Nodes::prepare_with_default_timeouts(3, &["cluster.sync_databases=16"]);
        let (relay, relayed_ports) = relay_between(&mut nodes);
        (1..=3).for_each(|node| nodes.start_one(node));
        nodes.until_well();
        nodes.hurry();
        dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
        let victim = nodes.leader(1);
        let other = victim % 3 + 1;
        relay.conditions().only_port = Some(relayed_ports[usize::from(victim) * 2 - 1]);
        move_databases(&nodes, victim);
        let address = |node| SocketAddr::from(([127, 0, 0, 1], nodes.forward_port(node)));
        let ports = (1..=3).map(|node| (u64::from(node), address(node))).collect();
        let watch = Watch::start(&ports, &[3], victim.into());

        relay.conditions().loss_percent = 100;
        eventually("a failover", || primaries(&nodes, other, victim) == Some(0));
        for database in DATABASES {
            let mut client = select(&nodes, other, &database.to_string());
            eventually("a write", || answered(&mut client, &["SET", "late", "v"]) == "+OK");
        }
        dataset::verify(&mut nodes.plain(other), DATABASES, KEYS);
        eventually("clients of the victim have failed for long", || watch.checks() >= 3);
        assert!(nodes.page(victim, "/ready").starts_with("HTTP/1.1 503"));
        let report = watch.finish().unwrap();
        assert!(report.violations.is_empty(), "{report}");

        relay.conditions().loss_percent = 0;
        eventually("its groups are back", || primaries(&nodes, other, victim) > Some(300));
        nodes.until_well();
        dataset::verify(&mut nodes.plain(victim), DATABASES, KEYS);
    }
}
