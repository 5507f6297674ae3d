//! The examples of docs/use/clients.md print what the page says, against a cluster of real
//! processes. Those whose language or library is not installed say "not run".

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use testkit::demo::Demo;
use testkit::{python, require};

/// Seconds after which a program counts as hung. Schemathesis needs 30 s of CPU time, and beside
/// several clusters a single thread can get less than a tenth of a core.
const SECONDS_MAX: &str = "1200";
/// The exit code of `timeout` when it has ended the program.
const TIMED_OUT: i32 = 124;

/// An example of the page, and what it prints.
pub(crate) struct Example {
    pub language: String,
    pub code: String,
    pub printed: String,
}

/// The blocks of code that a block of text follows.
pub(crate) fn examples(page: &str) -> Vec<Example> {
    let mut blocks = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if let Some(language) = line.strip_prefix("```") {
            let body: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            blocks.push((language, body.join("\n") + "\n"));
        }
    }
    let pairs = blocks.windows(2).filter(|pair| pair[1].0 == "text");
    pairs
        .map(|pair| Example {
            language: pair[0].0.into(),
            code: pair[0].1.clone(),
            printed: pair[1].1.clone(),
        })
        .collect()
}

/// Runs a program, and fails the test if it hangs.
pub(crate) fn run(words: &[&str]) -> Output {
    let mut command = Command::new("timeout");
    // Where Debian keeps the packages of node.
    command.arg(SECONDS_MAX).args(words).env("NODE_PATH", "/usr/share/nodejs");
    let output = command.output().expect("timeout runs");
    assert!(
        output.status.code() != Some(TIMED_OUT),
        "{} did not end within {SECONDS_MAX} s: {output:?}",
        words[0]
    );
    output
}

pub(crate) fn works(words: &[&str]) -> bool {
    run(words).status.success()
}

/// The options of `rustc` for each copy of redis-rs that was built for these tests.
fn redis_rs() -> Vec<Vec<String>> {
    let list = |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let units = list(testkit::build_directory()).flat_map(|package| list(package.path()));
    let folders = Vec::from_iter(units.map(|unit| unit.path().join("out")));
    let paths = Vec::from_iter(folders.iter().map(|it| format!("-Ldependency={}", it.display())));
    let files = folders.into_iter().flat_map(list);
    let files = files.filter(|file| file.file_name().to_string_lossy().starts_with("libredis-"));
    let libraries =
        files.map(|file| file.path()).filter(|it| it.extension() == Some("rlib".as_ref()));
    let options = |library: PathBuf| {
        let files = [library.with_extension("rmeta"), library];
        [&paths[..], &files.map(|file| format!("--extern=redis={}", file.display()))].concat()
    };
    libraries.map(options).collect()
}

/// Runs an example in `dir`, unless its language or library is missing.
fn output(example: &Example, dir: &Path) -> Option<Output> {
    let path = |name: &str| dir.join(name).to_str().expect("text").to_owned();
    let (source, program) = (path(&format!("example.{}", example.language)), path("example"));
    std::fs::write(&source, &example.code).expect("written");
    let needs = |words: &[&str], missing| require(missing, works(words)).then_some(());
    match &*example.language {
        "python" if example.code.contains("django") => {
            let python = python("redis, django.core.cache.backends.redis");
            Some(run(&[&python?, &source]))
        }
        "python" => Some(run(&[&python("redis.cluster")?, &source])),
        "js" => {
            needs(&["node", "-e", "require('redis')"], "node-redis")?;
            Some(run(&["node", &source]))
        }
        "ruby" => {
            needs(&["ruby", "-e", "require 'redis'"], "redis-rb")?;
            Some(run(&["ruby", &source]))
        }
        "php" => {
            let check = "exit(extension_loaded('redis') ? 0 : 1);";
            needs(&["php", "-r", check], "phpredis")?;
            Some(run(&["php", &source]))
        }
        "c" => {
            let compile = ["cc", &source, "-lhiredis", "-o", &program];
            needs(&["sh", "-c", "echo '#include <hiredis/hiredis.h>' | cc -E -"], "hiredis")?;
            assert!(works(&compile), "{}", String::from_utf8_lossy(&run(&compile).stderr));
            Some(run(&[&program]))
        }
        "rust" => {
            let is_built = redis_rs().iter().any(|options| {
                let mut words = vec!["rustc", "--edition=2024", &source, "-o", &program];
                words.extend(options.iter().map(String::as_str));
                works(&words)
            });
            assert!(is_built, "it does not compile");
            Some(run(&[&program]))
        }
        other => panic!("nobody knows how to run {other}"),
    }
}

#[test]
fn the_examples_print_what_the_page_says() {
    let page = include_str!("../../docs/use/clients.md");
    let examples = examples(page);
    assert_eq!(examples.len(), 7);
    let dir = tempfile::tempdir().expect("a folder");
    let demo = Demo::start(dir.path());
    let mut wrong = String::new();
    for mut example in examples {
        example.code = example.code.replace("7201", &(demo.base + 201).to_string());
        let Some(output) = output(&example, dir.path()) else { continue };
        let (told, errors) = (output.stdout, String::from_utf8_lossy(&output.stderr));
        let told = String::from_utf8_lossy(&told);
        if told != example.printed {
            wrong += &format!("{}: {told}{errors}\n", example.language);
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
    demo.stop();
}
