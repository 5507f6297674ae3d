//! Shorthand for tests of users: commands as lines, and replies as text.

use crate::Client;
use crate::replies::{Frame, read_frame};

/// Sends a command whose words are separated by spaces, and returns the reply as text.
pub fn ask(client: &mut Client, line: &str) -> String {
    call(client, &line.split(' ').collect::<Vec<_>>())
}

/// Sends a command and returns the reply as text.
pub fn call(client: &mut Client, words: &[&str]) -> String {
    client.send_command(words);
    next(client)
}

/// The next reply or message. Aggregates are in brackets.
pub fn next(client: &mut Client) -> String {
    text(&read_frame(client.stream()))
}

fn text(frame: &Frame) -> String {
    match frame {
        Frame::Line(line) => line.clone(),
        Frame::String(_, bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Frame::Aggregate(_, frames) => {
            format!("[{}]", frames.iter().map(text).collect::<Vec<_>>().join(" "))
        }
    }
}

/// Sends a command line and expects `+OK`.
#[track_caller]
pub fn ok(client: &mut Client, line: &str) {
    assert_eq!(ask(client, line), "+OK", "{line}");
}

/// Logs in as a user whose password is `pw`.
#[track_caller]
pub fn as_user(mut client: Client, user: &str) -> Client {
    ok(&mut client, &format!("AUTH {user} pw"));
    client
}
