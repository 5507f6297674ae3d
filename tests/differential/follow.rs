//! Sends random commands to a server that has both a real replica and `migrate --follow`, and
//! compares the target with the replica. Many of the commands fail or change nothing.

use crate::compare::Outcome;
use crate::dialogue::{ends_pipeline, with_payload};
use crate::grammar::Grammar;
use crate::pair::{Case, Pair};
use crate::servers::Server;
use crate::wire::{Command, Reply};
use crate::{CASE_COMMANDS, GRAMMAR, generate, report};
use testkit::{Follow, Node, Redis, eventually};

/// Each case has its own keys, up to a hundred cases.
const CASES: u64 = 100;

#[test]
fn followed_target_equals_a_replica_of_redis() {
    let Some(program) = Redis::reference() else { return };
    // Duplicates are not sent to the target, and so not counted there.
    check(&program, &["single", "replicated", "redis"], "iids-duplicates");
}

#[test]
fn followed_target_equals_a_replica_of_valkey() {
    let Some(program) = Redis::valkey() else { return };
    // Valkey estimates the progress of groups in another way than Redis, which CrabCache follows.
    // Its replicas lack consumers that have claimed nothing, unlike a key that was read again.
    let ignored = "lag entries-read consumers idmp-duration idmp-maxsize pids-tracked \
        iids-tracked iids-added iids-duplicates";
    check(&program, &["single", "replicated"], ignored);
}

fn check(program: &str, features: &[&str], ignored_fields: &'static str) {
    let grammar = Grammar::parse(&std::fs::read_to_string(GRAMMAR).expect("a file"), features);
    let source = Redis::start_program(program, "--hz 500 --repl-diskless-sync-delay 0");
    let replica = Redis::start_program(program, &format!("--replicaof 127.0.0.1 {}", source.port));
    let target = Node::start(&["server.workers=1", "memory.max_memory=256MiB"]);
    let follow = Follow::start(&source.address, &target.address().to_string(), &[]);
    follow.until(&["in sync"]);
    eventually("the link", || replica.connect().get::<String>("INFO").contains("link_status:up"));

    let (seed, mut writer) = (testkit::seed(), Server::borrowed(source.client()));
    for case in 0..CASES {
        let mut commands = generate::commands(&grammar, seed, case, CASE_COMMANDS);
        // Flushing would leave only the keys of the last cases to compare.
        commands.retain(|command| case < CASES / 10 || command.name() != "FLUSHDB");
        commands.retain(|command| !overflows_counter(command));
        run(&mut writer, &commands);
    }
    source.connect().run(["SET last 1"]);
    eventually("the last write", || replica.connect().get("EXISTS last"));
    follow.finish();

    let [ours, theirs] = [target.connect(), replica.client()].map(Server::borrowed);
    let mut reads = Case { protocol: 2, commands: Vec::new() };
    let outcome =
        Pair { ours, theirs, is_exact: true, ignored_fields }.compare_databases(&mut reads);
    if let Outcome::Different(difference) = &outcome {
        reads.commands = vec![reads.commands.swap_remove(difference.at)];
        report(&reads, difference);
    }
    assert!(matches!(outcome, Outcome::Same), "CRABCACHE_SEED={seed}");
    assert!(reads.commands.len() as u64 > 3 * CASES, "the commands have left few keys");
}

/// Whether it brings a stream's counter close to an overflow. Redis then replicates a negative
/// number, which its own replica refuses.
fn overflows_counter(command: &Command) -> bool {
    let is_huge = |word: &Vec<u8>| word.starts_with(b"92233720368547758");
    (command.has("ENTRIESADDED") || command.has("ENTRIESREAD")) && command.words.iter().any(is_huge)
}

fn run(server: &mut Server, commands: &[Command]) {
    let mut dump = Vec::new();
    for pipeline in commands.split_inclusive(ends_pipeline) {
        server.send(&with_payload(pipeline, &dump));
        if let Some(Reply::Bulk(payload)) = server.receive(pipeline.len()).pop() {
            dump = payload;
        }
    }
    server.reset();
}
