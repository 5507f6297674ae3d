//! `import` and `migrate` copy everything as a user with a rate limit.

use crate::import::proxy::{Action, proxy};
use testkit::import::{Connection, Run, migrate, noise, start_node};

/// Creates the user `slow`, and returns its URL. Commands above its rate fail without waiting.
fn limited_user(server: &mut Connection, address: &str) -> String {
    server.run(["ACL SETUSER slow on >secret ~* +@all rate:200/s", "CONFIG SET guard.wait 0s"]);
    format!("redis://slow:secret@{address}")
}

fn has_throttled(server: &mut Connection) -> bool {
    server.get::<String>("INFO errorstats").contains("errorstat_THROTTLED")
}

/// Writes a list and a stream that are too large for one RESTORE.
fn write_large_keys(server: &mut Connection) {
    for piece in noise(1_200_000).chunks(12_000) {
        server.get_with::<()>("RPUSH list", &[piece]);
        server.get_with::<()>("XADD stream * field", &[piece]);
    }
}

fn back_up_and_import(from: &str, to: &str) -> Run {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("all.crab").display().to_string();
    Run::of(&["backup", "--to", &file, "--address", from]).expect(0, &[]);
    Run::of(&["import", &file, "--address", to])
}

#[test]
fn import_waits_for_the_rate_limit() {
    let ((_a, from, mut source), (_b, to, mut target)) = (start_node(&[]), start_node(&[]));
    source.run((0..400).map(|n| format!("SET key:{n} {n}")));
    write_large_keys(&mut source);
    back_up_and_import(&from, &limited_user(&mut target, &to)).expect(0, &["imported: 402 keys"]);
    source.assert_same(&mut target);
    assert!(has_throttled(&mut target));
}

#[test]
fn migrate_copies_and_verifies_within_the_limits_of_both_sides() {
    let ((_a, from, mut source), (_b, to, mut target)) = (start_node(&[]), start_node(&[]));
    source.run((0..300).map(|n| format!("SET key:{n} {n}")));
    let (from, to) = (limited_user(&mut source, &from), limited_user(&mut target, &to));
    migrate(&from, &to, &[])
        .expect(0, &["copied: 300 keys", "compared: 300 "])
        .expect_no("THROTTLED");
    source.assert_same(&mut target);
    assert!(has_throttled(&mut source) && has_throttled(&mut target));
}

#[test]
fn throttled_pieces_of_a_large_key_stay_in_order() {
    let (_node, from, mut source) = start_node(&[]);
    write_large_keys(&mut source);
    for name in ["RPUSH", "XADD"] {
        let ((_node, to, mut target), mut count) = (start_node(&[]), 0);
        let to = proxy(&to, move |command| {
            count += u32::from(command.starts_with(name));
            match command.starts_with(name) && count % 3 == 0 {
                true => Action::Reply("-THROTTLED retry in 1 ms: user slow\r\n".into()),
                false => Action::Forward,
            }
        });
        back_up_and_import(&from, &to).expect(0, &["imported: 2 keys"]);
        source.assert_same(&mut target);
    }
}

#[test]
fn throttled_key_keeps_the_ttl_of_its_value() {
    let ((_a, from, mut source), (_b, to, mut target)) = (start_node(&[]), start_node(&[]));
    source.run((0..10).map(|n| format!("SET key:{n} old")));
    let mut writer = Some(Connection::to(&from));
    let from = proxy(&from, move |command| match writer.take_if(|_| command == "DUMP key:5") {
        Some(mut writer) => {
            writer.run(["SET key:5 new EX 100000"]);
            Action::Reply("-THROTTLED retry in 1 ms: user slow\r\n".into())
        }
        None => Action::Forward,
    });
    migrate(&from, &to, &["--allow-partial"]).expect(0, &["copied: 10 keys"]);
    assert_eq!(target.get::<String>("GET key:5"), "new");
    assert!(target.get::<i64>("TTL key:5") > 0);
}
