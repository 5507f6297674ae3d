//! Lists this node's keys that match a pattern, for the key browser of any node.
//!
//! As in SCAN, a lock is held only to copy some names. The user's rules are applied before the
//! pattern, so that neither the cursor nor an error depends on whether a hidden key matches.

use super::super::Operator;
use super::key::Found;
use super::text::head;
use crate::limits::board::{
    BROWSE_NAME_BYTES_MAX, BROWSE_STEP_BYTES_MAX, BROWSE_STEP_KEYS, BROWSE_WORK_BYTES_MAX,
    BROWSE_WORK_BYTES_PER_KEY,
};
use crate::server::insight::escaped;
use cluster::slot::Group;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_engine::engine::{Glob, Key};
use serde::{Deserialize, Serialize};

/// The query to a primary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KeysQuery {
    pub(super) user: String,
    pub(super) pattern: Vec<u8>,
    /// The groups to search, in this order.
    pub(super) groups: Vec<Group>,
    /// Where the first of them continues, in hash order.
    pub(super) position: u32,
    /// The most keys to return, unless more have the position of the last one.
    pub(super) count: usize,
}

/// What a primary has found within its budget.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) keys: Vec<ListedKey>,
    /// How many of the groups it has finished.
    pub(super) finished: usize,
    /// Where the next group continues.
    pub(super) position: u32,
    pub(super) stop: Option<Stop>,
}

/// Why a listing has ended before its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stop {
    /// It has as many keys as were requested.
    Full,
    /// A long command holds the next group, or the node no longer serves it.
    Busy,
    CostlyPattern,
}

/// A row of the key browser.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ListedKey {
    db: u8,
    /// The escaped name.
    key: String,
    /// Whether that is only the beginning of the name.
    truncated: bool,
    #[serde(flatten)]
    found: Found,
}

/// The names that were copied under one lock, in hash order.
struct Step {
    names: Vec<Vec<u8>>,
    /// `None` at the end of the group.
    next: Option<u32>,
}

impl Operator {
    /// Runs a query. It may wait for shards, so it needs a thread of its own.
    pub(super) fn matching_keys(&self, query: &KeysQuery, user: &User) -> Listing {
        let mut listing = Listing { position: query.position, ..Listing::default() };
        listing.stop = self.fill_listing(query, user, &mut listing).err();
        listing
    }

    fn fill_listing(&self, query: &KeysQuery, user: &User, out: &mut Listing) -> Result<(), Stop> {
        let (mut glob, mut work, mut listed) = (Glob::new(Some(&query.pattern)), 0, None);
        while let Some(&group) = query.groups.get(out.finished)
            && work < BROWSE_WORK_BYTES_MAX
        {
            let (step, database) = (self.copy_names(group, out.position)?, group.database());
            // A step also costs time if all of its keys have expired.
            work += BROWSE_WORK_BYTES_PER_KEY * step.names.len().max(BROWSE_STEP_KEYS / 8);
            for name in &step.names {
                work += name.len();
                if user.may_read(Some(database), name)
                    && glob.matches(name).map_err(|_| Stop::CostlyPattern)?
                {
                    let key = self.shared.engine.key_in(database, name);
                    out.position = key.position();
                    // The cursor cannot point between two keys with the same position.
                    let is_next =
                        listed.replace((group, out.position)) != Some((group, out.position));
                    if is_next && out.keys.len() >= query.count {
                        return Err(Stop::Full);
                    }
                    out.keys.extend(Some(self.listed_key(&key)?).filter(|it| it.found.exists));
                }
            }
            out.finished += usize::from(step.next.is_none());
            out.position = step.next.unwrap_or(0);
        }
        Ok(())
    }

    fn copy_names(&self, group: Group, from: u32) -> Result<Step, Stop> {
        let engine = &self.shared.engine;
        let (mut names, mut bytes, mut skipped) = (Vec::new(), 0, None);
        let next = self.with_shard_soon(engine.shard_of_group(group), |shard| {
            shard.serves(group).then(|| {
                shard.store().walk(group, from, BROWSE_STEP_KEYS, clock::now(), |name, _| {
                    bytes += name.len();
                    if bytes <= BROWSE_STEP_BYTES_MAX {
                        names.push(name.to_vec());
                    } else if skipped.is_none() {
                        skipped = Some(engine.key_in(group.database(), name).position());
                    }
                })
            })
        });
        Ok(Step { names, next: skipped.or(next.ok_or(Stop::Busy)?) })
    }

    fn listed_key(&self, key: &Key<'_>) -> Result<ListedKey, Stop> {
        let found = self.with_shard_soon(self.shared.engine.shard_of(key), |shard| {
            shard.serves(key.group()).then(|| self.describe_key(shard, key))
        });
        let shown = head(key.bytes, BROWSE_NAME_BYTES_MAX);
        Ok(ListedKey {
            db: key.group().database().number(),
            key: escaped(shown),
            truncated: shown.len() < key.bytes.len(),
            found: found.ok_or(Stop::Busy)?,
        })
    }
}
