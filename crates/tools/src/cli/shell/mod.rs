//! `crabcache cli`: runs commands from the arguments, from standard input or from a prompt.

mod alternatives;
mod completion;
mod history;
mod interrupt;
mod options;
mod output;
mod password;
mod pipe;
mod prompt;
mod request;
mod session;
mod state;

pub use alternatives::redis_cli_advice;
pub(super) use options::ShellOptions;

use super::WRONG_USE;
use super::client::{ClientError, Endpoint, Frame, exchange_within_rate};
use crate::limits::{SHELL_LINE_BYTES_MAX, SHELL_PIPELINE_BYTES_MAX, SHELL_SCAN_COUNT};
use crabcache_common::config::text;
use history::HistoryFile;
use output::{Format, note};
use request::Request;
use session::{Failure, Session};
use state::State;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::ExitCode;
use std::thread;

/// Standard input, from which the password, the commands and the value of `-x` are read.
type Input = BufReader<Box<dyn Read>>;

/// Runs the commands. Without a prompt, the exit code is 1 if any of them failed.
pub(super) fn run(options: &ShellOptions) -> ExitCode {
    // The value of -x is binary, even if it starts like a byte-order mark.
    let source: Box<dyn Read> = match options.last_from_input && !options.askpass {
        true => Box::new(io::stdin()),
        false => Box::new(text::decoder(io::stdin())),
    };
    let mut input = BufReader::with_capacity(SHELL_PIPELINE_BYTES_MAX, source);
    let (reason, code) = match options.endpoint(&mut input) {
        Err(reason) => (reason, ExitCode::from(WRONG_USE)),
        Ok(endpoint) => match run_commands(options, endpoint, &mut input) {
            Ok(code) => return code,
            Err(reason) => (reason, ExitCode::FAILURE),
        },
    };
    note(&format!("crabcache: {reason}"));
    code
}

fn run_commands(
    options: &ShellOptions,
    endpoint: Endpoint,
    input: &mut Input,
) -> Result<ExitCode, String> {
    let is_raw = options.raw || !(options.no_raw || io::stdout().is_terminal());
    let format = match is_raw {
        _ if options.json => Format::Json,
        true => Format::Raw,
        false => Format::Readable,
    };
    let mut state = State::new(endpoint, options.is_resp3(), options.forwards());
    state.is_for_one_node = options.one_node;
    let mut session = Session::open(state, format).map_err(|failure| failure.to_string())?;
    if options.scan {
        until_output_closes(scan(&mut session, options, format))?;
    } else if options.pipe {
        let mut client = session.take_client().map_err(|failure| failure.to_string())?;
        session.has_error = pipe::run(&mut client, &session, input)?;
    } else if !options.command.is_empty() || options.eval.is_some() {
        until_output_closes(repeat(&mut session, &from_arguments(options, input)?, options))?;
    } else if io::stdin().is_terminal() {
        let file = HistoryFile::in_home().filter(|_| !options.no_history);
        prompt::run(&mut session, file).map_err(|error| format!("the terminal failed: {error}"))?;
        return Ok(ExitCode::SUCCESS);
    } else {
        run_input(&mut session, input, options.stop_on_error)?;
    }
    Ok(if session.has_error { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn from_arguments(options: &ShellOptions, input: &mut Input) -> Result<Request, String> {
    let mut words: Vec<_> = options.command.iter().map(|word| word.as_bytes().to_vec()).collect();
    if let Some(path) = &options.eval {
        let keys = words.iter().position(|word| word == b",");
        keys.into_iter().for_each(|comma| drop(words.remove(comma)));
        let keys = keys.unwrap_or(words.len()).to_string();
        words.splice(..0, [b"EVAL".to_vec(), read_script(path)?, keys.into_bytes()]);
    }
    if options.last_from_input {
        let mut last = Vec::new();
        read_input(input, |input| input.read_to_end(&mut last))?;
        words.push(last);
    }
    Ok(Request::new(words))
}

fn read_script(path: &Path) -> Result<Vec<u8>, String> {
    let mut script = Vec::new();
    let mut read =
        |file: File| text::decoder(file).take(SHELL_LINE_BYTES_MAX as u64).read_to_end(&mut script);
    match File::open(path).and_then(&mut read) {
        Ok(SHELL_LINE_BYTES_MAX) => Err(format!("{}: the script is too long", path.display())),
        Ok(_) => Ok(script),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// A reader that has seen enough, such as `head`, is no failure.
fn until_output_closes(result: Result<(), Failure>) -> Result<(), String> {
    match result {
        Err(Failure::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result.map_err(|failure| failure.to_string()),
    }
}

/// Runs a command once, or as often as `-r` says.
fn repeat(session: &mut Session, request: &Request, options: &ShellOptions) -> Result<(), Failure> {
    let times = u64::try_from(options.repeat.unwrap_or(1)).unwrap_or(u64::MAX);
    for round in 0..times {
        options.interval.filter(|_| round > 0).into_iter().for_each(thread::park_timeout);
        session.run(request)?;
        if session.has_error && options.stop_on_error {
            break;
        }
    }
    Ok(())
}

/// Prints each key that SCAN returns as if it were a reply.
fn scan(session: &mut Session, options: &ShellOptions, format: Format) -> Result<(), Failure> {
    let failure = |error: ClientError| Failure::Scan(session::describe(error));
    let (mut client, mut cursor) = (session.take_client()?, b"0".to_vec());
    let count = options.count.unwrap_or(SHELL_SCAN_COUNT).to_string();
    let pattern = options.pattern.as_ref().map_or(b"*".as_slice(), |it| it.as_bytes());
    loop {
        let words = [b"SCAN", &cursor[..], b"MATCH", pattern, b"COUNT", count.as_bytes()];
        let page = match exchange_within_rate(&mut client, &words).map_err(failure)? {
            Frame::List(_, page) => <[Frame; 2]>::try_from(page).ok(),
            Frame::Error(text) => return Err(failure(ClientError::Refused(text))),
            _ => None,
        };
        let Some([Frame::Bulk(next), Frame::List(_, keys)]) = page else {
            return Err(failure(ClientError::Protocol));
        };
        keys.iter().try_for_each(|key| format.print(key, false))?;
        if next == b"0" {
            return Ok(());
        }
        cursor = next;
        options.interval.into_iter().for_each(thread::park_timeout);
    }
}

/// Runs a command for each line, until one gets no reply.
fn run_input(session: &mut Session, input: &mut Input, stop_on_error: bool) -> Result<(), String> {
    for number in 1_u64.. {
        let mut line = Vec::new();
        if read_input(input, |input| input.read_until(b'\n', &mut line))? == 0 {
            break;
        }
        let result = match Request::parse(&line) {
            Ok(request) if request.words.is_empty() => continue,
            Ok(request) if request.has_word(0, "quit") || request.has_word(0, "exit") => break,
            Ok(request) => session.run(&request),
            Err(reason) => Err(Failure::NotSent(reason)),
        };
        result.map_err(|failure| format!("line {number}: {failure}"))?;
        if session.has_error && stop_on_error {
            break;
        }
    }
    Ok(())
}

/// Calls `read` with standard input, and returns the number of bytes that it has read.
fn read_input(
    input: &mut Input,
    read: impl FnOnce(&mut dyn BufRead) -> io::Result<usize>,
) -> Result<usize, String> {
    match read(&mut input.take(SHELL_LINE_BYTES_MAX as u64)) {
        Ok(SHELL_LINE_BYTES_MAX) => Err("a command on standard input is too long".into()),
        count => count.map_err(|error| format!("cannot read standard input: {error}")),
    }
}
