//! Clients behind the shipped HAProxy configuration, while a node fails or loads its data.

use super::{Process, primary};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use testkit::nodes::Nodes;
use testkit::{Client, eventually, ports, resp};

/// Starts HAProxy in front of three nodes, with one port for their forwarding ports and one for
/// their standalone ports.
fn start_haproxy(nodes: &Nodes, [forwarding, standalone]: [u16; 2], dir: &Path) -> Process {
    let mut text = include_str!("../../../config/load-balancers/haproxy.cfg")
        .replace("0.0.0.0:6379", &format!("127.0.0.1:{forwarding}"))
        .replace("0.0.0.0:6380", &format!("127.0.0.1:{standalone}"));
    for node in 1..=3 {
        for (shipped, own) in
            [(7201, nodes.forward_port(node)), (7401, nodes.standalone_port(node))]
        {
            let address = format!("127.0.0.1:{own} port {}", nodes.http_port(node));
            text = text.replace(&format!("crab{node}:{shipped} port 9090"), &address);
        }
    }
    let config = dir.join("haproxy.cfg");
    std::fs::write(&config, text).expect("a file");
    let mut command = Command::new("haproxy");
    Process(
        command.args(["-n", "200", "-f"]).arg(config).process_group(0).spawn().expect("it runs"),
    )
}

/// The node that accepts a write on a new connection, and that connection.
fn write_anew(port: u16) -> Option<(u16, Client)> {
    let mut client = Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?);
    client.send([resp(&["SET", "probe", "1"]), resp(&["CLIENT", "ID"])].concat());
    client.line_or_end().filter(|line| line == "+OK")?;
    let id: u64 = client.line_or_end()?.strip_prefix(':')?.parse().ok()?;
    Some(((id % 1000) as u16, client))
}

/// Waits until new connections all reach the primary, and returns it. They stay open meanwhile, so
/// that balancing would spread them.
fn until_direct(nodes: &Nodes, port: u16, killed: Option<u16>) -> u16 {
    let mut reached = 0;
    eventually("connections to the primary", || {
        let all: Option<Vec<_>> = (0..10).map(|_| write_anew(port)).collect();
        let Some(all) = all else { return false };
        reached = all[0].0;
        let status = nodes.status(reached).filter(|_| Some(reached) != killed).unwrap_or_default();
        let databases = status["databases"].as_array().into_iter().flatten();
        let mut standalone = databases.filter(|it| it["database"] == 16);
        all.iter().all(|(node, _)| *node == reached)
            && standalone.any(|it| it["primary"] == reached)
    });
    reached
}

/// HAProxy closes the connections of a node whose health check takes over 500 ms.
mod quiet {
    use super::{
        Client, Command, Nodes, TcpStream, eventually, ports, primary, start_haproxy, until_direct,
        write_anew,
    };
    use crate::applications::{Application, JOBS_IN_TRANSIT_MAX, fill, hurry};
    use crabcache_common::clock::boot_millis;
    use std::collections::BTreeSet;
    use testkit::{require_program, within_patience};

    const JOBS: usize = 600;

    #[test]
    fn new_connections_avoid_a_node_until_it_has_loaded_its_data() {
        if !require_program("haproxy") {
            return;
        }
        let mut nodes = Nodes::with_default_timeouts(3, &[]);
        let [forwarding, standalone] = [(); 2].map(|()| ports::free_port());
        let dir = tempfile::tempdir().expect("a directory");
        let _haproxy = start_haproxy(&nodes, [forwarding, standalone], dir.path());
        let loading = until_direct(&nodes, standalone, None);
        nodes.stop(loading);
        // Opening this file blocks, so the node never finishes loading.
        let endless = nodes.folder(loading).join("data/wal/00000000000000000099.wal");
        assert!(Command::new("mkfifo").arg(&endless).status().expect("mkfifo runs").success());
        nodes.start_one(loading);
        let direct = nodes.standalone_port(loading);
        eventually("an open port", || TcpStream::connect(("127.0.0.1", direct)).is_ok());
        Client::connect(direct).check(&["SET", "probe", "1"], "-LOADING ");

        let reached = || {
            let all: Option<Vec<_>> = (0..10).map(|_| write_anew(forwarding)).collect();
            all.map(|all| BTreeSet::from_iter(all.iter().map(|(node, _)| *node)))
        };
        let others = BTreeSet::from_iter((1..=3).filter(|node| *node != loading));
        eventually("connections to the others", || reached().as_ref() == Some(&others));
        assert_ne!(until_direct(&nodes, standalone, Some(loading)), loading);

        nodes.kill(loading);
        std::fs::remove_file(endless).expect("removed");
        nodes.start_one(loading);
        eventually("connections to all nodes", || reached().is_some_and(|it| it.len() == 3));
    }

    #[test]
    fn job_queues_survive_a_failover_and_new_connections_reach_the_new_primary() {
        let port = ports::free_port();
        let find = |name| Application::find(name, ("PORT", port.to_string()));
        let applications: Vec<_> = ["celery", "sidekiq"].into_iter().filter_map(find).collect();
        let Some(first) = applications.first().filter(|_| require_program("haproxy")) else {
            return;
        };
        let mut nodes = Nodes::with_default_timeouts(3, &[]);
        let _haproxy = start_haproxy(&nodes, [ports::free_port(), port], first.dir.path());
        until_direct(&nodes, port, None);
        for application in &applications {
            std::fs::write(application.dir.path().join("ignore_results"), "").expect("a file");
        }
        let mut workers: Vec<_> = applications.iter().map(|one| one.start(&["work"])).collect();

        fill(&applications, &nodes, &(0..JOBS));
        let (killed, began) = (primary(&nodes), boot_millis());
        nodes.kill(killed);
        let successor = until_direct(&nodes, port, Some(killed));
        eprintln!("new connections reached node {successor} after {} ms", boot_millis() - began);

        hurry(&applications);
        for application in &applications {
            application.run(&["enqueue", &JOBS.to_string(), "100"]);
            let missing = || JOBS + 100 - application.done(&(0..JOBS + 100));
            within_patience(|| missing() <= JOBS_IN_TRANSIT_MAX);
            assert!(missing() <= JOBS_IN_TRANSIT_MAX, "{} lacks {}", application.name, missing());
        }
        assert!(workers.iter_mut().all(|worker| worker.0.try_wait().expect("a child").is_none()));
    }
}
