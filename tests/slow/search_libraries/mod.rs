//! The examples of docs/use/search.md, and Python libraries that need JSON and search, against a
//! demo cluster. Each script takes the server's URL from `REDIS_URL`.

use crate::examples::{examples, run, works};
use testkit::demo::Demo;
use testkit::{require, require_program, variable};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow/search_libraries");

/// These libraries have an interpreter of their own, since they install hiredis, which would
/// change how redis-py behaves in all other tests.
fn python(module: &str) -> Option<String> {
    let python = variable("CRABCACHE_SEARCH_PYTHON").unwrap_or_else(|| "python3".into());
    let probe = format!("import importlib.util; assert importlib.util.find_spec('{module}')");
    let what = format!("Python with {module} (CRABCACHE_SEARCH_PYTHON)");
    require(&what, works(&[&python, "-c", &probe])).then_some(python)
}

fn printed(words: &[&str]) -> String {
    let output = run(words);
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn libraries_work_on_the_forwarding_and_standalone_ports() {
    let dir = tempfile::tempdir().expect("a directory");
    let demo = Demo::start(dir.path());
    let libraries = ["redisvl", "langgraph", "langchain_redis", "redis_om"];
    for (library, node) in libraries.into_iter().zip((1..=3).cycle()) {
        let Some(python) = python(library) else { continue };
        for offset in [200, 400] {
            let url = format!("REDIS_URL=redis://127.0.0.1:{}", demo.base + offset + node);
            printed(&["env", &url, &python, &format!("{SCRIPTS}/{library}_app.py")]);
        }
    }
    demo.stop();
}

/// The first run downloads the embedding model into Hugging Face's cache directory.
#[test]
fn the_examples_print_what_the_page_says() {
    let examples = examples(include_str!("../../../docs/use/search.md"));
    assert_eq!(examples.len(), 3);
    let dir = tempfile::tempdir().expect("a directory");
    let demo = Demo::start(dir.path());
    for example in examples {
        let interpreter = match &*example.language {
            "python" => python("redisvl").and_then(|_| python("onnxruntime")),
            _ => require_program("redis-cli").then_some(example.language),
        };
        let Some(interpreter) = interpreter else { continue };
        let code = example.code.replace("7201", &(demo.base + 201).to_string());
        let words = ["env", "ORT_DISABLE_TELEMETRY=1", &interpreter, "-c", &code];
        assert_eq!(printed(&words), example.printed);
    }
    demo.stop();
}
