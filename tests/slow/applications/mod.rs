//! Applications that were written for one Redis, with the settings from their own documentation.
//! Those that are not installed say "not run".
//!
//! Their scripts take the port of a server from `PORT` and `DATABASE`, or those of Sentinels
//! from `SENTINEL_PORTS`. Workers append the number and time of each job to `$JOBS_DIR/done`. They
//! and the command `trickle` are slow until `$JOBS_DIR/hurry` exists. Jobs wait while
//! `$JOBS_DIR/hold` exists.

mod defaults;
mod load_balancer;
mod queues;
mod replicas;
mod standby;

use crate::examples::works;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, Node, eventually, python, require, variable};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow/applications");
const JOBS: usize = 2000;
/// Jobs that are enqueued during planned operations.
const LATE_JOBS: usize = 500;
/// Most jobs that are lost between BRPOP and a worker when the primary is killed.
const JOBS_IN_TRANSIT_MAX: usize = 6;

/// An application that is installed.
struct Application {
    name: &'static str,
    interpreter: String,
    script: String,
    dir: TempDir,
    environment: (&'static str, String),
    database: u8,
}

/// A script with all its child processes, which end when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let group = format!("-{}", self.0.id());
        let _ = Command::new("kill").args(["-s", "KILL", "--", &group]).output();
        let _ = self.0.wait();
    }
}

impl Application {
    fn find(name: &'static str, environment: (&'static str, String)) -> Option<Application> {
        let (interpreter, extension) = match name {
            "sidekiq" => {
                let is_installed = works(&["ruby", "-e", "require 'sidekiq'"]);
                (require("Sidekiq", is_installed).then(|| "ruby".to_owned())?, "rb")
            }
            "arq" => {
                let python = variable("CRABCACHE_ARQ_PYTHON").unwrap_or_else(|| "python3".into());
                let is_installed = works(&[&python, "-c", "import arq"]);
                let what = "Python with arq (CRABCACHE_ARQ_PYTHON)";
                (require(what, is_installed).then_some(python)?, "py")
            }
            _ => (python(&format!("redis, {name}"))?, "py"),
        };
        let script = format!("{SCRIPTS}/{name}_app.{extension}");
        let dir = tempfile::tempdir().expect("a directory");
        Some(Application { name, interpreter, script, dir, environment, database: 0 })
    }

    fn start(&self, args: &[&str]) -> Process {
        let log = File::options().create(true).append(true).open(self.dir.path().join("log"));
        let log = log.expect("a file");
        let mut command = Command::new(&self.interpreter);
        command.arg(&self.script).args(args).process_group(0).stdin(Stdio::null());
        command.env(self.environment.0, &self.environment.1).env("JOBS_DIR", self.dir.path());
        command.env("DATABASE", self.database.to_string());
        command.env("PYTHONPATH", SCRIPTS).env("PYTHONDONTWRITEBYTECODE", "1");
        command.stdout(log.try_clone().expect("a file")).stderr(log);
        Process(command.spawn().expect("the interpreter runs"))
    }

    fn run(&self, args: &[&str]) {
        self.finish(self.start(args));
    }

    fn finish(&self, mut process: Process) {
        eventually(self.name, || process.0.try_wait().expect("a child").is_some());
        assert!(process.0.wait().expect("a child").success(), "{} failed", self.name);
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).unwrap_or_default()
    }

    /// How many different jobs with these numbers are done.
    fn done(&self, numbers: &Range<usize>) -> usize {
        let text = self.read("done");
        let done = text.lines().filter_map(|line| line.split_once(' ')?.0.parse().ok());
        done.filter(|number| numbers.contains(number)).collect::<BTreeSet<_>>().len()
    }

    /// The longest time between two jobs, in seconds.
    fn longest_pause(&self) -> f64 {
        let text = self.read("done");
        let times = text.lines().filter_map(|line| line.split_once(' ')?.1.parse().ok());
        let times: Vec<f64> = times.collect();
        times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{} wrote:\n{}", self.name, self.read("log"));
        }
    }
}

fn connect(port: u16) -> Client {
    Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the node listens"))
}

/// The node to which Sentinel clients are sent, once it serves the database.
fn primary(nodes: &Nodes) -> u16 {
    eventually("a database", || {
        let mut client = nodes.plain(1);
        answered(&mut client, &["SELECT", "16"]) == "+OK"
            && answered(&mut client, &["GET", "a"]) == "$-1"
    });
    let mut client = connect(nodes.sentinel_port(1));
    assert_eq!(answered(&mut client, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]), "*2");
    client.skip(3);
    let port = client.line();
    (1..=3).find(|number| nodes.standalone_port(*number).to_string() == port).expect("a node")
}

/// Runs the scenarios of all applications at the same time. Their keys do not collide.
fn check_all(port: u16) {
    std::thread::scope(|scope| {
        for name in ["celery", "rq", "django_redis", "sidekiq"] {
            let Some(application) = Application::find(name, ("PORT", port.to_string())) else {
                continue;
            };
            scope.spawn(move || application.run(&["check"]));
        }
    });
}

#[test]
fn applications_work_on_a_single_node() {
    let node = Node::start(&[]);
    check_all(node.address().port());
}

#[test]
fn applications_work_through_a_node_that_forwards_or_are_told_to_use_database_1() {
    let nodes = Nodes::steady();
    let number = primary(&nodes) % 3 + 1;
    check_all(nodes.standalone_port(number));
    queues::check_advice(&nodes);
}

/// Enqueues jobs, and waits until the workers are at them and a replica has them.
fn fill(applications: &[Application], nodes: &Nodes, numbers: &Range<usize>) {
    let (first, count) = (numbers.start.to_string(), numbers.len().to_string());
    std::thread::scope(|scope| {
        for application in applications {
            let _ = fs::remove_file(application.dir.path().join("hurry"));
            scope.spawn(|| {
                application.run(&["enqueue", &first, &count]);
                eventually("the first job", || application.done(numbers) > 0);
            });
        }
    });
    let mut client = connect(nodes.standalone_port(primary(nodes)));
    assert_eq!(answered(&mut client, &["WAIT", "1", "0"]), ":1");
}

fn hurry(applications: &[Application]) {
    for application in applications {
        fs::write(application.dir.path().join("hurry"), "").expect("a file");
    }
}

/// Restarts every node, adds a fourth one, and removes the primary.
fn operate(nodes: &mut Nodes, seeds: &[String]) {
    // Beginning with the primary, at least two of the nodes are primary when they stop.
    let first = primary(nodes);
    for number in (0..3).map(|i| (first + i - 1) % 3 + 1) {
        nodes.stop(number);
        nodes.start_with_seeds(number, seeds);
        nodes.until_well();
    }
    let removed = primary(nodes);
    nodes.start_with_seeds(4, seeds);
    nodes.until_well();
    nodes.operate(4, &["config", "set", "linger=1h"]);
    nodes.operate(4, &["remove", &removed.to_string(), "--timeout", "200"]);
    nodes.kill(removed);
}

mod quiet {
    use super::{
        Application, JOBS, JOBS_IN_TRANSIT_MAX, LATE_JOBS, Nodes, eventually, fill, hurry, operate,
        primary,
    };

    #[test]
    fn sentinel_workers_survive_a_failover_and_lose_no_job_in_planned_operations() {
        let mut nodes = Nodes::prepare_with_default_timeouts(4, &["cluster.join=certificate"]);
        let seeds = nodes.control_addresses()[..3].to_vec();
        (1..=3).for_each(|number| nodes.start_with_seeds(number, &seeds));
        nodes.until_well();
        let ports = [1, 2, 3].map(|number| nodes.sentinel_port(number).to_string()).join(" ");
        let find = |name| Application::find(name, ("SENTINEL_PORTS", ports.clone()));
        let applications: Vec<_> = ["celery", "sidekiq"].into_iter().filter_map(find).collect();
        let mut workers: Vec<_> = applications.iter().map(|one| one.start(&["work"])).collect();

        fill(&applications, &nodes, &(0..JOBS));
        let killed = primary(&nodes);
        nodes.kill(killed);
        hurry(&applications);
        for application in &applications {
            eventually(application.name, || {
                application.done(&(0..JOBS)) + JOBS_IN_TRANSIT_MAX >= JOBS
            });
            eprintln!("{} paused for {:.2} s", application.name, application.longest_pause());
        }

        nodes.start_with_seeds(killed, &seeds);
        nodes.until_well();
        nodes.steady_from_now();
        nodes.hurry();
        fill(&applications, &nodes, &(JOBS..2 * JOBS));
        let logged: Vec<_> = applications.iter().map(|one| one.read("log").len()).collect();
        let trickle = ["trickle", &(2 * JOBS).to_string(), &LATE_JOBS.to_string()];
        let producers: Vec<_> = applications.iter().map(|one| one.start(&trickle)).collect();
        operate(&mut nodes, &seeds);
        hurry(&applications);
        for ((application, producer), logged) in applications.iter().zip(producers).zip(logged) {
            application.finish(producer);
            let numbers = JOBS..2 * JOBS + LATE_JOBS;
            eventually(application.name, || application.done(&numbers) == numbers.len());
            // Celery reports each reconnect as a warning.
            let log = application.read("log").split_off(logged);
            assert!(!log.contains("ERROR") && !log.contains("CRITICAL"), "{}", application.name);
        }
        assert!(workers.iter_mut().all(|worker| worker.0.try_wait().expect("a child").is_none()));
    }

    #[test]
    fn sidekiq_loses_no_accepted_job_in_twenty_kills_of_a_synchronous_primary() {
        let settings = ["cluster.sync_databases=16", "wal.policy=sync", "wal.segment_bytes=4MiB"];
        let mut nodes = Nodes::with_default_timeouts(3, &settings);
        nodes.hurry();
        let ports = [1, 2, 3].map(|number| nodes.sentinel_port(number).to_string()).join(" ");
        let Some(sidekiq) = Application::find("sidekiq", ("SENTINEL_PORTS", ports)) else { return };
        let (_worker, producer) = (sidekiq.start(&["work-reliably"]), sidekiq.start(&["produce"]));
        for _ in 0..20 {
            let before = sidekiq.read("done").len();
            eventually("progress", || sidekiq.read("done").len() > before);
            let killed = primary(&nodes);
            nodes.kill(killed);
            let is_noticed = |status: serde_json::Value| status["sync"]["in_sync_min"] == 2;
            eventually("the failure", || nodes.status(killed % 3 + 1).is_some_and(is_noticed));
            nodes.start_one(killed);
            eventually("three copies", || {
                (1..=3).all(|node| {
                    nodes
                        .status(node)
                        .is_some_and(|it| it["lease"] == true && it["sync"]["in_sync_min"] == 3)
                })
            });
        }
        hurry(std::slice::from_ref(&sidekiq));
        sidekiq.finish(producer);
        let accepted: usize = sidekiq.read("accepted").parse().expect("a number");
        eventually("all jobs", || sidekiq.done(&(0..accepted)) == accepted);
        eprintln!("{accepted} jobs were accepted and done");
    }
}
