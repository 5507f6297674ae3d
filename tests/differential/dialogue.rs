//! Commands that depend on earlier replies: the further steps of a scan, and RESTORE of a dump.

use crate::servers::Server;
use crate::wire::{Command, Reply};

/// The word of the grammar that stands for the other server's reply to the last DUMP.
const PAYLOAD: &[u8] = b"$payload";
/// A scan that takes more steps is reported with its last cursor.
const SCAN_STEPS_MAX: usize = 20_000;

/// Whether the reply to a command is needed before the next command can be sent.
pub(crate) fn ends_pipeline(command: &Command) -> bool {
    command.name() == "DUMP" || cursor_position(command).is_some()
}

/// The commands with a payload in place of its placeholder.
pub(crate) fn with_payload(commands: &[Command], payload: &[u8]) -> Vec<Command> {
    let mut commands = commands.to_vec();
    let words = commands.iter_mut().flat_map(|command| &mut command.words);
    words.filter(|word| *word == PAYLOAD).for_each(|word| *word = payload.to_vec());
    commands
}

/// Continues a scan to its end, and adds all that it returns to the reply to its first step.
pub(crate) fn complete_scan(server: &mut Server, command: &Command, first: &mut Reply) {
    let Some(position) = cursor_position(command) else { return };
    let mut command = command.clone();
    for _ in 0..SCAN_STEPS_MAX {
        let [Reply::Bulk(cursor), Reply::List(_, found)] = first.items_mut() else { return };
        if cursor == b"0" {
            return;
        }
        command.words[position].clone_from(cursor);
        server.send(std::slice::from_ref(&command));
        let reply = server.receive(1).remove(0);
        let [Reply::Bulk(next), page] = reply.items() else { return *first = reply };
        cursor.clone_from(next);
        found.extend_from_slice(page.items());
    }
}

fn cursor_position(command: &Command) -> Option<usize> {
    match command.name() {
        "SCAN" => Some(1),
        "SSCAN" | "HSCAN" | "ZSCAN" => Some(2),
        _ => None,
    }
}
