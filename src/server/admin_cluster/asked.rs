//! Parses the arguments of CRABCACHE. Pure; knows no cluster.

use crate::limits::operators::{JOIN_TOKEN_MS, JOIN_TOKEN_MS_MAX};
use cluster::control::TokenHash;
use cluster::database::{Database, PINNED_DATABASES};
use cluster::node::NodeId;
use cluster::slot::{Group, Slot};
use crabcache_protocol::command::session::CrabcacheOp;
use std::collections::BTreeSet;

/// A parsed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    Status,
    Plan,
    /// Change settings, given as names and values; without any, show them.
    Settings {
        pairs: Vec<(String, String)>,
        force: bool,
    },
    /// Show the settings with their sources, and the nodes that have other values.
    SettingsOfNodes,
    /// Change the state of a node.
    Node {
        node: NodeId,
        verb: Verb,
        force: bool,
    },
    /// Make the node primary of these slots, the last one included.
    Move {
        first: Slot,
        last: Slot,
        to: NodeId,
    },
    /// Make the node primary of a pinned database; without one, let it follow database 16.
    MoveDatabase {
        group: Group,
        to: Option<NodeId>,
    },
    /// Let the node join with the token that has this hash.
    Token {
        hash: TokenHash,
        node: NodeId,
        ttl_ms: u64,
    },
    /// Restart the synchronous groups that have no primary.
    Recover {
        accepts_loss: bool,
    },
    /// Continue without these nodes after the majority was lost.
    RecoverMajority {
        without: BTreeSet<NodeId>,
        accepts_loss: bool,
    },
    /// Form the cluster without these seeds, or without the groups that no seed has.
    Form {
        without: Vec<String>,
        accepts_loss: bool,
    },
}

/// A change of a node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Drain,
    Undrain,
    Remove,
    Forget,
    Failover,
}

impl Asked {
    /// Parses the arguments after the subcommand, whose number fits its arity.
    pub(super) fn read(op: CrabcacheOp, args: &[&[u8]]) -> Result<Asked, String> {
        let verb = match op {
            CrabcacheOp::Status => return Ok(Asked::Status),
            CrabcacheOp::Plan => return Ok(Asked::Plan),
            CrabcacheOp::Settings => return settings(args),
            CrabcacheOp::Recover => {
                let is_valid = args.iter().all(|it| is_consent(it));
                let asked = Asked::Recover { accepts_loss: !args.is_empty() };
                return is_valid.then_some(asked).ok_or_else(|| "ERR syntax error".into());
            }
            CrabcacheOp::RecoverMajority => {
                let accepts_loss = matches!(args, [_, .., last] if is_consent(last));
                let nodes = &args[..args.len() - usize::from(accepts_loss)];
                let without = nodes.iter().map(|word| node(word)).collect::<Result<_, _>>()?;
                return Ok(Asked::RecoverMajority { without, accepts_loss });
            }
            CrabcacheOp::Form => {
                let seeds = args.iter().filter(|word| !is_consent(word));
                let without: Vec<_> = seeds.map(|word| text(word)).collect();
                return Ok(Asked::Form { accepts_loss: without.len() < args.len(), without });
            }
            CrabcacheOp::Move => {
                let (first, last) = (slot(args[0])?, slot(args[1])?);
                if last < first {
                    return Err("ERR the end slot is lower than the start slot".into());
                }
                return Ok(Asked::Move { first, last, to: node(args[2])? });
            }
            CrabcacheOp::MoveDb => {
                let group = pinned_group(args[0])?;
                let follows = args[1].eq_ignore_ascii_case(b"follow");
                let to = (!follows).then(|| node(args[1])).transpose()?;
                return Ok(Asked::MoveDatabase { group, to });
            }
            CrabcacheOp::Token => {
                let (hash, node) = (hash(args[0])?, node(args[1])?);
                return Ok(Asked::Token { hash, node, ttl_ms: ttl_ms(args.get(2).copied())? });
            }
            CrabcacheOp::Drain => Verb::Drain,
            CrabcacheOp::Undrain => Verb::Undrain,
            CrabcacheOp::Remove => Verb::Remove,
            CrabcacheOp::Forget => Verb::Forget,
            CrabcacheOp::Failover => Verb::Failover,
        };
        let force = match args[1..] {
            [] => false,
            [word] if word.eq_ignore_ascii_case(b"force") => true,
            _ => return Err("ERR syntax error".into()),
        };
        Ok(Asked::Node { node: node(args[0])?, verb, force })
    }
}

fn is_consent(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"accept-data-loss")
}

fn text(word: &[u8]) -> String {
    String::from_utf8_lossy(word).into_owned()
}

fn settings(args: &[&[u8]]) -> Result<Asked, String> {
    let (pairs, rest) = args.as_chunks::<2>();
    let force = match rest {
        [] => false,
        [word] if pairs.is_empty() && word.eq_ignore_ascii_case(b"nodes") => {
            return Ok(Asked::SettingsOfNodes);
        }
        [word] if word.eq_ignore_ascii_case(b"force") => true,
        _ => return Err("ERR expected name-value pairs".into()),
    };
    let pairs = pairs.iter().map(|[name, value]| (text(name), text(value))).collect();
    Ok(Asked::Settings { pairs, force })
}

/// Parses a node, given by its number as in certificates, or by the forty digits that clients see.
fn node(word: &[u8]) -> Result<NodeId, String> {
    let word = text(word);
    let known = match word.len() {
        40 => word.parse().ok(),
        _ => word.parse().ok().and_then(NodeId::new),
    };
    known.ok_or_else(|| format!("ERR invalid node ID {word:?}: expected a number, such as 3"))
}

/// Parses the SHA-256 of a token; the token itself is never sent.
fn hash(word: &[u8]) -> Result<TokenHash, String> {
    let digit = |at: usize| char::from(*word.get(at)?).to_digit(16);
    let byte = |at: usize| u8::try_from(digit(2 * at)? << 4 | digit(2 * at + 1)?).ok();
    let mut hash = TokenHash::default();
    for (at, place) in hash.iter_mut().enumerate() {
        let wrong = || "ERR expected the token's SHA-256 hash as 64 hexadecimal digits".to_owned();
        *place = byte(at).filter(|_| word.len() == 64).ok_or_else(wrong)?;
    }
    Ok(hash)
}

/// Parses a lifetime in seconds; without one it is the default.
fn ttl_ms(word: Option<&[u8]>) -> Result<u64, String> {
    let Some(word) = word else { return Ok(JOIN_TOKEN_MS) };
    let seconds = text(word).parse::<u64>().ok().filter(|seconds| *seconds > 0);
    let ms = seconds.and_then(|seconds| seconds.checked_mul(1000));
    ms.filter(|ms| *ms <= JOIN_TOKEN_MS_MAX).ok_or_else(|| {
        format!("ERR the token lifetime must be 1 to {} seconds", JOIN_TOKEN_MS_MAX / 1000)
    })
}

fn pinned_group(word: &[u8]) -> Result<Group, String> {
    let word = text(word);
    let database = word.parse().ok().and_then(Database::new);
    let invalid = || format!("ERR invalid database {word:?}: expected 1 to {PINNED_DATABASES}");
    let spread = || "ERR database 0 is spread over all nodes: move its slots instead".to_owned();
    database.ok_or_else(invalid)?.group().ok_or_else(spread)
}

fn slot(word: &[u8]) -> Result<Slot, String> {
    let number = text(word).parse().ok().and_then(Slot::new);
    number.ok_or_else(|| format!("ERR invalid slot {:?}: expected 0 to 16383", text(word)))
}

#[cfg(test)]
mod tests {
    use super::{Asked, Verb};
    use cluster::node::NodeId;
    use cluster::slot::Slot;
    use crabcache_protocol::command::session::SessionOp;
    use crabcache_protocol::command::spec::{self, Spec};

    fn read(line: &str) -> Result<Asked, String> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let name = [b"crabcache|", words[0]].concat();
        match spec::lookup_full(&name).and_then(Spec::session_op) {
            Some(SessionOp::Crabcache(op)) => Asked::read(op, &words[1..]),
            op => panic!("{line}: {op:?}"),
        }
    }

    #[test]
    fn words_are_read() {
        let node = NodeId::new(3).unwrap();
        let drain = Asked::Node { node, verb: Verb::Drain, force: false };
        assert_eq!(read("drain 3"), Ok(drain.clone()));
        assert_eq!(read(&format!("drain {node}")), Ok(drain));
        let forget = Asked::Node { node, verb: Verb::Forget, force: true };
        assert_eq!(read("forget 3 force"), Ok(forget));
        let slot = |n| Slot::new(n).unwrap();
        let moved = Asked::Move { first: slot(0), last: slot(31), to: node };
        assert_eq!(read("move 0 31 3"), Ok(moved));
        let (hash, ttl_ms) = ([0xAB; 32], 60_000);
        let token = Asked::Token { hash, node, ttl_ms };
        assert_eq!(read(&format!("token {} 3 60", "aB".repeat(32))), Ok(token));
        let set = |force| Ok(Asked::Settings { pairs: vec![("a".into(), "1".into())], force });
        assert_eq!([read("settings a 1"), read("settings a 1 force")], [set(false), set(true)]);
    }

    #[test]
    fn hashes_and_times_have_bounds() {
        for (hash, seconds) in [("ab".repeat(31), "1"), ("ag".repeat(32), "1")]
            .into_iter()
            .chain(["0", "86401", "soon"].map(|seconds| ("ab".repeat(32), seconds)))
        {
            assert!(read(&format!("token {hash} 3 {seconds}")).is_err(), "{hash} {seconds}");
        }
        assert!(read(&format!("token {} 3 86400", "ab".repeat(32))).is_ok());
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for line in [
            "drain x",
            "drain 0",
            "forget 3 now",
            "move 5 4 1",
            "move 0 16384 1",
            "settings a",
            "recover-majority accept-data-loss",
            "recover-majority 1 force",
        ] {
            assert!(read(line).is_err(), "{line}");
        }
    }
}
