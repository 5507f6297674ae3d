//! The bounds of scripts. Numbers only.

/// Memory that one run may use, beyond the code of scripts and libraries. The variables of all
/// libraries in a runtime count against the limit of each function. Garbage does not count, and may
/// briefly take as much again.
pub const RUN_BYTES_MAX: usize = 64 << 20;

/// Growth of a runtime after which it reports its memory and adjusts its allocator's limit.
pub(crate) const MEMORY_CHECK_BYTES: usize = 1 << 20;
/// What a run may allocate between two checks, however little space its host has.
pub(crate) const STEP_BYTES_MIN: usize = 4 * MEMORY_CHECK_BYTES;
/// Garbage may take this part of the space that the host has.
pub(crate) const GARBAGE_STEP_PART: usize = 4;

/// Most results of a function of `cmsgpack` or `struct`, as in Lua 5.1.
pub(crate) const VALUES_MAX: usize = 8000;

/// Largest buffer for the output of `cjson`, `cmsgpack` and `struct` that a runtime keeps.
pub(crate) const OUTPUT_BYTES_KEPT_MAX: usize = 64 << 10;

/// Longest message of an error that ends a run. The rest is cut off.
pub(crate) const ERROR_BYTES_MAX: usize = 1 << 20;

/// Most `..` in a source that is compiled with constant folding. Each may add a constant of 4 KiB.
pub(crate) const FOLDED_CONCATENATIONS_MAX: usize = 1024;

/// Most bytes of the names and descriptions of a library's functions, …
pub(crate) const REGISTRATION_BYTES_MAX: usize = SOURCE_BYTES_MAX;
/// … where each function counts this much more. It is less than the source that registers one.
pub(crate) const FUNCTION_OVERHEAD_BYTES: usize = 24;

/// Longest source of a script or library. Compiling cannot be interrupted.
pub const SOURCE_BYTES_MAX: usize = 1 << 20;

/// Longest reply of a script, and longest text that cjson and cmsgpack write.
pub const REPLY_BYTES_MAX: usize = 64 << 20;

/// How deep a script's reply, and what cmsgpack reads, may be nested.
pub const DEPTH_MAX: usize = 128;

/// Scripts that a node knows by their SHA-1, and the bytes of their sources and code.
pub const CACHE_SCRIPTS_MAX: usize = 4096;
/// See [`CACHE_SCRIPTS_MAX`].
pub const CACHE_BYTES_MAX: usize = 16 << 20;

/// Scripts that a [`Runtime`](crate::Runtime) keeps ready to run. When there are more, it forgets
/// all and loads again what is used.
pub const LOADED_MAX: usize = 1024;
/// The bytes of their code.
pub(crate) const LOADED_BYTES_MAX: usize = 8 << 20;

/// Memory of ended runs that a runtime keeps, …
pub(crate) const GARBAGE_BYTES_MAX: usize = 4 << 20;
/// … and the least for which it collects garbage. So little stays in the processor's cache.
pub(crate) const GARBAGE_BYTES_MIN: usize = 256 << 10;

/// Most keys and arguments after which their tables are used again: emptying long ones takes long.
pub(crate) const LISTS_KEPT_MAX: usize = 256;

/// Length of a text times that of a long repeated set, from which functions of `string` refuse a
/// pattern. It is a few milliseconds' work.
pub(crate) const SEARCH_STEPS_MAX: usize = 1 << 24;

/// Total size of a table's values up to which `table.sort` compares them without a function that
/// can be interrupted, …
pub(crate) const QUICK_SORT_BYTES_MAX: usize = 1 << 20;
/// … where each value counts this much more than its length.
pub(crate) const SORTED_VALUE_BYTES: usize = 32;

/// Longest result of `string.format` that is written without Luau's general code.
pub(crate) const FORMATTED_BYTES_MAX: usize = 256;

/// Longest repeated set, as in `[a-z]+`, that a pattern may apply to a string of any length. It is
/// enough to list every printable ASCII character.
pub(crate) const REPEATED_SET_BYTES_MAX: usize = 128;

/// Steps of a function of ours after which it asks whether the script has to stop.
pub(crate) const STEPS_UNCHECKED_MAX: u32 = 256;
/// Bytes of a long string that are escaped in one step.
pub(crate) const STEP_BYTES_MAX: usize = 4096;

/// What a [`Runtime`](crate::Runtime) allows each run.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Memory of a run, in bytes.
    pub run_bytes_max: usize,
    /// Length of its reply, in bytes.
    pub reply_bytes_max: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { run_bytes_max: RUN_BYTES_MAX, reply_bytes_max: REPLY_BYTES_MAX }
    }
}

const _: () = assert!(SOURCE_BYTES_MAX <= CACHE_BYTES_MAX);
