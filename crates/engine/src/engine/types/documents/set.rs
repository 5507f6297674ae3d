//! JSON.SET, JSON.MERGE and JSON.MSET, which store whole documents or values at a path.

use super::{Failure, NAME_BYTES, apply, new_budget};
use crate::engine::Full;
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::engine::types::lookup::NameMap;
use crate::engine::types::{Done, Refusal};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::json::{JsonCommand, JsonOp};
use crabcache_protocol::command::{Args, SetCondition};
use json::{Budget, Document, Editor, Path, Splices, Value};
use values::{Collection, Edits, Kind, adoption_bytes};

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
    fn new(
        path: &[u8],
        value: &[u8],
        bytes_max: usize,
        budget: &Budget,
    ) -> Result<Assignment, Failure> {
        let (path, value) = (Path::parse(path)?, Value::parse_within(value, bytes_max, budget)?);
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
        let matches = (*condition != SetCondition::IfAbsent).then(|| document.select(path));
        let matches = matches.transpose()?.filter(|matches| !matches.is_empty());
        let (splices, is_set) = Editor::plan(document, bytes_max, |editor| match &matches {
            None if *condition == SetCondition::IfPresent => Ok(false),
            None => editor.create(path, value),
            Some(matches) if *is_merge => editor.merge(matches, value).map(|()| true),
            Some(matches) => editor.set(matches, value).map(|()| true),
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
    let (is_merge, budget) = (op.command == JsonCommand::Merge, new_budget(at)?);
    let assignment = Assignment::new(op.args.get(0), op.args.get(1), bytes_max, &budget)?;
    let assignment = Assignment { condition, is_merge, ..assignment };
    let old = Document::stored(at.look(Kind::Json)?, &budget);
    match assignment.plan(old, bytes_max)? {
        Plan::Nothing => {
            out.null();
            return Ok(());
        }
        Plan::Whole => {
            let text = assignment.value.into_text();
            budget.reserve(adoption_bytes(text.len(), text.capacity()))?;
            let document = Collection::document(text);
            // From here on, the document counts as data.
            drop(budget);
            put(at, document)?;
        }
        Plan::Part(splices) => apply(at, &splices, &budget)?,
    }
    out.simple("OK");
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
fn put(at: &mut Target<'_>, document: Collection) -> Done {
    let deadline = at.peek().and_then(|item| item.deadline);
    Ok(at.store.put_collection(at.key, document, deadline, at.now)?)
}

/// What JSON.MSET will do to one key.
#[derive(Clone)]
struct Pending {
    /// The first position of the key in the command.
    index: usize,
    /// The length of the stored document.
    stored_len: usize,
    /// The document after the assignments so far, if it has changed and is still needed.
    text: Option<Vec<u8>>,
    /// The changes of the stored document, unless that is replaced.
    edits: Option<Edits>,
}

impl Pending {
    fn edit_bytes(&self) -> usize {
        self.edits.as_ref().map_or(0, Edits::allocated_bytes)
    }

    /// The memory that it takes until it is written.
    fn bytes(&self) -> usize {
        let bytes = |text: &Vec<u8>| text.capacity() + adoption_bytes(text.len(), text.capacity());
        self.edit_bytes() + self.text.as_ref().map_or(0, bytes)
    }

    /// Only the first key of a command can still refuse it. There was space for about all of them.
    fn write(self, mut at: Target<'_>, is_first: bool) -> Done {
        let Pending { text, edits, .. } = self;
        let new = edits.ok_or_else(|| Collection::document(text.unwrap_or_default()));
        let write = |at: &mut Target<'_>| match &new {
            Ok(edits) => at.change(Kind::Json, edits),
            Err(document) => put(at, document.clone()),
        };
        match write(&mut at) {
            Err(Refusal::Full) if !is_first => {
                let Target { store, key, now, access } = at;
                store.moving_in(|store| write(&mut Target { store, key, now, access }))
            }
            result => result,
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
    // Whole documents now count as data. Editing a later key must not lack memory for a copy.
    let edit_bytes = all.iter().map(Pending::edit_bytes).sum();
    let edited = all.iter().skip(1).filter(|pending| pending.edits.is_some());
    let copy_bytes = edited.map(|it| it.stored_len + it.edit_bytes()).max().unwrap_or(0);
    let _edits = store.working(edit_bytes, now)?;
    drop(store.working(copy_bytes, now)?);
    store.make_room_to_grow(key, bytes, now)?;
    for (done, pending) in all.into_iter().enumerate() {
        let at = locked.at(pending.index);
        pending.write(at, done == 0)?;
    }
    out.simple("OK");
    Ok(())
}

/// Returns the keys that change, in order, and about how many bytes they will need.
fn plan_several(
    locked: &mut Locked<'_, '_>,
    triples: Args<'_>,
) -> Result<(Vec<Pending>, u64), Failure> {
    let (bytes_max, budget) = (locked.at(0).store.value_bytes_max(), new_budget(&locked.at(0))?);
    let (mut bytes, mut held) = (0, locked.len() * (NAME_BYTES + size_of::<Pending>()));
    budget.reserve(held)?;
    let last: NameMap<'_, usize> = triples.iter().step_by(3).zip(0..).collect();
    // Each key is at its last position.
    let mut by_key: Vec<Option<Pending>> = vec![None; locked.len()];
    for index in 0..locked.len() {
        let [name, path, value] = [0, 1, 2].map(|word| triples.get(3 * index + word));
        let (assignment, at) =
            (Assignment::new(path, value, bytes_max, &budget)?, locked.at(index));
        let stored = at.look(Kind::Json)?.get(0);
        let (stored_len, edits) = (stored.map_or(0, <[u8]>::len), Some(Edits::new()));
        let pending =
            by_key[last[name]].get_or_insert(Pending { index, stored_len, text: None, edits });
        held -= pending.bytes();
        // Naming a key again allows no more work on it.
        budget.grant(if pending.index == index { stored_len } else { 0 } + value.len());
        let old = pending.text.as_deref().or(stored).map(|text| Document::within(text, &budget));
        // Only the first key can be refused while it is written.
        let check_len = |len| if len > at.store.buffer_bytes_max() { Err(Full) } else { Ok(()) };
        match (assignment.plan(old, bytes_max)?, old) {
            (Plan::Whole, _) => {
                check_len(assignment.value.text().len())?;
                bytes += name.len() + assignment.value.text().len();
                (pending.text, pending.edits) = (Some(assignment.value.into_text()), None);
            }
            (Plan::Part(splices), Some(old)) => {
                let old_len = old.text(old.root()).len();
                if splices.len_after(old_len) > old_len {
                    check_len(splices.len_after(old_len))?;
                }
                bytes += splices.iter().map(|(_, new)| new.len()).sum::<usize>();
                if let Some(edits) = &mut pending.edits {
                    edits.replace_text(splices.iter(), |bytes| budget.reserve(bytes))?;
                }
                // The edits of a repeated key must not add up to a record of any size.
                pending.edits.take_if(|it| pending.index < index && it.bytes().len() > old_len);
                let is_needed = pending.edits.is_none() || last[name] > index;
                pending.text = is_needed.then(|| splices.apply(old)).transpose()?;
            }
            (Plan::Nothing | Plan::Part(_), _) => {}
        }
        held += pending.bytes();
        budget.reserve_total(held)?;
    }
    let changes = |pending: &Pending| pending.edits.as_ref().is_none_or(|edits| !edits.is_empty());
    let mut all: Vec<Pending> = by_key.into_iter().filter_map(|it| it.filter(changes)).collect();
    all.sort_unstable_by_key(|pending| pending.index);
    Ok((all, bytes as u64))
}
