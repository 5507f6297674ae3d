//! What a script needs from outside: someone who executes commands, and their replies.

/// Executes what a script asks for. It lives as long as one run.
pub trait Host {
    /// Executes a command: its name and arguments. Errors are [`Reply::Error`] with their code,
    /// as in `ERR text`.
    fn call(&mut self, args: &[&[u8]]) -> Reply;

    /// Bytes by which the run may exceed its [`Bounds`](crate::Bounds) from now on. It is requested
    /// at the start and after each command, so that a script that has written can finish.
    fn extra_bytes(&mut self) -> usize {
        0
    }

    /// Makes space for a run whose values have grown by `bytes`, and returns how much it may
    /// allocate before it asks again. With `None` it fails for lack of memory.
    fn reserve(&mut self, bytes: usize) -> Option<usize> {
        let _ = bytes;
        Some(usize::MAX)
    }

    /// Whether the script's user may run a command; `None` if there is no such command, or it has
    /// the wrong number of arguments.
    fn permits(&mut self, args: &[&[u8]]) -> Option<bool> {
        let _ = args;
        Some(true)
    }

    /// Writes to the log of the node. Levels are 0 (debug) to 3 (warning).
    fn log(&mut self, level: u8, text: &[u8]);

    /// Milliseconds since the Unix epoch. The same during all of a run.
    fn now_ms(&self) -> u64;

    /// Where `math.random` begins, which should differ from run to run.
    fn seed(&mut self) -> u32 {
        0
    }

    /// The script wants replies of commands in the form of RESP2 or RESP3 from now on. A run
    /// starts with 2.
    fn set_resp(&mut self, version: u8);
}

/// A reply of a command, or of a script.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A status, as `OK`.
    Simple(Vec<u8>),
    /// An error with its code.
    Error(Vec<u8>),
    /// An integer.
    Integer(i64),
    /// A string.
    Bulk(Vec<u8>),
    /// No value.
    Null,
    /// Values in order.
    Array(Vec<Reply>),
    /// Keys with their values.
    Map(Vec<(Reply, Reply)>),
    /// Values without order.
    Set(Vec<Reply>),
    /// A number with a fraction.
    Double(f64),
    /// True or false.
    Boolean(bool),
    /// The digits of an integer of any length.
    BigNumber(Vec<u8>),
    /// Text with its format, as `txt`.
    Verbatim {
        /// Three letters.
        format: [u8; 3],
        /// The text.
        text: Vec<u8>,
    },
}

impl Reply {
    /// An error; `text` begins with its code.
    pub fn error(text: impl Into<String>) -> Self {
        Self::Error(text.into().into_bytes())
    }
}
