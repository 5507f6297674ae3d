//! SRANDMEMBER, HRANDFIELD and ZRANDMEMBER. A negative count can repeat elements millions of times,
//! so such a reply is written in steps.

use super::Done;
use super::random::Dice;
use super::rows::{Row, Rows};
use super::selection::{self, Extent, ResultBytes};
use crate::engine::execute::Target;
use crate::engine::repeats::Repeats;
use crate::engine::store::LentLarge;
use crate::engine::{Full, Working};
use crate::limits::LONG_STEP_ELEMENTS_MAX;
use crabcache_protocol::command::reply::{Buffering, ReplyWriter};
use values::{Collection, Kind, View, field, member};

/// How elements are chosen and written.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) row: Row,
    pub(super) dice: Dice,
    /// The places to choose from, if that is not all: fields may have expired.
    pub(super) live: Option<Vec<usize>>,
}

impl Choice {
    fn len(&self, view: View<'_>) -> usize {
        self.live.as_ref().map_or(view.len(), Vec::len)
    }

    fn get<'v>(&self, view: View<'v>, i: usize) -> &'v [u8] {
        view.get(self.place(i)).unwrap_or_default()
    }

    fn place(&self, i: usize) -> usize {
        self.live.as_ref().map_or(i, |live| live[i])
    }

    /// Chooses `count` different elements, or all. It also reserves the memory of the `result`.
    pub(super) fn different<'v>(
        &mut self,
        view: View<'v>,
        count: usize,
        result: ResultBytes<'_>,
        working: &mut Working,
    ) -> Result<Vec<&'v [u8]>, Full> {
        let len = self.len(view);
        let count = count.min(len);
        let lists = Dice::different_bytes(count, len) + count * size_of::<&[u8]>();
        if selection::is_many(count) {
            let average = || Extent::of(view.iter()).scaled_to(count);
            selection::check(working, Extent::whole(view), &average, &|all| lists + result(all))?;
        }
        working.add(lists)?;
        let places = self.dice.different(count, len);
        let elements: Vec<_> = places.iter().map(|i| self.get(view, *i)).collect();
        working.add(result(Extent::of(elements.iter().copied()))).map(|()| elements)
    }

    fn write_header(&self, count: usize, out: &mut dyn ReplyWriter) {
        match self.row {
            Row::Field | Row::Scored => out.pairs(count),
            Row::Element | Row::FieldName | Row::FieldValue | Row::Member => out.array(count),
        }
    }

    fn begin_row(&self, out: &mut dyn ReplyWriter) {
        if self.row == Row::Field {
            out.pair();
        }
    }

    fn write(&self, view: View<'_>, i: usize, out: &mut dyn ReplyWriter) {
        self.begin_row(out);
        self.row.write_at((view, self.place(i)), self.get(view, i), out);
    }

    /// Writes one step of `count` elements, which may be repeated. Returns how many are left.
    fn write_step(&mut self, view: View<'_>, count: usize, out: &mut dyn ReplyWriter) -> usize {
        let (len, mut done) = (self.len(view), 0);
        while done < count.min(LONG_STEP_ELEMENTS_MAX) && (done == 0 || out.room() > 0) {
            let i = self.dice.below(len);
            self.write(view, i, out);
            done += 1;
        }
        count - done
    }

    /// Checks that the next `count` elements fit into a reply that cannot pause.
    fn check(&self, view: View<'_>, count: usize, out: &dyn ReplyWriter) -> Done {
        let (len, mut dice) = (self.len(view), self.dice.clone());
        let elements = (0..count).map(|_| self.get(view, dice.below(len)));
        let written = elements.map(|element| match self.row {
            Row::FieldName => field(element).name,
            Row::Member => member(element).name,
            Row::Element | Row::FieldValue | Row::Field | Row::Scored => element,
        });
        Ok(Repeats::of_reply(out, 0).check(written)?)
    }
}

/// Writes `count` random elements of a collection, or one by itself without a count.
pub(super) fn write(
    at: &mut Target<'_>,
    kind: Kind,
    count: Option<i64>,
    mut choice: Choice,
    out: &mut dyn ReplyWriter,
) -> Done {
    let mut working = at.working(0)?;
    let view = at.read(kind)?;
    let len = choice.len(view);
    let wanted = usize::try_from(count.unwrap_or(1).unsigned_abs()).unwrap_or(usize::MAX);
    match count {
        None if len == 0 => out.null(),
        None => {
            let i = choice.dice.below(len);
            choice.write(view, i, out);
        }
        Some(count) if count >= 0 || len == 0 => {
            let more = choice.row.extra_bytes();
            let elements =
                choice.different(view, wanted, &|all| all.reply_bytes(more), &mut working)?;
            choice.write_header(elements.len(), out);
            for element in elements {
                choice.begin_row(out);
                choice.row.write(element, out);
            }
        }
        Some(_) => {
            if out.buffering() != Buffering::Steps {
                choice.check(view, wanted, out)?;
            }
            choice.write_header(wanted, out);
            let left = choice.write_step(view, wanted, out);
            if left > 0 {
                let source = match Collection::of(view) {
                    Collection::Large(large) => Source::Large(at.store.lend_large(large)),
                    small @ Collection::Small(_) => Source::Small(small),
                };
                at.store.rest = Some(Box::new(Rows::of_draws(Draws { source, choice, left })));
            }
        }
    }
    Ok(())
}

/// Random elements that are still to be written.
#[derive(Debug)]
pub(super) struct Draws {
    source: Source,
    choice: Choice,
    left: usize,
}

/// The collection as it was when the command was executed.
#[derive(Debug)]
enum Source {
    Small(Collection),
    Large(LentLarge),
}

impl Draws {
    /// Writes more of the reply, and returns whether there is still more.
    pub(super) fn write(&mut self, out: &mut dyn ReplyWriter) -> bool {
        let view = match &self.source {
            Source::Small(small) => small.view(),
            Source::Large(large) => large.view(),
        };
        self.left = self.choice.write_step(view, self.left, out);
        self.left > 0
    }
}
