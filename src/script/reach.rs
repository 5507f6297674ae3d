//! Decides from its source whether a script uses no keys other than KEYS. If so, only their shards
//! are locked; a script that builds key names locks all shards.

use crabcache_protocol::command::spec::{self, KeyFlag, KeySpec};
use scripts::Token::{self, Assignment, Name, Number, Symbol};
use scripts::tokens;

/// Whether each command of the script names its keys as `KEYS[1]`. Errs on the side of no.
pub(super) fn uses_only_keys(source: &[u8]) -> bool {
    tokens(source).is_some_and(|tokens| is_confined(&tokens, Some(b"KEYS")))
}

/// Whether the code takes all keys from the table with this name, and cannot change that table.
/// Without a name, whether it uses no keys.
pub(super) fn is_confined(tokens: &[Token<'_>], keys: Option<&[u8]>) -> bool {
    let is_understood = |at: usize| match (tokens[..at].last(), tokens[at], &tokens[at + 1..]) {
        // A field that has the name of a global.
        (Some(Symbol(b'.' | b':')), ..) => true,
        // `_G` contains the API too, and code that is compiled at run time can do anything.
        (_, Name(b"_G" | b"load" | b"loadstring"), _) => false,
        (_, Name(b"redis" | b"server"), rest) => is_harmless(rest, keys),
        (before, Name(name), rest) if Some(name) == keys => {
            before == Some(&Symbol(b'#')) || rest.first() == Some(&Symbol(b'['))
        }
        _ => true,
    };
    (0..tokens.len()).all(is_understood) && !assigns_to_keys(tokens, keys)
}

/// Whether these tokens, which follow `redis`, use no key or only KEYS.
fn is_harmless(rest: &[Token<'_>], keys: Option<&[u8]>) -> bool {
    match rest {
        [Symbol(b'.'), Name(b"call" | b"pcall"), Symbol(b'('), args @ ..] => {
            names_only_keys(args, keys).unwrap_or(false)
        }
        [Symbol(b'.'), Name(name), ..] => !matches!(*name, b"call" | b"pcall"),
        _ => false,
    }
}

/// Whether the arguments of a call are the name of a command, and `KEYS[1]` for each key.
fn names_only_keys(args: &[Token<'_>], table: Option<&[u8]>) -> Option<bool> {
    let [Token::String(name), rest @ ..] = args else { return None };
    let spec = spec::lookup(name)?;
    let [keys] = spec.key_specs else {
        return Some(spec.session_op().is_some() && ends_argument(rest));
    };
    let KeySpec { first: 1, word: None, is_counted: false, last, .. } = *keys else { return None };
    if keys.flags.contains(&KeyFlag::Incomplete) {
        return None;
    }
    let mut rest = after_key(rest, table?)?;
    // Where all arguments are keys, each has to be one of KEYS.
    while last != 0 && rest.first() == Some(&Symbol(b',')) {
        rest = after_key(rest, table?)?;
    }
    Some(ends_argument(rest))
}

fn ends_argument(rest: &[Token<'_>]) -> bool {
    matches!(rest, [Symbol(b',' | b')'), ..])
}

/// What follows `, KEYS[1]` at the start of the tokens.
fn after_key<'t, 's>(tokens: &'t [Token<'s>], keys: &[u8]) -> Option<&'t [Token<'s>]> {
    let [Symbol(b','), Name(name), Symbol(b'['), Number, Symbol(b']'), rest @ ..] = tokens else {
        return None;
    };
    (*name == keys).then_some(rest)
}

/// Whether an element of KEYS is among the targets of an assignment, as in `KEYS[1], other = …`.
fn assigns_to_keys(tokens: &[Token<'_>], keys: Option<&[u8]>) -> bool {
    // Whether the current list of expressions includes KEYS, and the same outside each bracket.
    let (mut has_keys, mut outer) = (false, Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        match token {
            Assignment if has_keys => return true,
            Name(name) => {
                let continues_list =
                    matches!(tokens[..at].last(), Some(Symbol(b',' | b'.' | b':')));
                has_keys = Some(*name) == keys || has_keys && continues_list;
            }
            Symbol(b'(' | b'[' | b'{') => outer.push(std::mem::take(&mut has_keys)),
            Symbol(b')' | b']' | b'}') => has_keys = outer.pop().unwrap_or(false),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::uses_only_keys;

    #[test]
    fn scripts_that_name_only_keys_are_known() {
        for script in [
            "return redis.call('GET', KEYS[1])",
            "if redis.call(\"get\",KEYS[1]) == ARGV[1] then return redis.call(\"del\",KEYS[1]) end",
            "redis.call('hincrby', KEYS[1], ARGV[2], 1); redis.call('pexpire', KEYS[1], ARGV[1])",
            "return 1",
            "return redis.error_reply('x')",
            "redis.call( 'incr' , KEYS[12] )",
            "local payload = ARGV[1] return redis.call('SET', KEYS[1], payload)",
            "return redis.call('DEL', KEYS[1], KEYS[2])",
            "if #KEYS == 2 and KEYS[1] == 'x' then return redis.call('TIME') end",
            "return redis.call('INFO', 'server'):match('redis_version:(%d+)')",
            "-- load the KEYS from redis\n--[==[ _G ]] server. ]==] return [[redis]], 'a\\'redis'",
            "local redis_key, load_factor = cjson.decode(ARGV[1]).server.load, 1",
            "local a, b = KEYS[1], KEYS[2] local c = server.call\t('GET',\n KEYS [ 1 ])",
            "local t = {} t[KEYS[1]] = 1 redis.setresp(3) return KEYS[1] ~= 'x'",
        ] {
            assert!(uses_only_keys(script.as_bytes()), "{script}");
        }
    }

    #[test]
    fn any_other_script_holds_all_shards() {
        for script in [
            "return redis.call('GET', 'name')",
            "return redis.call('GET', KEYS[1] .. ':x')",
            "return redis.call('GET', ARGV[1])",
            "local key = KEYS[1] return redis.call('GET', key)",
            "local call = redis.call return call('GET', 'x')",
            "return redis['call']('GET', 'x')",
            "KEYS[1] = 'x' return redis.call('GET', KEYS[1])",
            "KEYS[1], KEYS[2] = 'x', 'y' return redis.call('GET', KEYS[1])",
            "local k = KEYS k[1] = 'x' return redis.call('GET', KEYS[1])",
            "rawset(KEYS, 1, 'x') return redis.call('GET', KEYS[1])",
            "return server.call('GET', 'x')",
            "return _G['red' .. 'is'].call('GET', 'x')",
            "return loadstring('return red' .. 'is')().call('GET', 'x')",
            "return redis.call('DEL', KEYS[1], 'x')",
            "return redis.call('DEL', unpack(KEYS))",
            "return redis.call('RENAME', KEYS[1], 'x')",
            "return redis.call('SORT', KEYS[1], 'BY', 'x*')",
            "return redis.call('KEYS', '*')",
            "return redis.call(ARGV[1], KEYS[1])",
            "KEYS[1]\t= 'x' return redis.call('GET', KEYS[1])",
            "KEYS[1] -- comment\r\n = 'x' return redis.call('GET', KEYS[1])",
            "KEYS[1] ..= 'x' return redis.call('GET', KEYS[1])",
            "KEYS[1] += 1 return redis.call('GET', KEYS[1])",
            "local t = {} KEYS[#t + 1], t[('x'):len()] = 'x' return redis.call('GET', KEYS[1])",
            "return server .call('GET', 'x')",
            "return 'a' .. redis.call('GET', 'x')",
            "local n = 1. redis.call('GET', 'x')",
            "return '--', redis.call('GET', 'x')",
            "return `{redis.call('GET', 'x')}`",
        ] {
            assert!(!uses_only_keys(script.as_bytes()), "{script}");
        }
    }
}
