//! HSCAN, SSCAN and ZSCAN.

use super::reply::reply_bytes;
use super::rows::Row;
use super::{Done, Refusal};
use crate::engine::execute::Target;
use crate::engine::glob::Glob;
use crate::limits::LONG_STEP_ELEMENTS_MAX;
use crabcache_protocol::command::reply::{ReplyWriter, errors, with_double_text};
use crabcache_protocol::command::types::ElementScan;
use values::{Kind, field, member};

/// Writes the next elements and their cursor. Like SCAN, it ends early when there is no room.
pub(super) fn scan(
    at: &mut Target<'_>,
    kind: Kind,
    op: &ElementScan<'_>,
    row: Row,
    out: &mut dyn ReplyWriter,
) -> Done {
    let (mut working, now) = (at.working(0)?, at.now);
    let view = at.read(kind)?;
    let (mut found, mut glob, mut matched) = (Vec::new(), Glob::new(op.pattern), Ok(false));
    let (mut cursor, mut left, mut room) = (op.cursor, op.count as usize, out.room());
    loop {
        let (count, before) = (left.min(LONG_STEP_ELEMENTS_MAX), found.len());
        cursor = view.scan(cursor, count, &mut |element| {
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
        let added = found[before..].iter().map(|element| match row {
            Row::FieldName => field(element).name,
            _ => element,
        });
        // The list of elements doubles as it grows.
        let bytes = reply_bytes(added, row.extra_bytes() + 2 * size_of::<&[u8]>());
        working.add(bytes)?;
        (left, room) = (left - count, room.saturating_sub(bytes));
        if cursor == 0 || left == 0 || room == 0 {
            break;
        }
    }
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
