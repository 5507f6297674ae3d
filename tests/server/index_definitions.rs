//! The definitions and aliases of search indexes on a single node: their rules and limits, their
//! file, and what the tools that move data do with them.

use crabcache_wal::wal::indexes;
use std::fs;
use std::path::Path;
use testkit::import::Run;
use testkit::replies::Reply;
use testkit::{Client, Node};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-12");
/// The commands that made the stored files. Database 3 has an index but no keys.
const EXAMPLE: [&str; 8] = [
    "FT.CREATE books PREFIX 1 book: SCHEMA title TEXT WEIGHT 2 tags TAG SEPARATOR ; place GEO",
    "FT.ALTER books SCHEMA ADD year NUMERIC",
    "FT.ALIASADD shelf books",
    "HSET book:1 title crabs tags sea;shore year 1990",
    "HSET book:2 title crabs tags sea year 2020",
    "SELECT 3",
    "FT.CREATE notes ON JSON SCHEMA $.v AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
    "SELECT 0",
];

fn send(client: &mut Client, line: &str) -> Reply {
    client.run(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn accept(client: &mut Client, lines: &[&str]) {
    for line in lines {
        let reply = send(client, line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
}

/// Expects an error with this text, which changes no definition.
#[track_caller]
fn refuse(client: &mut Client, line: &str, text: &str) {
    let before = send(client, "BACKUP INDEXES");
    let reply = send(client, line);
    assert!(matches!(&reply, Reply::Error(error) if error.contains(text)), "{reply:?}");
    assert_eq!(send(client, "BACKUP INDEXES"), before);
}

fn tool(line: &str) -> Run {
    Run::of(&Vec::from_iter(line.split(' ')))
}

fn start(directory: &Path) -> Node {
    let node = Node::start(&[&format!("data.dir={}", directory.display()), "wal.policy=sync"]);
    node.until("loaded", |client| !matches!(client.run(&["DBSIZE"]), Reply::Error(_)));
    node
}

fn crash(mut node: Node) {
    node.signal("KILL");
    node.ended();
}

#[track_caller]
fn assert_example(node: &Node) {
    let mut client = node.connect();
    let query = "crab @tags:{shore} @year:[0 2000]";
    client.check(&["FT.SEARCH", "shelf", query, "NOCONTENT"], "*2\r\n:1\r\n$6\r\nbook:1\r\n");
    assert_eq!(send(&mut client, "FT._LIST").array().len(), 1);
    accept(&mut client, &["SELECT 3"]);
    client.check(&["FT.SEARCH", "notes", "*"], "*1\r\n:0\r\n");
}

#[test]
fn aliases_share_the_names_of_their_database_and_end_with_their_index() {
    let node = Node::start(&[]);
    let client = &mut node.connect();
    accept(client, &EXAMPLE);
    accept(client, &["FT.CREATE other PREFIX 1 other: SCHEMA n NUMERIC"]);
    for (line, error) in [
        ("FT.CREATE books SCHEMA n NUMERIC", "Index already exists"),
        ("FT.CREATE shelf SCHEMA n NUMERIC", "Index already exists"),
        ("FT.DROPINDEX notes", "Unknown Index name"),
        ("FT.ALTER notes SCHEMA ADD n NUMERIC", "Unknown index name"),
        ("FT.ALTER shelf SCHEMA ADD year NUMERIC", "year"),
        ("FT.ALIASADD second notes", "Unknown index name"),
        ("FT.ALIASADD shelf other", "Alias already exists"),
        ("FT.ALIASUPDATE books other", "the name of an index"),
        ("FT.ALIASDEL books", "Alias does not exist"),
    ] {
        refuse(client, line, error);
    }
    accept(client, &["FT.ALIASUPDATE shelf other", "FT.ALIASUPDATE second other"]);
    client.check(&["FT.SEARCH", "shelf", "*"], "*1\r\n:0\r\n");
    accept(client, &["FT.DROPINDEX shelf", "FT.ALIASADD second books", "FT.ALIASDEL second"]);
    for name in ["other", "shelf", "second"] {
        refuse(client, &format!("FT.SEARCH {name} *"), "no such index");
    }
}

#[test]
fn definitions_are_limited_in_number_and_size() {
    let node = Node::start(&["memory.shards=1", "server.workers=1"]);
    let client = &mut node.connect();
    let large = |name| format!("FT.CREATE {name} PREFIX 1 {} SCHEMA n TAG", "p".repeat(100_000));
    accept(client, &[&large("a"), &large("b")]);
    refuse(client, &large("c"), "256 KiB");
    accept(client, &["FT.DROPINDEX a"]);
    (0..1024).for_each(|number| accept(client, &[&format!("FT.ALIASADD {number} b")]));
    refuse(client, "FT.ALIASADD more b", "1024 aliases");
    accept(client, &["FT.DROPINDEX b"]);
    (0..256).for_each(|number| accept(client, &[&format!("FT.CREATE {number} SCHEMA n TAG")]));
    refuse(client, "FT.CREATE more SCHEMA n TAG", "256 indexes");
}

#[test]
fn changes_survive_a_crash_or_are_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let (node, file) = (start(directory.path()), directory.path().join(indexes::FILE));
    accept(&mut node.connect(), &["FLUSHALL"]);
    fs::create_dir(&file).expect("there is no file before the first index");
    refuse(&mut node.connect(), EXAMPLE[0], "cannot write the file `indexes`");
    fs::remove_dir(&file).expect("an empty directory");
    accept(&mut node.connect(), &EXAMPLE);
    crash(node);

    let node = start(directory.path());
    assert_example(&node);
    accept(&mut node.connect(), &["FLUSHDB"]);
    crash(node);

    let node = start(directory.path());
    node.connect().check(&["FT._LIST"], "*0\r\n");
    accept(&mut node.connect(), &["SELECT 3", "FT.INFO notes"]);
}

#[test]
fn damaged_or_newer_file_is_refused() {
    let stored = fs::read(format!("{STORED}/indexes")).expect("the file");
    assert_eq!(indexes::encode(&indexes::decode(&stored).expect("a valid file")), stored);
    for at in 0..stored.len() {
        let mut damaged = stored.clone();
        damaged[at] ^= 1;
        assert!(indexes::decode(&damaged).is_err() && indexes::decode(&stored[..at]).is_err());
    }
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join(indexes::FILE), b"CRABINDX\x02\0\0\0\x8c\x53\xa3\x89")
        .expect("space");
    let ports = "--set server.port=0 --set http.port=0";
    tool(&format!("server {ports} --set data.dir={}", directory.path().display()))
        .expect(1, &["`indexes`", "unsupported format version 2", "move it away"]);
}

#[test]
fn stored_backup_of_version_12_is_restored() {
    let directory = tempfile::tempdir().expect("a directory");
    tool(&format!("restore --from {STORED}/backup.crab --data-dir {}", directory.path().display()))
        .expect(0, &["2 search indexes"]);
    assert_eq!(indexes::read(directory.path()), indexes::read(Path::new(STORED)));
    assert_example(&start(directory.path()));
}

#[test]
fn backup_needs_a_further_right_only_with_indexes() {
    let directory = tempfile::tempdir().expect("a directory");
    let (node, file) = (Node::start(&[]), directory.path().join("backup").display().to_string());
    let backup = |more| tool(&format!("backup -a {} --to {file} --replace{more}", node.address()));
    let user = "ACL SETUSER keys on nopass ~* +@all -backup|indexes";
    accept(&mut node.connect(), &[user, EXAMPLE[0], "FT.DROPINDEX books"]);
    backup(" --user keys").expect(0, &[]).expect_no("indexes");
    backup("").expect(0, &[]);

    accept(&mut node.connect(), &EXAMPLE);
    backup(" --user keys").expect(1, &["the indexes cannot be saved", "--without indexes"]);
    backup(" --without indexes").expect(0, &[]).expect_no("search indexes");
    backup("").expect(0, &["2 search indexes"]);
    let restored = directory.path().join("data");
    tool(&format!("restore --from {file} --data-dir {}", restored.display())).expect(0, &[]);
    assert_example(&start(&restored));
}

#[test]
fn import_creates_indexes_and_replaces_them_only_on_request() {
    let node = Node::start(&[]);
    let import = |more| tool(&format!("import {STORED}/backup.crab -a {}{more}", node.address()));
    import(" --dry-run").expect(0, &["search indexes: 2", "index aliases: 1"]);
    import(" --match *").expect(0, &[]);
    node.connect().check(&["FT._LIST"], "*0\r\n");
    for _ in 0..2 {
        import("").expect(0, &["search indexes: 2"]);
        assert_example(&node);
    }
    accept(&mut node.connect(), &["FT.ALTER books SCHEMA ADD pages NUMERIC"]);
    import("").expect(1, &["'books'", "--replace"]);
    import(" --replace").expect(0, &[]);
    assert_example(&node);
    import("").expect(0, &[]);
    import(" --db 3 --map 3=5").expect(0, &["search indexes: 1"]);
    accept(&mut node.connect(), &["SELECT 5", "FT.INFO notes"]);
}

#[test]
fn export_names_the_indexes_that_it_leaves_behind() {
    const BOTH: &str = "search indexes left behind: 'books', 'notes' in database 3;";
    let directory = tempfile::tempdir().expect("a directory");
    let source = Node::start(&[]);
    let from = source.address().to_string();
    accept(&mut source.connect(), &EXAMPLE);
    let export = format!("export --replace --rdb {}", directory.path().join("rdb").display());
    tool(&format!("{export} -a {from}")).expect(1, &[BOTH]);
    tool(&format!("{export} --from {STORED}/backup.crab --db 0")).expect(1, &["behind: 'books';"]);
}
