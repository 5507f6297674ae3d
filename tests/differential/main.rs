//! Sends the same random commands to CrabCache and to Redis, and compares replies and final data.
//!
//! | variable | meaning |
//! |---|---|
//! | `CRABCACHE_REFERENCE` | path of `redis-server`; by default one of version 8 on the PATH |
//! | `CRABCACHE_SEED` | selects the commands; 1 by default |
//! | `CRABCACHE_COMMANDS` | how many commands each test without restarts sends |
//!
//! Against Valkey, or Redis before 8.8, newer options and damaged commands are left out, and only
//! the codes of errors are compared.
//!
//! Commands come in short test cases, each on empty servers, so one run finds many differences. It
//! reports each kind once, with the few commands that reproduce it.

mod compare;
mod dialogue;
mod follow;
mod generate;
mod grammar;
mod intended;
mod normalise;
mod pair;
mod servers;
mod wire;

use compare::{Difference, Outcome};
use grammar::Grammar;
use pair::{Case, Pair};
use servers::{Reference, Server, Target};
use std::collections::BTreeMap;
use testkit::require;

const GRAMMAR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/differential/commands.txt");
const CASE_COMMANDS: usize = 150;

#[test]
fn single_node_replies_like_redis() {
    run(Target::SingleNode, &["single"], 40_000);
}

#[test]
fn compressed_values_reply_like_redis() {
    run(Target::Compressing, &["single"], 20_000);
}

#[test]
fn forwarding_port_replies_like_redis() {
    run(Target::Cluster, &[], 10_000);
}

#[test]
fn large_collections_reply_like_redis_and_survive_restarts() {
    const ROUNDS: u64 = 4;
    const CASES_PER_ROUND: u64 = 10;
    let directory = tempfile::tempdir().expect("a directory");
    let target = Target::Durable(directory.path().join("data"));
    let Some((_, grammar, mut pair)) = start(target, &["single", "large"]) else { return };
    let (seed, mut restarts) = (testkit::seed(), 0);
    for round in 0..ROUNDS {
        // Each case has its own keys, so that together they leave data of every type.
        let cases = round * CASES_PER_ROUND..(round + 1) * CASES_PER_ROUND;
        let commands = cases.flat_map(|it| generate::commands(&grammar, seed, it, CASE_COMMANDS));
        let mut case = Case { protocol: 2 + (round % 2) as u8, commands: commands.collect() };
        match pair.check(&mut case) {
            Outcome::Same => {}
            Outcome::Abandoned => continue,
            Outcome::Different(mut difference) => {
                pair.shrink(&mut case, &mut difference);
                report(&case, &difference);
                panic!("CRABCACHE_SEED={seed}: {}", difference.kind);
            }
        }
        // The node that is killed has written nothing since its start, so it may lose nothing.
        for signal in ["SIGTERM", "SIGKILL"] {
            let (mut reads, outcome) = pair.check_restart(signal, case.protocol);
            if let Outcome::Different(difference) = &outcome {
                reads.commands = vec![reads.commands.swap_remove(difference.at)];
                report(&reads, difference);
            }
            assert!(matches!(outcome, Outcome::Same), "CRABCACHE_SEED={seed}, after {signal}");
            restarts += 1;
        }
    }
    assert!(restarts >= ROUNDS, "CRABCACHE_SEED={seed}: most rounds were abandoned");
}

/// Starts the target and the reference, if one is installed, and reads the grammar that fits them.
fn start(target: Target, features: &[&str]) -> Option<(Reference, Grammar, Pair)> {
    let reference = Reference::find();
    require(
        "Redis 8.8 or later (CRABCACHE_REFERENCE)",
        reference.as_ref().is_some_and(|it| it.is_current),
    );
    let reference = reference?;
    let mut features = features.to_vec();
    features.extend(reference.is_current.then_some("redis"));
    let grammar = Grammar::parse(&std::fs::read_to_string(GRAMMAR).expect("a file"), &features);
    let theirs = Server::start(Target::Reference(reference.clone()));
    let pair = Pair {
        ours: Server::start(target),
        theirs,
        is_exact: reference.is_current,
        ignored_fields: "",
    };
    Some((reference, grammar, pair))
}

fn run(target: Target, features: &[&str], default_count: usize) {
    let Some((reference, grammar, mut pair)) = start(target, features) else { return };
    let seed = testkit::seed();
    let count = std::env::var("CRABCACHE_COMMANDS");
    let count = count.map_or(default_count, |count| count.parse().expect("a number of commands"));

    let mut findings: BTreeMap<String, usize> = BTreeMap::new();
    let (mut sent, mut cases, mut abandoned) = (0, 0, 0);
    while sent < count {
        let commands = generate::commands(&grammar, seed, cases, CASE_COMMANDS);
        sent += commands.len();
        cases += 1;
        let mut case = Case { protocol: 2 + (cases % 2) as u8, commands };
        match pair.check(&mut case) {
            Outcome::Same => {}
            Outcome::Abandoned => abandoned += 1,
            Outcome::Different(mut difference) => {
                let count = findings.entry(difference.kind.clone()).or_default();
                *count += 1;
                if *count == 1 {
                    pair.shrink(&mut case, &mut difference);
                    report(&case, &difference);
                }
            }
        }
    }
    let summary = format!(
        "CRABCACHE_SEED={seed} CRABCACHE_COMMANDS={count} against {}: {cases} cases, \
         {abandoned} abandoned, {} kinds of difference",
        reference.version,
        findings.len()
    );
    findings.iter().for_each(|(kind, count)| println!("{count:5} × {kind}"));
    println!("{summary}");
    assert!(findings.is_empty() && abandoned <= cases / 2, "{summary}");
}

fn report(case: &Case, difference: &Difference) {
    println!("{} (RESP{})", difference.kind, case.protocol);
    case.commands.iter().for_each(|command| println!("  > {command}"));
    println!("  CrabCache: {}\n  reference: {}", difference.ours, difference.theirs);
}
