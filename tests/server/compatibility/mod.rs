//! Checks docs/reference/compatibility.md against the commands and options of Redis and Valkey: the
//! page lists exactly those that a node lacks.
//!
//! `commands.tsv` has the facts, so no reference server is needed. To update it:
//! `python3 generate.py path/to/redis-server path/to/valkey-server > commands.tsv`

use crabcache_engine::engine::glob_match;
use crabcache_protocol::command::spec::{self, Argument, Spec, lookup_full};
use testkit::Node;

const FACTS: &str = include_str!("commands.tsv");
const PAGE: &str =
    include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/compatibility.md"));

/// A command or one of its options.
struct Fact {
    /// `client|kill` for a subcommand.
    command: &'static str,
    /// Empty for the command itself.
    option: &'static str,
    since: &'static str,
    /// The arity of a command. For an option, a valid command that uses it, if one is safe to run.
    detail: &'static str,
}

fn facts() -> impl Iterator<Item = Fact> {
    FACTS.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let mut columns = line.split('\t');
        let mut next = || columns.next().unwrap_or_default();
        Fact { command: next(), option: next(), since: next(), detail: next() }
    })
}

/// The table under a heading of the page: the names in backticks of each cell of each row.
struct Table(Vec<Vec<Vec<&'static str>>>);

impl Table {
    fn under(heading: &str) -> Table {
        let section = PAGE.split("\n## ").find(|section| section.starts_with(heading));
        let rows = section.expect(heading).lines().filter_map(|line| line.strip_prefix("| "));
        let names = |cell: &'static str| cell.split('`').skip(1).step_by(2).collect();
        Table(rows.map(|row| row.split('|').map(names).collect()).collect())
    }

    /// The rows whose first cell names a command, or its parent. `*` is a wildcard.
    fn rows_of(&self, command: &str) -> impl Iterator<Item = &Vec<Vec<&'static str>>> {
        let name = command.replace('|', " ").to_ascii_uppercase();
        let parent = name.split(' ').next().unwrap_or_default().to_owned();
        self.0.iter().filter(move |row| is_named(&row[0], &name) || is_named(&row[0], &parent))
    }

    fn has(&self, command: &str) -> bool {
        self.rows_of(command).next().is_some()
    }
}

fn is_named(patterns: &[&str], name: &str) -> bool {
    patterns.iter().any(|pattern| glob_match(pattern.as_bytes(), name.as_bytes()))
}

/// Describes a fact on which the page and the node disagree.
fn disagreement(fact: &Fact, is_supported: bool, is_listed: bool) -> Option<String> {
    let Fact { command, option, since, .. } = fact;
    let problem = if is_listed { "is supported, but listed as missing" } else { "is not listed" };
    (is_supported == is_listed).then(|| format!("{command} {option} ({since}) {problem}"))
}

#[test]
fn page_lists_exactly_the_missing_commands() {
    let missing = Table::under("Missing commands");
    let commands = facts().filter(|fact| fact.option.is_empty());
    let wrong: Vec<_> = commands
        .filter_map(|fact| {
            let exists = lookup_full(fact.command.as_bytes()).is_some();
            disagreement(&fact, exists, missing.has(fact.command))
        })
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn commands_have_the_arity_of_the_reference() {
    for fact in facts().filter(|fact| fact.option.is_empty()) {
        if let Some(spec) = lookup_full(fact.command.as_bytes()) {
            assert_eq!(spec.arity.to_string(), fact.detail, "{}", fact.command);
        }
    }
}

#[test]
fn page_lists_exactly_the_missing_options() {
    let (missing, refused) = (Table::under("Missing options"), Table::under("Refused commands"));
    let node = Node::start(&[]);
    let mut wrong = Vec::new();
    for fact in facts().filter(|fact| !fact.option.is_empty() && !refused.has(fact.command)) {
        let Some(spec) = lookup_full(fact.command.as_bytes()) else { continue };
        let is_listed = missing.rows_of(fact.command).any(|row| is_named(&row[1], fact.option));
        wrong.extend(disagreement(&fact, supports(&node, spec, &fact), is_listed));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Whether the node accepts the example of an option. Without an example, COMMAND DOCS decides.
fn supports(node: &Node, spec: &Spec, fact: &Fact) -> bool {
    if fact.detail.is_empty() {
        return has_token(spec.docs.arguments, fact.option);
    }
    let setup = FACTS.lines().find_map(|line| line.strip_prefix("# setup: ")).expect("the setup");
    // Some examples change or close their connection.
    let mut client = node.connect();
    client.send(format!("{}\r\nECHO ready\r\n", setup.replace("; ", "\r\n")));
    while client.line() != "ready" {}
    client.send(format!("{}\r\n", fact.detail));
    !client.line().starts_with('-')
}

fn has_token(arguments: &[Argument], token: &str) -> bool {
    arguments.iter().any(|one| one.token == Some(token) || has_token(one.arguments, token))
}

#[test]
fn page_lists_the_commands_that_only_crabcache_has() {
    let own = Table::under("Only in CrabCache");
    // Redis has the commands with a dot in modules, which the facts do not cover.
    for spec in spec::commands().filter(|spec| !spec.name.contains('.')) {
        let is_own = facts().all(|fact| fact.command != spec.name);
        assert_eq!(own.has(spec.name), is_own, "{}", spec.name);
    }
}
