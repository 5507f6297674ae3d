//! Executes commands on collections, one file a family. Each reads a view, decides, and changes the
//! collection by edits. Compiled once, not for each kind of reply.

mod bits;
mod bitwise;
pub(super) mod bloom;
mod conditional;
mod documents;
mod draws;
mod fields;
mod geo;
mod globe;
mod hashes;
mod lists;
mod lookup;
mod needs;
mod places;
mod random;
mod registers;
mod reply;
mod results;
mod rows;
mod scan;
mod selection;
mod serialised;
mod sets;
mod sketch;
mod sketches;
mod sorted;
mod sorted_several;
mod sorting;
mod streams;
mod vector;
mod waiting;

pub(super) use documents::document_matches;
pub(super) use results::Results;
pub use rows::Rows;
pub(super) use serialised::{restored_bytes, restored_layer};
pub use waiting::Waits;

use super::execute::Target;
use super::keys::Locked;
use super::listen::Names;
use super::repeats::TooManyRepeats;
use super::working::{self, HeldShards, NO_WORKING_MEMORY, Retry};
use super::{Full, Item};
use crate::limits::LONG_STEP_KEYS_MAX;
use crate::limits::commands::COMBINED_KEY_BYTES;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::{SeveralOp, TypedOp};
use lookup::NameSet;
use smallvec::SmallVec;
use values::{Collection, Edits, Kind, View};

/// Executes `op` and writes its reply.
#[inline]
pub(super) fn execute(at: &mut Target<'_>, op: &TypedOp<'_>, out: &mut dyn ReplyWriter) {
    run(at, out, |at, out| attempt(at, op, out));
}

/// Makes an `attempt` at a command, and handles its failure.
#[inline]
pub(super) fn run<H: HeldShards>(
    held: &mut H,
    out: &mut dyn ReplyWriter,
    mut attempt: impl FnMut(&mut H, &mut dyn ReplyWriter) -> Done,
) {
    if let Err(refusal) = attempt(held, out) {
        retry(held, refusal, out, attempt);
    }
}

/// Executes `op` once, and writes its reply unless it fails.
#[inline(never)]
pub(super) fn attempt(at: &mut Target<'_>, op: &TypedOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    working::begin_command();
    let _working = needs::reserve(at, op)?;
    match op {
        TypedOp::Hash(op) => hashes::execute(at, op, out),
        TypedOp::Set(op) => sets::execute(at, op, out),
        TypedOp::List(op) => lists::execute(at, op, out),
        TypedOp::Sorted(op) => sorted::execute(at, op, out),
        TypedOp::Conditional(op) => conditional::execute(at, op, out),
        TypedOp::Bits(op) => bits::execute(at, op, out),
        TypedOp::Geo(op) => geo::execute(at, op, out),
        TypedOp::Sketch(op) => sketches::add(at, *op, out),
        TypedOp::Stream(op) => streams::execute(at, op, out),
        TypedOp::Serialised(op) => serialised::execute(at, op, out),
        TypedOp::Json(op) => documents::execute(at, *op, out),
        TypedOp::Bloom(op) => bloom::execute(at, *op, out),
    }
}

/// Handles the failure of a command: executes it `again` while that may find the working memory
/// that it lacked, and otherwise writes the error.
#[cold]
pub(super) fn retry<H: HeldShards>(
    held: &mut H,
    mut refusal: Refusal,
    out: &mut dyn ReplyWriter,
    mut again: impl FnMut(&mut H, &mut dyn ReplyWriter) -> Done,
) {
    let mut retry = Retry::default();
    while refusal == Refusal::Full && working::was_refused() {
        if !retry.prepare(held) {
            held.first().store.count_refusal();
            return out.error(NO_WORKING_MEMORY);
        }
        match again(held, out) {
            Ok(()) => return,
            Err(next) => refusal = next,
        }
    }
    out.error(match refusal {
        Refusal::WrongType => errors::WRONG_TYPE,
        Refusal::Full => held.first().store.out_of_memory(),
        Refusal::Oversized => {
            held.first().store.count_refusal();
            OVERSIZED
        }
        Refusal::Other(text) => text,
    });
}

/// Executes `op` on keys whose shards are locked, and writes its reply.
#[inline(never)]
pub(super) fn execute_several(
    locked: &mut Locked<'_, '_>,
    op: &SeveralOp<'_>,
    out: &mut dyn ReplyWriter,
) {
    run(locked, out, |locked, out| attempt_several(locked, op, out));
}

fn attempt_several(
    locked: &mut Locked<'_, '_>,
    op: &SeveralOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    working::begin_command();
    let _working = match op {
        SeveralOp::Sets(_) | SeveralOp::Sorted(_) | SeveralOp::Streams(_) => {
            locked.reserve(locked.len() * COMBINED_KEY_BYTES)?
        }
        _ => None,
    };
    match op {
        SeveralOp::Sets(op) => sets::execute_several(locked, op, out),
        SeveralOp::Lists(op) => lists::execute_several(locked, op, out),
        SeveralOp::Sorted(op) => sorted_several::execute(locked, op, out),
        SeveralOp::Bits(op) => bits::execute_several(locked, *op, out),
        SeveralOp::Geo(args) => geo::store(locked, *args, out),
        SeveralOp::Wait(op) => waiting::execute(locked, op, out),
        SeveralOp::Sketches(op) => sketches::execute_several(locked, *op, out),
        SeveralOp::Sort(op) => sorting::sort(locked, op, out),
        SeveralOp::Streams(op) => streams::read(locked, op, out),
        SeveralOp::Json(op) => documents::execute_several(locked, *op, out),
    }
}

const OVERSIZED: &str = "OOM command not allowed when used memory > 'maxmemory'. The value would \
    be larger than its database may be: make it smaller, or raise memory.max_memory or any quota \
    in databases.max_memory.";

/// Why a command on a collection failed. Nothing was changed or answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The key has a value of another type.
    WrongType,
    /// There is no room.
    Full,
    /// The value would not fit even if the database were empty.
    Oversized,
    /// Any other error, with its code.
    Other(&'static str),
}

impl From<Full> for Refusal {
    fn from(Full: Full) -> Refusal {
        Refusal::Full
    }
}

impl From<TooManyRepeats> for Refusal {
    fn from(TooManyRepeats: TooManyRepeats) -> Refusal {
        Refusal::Other(errors::MANY_REPEATS)
    }
}

/// Most names that are looked through one by one.
const FEW_NAMES: usize = 16;

/// Names that a command has given already.
#[derive(Default)]
pub(super) struct Given<'a> {
    few: [&'a [u8]; FEW_NAMES],
    len: usize,
    many: Option<NameSet<'a>>,
}

impl<'a> Given<'a> {
    /// Notes a name, and returns whether it is given for the first time.
    pub(super) fn is_new(&mut self, name: &'a [u8]) -> bool {
        if self.few[..self.len].contains(&name) {
            return false;
        }
        let Some(free) = self.few.get_mut(self.len) else {
            return self.many.get_or_insert_default().insert(name);
        };
        *free = name;
        self.len += 1;
        true
    }
}

/// The collections of a command's keys. Most commands have few.
pub(super) type Views<'a> = SmallVec<View<'a>, 4>;

/// The result of a command that has written its reply, or nothing.
pub(super) type Done = Result<(), Refusal>;

fn of_kind(item: Option<Item<'_>>, kind: Kind) -> Result<View<'_>, Refusal> {
    match item.map(|item| item.value.elements()) {
        None => Ok(View::empty(kind)),
        Some(Some(view)) if view.kind() == kind => Ok(view),
        Some(_) => Err(Refusal::WrongType),
    }
}

impl Locked<'_, '_> {
    /// Reads the collections from key `from` on, without counting accesses.
    pub(super) fn look_all(&self, from: usize, kind: Kind) -> Result<Views<'_>, Refusal> {
        (from..self.len())
            .map(|i| match self.elements(i) {
                None => Ok(View::empty(kind)),
                Some(Some(view)) if view.kind() == kind => Ok(view),
                Some(_) => Err(Refusal::WrongType),
            })
            .collect()
    }
}

impl Target<'_> {
    /// Reads the collection, counting an access. A missing key has no elements.
    pub(super) fn read(&mut self, kind: Kind) -> Result<View<'_>, Refusal> {
        of_kind(self.get(), kind)
    }

    /// Reads the collection without counting an access: for writers.
    pub(super) fn look(&self, kind: Kind) -> Result<View<'_>, Refusal> {
        of_kind(self.peek(), kind)
    }

    /// Like [`Target::change`], even if the limit is reached.
    pub(super) fn change_anyway(&mut self, kind: Kind, edits: &Edits) -> Result<(), Refusal> {
        let Target { key, now, .. } = *self;
        Ok(self.store.moving_in(|store| store.change(key, kind, edits, now))?)
    }

    /// Like [`Target::change`], for an element that is removed elsewhere. That takes no memory in
    /// the end, so it does not stop an admitted unit.
    pub(super) fn receive(&mut self, kind: Kind, edits: &Edits) -> Done {
        match self.store.unit.is_admitted() {
            true => self.change_anyway(kind, edits),
            false => self.change(kind, edits),
        }
    }

    /// Removes the fields of a hash that have expired. Returns whether some are still stored: on a
    /// replica, only the primary's records remove them.
    pub(super) fn remove_expired_fields(&mut self) -> Result<bool, Refusal> {
        if !self.store.may_have_expired_fields(self.key) {
            return Ok(false);
        }
        loop {
            let (view, mut edits) = (self.look(Kind::Hash)?, Edits::new());
            let expired = view.expired(self.now.0, LONG_STEP_KEYS_MAX);
            if expired.is_empty() || self.store.follows_log(self.key.group()) {
                return Ok(!expired.is_empty());
            }
            let count = expired.len();
            expired.into_iter().for_each(|name| edits.remove(name));
            self.change_as(&["hexpired"], Kind::Hash, &edits)?;
            self.store.count_expired_fields(count);
        }
    }

    /// Removes the elements with these names that `is_live` accepts, and returns their number.
    pub(super) fn remove_named(
        &mut self,
        kind: Kind,
        names: Args<'_>,
        is_live: impl Fn(&[u8]) -> bool,
    ) -> Result<i64, Refusal> {
        let (view, mut edits, mut found) = (self.look(kind)?, Edits::new(), 0);
        let len = view.len();
        for name in names.iter() {
            if edits.find(view, name).is_some_and(&is_live) {
                edits.remove(name);
                found += 1;
            }
        }
        self.change(kind, &edits)?;
        // A name may be given twice.
        Ok(if found > 1 { len - self.look(kind)?.len() } else { found } as i64)
    }

    /// Replaces whatever the key has by a collection without a deadline. An empty one deletes it.
    pub(super) fn replace(&mut self, new: Collection) -> Result<(), Refusal> {
        if new.is_empty() {
            self.remove();
            return Ok(());
        }
        Ok(self.store.put_collection(self.key, new, None, self.now)?)
    }

    /// Changes the collection, whose type was checked. A missing key is created, one without
    /// elements left is deleted.
    pub(super) fn change(&mut self, kind: Kind, edits: &Edits) -> Result<(), Refusal> {
        Ok(self.store.change(self.key, kind, edits, self.now)?)
    }

    /// Like [`Target::change`], for a change whose events the name of its command does not tell.
    pub(super) fn change_as(&mut self, names: Names, kind: Kind, edits: &Edits) -> Done {
        self.named(names, |at| at.change(kind, edits))
    }

    /// Gives these names to the events of what `act` changes.
    #[inline]
    pub(super) fn named<T>(&mut self, names: Names, act: impl FnOnce(&mut Target<'_>) -> T) -> T {
        let Target { key, now, access, .. } = *self;
        self.store.named(names, |store| act(&mut Target { store, key, now, access }))
    }
}
