//! Checks that a function library is also Lua 5.1, which Redis and Valkey run. Pure.
//!
//! A node has compiled the library as Luau, so only what Luau adds has to be found: its syntax
//! and its higher limits. The grammar is that of the Lua 5.1 manual, section 8.

use memchr::memmem;
use std::collections::BTreeSet;

/// `LUAI_MAXUPVALUES` of Lua 5.1.
const UPVALUES_MAX: usize = 60;
/// `LUAI_MAXCCALLS` of Lua 5.1.
const DEPTH_MAX: usize = 200;
/// `LUAI_MAXVARS` of Lua 5.1, for each function.
const LOCALS_MAX: usize = 200;
/// `MAXSTACK` of Lua 5.1. A function must use fewer registers.
const REGISTERS_MAX: usize = 250;
/// `LFIELDS_PER_FLUSH` of Lua 5.1: how many items of a table constructor wait in registers.
const ITEMS_PER_FLUSH: usize = 50;
/// The unnamed local variables with which a `for` loop keeps its state.
const LOOP_STATE: [&[u8]; 3] = [b""; 3];

/// The binary operators, with their priorities towards the left and the right.
const OPERATORS: [(&str, u8, u8); 7] = [
    ("or", 1, 1),
    ("and", 2, 2),
    ("== ~= < <= > >=", 3, 3),
    ("..", 5, 4),
    ("+ -", 6, 6),
    ("* / %", 7, 7),
    ("^", 10, 9),
];
const UNARY_PRIORITY: u8 = 8;

const KEYWORDS: &str = "and break do else elseif end false for function if in local nil not or \
    repeat return then true until while";
const SYNTAX: &str = "has syntax that only Luau accepts";

type Parsed<T = ()> = Result<T, &'static str>;

/// The error names the first line that Lua 5.1 refuses.
pub(super) fn check(code: &[u8]) -> Result<(), String> {
    // The first line names the library.
    let (header, rest) = code.split_at(span(code, |byte| byte != b'\n'));
    if header.contains(&b'\x0c') {
        return Err("line 1 has a form feed instead of a space".into());
    }
    let (locals, functions) = Default::default();
    let mut parser = Parser { rest, token: Token::End, depth: 0, registers: 0, locals, functions };
    parser.chunk().map_err(|reason| {
        let read = &code[..code.len() - parser.rest.len()];
        format!("line {} {reason}", memchr::memchr_iter(b'\n', read).count() + 1)
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    Name(&'a [u8]),
    /// A keyword, an operator or punctuation.
    Symbol(&'a [u8]),
    Number,
    String,
    End,
}

fn span(text: &[u8], test: impl Fn(u8) -> bool) -> usize {
    text.iter().take_while(|byte| test(**byte)).count()
}

fn is_among(words: &str, word: &[u8]) -> bool {
    words.split(' ').any(|it| it.as_bytes() == word)
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Removes the next token from `rest`.
fn next_token<'a>(rest: &mut &'a [u8]) -> Parsed<Token<'a>> {
    loop {
        *rest = &rest[span(rest, |byte| matches!(byte, b' ' | b'\t'..=b'\r'))..];
        let Some(comment) = rest.strip_prefix(b"--") else { break };
        let line = || span(comment, |byte| !matches!(byte, b'\n' | b'\r'));
        *rest = &comment[long_string(comment)?.unwrap_or_else(line)..];
    }
    let text = *rest;
    let symbol = |length| (Token::Symbol(&text[..length]), length);
    let (token, length) = match text {
        [] => (Token::End, 0),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (Token::Number, number(text)?),
        [b'"' | b'\'', ..] => (Token::String, quoted_string(text)?),
        [b'.', b'.', b'.', ..] => symbol(3),
        [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => symbol(2),
        _ => match &text[..span(text, is_word)] {
            [] => long_string(text)?.map_or(symbol(1), |length| (Token::String, length)),
            word if is_among(KEYWORDS, word) => symbol(word.len()),
            name => (Token::Name(name), name.len()),
        },
    };
    *rest = &text[length..];
    Ok(token)
}

/// The length of the number at the start of `text`.
fn number(text: &[u8]) -> Parsed<usize> {
    let mut length = span(text, |byte| byte.is_ascii_digit() || byte == b'.');
    if let [b'e' | b'E', b'+' | b'-', ..] = text[length..] {
        length += 2;
    }
    length += span(&text[length..], is_word);
    let is_luau = matches!(text, [b'0', b'b' | b'B', ..])
        || text[..length].iter().any(|byte| matches!(byte, b'_' | b'i'));
    if is_luau { Err(SYNTAX) } else { Ok(length) }
}

/// The length of the quoted string at the start of `text`.
fn quoted_string(text: &[u8]) -> Parsed<usize> {
    let mut at = 1;
    loop {
        at += match text[at..] {
            // Luau lets a string continue on the next line after `\z`.
            [] | [b'\n' | b'\r', ..] => return Err(SYNTAX),
            [b'\\', b'\r', b'\n', ..] => 3,
            [b'\\', _, ..] => 2,
            [byte, ..] if byte == text[0] => return Ok(at + 1),
            _ => 1,
        };
    }
}

/// The length of the string in long brackets at the start of `text`, if there is one.
fn long_string(text: &[u8]) -> Parsed<Option<usize>> {
    let Some(rest) = text.strip_prefix(b"[") else { return Ok(None) };
    let (level, rest) = rest.split_at(span(rest, |byte| byte == b'='));
    let Some(content) = rest.strip_prefix(b"[") else { return Ok(None) };
    let close = [b"]", level, b"]"].concat();
    let length = memmem::find(content, &close).ok_or(SYNTAX)?;
    Ok(Some(length + 2 * close.len()))
}

struct Parser<'a> {
    token: Token<'a>,
    /// What follows the token.
    rest: &'a [u8],
    depth: usize,
    /// An upper bound of the registers that Lua 5.1 uses here, for the current function's local
    /// variables and for the values of unfinished expressions.
    registers: usize,
    /// The local variables that are in scope.
    locals: Vec<&'a [u8]>,
    /// For each open function, the index of its first local, and the earlier locals that it uses.
    functions: Vec<(usize, BTreeSet<usize>)>,
}

impl<'a> Parser<'a> {
    fn advance(&mut self) -> Parsed {
        next_token(&mut self.rest).map(|token| self.token = token)
    }

    /// Whether the token is one of these symbols, which spaces separate.
    fn is_at(&self, symbols: &str) -> bool {
        matches!(self.token, Token::Symbol(symbol) if is_among(symbols, symbol))
    }

    fn accept(&mut self, symbols: &str) -> Parsed<bool> {
        if self.is_at(symbols) { self.advance().map(|()| true) } else { Ok(false) }
    }

    fn expect(&mut self, symbols: &str) -> Parsed {
        self.accept(symbols)?.then_some(()).ok_or(SYNTAX)
    }

    fn name(&mut self) -> Parsed<&'a [u8]> {
        let Token::Name(name) = self.token else { return Err(SYNTAX) };
        self.advance().map(|()| name)
    }

    fn list<T>(&mut self, item: fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.accept(",")? {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses a nested part, whose local variables end with it.
    fn nested(&mut self, parse: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        if self.depth == DEPTH_MAX {
            return Err("is nested too deeply");
        }
        let outer = self.locals.len();
        self.depth += 1;
        parse(self)?;
        self.depth -= 1;
        self.locals.truncate(outer);
        Ok(())
    }

    /// The number of local variables of the current function that are in scope.
    fn own_locals(&self) -> usize {
        self.locals.len() - self.functions.last().map_or(0, |(first, _)| *first)
    }

    fn declare(&mut self, names: &[&'a [u8]]) -> Parsed {
        self.locals.extend(names);
        self.registers = self.own_locals();
        let fits = self.registers <= LOCALS_MAX;
        fits.then_some(()).ok_or("is in a function with more than 200 local variables")
    }

    fn set_registers(&mut self, count: usize) -> Parsed {
        self.registers = count;
        (count < REGISTERS_MAX).then_some(()).ok_or("needs too many values at once")
    }

    fn chunk(&mut self) -> Parsed {
        self.advance()?;
        self.block(&[])?;
        (self.token == Token::End).then_some(()).ok_or(SYNTAX)
    }

    fn is_at_block_end(&self) -> bool {
        self.token == Token::End || self.is_at("end else elseif until")
    }

    /// A block with these local variables, including the condition of `repeat`, which can use them.
    fn block(&mut self, locals: &[&'a [u8]]) -> Parsed {
        self.nested(|parser| {
            parser.declare(locals)?;
            while !parser.is_at_block_end() {
                parser.statement()?;
                parser.accept(";")?;
                parser.registers = parser.own_locals();
            }
            if parser.accept("until")? { parser.expression() } else { Ok(()) }
        })?;
        self.registers = self.own_locals();
        Ok(())
    }

    fn do_block(&mut self, locals: &[&'a [u8]]) -> Parsed {
        self.expect("do")?;
        self.block(locals)?;
        self.expect("end")
    }

    fn statement(&mut self) -> Parsed {
        if self.is_at("if") {
            while self.accept("if elseif")? {
                self.expression()?;
                self.expect("then")?;
                self.block(&[])?;
            }
            if self.accept("else")? {
                self.block(&[])?;
            }
            self.expect("end")
        } else if self.is_at("do") {
            self.do_block(&[])
        } else if self.accept("while")? {
            self.expression()?;
            self.do_block(&[])
        } else if self.accept("for")? {
            let names = self.list(Self::name)?;
            self.expect("= in")?;
            self.list(Self::expression)?;
            self.do_block(&[&LOOP_STATE[..], &names].concat())
        } else if self.accept("repeat")? {
            self.block(&[])
        } else if self.accept("function")? {
            self.variable()?;
            let mut is_method = false;
            while self.is_at(". :") {
                is_method = self.is_at(":");
                self.advance()?;
                self.name()?;
            }
            self.function(is_method)
        } else if self.accept("local")? {
            let (is_function, names) = (self.accept("function")?, self.list(Self::name)?);
            if self.accept("=")? {
                self.list(Self::expression)?;
            }
            self.declare(&names)?;
            if is_function { self.function(false) } else { Ok(()) }
        } else if self.accept("return break")? {
            let has_values = !self.is_at_block_end() && !self.is_at(";");
            if has_values { self.list(Self::expression).map(drop) } else { Ok(()) }
        } else {
            self.call_or_assignment()
        }
    }

    fn call_or_assignment(&mut self) -> Parsed {
        let targets = self.list(Self::suffixed)?;
        if targets == [true] {
            return Ok(());
        }
        if self.depth + targets.len() > DEPTH_MAX {
            return Err("assigns too many variables");
        }
        // A call on the right can return a value for each target.
        self.set_registers(self.registers + targets.len())?;
        self.expect("=")?;
        self.list(Self::expression).map(drop)
    }

    /// The parameters and the body of a function.
    fn function(&mut self, is_method: bool) -> Parsed {
        let mut names = Vec::from_iter(is_method.then_some(b"self".as_slice()));
        self.expect("(")?;
        while !self.accept(")")? {
            if self.accept("...")? {
                names.push(b"arg");
            } else if !self.accept(",")? {
                names.push(self.name()?);
            }
        }
        let outer = self.registers;
        self.functions.push((self.locals.len(), BTreeSet::new()));
        self.block(&names)?;
        self.functions.pop();
        self.registers = outer;
        self.expect("end")
    }

    fn variable(&mut self) -> Parsed {
        let name = self.name()?;
        let Some(local) = self.locals.iter().rposition(|it| *it == name) else { return Ok(()) };
        for (_, upvalues) in self.functions.iter_mut().filter(|(first, _)| local < *first) {
            upvalues.insert(local);
            if upvalues.len() > UPVALUES_MAX {
                return Err("is in a function that uses more than 60 outer variables");
            }
        }
        Ok(())
    }

    fn expression(&mut self) -> Parsed {
        self.subexpression(0)
    }

    /// An expression up to the first operator whose priority is at most `limit`. Its value takes
    /// one register.
    fn subexpression(&mut self, limit: u8) -> Parsed {
        let with_value = self.registers + 1;
        self.nested(|parser| {
            match parser.accept("not - #")? {
                true => parser.subexpression(UNARY_PRIORITY)?,
                false => parser.operand()?,
            }
            loop {
                parser.set_registers(with_value)?;
                let next = OPERATORS.iter().find(|(symbols, ..)| parser.is_at(symbols));
                let Some(&(.., right)) = next.filter(|(_, left, _)| *left > limit) else {
                    return Ok(());
                };
                parser.advance()?;
                parser.subexpression(right)?;
            }
        })
    }

    fn operand(&mut self) -> Parsed {
        if matches!(self.token, Token::Number | Token::String) || self.is_at("nil true false ...") {
            self.advance()
        } else if self.accept("function")? {
            self.function(false)
        } else if self.accept("{")? {
            self.fields()
        } else {
            self.suffixed().map(drop)
        }
    }

    /// A variable or an expression in parentheses, with indexes and calls. Returns whether it ends
    /// with a call.
    fn suffixed(&mut self) -> Parsed<bool> {
        // One for the table or function, and one for a key or a method's `self`.
        let registers = self.registers + 2;
        if self.accept("(")? {
            self.expressions_until(")")?;
        } else {
            self.variable()?;
        }
        let mut is_call = false;
        loop {
            self.set_registers(registers)?;
            let has_arguments = self.token == Token::String || self.is_at("( {");
            if self.accept(". :")? {
                self.name()?;
            } else if self.accept("[")? {
                self.expressions_until("]")?;
            } else if self.accept("(")? {
                self.expressions_until(")")?;
            } else if self.accept("{")? {
                self.fields()?;
            } else if self.token == Token::String {
                self.advance()?;
            } else {
                return Ok(is_call);
            }
            is_call = has_arguments;
        }
    }

    fn expressions_until(&mut self, close: &str) -> Parsed {
        if !self.is_at(close) {
            self.list(Self::expression)?;
        }
        self.expect(close)
    }

    /// The rest of a table constructor.
    fn fields(&mut self) -> Parsed {
        let (with_table, mut items) = (self.registers + 1, 0);
        while !self.is_at("}") {
            self.set_registers(with_table + items % ITEMS_PER_FLUSH)?;
            let mut ahead = self.rest;
            if self.accept("[")? {
                self.expressions_until("]")?;
            } else if next_token(&mut ahead)? == Token::Symbol(b"=") {
                self.name()?;
                self.registers += 1;
            }
            items += usize::from(!self.accept("=")?);
            self.expression()?;
            if !self.accept(", ;")? {
                break;
            }
        }
        self.expect("}")
    }
}
