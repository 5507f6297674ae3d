//! Clients that work on a few objects at a time through all kinds of ports, and record a history.

use crate::model::{Call, Kind, Sequential, numbers};
use jepsen::Failure;
use jepsen::clock::{self, now_ns};
use jepsen::limits::{MOVED_MAX, WELL_NS_MAX};
use jepsen::nodes::{PORT_CLIENTS, PORT_FORWARD};
use jepsen::reply::Reply;
use jepsen::status::Asker;
use porcupine_rs::Operation;
use std::collections::btree_map::{BTreeMap, Entry};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard};

pub const PORT_STANDALONE: u16 = 7401;
const ACTIVE_OBJECTS: usize = 30;
/// An object is replaced after this many operations, or this many writes without a reply. Each of
/// those multiplies the checker's work.
const OPERATIONS_MAX: usize = 300;
const OPEN_WRITES_MAX: u32 = 4;
const REPLY_MS_MAX: u64 = 4000;

pub struct Object {
    pub kind: Kind,
    /// Whether it is in the standalone port's database, or else in database 0.
    is_pinned: bool,
    pub history: Vec<Operation<Sequential>>,
    writes: i64,
    open_writes: u32,
}

#[derive(Default)]
pub struct State {
    pub objects: Vec<Object>,
    active: [Option<usize>; ACTIVE_OBJECTS],
    /// The nodes that clients use. They stop when there is none.
    pub hosts: Vec<IpAddr>,
    /// How often each outcome occurred.
    pub outcomes: BTreeMap<String, u64>,
}

#[derive(Default)]
pub struct Workload(Mutex<State>);

/// Only `UNCERTAIN` and a missing reply are unknown. Every other error must have had no effect.
pub enum Outcome {
    Done(Vec<i64>),
    Failed(String),
    Unknown,
}

/// One client's connections.
#[derive(Default)]
pub struct Client(BTreeMap<SocketAddr, Asker>);

impl Client {
    pub fn send(&mut self, mut address: SocketAddr, words: &[String]) -> Outcome {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        for _ in 0..MOVED_MAX {
            let connection = match self.0.entry(address) {
                Entry::Occupied(open) => open.into_mut(),
                Entry::Vacant(entry) => match Asker::connect(address, REPLY_MS_MAX) {
                    Ok(connection) => entry.insert(connection),
                    Err(_) => return Outcome::Failed("not connected".into()),
                },
            };
            let error = match connection.ask(&words) {
                Ok(Reply::Error(error)) => error,
                Ok(reply) => return Outcome::Done(numbers(&reply)),
                Err(_) => {
                    self.0.retain(|other, _| other.ip() != address.ip());
                    return Outcome::Unknown;
                }
            };
            match error.split(' ').collect::<Vec<_>>()[..] {
                ["MOVED", _, to] => address = to.parse().expect("an address"),
                ["UNCERTAIN", ..] => return Outcome::Unknown,
                ["ERR", ..] | [] => return Outcome::Failed(error),
                [code, ..] => return Outcome::Failed(code.into()),
            }
        }
        Outcome::Failed("MOVED".into())
    }
}

impl State {
    fn next_call(&mut self) -> (usize, Call) {
        let slot = fastrand::usize(..ACTIVE_OBJECTS);
        let is_usable =
            |it: &Object| it.history.len() < OPERATIONS_MAX && it.open_writes < OPEN_WRITES_MAX;
        let index = self.active[slot].filter(|index| is_usable(&self.objects[*index]));
        let index = index.unwrap_or_else(|| {
            let (kind, is_pinned) = (Kind::ALL[slot % Kind::ALL.len()], slot.is_multiple_of(3));
            self.objects.push(Object {
                kind,
                is_pinned,
                history: Vec::new(),
                writes: 0,
                open_writes: 0,
            });
            self.objects.len() - 1
        });
        self.active[slot] = Some(index);
        let object = &mut self.objects[index];
        if fastrand::u8(..3) == 0 {
            return (index, object.kind.read());
        }
        object.writes += 1;
        object.open_writes += 1;
        (index, object.kind.write(object.writes))
    }
}

impl Workload {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no client has panicked")
    }

    /// Runs one client. It keeps to one node, so that both sides of a partition get requests.
    pub fn run_client(&self, number: usize, pause_ns: u64) {
        let mut client = Client::default();
        loop {
            let mut state = self.lock();
            let Some(at) = number.checked_rem(state.hosts.len()) else { return };
            let (host, (index, call)) = (state.hosts[at], state.next_call());
            client.0.retain(|address, _| state.hosts.contains(&address.ip()));
            drop(state);
            self.perform(&mut client, (number, host), index, call);
            clock::wait(fastrand::u64(..=2 * pause_ns));
        }
    }

    /// Reads every object once more, which exposes writes that were lost after its last use.
    pub fn read_all(&self, host: IpAddr) -> Result<(), Failure> {
        let reads: Vec<Call> = self.lock().objects.iter().map(|it| it.kind.read()).collect();
        let mut client = Client::default();
        reads.into_iter().enumerate().try_for_each(|(index, call)| {
            let read = || self.perform(&mut client, (0, host), index, call).then_some(());
            clock::eventually(WELL_NS_MAX, read).ok_or(format!("cannot read object {index}"))
        })
    }

    /// Sends and records a call, and returns whether it succeeded.
    fn perform(
        &self,
        client: &mut Client,
        (number, host): (usize, IpAddr),
        index: usize,
        call: Call,
    ) -> bool {
        let port = match self.lock().objects[index].is_pinned {
            true => PORT_STANDALONE,
            false => [PORT_CLIENTS, PORT_FORWARD][fastrand::usize(..2)],
        };
        let (address, call_time) = (SocketAddr::new(host, port), now_ns() as i64);
        let (name, reply, return_time) =
            match client.send(address, &call.words(&format!("{{o{index}}}"))) {
                Outcome::Done(reply) => ("ok".into(), Some(reply), Some(now_ns() as i64)),
                Outcome::Failed(code) => (code, None, None),
                Outcome::Unknown => ("unknown".into(), None, call.is_write().then_some(i64::MAX)),
            };
        let (mut state, is_done) = (self.lock(), reply.is_some());
        *state.outcomes.entry(name).or_default() += 1;
        let object = &mut state.objects[index];
        object.open_writes -= u32::from(call.is_write() && return_time != Some(i64::MAX));
        let (client_id, metadata, op) =
            (Some(number as u32), Some(address.to_string()), (call, reply));
        object.history.extend(return_time.map(|return_time| Operation {
            client_id,
            call_time,
            return_time,
            op,
            metadata,
        }));
        is_done
    }
}
