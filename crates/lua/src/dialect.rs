//! Rewrites Lua 5.1 source that Luau would read differently. Every line keeps its number.

use std::borrow::Cow;
use std::ops::Range;

use memchr::memmem;

use crate::tokens::Token::{self, Ellipsis, Name, Symbol};
use crate::tokens::placed_tokens;

/// Gives `select` a name that the script does not use for its own variables.
pub(crate) const KEEP_SELECT: &str = "local __select_for_arg = select; ";
const ARG_TABLE: &str = " local arg = {n = __select_for_arg('#', ...), ...}; ";
const ARG_NIL: &str = " local arg; ";

/// A token and where it is.
type Placed<'a> = (Token<'a>, Range<usize>);
/// A part of the source and its replacement.
type Edit = (Range<usize>, &'static str);

/// `source` as Luau has to read it. What is not Lua 5.1 is left for the compiler to judge.
pub(crate) fn translate(source: &[u8]) -> Cow<'_, [u8]> {
    let Some((_, edits)) = edits(source) else { return source.into() };
    let (mut text, mut copied) = (Vec::with_capacity(source.len()), 0);
    for (place, replacement) in edits {
        text.extend_from_slice(&source[copied..place.start]);
        text.extend_from_slice(replacement.as_bytes());
        copied = place.end;
    }
    text.extend_from_slice(&source[copied..]);
    text.into()
}

/// The tokens of `source` and its edits in order; `None` if it certainly needs none.
fn edits(source: &[u8]) -> Option<(Vec<Placed<'_>>, Vec<Edit>)> {
    let has = |part: &str| memmem::find(source, part.as_bytes()).is_some();
    let may_differ = has("...") && has("arg") || ["\\x", "\\u", "\\z", "\0"].into_iter().any(has);
    if !may_differ {
        return None;
    }
    let tokens = placed_tokens(source)?;
    let mut edits = arg_declarations(&tokens).unwrap_or_default();
    for (token, place) in &tokens {
        if let (Token::String(text), b'"' | b'\'') = (token, source[place.start]) {
            add_escapes(text, place.start + 1, &mut edits);
        }
    }
    edits.sort_by_key(|(place, _)| place.start);
    Some((tokens, edits))
}

/// See [`Library::pitfalls`](crate::Library::pitfalls).
pub(crate) fn pitfalls(source: &[u8]) -> Vec<(usize, &'static str)> {
    const ESCAPE: &str =
        r"\x, \u and \z are plain letters in Lua 5.1: write a byte in decimal, as in \031";
    const ARG: &str = "in Lua 5.1, a function with `...` has its own `arg`, which hides an outer \
                       variable of that name: rename the outer one";
    let Some((tokens, edits)) = edits(source) else { return Vec::new() };
    // Where each variable with the name `arg` is mentioned, and whether that declares it.
    let mentions = tokens.windows(2).filter_map(|pair| match (pair[0].0, pair[1].0) {
        (Symbol(b'.' | b':'), _) => None,
        (before, Name(b"arg")) => Some((pair[1].1.start, before == Name(b"local"))),
        _ => None,
    });
    let mentions: Vec<(usize, bool)> = mentions.collect();
    let may_hide = |body: usize| {
        let earlier = mentions.partition_point(|(at, _)| *at < body);
        earlier > 0 && mentions.get(earlier).is_some_and(|(_, declares)| !declares)
    };
    let escape = edits.iter().find(|(_, text)| ["x", "u", "z"].contains(text));
    let arg =
        edits.iter().find(|(at, text)| [ARG_TABLE, ARG_NIL].contains(text) && may_hide(at.end));
    let line = |(place, _): &Edit| 1 + memchr::memchr_iter(b'\n', &source[..place.start]).count();
    let found = [(escape, ESCAPE), (arg, ARG)].into_iter();
    found.filter_map(|(edit, advice)| Some((line(edit?), advice))).collect()
}

/// Edits a quoted string that begins at `start`. In Lua 5.1, `\x`, `\u` and `\z` stand for the
/// letter, and a string may contain zero bytes.
fn add_escapes(text: &[u8], start: usize, edits: &mut Vec<Edit>) {
    let mut at = 0;
    while at < text.len() {
        let (length, replacement) = match &text[at..] {
            [b'\\', b'z', rest @ ..] if continues_on_next_line(rest) => (2, None),
            [b'\\', b'x', ..] => (2, Some("x")),
            [b'\\', b'u', ..] => (2, Some("u")),
            [b'\\', b'z', ..] => (2, Some("z")),
            [b'\\', 0, ..] => (2, Some("\\000")),
            [b'\\', ..] => (2, None),
            [0, ..] => (1, Some("\\000")),
            _ => (1, None),
        };
        edits.extend(replacement.map(|text| (start + at..start + at + length, text)));
        at += length;
    }
}

/// Whether a line ends after `\z`. That is an error in Lua 5.1, so Luau's meaning can stay.
fn continues_on_next_line(rest: &[u8]) -> bool {
    let mut blanks = rest.iter().take_while(|byte| byte.is_ascii_whitespace());
    blanks.any(|byte| matches!(byte, b'\n' | b'\r'))
}

/// A vararg function whose end has not been reached.
struct Vararg {
    /// The number of blocks around it.
    depth: usize,
    /// Where its body begins.
    body: usize,
    names_arg: bool,
    uses_ellipsis: bool,
}

/// Declares `arg` in the vararg functions that name it. As in Lua 5.1, it holds the extra arguments
/// unless the function uses `...`, in which case it is nil. Returns `None` if the blocks do not
/// match, as with Luau's `if` expressions.
fn arg_declarations(tokens: &[Placed<'_>]) -> Option<Vec<Edit>> {
    let (mut edits, mut open) = (Vec::new(), Vec::<Vararg>::new());
    let (mut depth, mut in_parameters) = (0_usize, false);
    let token = |at: usize| tokens.get(at).map(|(token, _)| *token);
    for (at, (current, place)) in tokens.iter().enumerate() {
        let before = token(at.wrapping_sub(1));
        match current {
            Name(b"function") => (depth, in_parameters) = (depth + 1, true),
            Symbol(b')') if in_parameters => {
                in_parameters = false;
                // A colon would begin one of Luau's return types.
                if before == Some(Ellipsis) && token(at + 1) != Some(Symbol(b':')) {
                    let (depth, body) = (depth.checked_sub(1)?, place.end);
                    open.push(Vararg { depth, body, names_arg: false, uses_ellipsis: false });
                }
            }
            _ if in_parameters => {}
            Name(b"do" | b"if") => depth += 1,
            Name(b"end") => {
                depth = depth.checked_sub(1)?;
                let ended = open.pop_if(|function| function.depth == depth);
                if let Some(Vararg { body, names_arg: true, uses_ellipsis, .. }) = ended {
                    edits.push((body..body, if uses_ellipsis { ARG_NIL } else { ARG_TABLE }));
                }
            }
            Name(b"arg") if !matches!(before, Some(Symbol(b'.' | b':'))) => {
                open.last_mut().into_iter().for_each(|function| function.names_arg = true);
            }
            Ellipsis => {
                open.last_mut().into_iter().for_each(|function| function.uses_ellipsis = true);
            }
            _ => {}
        }
    }
    if edits.iter().any(|(_, text)| *text == ARG_TABLE) {
        edits.push((0..0, KEEP_SELECT));
    }
    (depth == 0).then_some(edits)
}

#[cfg(test)]
mod tests {
    use super::{pitfalls, translate};

    #[test]
    fn other_scripts_are_unchanged() {
        for source in [
            "local function f(...) return args, t.arg, 'arg' end -- arg",
            "local function f(arg) return arg end return ...",
            "local arg = 1 local function f(...) return ... end return arg",
            r"return '\\x41\n\65', [[\x41]] -- '\x41'",
            "local function f(...) return if arg then 1 else 2 end",
            "local function f(...): number return arg end",
            "return 'a\\z\n  b'",
            "end end function(...) arg",
        ] {
            assert_eq!(*translate(source.as_bytes()), *source.as_bytes(), "{source}");
        }
    }

    #[test]
    fn pitfalls_have_their_lines() {
        let lines =
            |source: &str| Vec::from_iter(pitfalls(source.as_bytes()).iter().map(|it| it.0));
        assert_eq!(
            lines("local arg = 1\nlocal function f(...) return arg end\nf('\\x1f')"),
            [3, 2]
        );
        for harmless in [
            "local function f(...) return arg.n end",
            "local arg = 1 local function f(...) local arg = {...} return arg end",
            "return '\\031', '\0'",
        ] {
            assert!(lines(harmless).is_empty(), "{harmless}");
        }
    }

    #[test]
    fn strings_may_contain_zero_bytes() {
        assert_eq!(*translate(b"return '\x001\\\x002'"), *br"return '\0001\0002'");
    }
}
