//! `migrate` and `import` bring search indexes along, or exit with 1. The replies and files of
//! Redis are those of Redis 8.8 with RediSearch 2.10.5.

use crate::import::proxy::{Action, proxy};
use crate::import::restore::{commands, dump_with};
use std::sync::{Arc, Mutex};
use testkit::import::{Connection, Run, migrate, start_node};
use testkit::{Follow, Redis, eventually};

const EXAMPLE: [&str; 6] = [
    "FT.CREATE books PREFIX 2 book: b: LANGUAGE german SCORE 0.5 STOPWORDS 2 die der SCHEMA title \
     AS t TEXT WEIGHT 2 NOSTEM SORTABLE tags TAG SEPARATOR ; INDEXEMPTY place GEO n NUMERIC",
    "FT.ALIASADD shelf books",
    "HSET book:1 title crabs",
    "SELECT 3",
    "FT.CREATE notes ON JSON SCHEMA $.v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M \
     8 INDEXMISSING $.t AS t TAG",
    "SELECT 0",
];

/// The stored definitions and aliases.
fn entries(server: &mut Connection) -> impl PartialEq + std::fmt::Debug + use<> {
    let bytes: Vec<u8> = server.get("BACKUP INDEXES");
    crabcache_wal::wal::indexes::decode(&bytes).expect("indexes").entries
}

fn names(server: &mut Connection) -> Vec<String> {
    server.get("FT._LIST")
}

fn matches(server: &mut Connection, index: &str, query: &str) -> u64 {
    server.get::<[u64; 1]>(&format!("FT.SEARCH {index} {query} LIMIT 0 0"))[0]
}

#[test]
fn migrate_creates_indexes_and_replaces_them_only_on_request() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.run(EXAMPLE);
    migrate(&from, &to, &["--without", "indexes"]).expect(0, &[]).expect_no("indexes");
    migrate(&from, &to, &["--match", "*"]).expect(0, &["left behind: 'books', 'notes' in"]);
    migrate(&from, &to, &["--prefix", "p:"]).expect(1, &["'books'", "--without indexes"]);
    let renamed = proxy(&from, |command| match command.split(' ').next() {
        Some("FT._LIST" | "BACKUP") => Action::Reply("-ERR unknown command\r\n".into()),
        Some("INFO") if command.ends_with("everything") => {
            Action::bulk("search_number_of_indexes:2\r\n")
        }
        _ => Action::Forward,
    });
    migrate(&renamed, &to, &[]).expect(1, &["not checked: whether the source has search indexes"]);
    assert!(names(&mut target).is_empty());
    for _ in 0..2 {
        migrate(&from, &to, &[]).expect(0, &["search indexes: 2", "index aliases: 1"]);
        assert_eq!(entries(&mut target), entries(&mut source));
    }
    assert_eq!(matches(&mut target, "shelf", "crabs"), 1);
    source.run(["FT.ALTER books SCHEMA ADD pages NUMERIC"]);
    migrate(&from, &to, &[]).expect(1, &["'books'", "--replace"]);
    migrate(&from, &to, &["--replace"]).expect(0, &[]);
    assert_eq!(entries(&mut target), entries(&mut source));

    let Some(redis) = Redis::start("") else { return };
    migrate(&from, &redis.address, &[]).expect(1, &["has no search commands", "--without indexes"]);
}

#[test]
fn definitions_are_rebuilt_from_ft_info() {
    let ((_source, from, mut source), (_target, to, mut target)) =
        (start_node(&[]), start_node(&[]));
    source.run(["ACL SETUSER app on nopass ~* +@all -backup|indexes -ft._list"]);
    let copy = |options: &[&str]| migrate(&from, &to, &[&["--from-user=app"], options].concat());
    copy(&[]).expect(0, &[]).expect_no("not checked");
    source.run(EXAMPLE);
    copy(&[]).expect(1, &["not checked: whether the source has search indexes", "+ft._list"]);
    source.run(["ACL SETUSER app +ft._list -ft.info"]);
    copy(&["--allow-unchecked"]).expect(1, &["not copied: search indexes: 'books'", "NOPERM"]);
    source.run(["ACL SETUSER app +ft.info", "FT.ALIASDEL shelf"]);
    copy(&[]).expect(1, &["search indexes: 2", "have aliases", "--allow-unchecked"]);
    copy(&["--allow-unchecked"]).expect(0, &["search indexes: 2"]);
    assert_eq!(entries(&mut target), entries(&mut source));
}

/// The start of a reply to FT.INFO, for an index with one tag.
fn info(field: &str) -> String {
    format!(
        "*6|+index_options|*0|+index_definition|*6|+key_type|+HASH|+prefixes|*1|+|+default_score|\
         $1|1|+attributes|*1|*8|+identifier|+{field}|+attribute|+{field}|+type|+TAG|+SEPARATOR|+,|"
    )
    .replace('|', "\r\n")
}

#[test]
fn follow_applies_changes_of_indexes() {
    let Some(redis) = Redis::start("--repl-diskless-sync-delay 0 --enable-debug-command yes")
    else {
        return;
    };
    let ((_node, to, mut target), mut source) = (start_node(&[]), redis.connect());
    // The name and the field of the only index.
    let index = Arc::new(Mutex::new(("first", "a")));
    let shared = index.clone();
    let from = proxy(&redis.address, move |command| {
        let (name, field) = *shared.lock().expect("no panic");
        match command.split(' ').next() {
            Some("FT._LIST") => Action::Reply(format!("*1\r\n+{name}\r\n")),
            Some("FT.INFO") => Action::Reply(info(field)),
            _ => Action::Forward,
        }
    });
    source.run(["HSET key a x b y"]);
    target.run(["FT.CREATE own SCHEMA c TAG"]);
    let follow = Follow::start(&from, &to, &["--allow-unchecked"]);
    follow.until(&["search indexes: 1", "in sync"]);
    assert_eq!(matches(&mut target, "first", "@a:{x}"), 1);

    *index.lock().expect("no panic") = ("second", "a");
    source.run(["DEBUG REPLICATE FT._CREATEIFNX second SCHEMA a TAG"]);
    eventually("the new index", || names(&mut target) == ["own", "second"]);
    assert!(!follow.output().contains("its results are copied"));
    *index.lock().expect("no panic") = ("second", "b");
    follow.finish();
    assert_eq!(matches(&mut target, "second", "@b:{y}"), 1);

    let (is_success, output) = Follow::start(&from, &to, &["--replace"]).load_and_stop();
    assert!(!is_success && output.contains("have aliases"), "{output}");
    assert!(output.contains("--allow-unchecked") && !output.contains("has all writes"), "{output}");
}

/// Runs `import` or `restore` on a file with this content.
fn with_file(bytes: &[u8], before: &[&str], after: &[&str]) -> Run {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, bytes).expect("space");
    Run::of(&[before, &[&file.path().to_string_lossy()], after].concat())
}

fn restore(bytes: &[u8]) -> Run {
    let directory = tempfile::tempdir().expect("a directory");
    with_file(bytes, &["restore", "--rdb"], &["--data-dir", &directory.path().to_string_lossy()])
}

#[test]
fn import_creates_the_indexes_of_an_append_only_file() {
    let (_node, to, mut target) = start_node(&[]);
    let import = |bytes: &[u8]| with_file(bytes, &["import"], &["-a", &to]);
    let file = commands(&[
        "FT._CREATEIFNX flushed SCHEMA a TAG",
        "FLUSHALL",
        "FT._CREATEIFNX dropped SCHEMA a TAG",
        "FT._CREATEIFNX books prefix 1 book: SCHEMA title TEXT",
        "FT._ALIASADDIFNX old dropped",
        "FT._ALIASADDIFNX shelf dropped",
        "FT.ALIASUPDATE shelf books",
        "FT._ALIASADDIFNX deleted books",
        "FT._ALIASDELIFX deleted",
        "FT._ALTERIFNX shelf SCHEMA ADD year NUMERIC",
        "FT._DROPINDEXIFX dropped _FORCEKEEPDOCS",
        "HSET book:1 title crabs year 5",
    ]);
    for _ in 0..2 {
        import(&file).expect(0, &["search indexes: 1", "index aliases: 1"]);
    }
    assert_eq!(names(&mut target), ["books"]);
    assert_eq!(matches(&mut target, "shelf", "crabs"), 1);
    let info = target.get::<redis::Value>("FT.INFO books");
    assert!(format!("{info:?}").contains("year"));
    restore(&file).expect(1, &["search indexes left behind: 'books'"]);
    import(&commands(&["FT._CREATEIFNX odd FILTER @a>1 SCHEMA a NUMERIC"]))
        .expect(1, &["'odd'", "FILTER", "--without indexes"]);
}

#[test]
fn indexes_in_rdb_data_are_missing_unless_they_are_left_out() {
    let (_node, to, _) = start_node(&[]);
    let with_indexes = |definitions: &[u8]| {
        dump_with(
            &[b"\xf7\x81\x7e\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01", definitions, b"\0"].concat(),
        )
    };
    let import = |bytes: &[u8], option| with_file(bytes, &["import"], &["-a", &to, option]);
    import(&with_indexes(b"\x02\0"), "--rate=0").expect(0, &[]).expect_no("indexes");
    let dump = with_indexes(b"\x02\x01\x05\x03hl\0\x02\x80\0\x08\0\x13");
    for file in [dump.clone(), [dump.clone(), commands(&["SET other 1"])].concat()] {
        import(&file, "--quiet").expect(1, &["search indexes left behind", "--without indexes"]);
        import(&file, "--without=indexes").expect(0, &[]).expect_no("indexes");
        restore(&file).expect(1, &["search indexes left behind"]);
    }
    import(&[dump, commands(&["FLUSHALL"])].concat(), "--quiet").expect(0, &[]);
}
