//! Loads the dashboard in headless Chromium and checks what its JavaScript renders.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use testkit::nodes::{Nodes, check_answered};
use testkit::{Running, eventually, require_program};

/// A browser that reaches only loopback and keeps its profile in `directory`.
pub(crate) fn chromium(directory: &Path) -> Command {
    let mut command = Command::new("chromium");
    command.args([
        "--headless",
        "--no-sandbox",
        "--no-proxy-server",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--disable-background-networking",
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        &format!("--user-data-dir={}/profile", directory.display()),
    ]);
    command
}

/// The document after the page's scripts have run.
fn render(url: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut command, path) = (chromium(directory.path()), directory.path().join("page"));
    // Virtual time stands still while a request is pending, so a busy machine changes nothing.
    command.args(["--virtual-time-budget=3000", "--dump-dom", url]).stderr(Stdio::null());
    command.stdout(File::create(&path).expect("a file"));
    let mut browser = Running(command.spawn().expect("Chromium starts"));
    eventually("a rendered page", || browser.0.try_wait().expect("a child").is_some());
    fs::read_to_string(path).expect("the page")
}

#[test]
fn dashboard_renders_nodes_clients_and_keys() {
    if !require_program("chromium") {
        return;
    }
    let nodes = Nodes::steady();
    let mut client = nodes.plain(1);
    client.check(&["CLIENT", "SETNAME", "<b>billing</b>"], "+OK\r\n");
    check_answered(&mut client, &["ZADD", "scores", "1", "a"], ":1\r\n");
    for (route, texts) in [
        ("", &["Hit ratio", "as seen by node 1", "#/node/1", "#/node/2", "#/node/3"][..]),
        // A client's name must appear as text, never as markup.
        ("clients", &["&lt;b&gt;billing&lt;/b&gt;"]),
        ("key/scores", &["<h2>Key lookup</h2>", "<dt>Exists</dt><dd>yes</dd>"]),
    ] {
        let page = render(&format!("http://127.0.0.1:{}/#/{route}", nodes.http_port(1)));
        texts.iter().for_each(|text| assert!(page.contains(text), "no {text} in {page}"));
    }
}
