//! `--pipe`: sends the commands of standard input in pipelines, and counts their replies.

use super::Input;
use super::output::note;
use super::request::Request;
use super::session::{Session, describe, request_forwarding};
use crate::cli::client::{Client, ClientError, Frame, ListKind, read_frame};
use crate::cli::say;
use crate::limits::{SHELL_LINE_BYTES_MAX, SHELL_PIPELINE_BYTES_MAX};
use std::io::{self, BufRead, ErrorKind, Read};

const NO_EXEC: &str = "the input ends without EXEC, so the last transaction was not executed";

/// The commands that were sent, and their replies.
#[derive(Default)]
struct Counts {
    commands: u64,
    replies: u64,
    errors: u64,
}

/// Sends all commands, or those before an invalid one. Returns whether any reply was an error.
pub(super) fn run(
    client: &mut Client,
    session: &Session,
    input: &mut Input,
) -> Result<bool, String> {
    let mut counts = Counts::default();
    let sent = send_all(client, session, input, &mut counts);
    if sent == Ok(None) {
        say("All data transferred. Waiting for the last reply...");
    }
    let result = sent.and_then(|invalid| receive(client, &mut counts).map(|()| invalid));
    if result == Ok(None) {
        say("Last reply received from server.");
    }
    let Counts { commands, replies, errors } = counts;
    say(&format!("errors: {errors}, replies: {replies}"));
    match result {
        Ok(None) => Ok(errors > 0),
        Ok(Some(reason)) => Err(format!("command {}: {reason}", commands + 1)),
        Err(reason) => Err(format!(
            "{reason}. Commands {} to {commands} may or may not have been executed",
            replies + 1
        )),
    }
}

/// Returns what is wrong with the first command that was not sent, if any.
fn send_all(
    client: &mut Client,
    session: &Session,
    input: &mut Input,
    counts: &mut Counts,
) -> Result<Option<String>, String> {
    let mut pipeline_bytes = 0;
    let (mut is_refused, mut may_be_spread) = (session.is_forwarding_refused, session.is_spread());
    let (mut is_queueing, mut has_new_scope) = (false, false);
    loop {
        let request = match next_request(input) {
            Ok(Some(request)) => request,
            Ok(None) => return Ok(is_queueing.then(|| NO_EXEC.to_owned())),
            Err(reason) => return Ok(Some(reason)),
        };
        if !request.words.is_empty() {
            let words: Vec<_> = request.words.iter().map(Vec::as_slice).collect();
            counts.commands += 1;
            // With the length and the line ends of each word.
            pipeline_bytes += words.iter().map(|word| word.len() + 8).sum::<usize>();
            if let Err(error) = client.queue(&words) {
                // A server that refuses a large value replies before it closes the connection.
                let _ = receive(client, counts);
                return Err(describe(error));
            }
        }
        match request.name() {
            "multi" => is_queueing = true,
            "exec" | "discard" | "reset" => is_queueing = false,
            "select" => may_be_spread |= request.has_word(1, "0"),
            _ => {}
        }
        has_new_scope |= request.changes_scope();
        if is_refused && has_new_scope && !is_queueing {
            receive(client, counts)?;
            match request_forwarding(client, may_be_spread) {
                Ok(is_accepted) => (is_refused, has_new_scope) = (!is_accepted, false),
                Err(error) => return Ok(Some(format!("not sent: {}", describe(error)))),
            }
        }
        // Commands must not wait here for a slow writer of the input.
        if pipeline_bytes >= SHELL_PIPELINE_BYTES_MAX || input.buffer().is_empty() {
            receive(client, counts)?;
            pipeline_bytes = 0;
        }
    }
}

/// Waits for the replies of all queued commands, and prints the errors among them.
fn receive(client: &mut Client, counts: &mut Counts) -> Result<(), String> {
    let sent = client.flush();
    let mut read = || -> Result<(), ClientError> {
        while counts.replies < counts.commands {
            let reply = client.receive_frame()?;
            counts.replies += u64::from(!matches!(reply, Frame::List(ListKind::Push, _)));
            if let Some(text) = reply.first_error() {
                counts.errors += 1;
                note(text);
            }
        }
        Ok(())
    };
    read().map_err(|error| describe(sent.err().unwrap_or(error)))
}

/// Reads a command in RESP or as a line, which has no words if it is empty. `None` at the end.
fn next_request(input: &mut impl BufRead) -> Result<Option<Request>, String> {
    let unreadable = |error: io::Error| match error.kind() {
        ErrorKind::InvalidData => "invalid RESP: expected an array of bulk strings".to_owned(),
        ErrorKind::UnexpectedEof => "the input ends within this command".to_owned(),
        _ => format!("cannot read standard input: {error}"),
    };
    let mut input = input.take(SHELL_LINE_BYTES_MAX as u64);
    let request = match input.fill_buf().map_err(unreadable)?.first() {
        None => return Ok(None),
        Some(b'*') => read_frame(&mut input).and_then(words).map(Request::new).map_err(unreadable),
        Some(_) => {
            let mut line = Vec::new();
            input.read_until(b'\n', &mut line).map_err(unreadable)?;
            Request::parse(&line).map_err(str::to_owned)
        }
    };
    match request {
        _ if input.limit() == 0 => Err("this command is too long".into()),
        Ok(it) if it.streams() || it.changes_subscriptions() || it.name() == "client|reply" => {
            Err("--pipe needs one reply for each command, so it cannot send this one".into())
        }
        request => request.map(Some),
    }
}

fn words(frame: Frame) -> io::Result<Vec<Vec<u8>>> {
    let Frame::List(_, elements) = frame else { return Err(ErrorKind::InvalidData.into()) };
    let word = |element| match element {
        Frame::Bulk(bytes) => Ok(bytes),
        _ => Err(ErrorKind::InvalidData.into()),
    };
    elements.into_iter().map(word).collect()
}
