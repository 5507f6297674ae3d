//! `cmsgpack`, with the choices of encodings and the error texts of lua-cmsgpack 0.4.

mod pack;
mod unpack;

use super::Answer;
use crate::limits::VALUES_MAX;
use crate::stack::{Call, Native, Outcome};

const TOO_MANY_RESULTS: &str =
    "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)";

pub(crate) static FUNCTIONS: [Native; 4] = [
    Native(c"pack", |call| {
        if call.len() == 0 {
            return Err("bad argument #0 to 'pack' (MessagePack pack needs input.)".into());
        }
        Ok(call.push_written(|out| pack::pack(call, out))?.into())
    }),
    Native(c"unpack", |call| unpack(call, call.string(0)?, None, 0)),
    Native(c"unpack_one", |call| unpack(call, call.string(0)?, Some(1), call.integer_or(1, 0)?)),
    Native(c"unpack_limit", |call| {
        unpack(call, call.string(0)?, Some(call.integer(1)?), call.integer_or(2, 0)?)
    }),
];

/// Returns the values in `text` from `offset` on. With a limit, where the next value begins comes
/// first, or -1 at the end.
fn unpack(call: &Call<'_>, text: &[u8], limit: Option<i64>, offset: i64) -> Answer<Outcome> {
    let length = text.len();
    if limit.is_some_and(|limit| limit < 0) || offset < 0 {
        let text =
            format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        return Err(text.into());
    }
    let Some(mut rest) = text.get(offset as usize..) else {
        let text = format!("Start offset {offset} greater than input length {length}.");
        return Err(text.into());
    };
    let mut count = 0;
    while !rest.is_empty() && limit.is_none_or(|limit| (count as i64) < limit) {
        if count >= VALUES_MAX {
            return Err(TOO_MANY_RESULTS.into());
        }
        unpack::value(call, &mut rest, 0)?;
        count += 1;
    }
    if limit.is_some() {
        let next = if rest.is_empty() { -1.0 } else { (length - rest.len()) as f64 };
        call.move_to_front(&call.push_number(next));
    }
    call.check_memory();
    Ok(Outcome::Return)
}
