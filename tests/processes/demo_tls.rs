//! `crabcache demo --tls`, and operators' commands on its TLS ports.

use ::redis::cluster::ClusterClient;
use ::redis::{ClientTlsConfig, Commands, TlsCertificates};
use crabcache_common::config::Config;
use std::fs;
use std::path::Path;
use std::process::Command;
use testkit::demo::Demo;
use testkit::nodes::{HURRY, answered};
use testkit::{crabcache, eventually, require_program};

/// Runs the TLS commands that the demo has printed, as a shell would.
fn paste_commands(demo: &Demo) {
    let programs = Path::new(env!("CARGO_BIN_EXE_crabcache")).parent().expect("a directory");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    let lines: Vec<_> = demo.output.iter().filter(|line| line.contains("--cacert")).collect();
    assert_eq!(lines.len(), 3, "{:#?}", demo.output);
    let has_redis_cli = require_program("redis-cli");
    for (line, expected) in lines.into_iter().zip(["OK", "healthy", "world"]) {
        if !has_redis_cli && line.contains("redis-cli") {
            continue;
        }
        eventually(line, || {
            let mut shell = Command::new("sh");
            let output = shell.args(["-c", line]).env_clear().env("PATH", &path).output();
            String::from_utf8_lossy(&output.expect("a shell").stdout).contains(expected)
        });
    }
}

/// Writes to all nodes as docs/security/tls-clients.md shows for redis-rs.
fn write_with_redis_rs(demo: &Demo) {
    let read = |name: &str| fs::read(demo.dir.join("tls").join(name)).expect(name);
    let client_tls =
        ClientTlsConfig { client_cert: read("client.crt"), client_key: read("client.key") };
    let certificates =
        TlsCertificates { client_tls: Some(client_tls), root_cert: Some(read("demo-ca.crt")) };
    let url = format!("rediss://localhost:{}", demo.base + 601);
    let client = ClusterClient::builder([url]).certs(certificates).build().expect("a client");
    let mut connection = client.get_connection().expect("a connection");
    for number in 0..20 {
        eventually("a write", || connection.set::<_, _, ()>(format!("key:{number}"), 1).is_ok());
    }
}

#[test]
fn demo_is_used_and_resized_over_tls() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path().join("it's a demo");
    let mut demo = Demo::with_tls(&dir);
    paste_commands(&demo);
    write_with_redis_rs(&demo);
    let file = |name: &str| dir.join(name).display().to_string();
    let (ca, url) = (file("tls/demo-ca.crt"), format!("rediss://localhost:{}", demo.base + 604));
    assert_ne!(fs::read(&ca).expect("a CA"), fs::read(file("ca/ca.crt")).expect("a CA"));
    demo.text(HURRY);
    demo.add();
    // Each command goes to the added node, which `remove` then waits for over TLS.
    let tls = ["-a", &url, "--cacert", &ca];
    let add = ["add", "--ca", &file("ca"), "--out", &file("five"), "--no-wait"];
    let told = demo.text(&[&add[..], &tls].concat());
    assert!(told.contains(&format!("TLS on port {}", demo.base + 605)), "{told}");
    assert!(told.contains(&format!("redis://127.0.0.1:{}/1 ", demo.base + 205)), "{told}");
    let load = |node: &str| {
        let path = dir.join(node).join("crabcache.toml");
        Config::load(Some(&path), std::iter::empty(), &[]).expect("valid settings").tls
    };
    let (mut first, fifth) = (load("node-1"), load("five"));
    first.port += 4;
    assert_eq!(first, fifth);
    demo.text(&["config", "set", "linger=10m"]);
    let removed = demo.text(&[&["remove", "4", "--timeout", "300"], &tls[..]].concat());
    assert!(removed.ends_with("node 4 was removed; you can stop its process\n"), "{removed}");
    demo.stop();
}

#[test]
fn user_operates_the_cluster_and_its_password_stays_out_of_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let demo = Demo::with_tls(dir.path());
    let set_user = |rules: &str| {
        let words: Vec<&str> =
            ["ACL", "SETUSER", "ops"].into_iter().chain(rules.split(' ')).collect();
        eventually(rules, || answered(&mut demo.client(1), &words) == "+OK");
    };
    set_user("on >hunter2 +@observe +config|get +crabcache|token +crabcache|settings");
    let file = |name: &str| dir.path().join(name).display().to_string();
    let url = format!("rediss://ops:hunter2@localhost:{}", demo.base + 601);
    let tls = ["-a", &url, "--cacert", &file("tls/demo-ca.crt")];
    let add = ["add", "--ca", &file("ca"), "--out", &file("four"), "--no-wait"];
    let told = demo.text(&[&add[..], &tls].concat());
    let settings = fs::read_to_string(file("four/crabcache.toml")).expect("settings");
    assert!(!told.contains("hunter2") && !settings.contains("hunter2"), "{told}{settings}");
    assert!(!told.contains("may repeat shared settings"), "{told}");
    let drain = crabcache(&[&["cluster", "drain", "3"], &tls[..]].concat()).output();
    let error = String::from_utf8_lossy(&drain.expect("the binary runs").stderr).into_owned();
    assert!(error.contains("NOPERM") && error.contains("--user NAME"), "{error}");
    set_user("+@operate");
    demo.text(HURRY);
    demo.text(&[&["remove", "3", "--timeout", "300"], &tls[..]].concat());
    demo.stop();
}
