//! Bounds of commands whose reply or work can be much larger than the data that they read.

/// Most names that COMMAND INFO and COMMAND DOCS accept.
pub const COMMAND_NAMES_MAX: usize = 1024;
