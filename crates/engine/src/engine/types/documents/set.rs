//! JSON.SET, JSON.MERGE and JSON.MSET, which store whole documents or values at a path.

use super::{Failure, apply, plan};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::engine::types::lookup::NameMap;
use crate::engine::types::{Done, Refusal};
use crate::limits::RESTORE_MEMORY_MIN;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::json::{JsonCommand, JsonOp};
use crabcache_protocol::command::{Args, SetCondition};
use json::{Budget, Document, Path, Splices, Value};
use values::{Collection, Edits, Kind};

/// A value and where to store it.
struct Assignment {
    path: Path,
    value: Value,
    condition: SetCondition,
    is_merge: bool,
}

enum Plan {
    /// The condition does not hold, or the object for a new member is missing.
    Nothing,
    /// The value becomes the document.
    Whole,
    Part(Splices),
}

impl Assignment {
    fn new(path: &[u8], value: &[u8], bytes_max: usize) -> Result<Assignment, Failure> {
        let (path, value) = (Path::parse(path)?, Value::parse(value, bytes_max)?);
        Ok(Assignment { path, value, condition: SetCondition::Always, is_merge: false })
    }

    fn plan(&self, old: Option<Document<'_>>, bytes_max: usize) -> Result<Plan, Failure> {
        let Assignment { path, value, condition, is_merge } = self;
        let document = match (old, condition) {
            (None, SetCondition::IfPresent) => return Ok(Plan::Nothing),
            (None, _) if !path.is_root() => {
                return Err("ERR new objects must be created at the root".into());
            }
            (Some(_), SetCondition::IfAbsent) if path.is_root() => return Ok(Plan::Nothing),
            (Some(document), _) if *is_merge || !path.is_root() => document,
            _ => return Ok(Plan::Whole),
        };
        let nodes = if *condition == SetCondition::IfAbsent {
            Vec::new()
        } else {
            document.select(path)?
        };
        let (splices, is_set) = plan(document, bytes_max, |editor| match nodes[..] {
            [] if *condition == SetCondition::IfPresent => Ok(false),
            [] => editor.create(path, value),
            _ if *is_merge => editor.merge(&nodes, value).map(|()| true),
            _ => editor.set(&nodes, value).map(|()| true),
        })?;
        Ok(if is_set { Plan::Part(splices) } else { Plan::Nothing })
    }
}

/// JSON.SET and JSON.MERGE.
pub(super) fn set(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (condition, bytes_max) = (condition(op.args.from(2))?, at.store.value_bytes_max());
    let is_merge = op.command == JsonCommand::Merge;
    let assignment = Assignment::new(op.args.get(0), op.args.get(1), bytes_max)?;
    let assignment = Assignment { condition, is_merge, ..assignment };
    let (old, budget) = (at.look(Kind::Json)?.get(0), Budget::default());
    let plan = assignment.plan(old.map(|text| Document::new(text, &budget)), bytes_max)?;
    match &plan {
        Plan::Nothing => {}
        Plan::Whole => put(at, assignment.value.text())?,
        Plan::Part(splices) => apply(at, splices)?,
    }
    if matches!(plan, Plan::Nothing) {
        out.null()
    } else {
        out.simple("OK")
    }
    Ok(())
}

fn condition(options: Args<'_>) -> Result<SetCondition, &'static str> {
    let mut condition = SetCondition::Always;
    for option in options.iter() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        condition = match condition {
            SetCondition::Always if is("nx") => SetCondition::IfAbsent,
            SetCondition::Always if is("xx") => SetCondition::IfPresent,
            _ if is("fpha") => return Err("ERR FPHA is not supported"),
            _ if is("format") => return Err("ERR FORMAT is not supported"),
            _ => return Err(errors::SYNTAX),
        };
    }
    Ok(condition)
}

/// Stores a whole document. The key keeps its deadline.
fn put(at: &mut Target<'_>, text: &[u8]) -> Done {
    let deadline = at.peek().and_then(|item| item.deadline);
    let document = Collection::document(text, at.store.elements_seed());
    Ok(at.store.put_collection(at.key, document, deadline, at.now)?)
}

/// What JSON.MSET will do to one key.
struct Pending {
    /// The position of the key in the command.
    index: usize,
    /// The document after the assignments so far, if it has changed and is still needed.
    text: Option<Vec<u8>>,
    /// The changes of the stored document, unless that is replaced.
    edits: Option<Edits>,
}

impl Pending {
    fn write(&self, at: &mut Target<'_>) -> Done {
        match (&self.edits, &self.text) {
            (Some(edits), _) => at.change(Kind::Json, edits),
            (None, text) => put(at, text.as_deref().unwrap_or_default()),
        }
    }
}

/// JSON.MSET. Each assignment sees the earlier ones, and an error changes nothing. As in
/// RedisJSON, one whose new member has no object is skipped.
pub(super) fn set_several(
    locked: &mut Locked<'_, '_>,
    triples: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (all, bytes) = plan_several(locked, triples)?;
    let Target { store, key, now, .. } = locked.at(0);
    store.make_room_to_grow(key, bytes, now).map_err(Refusal::from)?;
    for (done, pending) in all.iter().enumerate() {
        let mut at = locked.at(pending.index);
        match pending.write(&mut at) {
            // It is too late to refuse, and there was room for about this much.
            Err(Refusal::Full) if done > 0 => {
                let Target { store, key, now, access } = at;
                store.moving_in(|store| pending.write(&mut Target { store, key, now, access }))?;
            }
            result => result?,
        }
    }
    out.simple("OK");
    Ok(())
}

/// Returns the keys that change, in order, and about how many bytes they will need.
fn plan_several(
    locked: &mut Locked<'_, '_>,
    triples: Args<'_>,
) -> Result<(Vec<Pending>, u64), Failure> {
    let (bytes_max, budget) = (locked.at(0).store.value_bytes_max(), Budget::default());
    let (mut by_key, mut bytes, mut held) = (NameMap::<'_, Pending>::default(), 0, 0);
    let last: NameMap<'_, usize> = triples.iter().step_by(3).zip(0..).collect();
    for index in 0..locked.len() {
        let [name, path, value] = [0, 1, 2].map(|word| triples.get(3 * index + word));
        let (assignment, at) = (Assignment::new(path, value, bytes_max)?, locked.at(index));
        let unchanged = || Pending { index, text: None, edits: Some(Edits::new()) };
        let pending = by_key.entry(name).or_insert_with(unchanged);
        let old = pending.text.as_deref().or(at.look(Kind::Json)?.get(0));
        // Naming a key again allows no more work on it.
        let stored = old.filter(|_| pending.index == index).map_or(0, <[u8]>::len);
        budget.grant(stored + value.len());
        let document = old.map(|text| Document::within(text, &budget));
        let (text, added) = match assignment.plan(document, bytes_max)? {
            Plan::Nothing => continue,
            Plan::Whole => {
                pending.edits = None;
                (Some(assignment.value.text().to_vec()), name.len() + assignment.value.text().len())
            }
            Plan::Part(splices) => {
                pending.edits.iter_mut().for_each(|edits| edits.replace_text(splices.iter()));
                let added = splices.iter().map(|(_, new)| new.len()).sum();
                let old = old.unwrap_or_default();
                // The edits of a repeated key must not add up to a record of any size.
                pending.edits.take_if(|it| pending.index < index && it.bytes().len() > old.len());
                let is_needed = pending.edits.is_none() || last[name] > index;
                budget.copy(if is_needed { old.len() } else { 0 })?;
                (is_needed.then(|| splices.apply(old)), added)
            }
        };
        let len = |text: &Option<Vec<u8>>| text.as_ref().map_or(0, Vec::len) as u64;
        held = held + len(&text) - len(&pending.text);
        pending.text = text;
        bytes += added as u64;
        // Paths with many matches multiply their values, and nothing counts this memory yet.
        let used = held.max(bytes);
        if used > RESTORE_MEMORY_MIN && used > at.store.memory_max() {
            return Err(Refusal::Full.into());
        }
    }
    let mut all: Vec<Pending> = by_key.into_values().collect();
    all.retain(|pending| pending.edits.as_ref().is_none_or(|edits| !edits.is_empty()));
    all.sort_unstable_by_key(|pending| pending.index);
    Ok((all, bytes))
}
