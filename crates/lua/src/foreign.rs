//! Imitates how Redis and Valkey load a library. They run its top level with hardly any globals,
//! and do not start from an RDB file that has a library which fails there.

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Lua, Table};

use crate::compiler::compile_luau;
use crate::dialect::{KEEP_SELECT, translate};
use crate::tokens::{Token, placed_tokens};

/// Another server that runs function libraries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignServer {
    /// Redis 8.8.
    Redis,
    /// Valkey 9.1.
    Valkey,
}

/// The globals of a library's top level on that server.
pub(crate) fn globals(lua: &Lua, server: ForeignServer) -> mlua::Result<Table> {
    let code = Compiler::new().set_debug_level(0).compile(include_str!("foreign.luau"))?;
    let chunk = lua.load(&code).set_name("=prelude").set_mode(ChunkMode::Binary);
    let globals: Table = chunk.call(server == ForeignServer::Valkey)?;
    globals.raw_get::<Table>("redis")?.set_readonly(true);
    globals.set_readonly(true);
    Ok(globals)
}

/// Compiles the code of a library for [`globals`].
pub(crate) fn compile(text: &[u8]) -> Result<Vec<u8>, String> {
    let text = translate(text);
    // Those globals have no `select`, but the name that this statement would declare.
    let text = text.strip_prefix(KEEP_SELECT.as_bytes()).unwrap_or(&text);
    let mut code = with_checked_loops(text);
    // Only Luau's `format` knows `%*`. `%?` is invalid there too, and also valid in a pattern.
    for at in memchr::memmem::find_iter(&code, b"%*").collect::<Vec<_>>() {
        code[at + 1] = b'?';
    }
    compile_luau(&code, "user_function")
}

/// Passes the values of each `for … in` through a function that refuses a table. Luau iterates over
/// one, but Lua 5.1 tries to call it.
fn with_checked_loops(source: &[u8]) -> Vec<u8> {
    let (mut text, mut copied) = (Vec::new(), 0);
    // The number of open blocks, now and at each `in` whose `do` has not been reached.
    let (mut depth, mut loops) = (0_usize, Vec::new());
    for (token, place) in placed_tokens(source).unwrap_or_default() {
        let mut insert = |at: usize, addition: &str| {
            text.extend_from_slice(&source[copied..at]);
            text.extend_from_slice(addition.as_bytes());
            copied = at;
        };
        match token {
            Token::Name(b"in") => {
                loops.push(depth);
                insert(place.end, " __checked_iterator(");
            }
            Token::Name(b"do") => {
                if loops.pop_if(|outer| *outer == depth).is_some() {
                    insert(place.start, ") ");
                }
                depth += 1;
            }
            Token::Name(b"function" | b"if") => depth += 1,
            Token::Name(b"end") => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    text.extend_from_slice(&source[copied..]);
    text
}
