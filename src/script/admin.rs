//! SCRIPT and FUNCTION with their subcommands.

use super::Scripting;
use super::edit::is_flush;
use super::payload::dump;
use super::running::Unkillable;
use crabcache_engine::engine::glob_match;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{FunctionOp, ScriptOp};
use scripts::{Library, Origin, Sha1};

const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";
const BUSY_SCRIPT: &str =
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
const BUSY: &str =
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.";
const UNKILLABLE: &str = "UNKILLABLE Sorry the script already executed write commands against the \
                          dataset. You can either wait the script termination or kill the server \
                          in a hard way using the SHUTDOWN NOSAVE command.";

impl Scripting {
    /// Executes a subcommand of SCRIPT, whose arguments follow both names.
    pub fn script_command<W: ReplyWriter>(&self, op: ScriptOp, args: Args<'_>, out: &mut W) {
        match op {
            ScriptOp::Load => match self.script(args.get(0), Origin::Loaded) {
                Ok(script) => out.bulk(script.sha1.to_string().as_bytes()),
                Err(text) => out.error(&text),
            },
            ScriptOp::Exists => {
                out.array(args.len());
                let known = self.known.lock();
                for name in args.iter() {
                    let exists = Sha1::parse(name).is_some_and(|sha1| known.contains(&sha1));
                    out.integer(i64::from(exists));
                }
            }
            ScriptOp::Flush if !is_flush(args) => {
                out.error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
            }
            ScriptOp::Flush => {
                self.flush();
                out.simple("OK");
            }
            ScriptOp::Show => match self.named(args.get(0)) {
                Some(script) => out.bulk(&script.source),
                None => out.error("NOSCRIPT No matching script."),
            },
            ScriptOp::Kill => self.kill(false, out),
        }
    }

    /// Executes a subcommand of FUNCTION, whose arguments follow both names.
    pub fn function_command<W: ReplyWriter>(&self, op: FunctionOp, args: Args<'_>, out: &mut W) {
        if let Some(edit) = self.edit(op, args) {
            return match edit.and_then(|edit| self.change(&edit)) {
                Ok(Some(name)) => out.bulk(name.as_bytes()),
                Ok(None) => out.simple("OK"),
                Err(text) => out.error(&text),
            };
        }
        match op {
            FunctionOp::List => self.list(args, out),
            FunctionOp::Stats => self.stats(out),
            FunctionOp::Kill => self.kill(true, out),
            FunctionOp::Dump => out.bulk(&dump(&self.libraries.all())),
            FunctionOp::Load | FunctionOp::Delete | FunctionOp::Flush | FunctionOp::Restore => {
                unreachable!("these are edits")
            }
        }
    }

    fn kill<W: ReplyWriter>(&self, is_function: bool, out: &mut W) {
        match self.running.kill(is_function) {
            Ok(()) => out.simple("OK"),
            Err(Unkillable::NotBusy) => out.error(NOT_BUSY),
            Err(Unkillable::Wrote) => out.error(UNKILLABLE),
            Err(Unkillable::OtherKind) => out.error(if is_function { BUSY_SCRIPT } else { BUSY }),
        }
    }

    fn list<W: ReplyWriter>(&self, args: Args<'_>, out: &mut W) {
        let (mut pattern, mut with_code) = (None, false);
        let mut words = args.iter();
        while let Some(word) = words.next() {
            if !with_code && word.eq_ignore_ascii_case(b"withcode") {
                with_code = true;
            } else if pattern.is_none() && word.eq_ignore_ascii_case(b"libraryname") {
                pattern = words.next();
                if pattern.is_none() {
                    return out.error("ERR library name argument was not given");
                }
            } else {
                let word = String::from_utf8_lossy(word);
                return out.error(&format!("ERR Unknown argument {word}"));
            }
        }
        let libraries = self.libraries.all();
        let wanted = |library: &&std::sync::Arc<Library>| {
            pattern.is_none_or(|pattern| glob_match(pattern, library.name.as_bytes()))
        };
        let libraries: Vec<_> = libraries.values().filter(wanted).collect();
        out.array(libraries.len());
        libraries.into_iter().for_each(|library| describe(library, with_code, out));
    }

    fn stats<W: ReplyWriter>(&self, out: &mut W) {
        out.map(2);
        out.bulk(b"running_script");
        match self.running.function() {
            None => out.null(),
            Some((what, time)) => {
                out.map(3);
                out.bulk(b"name");
                out.bulk(what.name.as_bytes());
                out.bulk(b"command");
                out.array(what.words().len());
                what.words().for_each(|word| out.bulk(word));
                out.bulk(b"duration_ms");
                out.integer(time.as_millis() as i64);
            }
        }
        let libraries = self.libraries.all();
        out.bulk(b"engines");
        out.map(1);
        out.bulk(b"LUA");
        out.map(2);
        out.bulk(b"libraries_count");
        out.integer(libraries.len() as i64);
        out.bulk(b"functions_count");
        out.integer(libraries.values().map(|library| library.functions.len() as i64).sum());
    }
}

/// Writes what FUNCTION LIST says of a library.
fn describe<W: ReplyWriter>(library: &Library, with_code: bool, out: &mut W) {
    out.map(if with_code { 4 } else { 3 });
    out.bulk(b"library_name");
    out.bulk(library.name.as_bytes());
    out.bulk(b"engine");
    out.bulk(b"LUA");
    out.bulk(b"functions");
    out.array(library.functions.len());
    for function in &library.functions {
        out.map(3);
        out.bulk(b"name");
        out.bulk(function.name.as_bytes());
        out.bulk(b"description");
        match &function.description {
            Some(text) => out.bulk(text),
            None => out.null(),
        }
        out.bulk(b"flags");
        out.set(function.flags.names().count());
        function.flags.names().for_each(|name| out.simple(name));
    }
    if with_code {
        out.bulk(b"library_code");
        out.bulk(&library.source);
    }
}
