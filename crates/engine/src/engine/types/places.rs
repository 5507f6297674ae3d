//! Finds parts of sorted sets. Pure.

use super::lists;
use crabcache_protocol::command::parse::number::integer;
use crabcache_protocol::command::types::{Between, By, LexBound, RangeOp, lex_bound, score_bound};
use std::ops::Range;
use values::{View, member, score_bytes};

/// The places between two bounds, which the parser has checked. Places are counted from the highest
/// score if `is_back`.
pub(super) fn places_between(view: View<'_>, between: &Between<'_>, is_back: bool) -> Range<usize> {
    let Between { by, min, max } = *between;
    let (from, to) = match by {
        By::Rank => {
            let place = |text| integer(text).unwrap_or(0);
            let range = lists::places(place(min), place(max), view.len());
            return match is_back {
                true => view.len() - range.end..view.len() - range.start,
                false => range,
            };
        }
        By::Score => {
            let ((min, no_min), (max, no_max)) =
                (score_bound(min).unwrap_or_default(), score_bound(max).unwrap_or_default());
            // The next number above the bytes of a score is above all members with that score.
            let count = |score: f64, is_included: bool| {
                let bound = u64::from_be_bytes(score_bytes(score)) + u64::from(is_included);
                view.count_below(&bound.to_be_bytes())
            };
            (count(min, no_min), count(max, !no_max))
        }
        By::Lex => {
            let (min, max) =
                (lex_bound(min).unwrap_or(LexBound::Max), lex_bound(max).unwrap_or(LexBound::Min));
            let from = view.count_while(|one| is_before(member(one).name, min, true));
            (from, view.count_while(|one| is_before(member(one).name, max, false)))
        }
    };
    from..to.max(from)
}

/// Whether a member is before a lower bound, or within an upper one.
fn is_before(name: &[u8], bound: LexBound<'_>, is_lower: bool) -> bool {
    match bound {
        LexBound::Min => false,
        LexBound::Max => true,
        LexBound::With(limit) => name < limit || !is_lower && name == limit,
        LexBound::Without(limit) => name < limit || is_lower && name == limit,
    }
}

/// Applies LIMIT, from the end that is written first.
pub(super) fn limited(places: Range<usize>, op: &RangeOp<'_>) -> Range<usize> {
    let Ok(skip) = usize::try_from(op.limit.0) else { return 0..0 };
    let most = usize::try_from(op.limit.1).unwrap_or(usize::MAX);
    let Range { start, end } = places;
    if op.is_back {
        let end = end.saturating_sub(skip).max(start);
        return end.saturating_sub(most).max(start)..end;
    }
    let start = start.saturating_add(skip).min(end);
    start..start.saturating_add(most).min(end)
}
