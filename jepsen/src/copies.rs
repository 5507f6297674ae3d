//! Clients keep copies of what they read, and drop them when they are told to, while others write
//! and a node fails. Whether anybody still has an old value once all is quiet.

use crate::clock::{self, MS, SECOND, now_ns};
use crate::limits::{ASK_MS_MAX, INBOX_MS_MAX, RETRY_NS};
use crate::load::{number_in, value_of};
use crate::nodes::{Fault, Nodes};
use crate::reply::{Reply, request};
use crate::status::Asker;
use crate::{Failure, bulk};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

/// How it goes.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// What happens to a node.
    pub fault: Fault,
    /// Keys that are read and written.
    pub keys: u64,
    /// Clients that keep copies, spread over the nodes. Every other one is in BCAST mode.
    pub readers: usize,
    /// How long the fault lasts.
    pub event_ns: u64,
}

/// What was seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct Run {
    /// Copies that were compared.
    pub compared: usize,
    /// Those of them that were old soon after the last write, before the fault.
    pub old_before: usize,
    /// Those that stayed old once all was well again after it, or after further writes.
    pub old_after: usize,
    /// How often a client was told to drop copies.
    pub told: u64,
}

/// How soon after a write nobody has the old value any more.
const TOLD_NS_MAX: u64 = 100 * MS;
/// After this time an old copy is taken to stay for ever.
const SETTLE_NS_MAX: u64 = 5 * SECOND;
/// Between two reads of a client.
const READ_NS: u64 = MS / 2;
/// Between two writes of a client.
const WRITE_NS: u64 = MS;
const VALUE_BYTES: usize = 32;
const CHANNEL: &str = "__redis__:invalidate";

/// All of it; `victim` is the node that fails.
pub fn run(nodes: &mut Nodes, plan: &Plan, victim: u64) -> Result<Run, Failure> {
    let keys: Vec<String> = (0..plan.keys).map(|i| format!("kept{i}")).collect();
    let others: Vec<u64> = nodes.ids().into_iter().filter(|id| *id != victim).collect();
    let any = nodes.clients(*others.first().ok_or("nobody is left")?);
    bulk::fill(any, &keys, VALUE_BYTES)?;
    let all: Vec<SocketAddr> = nodes.ids().iter().map(|id| nodes.forward(*id)).collect();
    let survivors: Vec<SocketAddr> = others.iter().map(|id| nodes.forward(*id)).collect();
    let readers: Vec<Reader> =
        (0..plan.readers).map(|i| Reader::start(all[i % all.len()], &keys, i % 2 == 1)).collect();
    let mut run = Run::default();
    write(&all, &keys, 2 * SECOND);
    clock::wait(TOLD_NS_MAX);
    run.old_before = compare(any, &keys, &readers, &mut run.compared)?;
    nodes.break_node(victim, plan.fault)?;
    write(&survivors, &keys, plan.event_ns);
    nodes.mend_node(victim, plan.fault)?;
    write(&survivors, &keys, SECOND);
    nodes.well()?;
    run.old_after = stay_old(any, &keys, &readers, &mut run.compared)?;
    // Nodes that come back make all copies void, which hides whether changes are still told.
    write(&all, &keys, SECOND);
    run.old_after += stay_old(any, &keys, &readers, &mut run.compared)?;
    run.told = readers.iter().map(|reader| reader.shelf.lock().told).sum();
    readers.into_iter().try_for_each(Reader::end)?;
    Ok(run)
}

/// A client for each of these nodes writes for so long. All of them have their answers then.
fn write(doors: &[SocketAddr], keys: &[String], ns: u64) {
    let until = now_ns() + ns;
    let drive = |door: SocketAddr| {
        let mut asker = None;
        while now_ns() < until {
            // Every value is another one, and times are different enough.
            let (number, key) = (now_ns(), &keys[now_ns() as usize / 1000 % keys.len()]);
            let words = request(&[b"SET", key.as_bytes(), &value_of(key, number, VALUE_BYTES)]);
            if asker.is_none() {
                asker = Asker::connect(door, ASK_MS_MAX).ok();
            }
            let done =
                asker.as_mut().map(|asker| asker.send(&words).and_then(|()| asker.receive()));
            if !matches!(done, Some(Ok(_))) {
                asker = None;
            }
            clock::wait(WRITE_NS);
        }
    };
    thread::scope(|scope| {
        for door in doors {
            scope.spawn(|| drive(*door));
        }
    });
}

/// Number of copies that stay old although nobody writes.
fn stay_old(
    any: SocketAddr,
    keys: &[String],
    readers: &[Reader],
    compared: &mut usize,
) -> Result<usize, Failure> {
    let until = now_ns() + SETTLE_NS_MAX;
    loop {
        clock::wait(TOLD_NS_MAX);
        let old = compare(any, keys, readers, compared)?;
        if old == 0 || now_ns() > until {
            return Ok(old);
        }
    }
}

/// Number of copies that are not what the cluster has.
fn compare(
    any: SocketAddr,
    keys: &[String],
    readers: &[Reader],
    compared: &mut usize,
) -> Result<usize, Failure> {
    let kept: Vec<_> = readers.iter().map(|reader| reader.shelf.lock().copies.clone()).collect();
    let truth = bulk::read(any, keys, false)?;
    let mut old = 0;
    for copies in kept {
        for (key, truth) in keys.iter().zip(&truth) {
            if let Some(copy) = copies.get(key) {
                *compared += 1;
                old += usize::from(Ok(*copy) != *truth);
            }
        }
    }
    Ok(old)
}

/// The copies of a client.
#[derive(Debug, Default)]
struct Copies {
    copies: BTreeMap<String, Option<u64>>,
    /// Whether it was told to drop something while it waits for an answer, which may be old.
    is_late: bool,
    /// Whether it would not be told any more.
    is_deaf: bool,
    told: u64,
}

#[derive(Clone, Debug, Default)]
struct Shelf(Arc<Mutex<Copies>>);

impl Shelf {
    fn lock(&self) -> MutexGuard<'_, Copies> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops copies as the node says, until the connection ends.
    fn listen(&self, mut inbox: Asker) {
        while let Ok(message) = inbox.receive() {
            let Reply::Array(parts) = message else { break };
            let mut shelf = self.lock();
            shelf.is_late = true;
            shelf.told += 1;
            match parts.last() {
                Some(Reply::Array(keys)) if !keys.is_empty() => {
                    keys.iter().filter_map(Reply::text).for_each(|key| {
                        shelf.copies.remove(key);
                    });
                }
                // All of them.
                _ => shelf.copies.clear(),
            }
        }
        self.lock().is_deaf = true;
    }
}

/// A client that keeps copies.
#[derive(Debug)]
struct Reader {
    shelf: Shelf,
    over: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Reader {
    fn start(door: SocketAddr, keys: &[String], is_broadcast: bool) -> Reader {
        let (shelf, over) = (Shelf::default(), Arc::new(AtomicBool::new(false)));
        let (own, end, keys) = (shelf.clone(), over.clone(), keys.to_vec());
        let thread = thread::spawn(move || {
            let mut asker = None;
            for key in keys.iter().cycle() {
                if end.load(Ordering::Relaxed) {
                    return;
                }
                if asker.is_none() || own.lock().is_deaf {
                    // Without its connections it does not know what has changed.
                    own.lock().copies.clear();
                    asker = open(door, &own, is_broadcast).ok();
                }
                let read = asker.as_mut().map(|asker| read(asker, &own, key));
                if !matches!(read, Some(Ok(()))) {
                    asker = None;
                    clock::wait(RETRY_NS);
                }
                clock::wait(READ_NS);
            }
        });
        Reader { shelf, over, thread }
    }

    fn end(self) -> Result<(), Failure> {
        self.over.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| "a client panicked".to_owned())
    }
}

/// Connects twice: for reads, and for what the node tells about them.
fn open(door: SocketAddr, shelf: &Shelf, is_broadcast: bool) -> Result<Asker, Failure> {
    let mut inbox = Asker::connect(door, INBOX_MS_MAX)?;
    let Reply::Integer(id) = inbox.ask(&["CLIENT", "ID"])? else { return Err("no ID".into()) };
    inbox.ask(&["SUBSCRIBE", CHANNEL])?;
    let mut asker = Asker::connect(door, ASK_MS_MAX)?;
    let words = ["CLIENT", "TRACKING", "ON", "REDIRECT", &id.to_string(), "BCAST"];
    match asker.ask(&words[..words.len() - usize::from(!is_broadcast)])? {
        Reply::Simple(_) => {}
        other => return Err(format!("{other:?}")),
    }
    shelf.lock().is_deaf = false;
    let own = shelf.clone();
    thread::spawn(move || own.listen(inbox));
    Ok(asker)
}

/// Reads a key, unless there is a copy.
fn read(asker: &mut Asker, shelf: &Shelf, key: &str) -> Result<(), Failure> {
    {
        let mut shelf = shelf.lock();
        if shelf.copies.contains_key(key) {
            return Ok(());
        }
        shelf.is_late = false;
    }
    let Reply::Bulk(found) = asker.ask(&["GET", key])? else { return Err("refused".into()) };
    let number = found.map(|value| number_in(key, &value)).transpose();
    let number = number.map_err(|_| format!("{key} has what nobody wrote"))?;
    let mut shelf = shelf.lock();
    if !shelf.is_late && !shelf.is_deaf {
        shelf.copies.insert(key.to_owned(), number);
    }
    Ok(())
}
