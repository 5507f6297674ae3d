//! The language of scripts and functions: Redis's Lua API on Luau, for EVAL, SCRIPT, FUNCTION and
//! FCALL. Pure: it knows no engine, socket, file or clock. The caller gives it a [`Host`] that
//! executes the commands of a script, and decides by a closure when a script has to stop.
//!
//! ```
//! use scripts::{Bounds, Host, Reply, Runtime, Script};
//! use std::ops::ControlFlow;
//!
//! struct Echo;
//! impl Host for Echo {
//!     fn call(&mut self, args: &[&[u8]]) -> Reply {
//!         Reply::Bulk(args.join(&b' '))
//!     }
//!     fn log(&mut self, _level: u8, _text: &[u8]) {}
//!     fn now_ms(&self) -> u64 {
//!         0
//!     }
//!     fn set_resp(&mut self, _version: u8) {}
//! }
//!
//! let mut runtime = Runtime::new(Bounds::default(), || ControlFlow::Continue(())).unwrap();
//! let script = Script::compile(b"return redis.call('GET', KEYS[1])").unwrap();
//! let reply = runtime.eval(&mut Echo, &script, &[b"key"], &[]);
//! assert_eq!(reply, Reply::Bulk(b"GET key".to_vec()));
//! ```

// Luau stops a script by an exception, which passes through functions of this crate.
#[cfg(panic = "abort")]
compile_error!("a stopped script would end the process: build with panic = \"unwind\"");

mod budget;
mod cache;
mod compiler;
mod dialect;
mod environment;
mod foreign;
mod functions;
mod header;
mod host;
mod libraries;
mod limits;
mod loaded;
mod number;
mod runtime;
mod script;
mod stack;
mod state;
mod tokens;

pub use cache::{Origin, Scripts};
pub use foreign::ForeignServer;
pub use functions::{Function, Library};
pub use header::Flags;
pub use host::{Host, Reply};
pub use limits::{
    Bounds, CACHE_BYTES_MAX, CACHE_SCRIPTS_MAX, DEPTH_MAX, LOADED_MAX, REPLY_BYTES_MAX,
    RUN_BYTES_MAX, SOURCE_BYTES_MAX,
};
pub use runtime::Runtime;
pub use script::{Script, Sha1};
pub use tokens::{Token, tokens};
