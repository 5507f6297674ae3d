//! Searches in long strings. Luau checks for an interrupt before each attempt to match a pattern,
//! but not during a plain search, nor while a repeated set such as `[a-z]+` consumes a run.

use std::rc::Rc;

use mlua::{IntoLuaMulti, Lua, MultiValue, Table};

use super::{Answer, Args, function};
use crate::limits::{REPEATED_SET_BYTES_MAX, SEARCH_STEPS_MAX};
use crate::state::State;

/// Adds `find`, `check_pattern` and the length from which they are needed to `native`.
pub(crate) fn add(lua: &Lua, state: &Rc<State>, native: &Table) -> mlua::Result<()> {
    native.raw_set("search_steps_max", SEARCH_STEPS_MAX)?;
    native.raw_set("find", function(lua, state, "find", |lua, args| find(lua, &args))?)?;
    let check = function(lua, state, "find", |lua, args| {
        let (text, pattern) = (args.string(lua, 0)?, args.string(lua, 1)?);
        let length = longest_repeated_set(&pattern.as_bytes());
        let steps = text.as_bytes().len().saturating_mul(length);
        if length > REPEATED_SET_BYTES_MAX && steps > SEARCH_STEPS_MAX {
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

/// The length of the longest `[set]` that is followed by `*` or `+`, without its brackets.
fn longest_repeated_set(pattern: &[u8]) -> usize {
    let (mut longest, mut start) = (0, None);
    let mut at = 0;
    while let Some(byte) = pattern.get(at) {
        match (byte, start) {
            // The two characters after `%b` are delimiters.
            (b'%', None) if pattern.get(at + 1) == Some(&b'b') => at += 3,
            (b'%', _) => at += 1,
            (b'[', None) => start = Some(at + 1),
            // A bracket that comes first is a member of the set.
            (b']', Some(first)) if !matches!(pattern[first..at], [] | [b'^']) => {
                if matches!(pattern.get(at + 1), Some(b'*' | b'+')) {
                    longest = longest.max(at - first);
                }
                start = None;
            }
            _ => {}
        }
        at += 1;
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::longest_repeated_set;

    #[test]
    fn repeated_sets_are_measured() {
        for (pattern, length) in [
            ("abc*", 0),
            ("[abc]", 0),
            ("[abc]*", 3),
            ("[]a]+[abcd]-", 2),
            ("[^]a%]]+", 5),
            ("%[aaaa]*", 0),
            ("%b[x[]abc]+", 4),
            ("x[abcdef", 0),
        ] {
            assert_eq!(longest_repeated_set(pattern.as_bytes()), length, "{pattern}");
        }
    }
}
