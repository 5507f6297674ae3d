//! Repairs for scheduled backups that keep failing.

use crate::stalls::move_databases;
use crate::synchronous::select;
use std::fs;
use testkit::import::Run;
use testkit::mount::Mount;
use testkit::nodes::{Nodes, answered, check_answered};
use testkit::{dataset, eventually};

#[test]
fn a_backup_succeeds_after_each_usual_cause_is_repaired() {
    let Some(mount) = Mount::new("size=8m") else { return };
    let mut nodes = Nodes::start(3, &["cluster.replication_factor=1", "wal.policy=sync"]);
    nodes.hurry();
    move_databases(&nodes, 3);
    dataset::write(&mut nodes.plain(1), &[0, 16], 100);
    let mut admin = nodes.plain(1);
    let mut set_user = |rules: &str| {
        let words =
            Vec::from_iter(["ACL", "SETUSER", "backup"].into_iter().chain(rules.split(' ')));
        check_answered(&mut admin, &words, "+OK\r\n");
    };
    set_user("on >secret ~* +@all");
    let directory = mount.path().join("backups");
    let address = format!("redis://backup:secret@127.0.0.1:{}", nodes.port(1));
    let to = directory.display().to_string();
    let backup = || Run::of(&["backup", "--to", &to, "--keep", "1", "--address", &address]);
    let files = || {
        let paths = fs::read_dir(&directory).expect("a directory").flatten().map(|it| it.path());
        Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|it| it == "crab")))
    };
    let succeeds = || eventually("a backup", || backup().is_success());
    let fails = |reason| {
        let before = files();
        backup().expect(1, &[reason]);
        assert_eq!((files().len(), files()), (1, before));
    };
    succeeds();

    let filler = mount.fill();
    fails("No space left");
    drop(filler);
    succeeds();

    let faults = [("<secret >new", "WRONGPASS", ">secret"), ("-backup", "NOPERM", "+backup")];
    for (fault, reason, repair) in faults {
        set_user(fault);
        fails(reason);
        set_user(repair);
        succeeds();
    }

    nodes.kill(3);
    fails("has no live primary");
    nodes.start_one(3);
    eventually("a primary", || answered(&mut select(&nodes, 1, "16"), &["DEL", "none"]) == ":0");
    succeeds();
}
