//! Reads the password for `--askpass` from standard input, which does not echo it on a terminal.

use crate::limits::SHELL_PASSWORD_BYTES_MAX;
use std::io::{self, IsTerminal, Read, Write};

const CTRL_C: u8 = 3;

/// Reads one line, and leaves the rest of standard input for commands.
pub(super) fn ask(input: impl Read) -> Result<Vec<u8>, String> {
    let read = || {
        let _hidden = io::stdin().is_terminal().then(HiddenInput::begin).transpose()?;
        read_line(input)
    };
    read().map_err(|error| format!("cannot read the password: {error}"))
}

fn read_line(mut input: impl Read) -> io::Result<Vec<u8>> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while input.read(&mut byte)? == 1 && byte != *b"\n" {
        match byte {
            [CTRL_C] => return Err(io::Error::other("interrupted")),
            _ if line.len() == SHELL_PASSWORD_BYTES_MAX => {
                return Err(io::Error::other("it is too long"));
            }
            _ => line.extend(byte),
        }
    }
    line.pop_if(|last| *last == b'\r');
    if line.is_empty() { Err(io::Error::other("it is empty")) } else { Ok(line) }
}

/// Shows the prompt, and restores these settings of the terminal when it is dropped.
struct HiddenInput(libc::termios);

impl HiddenInput {
    fn begin() -> io::Result<HiddenInput> {
        // SAFETY: The structure consists of integers, for which zero is valid.
        let mut before: libc::termios = unsafe { std::mem::zeroed() };
        // SAFETY: The pointer refers to a local value.
        if unsafe { libc::tcgetattr(libc::STDIN_FILENO, &raw mut before) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // Ctrl-C ends the line instead of the process, which would leave the echo off.
        let mut hidden = before;
        hidden.c_lflag &= !(libc::ECHO | libc::ISIG);
        hidden.c_cc[libc::VEOL] = CTRL_C;
        configure_terminal(&hidden)?;
        let _ = write!(io::stderr(), "Password: ");
        Ok(HiddenInput(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        let _ = configure_terminal(&self.0);
        let _ = writeln!(io::stderr());
    }
}

fn configure_terminal(settings: &libc::termios) -> io::Result<()> {
    // SAFETY: The pointer comes from a reference.
    match unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, settings) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
