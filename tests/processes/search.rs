//! Search on clusters of real nodes: every node has the definitions, and a query returns the
//! documents of the whole database or an error.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use testkit::import::Run;
use testkit::nodes::{Nodes, check_answered};
use testkit::replies::Reply;
use testkit::{Client, Node, eventually};

const DOCUMENTS: usize = 300;
const CREATE: &str = "FT.CREATE items PREFIX 1 item: SCHEMA n NUMERIC";
const QUERY: &str = "FT.SEARCH items * RETURN 1 n SORTBY n LIMIT 0 1000";
/// The errors that a query may get while the cluster changes.
const TEMPORARY: [&str; 4] = ["CLUSTERDOWN ", "TRYAGAIN ", "LOADING ", "ERR Timeout"];

fn send(client: &mut Client, line: &str) -> Reply {
    client.run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn accept(client: &mut Client, line: &str) {
    check_answered(client, &Vec::from_iter(line.split(' ')), "+OK\r\n");
}

/// Writes half of the documents before the index exists, and half of them afterwards.
fn fill(client: &mut Client) {
    for number in 0..DOCUMENTS {
        if number == DOCUMENTS / 2 {
            accept(client, CREATE);
        }
        accept(client, &format!("HMSET item:{number} n {number}"));
    }
}

/// Whether a query has succeeded. It must return every document once, or a temporary error.
#[track_caller]
fn is_complete(client: &mut Client) -> bool {
    let found = match send(client, QUERY) {
        Reply::Error(text) if TEMPORARY.iter().any(|code| text.starts_with(code)) => return false,
        reply => reply.array(),
    };
    assert_eq!((&found[0], found.len()), (&Reply::Integer(DOCUMENTS as i64), 1 + 2 * DOCUMENTS));
    for (number, row) in found[1..].chunks(2).enumerate() {
        let fields = Reply::Array(vec![Reply::bulk("n"), Reply::bulk(number.to_string())]);
        assert_eq!(row, [Reply::bulk(format!("item:{number}")), fields]);
    }
    true
}

fn assert_complete(port: u16) {
    eventually("a complete result", || is_complete(&mut Client::connect(port)));
}

fn index_count(nodes: &Nodes, number: u16) -> usize {
    send(&mut nodes.client(number), "FT._LIST").array().len()
}

#[test]
fn any_node_and_port_answers_for_the_whole_database() {
    let nodes = Nodes::start(3, &["memory.max_memory=1GiB"]);
    fill(&mut nodes.plain(1));
    let mut standalone = Client::connect(nodes.standalone_port(2));
    standalone.check(&["FT._LIST"], "*0\r\n");
    fill(&mut standalone);
    for number in 1..=3 {
        let ports = [nodes.port(number), nodes.forward_port(number), nodes.standalone_port(number)];
        ports.into_iter().for_each(assert_complete);
    }

    // A pool of connections reads each part of a cursor through another node.
    let (mut cursor, mut rows) = (String::new(), 0);
    for number in (1..=3).cycle() {
        let line = match rows {
            0 => "FT.AGGREGATE items * GROUPBY 1 @n WITHCURSOR COUNT 70".into(),
            _ => format!("FT.CURSOR READ items {cursor}"),
        };
        let reply = send(&mut nodes.plain(number), &line).array();
        let [page, Reply::Integer(id)] = &reply[..] else { panic!("{reply:?}") };
        (cursor, rows) = (id.to_string(), rows + page.clone().array().len() - 1);
        if *id == 0 {
            break;
        }
    }
    assert_eq!(rows, DOCUMENTS);

    // Equal documents have equal scores, although each node has another share of the word.
    let mut client = nodes.plain(1);
    accept(&mut client, "FT.CREATE words PREFIX 1 text: SCHEMA t TEXT");
    (0..40).for_each(|n| accept(&mut client, &format!("HMSET text:{n} t w{}", n % 4)));
    let found = send(&mut client, "FT.SEARCH words w1 WITHSCORES NOCONTENT").array();
    assert!(
        found.len() == 21 && found[2..].iter().step_by(2).all(|it| *it == found[2]),
        "{found:?}"
    );
    accept(&mut client, "FT.DROPINDEX words DD");

    // Changes on different nodes at the same time are all kept, and each name has one winner.
    let create = |port| {
        let mut client = Client::connect(port);
        accept(&mut client, &format!("FT.ALTER items SCHEMA ADD field{port} TAG"));
        send(&mut client, &format!("FT.CREATE contested SCHEMA field{port} TAG")) == Reply::ok()
    };
    let ports = [1, 2, 3].map(|number| nodes.port(number));
    let threads = ports.map(|port| thread::spawn(move || create(port)));
    let winners = threads.map(|thread| usize::from(thread.join().expect("no panic")));
    assert_eq!(winners.iter().sum::<usize>(), 1);
    accept(&mut nodes.client(2), "FT.ALIASADD alias items");
    for port in ports {
        let query = ["FT.SEARCH", "alias", &format!("@field{port}:{{x}}")];
        check_answered(&mut nodes.client(3), &query, "*1\r\n:0\r\n");
    }

    // Long parts are encoded, copied and decoded in several turns, and freed by another thread.
    let (mut client, padding) = (nodes.plain(1), "x".repeat(30_000));
    (0..DOCUMENTS).for_each(|n| accept(&mut client, &format!("HMSET item:{n} pad {padding}{n}")));
    let found = send(&mut client, &QUERY.replace("RETURN 1 n", "RETURN 1 pad")).array();
    assert_eq!(found.len(), 1 + 2 * DOCUMENTS);
    for (n, row) in found[1..].chunks(2).enumerate() {
        let fields = vec![Reply::bulk("pad"), Reply::bulk(format!("{padding}{n}"))];
        assert_eq!(row[1], Reply::Array(fields));
    }

    accept(&mut nodes.client(3), "FT.DROPINDEX items DD");
    check_answered(&mut nodes.plain(1), &["DBSIZE"], ":0\r\n");
    assert_eq!(index_count(&nodes, 1), 1);
    accept(&mut nodes.plain(2), "FLUSHDB");
    assert_eq!(index_count(&nodes, 3), 0);
    assert_complete(nodes.standalone_port(1));
}

#[test]
fn a_flush_of_one_node_drops_the_indexes_only_if_it_leaves_no_keys() {
    let nodes = Nodes::steady();
    fill(&mut nodes.plain(1));
    for (number, indexes) in [(1, 1), (2, 1), (3, 0)] {
        accept(&mut nodes.client(number), "FLUSHALL");
        assert_eq!(index_count(&nodes, 1), indexes, "after node {number}");
    }
    // Cluster clients also flush all primaries at once.
    fill(&mut nodes.plain(1));
    let mut clients = [1, 2, 3].map(|number| nodes.client(number));
    clients.iter_mut().for_each(|client| client.send("FLUSHDB\r\n"));
    clients.iter_mut().for_each(|client| client.expect("+OK\r\n"));
    assert_eq!(index_count(&nodes, 2), 0);
}

#[test]
fn silent_nodes_end_a_query_at_its_timeout_and_a_flush_is_not_repeated() {
    let nodes = Nodes::steady();
    let mut client = nodes.plain(1);
    fill(&mut client);
    eventually("a complete result", || is_complete(&mut client));
    // Without a majority there is no failover, and the index cannot be dropped.
    (2..=3).for_each(|number| nodes.pause(number));
    let query = ["FT.SEARCH", "items", "*", "TIMEOUT", "200"];
    client.check(&query, "-ERR Timeout limit was reached\r\n");
    // A flush that is repeated until its deadline ends with CLUSTERDOWN instead.
    let reply = send(&mut client, "FLUSHDB");
    assert!(matches!(&reply, Reply::Error(text) if text.starts_with("UNCERTAIN ")), "{reply:?}");
}

#[test]
fn queries_of_2000_clients_are_complete_or_an_error() {
    assert!(testkit::raise_descriptor_limit(4000) >= 4000);
    let nodes = Nodes::steady();
    fill(&mut nodes.plain(1));
    assert_complete(nodes.port(1));
    let mut clients = Vec::from_iter((0..2000).map(|_| nodes.client(1)));
    for (n, client) in clients.iter_mut().enumerate() {
        client.send(format!("FT.SEARCH items * NOCONTENT SORTBY n LIMIT {} 1\r\n", n % 10));
    }
    let mut complete = 0;
    for (n, client) in clients.iter_mut().enumerate() {
        let reply = testkit::acl::next(client);
        if !TEMPORARY.iter().any(|code| reply.starts_with(&format!("-{code}"))) {
            assert_eq!(reply, format!("[:{DOCUMENTS} item:{}]", n % 10));
            complete += 1;
        }
    }
    assert!(complete > 0);
    assert_complete(nodes.port(1));
}

/// Sets a flag when it is dropped, so that a failing test also ends its threads.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Queries databases 0 and 16 through node 1 during a change, and until both answer after it.
fn query_during(nodes: &mut Nodes, change: impl FnOnce(&mut Nodes)) {
    let (is_done, started) = (AtomicBool::new(false), AtomicUsize::new(0));
    let query = |port, database| {
        let mut client = Client::connect(port);
        client.keep_open_in_outages();
        accept(&mut client, &format!("SELECT {database}"));
        started.fetch_add(1, Ordering::Relaxed);
        eventually("a complete result after the change", || {
            let was_done = is_done.load(Ordering::Relaxed);
            is_complete(&mut client) && was_done
        });
    };
    thread::scope(|threads| {
        let _stop = StopOnDrop(&is_done);
        for (port, database) in [(nodes.port(1), 0), (nodes.forward_port(1), 16)] {
            threads.spawn(move || query(port, database));
        }
        eventually("both clients", || started.load(Ordering::Relaxed) == 2);
        change(nodes);
    });
}

#[test]
fn queries_during_a_move_a_resize_and_a_failover_are_complete_or_an_error() {
    let mut nodes = Nodes::prepare(4, &["cluster.join=certificate"], (0, ""));
    let seeds = nodes.control_addresses();
    (1..=3).for_each(|number| nodes.start_with_seeds(number, &seeds[..3]));
    nodes.until_well();
    nodes.steady_from_now();
    nodes.hurry();
    for port in [nodes.forward_port(1), nodes.standalone_port(1)] {
        let mut client = Client::connect(port);
        fill(&mut client);
        assert!(client.number(&["WAIT", "1", "60000"]) >= 1);
    }
    query_during(&mut nodes, |nodes| {
        nodes.operate(1, &["move", "0-2047", "--to", "2"]);
        nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
        nodes.operate(1, &["move", "--db", "16", "--to", "3"]);
    });
    query_during(&mut nodes, |nodes| {
        nodes.start_with_seeds(4, &seeds[..3]);
        nodes.until_well();
        nodes.operate(4, &["rebalance"]);
    });
    assert_complete(nodes.port(4));
    query_during(&mut nodes, |nodes| {
        nodes.operate(1, &["remove", "4"]);
        nodes.kill(4);
        nodes.until_well();
    });
    query_during(&mut nodes, |nodes| nodes.kill(3));

    // A node learns of the changes that it has missed, and replaces a damaged file.
    accept(&mut nodes.client(2), "FT.CREATE later SCHEMA n TAG");
    fs::write(nodes.folder(3).join("data/indexes"), "damaged").expect("space");
    query_during(&mut nodes, |nodes| {
        nodes.start_one(3);
        nodes.until_well();
    });
    eventually("both indexes", || index_count(&nodes, 3) == 2);
    assert_complete(nodes.port(3));
}

/// Runs a single node on the data directory of a node of the cluster.
fn run_alone(nodes: &Nodes, number: u16, commands: impl FnOnce(&mut Client)) {
    let directory = format!("data.dir={}", nodes.folder(number).join("data").display());
    let mut node = Node::start(&[&directory, "wal.policy=async", "server.workers=1"]);
    commands(&mut node.connect());
    node.signal("TERM");
    assert!(node.ended().success());
}

/// Starts all nodes, and expects that each has this many indexes and finds all documents.
fn start_and_check(nodes: &mut Nodes, indexes: usize) {
    (1..=3).for_each(|number| nodes.start_one(number));
    for number in 1..=3 {
        // Waiting until the node is ready would include the copying of all its groups.
        eventually("a member", || nodes.status(number).is_some_and(|it| it["lease"] == true));
        eventually("the cluster's indexes", || {
            let reply = send(&mut nodes.client(number), "FT._LIST");
            matches!(reply, Reply::Array(names) if names.len() == indexes)
        });
        assert_complete(nodes.port(number));
    }
}

#[test]
fn definitions_survive_growing_restarting_and_rebuilding() {
    let mut nodes = Nodes::prepare(3, &["wal.policy=sync"], (0, ""));
    let data = [1, 2, 3].map(|number| nodes.folder(number).join("data"));
    run_alone(&nodes, 2, |client| {
        fill(client);
        accept(client, "FT.CREATE dropped SCHEMA n TAG");
    });
    let outdated = fs::read(data[1].join("indexes")).expect("the file");
    // The definitions of a node without keys give way to those that belong to the data.
    run_alone(&nodes, 3, |client| accept(client, "FT.CREATE trial SCHEMA n TAG"));
    start_and_check(&mut nodes, 2);
    accept(&mut nodes.client(1), "FT.DROPINDEX dropped");
    eventually("the old definitions", || data[2].join("indexes.old").exists());
    assert!(!data[1].join("indexes.old").exists());
    let backup = nodes.folder(1).join("backup").display().to_string();
    let address = format!("127.0.0.1:{}", nodes.port(1));
    Run::of(&["backup", "--cluster", "--to", &backup, "-a", &address]).expect(0, &[]);

    // Raft has the definitions without the files.
    eventually("the files", || data.iter().all(|it| it.join("indexes").exists()));
    (1..=3).for_each(|number| nodes.kill(number));
    data.iter().for_each(|it| fs::remove_file(it.join("indexes")).expect("the file"));
    start_and_check(&mut nodes, 1);

    // The files have them without Raft, and an outdated one does not bring back a dropped index.
    eventually("the files", || data.iter().all(|it| it.join("indexes").exists()));
    (1..=3).for_each(|number| nodes.kill(number));
    data.iter().for_each(|it| fs::remove_dir_all(it.join("control")).expect("the Raft store"));
    fs::write(data[0].join("indexes"), outdated).expect("space");
    start_and_check(&mut nodes, 1);

    (1..=3).for_each(|number| nodes.kill(number));
    data.iter().for_each(|it| fs::remove_dir_all(it).expect("the directory"));
    Run::of(&["restore", "--from", &backup, "--data-dir", &data[2].to_string_lossy()])
        .expect(0, &[]);
    start_and_check(&mut nodes, 1);
}
