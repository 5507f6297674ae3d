//! Generates the commands of a test case from the grammar and a seed.

use crate::grammar::{Choice, Grammar, Piece, Term};
use crate::wire::Command;

/// Commands that stay intact, so that every transaction ends and every copy is deleted.
const NEVER_DAMAGED: [&str; 5] = ["MULTI", "EXEC", "DISCARD", "DEL", "EVAL"];

/// Generates at least `count` commands. The same seed and case number give the same commands.
pub(crate) fn commands(grammar: &Grammar, seed: u64, case: u64, count: usize) -> Vec<Command> {
    let mut generator = Generator {
        grammar,
        state: seed.wrapping_mul(0xD6E8_FEB8_6659_FD93) ^ case,
        hash_tag: format!("{{{}}}", case % 100),
        families: Vec::new(),
        counter: 0,
        words: Vec::new(),
        commands: Vec::new(),
    };
    for _ in 0..=generator.below(3) {
        let family = generator.text("family");
        generator.families.push(grammar.rule(&String::from_utf8_lossy(&family)));
    }
    while generator.commands.len() < count {
        generator.rule("step");
        generator.end_command(true);
    }
    generator.commands
}

struct Generator<'a> {
    grammar: &'a Grammar,
    state: u64,
    hash_tag: String,
    /// The rules that `<command>` chooses from.
    families: Vec<&'a Choice>,
    /// The last value of `<next>`.
    counter: u64,
    /// The unfinished command.
    words: Vec<Vec<u8>>,
    commands: Vec<Command>,
}

impl Generator<'_> {
    /// SplitMix64, so that a seed means the same with every version of every dependency.
    fn below(&mut self, bound: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn rule(&mut self, name: &str) {
        let word = match name {
            "command" => {
                let family = self.below(self.families.len() as u64) as usize;
                return self.choose(self.families[family]);
            }
            "next" => {
                self.counter += 1;
                self.counter.to_string()
            }
            "last" => self.counter.to_string(),
            "earlier" => self.below(self.counter + 2).to_string(),
            "long" => "x".repeat([65, 65, 300, 9000][self.below(4) as usize]),
            _ => return self.choose(self.grammar.rule(name)),
        };
        self.words.push(word.into_bytes());
    }

    /// Expands a rule into a part of a word.
    fn text(&mut self, name: &str) -> Vec<u8> {
        let start = self.words.len();
        self.rule(name);
        self.words.split_off(start).concat()
    }

    fn choose(&mut self, choice: &Choice) {
        let mut ticket = self.below(choice.iter().map(|(weight, _)| weight).sum());
        for (weight, terms) in choice {
            if ticket < *weight {
                return terms.iter().for_each(|term| self.term(term));
            }
            ticket -= weight;
        }
    }

    fn term(&mut self, term: &Term) {
        match term {
            Term::Word(pieces) => self.word(pieces),
            Term::Choice(choice) => self.choose(choice),
            Term::Optional(choice) => {
                if self.below(5) < 2 {
                    self.choose(choice);
                }
            }
            Term::Repeat { max, is_counted, body } => {
                let count = 1 + self.below(*max);
                if *is_counted {
                    self.words.push(count.to_string().into_bytes());
                }
                (0..count).for_each(|_| self.choose(body));
            }
            Term::EndOfCommand { may_damage } => self.end_command(*may_damage),
        }
    }

    fn word(&mut self, pieces: &[Piece]) {
        if let [Piece::Rule(name)] = pieces {
            return self.rule(name);
        }
        let mut word = Vec::new();
        for piece in pieces {
            match piece {
                Piece::Bytes(bytes) => word.extend_from_slice(bytes),
                Piece::HashTag => word.extend_from_slice(self.hash_tag.as_bytes()),
                Piece::Number(low, high) => {
                    let number = low + self.below(high.abs_diff(*low) + 1) as i64;
                    word.extend_from_slice(number.to_string().as_bytes());
                }
                Piece::Rule(name) => word.extend(self.text(name)),
            }
        }
        self.words.push(word);
    }

    fn end_command(&mut self, may_damage: bool) {
        if self.words.is_empty() {
            return;
        }
        let mut command = Command { words: std::mem::take(&mut self.words), is_damaged: false };
        let may_damage = may_damage && !NEVER_DAMAGED.contains(&command.name());
        if may_damage && self.text("damage") == b"yes" {
            self.damage(&mut command.words);
            command.is_damaged = true;
        }
        self.commands.push(command);
    }

    /// Makes one mistake in a command. Keys are never replaced.
    fn damage(&mut self, words: &mut Vec<Vec<u8>>) {
        let junk = self.text("junk");
        let at = self.below(words.len() as u64) as usize;
        if at > 0 && !words[at].starts_with(b"{") {
            words[at] = junk;
        } else if words.len() > 1 && self.below(2) == 0 {
            words.pop();
        } else {
            words.push(junk);
        }
    }
}
