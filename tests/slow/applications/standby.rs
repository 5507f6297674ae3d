//! Job queues while the two clusters of a pair swap their roles.

use crate::standby::pair::{PAGE, Pair};
use std::fmt::Write;

/// The shipped configuration, with the page's health check and the nodes of both clusters.
fn load_balancer(pair: &Pair, port: u16) -> String {
    let shipped = include_str!("../../../config/load-balancers/haproxy.cfg");
    let check = PAGE.lines().find(|line| line.starts_with("option httpchk")).expect("a check");
    let (defaults, _) = shipped.split_once("listen cache").expect("a listener");
    let mut text = defaults.replace("option httpchk GET /ready", check);
    let _ = writeln!(text, "listen standalone\n    bind 127.0.0.1:{port}");
    for (nodes, node) in pair.regions.iter().flat_map(|it| (1..=3).map(move |n| (&it.nodes, n))) {
        let (port, http) = (nodes.standalone_port(node), nodes.http_port(node));
        let _ = writeln!(text, "    server {port} 127.0.0.1:{port} port {http}");
    }
    text
}

/// Workers have a limited time to record their jobs, and HAProxy closes the connections of a node
/// whose health check takes over 500 ms.
mod quiet {
    use super::load_balancer;
    use crate::applications::{Application, Process, hurry};
    use crate::standby::pair::{EAST, Pair, Region, WEST, single, until_switchover};
    use std::net::{Ipv4Addr, TcpStream};
    use std::os::unix::process::CommandExt;
    use std::process::Command;
    use std::thread;
    use std::time::Duration;
    use testkit::nodes::answered;
    use testkit::{Client, eventually, ports, require_program, within_patience};

    #[test]
    fn job_queues_lose_no_accepted_job_in_switchovers() {
        let rounds = std::env::var("SWITCHOVERS").map_or(4, |text| text.parse().expect("a number"));
        let port = ports::free_port();
        let find = |name| Application::find(name, ("PORT", port.to_string()));
        let applications: Vec<_> = ["celery", "sidekiq"].into_iter().filter_map(find).collect();
        let Some(first) = applications.first().filter(|_| require_program("haproxy")) else {
            return;
        };
        let pair = Pair::following(Region::new(3, 3, &[]), Region::new(3, 3, &[]));
        let config = first.dir.path().join("haproxy.cfg");
        std::fs::write(&config, load_balancer(&pair, port)).expect("a file");
        let haproxy = Command::new("haproxy").arg("-f").arg(config).process_group(0).spawn();
        let _haproxy = Process(haproxy.expect("it runs"));
        // Sidekiq exits if it cannot connect when it starts.
        eventually("HAProxy", || {
            let Ok(stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else { return false };
            let mut client = Client::new(stream);
            client.send_command(&["SET", "probe", "1"]);
            client.line_or_end().is_some_and(|line| line == "+OK")
        });
        let _workers: Vec<_> = applications.iter().map(|one| one.start(&["work"])).collect();
        let producers: Vec<_> = applications.iter().map(|one| one.start(&["produce"])).collect();
        for standby in [WEST, EAST].into_iter().cycle().take(rounds) {
            for application in &applications {
                let before = application.read("done").len();
                eventually("progress", || application.read("done").len() > before);
            }
            eprint!("{}", pair.switch_to(standby));
        }
        hurry(&applications);
        for (application, producer) in applications.iter().zip(producers) {
            application.finish(producer);
            let accepted: usize = application.read("accepted").parse().expect("a number");
            within_patience(|| application.done(&(0..accepted)) == accepted);
            let (name, pause) = (application.name, application.longest_pause());
            assert_eq!(application.done(&(0..accepted)), accepted, "jobs that {name} has done");
            eprintln!("{name} did all {accepted} jobs; its workers paused for up to {pause:.2} s");
        }
    }

    #[test]
    fn a_slow_worker_can_record_its_job_after_a_switchover_has_begun() {
        let pair = Pair::following(single(&[]), single(&[]));
        let mut worker = pair.regions[EAST].nodes.plain(1);
        worker.check(&["RPUSH", "jobs", "a", "b"], ":2\r\n");
        worker.check(&["BLPOP", "jobs", "0"], "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
        thread::scope(|scope| {
            scope.spawn(|| pair.switch_to(WEST));
            until_switchover(&mut worker);
            thread::park_timeout(Duration::from_millis(400));
            worker.check(&["SADD", "taken", "a"], ":1\r\n");
            let reply = answered(&mut worker, &["BLPOP", "jobs", "0"]);
            assert!(reply.starts_with("-READONLY"), "{reply}");
        });
        let mut west = pair.regions[WEST].connect();
        assert_eq!(west.get::<Vec<String>>("SMEMBERS taken"), ["a"]);
        assert_eq!(west.get::<Vec<String>>("LRANGE jobs 0 -1"), ["b"]);
    }
}
