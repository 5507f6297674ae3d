//! `crabcache cluster add` from outside: a node more starts from the settings that it writes,
//! wherever that node is, and nothing is told that is not in them.

use crate::cluster_desk;

use cluster::control::ControlCommand;
use cluster_desk::{Desk, registration};
use crabcache_common::config::{Config, Secret};
use crabcache_common::security::{Authority, check_listeners};
use std::path::{Path, PathBuf};

/// A cluster with an authority, and a place for new nodes.
struct Site {
    desk: Desk,
    dir: tempfile::TempDir,
}

impl Site {
    /// The answering node has these settings; all are on this machine.
    fn here(sets: &[&str]) -> Site {
        let dir = tempfile::tempdir().expect("a folder");
        let authority = Authority::init(&dir.path().join("ca")).expect("an authority");
        Site { desk: Desk::start_of(authority.cluster(), 3, 0, sets), dir }
    }

    /// The same with each on a machine of its own.
    fn start(sets: &[&str]) -> Site {
        let site = Site::here(sets);
        site.known_as(10, |number| format!("10.0.0.{number}:7101"));
        site
    }

    /// The nodes have started again, so much later, and are reached under these.
    fn known_as(&self, later: u64, control: fn(u64) -> String) {
        for number in 1..=3 {
            let mut registration = registration(number, self.desk.world.port(0));
            registration.start += later;
            registration.addresses.control = control(number);
            let mut state = self.desk.fake.state.lock().expect("it works");
            let done = state.apply(&ControlCommand::Register(registration));
            assert!(matches!(done, cluster::control::Outcome::Registered(_)), "{done:?}");
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The words that add a node with its folder there.
    fn words<'a>(&self, out: &str, more: &[&'a str]) -> Vec<&'a str> {
        let text = |path: PathBuf| -> &'static str { path.display().to_string().leak() };
        let words =
            ["add", "--no-wait", "--ca", text(self.file("ca")), "--out", text(self.file(out))];
        [&words, more].concat()
    }
}

/// What a node is told by its settings.
fn settings(dir: &Path) -> Config {
    let file = dir.join("crabcache.toml");
    Config::load(Some(&file), std::iter::empty(), &[]).expect("settings that a node takes")
}

#[test]
fn a_node_on_another_machine_starts_where_the_others_trust_the_network() {
    let site = Site::start(&["server.protected=false"]);
    let told = site.desk.well(&site.words("four", &["--host", "10.0.0.4"]));
    assert!(told.contains("connect to 10.0.0.4:7001") && !told.contains("not yet"), "{told}");
    let config = settings(&site.file("four"));
    assert_eq!(check_listeners(&config, true), Ok(()));
    assert_eq!(config.server.bind.to_string(), "10.0.0.4");
    // Of a name nobody knows which address it will be.
    site.desk.well(&site.words("named", &["--host", "crab4"]));
    let config = settings(&site.file("named"));
    assert_eq!(
        (config.server.bind.to_string(), config.cluster.host()),
        ("0.0.0.0".into(), "crab4".into())
    );
}

#[test]
fn a_node_of_a_cluster_with_tokens_has_one() {
    let site = Site::start(&["server.tokens=alpha,beta"]);
    std::fs::write(site.file("token"), "beta\n").expect("written");
    let token = site.file("token").display().to_string();
    let words = site.words("four", &["--host", "10.0.0.4", "--token-file", &token]);
    let told = site.desk.well(&words);
    assert!(
        told.contains("yours is in the configuration file") && !told.contains("beta"),
        "{told}"
    );
    let config = settings(&site.file("four"));
    assert_eq!(check_listeners(&config, true), Ok(()));
    assert_eq!(config.server.tokens, [Secret::new("beta")]);
    let file = site.file("four").join("crabcache.toml");
    let mode =
        std::os::unix::fs::PermissionsExt::mode(&file.metadata().expect("a file").permissions());
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn what_would_not_start_is_said_before_it_is_tried() {
    let site = Site::start(&[]);
    let words = site.words("four", &["--host", "10.0.0.4"]);
    let told = site.desk.well(&words);
    assert!(told.contains("cannot start yet") && told.contains("Set server.tokens"), "{told}");
    let refused = site.desk.refused(&[&words[..], &["--start"]].concat());
    assert!(
        refused.contains("Set server.tokens") && refused.contains("crabcache.toml"),
        "{refused}"
    );
}

#[test]
fn addresses_of_version_6_stand_in_brackets_where_a_port_follows() {
    let site = Site::here(&["server.protected=false", "cluster.bind=::1"]);
    site.known_as(10, |number| format!("[::1]:{}", 7100 + number));
    // Beside the others.
    site.desk.well(&site.words("beside", &[]));
    let config = settings(&site.file("beside"));
    assert_eq!(config.cluster.bind.to_string(), "::1");
    assert_eq!(config.cluster.seeds, ["[::1]:7101", "[::1]:7102", "[::1]:7103"]);
    site.known_as(20, |number| format!("[fd00::{number}]:7101"));
    let told = site.desk.well(&site.words("four", &["--host", "[fd00::4]"]));
    assert!(told.contains("connect to [fd00::4]:7001"), "{told}");
    let config = settings(&site.file("four"));
    assert_eq!(
        (config.cluster.bind.to_string(), config.cluster.host()),
        ("fd00::4".into(), "fd00::4".into())
    );
    site.desk.well(&site.words("named", &["--host", "crab4"]));
    assert_eq!(settings(&site.file("named")).cluster.bind.to_string(), "::");
}

#[test]
fn what_is_in_a_folder_already_is_not_told_to_be_something_else() {
    let site = Site::start(&["server.protected=false"]);
    site.desk.well(&site.words("four", &["--host", "10.0.0.4", "--zone", "a"]));
    let tokens = site.desk.state().tokens.len();
    let refused = |more: &[&str]| site.desk.refused(&site.words("four", more));
    let other = refused(&["--host", "10.0.0.5", "--zone", "a"]);
    assert!(
        other.contains("cluster.advertise = \"10.0.0.4\", but \"10.0.0.5\" was requested"),
        "{other}"
    );
    let other = refused(&["--host", "10.0.0.4"]);
    assert!(other.contains("cluster.zone = \"a\", but \"\" was requested"), "{other}");
    let other = refused(&["--host", "10.0.0.4", "--zone", "a", "--node", "5"]);
    assert!(other.contains("has the certificate of node 4 "), "{other}");
    assert!(other.contains("choose another directory with --out DIR"), "{other}");
    assert_eq!(site.desk.state().tokens.len(), tokens, "who is refused gets no token");
    // The same again is another token.
    site.desk.well(&site.words("four", &["--host", "10.0.0.4", "--zone", "a"]));
    assert_eq!(site.desk.state().tokens.len(), tokens + 1);
}

#[test]
fn who_has_joined_meanwhile_is_waited_for_and_not_made_again() {
    let site = Site::here(&[]);
    site.desk.well(&site.words("four", &[]));
    let files = || {
        let entries = std::fs::read_dir(site.file("four")).expect("a folder");
        let file = |path: PathBuf| (std::fs::read(&path).expect("a file"), path);
        let mut files: Vec<_> = entries.map(|entry| file(entry.expect("one").path())).collect();
        files.sort();
        files
    };
    let before = files();
    let cluster = Authority::load(&site.file("ca")).expect("an authority").cluster();
    let desk = Desk::start_of(cluster, 4, 0, &[]);
    let words = site.words("four", &["--timeout", "20"]);
    let words: Vec<&str> = words.into_iter().filter(|word| *word != "--no-wait").collect();
    let told = "node 4 is already in the cluster\nthe cluster is balanced\n";
    assert_eq!(desk.well(&words), told);
    assert_eq!(desk.well(&[&words[..], &["--node", "4"]].concat()), told);
    // Its folder is the default one there.
    let (ca, at) = (site.file("ca"), site.file("."));
    std::fs::rename(site.file("four"), site.file("node-4")).expect("renamed");
    let ca = ca.to_str().expect("text");
    let mut command = desk.command(&["add", "--ca", ca, "--node", "4"]);
    let output = command.current_dir(&at).output().expect("the binary runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), told);
    std::fs::rename(site.file("node-4"), site.file("four")).expect("renamed");
    assert!(desk.state().tokens.is_empty() && files() == before);
    let other = desk.refused(&site.words("other", &["--node", "4"]));
    assert!(other.contains("is already in the cluster, and ") && !site.file("other").exists());
    let other = desk.refused(&[&words[..], &["--zone", "b"]].concat());
    assert!(other.contains("already in the cluster, with cluster.zone = \"z4\""), "{other}");
    // One that is down is started again.
    let desk = Desk::start_of(cluster, 4, 1, &[]);
    let told = desk.well(&site.words("four", &[]));
    assert!(
        told.contains("is unreachable at 127.0.0.1:7104; start it:  crabcache server --"),
        "{told}"
    );
    assert!(desk.state().tokens.is_empty() && files() == before);
}

#[test]
fn a_wait_that_was_too_short_is_repeated_by_what_it_says() {
    let site = Site::here(&[]);
    let words = site.words("four", &["--timeout", "0"]);
    let words: Vec<&str> = words.into_iter().filter(|word| *word != "--no-wait").collect();
    let late = site.desk.refused(&words);
    assert!(late.contains("run the same command with --node 4 again to wait for it"), "{late}");
}

#[test]
fn a_host_is_one_where_all_reach_each_other() {
    let site = Site::here(&[]);
    for (out, host) in [("a", "127.0.0.1"), ("b", "localhost"), ("c", "::1")] {
        site.desk.well(&site.words(out, &["--host", host]));
        let config = settings(&site.file(out));
        assert_eq!(config.cluster.host(), "127.0.0.1", "{host}");
        // As it is without a host.
        site.desk.well(&site.words(out, &[]));
        assert_ne!(config.server.port, 7001);
    }
    let refused = site.desk.refused(&site.words("far", &["--host", "10.0.0.4"]));
    assert!(refused.contains("set their cluster.advertise"), "{refused}");
    for (host, why) in [("127.0.0.1:7004", "without a port, such as 127.0.0.1"), ("a b", "a name")]
    {
        let output = site.desk.run(&site.words("far", &["--host", host]));
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && told.contains(why), "{told}");
    }
    site.known_as(10, |number| format!("10.0.0.{number}:7101"));
    let refused = site.desk.refused(&site.words("far", &["--host", "localhost"]));
    assert!(refused.contains("is reachable from this machine only"), "{refused}");
    assert!(!site.file("far").exists() && site.desk.state().tokens.len() == 6);
}

#[test]
fn who_has_not_joined_yet_keeps_its_number() {
    let site = Site::start(&["server.protected=false"]);
    let made = |out: &str| {
        let told = site.desk.well(&site.words(out, &["--host", "10.0.0.9"]));
        told.split(':').next().expect("whose it is").to_owned()
    };
    assert_eq!([made("a"), made("b"), made("a")], ["node 4", "node 5", "node 4"]);
    // In the folder that it has by default it is gone on with, too.
    let here = || {
        let ca = site.file("ca").display().to_string();
        let words = ["add", "--no-wait", "--host", "10.0.0.9", "--ca", &ca];
        let output = site.desk.command(&words).current_dir(&site.dir).output().expect("it runs");
        String::from_utf8(output.stdout).expect("text")
    };
    for _ in 0..2 {
        let told = here();
        assert!(told.starts_with("node 6: "), "{told}");
    }
}

#[test]
fn listeners_and_paths_are_moved_to_the_new_host() {
    let logs = tempfile::tempdir().expect("a directory");
    let audit = logs.path().join("audit.log");
    let site = Site::start(&[
        "server.protected=false",
        "server.listeners=outer 127.0.0.1:0 advertise one.example:17001 forward",
        &format!("guard.audit_file={}", audit.display()),
    ]);
    let told = site.desk.well(&site.words("four", &["--host", "10.0.0.4"]));
    assert!(told.contains("where the other node has one.example:17001"), "{told}");
    let config = settings(&site.file("four"));
    let listener = config.server.listeners[0].to_string();
    assert_eq!(listener, "outer 127.0.0.1:0 advertise 10.0.0.4 forward");
    assert_eq!((config.audit.audit_file, config.server.port), (audit.clone(), 7001));
    // Another node runs on this host, and has the usual ports and the audit file.
    let told = site.desk.well(&site.words("five", &["--host", "10.0.0.1"]));
    assert!(told.contains("guard.audit_file was not copied"), "{told}");
    let config = settings(&site.file("five"));
    assert!(config.audit.audit_file != audit && config.server.port != 7001);
}

#[test]
fn token_is_printed_as_json() {
    let printed = Site::here(&[]).desk.well(&["token", "9", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&printed).expect("JSON");
    assert_eq!((json["node"].as_u64(), json["token"].as_str().map(str::len)), (Some(9), Some(64)));
}
