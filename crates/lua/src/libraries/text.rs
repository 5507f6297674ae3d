//! Searches in long texts. Luau asks whether a script has to stop only between steps of a search,
//! and a step may compare a whole text with a whole pattern.

use mlua::{IntoLuaMulti, Lua, MultiValue, Table};

use super::{Answer, Args, function};
use crate::limits::SEARCH_STEPS_MAX;

/// Adds `find`, `check_pattern` and the length from which they are needed to `native`.
pub(crate) fn add(lua: &Lua, native: &Table) -> mlua::Result<()> {
    native.raw_set("search_steps_max", SEARCH_STEPS_MAX)?;
    native.raw_set("find", function(lua, "find", |lua, args| find(lua, &args))?)?;
    let check = function(lua, "find", |lua, args| {
        let (text, pattern) = (args.string(lua, 0)?, args.string(lua, 1)?);
        let length = longest_set(&pattern.as_bytes());
        if text.as_bytes().len().saturating_mul(length) > SEARCH_STEPS_MAX {
            return Err("pattern too complex".into());
        }
        Ok(MultiValue::new())
    })?;
    native.raw_set("check_pattern", check)
}

/// Where a text stands in another, without patterns.
fn find(lua: &Lua, args: &Args) -> Answer {
    let (text, part) = (args.string(lua, 0)?, args.string(lua, 1)?);
    let (text, part) = (text.as_bytes(), part.as_bytes());
    let start = match args.integer_or(lua, 2, 1)? {
        start @ 1.. => start as usize - 1,
        0 => 0,
        from_end => text.len().saturating_sub(from_end.unsigned_abs() as usize),
    };
    let found = text.get(start..).and_then(|rest| memchr::memmem::find(rest, &part));
    Ok(match found {
        Some(at) => (start + at + 1, start + at + part.len()).into_lua_multi(lua)?,
        None => mlua::Nil.into_lua_multi(lua)?,
    })
}

/// The length of the longest `[set]` in a pattern. It is compared with one character in one step.
fn longest_set(pattern: &[u8]) -> usize {
    let (mut longest, mut start) = (1, None);
    let mut at = 0;
    while let Some(byte) = pattern.get(at) {
        match (byte, start) {
            (b'%', _) => at += 1,
            (b'[', None) => start = Some(at),
            // A bracket that comes first is a character of the set.
            (b']', Some(open)) if at > open + 1 => {
                longest = longest.max(at - open);
                start = None;
            }
            _ => {}
        }
        at += 1;
    }
    start.map_or(longest, |open| longest.max(pattern.len() - open))
}

#[cfg(test)]
mod tests {
    use super::longest_set;

    #[test]
    fn sets_are_measured() {
        for (pattern, length) in
            [("", 1), ("abc", 1), ("[abc]", 4), ("[]a]+[a]", 3), ("%[aaaa]", 1), ("x[abcdef", 7)]
        {
            assert_eq!(longest_set(pattern.as_bytes()), length, "{pattern}");
        }
    }
}
