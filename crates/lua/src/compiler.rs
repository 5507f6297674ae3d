//! Compiles source text in memory that is proportional to its length.
//!
//! Luau's compiler allocates outside a runtime's memory limit and cannot be interrupted. Its
//! optimiser copies constant strings wherever they are concatenated or interpolated, so a short
//! source can expand to gigabytes. Sources that could do so are compiled without optimisation.

use std::borrow::Cow;

use memchr::memmem;
use mlua::Error;
use mlua::chunk::Compiler;

use crate::dialect::translate;
use crate::limits::{FOLDED_CONCATENATIONS_MAX, SOURCE_BYTES_MAX};

/// Luau's optimisation levels. The next one also inlines functions and unrolls loops.
const UNOPTIMISED: u8 = 0;
const OPTIMISED: u8 = 1;

/// A character that is valid only in strings and comments.
const MASK: u8 = b'$';

/// Compiles `text`. Errors begin with `name` and the line.
pub(crate) fn compile(text: &[u8], name: &str) -> Result<Vec<u8>, String> {
    if text.len() > SOURCE_BYTES_MAX {
        return Err(format!("{name}: longer than {SOURCE_BYTES_MAX} bytes"));
    }
    compile_luau(&translate(text), name)
}

/// Compiles text that has been translated from Lua 5.1.
pub(crate) fn compile_luau(text: &[u8], name: &str) -> Result<Vec<u8>, String> {
    let text = without_directives(text);
    let code = level(&text).and_then(|level| compile_at(level, &text));
    code.map_err(|message| format!("{name}:{message}"))
}

/// Disables comments such as `--!optimize 2`, which count only before the first statement.
fn without_directives(text: &[u8]) -> Cow<'_, [u8]> {
    match memmem::find(text, b"--!") {
        Some(_) => [b"do end ", text].concat().into(),
        None => text.into(),
    }
}

/// The optimisation level that is safe for `text`.
fn level(text: &[u8]) -> Result<u8, String> {
    // The attribute `@native` overrides the level. It is a syntax error in Lua 5.1 too.
    if memmem::find(text, b"native").is_some() {
        check_only_quoted(b'@', text)?;
    }
    let may_expand = memmem::find_iter(text, b"..").count() > FOLDED_CONCATENATIONS_MAX
        || check_only_quoted(b'`', text).is_err();
    Ok(if may_expand { UNOPTIMISED } else { OPTIMISED })
}

/// Fails if `character` occurs outside strings and comments. May also report other syntax errors.
fn check_only_quoted(character: u8, text: &[u8]) -> Result<(), String> {
    if !text.contains(&character) {
        return Ok(());
    }
    let mask = |byte: &u8| if *byte == character { MASK } else { *byte };
    let quoted = |byte: u8| format!("'{}'", char::from(byte));
    compile_at(UNOPTIMISED, &text.iter().map(mask).collect::<Vec<u8>>())
        .map(drop)
        .map_err(|message| message.replace(&quoted(MASK), &quoted(character)))
}

fn compile_at(level: u8, text: &[u8]) -> Result<Vec<u8>, String> {
    // Inlined, this function would be Luau's, which takes a base.
    let compiler = Compiler::new().add_disabled_builtin("math.log");
    compiler.set_optimization_level(level).compile(text).map_err(|error| match error {
        Error::SyntaxError { message, .. } => message,
        other => format!(" {other}"),
    })
}

#[cfg(test)]
mod tests {
    use super::{OPTIMISED, UNOPTIMISED, compile, level};

    #[test]
    fn ordinary_scripts_are_optimised() {
        for source in [
            "return KEYS[1] .. ':' .. ARGV[1]",
            "-- Returns `1`.\nreturn '`{x}`'",
            "return 'user@native.example' -- @native",
        ] {
            assert_eq!(level(source.as_bytes()), Ok(OPTIMISED), "{source}");
        }
        assert_eq!(level(b"return `{1}`"), Ok(UNOPTIMISED));
    }

    #[test]
    fn constants_do_not_multiply_in_the_code() {
        let constant = format!("local a = '{}' ", "x".repeat(2000));
        let sums: String = (0..20_000).map(|i| format!("f(a .. '{i}') ")).collect();
        let loops: String =
            (0..500).map(|i| format!("for i = 1, 9 do f(a .. type(i) .. '{i}') end ")).collect();
        let plain = compile(format!("{constant}{loops}").as_bytes(), "test").unwrap();
        for source in [
            format!("{constant}{sums}"),
            format!("--!optimize 1\n{constant}{sums}"),
            format!("-- first\n--!native\n{constant}{sums}"),
            format!("{constant}return `{}`", "{a}".repeat(200)),
        ] {
            let code = compile(source.as_bytes(), "test").unwrap();
            assert!(code.len() < 5 * source.len(), "{} bytes: {}", code.len(), &source[..30]);
        }
        let unrolled = compile(format!("--!optimize 2\n{constant}{loops}").as_bytes(), "test");
        assert_eq!(unrolled.unwrap().len(), plain.len());
    }

    #[test]
    fn the_native_attribute_is_a_syntax_error() {
        for source in ["@native function f() end", "@[native] function f() end"] {
            let error = compile(source.as_bytes(), "test").unwrap_err();
            assert!(error.starts_with("test:1:") && error.contains("'@'"), "{error}");
        }
    }
}
