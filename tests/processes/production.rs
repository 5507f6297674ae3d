//! `crabcache cluster init` and the commands that maintain its files, without systemd.
//! `tests/deploy/test_production.py` follows docs/start/production.md on hosts with the packages.

mod certificates;

use ::redis::{Commands, Connection, RedisResult, TlsCertificates};
use crabcache_common::config::shared::{self, StoredCopy};
use crabcache_common::config::{Config, KEYS, Key, Setting, machine};
use crabcache_common::security::check_listeners;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use testkit::demo::free_base;
use testkit::nodes::{HURRY, STEADY_AT_START};
use testkit::{PATIENCE, Redis, Running, Slots, binary, eventually, variable, within_patience};

const APP_PASSWORD: &str = "0f3a9c1d77e24b65";

/// An operator's working directory.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Site {
        Site(tempfile::tempdir().expect("a directory"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn shell(&self, script: &str) -> Command {
        let programs = binary().parent().expect("a directory").display().to_string();
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(&self.0).env_clear();
        shell.env("PATH", format!("{programs}:{}", variable("PATH").expect("a path")));
        shell.env("APP_PASSWORD", APP_PASSWORD).envs(STEADY_AT_START.iter().copied());
        shell
    }

    fn try_run(&self, script: &str) -> Output {
        self.shell(script).output().expect("a shell")
    }

    /// Runs a command of the admin that must fail for this reason, and change no file.
    #[track_caller]
    fn refused(&self, command: &str, reason: &str) {
        let contents = || {
            let paths = entries(&self.path("cluster")).into_iter();
            BTreeMap::from_iter(paths.map(|path| (path.clone(), fs::read(path).ok())))
        };
        let before = contents();
        let output = self.try_run(&format!(". cluster/admin.env\n{command}"));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{command}: {error}");
        assert!(contents() == before, "{command} has changed files");
    }

    /// Starts a cluster of one node that has a copy of its directory in `host`. The program
    /// `./deploy` updates that copy.
    fn start_single(&self, options: &str) -> Running {
        self.init_single("", options);
        self.start_host()
    }

    fn init_single(&self, variables: &str, options: &str) {
        let base = free_base();
        self.run(&format!(
            "{variables} crabcache cluster init --hosts localhost --tls --port-base {base} \
             {options} --set server.workers=1 --set maxmemory=64mb --set data.dir=data
             cp -r cluster/node-1 host"
        ));
    }

    fn start_host(&self) -> Running {
        let node = self.start(".", "crabcache server --config host/crabcache.toml");
        let script = format!("#!/bin/sh\ncp \"$1\"/* host && kill -HUP {}", node.0.id());
        self.run(&format!("echo '{script}' > deploy; chmod +x deploy"));
        self.operate("crabcache cluster config get maxmemory | grep '64MiB  *cluster'");
        node
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let output = self.try_run(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Repeats a command of the admin until it succeeds.
    #[track_caller]
    fn operate(&self, command: &str) -> String {
        let script = format!(". cluster/admin.env\n{command}");
        let mut output = None;
        let succeeded = within_patience(|| output.insert(self.try_run(&script)).status.success());
        let log = fs::read_to_string(self.path("log")).unwrap_or_default();
        assert!(succeeded, "{command}: {output:?}\n{log}");
        String::from_utf8(output.expect("it has run").stdout).expect("text")
    }

    /// Runs a start command in `dir`.
    fn start(&self, dir: &str, command: &str) -> Running {
        let log = File::options().create(true).append(true).open(self.path("log")).expect("a log");
        let mut shell = self.shell(&format!("cd \"{dir}\"\nexec {command}"));
        shell.stdout(log.try_clone().expect("a log")).stderr(log);
        Running(shell.spawn().expect("a shell"))
    }

    /// Moves a node's directory to a place that stands for its host, and starts it there.
    fn deploy(&self, from: &str, number: u16, command: &str) -> Running {
        let host = format!("host {number}");
        fs::create_dir(self.path(&host)).expect("a directory");
        fs::rename(self.path(from), self.path(&format!("{host}/node-{number}"))).expect("moved");
        self.start(&host, command)
    }

    fn config(&self, dir: &str) -> Config {
        let file = self.path(dir).join("crabcache.toml");
        Config::load(Some(&file), std::iter::empty(), &[]).expect("valid settings")
    }

    /// Connects redis-rs over TLS.
    fn connect(&self, login: &str, port: u16) -> RedisResult<Connection> {
        let root_cert = Some(fs::read(self.path("cluster/tls-ca.crt")).expect("the CA"));
        let certificates = TlsCertificates { client_tls: None, root_cert };
        let url = format!("rediss://{login}127.0.0.1:{port}");
        let client = ::redis::Client::build_with_tls(url, certificates)?;
        let connection = client.get_connection_with_timeout(PATIENCE)?;
        connection.set_read_timeout(Some(PATIENCE))?;
        Ok(connection)
    }
}

/// The page's first command, for hosts that are all this machine and have no systemd.
fn documented_init(base: u16) -> String {
    let page = include_str!("../../docs/start/production.md");
    let block = page.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next());
    let hosts = format!("localhost,localhost,localhost --port-base {base} --set server.workers=1");
    let block = block.expect("a command").replace("cache1,cache2,cache3 --systemd", &hosts);
    block.replace("4GiB", "64MiB")
}

/// All files and directories below `dir`.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| entries(&path).into_iter().chain([path])).collect()
}

#[test]
fn init_leads_to_a_cluster_that_keeps_its_jobs() {
    let (_slots, site, base) = (Slots::one(), Site::new(), free_base());
    site.run(&documented_init(base));
    let start = |number| format!("crabcache server --config node-{number}/crabcache.toml");
    let deploy = |number| site.deploy(&format!("cluster/node-{number}"), number, &start(number));
    let mut nodes: Vec<Running> = (1..=3).map(deploy).collect();
    site.operate("crabcache cluster status");
    site.operate("crabcache cli -e ACL SETUSER app on \">$APP_PASSWORD\" '~*' +@all");

    let app = format!("app:{APP_PASSWORD}@");
    let length = |login: &str, port| site.connect(login, port)?.llen::<_, u64>("jobs");
    assert!(length("", base + 401).unwrap_err().to_string().contains("NOAUTH"));
    let mut queue = site.connect(&app, base + 401).expect("a connection");
    assert_eq!(queue.rpush("jobs", "first"), Ok(1));

    // The added node has the cluster's policy, and follows later changes of shared settings.
    site.operate(&format!("crabcache cluster {}", HURRY.join(" ")));
    let add = "crabcache cluster add --ca cluster/ca --host localhost";
    let script = format!(". cluster/admin.env\nexec >added 2>&1\nexec {add}");
    let mut adding = Running::start(&mut site.shell(&script));
    let added = || fs::read_to_string(site.path("added")).unwrap_or_default();
    assert!(within_patience(|| added().contains("start it:")), "{}", added());
    nodes.push(site.deploy("node-4", 4, &start(4)));
    assert!(adding.0.wait().expect("it ends").success(), "{}", added());
    site.operate("crabcache cluster config set memory.max_memory=80MiB");
    for (name, value) in
        [("memory.max_memory", "80MiB"), ("wal.policy", "async"), ("server.workers", "1")]
    {
        let get = format!("crabcache cli -a rediss://localhost:{} CONFIG GET {name}", base + 4);
        eventually(name, || site.operate(&get).lines().any(|line| line == value));
    }

    // A job survives the loss of the queue's primary right after it was acknowledged.
    let status = site.operate("crabcache cluster status --json");
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(status["sync_databases"], serde_json::json!(Vec::from_iter(1..=16)));
    let is_primary = |node: &serde_json::Value| {
        node["primary_of_databases"].as_array().is_some_and(|all| all.contains(&16.into()))
    };
    let primary = status["nodes"].as_array().expect("nodes").iter().position(is_primary);
    let primary = primary.expect("a primary");
    // A new node may get its first lease a heartbeat after it has joined.
    eventually("the added node serves", || length(&app, base + 404) == Ok(1));
    let mut queue = site.connect(&app, base + 404).expect("a connection");
    assert_eq!(queue.rpush("jobs", "second"), Ok(2));
    drop(nodes.remove(primary));
    let survivor = base + if primary == 0 { 402 } else { 401 };
    eventually("a new primary", || length(&app, survivor).is_ok());
    let mut queue = site.connect(&app, survivor).expect("a connection");
    assert_eq!(queue.lrange("jobs", 0, -1), Ok(vec!["first".to_owned(), "second".to_owned()]));
    let password = fs::read_to_string(site.path("cluster/admin.password")).expect("a password");
    assert!(!fs::read_to_string(site.path("log")).expect("a log").contains(password.trim()));
}

#[test]
fn init_writes_private_files_and_prints_no_secret() {
    let site = Site::new();
    let told = site.run(
        "crabcache cluster init --hosts cache1,10.0.0.2,cache3 --zones a,b,c --tls \
         --set maxmemory=1gb --set wal.policy=sync --set api.port=8080",
    );
    assert!(told.contains("  scp -rp cluster/node-2 10.0.0.2:\n"), "{told}");
    assert!(told.contains("  rediss://cache1:7201/1 ") && told.contains("(7001)"), "{told}");
    assert!(told.contains("  crabcache server --config node-3/crabcache.toml "), "{told}");
    let password = fs::read_to_string(site.path("cluster/admin.password")).expect("a password");
    let keys = ["ca.key", "tls-ca.key"].map(|name| site.path("cluster/ca").join(name));
    let secrets = keys.iter().map(|path| fs::read_to_string(path).expect("a key"));
    let secrets = Vec::from_iter(secrets.chain([password.trim().to_owned()]));
    for path in entries(site.0.path()) {
        assert_eq!(path.metadata().expect("a file").permissions().mode() & 0o77, 0, "{path:?}");
        let text = fs::read_to_string(&path).unwrap_or_default() + &told;
        let is_secret = keys.contains(&path) || path.ends_with("admin.password");
        assert_eq!(secrets.iter().any(|secret| text.contains(secret)), is_secret, "{path:?}");
    }
    for (number, bind, zone) in [(1, "0.0.0.0", "a"), (2, "10.0.0.2", "b")] {
        let config = site.config(&format!("cluster/node-{number}"));
        assert_eq!(check_listeners(&config, true), Ok(()));
        let binds = [config.server.bind, config.cluster.bind, config.http.bind, config.api.bind];
        assert_eq!(binds.map(|it| it.to_string()), [bind; 4]);
        assert_eq!((config.server.port, config.cluster.zone.as_str()), (7001, zone));
        assert_eq!(config.cluster.seeds, ["cache1:7101", "10.0.0.2:7101", "cache3:7101"]);
        assert_eq!(value(&config, "wal.policy"), "sync");
        assert!(shared::keys().all(|key| !config.given.has(key.name)));
        let values = StoredCopy::read(&config.data.dir).expect("shared settings").values;
        assert_eq!(Vec::from_iter(values), [("memory.max_memory".into(), "1GiB".into())]);
    }
}

fn value(config: &Config, name: &str) -> String {
    Key::find(name).expect(name).get(config).plain()
}

#[test]
fn init_derives_addresses_and_ports_from_hosts() {
    for (options, bind, seeds) in [
        ("fd00::1,[fd00::2]", "fd00::2", "[fd00::1]:7101,[fd00::2]:7101"),
        ("a,b --ipv6", "::", "a:7101,b:7101"),
        ("a,A", "0.0.0.0", "a:7101,A:7102"),
        ("::1,localhost", "::1", "[::1]:7101,[::1]:7102"),
        ("localhost,127.0.0.2 --port-base 8000", "127.0.0.2", "127.0.0.1:8101,127.0.0.2:8102"),
        ("a,b --set cluster.port=9 --set data.dir=/var/lib/crabcache", "0.0.0.0", "a:9,b:9"),
        ("10.0.0.1,10.0.0.2 --set server.bind=0.0.0.0", "0.0.0.0", "10.0.0.1:7101,10.0.0.2:7101"),
        ("a,b --set tls.cert=/c --set tls.key=/k", "0.0.0.0", "a:7101,b:7101"),
    ] {
        let site = Site::new();
        site.run(&format!("crabcache cluster init --tls --hosts {options}"));
        let config = site.config("cluster/node-2");
        assert_eq!([value(&config, "server.bind"), value(&config, "cluster.seeds")], [bind, seeds]);
        assert_eq!(site.path("cluster/tls-ca.crt").exists(), !options.contains("tls.cert"));
    }
}

#[test]
fn init_refuses_bad_input_and_leaves_nothing_behind() {
    let site = Site::new();
    fs::create_dir(site.path("empty")).expect("a directory");
    for (options, reason) in [
        ("a --out empty", "empty already exists"),
        ("a --out missing/cluster", "No such file"),
        ("a,,b", "expected an address or a name"),
        ("a:7001", "without a port"),
        ("a,localhost", "a cannot reach localhost"),
        ("10.0.0.1,fd00::2", "10.0.0.1 is an IPv4 address"),
        ("a,b --zones x", "one zone for each of the 2 hosts"),
        ("a,b --zones 'x,y z'", "cluster.zone"),
        ("a --port-base 65000", "--port-base is too large"),
        ("a --set hunter2", "expects SECTION.KEY=VALUE"),
        ("a --set memory.polcy=x", "did you mean memory.policy?"),
        ("a --set memory.policy=x", "noeviction"),
        ("a --set wal.policy=x", "async"),
        ("a --set server.port=0", "expected a port from 1"),
        ("a --set http.port=7001", "server.port and http.port are both 7001"),
        ("a --set cluster.port=7301", "cluster.port and cluster.data_port are both 7301"),
        ("a --tls --set tls.key=/k", "tls.cert"),
        ("a --set cluster.seeds=b:1", "follows from --hosts"),
        ("a --set server.requirepass=hunter2", "ACL SETUSER"),
        ("a,a --set server.port=6379", "cannot have the same server.port"),
        ("a,a --set data.dir=/data", "cannot have the same data.dir"),
        ("a --set data.dir= --set maxmemory=1gb", "cluster config set"),
        ("a,a --systemd", "a host for each node"),
        ("a --systemd --set http.port=0", "needs http.port"),
        ("a --tls-days 90", "need --tls"),
        ("a --tls --tls-days 0", "--tls-days"),
        ("a,b --set cluster.sync_databases=16", "at least 3 nodes"),
    ] {
        let output = site.try_run(&format!("crabcache cluster init --hosts {options}"));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{options}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
        assert_eq!(entries(site.0.path()), [site.path("empty")], "{options}");
    }
    // No file can be written, as on a full disk.
    let output = site.try_run("trap '' XFSZ; ulimit -f 0; crabcache cluster init --hosts a");
    assert!(String::from_utf8_lossy(&output.stderr).contains("too large"), "{output:?}");
    assert_eq!(entries(site.0.path()), [site.path("empty")]);
}

#[test]
fn init_warns_about_clusters_that_need_an_operator_after_a_failure() {
    for (options, warning) in [
        ("a,b", "only one of two nodes votes"),
        ("a,b,c --set replication=sync --set wal.policy=async", "stay down after a power cut"),
    ] {
        let told = Site::new().run(&format!("crabcache cluster init --hosts {options}"));
        assert!(told.contains(warning), "{told}");
    }
}

#[test]
fn old_password_works_until_its_rotation_is_complete() {
    let (_slots, site) = (Slots::one(), Site::new());
    let _node = site.start_single("--systemd --set cluster.leave_wait=1s");
    site.run("cp cluster/admin.password old; crabcache cluster init --hosts localhost --out other");
    let rotate = "crabcache cluster rotate-password admin";
    site.refused(&format!("{rotate} --dir other"), "a different cluster");
    site.refused("crabcache cluster replace 1", "node 1 is up");
    site.refused("crabcache cluster replace 9", "not a member");
    site.refused("crabcache cluster add --ca cluster/ca", "already runs node 1");
    site.refused("crabcache cluster rotate-password backup", "pass --deploy");
    site.run(
        "crabcache cluster ca issue --dir cluster/ca --node 2 --out cluster/node-2
         cp host/crabcache.toml cluster/node-2",
    );
    site.operate(&format!("{rotate} --deploy false 2>&1 | grep 'old password still works'"));
    site.run("cmp old cluster/retired-admin-*.password");
    assert_eq!(site.run("stat -c %a cluster/retired-admin-*"), "600\n");
    // An interrupted rotation leaves a file with the hash of an earlier password.
    site.run("cp host/crabcache.toml cluster/node-1");
    site.operate("crabcache cli -e --token-file old PING");
    let told = site.operate(&format!("{rotate} --deploy echo 2>&1"));
    assert!(told.contains("node 2 is not up") && told.contains("make a new backup"), "{told}");
    assert!(told.contains("cluster/node-1\n") && !told.contains("cluster/node-2\n"), "{told}");
    site.refused("crabcache cli -e --token-file old PING", "WRONGPASS");
    site.operate("crabcache cluster refresh");
    assert!(!told.contains(site.run("cat cluster/admin.password").trim()));
    let hash = site.run("tr -d '\\n' < cluster/admin.password | sha256sum");
    assert!(site.run("cat cluster/node-1/crabcache.toml").contains(&hash[..64]));
    assert!(site.run("cat cluster/node-2/crabcache.toml").contains(&hash[..64]));
}

#[test]
fn migrate_sends_the_admins_login_only_to_its_cluster() {
    let (Some(redis), Some(valkey)) = (Redis::reference(), Redis::valkey()) else { return };
    let (_slots, site, other) = (Slots::one(), Site::new(), Site::new());
    let _nodes = [&site, &other].map(|site| site.start_single(""));
    let source = Redis::start_program(&redis, "");
    source.connect().run(["SET key value"]);
    let migrate = format!("crabcache migrate --from {}", source.address);
    let run = |command: String| site.run(&format!(". cluster/admin.env\n{command}"));
    for program in [&redis, &valkey] {
        let target = Redis::start_program(program, "");
        let plain = format!("CRABCACHE_TLS=false {migrate} --to");
        let (address, mut client) = (&target.address, target.connect());
        assert!(run(format!("{plain} {address}")).contains("copied: 1 keys"));
        client.run(["CONFIG SET requirepass secret", "AUTH secret"]);
        site.refused(&format!("{plain} {address}"), "not using the login of admin.env");
        run(format!("{plain} redis://:secret@{address}"));
        run(format!("CRABCACHE_TOKEN=secret {plain} {address} --user default"));
        assert_eq!(client.info("acl_access_denied_auth"), 0);
    }
    let (address, ca) =
        (other.operate("printf $CRABCACHE_NODES"), other.path("cluster/tls-ca.crt"));
    site.refused(&format!("{migrate} --to {address} --cacert {}", ca.display()), "NOAUTH");
    let plain = testkit::Node::start(&["server.requirepass=secret"]);
    site.refused(&format!("CRABCACHE_TLS=false {migrate} --to {}", plain.address()), "NOAUTH");
    // An address that is not listed, like that of a load balancer.
    site.operate(&format!("{migrate} --to 127.0.0.1:${{CRABCACHE_NODES##*:}} --sni localhost"));
}

#[test]
fn commands_fall_back_only_from_a_listed_node_of_the_environment() {
    let (_slots, site) = (Slots::one(), Site::new());
    let _node = site.start_single("");
    // It accepts connections and never replies, like a node that hangs.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let down = listener.local_addr().expect("an address");
    let unlisted = format!("CRABCACHE_ADDRESS={down}");
    let listed = format!("{unlisted} CRABCACHE_NODES={down},$CRABCACHE_NODES");
    site.operate(&format!("{listed} crabcache cluster status"));
    drop(listener);
    for command in ["cli SHUTDOWN", "backup --node --to node.crab"] {
        site.refused(&format!("{listed} crabcache {command}"), &down.to_string());
    }
    site.operate(&format!("{listed} crabcache backup --to all.crab"));
    site.refused(&format!("{listed} crabcache cluster status -a {down}"), "cannot reach");
    site.refused(&format!("{unlisted} crabcache cluster status"), "cannot reach");
}

#[test]
fn sizes_may_be_fractions_or_percentages() {
    let (_slots, site) = (Slots::one(), Site::new());
    let _node = site.start_single("");
    let share = ((machine::memory_bytes().expect("a size") * 3 / 4) >> 20) << 20;
    let set = "crabcache cluster config set";
    for (words, bytes) in [
        ("maxmemory 2gb", 2 << 30),
        ("memory.max_memory=1.5GiB", 3 << 29),
        ("maxmemory 75%", share),
    ] {
        site.operate(&format!("{set} {words} databases.max_memory 1=4.5MiB"));
        site.operate(&format!("crabcache cli CONFIG GET maxmemory | grep -x {bytes}"));
    }
    site.operate("crabcache cluster config get maxmemory | grep '75%  *cluster'");
    for wrong in ["0%", "100.5%", "%", "+5%", "1.GiB", "1.2.3GiB", "9999999.5", "99999999.9TiB"] {
        site.refused(&format!("{set} memory.max_memory={wrong}"), "\"1.5GiB\" or \"75%\"");
    }
    site.refused(&format!("{set} insight.prefixes maxmemory=1gb"), "expected NAME=VALUE");
}

/// The settings in which a node that is added on the same host differs from the existing one.
const PER_NODE: &str = "server.bind server.port server.advertise server.forward_port \
    server.forward_advertise server.standalone_port server.standalone_advertise \
    server.sentinel_port server.sentinel_advertise server.unix_socket server.listeners \
    server.tokens server.requirepass server.users server.acl_file server.reset_default_user \
    tls.port tls.advertise tls.cert tls.key guard.audit_file http.port api.port data.dir \
    cluster.enabled cluster.bind cluster.port cluster.data_port cluster.advertise cluster.seeds \
    cluster.zone cluster.weight cluster.join_token cluster.ca cluster.cert cluster.key \
    trace.headers";

/// Values other than the default, for the settings where [`other_value`] cannot guess one.
const VALUES: &str = "server.unix_socket_mode=770 server.max_clients=500 server.keyspace_events=xE \
    server.validation=strict server.migrate_targets=127.0.0.1:{port} sentinel.masters=jobs=3 \
    tls.enable_on=main,http tls.ca=cluster/tls-ca.crt tls.clients=optional tls.users=cn \
    guard.allow=127.0.0.0/8 guard.deny=10.1.0.0/16,10.2.0.0/16 guard.trusted_proxies=10.3.0.0/16 \
    guard.connections_per_address=400 guard.rate_per_address=100000 guard.audit=off \
    http.bind=127.0.0.2 api.bind=127.0.0.2 api.origins=https://example.com \
    memory.max_memory=80MiB memory.max_items=100000 memory.policy=noeviction memory.shards=4 \
    databases.policy=1=allkeys-lru databases.max_memory=3=8MiB wal.policy=sync wal.on_error=stop \
    cluster.replication=sync cluster.sync_databases=1,16 cluster.join=certificate \
    cluster.routing=forward log.level=warn log.format=json \
    trace.endpoint=http://127.0.0.1:{port} trace.sample=0.5 slowlog.threshold=5ms \
    memory.keep_prefixes=session: memory.compression=false cluster.lost_group_after=1m \
    memory.stream_block_entries=10 slowlog.latency=250ms insight.prefixes=a:,b: \
    standby.peer=127.0.0.1:{port} standby.user=peer standby.token_file=cluster/admin.password \
    standby.cacert=cluster/tls-ca.crt standby.cert=cluster/node-1/node.crt \
    standby.key=cluster/node-1/node.key";

fn other_value(key: &Key) -> String {
    let prefix = format!("{}=", key.name);
    let listed = VALUES.split(' ').find_map(|pair| pair.strip_prefix(&prefix));
    listed.map(str::to_owned).unwrap_or_else(|| match key.get(&Config::default()) {
        Setting::Number(number) => (number + 1).to_string(),
        Setting::Size(bytes) => (bytes + (1 << 20)).to_string(),
        Setting::Time(time) => format!("{}s", time.as_secs() + 30),
        Setting::Flag(flag) => (!flag).to_string(),
        _ => panic!("add {} to VALUES or PER_NODE", key.name),
    })
}

#[test]
fn add_copies_every_local_setting_except_those_of_one_node() {
    let (_slots, site, base) = (Slots::one(), Site::new(), free_base());
    site.run(&format!(
        "crabcache cluster init --hosts localhost --zones a --tls --port-base {base} \
         --set server.workers=1 --set memory.max_memory=64MiB --set memory.policy=volatile-ttl \
         --set 'guard.audit_file=${{config_dir}}/audit.log' --set trace.headers=key=hunter2 \
         --set 'server.listeners=mc 127.0.0.1:{} memcached' --set api.port={} \
         --set cluster.weight=2",
        base + 701,
        base + 801
    ));
    let start = "crabcache server --config cluster/node-1/crabcache.toml";
    let add = "crabcache cluster add --ca cluster/ca --zone b --no-wait --node 2 --out";
    let node = site.start(".", start);
    site.operate("crabcache cluster config get memory.policy | grep 'volatile-ttl  *cluster'");
    let told = site.operate(&format!("{add} plain"));
    assert!(told.contains("trace.headers is secret") && !told.contains("token: "), "{told}");
    let plain = site.config("plain");
    assert!(shared::keys().all(|key| !plain.given.has(key.name)));
    let copy = StoredCopy::read(&plain.data.dir).expect("the shared settings");
    assert_eq!(copy.values["memory.policy"], "volatile-ttl");
    assert!(plain.server.tokens.is_empty() && !plain.users().expect("users").is_default_open());
    assert_eq!(plain.audit.audit_file, site.path("plain/audit.log"));
    assert_eq!(value(&plain, "server.listeners"), format!("mc 127.0.0.1:{} memcached", base + 702));
    assert_eq!((plain.api.port, plain.cluster.weight), (base + 802, 1));
    drop(node);

    // The other value of standby.tls would exclude the certificates of that section.
    let left_out = || PER_NODE.split(' ').chain(["standby.tls"]);
    let copied = || KEYS.iter().filter(|key| !left_out().any(|name| name == key.name));
    let set = |key: &Key| {
        format!("{}={}", key.name, other_value(key).replace("{port}", &(base + 804).to_string()))
    };
    let sets: Vec<String> = copied().map(set).collect();
    let file = site.path("cluster/node-1/crabcache.toml");
    let first = Config::load(Some(&file), std::iter::empty(), &sets).expect("valid settings");
    let _node = site.start(".", &format!("{start} --set '{}'", sets.join("' --set '")));
    site.operate(&format!("{add} full"));
    let full = site.config("full");
    // For these, CONFIG GET has the values of the running cluster, and not the node's own.
    let decided = "cluster.replication cluster.replication_factor cluster.sync_databases \
        cluster.lost_group_after cluster.join";
    for key in copied().filter(|key| !decided.split(' ').any(|name| name == key.name)) {
        assert_ne!(key.get(&first), key.get(&Config::default()), "{}", key.name);
        assert_eq!(key.get(&full), key.get(&first), "{}", key.name);
    }
}
