//! Parses the grammar in `commands.txt`.
//!
//! A rule is `name:` followed by alternatives, which are separated by `|` or by indented lines.
//! All other tokens are separated by spaces:
//!
//! | token | meaning |
//! |---|---|
//! | `3* a` | an alternative that is three times as likely |
//! | `( a \| b )`, `[ a ]` | a choice; an optional part |
//! | `{ a }`, `{9 a }` | one to three repetitions; one to nine |
//! | `#{ a }` | one to three repetitions, preceded by their number |
//! | `;`, `!` | the end of a command; the end of one that must not be damaged |
//! | `<name>`, `<1..9>` | a rule or a built-in of the generator; a number. Also within a word |
//! | `@name` | a key, which gets the hash tag of the test case |
//! | `""`, `\x20` | a quoted word; a byte |
//! | `redis:`, `single:` and so on | at the start of a line: used only with that feature |

use std::collections::HashMap;
use std::iter::Peekable;
use std::str::SplitWhitespace;

/// Alternatives with their weights.
pub(crate) type Choice = Vec<(u64, Vec<Term>)>;

/// A part of an alternative.
pub(crate) enum Term {
    Word(Vec<Piece>),
    Choice(Choice),
    Optional(Choice),
    Repeat { max: u64, is_counted: bool, body: Choice },
    EndOfCommand { may_damage: bool },
}

/// A part of a word.
pub(crate) enum Piece {
    Bytes(Vec<u8>),
    HashTag,
    Number(i64, i64),
    Rule(String),
}

/// Rules by name.
pub(crate) struct Grammar(HashMap<String, Choice>);

type Tokens<'a> = Peekable<SplitWhitespace<'a>>;

impl Grammar {
    /// Leaves out the lines that need a feature other than these.
    pub(crate) fn parse(text: &str, features: &[&str]) -> Grammar {
        let mut rules: HashMap<String, Choice> = HashMap::new();
        let mut name = "";
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let mut tokens = line.split_whitespace().peekable();
            let label = tokens.next_if(|token| token.ends_with(':'));
            match label.map(|label| label.trim_end_matches(':')) {
                Some(label) if !line.starts_with(' ') => name = label,
                Some(feature) if !features.contains(&feature) => continue,
                _ => {}
            }
            if tokens.peek().is_some() {
                rules.entry(name.to_owned()).or_default().extend(choice(&mut tokens, None));
            }
        }
        Grammar(rules)
    }

    pub(crate) fn rule(&self, name: &str) -> &Choice {
        self.0.get(name).unwrap_or_else(|| panic!("the grammar has no rule {name}"))
    }
}

/// Parses alternatives up to the token `close`, or up to the end of the line.
fn choice(tokens: &mut Tokens<'_>, close: Option<&str>) -> Choice {
    let mut alternatives = Vec::new();
    let (mut weight, mut terms) = (1, Vec::new());
    loop {
        let token = tokens.next();
        if token == close || token == Some("|") {
            alternatives.push((weight, std::mem::take(&mut terms)));
            weight = 1;
            if token == close {
                return alternatives;
            }
            continue;
        }
        let token = token.expect("a closing bracket in the grammar");
        match token.strip_suffix('*').and_then(|number| number.parse().ok()) {
            Some(number) => weight = number,
            None => terms.push(term(token, tokens)),
        }
    }
}

fn term(token: &str, tokens: &mut Tokens<'_>) -> Term {
    match token {
        ";" | "!" => Term::EndOfCommand { may_damage: token == ";" },
        "(" => Term::Choice(choice(tokens, Some(")"))),
        "[" => Term::Optional(choice(tokens, Some("]"))),
        _ if token.starts_with('{') || token == "#{" => Term::Repeat {
            max: token[1..].parse().unwrap_or(3),
            is_counted: token == "#{",
            body: choice(tokens, Some("}")),
        },
        _ => Term::Word(pieces(token.trim_matches('"'))),
    }
}

fn pieces(mut word: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    while !word.is_empty() {
        let (piece, length) = if word.starts_with('@') {
            (Piece::HashTag, 1)
        } else if let Some(hex) = word.strip_prefix("\\x") {
            (Piece::Bytes(vec![u8::from_str_radix(&hex[..2], 16).expect("two hex digits")]), 4)
        } else if let Some((name, _)) = word.strip_prefix('<').and_then(|w| w.split_once('>')) {
            let number = |text: &str| text.parse().expect("a number");
            let range = name.split_once("..");
            let range = range.map(|(low, high)| Piece::Number(number(low), number(high)));
            (range.unwrap_or_else(|| Piece::Rule(name.to_owned())), name.len() + 2)
        } else {
            let length = word[1..].find(['<', '\\']).map_or(word.len(), |at| at + 1);
            (Piece::Bytes(word.as_bytes()[..length].to_vec()), length)
        };
        pieces.push(piece);
        word = &word[length..];
    }
    pieces
}
