//! Replies with the elements of a collection. From a large one they are written in steps: what is
//! left keeps the collection as it was when the command was executed.

use super::draws::Draws;
use super::reply::{is_lent, lend};
use super::streams::Entries;
use crate::engine::execute::Target;
use crate::engine::store::LentLarge;
use crate::limits::LONG_STEP_ELEMENTS_MAX;
use crate::limits::commands::{REPLY_NUMBER_BYTES, REPLY_VALUE_BYTES};
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::ReplyWriter;
use std::ops::Range;
use values::{View, field, member};

/// What is written of an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Row {
    /// A list's value or a set's member.
    Element,
    /// The name of a hash's field.
    FieldName,
    /// The value of a hash's field.
    FieldValue,
    /// Both.
    Field,
    /// A sorted set's member.
    Member,
    /// A sorted set's member and its score.
    Scored,
}

/// The rest of a reply.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is always in a box")]
pub enum Rows {
    /// Of elements.
    Elements(Elements),
    /// Of entries of streams.
    Entries(Entries),
}

/// Elements of a collection that are still to be written.
#[derive(Debug)]
pub struct Elements(Selection);

#[derive(Debug)]
enum Selection {
    Range(ElementRange),
    Random(Draws),
}

#[derive(Debug)]
struct ElementRange {
    large: LentLarge,
    places: Range<usize>,
    is_back: bool,
    row: Row,
    now: Time,
}

impl Row {
    pub(super) fn write(self, element: &[u8], out: &mut dyn ReplyWriter) {
        self.write_with(element, out, |bytes, out| out.bulk(bytes));
    }

    /// Like [`Row::write`], for the element at a place. A huge one is not copied.
    #[inline]
    pub(super) fn write_at(
        self,
        (view, place): (View<'_>, usize),
        element: &[u8],
        out: &mut dyn ReplyWriter,
    ) {
        match view.as_large() {
            Some(large) if is_lent(element, out) => {
                let whole = lend(large.clone(), move |it| it.view().get(place).unwrap_or_default());
                self.write_with(&whole, out, |part, out| out.bulk_shared(&whole.slice_ref(part)));
            }
            _ => self.write(element, out),
        }
    }

    #[inline]
    fn write_with(
        self,
        element: &[u8],
        out: &mut dyn ReplyWriter,
        bulk: impl Fn(&[u8], &mut dyn ReplyWriter),
    ) {
        match self {
            Row::Element => bulk(element, out),
            Row::FieldName => bulk(field(element).name, out),
            Row::FieldValue => bulk(field(element).value, out),
            Row::Field => {
                let field = field(element);
                bulk(field.name, out);
                bulk(field.value, out);
            }
            Row::Member => bulk(member(element).name, out),
            Row::Scored => {
                let member = member(element);
                out.pair();
                bulk(member.name, out);
                out.double(member.score);
            }
        }
    }

    /// What it takes in a reply beyond one value with the bytes of its element.
    pub(super) fn extra_bytes(self) -> usize {
        match self {
            Row::Field => REPLY_VALUE_BYTES,
            Row::Scored => REPLY_NUMBER_BYTES,
            Row::Element | Row::FieldName | Row::FieldValue | Row::Member => 0,
        }
    }

    /// Whether it is still there at this time: fields may have expired.
    pub(super) fn is_live(self, element: &[u8], now: Time) -> bool {
        match self {
            Row::FieldName | Row::FieldValue | Row::Field => !field(element).is_expired(now.0),
            Row::Element | Row::Member | Row::Scored => true,
        }
    }
}

/// Writes the elements at these places, in reverse order if `is_back`, behind a header that the
/// caller has written. Returns which places are left.
fn write(
    view: View<'_>,
    places: Range<usize>,
    is_back: bool,
    (row, now): (Row, Time),
    out: &mut dyn ReplyWriter,
) -> Range<usize> {
    let mut done = 0;
    let mut put = |element: &[u8]| {
        if row.is_live(element, now) {
            let place = if is_back { places.end - 1 - done } else { places.start + done };
            row.write_at((view, place), element, out);
        }
        done += 1;
        done < LONG_STEP_ELEMENTS_MAX && out.room() > 0
    };
    let is_small = view.as_large().is_none();
    let len = places.len();
    if is_back {
        view.iter_back_from(places.end).take(len).all(|element| put(element) || is_small);
        return places.start..places.end - done;
    }
    view.iter_from(places.start).take(len).all(|element| put(element) || is_small);
    places.start + done..places.end
}

impl Target<'_> {
    /// Writes elements of the collection, behind a header that the caller has written. What there
    /// is no room for follows when the client has taken this.
    pub(in crate::engine) fn write_rows(
        &mut self,
        places: Range<usize>,
        is_back: bool,
        row: Row,
        out: &mut dyn ReplyWriter,
    ) {
        let Some(view) = self.peek().and_then(|item| item.value.elements()) else { return };
        let left = write(view, places, is_back, (row, self.now), out);
        if let (false, Some(large)) = (left.is_empty(), view.as_large()) {
            let large = self.store.lend_large(large.clone());
            let range = ElementRange { large, places: left, is_back, row, now: self.now };
            self.store.rest = Some(Box::new(Rows::Elements(Elements(Selection::Range(range)))));
        }
    }
}

impl Rows {
    pub(super) fn of_draws(draws: Draws) -> Rows {
        Rows::Elements(Elements(Selection::Random(draws)))
    }

    /// Writes more of the reply, and returns whether there is still more.
    pub(in crate::engine) fn write(&mut self, out: &mut dyn ReplyWriter) -> bool {
        match self {
            Rows::Elements(Elements(Selection::Range(range))) => range.write(out),
            Rows::Elements(Elements(Selection::Random(draws))) => draws.write(out),
            Rows::Entries(entries) => entries.write(out),
        }
    }

    /// Memory that it keeps.
    pub(in crate::engine) fn bytes(&self) -> usize {
        size_of::<Rows>()
    }
}

impl ElementRange {
    fn write(&mut self, out: &mut dyn ReplyWriter) -> bool {
        let places = self.places.clone();
        let how = (self.row, self.now);
        self.places = write(self.large.view(), places, self.is_back, how, out);
        !self.places.is_empty()
    }
}
