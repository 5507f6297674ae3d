//! Reads the interfaces of running nodes and of the tools that talk to them.
//!
//! Many fields appear only in some states. The scenario brings those about and waits for them, so
//! that the result does not depend on the machine's speed.

use crate::{Surface, read, released, root};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use testkit::acl::ask;
use testkit::dashboard::Browser;
use testkit::nodes::{Nodes, check_answered};
use testkit::ports::free_port;
use testkit::replies::Reply;
use testkit::{Client, Node, crabcache, within_patience};

/// Labels with a fixed set of values. Those of other labels depend on the machine or the traffic.
const CLOSED_LABELS: &str =
    "awaiting code endpoint err family kind limit purpose reason role state";
/// INFO has a field with each of these prefixes for every command, error, database or replica.
const REPEATED_FIELDS: &str = "cmdstat_ latency_percentiles_usec_ errorstat_ db slave";
/// The exit code for arguments that the binary does not accept.
const WRONG_USE: i32 = 2;

#[derive(Default)]
struct Observed {
    commands: Surface,
    config: Surface,
    info: Surface,
    json: Surface,
    metrics: Surface,
    routes: Surface,
}

pub(crate) fn interfaces() -> [(&'static str, Surface); 6] {
    let mut observed = Observed::default();
    observed.single_node();
    observed.certificates();
    let sets = ["standby.tls=false", "cluster.sync_databases=3", "wal.policy=async"];
    let mut nodes = Nodes::prepare(3, &sets, (2, "slowlog.max_len=7"));
    let mut other = Nodes::prepare(2, &[sets[0], "cluster.replication_factor=1"], (0, ""));
    nodes.set_for_all(&format!("standby.peer=127.0.0.1:{}", other.port(1)));
    other.set_for_all(&format!("standby.peer=127.0.0.1:{}", nodes.port(1)));
    other.start_one(1);
    observed.listeners(&mut nodes);
    observed.standby(&nodes, other);
    observed.changes(nodes);
    let Observed { commands, config, info, json, metrics, routes } = observed;
    [
        ("commands", commands),
        ("config", config),
        ("info", info),
        ("json", json),
        ("metrics", metrics),
        ("routes", routes),
    ]
}

impl Observed {
    fn single_node(&mut self) {
        let dir = tempfile::tempdir().expect("a directory");
        let (data, http, api) = (dir.path().display(), free_port(), free_port());
        let sets = format!(
            "http.port={http} api.port={api} data.dir={data} wal.policy=async server.workers=1 \
             memory.max_memory=64MiB databases.max_memory=1=8MiB insight.prefixes=app:"
        );
        let mut node = Node::start(&words(&sets));
        node.until("a loaded node", |client| ask(client, "SET app:key value EX 9999") == "+OK");
        let (mut client, port) = (node.connect(), node.address().port());
        client.run_all(&["GET app:key", "SELECT 1", "SET app:key value", "SAVE"].map(words));
        client.run(&["COMMAND"]).array().into_iter().for_each(|it| self.add_command(it));
        for pair in client.run(&["CONFIG", "GET", "*"]).array().chunks(2) {
            let (name, value) = (text(&pair[0]), text(&pair[1]));
            // Our own names have a dot, and are in settings.txt.
            if !name.contains('.') {
                let is_fixed = !["dir", "maxclients", "port"].contains(&&*name);
                self.config.add(name, is_fixed.then(|| format!("{value:?}")));
            }
        }
        let backup = format!("backup -a {port} --to {data}/backup");
        assert!(crabcache(&words(&backup)).output().expect("it runs").status.success());
        self.add_json("insight", &format!("--refresh -a {port}"), "/databases/0/largest/0");
        self.add_routes(http, api);
        self.add_info("single", port);
        self.add_metrics("single", http);
        let load = "-c 1 -k 10 --fill -n 100 --ttl 9999 --rate 1000 --connect-rate 100";
        self.add_json("bench", &format!("-p {port} {load}"), "");
        fs::write(dir.path().join("trace"), "1\n2\n1\n").expect("a file");
        self.add_json("bench", &format!("-p {port} --trace {data}/trace --trace-format lirs"), "");
        node.signal("TERM");
        node.ended();
        for file in fs::read_dir(dir.path().join("snapshots")).expect("a directory") {
            fs::write(file.expect("an entry").path(), "damaged").expect("a file");
        }
        self.add_json("wal verify", &format!("--data-dir {data}"), "/damages/0");
    }

    fn certificates(&mut self) {
        let dir = tempfile::tempdir().expect("a directory");
        let out = dir.path().join("cluster").display().to_string();
        let init = format!("cluster init --hosts localhost --tls --out {out}");
        assert!(crabcache(&words(&init)).output().expect("it runs").status.success());
        self.add_json("cluster ca rotate-tls", &format!("start --dir {out}/ca {out}/node-1"), "");
    }

    /// Starts a cluster with each kind of listener, and with node 1 as the primary of database 16.
    fn listeners(&mut self, nodes: &mut Nodes) {
        let kinds = ["replicated", "forward local", "database 16 replicated"];
        let ports = [(); 3].map(|()| kinds.map(|_| free_port()));
        for (node, ports) in (1..).zip(ports) {
            let all =
                [0, 1, 2].map(|it| format!("extra{it} 127.0.0.1:{} {}", ports[it], kinds[it]));
            nodes.start_with_more(node, &[format!("server.listeners={}", all.join(","))]);
        }
        nodes.until_well();
        self.operate(nodes, "cluster move", "--db 16 --to 1", "");
        // These values take so long to copy that `changes` finds moves in progress.
        let (mut client, value) = (nodes.plain(1), "x".repeat(50_000));
        for database in ["0", "16"] {
            check_answered(&mut client, &["SELECT", database], "+OK\r\n");
            for key in 0..40 {
                check_answered(&mut client, &["SET", &format!("app:{key}"), &value], "+OK\r\n");
            }
        }
        nodes.until_well();
        for (listener, port) in [
            ("cluster", nodes.port(1)),
            ("forward", nodes.forward_port(1)),
            ("sentinel", nodes.sentinel_port(1)),
            ("standalone", nodes.standalone_port(1)),
            ("standalone-remote", nodes.standalone_port(2)),
            ("replicated", ports[0][0]),
            ("local", ports[0][1]),
            ("primary", ports[0][2]),
            ("replica", ports[1][2]),
        ] {
            self.add_info(listener, port);
        }
        self.operate(nodes, "cluster status", "", "/nodes/0/lag/ms /database_0/keys /databases/0");
        // The cluster's other series appear together with this one.
        nodes.metric(1, "crabcache_sync_groups");
        self.add_metrics("cluster", nodes.http_port(1));
    }

    /// Forms a second cluster, makes it the active one of a pair, and then fails it.
    fn standby(&mut self, nodes: &Nodes, mut other: Nodes) {
        let missing_seed = format!("--without {}", other.control_addresses()[1]);
        self.operate(&other, "cluster form", &missing_seed, "");
        other.until_well();
        self.operate(&other, "standby follow", "", "");
        self.operate(&other, "standby switchover", "", "");
        self.operate(nodes, "standby status", "", "/peer/role");
        self.operate(nodes, "cluster status", "", "/standby/role");
        self.add_metrics("cluster", nodes.http_port(1));

        let (ca, node) = (other.authority(), other.folder(1));
        let rotation = format!("--no-wait --dir {} {}", ca.display(), node.display());
        self.operate(&other, "cluster ca rotate", &rotation, "");
        let changed = "heartbeat lease in_sync_timeout replication_factor";
        self.operate(&other, "cluster config unset", changed, "");
        let defaults = self.operate(&other, "cluster config", "", "");
        for (name, value) in defaults["settings"].as_object().expect("settings") {
            self.config.add(format!("cluster config {name}"), [value]);
        }

        other.kill(1);
        self.operate(nodes, "standby status", "", "/peer/error");
        self.operate(nodes, "standby promote", "", "");
        self.operate(nodes, "standby promote", "--accept-data-loss", "");
        self.operate(nodes, "standby detach", "", "");
    }

    /// Runs the operators' commands, and ends with the loss of two nodes.
    fn changes(&mut self, mut nodes: Nodes) {
        for (command, arguments, awaited) in [
            ("config set", "resync_rate=1000 slowlog.max_len=9", ""),
            ("config get", "slowlog.max_len", "/sources/0/nodes/0"),
            ("token", "9", ""),
            ("recover", "", ""),
            ("drain", "1 --no-wait", ""),
            ("status", "", "/moves/0 /database_moves/0"),
            ("rebalance", "--plan", "/moves/0"),
            ("undrain", "1 --no-wait", ""),
            ("failover", "3 --force", ""),
        ] {
            self.operate(&nodes, &format!("cluster {command}"), arguments, awaited);
        }
        [2, 3].into_iter().for_each(|node| nodes.kill(node));
        self.operate(&nodes, "insight", "", "/missing/0");
        self.operate(&nodes, "cluster recover-majority", "--without 2,3", "");
        self.operate(&nodes, "cluster recover-majority", "--without 2,3 --accept-data-loss", "");
        self.operate(&nodes, "cluster forget", "3", "");
        self.operate(&nodes, "cluster remove", "3 --no-wait", "");
        // The synchronous database now has too few replicas.
        self.operate(&nodes, "cluster status", "", "/findings/0/databases");
    }

    fn add_command(&mut self, row: Reply) {
        let row = row.array();
        let keys = format!("keys {} {} {}", text(&row[3]), text(&row[4]), text(&row[5]));
        let arity = format!("arity {}", text(&row[1]));
        let [flags, categories] = [&row[2], &row[6]].map(text);
        self.commands.add(text(&row[0]), [arity, keys, format!("flags {flags}"), categories]);
        row[9].clone().array().into_iter().for_each(|it| self.add_command(it));
    }

    /// Adds the fields of INFO, and the parts of those that have several, as `db0:keys=1,…` does.
    fn add_info(&mut self, listener: &str, port: u16) {
        let mut client = Client::connect(port);
        assert!(ask(&mut client, "PING too many").starts_with("-ERR"));
        let (usual, all) = (client.text(&["INFO"]), client.text(&["INFO", "everything"]));
        for section in usual.lines().filter_map(|line| line.strip_prefix("# ")) {
            self.info.add(format!("{section} is shown by default"), [listener]);
        }
        let mut section = "";
        for line in all.lines() {
            section = line.strip_prefix("# ").unwrap_or(section);
            let Some((field, value)) = line.split_once(':') else { continue };
            let is_repeated = |prefix: &&str| field.starts_with(prefix) && value.contains('=');
            let prefix = words(REPEATED_FIELDS).into_iter().find(is_repeated);
            let name = format!("{section} {}", prefix.map_or(field.into(), |it| format!("{it}*")));
            self.info.add(&name, [listener]);
            for (part, _) in value.split(',').filter_map(|part| part.split_once('=')) {
                self.info.add(format!("{name} {part}"), [listener]);
            }
        }
    }

    fn add_metrics(&mut self, deployment: &str, port: u16) {
        let mut family = "";
        for line in Browser::new(port).get("/metrics").body.lines() {
            if let Some((name, kind)) =
                line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' '))
            {
                family = name;
                self.metrics.add(family, [kind, deployment]);
            } else if !line.starts_with('#') {
                let labels = line.split_once('{').and_then(|it| it.1.rsplit_once("\"}"));
                let labels = labels.into_iter().flat_map(|it| it.0.split("\","));
                let labels = Vec::from_iter(labels.filter_map(|it| it.split_once("=\"")));
                let names = Vec::from_iter(labels.iter().map(|it| it.0));
                self.metrics.add(family, [format!("{{{}}}", names.join(","))]);
                let closed = labels.iter().filter(|it| words(CLOSED_LABELS).contains(&it.0));
                self.metrics.add(family, closed.map(|(name, value)| format!("{name}={value}")));
            }
        }
    }

    /// Asks both HTTP ports for the methods of each path that a release, the OpenAPI documents or
    /// the admin port's router names.
    fn add_routes(&mut self, admin: u16, api: u16) {
        let mut paths = BTreeSet::new();
        paths.extend(
            released("routes").0.keys().filter_map(|it| it.split(' ').nth(1)).map(String::from),
        );
        add_routed_paths(&root().join("src/http"), &mut paths);
        // The dashboard's files are routed in a loop, so the code has no literal for their paths.
        for entry in fs::read_dir(root().join("src/http/board")).expect("a directory") {
            let name = entry.expect("an entry").file_name();
            paths.insert(format!("/dashboard/{}", name.to_string_lossy()));
        }
        for port in [admin, api] {
            let document = Browser::new(port).get("/v1/openapi.json").json();
            paths.extend(document["paths"].as_object().expect("paths").keys().cloned());
        }
        for (name, port) in [("admin", admin), ("api", api)] {
            for path in &paths {
                let parts = path.split('/').map(|it| if it.starts_with('{') { "1" } else { it });
                let response =
                    Browser::new(port).send("TRACE", &Vec::from_iter(parts).join("/"), "");
                let head = response.head.to_uppercase();
                if let Some(methods) = head.lines().find_map(|line| line.strip_prefix("ALLOW: ")) {
                    self.routes.add(format!("{name} {path}"), methods.split(','));
                }
            }
        }
    }

    /// Runs a subcommand with `--json` until its output has the `awaited` JSON pointers, and adds
    /// the fields. A subcommand may fail at first, while the cluster is busy with the one before.
    fn add_json(&mut self, command: &str, arguments: &str, awaited: &str) -> Value {
        let line = format!("{command} {arguments} --json");
        let (mut document, mut last) = (Value::Null, None);
        let is_complete = within_patience(|| {
            let output = last.insert(crabcache(&words(&line)).output().expect("it runs"));
            assert_ne!(output.status.code(), Some(WRONG_USE), "{line}: {output:?}");
            document = serde_json::from_slice(&output.stdout).unwrap_or_default();
            document.is_object() && words(awaited).iter().all(|it| document.pointer(it).is_some())
        });
        assert!(is_complete, "`{line}` never printed a document with `{awaited}`: {last:?}");
        add_fields(&mut self.json, &released("json"), &format!("{command} "), &document);
        document
    }

    fn operate(&mut self, nodes: &Nodes, command: &str, arguments: &str, awaited: &str) -> Value {
        self.add_json(command, &format!("{arguments} -a {}", nodes.port(1)), awaited)
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// A string or a number, or the sorted words of a list.
fn text(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) => text.clone(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Array(list) => Vec::from_iter(BTreeSet::from_iter(list.iter().map(text))).join(" "),
        other => panic!("unexpected reply {other:?}"),
    }
}

/// Adds the fields of all objects in a value, with their types.
fn add_fields(surface: &mut Surface, released: &Surface, path: &str, value: &Value) {
    for item in value.as_array().into_iter().flatten() {
        add_fields(surface, released, &format!("{path}[]"), item);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        match field {
            // A figure is null if a node did not report it in time, so null fits every type.
            Value::Null => surface.add(&path, released.0.get(&path).into_iter().flatten()),
            Value::Bool(_) => surface.add(&path, ["boolean"]),
            Value::Number(_) => surface.add(&path, ["number"]),
            Value::String(_) => surface.add(&path, ["string"]),
            Value::Array(_) => surface.add(&path, ["array"]),
            Value::Object(_) => surface.add(&path, ["object"]),
        }
        add_fields(surface, released, &path, field);
    }
}

fn add_routed_paths(directory: &Path, paths: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            add_routed_paths(&path, paths);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let code = read(path);
            let routed = code.split(".route(\"").skip(1).filter_map(|it| it.split_once('"'));
            paths.extend(routed.map(|it| it.0.to_owned()));
        }
    }
}
