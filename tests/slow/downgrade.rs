//! The downgrades of `docs/operate/upgrades.md`, with the commands of that page.
//! `CRABCACHE_PREVIOUS` is the binary of the older release.

/// The gate runs the tests whose paths contain `upgrade::` once it has built that release.
mod after_upgrade {
    use crate::existing_data::run_documented;
    use crate::upgrade::short_changes;
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::process::Command;
    use testkit::import::{Connection, Run, start_node};
    use testkit::nodes::{Nodes, check_answered};
    use testkit::replies::Reply;
    use testkit::{Node, binary, dataset, eventually, require_some, variable};

    const KEYS: usize = 1000;
    const DATABASES: &[u8] = &[0, 3, 16];
    const SINGLE_NODE: (&str, &str) = ("upgrades.md", "A single node");
    const CLUSTER: (&str, &str) = ("upgrades.md", "A cluster");

    fn previous_release() -> Option<PathBuf> {
        let binary = variable("CRABCACHE_PREVIOUS").map(PathBuf::from);
        require_some("the previous release (CRABCACHE_PREVIOUS)", binary)
    }

    /// Starts a single node that keeps its data and users in `dir`.
    fn start_single_node(program: &Path, dir: &Path) -> Node {
        let data = format!("data.dir={}", dir.join("data").display());
        let users = format!("server.acl_file={}", dir.join("users.acl").display());
        let node = Node::run(Command::new(program), None, &[&data, &users, "wal.policy=async"]);
        node.until("loaded", |client| !matches!(client.run(&["DBSIZE"]), Reply::Error(_)));
        node
    }

    /// Starts three nodes of this version with keys, a user, a function and a synchronous database.
    fn start_filled_cluster() -> Nodes {
        let nodes = Nodes::start(3, &["wal.policy=async"]);
        nodes.operate(1, &["config", "set", "sync_databases=16"]);
        nodes.until_well();
        dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
        nodes
    }

    /// Checks that the cluster has all of that, takes writes, and survives the loss of a node.
    fn assert_complete(nodes: &mut Nodes) {
        nodes.until_well();
        let status = nodes.status(1).expect("a status");
        assert_eq!(status["sync_databases"], serde_json::json!([16]));
        let client = &mut nodes.plain(1);
        client.keep_open_in_outages();
        client.check(&["SELECT", "16"], "+OK\r\n");
        check_answered(client, &["SET", "after", "1"], "+OK\r\n");
        nodes.kill(2);
        dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
        check_answered(client, &["EXISTS", "after"], ":1\r\n");
    }

    #[test]
    fn single_node_returns_to_the_previous_release_through_a_backup() {
        let Some(previous) = previous_release() else { return };
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("users.acl"), "").expect("a file");
        let mut node = start_single_node(&binary(), dir.path());
        dataset::write(&mut node.connect(), DATABASES, KEYS);
        Connection::to(&node.address().to_string()).run(short_changes(0));
        node.connect().check(&["ACL", "SAVE"], "+OK\r\n");
        run_documented(SINGLE_NODE, 0, dir.path(), node.address().port());
        node.signal("TERM");
        assert!(node.ended().success());

        fs::remove_dir_all(dir.path().join("data")).expect("the data directory");
        run_documented(SINGLE_NODE, 1, dir.path(), 0);
        let node = start_single_node(&previous, dir.path());
        dataset::verify(&mut node.connect(), DATABASES, KEYS);
    }

    #[test]
    fn scheduled_backup_with_the_previous_binary_works_after_the_upgrade() {
        let Some(previous) = previous_release() else { return };
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("users.acl"), "").expect("a file");
        let (node, file) = (start_single_node(&binary(), dir.path()), dir.path().join("all.crab"));
        dataset::write(&mut node.connect(), DATABASES, KEYS);
        Connection::to(&node.address().to_string()).run(["JSON.SET document $ 1"]);
        let mut backup = Command::new(previous);
        backup.args(["backup", "--address", &node.address().to_string(), "--to"]).arg(&file);
        let output = backup.output().expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let (target, address, _) = start_node(&[]);
        let file = file.display().to_string();
        Run::of(&["import", &file, "--users", "--address", &address]).expect(0, &[]);
        dataset::verify(&mut target.connect(), DATABASES, KEYS);
    }

    #[test]
    fn cluster_returns_to_the_previous_release_through_a_backup() {
        let Some(previous) = previous_release() else { return };
        let (dir, mut nodes) = (tempfile::tempdir().expect("a directory"), start_filled_cluster());
        run_documented(CLUSTER, 0, dir.path(), nodes.port(1));
        for number in 1..=3 {
            nodes.kill(number);
            fs::remove_dir_all(nodes.folder(number).join("data")).expect("the data directory");
        }

        (1..=3).for_each(|number| nodes.start_program(number, &previous, &[]));
        eventually("ready nodes", || (1..=3).all(|number| nodes.is(number, "--ready")));
        run_documented(CLUSTER, 1, dir.path(), nodes.port(1));
        assert_complete(&mut nodes);
    }
}
