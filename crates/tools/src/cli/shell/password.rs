//! Reads the password for `--askpass` from standard input, which does not echo it on a terminal.
//! `rpassword` would show its prompt before it turns the echo off, and so reveal a quick answer.

use crate::limits::SHELL_PASSWORD_BYTES_MAX;
use nix::sys::termios::{self, LocalFlags, SetArg, SpecialCharacterIndices, Termios};
use std::io::{self, IsTerminal, Read, Write};

const CTRL_C: u8 = 3;

/// Reads one line, and leaves the rest of standard input for commands.
pub(super) fn ask(input: impl Read) -> Result<Vec<u8>, String> {
    let read = || match io::stdin().is_terminal() {
        // The decoder of `input` would wait for three bytes, to look for a byte-order mark.
        true => HiddenInput::begin().and_then(|_hidden| first_line(io::stdin())),
        false => first_line(input),
    };
    match read().map_err(|error| format!("cannot read the password: {error}"))? {
        line if (1..=SHELL_PASSWORD_BYTES_MAX).contains(&line.len()) => Ok(line),
        _ => Err(format!("the password must have 1 to {SHELL_PASSWORD_BYTES_MAX} bytes")),
    }
}

fn first_line(input: impl Read) -> io::Result<Vec<u8>> {
    let (mut input, mut line, mut byte) =
        (input.take(SHELL_PASSWORD_BYTES_MAX as u64 + 2), vec![], [0]);
    while input.read(&mut byte)? == 1 && byte != *b"\n" {
        if byte == [CTRL_C] && io::stdin().is_terminal() {
            return Err(io::Error::other("interrupted"));
        }
        line.extend(byte);
    }
    line.pop_if(|last| *last == b'\r');
    Ok(line)
}

/// Shows the prompt, and restores these settings of the terminal when it is dropped.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> io::Result<HiddenInput> {
        let before = termios::tcgetattr(io::stdin())?;
        // Ctrl-C ends the line instead of the process, which would leave the echo off.
        let mut hidden = before.clone();
        hidden.local_flags -= LocalFlags::ECHO | LocalFlags::ISIG;
        hidden.control_chars[SpecialCharacterIndices::VEOL as usize] = CTRL_C;
        termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &hidden)?;
        let _ = write!(io::stderr(), "Password: ");
        Ok(HiddenInput(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0);
        let _ = writeln!(io::stderr());
    }
}
