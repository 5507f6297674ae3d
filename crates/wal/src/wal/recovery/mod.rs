//! Recovery: examines snapshots and log, then applies them in parallel, each group on one thread.
//! Reads only; before writing continues, call [`Outcome::cut_tails`]. Knows no engine: a [`Target`]
//! receives the records.

pub mod damage;
pub mod header;
pub mod inspect;
pub mod order;
mod outcome;
mod plan;
pub mod repair;
mod replay;
pub mod stream;
mod survey;

pub use damage::{Corrupt, Cut, Damage, RecoveryError, Why};
pub use order::Recovered;
pub use outcome::{FileFacts, Outcome};

use crate::limits::RECOVERY_THREADS_MAX;
use cluster::record::{Epoch, GroupTime, Seq};
use cluster::slot::Group;
use plan::Plan;
use replay::Share;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

/// Receives records. Those of one group arrive in order and on one thread.
pub trait Target: Sync {
    /// Applies the effects of a command, or a part of a snapshot.
    ///
    /// # Errors
    /// When it does not understand them; the group gets no more.
    fn apply(&self, group: Group, payload: &[u8], time: GroupTime) -> Result<(), BadPayload>;

    /// Applies several payloads in order.
    ///
    /// # Errors
    /// The place of the first that it does not understand; those before it are applied, those
    /// behind it are not.
    fn apply_all(&self, payloads: &[Payload<'_>]) -> Result<(), usize> {
        for (i, payload) in payloads.iter().enumerate() {
            self.apply(payload.group, payload.bytes, payload.time).map_err(|BadPayload| i)?;
        }
        Ok(())
    }

    /// Discards everything received for this group, because a snapshot starts it again.
    fn forget(&self, group: Group);

    /// The group is complete up to this record.
    fn set_log(&self, group: Group, epoch: Epoch, seq: Seq, time: GroupTime);

    /// Thread number `thread`, from 0, has delivered all of its records.
    fn flush(&self, thread: usize) {
        let _ = thread;
    }
}

/// The effects of a record.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    /// The group.
    pub group: Group,
    /// The effects.
    pub bytes: &'a [u8],
    /// When the record was written.
    pub time: GroupTime,
}

/// The target cannot decode a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadPayload;

/// Progress of recovery in bytes. Every byte is read once, and then once by each thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Whether records are being applied.
    pub applying: bool,
    /// Bytes read in this stage.
    pub bytes: u64,
    /// Bytes to read in this stage; 0 while unknown.
    pub bytes_total: u64,
}

/// Names a group for operators: `group 7`, or `group 1026 (database 3)`.
pub fn group_name(group: Group) -> String {
    match group.is_pinned() {
        true => format!("group {} (database {})", group.number(), group.database()),
        false => format!("group {}", group.number()),
    }
}

/// Applies the log in `dir` and its snapshots to `target`. All threads call `progress`.
///
/// # Errors
/// When a file cannot be read, or needs a newer version. Damage is no error: it is in the outcome.
pub fn recover(
    dir: &Path,
    threads: usize,
    target: &dyn Target,
    progress: &(dyn Fn(Progress) + Sync),
) -> Result<Outcome, RecoveryError> {
    let threads = threads.clamp(1, RECOVERY_THREADS_MAX);
    let bytes = AtomicU64::new(0);
    let seen = |more| {
        let bytes = bytes.fetch_add(more, Ordering::Relaxed) + more;
        progress(Progress { applying: false, bytes, bytes_total: 0 });
    };
    let snapshots = survey::survey_snapshots(&header::snapshots_beside(dir), threads, &seen)?;
    let (mut log, blank) = survey::survey_log(dir, threads, &seen)?;
    survey::complete_log(dir, &mut log, &snapshots);
    let plan = Plan::new(log, snapshots);
    let used = plan.snapshots.iter().enumerate().filter(|(i, _)| plan.is_used(*i));
    let each: u64 = used.map(|(_, file)| file).chain(&plan.log).map(|file| file.bytes).sum();
    let (bytes, bytes_total) = (AtomicU64::new(0), each * threads as u64);
    let seen = |more| {
        let bytes = bytes.fetch_add(more, Ordering::Relaxed) + more;
        progress(Progress { applying: true, bytes, bytes_total });
    };
    let shares: Vec<Share> = (0..threads).map(|thread| Share { thread, threads }).collect();
    let done = parallel(threads, &shares, &|share| replay::replay(&plan, *share, target, &seen))?;
    Ok(Outcome::new(&plan, blank, &done))
}

/// Reports what [`recover`] would find, without applying or writing anything.
///
/// # Errors
/// As [`recover`].
pub fn verify(dir: &Path) -> Result<Outcome, RecoveryError> {
    recover(dir, 1, &Nobody, &|_| ())
}

struct Nobody;

impl Target for Nobody {
    fn apply(&self, _: Group, _: &[u8], _: GroupTime) -> Result<(), BadPayload> {
        Ok(())
    }

    fn forget(&self, _: Group) {}

    fn set_log(&self, _: Group, _: Epoch, _: Seq, _: GroupTime) {}
}

/// Computes `each` for all items on `threads` threads, and returns the results in order.
fn parallel<T: Sync, R: Send>(
    threads: usize,
    items: &[T],
    each: &(dyn Fn(&T) -> Result<R, RecoveryError> + Sync),
) -> Result<Vec<R>, RecoveryError> {
    if threads == 1 || items.len() <= 1 {
        return items.iter().map(each).collect();
    }
    let (next, done) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        let work = || {
            while let Some((at, item)) = {
                let at = next.fetch_add(1, Ordering::Relaxed);
                items.get(at).map(|item| (at, item))
            } {
                let result = each(item);
                done.lock().unwrap_or_else(PoisonError::into_inner).push((at, result));
            }
        };
        for _ in 1..threads.min(items.len()) {
            // Where the system has no thread left, those that there are do all of it.
            if thread::Builder::new().spawn_scoped(scope, work).is_err() {
                break;
            }
        }
        work();
    });
    let mut done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}
