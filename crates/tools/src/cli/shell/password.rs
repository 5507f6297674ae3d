//! Reads the password for `--askpass` from the terminal without showing it, or from standard input.

use crate::limits::SHELL_PASSWORD_BYTES_MAX;
use std::io::{self, BufRead, IsTerminal};

/// Reads one line, and leaves the rest of standard input for commands.
pub(super) fn ask(input: impl BufRead) -> Result<Vec<u8>, String> {
    let line = match io::stdin().is_terminal() {
        true => rpassword::prompt_password("Password: ").map(String::into_bytes),
        false => first_line(input),
    };
    match line.map_err(|error| format!("cannot read the password: {error}"))? {
        line if (1..=SHELL_PASSWORD_BYTES_MAX).contains(&line.len()) => Ok(line),
        _ => Err(format!("the password must have 1 to {SHELL_PASSWORD_BYTES_MAX} bytes")),
    }
}

fn first_line(input: impl BufRead) -> io::Result<Vec<u8>> {
    let mut lines = input.take(SHELL_PASSWORD_BYTES_MAX as u64 + 2).split(b'\n');
    let mut line = lines.next().transpose()?.unwrap_or_default();
    line.pop_if(|last| *last == b'\r');
    Ok(line)
}
