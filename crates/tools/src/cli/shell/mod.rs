//! `crabcache cli`: runs commands from the arguments, from standard input or from a prompt.

mod completion;
mod history;
mod interrupt;
mod options;
mod output;
mod prompt;
mod request;
mod session;
mod state;

pub(super) use options::ShellOptions;

use super::WRONG_USE;
use crate::limits::SHELL_LINE_BYTES_MAX;
use history::HistoryFile;
use output::{Format, note};
use request::Request;
use session::{Failure, Session};
use state::State;
use std::io::{self, BufRead, IsTerminal, Read};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

/// Runs the commands. Without a prompt, the exit code is 1 if any of them failed.
pub(super) fn run(options: &ShellOptions) -> ExitCode {
    let (reason, code) = match options.endpoint() {
        Err(reason) => (reason, ExitCode::from(WRONG_USE)),
        Ok(endpoint) => match run_commands(options, State::new(endpoint, options.resp3)) {
            Ok(code) => return code,
            Err(reason) => (reason, ExitCode::FAILURE),
        },
    };
    note(&format!("crabcache: {reason}"));
    code
}

fn run_commands(options: &ShellOptions, state: State) -> Result<ExitCode, String> {
    let is_raw = options.raw || !(options.no_raw || io::stdout().is_terminal());
    let format = if is_raw { Format::Raw } else { Format::Readable };
    let mut session = Session::open(state, format).map_err(|failure| failure.to_string())?;
    if !options.command.is_empty() {
        run_one(&mut session, &from_arguments(options)?)?;
    } else if io::stdin().is_terminal() {
        let file = HistoryFile::in_home().filter(|_| !options.no_history);
        prompt::run(&mut session, file).map_err(|error| format!("the terminal failed: {error}"))?;
        return Ok(ExitCode::SUCCESS);
    } else {
        run_input(&mut session)?;
    }
    Ok(if session.has_error { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn from_arguments(options: &ShellOptions) -> Result<Request, String> {
    let mut words: Vec<_> = options.command.iter().map(|word| word.as_bytes().to_vec()).collect();
    if options.last_from_input {
        let mut last = Vec::new();
        read_input(|input| input.read_to_end(&mut last))?;
        words.push(last);
    }
    Ok(Request::new(words))
}

/// Runs a command without a prompt. A reader that has seen enough, such as `head`, is no failure.
fn run_one(session: &mut Session, request: &Request) -> Result<(), String> {
    match session.run(request) {
        Err(Failure::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result.map_err(|failure| failure.to_string()),
    }
}

/// Runs a command for each line, until one gets no reply.
fn run_input(session: &mut Session) -> Result<(), String> {
    for number in 1_u64.. {
        let mut line = Vec::new();
        if read_input(|input| input.read_until(b'\n', &mut line))? == 0 {
            break;
        }
        let result = match Request::parse(&line) {
            Ok(request) if request.words.is_empty() => continue,
            Ok(request) if request.has_word(0, "quit") || request.has_word(0, "exit") => break,
            Ok(request) => session.run(&request),
            Err(reason) => Err(Failure::NotSent(reason)),
        };
        result.map_err(|failure| format!("line {number}: {failure}"))?;
    }
    Ok(())
}

/// Calls `read` with standard input, and returns the number of bytes that it has read.
fn read_input(read: impl FnOnce(&mut dyn BufRead) -> io::Result<usize>) -> Result<usize, String> {
    match read(&mut io::stdin().lock().take(SHELL_LINE_BYTES_MAX as u64)) {
        Ok(SHELL_LINE_BYTES_MAX) => Err("a command on standard input is too long".into()),
        count => count.map_err(|error| format!("cannot read standard input: {error}")),
    }
}
