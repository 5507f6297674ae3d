//! The README, docs/start/tutorial.md and docs/use/rest-api.md work as printed. The `console`
//! blocks of a page are typed in and what comes back is compared, with `...` for anything. What
//! needs a program that is not installed is left out, and said so.
#![allow(clippy::unwrap_used)]

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use testkit::demo::Demo;
use testkit::nodes::HURRY;
use testkit::replies::Reply;
use testkit::{Node, binary, ports, require};

/// How long one command of the page may take.
const WAIT: Duration = Duration::from_secs(60);
/// What a line begins with that is typed into a running program.
const PROMPTS: [&str; 3] = ["127.0.0.1:7201> ", "127.0.0.1:7201[1]> ", ">>> "];
/// The command that keeps running in a terminal of its own.
const ADD: &str = "crabcache demo add";
/// What is not on every machine: a word of the page that needs it, its name, and a command that
/// succeeds where it is.
const CLIENTS: [(&str, &str, &str); 5] = [
    ("redis-cli", "redis-cli", "redis-cli --version"),
    ("python3", "python3", "python3 --version"),
    ("redis", "redis-py", "python3 -c 'import redis'"),
    ("nc", "nc", "command -v nc"),
    ("curl", "curl", "curl --version"),
];

#[test]
fn the_tutorial_works_as_printed() {
    let dir = tempfile::tempdir().unwrap();
    let mut demo = Demo::start(dir.path());
    demo.text(HURRY);
    let terminal = Terminal::of(&demo);
    let steps = steps(include_str!("../../docs/start/tutorial.md"));
    let at = steps.iter().position(|step| step.command == ADD).expect("a step that adds a node");
    terminal.check_all(&steps[..at]);
    demo.add();
    terminal.check_all(&steps[at + 1..]);
    demo.stop();
}

#[test]
fn the_readme_leads_to_a_cache_a_queue_and_a_fourth_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut demo = Demo::start(dir.path());
    demo.text(HURRY);
    let terminal = Terminal::of(&demo);
    let lines = include_str!("../../README.md").lines();
    for command in lines.filter_map(|line| line.strip_prefix("target/release/")) {
        if command.starts_with(ADD) {
            demo.add();
        } else {
            let output = terminal.shell(&terminal.at_home(command)).output().unwrap();
            assert!(output.status.success(), "{command}: {output:?}");
        }
    }
    demo.well(4);
    let mut fourth = demo.plain(4);
    assert_eq!(fourth.text(&["GET", "hello"]), "world");
    fourth.check(&["SELECT", "1"], "+OK\r\n");
    assert_eq!(fourth.number(&["LLEN", "jobs"]), 1);
    demo.stop();
}

#[test]
fn the_rest_examples_work_as_printed() {
    let port = ports::free_port();
    let node = Node::start(&[&format!("api.port={port}")]);
    node.logged("serving the REST API");
    node.until("loaded", |client| !matches!(client.run(&["DBSIZE"]), Reply::Error(_)));
    let terminal = Terminal::new(vec![(8000, port), (7001, node.address().port())]);
    terminal.check_all(&steps(include_str!("../../docs/use/rest-api.md")));
}

/// One command of the page, what is typed into it, and what it should print.
#[derive(Clone, Debug, Default, PartialEq)]
struct Step {
    line: usize,
    command: String,
    input: Vec<String>,
    expected: Vec<String>,
}

/// The steps of all `console` blocks.
fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut inside = false;
    for (index, line) in page.lines().enumerate() {
        if line.starts_with("```") {
            inside = line == "```console";
        } else if let (true, Some(command)) = (inside, line.strip_prefix("$ ")) {
            steps.push(Step { line: index + 1, command: command.into(), ..Step::default() });
        } else if let (true, Some(step)) = (inside, steps.last_mut()) {
            match PROMPTS.iter().find_map(|prompt| line.strip_prefix(prompt)) {
                Some(typed) => step.input.push(typed.into()),
                None => step.expected.push(line.into()),
            }
        }
    }
    steps
}

/// A shell in an empty directory, whose commands reach the nodes of a test.
struct Terminal {
    /// The ports that a page names, and those that stand for them here.
    ports: Vec<(u16, u16)>,
    directory: tempfile::TempDir,
    path: OsString,
}

impl Terminal {
    fn new(ports: Vec<(u16, u16)>) -> Terminal {
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let own = [binary().parent().unwrap().to_owned()];
        let path = own.into_iter().chain(std::env::split_paths(&inherited));
        let path = std::env::join_paths(path).unwrap();
        Terminal { ports, directory: tempfile::tempdir().unwrap(), path }
    }

    fn of(demo: &Demo) -> Terminal {
        let ports = [7001, 7201, 7202, 7204, 7801, 9090];
        Terminal::new(ports.map(|port| (port, demo.base + (port - 7000))).into())
    }

    fn check_all(&self, steps: &[Step]) {
        assert!(!steps.is_empty());
        let mut wrong = String::new();
        for step in steps {
            let typed = step.input.iter().chain([&step.command]);
            let words: Vec<&str> = typed.flat_map(|line| line.split_whitespace()).collect();
            let mut needed = CLIENTS.iter().filter(|(word, ..)| words.contains(word));
            let works = |probe| self.shell(probe).output().unwrap().status.success();
            if needed.all(|(_, client, probe)| require(client, works(probe))) {
                wrong.extend(self.check(step).err());
            }
        }
        assert!(wrong.is_empty(), "not as printed:\n{wrong}");
    }

    fn shell(&self, command: &str) -> Command {
        let mut shell = Command::new("sh");
        // The pages call the interpreter `python3`, whatever its name is here.
        let python = r#"python3() { command "${CRABCACHE_PYTHON:-python3}" "$@"; }"#;
        shell.args(["-c", &format!("{python}\n{command}")]);
        shell.current_dir(&self.directory).env("PATH", &self.path);
        shell.env("CRABCACHE_ADDRESS", self.at_home("127.0.0.1:7001"));
        shell
    }

    /// Runs a step and compares what it prints; the error shows both.
    fn check(&self, step: &Step) -> Result<(), String> {
        let printed = self.run(step);
        let printed: Vec<&str> = printed.trim_end().lines().map(as_seen).collect();
        let expected: Vec<String> = step.expected.iter().map(|line| self.at_home(line)).collect();
        if lines_match(&expected, &printed) {
            return Ok(());
        }
        let (expected, printed) = (expected.join("\n"), printed.join("\n"));
        let complaints = std::fs::read_to_string(self.complaints()).unwrap();
        let Step { line, command, .. } = step;
        Err(format!(
            "line {line}: {command}\n-- expected\n{expected}\n-- printed\n{printed}\n\
             -- on standard error\n{complaints}\n"
        ))
    }

    /// Where a step's standard error goes.
    fn complaints(&self) -> PathBuf {
        self.directory.path().join("standard-error")
    }

    fn run(&self, step: &Step) -> String {
        let mut command = self.at_home(&step.command);
        // Without a terminal both need to be told that somebody reads.
        match command.split(' ').next() {
            Some("redis-cli") if !step.input.is_empty() => command.push_str(" --no-raw"),
            Some("python3") if !step.input.is_empty() => command.push_str(" -i -q"),
            _ => {}
        }
        let mut shell = self.shell(&command);
        let mut shell = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(self.complaints()).unwrap())
            .spawn()
            .unwrap();
        let input: String = step.input.iter().map(|line| self.at_home(line) + "\n").collect();
        shell.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let mut stdout = shell.stdout.take().unwrap();
        let (done, printed) = mpsc::channel();
        thread::spawn(move || {
            let mut text = Vec::new();
            let read = stdout.read_to_end(&mut text);
            done.send(read.map(|_| String::from_utf8_lossy(&text).into_owned()))
        });
        let text = printed.recv_timeout(WAIT);
        shell.kill().unwrap();
        shell.wait().unwrap();
        text.unwrap_or_else(|_| panic!("line {}: does not end", step.line)).unwrap()
    }

    /// A line of the page with the ports of this test.
    fn at_home(&self, line: &str) -> String {
        let translate = |part: &str| {
            let (digits, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
            match self.ports.iter().find(|(printed, _)| printed.to_string() == digits) {
                Some((_, port)) => format!("{port}{rest}"),
                None => part.to_owned(),
            }
        };
        line.split_inclusive(|c: char| !c.is_ascii_digit()).map(translate).collect()
    }
}

/// A line as it looks on a terminal: behind a carriage return it begins anew.
fn as_seen(line: &str) -> &str {
    let line = line.trim_end();
    line.rsplit('\r').next().unwrap_or(line)
}

/// Whether the lines are the expected ones, where a line of dots stands for any number of lines.
fn lines_match(expected: &[String], printed: &[&str]) -> bool {
    match expected.split_first() {
        None => printed.is_empty(),
        Some((dots, rest)) if dots == "..." => {
            (0..=printed.len()).any(|from| lines_match(rest, &printed[from..]))
        }
        Some((line, rest)) => printed.split_first().is_some_and(|(first, printed)| {
            line_matches(line, first) && lines_match(rest, printed)
        }),
    }
}

/// Whether a line is the expected one, where dots stand for any text.
fn line_matches(expected: &str, printed: &str) -> bool {
    let Some((head, rest)) = expected.split_once("...") else {
        return expected.trim_end() == printed;
    };
    let Some(printed) = printed.strip_prefix(head) else {
        return false;
    };
    let tails = printed.char_indices().map(|(at, _)| at).chain([printed.len()]);
    tails.into_iter().any(|at| line_matches(rest, &printed[at..]))
}

#[test]
fn steps_of_a_page() {
    let page = "text\n```sh\n$ no\n```\n```console\n$ redis-cli -p 7201\n127.0.0.1:7201> GET a\n\
                \"b\"\n$ echo\n\n```\n$ no\n";
    let first = Step {
        line: 6,
        command: "redis-cli -p 7201".into(),
        input: vec!["GET a".into()],
        expected: vec!["\"b\"".into()],
    };
    let second =
        Step { line: 9, command: "echo".into(), expected: vec!["".into()], ..first.clone() };
    assert_eq!(steps(page), [first, Step { input: Vec::new(), ..second }]);
}

#[test]
fn dots_stand_for_anything() {
    let matches = |expected: &str, printed: &str| {
        let expected: Vec<String> = expected.lines().map(String::from).collect();
        lines_match(&expected, &printed.lines().map(as_seen).collect::<Vec<_>>())
    };
    assert!(matches("a\n...\nd ...%", "a\nb\nc\nd 12 %"));
    assert!(matches("...\nd", "d"));
    assert!(matches("SET: ... per second", "rps=1\rrps=2\rSET: 5 per second\r"));
    assert!(!matches("a", "a\nb"));
    assert!(!matches("a\nb", "a"));
    assert!(!matches("x=... y", "x=1 z"));
}
