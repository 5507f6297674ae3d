//! Marks the words of a query in the text of a row.

use super::limits::LOOKUP_WORK;
use super::plan::Plan;
use super::view::View;
use crate::index::FieldIndex;
use crate::partial::Row;
use crate::request::Highlight;
use crate::schema::FieldId;
use crate::{Error, text};

pub(super) fn apply(
    view: &View<'_>,
    plan: &Plan<'_>,
    highlight: &Highlight,
    row: &mut Row,
) -> Result<(), Error> {
    let mut bytes_left = view.bytes_left;
    for &field in &highlight.fields {
        for text in view.request.texts_of(field, row) {
            *text = marked(view, plan, (field, &highlight.tags), text, bytes_left)?;
            bytes_left = bytes_left.saturating_sub(text.len());
        }
    }
    Ok(())
}

fn marked(
    view: &View<'_>,
    plan: &Plan<'_>,
    (field, [open, close]): (FieldId, &[Vec<u8>; 2]),
    text: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, Error> {
    let FieldIndex::Text { terms, .. } = view.index.field(field) else { return Ok(text.into()) };
    let (mut listed, mut unlisted) = (Vec::new(), Vec::new());
    plan.visit_words(false, &mut |word| {
        for (_, set) in word.sets.iter().filter(|(_, set)| set.field == field) {
            listed.extend_from_slice(&set.listed);
            unlisted.extend_from_slice(&set.unlisted);
        }
    });
    listed.sort_unstable();
    let is_wanted =
        |term| listed.binary_search(&term).is_ok() || unlisted.iter().any(|it| it.contains(term));
    let (mut out, mut copied, mut term) = (Vec::with_capacity(text.len()), 0, Vec::new());
    for span in text::spans(text) {
        view.spend(LOOKUP_WORK);
        text::to_term(&text[span.clone()], &mut term);
        if terms.find(&term).is_some_and(is_wanted) {
            for part in [&text[copied..span.start], open, &text[span.clone()], close] {
                out.extend_from_slice(part);
            }
            copied = span.end;
        }
        if out.len() > bytes_max {
            return Err(Error::OutOfMemory);
        }
    }
    out.extend_from_slice(&text[copied..]);
    Ok(out)
}
