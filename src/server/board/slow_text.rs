//! Chooses the words of a slow command that say what it was, and leaves out its values. Pure.

use super::brief;
use crabcache_protocol::command::spec::{self, Spec};
use crabcache_protocol::command::{Arg, Args};

/// How many arguments after its name describe a command. Others may be values or passwords.
fn describing_arguments(spec: &Spec, args: &[Vec<u8>]) -> usize {
    let family = spec.name.split(['.', '|']).next().unwrap_or_default();
    match (family, spec.name) {
        // The parameters of a query are mostly vectors.
        ("ft", _) => args.iter().take_while(|it| !it.eq_ignore_ascii_case(b"params")).count(),
        ("keys" | "scan" | "flushdb" | "flushall" | "info" | "pubsub" | "cluster", _)
        | (_, "config|get" | "client|list") => args.len(),
        ("eval" | "eval_ro" | "evalsha" | "evalsha_ro" | "fcall" | "fcall_ro", _)
        | ("publish" | "spublish" | "debug", _)
        | (_, "script|load" | "config|set") => 1,
        _ => 0,
    }
}

/// A command with its subcommand, the arguments that describe it, and its first key. The other
/// arguments are only counted.
pub(super) fn shown(words: &[Vec<u8>]) -> String {
    let list: Vec<Arg> = words.iter().map(|word| Arg::Shared(word.clone().into())).collect();
    let args = Args::new(&[], &list);
    let command = spec::lookup(args.get(0));
    let subcommand = command.and_then(|command| spec::subcommand(command, args.get(1)));
    let (spec, names) = (subcommand.or(command), 1 + usize::from(subcommand.is_some()));
    let rest = words.get(names..).unwrap_or_default();
    let leading = names + spec.map_or(0, |spec| describing_arguments(spec, rest));
    let key = spec.and_then(|spec| spec.key_positions(args).next()).filter(|at| *at >= leading);
    let positions = (0..leading).chain(key);
    let visible: Vec<String> = positions.filter_map(|at| Some(brief(words.get(at)?))).collect();
    match words.len() - visible.len() {
        0 => visible.join(" "),
        more => format!("{} … {more} more", visible.join(" ")),
    }
}

#[cfg(test)]
mod tests {
    fn shown(line: &str) -> String {
        super::shown(&Vec::from_iter(line.split(' ').map(|word| word.as_bytes().to_vec())))
    }

    #[test]
    fn values_are_not_shown() {
        assert_eq!(shown("SET user:1 secret"), "SET user:1 … 1 more");
        assert_eq!(shown("EVAL return 1 user:1 secret"), "EVAL return user:1 … 2 more");
        assert_eq!(shown("FCALL tally 0 secret"), "FCALL tally … 2 more");
        assert_eq!(shown("ECHO secret"), "ECHO … 1 more");
        assert_eq!(shown("PING secret"), "PING … 1 more");
        assert_eq!(shown("PUBLISH news secret"), "PUBLISH news … 1 more");
        assert_eq!(shown("CONFIG SET requirepass secret"), "CONFIG SET requirepass … 1 more");
        assert_eq!(shown("FT.SEARCH shop $q PARAMS 2 q secret"), "FT.SEARCH shop $q … 4 more");
    }

    #[test]
    fn commands_without_values_are_shown_whole() {
        for line in [
            "OBJECT ENCODING user:1",
            "KEYS user:*",
            "DBSIZE",
            "SCAN 0 MATCH user:* COUNT 100000",
            "ft.search shop @price:[1,9] SORTBY price LIMIT 0 10",
            "FT.AGGREGATE shop * GROUPBY 1 @cat REDUCE COUNT 0",
            "SCRIPT LOAD return",
            "ft.search (redacted)",
        ] {
            assert_eq!(shown(line), line);
        }
    }
}
