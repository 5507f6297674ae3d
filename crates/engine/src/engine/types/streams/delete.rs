//! XDEL, XDELEX and XACKDEL.

use super::{Outcome, change_if_any, look, unique};
use crate::engine::execute::Target;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::streams::{DeleteOp, References, ids};
use std::collections::{BTreeMap, BTreeSet};
use values::stream::{Id, Stream};
use values::{Edits, Kind};

/// What happened to an entry, as the commands return it.
const NOT_THERE: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERENCED: i64 = 2;

pub(super) fn delete(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let Some(stream) = look(at)? else {
        out.integer(0);
        return Ok(());
    };
    let ids = unique(ids(args.from(2))?, |id| stream.get(id).is_some());
    change_if_any(at, &ids, |edits| edits.delete_entries(&ids))?;
    out.integer(ids.len() as i64);
    Ok(())
}

/// XDELEX, and with a group XACKDEL.
pub(super) fn delete_with(
    at: &mut Target<'_>,
    args: Args<'_>,
    by_group: bool,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let op = DeleteOp::parse(args, by_group)?;
    let group = by_group.then(|| args.get(2));
    let (mut edits, mut results) = (Edits::new(), vec![NOT_THERE; op.ids.len()]);
    if let Some(stream) = look(at)? {
        let mut deletion = Deletion::default();
        for (result, id) in results.iter_mut().zip(&op.ids) {
            *result = deletion.add(stream, group, op.references, *id);
        }
        let deleted: Vec<Id> = deletion.deleted.into_iter().collect();
        if !deleted.is_empty() {
            edits.delete_entries(&deleted);
        }
        for (group, ids) in deletion.acknowledged {
            edits.acknowledge(group, &Vec::from_iter(ids));
        }
    }
    if !edits.is_empty() {
        at.change_anyway(Kind::Stream, &edits)?;
    }
    out.array(results.len());
    results.into_iter().for_each(|result| out.integer(result));
    Ok(())
}

/// What is removed.
#[derive(Default)]
struct Deletion<'a> {
    deleted: BTreeSet<Id>,
    /// Pending entries by group.
    acknowledged: BTreeMap<&'a [u8], BTreeSet<Id>>,
}

impl<'a> Deletion<'a> {
    /// Decides on an entry, which the group acknowledges before, if there is one.
    fn add(
        &mut self,
        stream: &'a Stream,
        group: Option<&'a [u8]>,
        references: References,
        id: Id,
    ) -> i64 {
        let is_there = stream.get(id).is_some() && !self.deleted.contains(&id);
        if let Some(name) = group {
            let pending = stream.group(name).and_then(|group| group.pending(id));
            if pending.is_none() || self.is_acknowledged(name, id) {
                return NOT_THERE;
            }
            self.acknowledged.entry(name).or_default().insert(id);
        }
        match references {
            References::Keep => {}
            References::Delete => {
                for (name, group) in stream.groups() {
                    if group.pending(id).is_some() && !self.is_acknowledged(name, id) {
                        self.acknowledged.entry(name).or_default().insert(id);
                    }
                }
            }
            References::Acknowledged => {
                let needs = |(name, group): (&[u8], &values::stream::Group)| {
                    id > group.last()
                        || group.pending(id).is_some() && !self.is_acknowledged(name, id)
                };
                if stream.groups().any(needs) {
                    return STILL_REFERENCED;
                }
            }
        }
        if is_there {
            self.deleted.insert(id);
        }
        if is_there || group.is_some() { DELETED } else { NOT_THERE }
    }

    fn is_acknowledged(&self, group: &[u8], id: Id) -> bool {
        self.acknowledged.get(group).is_some_and(|ids| ids.contains(&id))
    }
}
