//! Finds the first difference between the replies of two servers to the same commands.

use crate::intended;
use crate::normalise::normalise;
use crate::wire::{Command, Reply};

/// The number of words before the command that the grammar's EVAL passes to `redis.pcall`.
const EVAL_WORDS: usize = 4;

/// The result of a test case.
pub(crate) enum Outcome {
    Same,
    /// CrabCache rightly refused a command that the reference executed, so the data may differ.
    Abandoned,
    Different(Difference),
}

pub(crate) struct Difference {
    /// The position of the command whose replies differ.
    pub(crate) at: usize,
    /// Equal for differences that probably have the same cause.
    pub(crate) kind: String,
    pub(crate) ours: Reply,
    pub(crate) theirs: Reply,
}

/// Compares replies in order. What follows a difference is ignored, since it may be a consequence.
pub(crate) fn compare(commands: &[Command], ours: &[Reply], theirs: &[Reply]) -> Outcome {
    if ours.contains(&Reply::Lost) || theirs.contains(&Reply::Lost) {
        let at = commands.len() - 1;
        let (ours, theirs) = (ours[at].clone(), theirs[at].clone());
        return Outcome::Different(Difference { at, kind: "no reply".into(), ours, theirs });
    }
    let mut queued = Vec::new();
    for (at, command) in commands.iter().enumerate() {
        let (ours, theirs) = (&ours[at], &theirs[at]);
        let is_damaged = command.is_damaged || queued.iter().any(|c: &&Command| c.is_damaged);
        if is_refused_by_cluster(ours, is_damaged)
            || intended::is_aborted_by_group(&commands[..=at], ours, theirs)
        {
            return Outcome::Abandoned;
        }
        let lengths = [ours.items().len(), theirs.items().len()];
        let found =
            if command.name() == "EXEC" && !queued.is_empty() && lengths == [queued.len(); 2] {
                let mut replies = queued.iter().zip(ours.items().iter().zip(theirs.items()));
                replies.find_map(|(command, (ours, theirs))| difference(at, command, ours, theirs))
            } else {
                difference(at, command, ours, theirs)
            };
        if let Some(difference) = found {
            return Outcome::Different(difference);
        }
        if theirs.is_status("QUEUED") {
            queued.push(command);
        } else if matches!(command.name(), "EXEC" | "DISCARD") {
            queued.clear();
        }
    }
    Outcome::Same
}

/// A damaged command may name a key in another slot, and a node on a busy machine may lose its
/// lease for a moment.
fn is_refused_by_cluster(reply: &Reply, is_damaged: bool) -> bool {
    let Some(text) = reply.error() else {
        return reply.items().iter().any(|reply| is_refused_by_cluster(reply, is_damaged));
    };
    is_damaged && (text.starts_with("CROSSSLOT") || text.ends_with("denied in cluster mode"))
        || ["CLUSTERDOWN", "TRYAGAIN", "UNCERTAIN"].iter().any(|code| text.starts_with(code))
}

fn difference(at: usize, command: &Command, ours: &Reply, theirs: &Reply) -> Option<Difference> {
    if ours == theirs {
        return None;
    }
    let mut command = command.clone();
    if command.name() == "EVAL" {
        command.words.drain(..EVAL_WORDS);
    }
    let (mut ours, mut theirs) = (ours.clone(), theirs.clone());
    if command.name() == "XINFO" {
        intended::remove_stream_internals(&mut ours);
        intended::remove_stream_internals(&mut theirs);
    }
    normalise(&command, &mut ours, &mut theirs);
    intended::align_numbers(&command, &mut ours, &theirs);
    if ours == theirs || intended::is_refused_differently(&command, &ours, &theirs) {
        return None;
    }
    let (field, ours, theirs) = narrow(String::new(), &ours, &theirs);
    let kind = format!("{}{field}: {} instead of {}", command.name(), class(ours), class(theirs));
    Some(Difference { at, kind, ours: ours.clone(), theirs: theirs.clone() })
}

/// Descends to the first elements that differ, and returns them with the name of their field.
fn narrow<'a>(field: String, ours: &'a Reply, theirs: &'a Reply) -> (String, &'a Reply, &'a Reply) {
    let (left, right) = (ours.items(), theirs.items());
    match left.iter().zip(right).position(|(ours, theirs)| ours != theirs) {
        Some(at) if left.len() == right.len() => {
            let is_name =
                |name: &[u8]| (3..30).contains(&name.len()) && name[2].is_ascii_lowercase();
            let field = match left[..at].last() {
                Some(Reply::Bulk(name)) if is_name(name) => format!(" {}", name.escape_ascii()),
                _ => field,
            };
            narrow(field, &left[at], &right[at])
        }
        _ => (field, ours, theirs),
    }
}

/// The type of a reply, or the start of an error without the arguments that it quotes.
fn class(reply: &Reply) -> String {
    match reply {
        Reply::Integer(_) => "an integer".into(),
        Reply::Bulk(_) => "a string".into(),
        Reply::Error(text) => format!("-{:.40}", text.split('\'').next().unwrap_or_default()),
        Reply::List(kind, _) => format!("{}[…]", char::from(*kind)),
        Reply::Line(line) if line.starts_with(',') => "a double".into(),
        Reply::Line(_) | Reply::Lost => reply.to_string(),
    }
}
