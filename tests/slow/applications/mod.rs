//! Applications that were written for one Redis, with the settings from their own documentation.
//! Those that are not installed say "not run".
//!
//! Their scripts take the port of a server from `PORT`, or those of Sentinels from
//! `SENTINEL_PORTS`. Workers append the number and time of each job to `$JOBS_DIR/done`, and work
//! slowly until `$JOBS_DIR/hurry` exists.

use crate::cluster_nodes::{Nodes, answered, within};
use crate::common::{Client, Node};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow/applications");
const JOBS: usize = 2000;
/// Most jobs that are lost between BRPOP and a worker when its connections close: one for each of
/// two threads and three restarts.
const JOBS_IN_TRANSIT_MAX: usize = 6;

/// An application that is installed.
struct Application {
    name: &'static str,
    interpreter: String,
    script: String,
    dir: TempDir,
    environment: (&'static str, String),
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
        let python = std::env::var("CRABCACHE_PYTHON").unwrap_or_else(|_| "python3".into());
        let (interpreter, extension, probe) = match name {
            "sidekiq" => ("ruby".to_owned(), "rb", ["-e".into(), "require 'sidekiq'".into()]),
            _ => (python, "py", ["-c".into(), format!("import redis, {name}")]),
        };
        if !Command::new(&interpreter).args(probe).output().is_ok_and(|it| it.status.success()) {
            eprintln!("not run: no {name}");
            return None;
        }
        let script = format!("{SCRIPTS}/{name}_app.{extension}");
        let dir = tempfile::tempdir().expect("a directory");
        Some(Application { name, interpreter, script, dir, environment })
    }

    fn start(&self, args: &[&str]) -> Process {
        let log = File::options().create(true).append(true).open(self.dir.path().join("log"));
        let log = log.expect("a file");
        let mut command = Command::new(&self.interpreter);
        command.arg(&self.script).args(args).process_group(0).stdin(Stdio::null());
        command.env(self.environment.0, &self.environment.1).env("JOBS_DIR", self.dir.path());
        command.env("PYTHONPATH", SCRIPTS).env("PYTHONDONTWRITEBYTECODE", "1");
        command.stdout(log.try_clone().expect("a file")).stderr(log);
        Process(command.spawn().expect("the interpreter runs"))
    }

    fn run(&self, args: &[&str]) {
        let mut process = self.start(args);
        within(self.name, || process.0.try_wait().expect("a child").is_some());
        assert!(process.0.wait().expect("a child").success(), "{} {args:?}", self.name);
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
    within("a database", || {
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
fn applications_work_on_the_standalone_port_of_a_node_that_forwards() {
    let nodes = Nodes::steady();
    check_all(nodes.standalone_port(primary(&nodes) % 3 + 1));
}

/// Enqueues jobs, calls `disturb` while the workers are at them, and waits until they are done.
fn work_through(
    applications: &[Application],
    nodes: &mut Nodes,
    numbers: Range<usize>,
    disturb: impl FnOnce(&mut Nodes),
) {
    let hurry = |application: &Application| application.dir.path().join("hurry");
    let (first, count) = (numbers.start.to_string(), numbers.len().to_string());
    std::thread::scope(|scope| {
        for application in applications {
            let _ = fs::remove_file(hurry(application));
            scope.spawn(|| {
                application.run(&["enqueue", &first, &count]);
                within("the first job", || application.done(&numbers) > 0);
            });
        }
    });
    let mut client = connect(nodes.standalone_port(primary(nodes)));
    assert_eq!(answered(&mut client, &["WAIT", "1", "0"]), ":1");
    disturb(nodes);
    for application in applications {
        fs::write(hurry(application), "").expect("a file");
    }
    for application in applications {
        within(application.name, || {
            application.done(&numbers) + JOBS_IN_TRANSIT_MAX >= numbers.len()
        });
    }
}

#[test]
fn sentinel_workers_carry_on_after_a_failover_and_a_rolling_restart() {
    let mut nodes = Nodes::with_default_timeouts(3, &[]);
    let ports = [1, 2, 3].map(|number| nodes.sentinel_port(number).to_string()).join(" ");
    let find = |name| Application::find(name, ("SENTINEL_PORTS", ports.clone()));
    let applications: Vec<_> = ["celery", "sidekiq"].into_iter().filter_map(find).collect();
    let killed = primary(&nodes);
    let mut workers: Vec<_> = applications.iter().map(|one| one.start(&["work"])).collect();

    work_through(&applications, &mut nodes, 0..JOBS, |nodes| {
        nodes.kill(killed);
    });
    for application in &applications {
        eprintln!("{} paused for {:.2} s", application.name, application.longest_pause());
    }

    nodes.start_one(killed);
    nodes.until_well();
    nodes.steady_from_now();
    nodes.hurry();
    work_through(&applications, &mut nodes, JOBS..JOBS + JOBS / 2, |nodes| {
        for number in 1..=3 {
            nodes.stop(number);
            nodes.start_one(number);
            nodes.until_well();
        }
    });
    assert!(workers.iter_mut().all(|worker| worker.0.try_wait().expect("a child").is_none()));
}
