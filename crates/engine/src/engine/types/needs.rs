//! The working memory that commands on collections need for their arguments. What depends on the
//! stored data is reserved where it is read.

use crate::engine::execute::Target;
use crate::engine::{Engine, Full, Working};
use crate::limits::{TRANSIENT_BYTES_MIN, WORKING_STEP_BYTES};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::spec::{Family, Flag, Spec};
use crabcache_protocol::command::types::{
    GeoOp, HashOp, ListsOp, SetsOp, SortedOp, StreamCommand, StreamOp, TypedOp,
};

/// What a command takes for the words that it is given.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    /// Temporary copies of their bytes. The log makes one more of those that are copied at all.
    copies: usize,
    /// Copies that are stored.
    stored: usize,
    /// Bytes for each word in tables, lists and the reply.
    word_bytes: usize,
}

const PUSHED: Cost = Cost { copies: 1, stored: 1, word_bytes: 4 };
const MEMBERS: Cost = Cost { copies: 1, stored: 1, word_bytes: 112 };
const FIELDS: Cost = Cost { copies: 1, stored: 1, word_bytes: 64 };
/// A large sorted set has each member by score and by name.
const SCORED: Cost = Cost { copies: 1, stored: 2, word_bytes: 96 };
const REMOVED: Cost = Cost { copies: 1, stored: 0, word_bytes: 4 };
const LOOKED_UP: Cost = Cost { copies: 0, stored: 0, word_bytes: 32 };
const DESCRIBED: Cost = Cost { copies: 0, stored: 0, word_bytes: 64 };
/// A change of a stream is encoded before it is added to the edits.
const OF_STREAM: Cost = Cost { copies: 3, stored: 1, word_bytes: 8 };
/// An element that is copied, removed, added elsewhere and returned.
pub(super) const MOVED: Cost = Cost { copies: 3, stored: 1, word_bytes: 0 };

/// Reserves what `op` needs for its arguments.
#[inline]
pub(super) fn reserve(at: &Target<'_>, op: &TypedOp<'_>) -> Result<Option<Working>, Full> {
    use TypedOp::{Geo, Hash, List, Set, Sorted, Stream};
    let all = |words: Args<'_>| (words.iter().map(<[u8]>::len).sum(), words.len());
    let (cost, (bytes, words)) = match *op {
        Hash(
            HashOp::Set { pairs, .. }
            | HashOp::SetNew(pairs)
            | HashOp::SetExpire { pairs, .. }
            | HashOp::SetExpireIf { pairs, .. },
        ) => (FIELDS, all(pairs)),
        Hash(HashOp::IncrBy(name, _) | HashOp::IncrByFloat(name, _)) => (FIELDS, (name.len(), 1)),
        Hash(HashOp::Delete(names))
        | Set(SetsOp::Remove(names))
        | Sorted(SortedOp::Remove(names)) => (REMOVED, all(names)),
        Hash(HashOp::GetDelete(names)) => (Cost { stored: 0, ..FIELDS }, all(names)),
        Hash(
            HashOp::GetSeveral(names)
            | HashOp::Expire { fields: names, .. }
            | HashOp::Ttl { fields: names, .. }
            | HashOp::Persist(names)
            | HashOp::GetExpire(_, names),
        )
        | Sorted(SortedOp::Scores(names))
        | Geo(GeoOp::Hashes(names)) => (LOOKED_UP, (0, names.len())),
        Geo(GeoOp::Positions(names)) => (DESCRIBED, (0, names.len())),
        Set(SetsOp::Add(members)) => (MEMBERS, all(members)),
        List(ListsOp::Push { values, .. } | ListsOp::Insert { words: values, .. }) => {
            (PUSHED, all(values))
        }
        List(ListsOp::Set(_, value)) => (PUSHED, (value.len(), 1)),
        Sorted(SortedOp::Add { pairs, .. }) | Geo(GeoOp::Add { places: pairs, .. }) => {
            (SCORED, all(pairs))
        }
        Sorted(SortedOp::IncrBy(_, name)) => (SCORED, (name.len(), 1)),
        Stream(StreamOp { command, args }) if has_ids(command) && args.len() > FEW_WORDS => {
            (DESCRIBED, (0, args.len()))
        }
        Stream(StreamOp { args, .. }) => (OF_STREAM, all(args)),
        _ => return Ok(None),
    };
    cost.reserve(at, bytes, words)
}

/// A command on a stream with more words than this is long because of its IDs.
const FEW_WORDS: usize = 1024;

fn has_ids(command: StreamCommand) -> bool {
    use StreamCommand::{Acknowledge, AcknowledgeAndDelete, Claim, Delete, DeleteWith};
    matches!(command, Acknowledge | AcknowledgeAndDelete | Claim | Delete | DeleteWith)
}

impl Engine {
    /// Whether a command on a collection is sure to be refused for the copies of its long
    /// arguments, of which `arrived` bytes are here and `coming` bytes would evict as they arrive.
    pub fn is_hopeless_on_collection(&self, spec: &Spec, arrived: u64, coming: u64) -> bool {
        let cost = match spec.family {
            Family::Streams => OF_STREAM,
            _ if matches!(spec.name, "srem" | "hdel" | "hgetdel" | "zrem") => REMOVED,
            _ if !spec.flags.contains(Flag::DenyOom) => return false,
            Family::Lists => PUSHED,
            Family::Sets => MEMBERS,
            Family::Hashes => FIELDS,
            Family::SortedSets => SCORED,
            _ => return false,
        };
        let is_hopeless = |logged: usize| {
            let needed = (cost.copies + cost.stored + logged) as u64 * (arrived + coming);
            self.is_hopeless(needed.saturating_sub(self.headroom_bytes()), coming)
        };
        let is_logged = || self.try_lock(0).is_some_and(|it| it.store.is_recording());
        is_hopeless(1) && (is_hopeless(0) || is_logged())
    }

    /// Whether `coming` bytes of an argument would evict as they arrive, although their command
    /// could not reserve the `needed` working memory afterwards.
    pub fn is_hopeless(&self, needed: u64, coming: u64) -> bool {
        // The log will free its values, and primaries may evict huge replicas.
        let taken = || coming.saturating_sub(self.log.held_bytes() + self.pool.replica_bytes());
        needed > TRANSIENT_BYTES_MIN
            && self.pool.free() < coming as i64
            // The requests of other clients may have ended by then.
            && needed > self.reservable_bytes(taken(), false) + self.pool.charges.transient_bytes()
    }
}

impl Cost {
    /// Reserves what so many words of so many bytes in all need. It also evicts for the copies that
    /// are stored, because they are made before the shard is unlocked and repays its debt.
    #[inline]
    pub(super) fn reserve(
        self,
        at: &Target<'_>,
        bytes: usize,
        words: usize,
    ) -> Result<Option<Working>, Full> {
        let stored = self.stored * bytes;
        let unlogged = self.copies * bytes + stored + self.word_bytes * words;
        if unlogged <= WORKING_STEP_BYTES {
            return Ok(None);
        }
        let logged = if self.copies > 0 && at.store.is_recording() { bytes } else { 0 };
        // The copies must not take the space of the data while the machine has memory to spare.
        let bytes = (unlogged + logged).saturating_sub(at.store.headroom_bytes());
        let mut working = at.working(0)?;
        working.check_machine(unlogged + logged - stored)?;
        let stored = stored.min(bytes);
        working.add(bytes - stored)?;
        if at.store.share().free() < stored as i64 {
            working.add(stored)?;
            working.release(stored);
        }
        working.expect(unlogged + logged);
        Ok(Some(working))
    }
}

#[cfg(test)]
mod tests {
    use super::{FIELDS, Target};
    use crate::engine::{Access, Engine, EngineOptions, MemoryClass};
    use crabcache_protocol::command::Time;

    #[test]
    fn all_copies_of_a_long_argument_are_known_while_its_command_runs() {
        const LIMIT: u64 = 128 << 20;
        for machine_bytes in [LIMIT, 64 * LIMIT] {
            let options = EngineOptions { max_memory: Some(LIMIT), ..Default::default() };
            let engine = Engine::new(&options);
            engine.set_machine_bytes(machine_bytes);
            let (key, mut guard) = (&engine.key(b"k"), engine.lock(0));
            let at = Target { store: guard.store(), key, now: Time(0), access: Access::Counted };
            let classes = [MemoryClass::Working, MemoryClass::Unreserved];
            let known_mib =
                || classes.map(|it| engine.charges().bytes(it)).iter().sum::<u64>() >> 20;
            let working = FIELDS.reserve(&at, 4 << 20, 2).expect("enough memory");
            assert_eq!(known_mib(), 8, "on a machine of {machine_bytes} bytes");
            drop(working);
            assert_eq!(known_mib(), 0);
        }
    }
}
