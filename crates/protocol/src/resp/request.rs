//! Encodes commands as clients send them, and collects those to be forwarded to other nodes.

use super::encode::Version;
use super::values::number;
use crate::command::spec::Spec;
use cluster::slot::Group;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Appends a command to `out` as RESP2.
pub fn write_command<'a>(
    words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    out: &mut Vec<u8>,
) {
    // A head of more than 16 bytes belongs to a word that is much longer.
    out.reserve(words.clone().map(|word| word.len() + 16).sum::<usize>() + 16);
    let mut digits = itoa::Buffer::new();
    let mut head = |out: &mut Vec<u8>, kind: u8, number: usize| {
        out.push(kind);
        out.extend_from_slice(digits.format(number).as_bytes());
        out.extend_from_slice(b"\r\n");
    };
    head(out, b'*', words.len());
    for word in words {
        head(out, b'$', word.len());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// The arguments of a command that this node has encoded itself.
pub fn split_command(request: &[u8]) -> Option<Vec<&[u8]>> {
    let (count, mut at) = number(request, 0, b'*')?;
    let mut words = Vec::with_capacity(usize::try_from(count).ok()?.min(request.len() / 4));
    for _ in 0..count {
        let (len, from) = number(request, at, b'$')?;
        let to = from.checked_add(usize::try_from(len).ok()?)?;
        words.push(request.get(from..to)?);
        at = to + 2;
    }
    Some(words)
}

/// The nodes that must execute a forwarded command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The primary of this group.
    Group(Group),
    /// The primaries of its keys' groups, if they are in several slots.
    Keys,
    /// All primaries.
    Everywhere,
}

/// Commands of one connection to be executed by other nodes: one with any scope, or several with
/// one group each, of which some may belong to the sending node.
#[derive(Clone, Debug)]
pub struct Forwarding {
    /// The commands, in order.
    pub commands: Vec<Routed>,
    /// The commands as RESP2, one after the other.
    pub requests: Vec<u8>,
    /// Protocol version of the replies.
    pub version: Version,
    /// Whether replicas may answer.
    pub readonly: bool,
    /// Whether `requests` form one transaction, represented by a single command.
    pub is_transaction: bool,
    /// If this is raised, commands on one group that were not executed are not sent again.
    pub hang_up: Option<HangUp>,
}

/// Tells whoever works for a client that it has hung up. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct HangUp(Arc<AtomicBool>);

impl HangUp {
    /// The client has hung up.
    pub fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Whether the client has hung up.
    pub fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A command in a [`Forwarding`].
#[derive(Clone, Copy, Debug)]
pub struct Routed {
    /// Its row of the table.
    pub spec: &'static Spec,
    /// The nodes that must execute it.
    pub scope: Scope,
    /// End of its bytes in `requests`.
    pub end: usize,
}

impl Forwarding {
    /// Creates an empty list.
    pub fn new(version: Version, readonly: bool) -> Forwarding {
        Forwarding {
            commands: Vec::new(),
            requests: Vec::new(),
            version,
            readonly,
            is_transaction: false,
            hang_up: None,
        }
    }

    /// Whether the client has hung up and must not have its commands executed any more.
    pub fn is_abandoned(&self) -> bool {
        self.hang_up.as_ref().is_some_and(HangUp::is_raised)
    }

    /// Appends a command.
    pub fn add<'a>(
        &mut self,
        spec: &'static Spec,
        scope: Scope,
        words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    ) {
        write_command(words, &mut self.requests);
        self.commands.push(Routed { spec, scope, end: self.requests.len() });
    }

    /// Creates a transaction. `spec` is the row of a command that writes or only reads, as it does.
    #[must_use]
    pub fn of_transaction(
        self,
        spec: &'static Spec,
        scope: Scope,
        requests: Vec<u8>,
    ) -> Forwarding {
        let commands = vec![Routed { spec, scope, end: requests.len() }];
        Forwarding { commands, requests, is_transaction: true, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::write_command;

    #[test]
    fn commands_stand_one_behind_the_other() {
        let mut out = Vec::new();
        write_command([&b"GET"[..], b"a\r\nb"].into_iter(), &mut out);
        write_command([&b"AUTH"[..], b""].into_iter(), &mut out);
        assert_eq!(out, b"*2\r\n$3\r\nGET\r\n$4\r\na\r\nb\r\n*2\r\n$4\r\nAUTH\r\n$0\r\n\r\n");
    }
}
