//! Which blocked clients are woken, and what the queues count.

use super::{Client, Ticket, Unblocked, WaitKeys, Waiters, Wants};
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_engine::engine::{Change, Engine, EngineOptions, Listener};
use std::sync::Arc;
use std::task::Waker;

fn keys(names: &[&str], wants: Wants) -> WaitKeys {
    let names = names.iter().map(|name| name.as_bytes().into()).collect();
    WaitKeys { database: Database::SPREAD, names, wants }
}

/// Clients that wait for the key `k`, and have looked at it.
fn waiting<const N: usize>(wants: [Wants; N]) -> (Engine, Arc<Waiters>, [Arc<Ticket>; N]) {
    let (engine, waiters) = (Engine::new(&EngineOptions::default()), Arc::<Waiters>::default());
    let join = |i: usize| waiters.join(&engine, Client::Local(i as u64), keys(&["k"], wants[i]));
    let tickets = std::array::from_fn(join);
    let must_check = |i: &usize| wants[*i] == Wants::Entries || !wants[..*i].contains(&wants[*i]);
    assert_eq!(take_woken(&tickets), Vec::from_iter((0..N).filter(must_check)));
    (engine, waiters, tickets)
}

/// The indexes of the clients that were woken, which then look and find nothing.
fn take_woken(tickets: &[Arc<Ticket>]) -> Vec<usize> {
    let woken = (0..tickets.len()).filter(|i| tickets[*i].is_woken(Waker::noop()));
    woken.inspect(|i| drop(tickets[*i].begin_look())).collect()
}

#[test]
fn first_come_first_served() {
    let (engine, waiters, tickets) =
        waiting([Wants::Values, Wants::Values, Wants::Values, Wants::Entries]);
    waiters.changed(b"other", Change::Value);
    assert!(take_woken(&tickets).is_empty());
    waiters.changed(b"k", Change::Value);
    assert_eq!(take_woken(&tickets), [0, 3]);
    waiters.leave(&engine, &tickets[0]);
    assert_eq!(take_woken(&tickets), [1]);
    assert!(waiters.unblock(2, true) && !waiters.unblock(0, true));
    tickets[1..].iter().for_each(|ticket| waiters.leave(&engine, ticket));
    drop(tickets);
    waiters.rest(&engine);
    assert!(!engine.has_listeners());
    assert_eq!(engine.charges().client_state_bytes(), 0);
}

#[test]
fn every_change_counts_as_a_push_except_the_pop_of_the_first_client() {
    let (engine, waiters, [first, second]) = waiting([Wants::Values; 2]);
    let join = |id| waiters.join(&engine, Client::Local(id), keys(&["other"], Wants::Values));
    let _other = join(8);
    let is_push = |key: &[u8]| {
        let before = waiters.last_push_nanos(&second);
        while clock::monotonic_nanos() <= before {}
        waiters.changed(key, Change::Value);
        waiters.last_push_nanos(&second) > before
    };
    assert!(is_push(b"k") && is_push(b"other") && !is_push(b"no queue"));
    let recheck = first.begin_look();
    // The second key stands for the destination of BLMOVE.
    assert!(!is_push(b"k") && is_push(b"other"));
    assert!(std::thread::scope(|threads| threads.spawn(|| is_push(b"k")).join().unwrap()));
    drop(recheck);
    assert!(is_push(b"k"));
    // Pushes to a key without a queue are not recorded, so a new client counts from its arrival.
    let now = clock::monotonic_nanos();
    assert!(waiters.last_push_nanos(&join(9)) >= now);
}

#[test]
fn a_reader_checks_again_only_if_one_of_its_keys_may_have_changed() {
    let (engine, waiters, [_, second]) = waiting([Wants::Entries; 2]);
    let mut earlier = second.number;
    let mut checks_again = |names: &[&str]| {
        let keys = keys(names, Wants::Entries);
        let ticket = waiters.join_after(&engine, Client::Local(9), keys, earlier);
        earlier = ticket.number;
        waiters.leave(&engine, &ticket);
        ticket.is_woken(Waker::noop())
    };
    waiters.changed(b"other", Change::Value);
    assert!(!checks_again(&["k"]));
    for change in [Change::Value, Change::Deleted] {
        waiters.changed(b"k", change);
        assert!(checks_again(&["k"]) && !checks_again(&["k"]));
    }
    waiters.emptied(Database::SPREAD.group_of(b"k"));
    assert!(checks_again(&["k"]));
    waiters.wake_client(9);
    assert!(checks_again(&["k"]));
    // Changes are not recorded for a key without a queue, or whose clients wait on another node.
    let _elsewhere = waiters.join(&engine, Client::Forwarding(8), keys(&["f"], Wants::Entries));
    assert!((0..3).all(|_| checks_again(&["k", "other"]) && checks_again(&["f"])));
}

#[test]
fn a_suspended_client_passes_its_turn_on_and_keeps_its_place() {
    let (engine, waiters, tickets) = waiting([Wants::Values; 3]);
    (0..2).for_each(|_| waiters.suspend(&engine, &tickets[0]));
    assert_eq!((take_woken(&tickets), waiters.places()), (vec![1], 2));
    (0..2).for_each(|_| waiters.resume(&engine, &tickets[0]));
    waiters.changed(b"k", Change::Value);
    assert_eq!((take_woken(&tickets), waiters.places()), (vec![0], 3));
    waiters.suspend(&engine, &tickets[1]);
    assert!(waiters.unblock(1, false));
    tickets.iter().for_each(|ticket| waiters.leave(&engine, ticket));
    assert_eq!((waiters.places(), waiters.keys()), (0, 0));
}

#[test]
fn one_is_woken_for_each_type_and_each_consumer_group() {
    use Wants::{Deliveries, Members, Values};
    let (_engine, waiters, tickets) =
        waiting([Members, Members, Values, Values, Deliveries(7), Deliveries(8), Deliveries(7)]);
    waiters.changed(b"k", Change::Value);
    assert_eq!(take_woken(&tickets), [0, 2, 4, 5]);
    waiters.changed(b"k", Change::Deleted);
    assert_eq!(take_woken(&tickets), [4, 5]);
}

#[test]
fn leaving_wakes_nobody_unless_elements_may_be_left() {
    use Wants::{Entries, Values};
    let (engine, waiters, tickets) = waiting([Entries, Entries, Values, Values, Values]);
    waiters.leave(&engine, &tickets[0]);
    waiters.leave(&engine, &tickets[3]);
    assert!(take_woken(&tickets).is_empty());
    waiters.changed(b"k", Change::Deleted);
    waiters.leave(&engine, &tickets[2]);
    assert!(take_woken(&tickets).is_empty());
}

#[test]
fn each_key_counts_once_wherever_its_clients_wait() {
    let (engine, waiters, _tickets) = waiting([Wants::Values]);
    let counts = || (waiters.keys(), waiters.keys_anywhere(false), waiters.keys_anywhere(true));
    let elsewhere = keys(&["k", "s", "s"], Wants::Deliveries(1));
    let ticket = waiters.join(&engine, Client::Forwarding(9), elsewhere);
    assert_eq!(counts(), (1, 2, 2));
    waiters.leave(&engine, &ticket);
    assert_eq!(counts(), (1, 1, 0));
}

#[test]
fn a_client_whose_keys_do_not_fit_is_unblocked() {
    let options = EngineOptions { max_memory: Some(64 << 20), ..EngineOptions::default() };
    let (engine, waiters) = (Engine::new(&options), Arc::<Waiters>::default());
    let names: Vec<String> = (0..200).map(|i| format!("{i:030000}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let join = |id, names| waiters.join(&engine, Client::Local(id), keys(names, Wants::Values));
    let tickets =
        [join(1, &names), join(2, &names[..100]), join(3, &names[100..]), join(4, &["k"])];
    let no_memory = Some(Unblocked::NoMemory);
    assert_eq!(tickets.map(|ticket| ticket.unblocked()), [no_memory, None, no_memory, None]);
}
