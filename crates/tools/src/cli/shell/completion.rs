//! Completion, argument hints and help at the prompt, all from the command table.

use super::request::Request;
use crabcache_protocol::command::spec::docs::{Kind, syntax};
use crabcache_protocol::command::spec::{self, Argument, Spec};
use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use std::borrow::Cow;
use std::collections::BTreeSet;

const HELP: &str = "Enter a command. Tab completes its name, and `help COMMAND` describes it.\n\
    `help @string` lists a group, `3 COMMAND` repeats, and `connect HOST PORT` changes the node.\n\
    Ctrl-R searches the history, Ctrl-C ends a waiting command, and Ctrl-D or `quit` leaves.";

/// Connects the line editor to the command table.
pub(super) struct Commands;

/// The arguments that may follow. Unlike a `String`, the right arrow key does not insert it.
pub(super) struct Arguments(String);

impl Completer for Commands {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let start = line[..position].rfind(' ').map_or(0, |space| space + 1);
        let mut before: Vec<_> = line[..start].split_whitespace().collect();
        if before.first().is_some_and(|word| word.eq_ignore_ascii_case("help")) {
            before.remove(0);
        }
        let specs: Vec<&Spec> = match before[..] {
            [] => spec::commands().collect(),
            [name] => {
                spec::lookup(name.as_bytes()).into_iter().flat_map(Spec::subcommands).collect()
            }
            _ => Vec::new(),
        };
        let typed = &line[start..position];
        let lower = typed.to_ascii_lowercase();
        let is_lower = line.contains(|c: char| c.is_ascii_lowercase()) && typed == lower;
        let names = specs.into_iter().map(Spec::own_name).filter(|name| name.starts_with(&lower));
        let cased = |name: &str| if is_lower { name.to_owned() } else { name.to_ascii_uppercase() };
        let mut names: Vec<_> = names.map(|name| cased(name) + " ").collect();
        names.sort();
        Ok((start, names))
    }
}

impl Hinter for Commands {
    type Hint = Arguments;

    fn hint(&self, line: &str, position: usize, _: &Context<'_>) -> Option<Arguments> {
        let request = Request::parse(line.as_bytes()).ok().filter(|_| position == line.len())?;
        let spec = request.spec?;
        let given = request.words.len() - spec.name.split('|').count();
        let arguments = spec.docs.arguments;
        // After the arguments with a fixed position, any of the others may still follow.
        let fixed = arguments.iter().take_while(|argument| is_one_word(argument)).count();
        let rest = syntax(&arguments[given.min(fixed)..]);
        let space = if line.ends_with(' ') { "" } else { " " };
        (!rest.is_empty()).then(|| Arguments(format!("{space}{rest}")))
    }
}

fn is_one_word(argument: &Argument) -> bool {
    let has_parts = matches!(argument.kind, Kind::OneOf | Kind::Block);
    !(has_parts || argument.optional || argument.multiple || argument.token.is_some())
}

impl Hint for Arguments {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Highlighter for Commands {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        format!("\x1b[2m{hint}\x1b[0m").into()
    }
}

impl Validator for Commands {}

impl Helper for Commands {}

/// The text for `help`, followed by these words.
pub(super) fn help(topic: &[Vec<u8>]) -> String {
    let describe = |spec: &Spec| {
        let name = spec.name.replace('|', " ").to_ascii_uppercase();
        let usage = format!("{name} {}", syntax(spec.docs.arguments));
        format!("{}\n  {}", usage.trim_end(), spec.docs.summary)
    };
    if let Some(group) = topic.first().and_then(|word| word.strip_prefix(b"@")) {
        let group = String::from_utf8_lossy(group).to_ascii_lowercase().replace('_', "-");
        let members = spec::commands().filter(|spec| spec.docs.group == group);
        let texts = BTreeSet::from_iter(members.map(describe));
        let groups = BTreeSet::from_iter(spec::commands().map(|spec| spec.docs.group));
        return match texts.is_empty() {
            true => format!("The groups are @{}.", Vec::from_iter(groups).join(", @")),
            false => Vec::from_iter(texts).join("\n"),
        };
    }
    match Request::new(topic.to_vec()).spec {
        None if topic.is_empty() => HELP.to_owned(),
        None => "There is no such command. Tab lists all commands.".to_owned(),
        Some(spec) if spec.subcommands().is_empty() => describe(spec),
        Some(spec) => spec.subcommands().iter().map(describe).collect::<Vec<_>>().join("\n"),
    }
}
