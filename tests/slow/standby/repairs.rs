//! Repairs that docs/operate/playbooks-standby.md advises, and that the procedures do not cover.

use super::pair::{EAST, Pair, Region, WEST, single};
use super::write;
use testkit::eventually;

fn until_no_finding(region: &Region) {
    eventually("no finding", || !region.nodes.page(1, "/v1/findings").contains("standby_"));
}

#[test]
fn a_repaired_password_or_certificate_restores_each_direction() {
    let pair = Pair::following(single(&[]), single(&[]));
    let other_ca = pair.regions[WEST].pki.read("ca.crt");
    let faults = [
        (WEST, "password", &b"outdated"[..], "standby_one_way"),
        (EAST, "password", b"outdated", "standby_behind"),
        (EAST, "ca.crt", &other_ca, "standby_behind"),
    ];
    for (round, (server, file, wrong, code)) in faults.into_iter().enumerate() {
        let (server, right) = (&pair.regions[server], pair.regions[server].pki.read(file));
        server.pki.write(file, wrong);
        server.connect().run(["CLIENT KILL USER standby"]);
        write(&pair.regions[EAST], round);
        pair.regions[WEST].until_finding(code);

        server.pki.write(file, right);
        pair.regions.iter().for_each(until_no_finding);
        pair.assert_equal(WEST);
    }
    pair.switch_to(WEST);
}

#[test]
fn a_larger_backlog_ends_the_copies_after_each_outage() {
    let mut pair = Pair::following(single(&["standby.backlog=1MiB"]), single(&[]));
    let outage_needs_copies = |pair: &Pair| {
        pair.assert_equal(WEST);
        let (copies, value) = (pair.regions[WEST].status()["copies"].clone(), "v".repeat(1000));
        pair.link.set_up(false);
        let writes = (0..4000).map(|i| format!("SET filler:{} {value}{i}", i % 100));
        pair.regions[EAST].connect().run(writes);
        pair.link.set_up(true);
        pair.assert_equal(WEST);
        pair.regions[WEST].status()["copies"] != copies
    };
    assert!(outage_needs_copies(&pair));

    pair.regions[EAST].nodes.stop(1);
    pair.start_node(EAST, 1, &["standby.backlog=16MiB".into()]);
    assert!(!outage_needs_copies(&pair));
}

#[test]
fn a_full_standby_continues_with_another_node() {
    let small =
        ["cluster.replication_factor=1", "memory.max_memory=16MiB", "memory.policy=noeviction"];
    let mut pair = Pair::following(single(&[]), Region::new(1, 2, &small));
    pair.regions[EAST].connect().run((0..5000).map(|i| format!("SET key:{i} {i:04000}")));
    pair.regions[WEST].until_finding("standby_full");

    pair.start_node(WEST, 2, &[]);
    until_no_finding(&pair.regions[WEST]);
    pair.assert_equal(WEST);
}
