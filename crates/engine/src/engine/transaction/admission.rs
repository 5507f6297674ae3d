//! Admits a transaction or script once, before its first write. From then on its commands may
//! overdraw, so that it does not stop halfway on a full node.

use super::{Requirements, Transaction};
use crate::command::types::{
    BitsOp, Combine, FieldOp, GeoOp, SeveralOp, SeveralSets, SeveralSorted, SortedOp, TypedOp,
    field_op,
};
use crate::command::{Args, KeyOp};
use crate::engine::pool::signed;
use crate::engine::store::Unit;
use std::collections::BTreeMap;

/// Units that begin by removing data may exceed the limit on items by this part of it.
const EXTRA_ITEMS_PART: u64 = 16;
/// Most steps of cleaning before a unit is refused. The next one continues the work.
const ADMISSION_STEPS_MAX: usize = 256;

/// How a unit is expected to change the memory in use, with the size of what it may store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// It adds data, so it needs free memory.
    Adds(u64),
    /// It begins by removing or changing data, as a worker that takes a job does. It may use a part
    /// of the overdraft, or a full queue could not be drained.
    Moves(u64),
    /// It declares that it runs on a full node, and may use more of the overdraft.
    Declared(u64),
}

impl Transaction<'_> {
    /// Lets the remaining commands exceed the memory limit, within the overdraft.
    #[inline]
    pub fn admit(&mut self) {
        self.unit = Unit::Admitted;
    }

    /// Whether [`Transaction::admit`] was called.
    #[inline]
    pub fn is_admitted(&self) -> bool {
        self.unit == Unit::Admitted
    }

    /// Whether the database has memory for a unit to begin.
    #[inline]
    pub fn has_room(&mut self, growth: Growth) -> bool {
        let (Growth::Adds(bytes) | Growth::Moves(bytes) | Growth::Declared(bytes)) = growth;
        let wanted = bytes.saturating_add(self.engine.arena.block_bytes() as u64);
        self.has_room_for_items(growth)
            && (self.engine.pool.share(self.engine.database).free() >= signed(wanted)
                || self.can_obtain(wanted, growth))
    }

    /// The error for a unit that [`Transaction::has_room`] refuses.
    pub fn out_of_memory(&self) -> &'static str {
        self.engine.out_of_memory()
    }

    #[inline]
    fn has_room_for_items(&mut self, growth: Growth) -> bool {
        if !self.engine.has_item_limit() || self.engine.evicts_all() {
            return true;
        }
        let stores = self.guards.iter_mut().map(|shard| shard.store());
        let own = stores.filter(|store| store.database() == self.engine.database);
        let uses = own.map(|store| store.unevictable_item_use());
        let (held, limit) =
            uses.fold((0, 0), |sum, of| (sum.0 + of.held, of.limit.saturating_add(sum.1)));
        match growth {
            _ if self.guards.len() == 0 => true,
            Growth::Adds(_) => held < limit,
            Growth::Moves(_) | Growth::Declared(_) => {
                held.saturating_sub(limit) <= limit.div_ceil(EXTRA_ITEMS_PART)
            }
        }
    }

    /// Whether `bytes` are available after eviction, or after the locked shards have cleaned.
    #[cold]
    fn can_obtain(&mut self, bytes: u64, growth: Growth) -> bool {
        let (share, now) = (self.engine.pool.share(self.engine.database), self.when.now);
        let mut stores = self.guards.iter_mut().map(|shard| shard.store());
        let Some(first) = stores.find(|store| store.database() == share.database) else {
            return share.evicts_all() || share.obtainable() >= signed(bytes);
        };
        if first.is_repayable(bytes) {
            return true;
        }
        let overdraft = match growth {
            Growth::Adds(_) => 0,
            Growth::Moves(_) => share.excused_debt() + first.overdraft_max() / 2,
            Growth::Declared(_) => share.excused_debt() + first.overdraft_max() / 4 * 3,
        };
        drop(stores);
        let mut shards = self.guards.within(self.engine.own_shards());
        let slack: i64 = shards.iter_mut().map(|shard| shard.store().slack_bytes()).sum();
        let mut missing = signed(bytes) - signed(overdraft) - share.obtainable() - slack;
        let steps = ADMISSION_STEPS_MAX.div_ceil(shards.len());
        for shard in shards {
            if missing > 0 {
                missing -=
                    signed(shard.store().free_without_eviction(missing.unsigned_abs(), steps, now));
            }
        }
        missing <= 0
    }

    /// Memory that commands need beyond their arguments: for copies of keys, for strings that grow
    /// to an offset, for members that are stored twice, and for stored combinations as far as the
    /// overdraft might not cover them.
    pub fn implied_bytes(&mut self, needs: &Requirements<'_>) -> u64 {
        // Several commands may extend the same string.
        let mut lens = BTreeMap::new();
        // A command that would exceed the longest value fails by itself, and needs no memory.
        let len_max =
            self.guards.iter_mut().next().map_or(0, |shard| shard.store().value_bytes_max());
        for (name, len) in needs.extended.iter().filter(|(_, len)| *len < len_max as u64) {
            let longest: &mut u64 = lens.entry(*name).or_default();
            *longest = (*len).max(*longest);
        }
        let copied: u64 = needs.copied.iter().map(|name| self.item_bytes(name)).sum();
        let combined: u64 =
            needs.combined.iter().map(|(how, names)| self.combined_bytes_max(*how, names)).sum();
        let overdraft =
            self.guards.iter_mut().next().map_or(0, |shard| shard.store().overdraft_max());
        let others = copied + needs.duplicated_bytes + combined.saturating_sub(overdraft / 2);
        lens.into_iter().fold(others, |sum, (name, len)| {
            sum.saturating_add(len.saturating_sub(self.item_bytes(name)))
        })
    }

    fn combined_bytes_max(&mut self, how: Combine, names: &[&[u8]]) -> u64 {
        let mut sizes = names.iter().map(|name| self.item_bytes(name));
        match how {
            Combine::Union => sizes.sum(),
            Combine::Inter => sizes.min().unwrap_or(0),
            Combine::Diff => sizes.next().unwrap_or(0),
        }
    }

    fn item_bytes(&mut self, name: &[u8]) -> u64 {
        let key = self.engine.key(name);
        let shard = self.guards.get_mut(self.engine.shard_of(&key));
        shard.and_then(|shard| shard.store().item_bytes(&key, self.when.now)).unwrap_or(0)
    }
}

/// The length up to which an operation pads a string, whatever the size of its arguments.
#[inline]
pub fn padded_len(op: &KeyOp<'_>) -> u64 {
    match *op {
        KeyOp::SetRange { offset, value } if !value.is_empty() => offset,
        KeyOp::Typed(TypedOp::Bits(BitsOp::Set(bit, _))) => bit / 8,
        KeyOp::Typed(TypedOp::Bits(BitsOp::Fields(words))) => last_written_bit(words) / 8,
        _ => 0,
    }
}

/// The highest offset at which the subcommands of BITFIELD write.
fn last_written_bit(words: Args<'_>) -> u64 {
    let (mut at, mut last) = (0, 0);
    while at < words.len()
        && let Ok((op, count)) = field_op(words.from(at))
    {
        if let FieldOp::Set(field, _) | FieldOp::IncrBy(field, _) = op {
            last = field.offset.max(last);
        }
        at += count;
    }
    last
}

/// How a command combines all keys but the first into a value for that one, if it does.
pub(super) fn stored_combination(op: &SeveralOp<'_>) -> Option<Combine> {
    match *op {
        SeveralOp::Sets(SeveralSets::Combine { how, is_stored: true })
        | SeveralOp::Sorted(SeveralSorted::Combine { how, is_stored: true, .. }) => Some(how),
        SeveralOp::Bits(_) => Some(Combine::Union),
        _ => None,
    }
}

/// The size of the arguments that an operation may store twice: a large sorted set has each member
/// by score and by name.
#[inline]
pub fn duplicated_len(op: &KeyOp<'_>) -> u64 {
    match *op {
        KeyOp::Typed(
            TypedOp::Sorted(SortedOp::Add { pairs: args, .. })
            | TypedOp::Geo(GeoOp::Add { places: args, .. }),
        ) => args.iter().map(|arg| arg.len() as u64).sum(),
        KeyOp::Typed(TypedOp::Sorted(SortedOp::IncrBy(_, member))) => member.len() as u64,
        _ => 0,
    }
}
