//! `crabcache demo --standby`, with the commands that it prints.

use testkit::demo::{Demo, reserve};
use testkit::eventually;
use testkit::import::Run;
use testkit::nodes::answered;

#[test]
fn demo_pairs_two_clusters_and_keeps_their_roles() {
    let dir = tempfile::tempdir().expect("a directory");
    let demo = Demo::with_standby(dir.path(), reserve(&[1, 2, 3, 4, 51]));
    assert_eq!(answered(&mut demo.plain(1), &["SET", "hello", "world"]), "+OK");
    eventually("the key", || answered(&mut demo.plain(51), &["EXISTS", "hello"]) == ":1");
    let printed = demo.output.iter().filter_map(|line| line.strip_prefix("  crabcache standby"));
    let commands: Vec<Vec<&str>> = printed
        .map(|line| ["standby"].into_iter().chain(line.split_whitespace().take(3)).collect())
        .collect();
    assert_eq!(commands.len(), 3, "{:#?}", demo.output);
    eventually("a healthy pair", || Run::of(&commands[0]).is_success());
    compare_indexes(&demo, &commands[0]);
    for words in [1, 2, 1].map(|index| &commands[index]) {
        eventually(&words.join(" "), || Run::of(words).is_success());
    }

    let base = demo.base;
    let demo = Demo::with_standby(&demo.stop(), base);
    assert!(answered(&mut demo.plain(1), &["SET", "a", "b"]).starts_with("-READONLY"));
    assert_eq!(answered(&mut demo.plain(51), &["DEL", "hello"]), ":1");
    eventually("the deletion", || answered(&mut demo.plain(1), &["EXISTS", "hello"]) == ":0");
}

/// Each cluster has its own search indexes, and the standby's cover the keys that it receives.
fn compare_indexes(demo: &Demo, status: &[&str]) {
    let create = ["FT.CREATE", "items", "SCHEMA", "n", "NUMERIC"];
    assert_eq!(answered(&mut demo.plain(1), &create), "+OK");
    Run::of(status).expect(0, &["indexes", "not the same: 0:items"]);
    assert_eq!(answered(&mut demo.plain(51), &create), "+OK");
    Run::of(status).expect(0, &[]).expect_no("indexes");
    assert_eq!(answered(&mut demo.plain(1), &["HMSET", "item", "n", "1"]), "+OK");
    let query = ["FT.SEARCH", "items", "@n:[1 1]", "NOCONTENT"];
    eventually("the document", || answered(&mut demo.plain(51), &query) == "*2");
}
