//! Runs a test case on both servers, and shrinks one that shows a difference.

use crate::compare::{Difference, Outcome, compare};
use crate::dialogue::{complete_scan, ends_pipeline, with_payload};
use crate::intended::{remove_fields, remove_stream_internals};
use crate::servers::Server;
use crate::wire::{Command, Reply};

/// How often a test case is run again to shrink it.
const SHRINK_RUNS_MAX: usize = 120;
/// The databases that the grammar uses.
const DATABASES: [&[u8]; 3] = [b"0", b"1", b"2"];

/// CrabCache and the reference.
pub(crate) struct Pair {
    pub(crate) ours: Server,
    pub(crate) theirs: Server,
    /// Whether the texts of errors, field TTLs and the counters of streams are compared.
    pub(crate) is_exact: bool,
    /// Further fields of XINFO that are not compared, separated by spaces.
    pub(crate) ignored_fields: &'static str,
}

/// Commands for empty servers.
#[derive(Clone)]
pub(crate) struct Case {
    /// The version of RESP.
    pub(crate) protocol: u8,
    pub(crate) commands: Vec<Command>,
}

impl Case {
    fn hello(&self) -> Command {
        Command::new(&[b"HELLO", self.protocol.to_string().as_bytes()])
    }
}

impl Pair {
    /// Compares the replies and then all data. The commands that read the data are added to `case`.
    pub(crate) fn check(&mut self, case: &mut Case) -> Outcome {
        match self.replay(case) {
            Outcome::Same => self.compare_databases(case),
            outcome => outcome,
        }
    }

    /// Restarts CrabCache after this signal, and compares all data with that of the reference.
    /// Returns the commands that read the data.
    pub(crate) fn check_restart(&mut self, signal: &str, protocol: u8) -> (Case, Outcome) {
        self.ours.restart(signal);
        let mut reads = Case { protocol, commands: Vec::new() };
        self.exchange(&[reads.hello()]);
        let outcome = self.compare_databases(&mut reads);
        (reads, outcome)
    }

    /// Compares all data, and adds the commands that read it to `case`.
    pub(crate) fn compare_databases(&mut self, case: &mut Case) -> Outcome {
        let mut outcome = Outcome::Same;
        for database in DATABASES {
            if matches!(outcome, Outcome::Same) {
                outcome = self.compare_data(case, database);
            }
        }
        outcome
    }

    fn compare_data(&mut self, case: &mut Case, database: &[u8]) -> Outcome {
        let mut outcome = Outcome::Same;
        let mut commands =
            vec![Command::new(&[b"SELECT", database]), Command::new(&[b"KEYS", b"*"])];
        while matches!(outcome, Outcome::Same) && !commands.is_empty() {
            let (ours, theirs) = self.exchange(&commands);
            outcome = compare(&commands, &ours, &theirs);
            if let Outcome::Different(difference) = &mut outcome {
                difference.at += case.commands.len();
            }
            let next = commands.iter().zip(&theirs);
            let next = next.flat_map(|(c, reply)| follow_up(c, reply, self.is_exact)).collect();
            case.commands.append(&mut commands);
            commands = next;
        }
        outcome
    }

    /// Removes commands for as long as the same kind of difference remains.
    pub(crate) fn shrink(&mut self, case: &mut Case, difference: &mut Difference) {
        case.commands.truncate(difference.at + 1);
        let mut runs = 0;
        let mut length = case.commands.len();
        while length > 1 {
            length = length.div_ceil(2).min(case.commands.len());
            let mut start = 0;
            while start + 1 < case.commands.len() && runs < SHRINK_RUNS_MAX {
                let mut shorter = case.clone();
                shorter.commands.drain(start..(start + length).min(case.commands.len() - 1));
                runs += 1;
                match self.replay(&shorter) {
                    Outcome::Different(found) if found.kind == difference.kind => {
                        shorter.commands.truncate(found.at + 1);
                        (*case, *difference) = (shorter, found);
                    }
                    _ => start += length,
                }
            }
        }
    }

    fn replay(&mut self, case: &Case) -> Outcome {
        self.ours.reset();
        self.theirs.reset();
        // In database 0 of a cluster, FLUSHALL leaves the other databases alone.
        let select = |database: &[u8]| Command::new(&[b"SELECT", database]);
        let flush = [case.hello(), select(b"1"), Command::new(&[b"FLUSHALL"]), select(b"0")];
        if !self.exchange(&flush).0[2].is_status("OK") {
            return Outcome::Abandoned;
        }
        let (ours, theirs) = self.exchange(&case.commands);
        compare(&case.commands, &ours, &theirs)
    }

    fn exchange(&mut self, commands: &[Command]) -> (Vec<Reply>, Vec<Reply>) {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        let (mut our_dump, mut their_dump) = (Vec::new(), Vec::new());
        for pipeline in commands.split_inclusive(ends_pipeline) {
            self.ours.send(&with_payload(pipeline, &their_dump));
            self.theirs.send(&with_payload(pipeline, &our_dump));
            let last = &pipeline[pipeline.len() - 1];
            for (server, replies, dump) in [
                (&mut self.ours, &mut ours, &mut our_dump),
                (&mut self.theirs, &mut theirs, &mut their_dump),
            ] {
                replies.extend(server.receive(pipeline.len()));
                match replies.last_mut() {
                    Some(Reply::Bulk(payload)) if last.name() == "DUMP" => dump.clone_from(payload),
                    Some(reply) => complete_scan(server, last, reply),
                    None => {}
                }
            }
        }
        if !self.is_exact {
            ours.iter_mut().chain(&mut theirs).for_each(keep_error_codes);
        }
        for (at, _) in commands.iter().enumerate().filter(|(_, it)| it.name() == "XINFO") {
            for reply in [&mut ours[at], &mut theirs[at]] {
                remove_stream_internals(reply);
                remove_fields(reply, self.ignored_fields);
            }
        }
        (ours, theirs)
    }
}

fn keep_error_codes(reply: &mut Reply) {
    match reply {
        Reply::Error(text) => text.truncate(text.find(' ').map_or(text.len(), |at| at + 1)),
        _ => reply.items_mut().iter_mut().for_each(keep_error_codes),
    }
}

/// The commands that read what a reply has revealed: keys, then their values, then field TTLs.
fn follow_up(command: &Command, reply: &Reply, is_exact: bool) -> Vec<Command> {
    let key = command.words[1].as_slice();
    let names = reply.items().iter().filter_map(|item| match item {
        Reply::Bulk(name) => Some(name.as_slice()),
        _ => None,
    });
    let words: Vec<&[u8]> = match (command.name(), reply) {
        ("KEYS", _) => {
            let about = |key| [Command::new(&[b"TYPE", key]), Command::new(&[b"PEXPIRETIME", key])];
            return names.flat_map(about).collect();
        }
        ("TYPE", Reply::Line(kind)) => match kind.as_str() {
            // The HyperLogLogs of the grammar, whose bytes include a cache.
            "+string" if key.windows(2).any(|part| part == b"}p") => vec![b"PFCOUNT", key],
            "+string" => vec![b"GET", key],
            "+list" => vec![b"LRANGE", key, b"0", b"-1"],
            "+set" => vec![b"SMEMBERS", key],
            "+hash" => vec![b"HGETALL", key],
            "+zset" => vec![b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"],
            _ if is_exact => vec![b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0"],
            _ => vec![b"XRANGE", key, b"-", b"+"],
        },
        ("HGETALL", _) if is_exact => {
            let fields: Vec<&[u8]> = names.step_by(2).collect();
            let count = fields.len().to_string();
            let start: [&[u8]; 4] = [b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
            return vec![Command::new(&[&start[..], &fields].concat())];
        }
        _ => return Vec::new(),
    };
    vec![Command::new(&words)]
}
