//! Resident memory stays within the idle process plus 1.15 times the limit as the workload shifts.
//!
//! `CRABCACHE_SEED` selects the phases, and `CRABCACHE_ROUNDS=10` runs ten times as many.

mod indexes;
mod phases;

use phases::{Phase, Workload};
use testkit::resident::Growth;
use testkit::{Node, eventually, number, seed};

const LIMIT: u64 = 128 << 20;
const MEMORY: &str = "memory.max_memory=128MiB";

/// Runs random phases, and checks the peak of each process after each of them.
fn shift(mut workload: Workload, processes: &[u32], phases: u64) {
    let mut growths: Vec<Growth> = processes.iter().copied().map(Growth::of).collect();
    let (random, mut done) = (phases * number("CRABCACHE_ROUNDS").unwrap_or(1), Vec::new());
    let phases: Vec<Phase> = (0..random).flat_map(|_| workload.choose()).collect();
    for phase in phases {
        workload.run(phase);
        let peaks: Vec<f64> =
            growths.iter_mut().map(|it| it.peak_bytes() as f64 / LIMIT as f64).collect();
        done.push(format!("{peaks:.3?} after {phase:?}"));
        assert!(peaks.iter().all(|peak| *peak <= 1.15), "seed {}: {done:#?}", seed());
    }
    println!("{done:#?}");
}

#[test]
fn strings_get_the_memory_of_evicted_hashes_and_hashes_that_are_read_stay() {
    // A hash of up to 8 KiB is packed, and would need no compaction.
    const HASHES: usize = 13_000;
    const VALUE_BYTES: usize = 9000;
    let [node, fresh] = [(); 2].map(|()| {
        Node::start(&[MEMORY, "memory.policy=allkeys-tinylfu", "memory.compression=false"])
    });
    let mut growth = Growth::of(node.process());
    let strings = [(&node, 1), (&fresh, 8)].map(|(node, step)| {
        let mut client = node.connect();
        let mut run = |keys: Vec<usize>, command: &dyn Fn(usize) -> String| {
            let mut found = 0;
            for keys in keys.chunks(200) {
                client.send(keys.iter().map(|key| command(*key) + "\r\n").collect::<String>());
                found += keys.iter().filter(|_| client.line() == ":1").count();
            }
            found
        };
        let hashes = |step| (0..HASHES).step_by(step).collect::<Vec<_>>();
        run(hashes(step), &|i| format!("HSET h:{i} data {:0VALUE_BYTES$} user {i}", 0));
        for round in 0..8 {
            let kept = run(hashes(8), &|i| format!("HEXISTS h:{i} user"));
            assert!(kept > HASHES / 8 * 85 / 100, "round {round}: {kept} hashes");
            run((0..20_000).collect(), &|i| format!("SET s:{round}:{i} {:01000}", 0));
        }
        run((0..160_000).collect(), &|i| format!("EXISTS s:{}:{}", i / 20_000, i % 20_000))
    });
    let peak = growth.peak_bytes() as f64 / LIMIT as f64;
    assert!(
        peak <= 1.15 && strings[0] * 100 >= strings[1] * 85,
        "peak {peak}, {strings:?} strings"
    );
    assert!(node.connect().info("mem_compacted") > 0);
}

#[test]
fn a_node_without_a_limit_returns_the_memory_of_deleted_collections() {
    let node = Node::start(&["memory.max_memory=none"]);
    let growth = Growth::of(node.process());
    let mut workload = Workload::new(node.address().port(), LIMIT);
    Phase::fill_with_every_type().for_each(|phase| workload.run(phase));
    workload.run(Phase::Delete { kept: 8 });
    let (before, mut client) = (workload.digests(), node.connect());
    eventually("less resident memory", || {
        let used = client.info("used_memory");
        client.info("active_defrag_running") == 0 && growth.bytes() < used * 3 / 2 + (8 << 20)
    });
    assert!(client.info("mem_compacted") > 0);
    assert!(workload.digests() == before, "compaction has changed a value");
}

/// How far a node overshoots depends on whether its background threads get CPU time.
mod quiet {
    use super::phases::{Phase, Type};
    use super::{Growth, LIMIT, MEMORY, Workload, shift};
    use crate::stalls::move_databases;
    use crabcache_common::clock::boot_millis;
    use testkit::acl::ok;
    use testkit::nodes::{Nodes, answered};
    use testkit::{Client, Node, Rng, Slots, eventually, seed};

    fn single_node(policy: &str) {
        let _slots = Slots::all();
        let node = Node::start(&[MEMORY, &format!("memory.policy={policy}")]);
        shift(Workload::new(node.address().port(), LIMIT), &[node.process()], 6);
    }

    /// The primary of the standalone port's database, its replica, and a node that has neither.
    fn cluster(policy: &str) {
        let _slots = Slots::all();
        let policy = format!("memory.policy={policy}");
        let nodes = Nodes::start(3, &[MEMORY, &policy, "cluster.replication_factor=2"]);
        nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
        nodes.until_well();
        assert!(nodes.client(3).info("mem_counted_overhead") < LIMIT / 64, "an idle node");
        let workload = Workload::new(nodes.standalone_port(1), LIMIT);
        shift(workload, &[1, 2, 3].map(|number| nodes.process(number)), 3);
    }

    #[test]
    fn large_elements_of_many_sizes() {
        let _slots = Slots::all();
        for policy in ["noeviction", "allkeys-lru"] {
            let node = Node::start(&[MEMORY, &format!("memory.policy={policy}")]);
            let (mut growth, mut client) = (Growth::of(node.process()), node.connect());
            let mut random = Rng::with_seed(seed());
            for _ in 0..8000 {
                let (key, field) = (random.u32(..2500).to_string(), random.u8(..3).to_string());
                if random.u8(..7) == 0 {
                    client.run(&["DEL", &key]);
                } else {
                    let value = "v".repeat(random.usize(1024..2048) << random.u8(1..9));
                    client.run(&["HSET", &key, &field, &value]);
                }
            }
            let peak = growth.peak_bytes() as f64 / LIMIT as f64;
            assert!((0.9..=1.15).contains(&peak), "{policy}: {peak}");
            let overhead = client.info("mem_counted_overhead");
            assert!(overhead < LIMIT / 5, "{policy}: {overhead} bytes are lost for data");
        }
    }

    /// Writes indexed hashes, and returns their keys.
    fn write_indexed_hashes(client: &mut Client, count: usize, dimensions: usize) -> Vec<String> {
        let vector = format!("VECTOR FLAT 6 TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC L2");
        ok(client, &format!("FT.CREATE all SCHEMA tags TAG text TEXT vector {vector}"));
        let (mut random, vector) = (Rng::with_seed(seed()), "AAAA".repeat(dimensions));
        let mut word = || format!("{:x}", random.u128(..));
        let keys = Vec::from_iter((0..count).map(|_| word()));
        for keys in keys.chunks(100) {
            let lines = keys.iter().map(|key| {
                let [tags, text] = [8, 8].map(|n| Vec::from_iter((0..n).map(|_| word())).join(","));
                format!("HSET {key} tags {tags} text {text} vector {vector}\r\n")
            });
            client.send(lines.collect::<String>());
            client.skip(100);
        }
        assert!(client.info("mem_search") > LIMIT / 4);
        keys
    }

    /// The survivors keep the pages of the index resident.
    fn delete_three_quarters(client: &mut Client, keys: &[String]) {
        for keys in keys.chunks(4) {
            client.run(&["DEL", &keys[0], &keys[1], &keys[2]]);
        }
        // The node stops checking its memory a second after the last change.
        let end = boot_millis() + 2000;
        eventually("a pause", || boot_millis() >= end);
    }

    fn strings(percent: usize) -> Phase {
        Phase::Fill { kind: Type::Text, elements: 1, element_bytes: 3000, percent }
    }

    #[test]
    fn indexed_hashes_and_then_strings() {
        let _slots = Slots::all();
        for policy in ["noeviction", "allkeys-lru"] {
            let node = Node::start(&[MEMORY, &format!("memory.policy={policy}")]);
            let (mut growth, mut client) = (Growth::of(node.process()), node.connect());
            let keys = write_indexed_hashes(&mut client, 60_000, 256);
            if policy == "noeviction" {
                delete_three_quarters(&mut client, &keys);
            }
            Workload::new(node.address().port(), LIMIT).run(strings(110));
            let peak = growth.peak_bytes() as f64 / LIMIT as f64;
            assert!((0.9..=1.15).contains(&peak), "{policy}: {peak}");
        }
    }

    #[test]
    fn the_gaps_of_an_index_and_the_backlog_for_a_dead_node_both_count() {
        let _slots = Slots::all();
        let mut nodes = Nodes::start(3, &[MEMORY, "memory.policy=allkeys-lru", "wal.policy=async"]);
        // The previous primary becomes the replica.
        [2, 1].into_iter().for_each(|node| move_databases(&nodes, node));
        let mut growth = Growth::of(nodes.process(2));
        let mut client = Client::connect(nodes.standalone_port(1));
        let keys = write_indexed_hashes(&mut client, 60_000, 4);
        delete_three_quarters(&mut client, &keys);
        let peak = growth.peak_bytes() as f64 / LIMIT as f64;
        assert!((0.9..=1.15).contains(&peak), "the replica's peak is {peak}");
        Workload::new(nodes.standalone_port(1), LIMIT).run(strings(50));

        nodes.kill(1);
        let mut client = Client::connect(nodes.standalone_port(2));
        eventually("the failover", || answered(&mut client, &["SET", "probe", "1"]) == "+OK");
        Workload::new(nodes.standalone_port(2), LIMIT).run(strings(200));
        let [peak, last] = [growth.peak_bytes(), growth.bytes()].map(|it| it as f64 / LIMIT as f64);
        println!("peak {peak:.3}, at the end {last:.3}");
        assert!(peak <= 1.15 && (0.8..=1.1).contains(&last), "peak {peak}, at the end {last}");
    }

    #[test]
    fn many_pipelining_clients_on_forwarding_ports() {
        const PIPELINE: usize = 10;
        let _slots = Slots::all();
        let policy = "memory.policy=allkeys-tinylfu";
        let nodes = Nodes::start(3, &[MEMORY, policy, "server.workers=2", "wal.policy=async"]);
        let growths = [1, 2, 3].map(|node| Growth::of(nodes.process(node)));
        let connect = |number: u16| Client::connect(nodes.forward_port(1 + number % 3));
        let mut clients = Vec::from_iter((0..1500).map(connect));
        let (mut random, value) = (Rng::with_seed(seed()), "v".repeat(1000));
        let round = |_| {
            for client in &mut clients {
                let write = |_| format!("HSET {} field {value}\r\n", random.u32(..));
                client.send((0..PIPELINE).map(write).collect::<String>());
            }
            clients.iter_mut().for_each(|client| client.skip(PIPELINE));
            growths.iter().map(|it| it.bytes() as f64 / LIMIT as f64).fold(0.0, f64::max)
        };
        let mut when_full = Vec::from_iter((0..22).map(round)).split_off(13);
        // Nothing is evicted for a short peak, such as the requests of one round.
        when_full.sort_by(f64::total_cmp);
        println!("{when_full:.3?}");
        assert!((0.9..=1.15).contains(&when_full[when_full.len() / 2]), "{when_full:?}");

        let overhead =
            || (1..=3).map(|n| nodes.client(n).info("mem_counted_overhead")).sum::<u64>();
        let under_load = overhead();
        eventually("idle threads return their buffers", || overhead() < under_load * 3 / 4);
    }

    /// A node that cannot evict, with a queue, and a function that takes 28 MiB beside the data.
    fn queue_with_ballast_function() -> (Node, Growth, Client) {
        let node = Node::start(&[MEMORY, "memory.policy=noeviction", "server.workers=1"]);
        let (growth, mut client) = (Growth::of(node.process()), node.connect());
        let library = "#!lua name=ballast\nlocal kept = {} \
            redis.register_function{function_name = 'grow', flags = {'no-writes'}, callback = \
            function() for n = 1, 28 * 256 do kept[n] = ('x'):rep(4000) .. n end return 1 end}";
        client.run(&["FUNCTION", "LOAD", library]);
        client.number(&[&["RPUSH", "{q}waiting"][..], &["job"; 100]].concat());
        (node, growth, client)
    }

    #[test]
    fn a_node_that_cannot_evict_leaves_space_for_its_overhead() {
        let _slots = Slots::all();
        let (node, mut growth, mut client) = queue_with_ballast_function();
        client.number(&["FCALL", "grow", "0"]);
        // A sample from the middle of the call has only a part of it.
        eventually("all overhead counts", || client.info("mem_counted_overhead") >= LIMIT / 5);
        Workload::new(node.address().port(), LIMIT).run(strings(110));
        let peak = growth.peak_bytes() as f64 / LIMIT as f64;
        assert!((1.0..=1.15).contains(&peak), "{peak}");
    }

    #[test]
    fn new_overhead_does_not_stop_the_consumers_of_a_full_queue() {
        let _slots = Slots::all();
        let (node, _, mut client) = queue_with_ballast_function();
        Workload::new(node.address().port(), LIMIT).run(strings(110));
        client.number(&["FCALL", "grow", "0"]);
        eventually("the overhead counts", || client.info("mem_counted_overhead") >= LIMIT / 16);
        let take = "return redis.call('RPUSH', KEYS[2], redis.call('LPOP', KEYS[1]))";
        for taken in 1..=100 {
            assert_eq!(client.number(&["EVAL", take, "2", "{q}waiting", "{q}active"]), taken);
        }
    }

    #[test]
    fn evicting_node() {
        single_node("allkeys-tinylfu");
    }

    #[test]
    fn refusing_node() {
        single_node("noeviction");
    }

    #[test]
    fn evicting_primary_and_replica() {
        cluster("allkeys-lru");
    }

    #[test]
    fn refusing_primary_and_replica() {
        cluster("noeviction");
    }
}
