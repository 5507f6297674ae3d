//! Decides from its source whether the functions of a library use no keys other than those that
//! they are called with. If so, only the shards of those keys are locked.
//!
//! The first parameter of a function is known to hold the keys only if nothing but the node can
//! call it, and only in its own body: a nested function could keep the keys of an earlier call.

use super::reach::is_confined;
use scripts::Token::{self, Assignment, Name, Symbol};
use scripts::tokens;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Whether each command of the library names its keys as `keys[1]`. Errs on the side of no.
pub(super) fn library_uses_only_keys(source: &[u8]) -> bool {
    let code = &source[source.iter().take_while(|byte| **byte != b'\n').count()..];
    let Some(tokens) = tokens(code) else { return false };
    let Some(functions) = outermost_functions(&tokens) else { return false };
    // The code outside functions, in which each function is one token, and where its tokens are.
    let (mut places, mut next) = (Vec::new(), 0);
    for function in &functions {
        places.extend(next..=function.start);
        next = function.end;
    }
    places.extend(next..tokens.len());
    let outside: Vec<_> = places.iter().map(|at| tokens[*at]).collect();
    let registered: BTreeSet<usize> = (0..outside.len())
        .filter_map(|at| Some(places[at + callback(outside[..at].last(), &outside[at..])?]))
        .collect();
    let mut other_uses = BTreeMap::<&[u8], usize>::new();
    for (at, token) in tokens.iter().enumerate() {
        if let (Name(name), false) = (token, registered.contains(&at)) {
            *other_uses.entry(name).or_default() += 1;
        }
    }
    let is_modest = |function: &Range<usize>| {
        let is_local = tokens[..function.start].last() == Some(&Name(b"local"));
        match &tokens[function.clone()] {
            [_, Symbol(b'('), Name(keys), body @ ..] if registered.contains(&function.start) => {
                uses_only(keys, body)
            }
            [_, Name(name), Symbol(b'('), Name(keys), body @ ..]
                if is_local && other_uses.get(name) == Some(&1) =>
            {
                uses_only(keys, body)
            }
            other => is_confined(other, None),
        }
    };
    is_confined(&outside, None) && functions.iter().all(is_modest)
}

/// Whether a function uses only the keys in its first parameter. `rest` follows that name.
fn uses_only(keys: &[u8], rest: &[Token<'_>]) -> bool {
    let Some(nested) = outermost_functions(&rest[..rest.len() - 1]) else { return false };
    // In a vararg function, `arg` is another table.
    is_confined(rest, Some(keys).filter(|name| *name != b"arg"))
        && nested.into_iter().all(|function| is_confined(&rest[function], None))
}

/// The functions that are not inside others, from `function` to `end`. Returns `None` if the blocks
/// do not match, as with Luau's `if` expressions.
fn outermost_functions(tokens: &[Token<'_>]) -> Option<Vec<Range<usize>>> {
    let (mut functions, mut depth) = (Vec::new(), 0_usize);
    // Where the current function begins, and the depth outside it.
    let mut open = None;
    for (at, token) in tokens.iter().enumerate() {
        match token {
            Name(b"function") => {
                open.get_or_insert((at, depth));
                depth += 1;
            }
            Name(b"do" | b"if") => depth += 1,
            Name(b"end") => {
                depth = depth.checked_sub(1)?;
                if let Some((start, _)) = open.take_if(|(_, outside)| *outside == depth) {
                    functions.push(start..at + 1);
                }
            }
            _ => {}
        }
    }
    (depth == 0).then_some(functions)
}

/// If the tokens begin with a registration whose callback is a single token, its position.
fn callback(before: Option<&Token<'_>>, tokens: &[Token<'_>]) -> Option<usize> {
    let [Name(b"redis" | b"server"), Symbol(b'.'), Name(b"register_function"), args @ ..] = tokens
    else {
        return None;
    };
    let left = match args {
        _ if matches!(before, Some(Symbol(b'.' | b':'))) => return None,
        [Symbol(b'('), Token::String(_), Symbol(b','), _, Symbol(b')'), ..] => args.len() - 3,
        [Symbol(b'{'), fields @ ..] => named_callback(fields)?.0,
        [Symbol(b'('), Symbol(b'{'), fields @ ..] => match named_callback(fields)? {
            (left, [Symbol(b')'), ..]) => left,
            _ => return None,
        },
        _ => return None,
    };
    Some(tokens.len() - left)
}

/// Reads the fields of a table of named arguments. Returns how many tokens there are from the
/// callback on, and those that follow the table.
fn named_callback<'t, 's>(mut rest: &'t [Token<'s>]) -> Option<(usize, &'t [Token<'s>])> {
    let mut left = None;
    loop {
        rest = match rest {
            [Symbol(b'}'), after @ ..] => return Some((left?, after)),
            [Symbol(b',' | b';'), after @ ..] => after,
            [Name(_), Assignment, Symbol(b'{'), list @ ..] => {
                let is_flag = |token: &&Token<'_>| matches!(token, Token::String(_) | Symbol(b','));
                list[list.iter().take_while(is_flag).count()..].strip_prefix(&[Symbol(b'}')])?
            }
            [Name(field), Assignment, Name(_) | Token::String(_), after @ ..] => {
                if *field == b"callback" {
                    left = Some(after.len() + 1);
                }
                after
            }
            _ => return None,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::library_uses_only_keys;

    /// `REG` stands for the registration, and `GET` for a command on the first key.
    fn is_modest(code: &str) -> bool {
        let code = code.replace("REG", "redis.register_function");
        let code = code.replace("GET", "redis.call('get', keys[1])");
        library_uses_only_keys(format!("#!lua name=end\n{code}").as_bytes())
    }

    #[test]
    fn callbacks_that_name_only_their_keys_are_known() {
        for code in [
            "REG('a', function(keys, args) if args[1] then return GET end end)",
            "REG('a', function() return 1 end) REG('b', function(k) redis.call('del', k[2]) end)",
            "REG{function_name = 'a', callback = function(keys) GET end, flags = {'no-writes'}}",
            "local function a(keys) GET end REG('a', a) REG({function_name = 'b', callback = a,})",
            "local function twice(n) return 2 * n end REG('a', function(keys) twice(GET) end)",
            "REG('a', function(keys) table.sort(GET, function(a) return a == keys[1] end) end)",
        ] {
            assert!(is_modest(code), "{code}");
        }
    }

    #[test]
    fn any_other_library_holds_all_shards() {
        for code in [
            "REG('a', function(keys) return redis.call('get', 'x') end)",
            "REG('a', function(args, keys) return GET end)",
            "REG('a', function(keys, keys) return GET end)",
            "REG('a', function(keys) local keys = {'x'} return GET end)",
            "REG('a', function(keys) keys[1] = 'x' return GET end)",
            "REG('a', function(keys) (function() keys[1] = 'x' end)() return GET end)",
            "REG('a', function(arg, ...) return redis.call('get', arg[1]) end)",
            "local keys = {'x'} REG('a', function() return GET end)",
            "local f REG('a', function(keys) f = f or function() GET end f() end)",
            "local function a(keys) GET end REG('a', a) REG('b', function() a({'x'}) end)",
            "local function get(keys) GET end REG('a', function() get({'x'}) end)",
            "local a REG('b', function() a({'x'}) end) function a(keys) GET end REG('a', a)",
            "local a = function(keys) GET end REG('a', a)",
            "REG('a', wrap(function(keys) GET end))",
            "REG('a', function(keys) GET end .. wrapper)",
            "REG({function_name = 'a', callback = function(keys) GET end} .. wrapper)",
            "mine.REG('a', function(keys) GET end)",
            "local redis = mine REG('a', function(keys) GET end)",
            "local r = redis REG('a', function(keys) r.call('get', 'x') end)",
            "REG('a', function(keys) return if keys[1] then GET else 1 end)",
        ] {
            assert!(!is_modest(code), "{code}");
        }
    }
}
