//! HSCAN, SSCAN and ZSCAN.

use super::rows::Row;
use super::{Done, Refusal};
use crate::engine::glob::Glob;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::{ReplyWriter, errors, with_double_text};
use crabcache_protocol::command::types::ElementScan;
use values::{View, field, member};

/// Writes the next elements and their cursor.
pub(super) fn scan(
    view: View<'_>,
    op: &ElementScan<'_>,
    (row, now): (Row, Time),
    out: &mut dyn ReplyWriter,
) -> Done {
    let (mut found, mut glob, mut matched) = (Vec::new(), Glob::new(op.pattern), Ok(false));
    let cursor = view.scan(op.cursor, op.count as usize, &mut |element| {
        let name = match row {
            Row::Element => element,
            Row::FieldName | Row::FieldValue | Row::Field => field(element).name,
            Row::Member | Row::Scored => member(element).name,
        };
        matched = matched.and_then(|_| glob.matches(name));
        if matched == Ok(true) && row.is_live(element, now) {
            found.push(element);
        }
    });
    matched.map_err(|_| Refusal::Other(errors::COSTLY_PATTERN))?;
    out.array(2);
    out.bulk(itoa::Buffer::new().format(cursor).as_bytes());
    let words = if matches!(row, Row::Field | Row::Scored) { 2 } else { 1 };
    out.array(found.len() * words);
    for element in found {
        match row {
            Row::Scored => {
                let member = member(element);
                out.bulk(member.name);
                with_double_text(member.score, |text| out.bulk(text.as_bytes()));
            }
            _ => row.write(element, out),
        }
    }
    Ok(())
}
