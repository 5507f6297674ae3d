//! The `crabcache` command.

use crabcache::worker::Allocator;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    crabcache::cli::main()
}
