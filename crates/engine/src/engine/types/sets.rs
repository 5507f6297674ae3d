//! Commands on sets.

use super::draws::{self, Choice};
use super::lookup::{common, difference, reserve_names, smallest, union_table};
use super::needs::MOVED;
use super::random::Dice;
use super::reply::reply_bytes;
use super::results::built;
use super::rows::Row;
use super::scan::scan;
use super::selection::{self, Extent, ResultBytes};
use super::{Done, Given};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::engine::{Full, Working};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::{Combine, SetsOp, SeveralSets};
use values::{Edits, Kind, View};

/// Executes `op` and writes its reply.
pub(super) fn execute(at: &mut Target<'_>, op: &SetsOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    match *op {
        SetsOp::Add(members) => {
            let (view, mut edits, mut new) = (at.look(Kind::Set)?, Edits::new(), 0);
            let mut given = Given::default();
            for member in members.iter() {
                if edits.find(view, member).is_none() && given.is_new(member) {
                    edits.add(member);
                    new += 1;
                }
            }
            at.change(Kind::Set, &edits)?;
            out.integer(new);
        }
        SetsOp::Remove(members) => out.integer(at.remove_named(Kind::Set, members, |_| true)?),
        SetsOp::Members => {
            let len = at.read(Kind::Set)?.len();
            out.set(len);
            at.write_rows(0..len, false, Row::Element, out);
        }
        SetsOp::IsMember(member) => {
            out.integer(at.read(Kind::Set)?.find(member).is_some().into());
        }
        SetsOp::AreMembers(members) => {
            let view = at.read(Kind::Set)?;
            out.array(members.len());
            members.iter().for_each(|one| out.integer(view.find(one).is_some().into()));
        }
        SetsOp::Len => out.integer(at.read(Kind::Set)?.len() as i64),
        SetsOp::Pop { count, chance } => pop(at, count, chance, out)?,
        SetsOp::Random { count, chance } => {
            let choice = Choice { row: Row::Element, dice: Dice::new(chance), live: None };
            draws::write(at, Kind::Set, count, choice, out)?;
        }
        SetsOp::Scan(ref op) => scan(at, Kind::Set, op, Row::Element, out)?,
    }
    Ok(())
}

/// SPOP.
fn pop(at: &mut Target<'_>, count: Option<u64>, chance: u64, out: &mut dyn ReplyWriter) -> Done {
    let mut working = at.working(0)?;
    let (view, mut edits) = (at.look(Kind::Set)?, Edits::new());
    let wanted = usize::try_from(count.unwrap_or(1)).unwrap_or(usize::MAX);
    let mut choice = Choice { row: Row::Element, dice: Dice::new(chance), live: None };
    // The reply, the edits and the log have a copy each.
    let gone = choice.different(view, wanted, &|all| 3 * all.reply_bytes(0), &mut working)?;
    if count.is_some() {
        out.set(gone.len());
    } else if gone.is_empty() {
        out.null();
    }
    for member in gone {
        out.bulk(member);
        edits.remove(member);
    }
    // Removing needs no room, so it does not fail.
    at.change(Kind::Set, &edits)
}

/// Executes a command on several sets and writes its reply.
pub(super) fn execute_several(
    locked: &mut Locked<'_, '_>,
    op: &SeveralSets<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    match *op {
        SeveralSets::Move(member) => {
            if locked.at(0).look(Kind::Set)?.is_empty() {
                out.integer(0);
                return Ok(());
            }
            let _working = MOVED.reserve(&locked.at(0), member.len(), 1)?;
            let views = locked.look_all(0, Kind::Set)?;
            let (mut gone, mut new) = (Edits::new(), Edits::new());
            let is_known = new.find(views[1], member).is_some();
            if gone.find(views[0], member).is_none() {
                out.integer(0);
                return Ok(());
            }
            drop(views);
            if !locked.are_same(0, 1) {
                gone.remove(member);
                if !is_known {
                    new.add(member);
                }
                locked.at(1).receive(Kind::Set, &new)?;
                locked.at(0).change_as(&["srem"], Kind::Set, &gone)?;
                if !is_known {
                    locked.announce(1, "sadd");
                }
            }
            out.integer(1);
        }
        SeveralSets::Combine { how, is_stored } => {
            let mut working = locked.working(0)?;
            let views = locked.look_all(usize::from(is_stored), Kind::Set)?;
            let results = working.results;
            let result_bytes = |all| match is_stored {
                true => results.building_bytes(Kind::Set, all),
                false => results.required_for_reply(all, 0),
            };
            let members = combine(&views, how, &result_bytes, &mut working)?;
            drop(views);
            if !is_stored {
                working.add(reply_bytes(members.iter().copied(), 0))?;
                out.set(members.len());
                members.iter().for_each(|member| out.bulk(member));
                return Ok(());
            }
            let len = members.len();
            let result = built(Kind::Set, members, locked.seed(), working)?;
            locked.at(0).replace(result)?;
            out.integer(len as i64);
        }
        SeveralSets::CountCommon { limit } => {
            let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
            let views = locked.look_all(0, Kind::Set)?;
            out.integer(common(&views, limit.unwrap_or(usize::MAX)).count() as i64);
        }
    }
    Ok(())
}

/// The members of a combination.
fn combine<'a>(
    views: &[View<'a>],
    how: Combine,
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Vec<&'a [u8]>, Full> {
    let Some((first, others)) = views.split_first() else { return Ok(Vec::new()) };
    match how {
        Combine::Inter => {
            let size = (|| Extent::whole(smallest(views)), |member: &&[u8]| member.len());
            selection::collect(|| common(views, usize::MAX), size, result, working)
        }
        Combine::Diff => difference(*first, others, result, working),
        Combine::Union => {
            let mut seen = union_table::<(), &[u8]>(views, result, working)?;
            let mut members = Vec::new();
            for member in views.iter().flat_map(|view| view.iter()) {
                reserve_names(&mut seen, 1, working)?;
                if seen.insert(member, ()).is_none() {
                    working.push(&mut members, member)?;
                }
            }
            Ok(members)
        }
    }
}
