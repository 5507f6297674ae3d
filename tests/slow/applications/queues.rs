//! Job queues on the forwarding port: in database 1, where they belong, and in database 0.

use super::Application;
use testkit::eventually;
use testkit::nodes::Nodes;

const QUEUES: [&str; 5] = ["celery", "rq", "sidekiq", "bullmq", "dramatiq"];
const ADVICE: &str = "end the URL with /1";

fn find_queues(port: u16, database: u8) -> Vec<Application> {
    let find = |name| Application::find(name, ("PORT", port.to_string()));
    let mut queues: Vec<_> = QUEUES.into_iter().filter_map(find).collect();
    queues.iter_mut().for_each(|queue| queue.database = database);
    queues
}

/// Checks that the user of each library learns what to do about a queue in database 0.
pub(super) fn check_advice(nodes: &Nodes) {
    let (silent, failing): (Vec<_>, Vec<_>) =
        find_queues(nodes.forward_port(1), 0).into_iter().partition(|it| it.name == "sidekiq");
    let has_notice = || {
        let status = String::from_utf8(nodes.try_operate(2, &["status"]).stdout).expect("text");
        status.lines().any(|line| line.contains("notice: a job queue uses database 0"))
    };
    // Sidekiq runs alone, so that the notice is about its worker.
    assert!(!has_notice());
    for queue in &silent {
        let _worker = queue.start(&["work"]);
        eventually("the notice", has_notice);
    }
    let start = |queue: &Application| [queue.start(&["enqueue", "0", "5"]), queue.start(&["work"])];
    let _processes: Vec<_> = failing.iter().map(start).collect();
    for queue in &failing {
        eventually(queue.name, || queue.read("log").contains(ADVICE));
    }
}

mod quiet {
    use super::{Application, Nodes, eventually, find_queues};
    use crate::applications::{JOBS_IN_TRANSIT_MAX, hurry};
    use std::ops::Range;
    use std::{fs, thread};

    const JOBS: usize = 200;

    /// Enqueues jobs, and lets the workers be slow at them during the fault.
    fn while_working(queues: &[Application], numbers: &Range<usize>, fault: impl FnOnce()) {
        let [first, count] = [numbers.start, numbers.len()].map(|number| number.to_string());
        let file = |queue: &Application, name| queue.dir.path().join(name);
        thread::scope(|scope| {
            for queue in queues {
                let _ = fs::remove_file(file(queue, "hurry"));
                fs::write(file(queue, "hold"), "").expect("a file");
                scope.spawn(|| queue.run(&["enqueue", &first, &count]));
            }
        });
        queues.iter().for_each(|queue| fs::remove_file(file(queue, "hold")).expect("removed"));
        for queue in queues {
            eventually("the first job", || queue.done(numbers) > 0);
        }
        fault();
        hurry(queues);
    }

    #[test]
    fn workers_finish_their_jobs_in_database_1_through_a_drain_and_a_failover() {
        let mut nodes = Nodes::prepare_with_default_timeouts(3, &[]);
        nodes.use_defaults();
        (1..=3).for_each(|number| nodes.start_one(number));
        nodes.until_well();
        nodes.hurry();
        let queues = find_queues(nodes.forward_port(1), 1);
        for queue in &queues {
            fs::write(queue.dir.path().join("ignore_results"), "").expect("a file");
        }
        let mut workers: Vec<_> = queues.iter().map(|queue| queue.start(&["work"])).collect();

        // The drained node is both the primary and the one to which the workers are connected.
        nodes.operate(1, &["move", "--db", "1", "--to", "1"]);
        while_working(&queues, &(0..JOBS), || nodes.operate(2, &["drain", "1"]));
        for queue in &queues {
            eventually(queue.name, || queue.done(&(0..JOBS)) == JOBS);
        }
        nodes.operate(2, &["undrain", "1"]);
        nodes.operate(2, &["rebalance"]);
        nodes.operate(2, &["move", "--db", "1", "--to", "2"]);
        nodes.until_well();

        let numbers = JOBS..2 * JOBS;
        while_working(&queues, &numbers, || nodes.kill(2));
        for queue in &queues {
            eventually(queue.name, || queue.done(&numbers) + JOBS_IN_TRANSIT_MAX >= JOBS);
        }
        for (queue, worker) in queues.iter().zip(&mut workers) {
            assert!(worker.0.try_wait().expect("a child").is_none(), "{} has exited", queue.name);
        }
    }
}
