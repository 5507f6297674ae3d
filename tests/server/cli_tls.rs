//! Our own commands as TLS clients and as named users, against a node and against Redis.

use crate::import::proxy::{Action, proxy};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::fs;
use std::sync::mpsc;
use testkit::import::{Connection, Run, migrate, noise, start_node};
use testkit::ports::free_port;
use testkit::{Node, Redis, eventually};

/// A CA `ca`, a certificate `server` for localhost only, a certificate `client`, and the same
/// three of another CA with the prefix `other-`.
struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Files {
        let files = Files(tempfile::tempdir().expect("a directory"));
        for prefix in ["", "other-"] {
            let write = |name: &str, text: String| {
                fs::write(files.path(&format!("{prefix}{name}")), text).expect("written");
            };
            let (ca_key, mut ca) =
                (KeyPair::generate().expect("a key"), CertificateParams::default());
            ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            ca.distinguished_name.push(DnType::CommonName, format!("{prefix}ca"));
            write("ca.crt", ca.self_signed(&ca_key).expect("a CA").pem());
            for name in ["server", "client"] {
                let key = KeyPair::generate().expect("a key");
                let params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
                let cert = params.signed_by(&key, &Issuer::from_params(&ca, &ca_key));
                write(&format!("{name}.crt"), cert.expect("a certificate").pem());
                write(&format!("{name}.key"), key.serialize_pem());
            }
        }
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Replaces each `$` with the directory.
    fn expand(&self, line: &str) -> String {
        line.replace('$', &self.path(""))
    }

    /// Runs the binary with the words of `line`.
    fn run(&self, line: &str) -> Run {
        self.run_with(line, "")
    }

    /// The same with environment variables, each as `NAME=VALUE`.
    fn run_with(&self, line: &str, variables: &str) -> Run {
        let (line, variables) = (self.expand(line), self.expand(variables));
        let variables: Vec<_> = variables.split(' ').filter_map(|v| v.split_once('=')).collect();
        Run::with_environment(&line.split_whitespace().collect::<Vec<_>>(), &variables)
    }

    /// Starts a node with a TLS port, which it returns.
    fn node(&self, settings: &str) -> (Node, u16) {
        let port = free_port();
        let all = format!("tls.port={port} tls.cert=$server.crt tls.key=$server.key {settings}");
        let node = Node::start(&self.expand(&all).split_whitespace().collect::<Vec<_>>());
        node.until("a reply", |client| {
            client.send_command(&["PING"]);
            !client.line().starts_with("-LOADING")
        });
        (node, port)
    }

    /// Starts a Redis with a TLS port that requires a client certificate.
    fn redis(&self, options: &str) -> Option<(Redis, u16)> {
        let port = free_port();
        let tls =
            "--tls-cert-file $server.crt --tls-key-file $server.key --tls-ca-cert-file $ca.crt";
        Some((Redis::start(&self.expand(&format!("--tls-port {port} {tls} {options}")))?, port))
    }
}

const CLIENT: &str = "--cacert $ca.crt --cert $client.crt --key $client.key";
const SOURCE: &str = "--from-cacert $ca.crt --from-cert $client.crt --from-key $client.key";
const MUTUAL: &str = "tls.ca=$ca.crt tls.clients=required";

#[test]
fn every_command_explains_failed_connections() {
    let files = Files::new();
    let (node, port) = files.node(MUTUAL);
    let (_other, other, _) = start_node(&[]);
    let (url, plain) = (format!("rediss://:hunter2@localhost:{port}"), node.address());
    let stranger = "--cacert $ca.crt --cert $other-client.crt --key $other-client.key";
    let migrate = format!("migrate --from {other} --to");
    for command in ["cluster status -a", "backup --to $b --address", "bench -n 9 -a", &migrate] {
        for (arguments, texts) in [
            (format!("{url} --cacert $other-ca.crt"), ["unknown CA", "--cacert FILE"]),
            (format!("127.0.0.1:{port} {CLIENT}"), ["wrong host name", "--sni NAME"]),
            (format!("{url} {CLIENT} --sni elsewhere"), ["wrong host name", "localhost"]),
            (format!("{url} --cacert $ca.crt"), ["requires a client certificate", "--cert FILE"]),
            (format!("{url} {stranger}"), ["refused the client certificate", "the server"]),
            (format!("localhost:{port}"), ["TLS", "use --tls or a rediss:// URL"]),
            (format!("{plain} {CLIENT}"), ["not speak TLS", "leave out rediss://"]),
        ] {
            files.run(&format!("{command} {arguments}")).expect(1, &texts).expect_no("hunter2");
        }
    }
}

#[test]
fn wrong_files_are_named_before_connecting() {
    let files = Files::new();
    for (options, text) in [
        ("--cacert $missing", "missing: No such file"),
        ("--cacert $client.key", "client.key: no certificate in PEM format"),
        ("--cacert $ca.crt --cert $client.crt", "without --key: $client.crt: no private key"),
        ("--cacert $ca.crt --key $client.key", "--key needs --cert"),
        ("--cacert $ca.crt --cert $client.crt --key $server.key", "the private key does not match"),
        ("--cacert $ca.crt --sni a/b", "--sni: \"a/b\" is not a valid host name"),
    ] {
        let line = format!("bench --port {} {options}", free_port());
        files.run(&line).expect(2, &[&files.expand(text)]).expect_no("PRIVATE KEY-----");
    }
    let line = format!("bench --port {}", free_port());
    files.run_with(&line, "CRABCACHE_TLS=maybe").expect(2, &["CRABCACHE_TLS: expected true"]);
}

#[test]
fn password_is_not_sent_to_a_port_that_may_need_tls() {
    let (_node, address, _) = start_node(&[]);
    let (sender, commands) = mpsc::channel();
    let address = proxy(&address, move |line| {
        sender.send(line.to_owned()).expect("a receiver");
        Action::Close
    });
    let url = format!("redis://app:hunter2@{address}");
    Run::of(&["cluster", "status", "-a", &url]).expect(1, &["use --tls or a rediss:// URL"]);
    assert_eq!(commands.try_iter().collect::<Vec<_>>(), ["PING"]);
}

#[test]
fn bench_and_backup_move_data_over_tls() {
    let files = Files::new();
    let (node, port) = files.node(MUTUAL);
    let bench = format!("bench -a rediss://localhost:{port} {CLIENT} --json --fill -r 0.5");
    // Many replies in a record, and replies and pipelines that fill the socket's buffers.
    for load in ["-k 500 -n 4000 -c 3 -P 16", "-k 16 -d 300000 -n 200 -c 2 -P 50"] {
        let run = files.run(&format!("{bench} {load}")).expect(0, &["\"tls\": true"]);
        let report: serde_json::Value = serde_json::from_str(&run.output).expect("JSON");
        let all = &report["phases"][1]["all"];
        assert!(load.contains(&format!("-n {} ", all["requests"])), "{all}");
        assert_eq!((&all["errors"], &all["misses"]), (&0.into(), &0.into()));
    }
    let variables = "CRABCACHE_TLS=true CRABCACHE_CACERT=$ca.crt CRABCACHE_SNI=localhost \
        CRABCACHE_CERT=$client.crt CRABCACHE_KEY=$client.key";
    let backup = "backup --to $backup --replace --address";
    files.run_with(&format!("{backup} 127.0.0.1:{port}"), variables).expect(0, &["500 items"]);
    // Files in the environment do not ask for TLS.
    let plain = format!("{backup} {}", node.address());
    files.run_with(&plain, "CRABCACHE_CACERT=$ca.crt").expect(0, &["500 items"]);
    // The system's CAs are the default.
    let line = format!("{backup} rediss://localhost:{port} --cert $client.crt --key $client.key");
    files.run_with(&line, "SSL_CERT_FILE=$ca.crt").expect(0, &["500 items"]);
    files.run_with(&line, "SSL_CERT_FILE=$missing").expect(1, &["no CA certificates"]);
}

#[test]
fn bench_opens_connections_beside_its_load() {
    let files = Files::new();
    let (node, port) = files.node("");
    let mut plain = Connection::to(&node.address().to_string());
    let load = "--json -c 1 -k 9 -s 0.3 --warmup 0 --rate 100 --connect-rate 50";
    let line = format!("bench -a localhost:{port} --cacert $ca.crt {load}");
    eventually("several new connections", || {
        let before = plain.info("total_connections_received");
        let report: serde_json::Value =
            serde_json::from_str(&files.run(&line).expect(0, &[]).output).expect("JSON");
        let new = &report["phases"][0]["new_connections"];
        let opened = new["opened"].as_u64().expect("a number");
        assert_eq!(new["failed"], 0, "{new}");
        assert!(plain.info("total_connections_received") >= before + opened);
        opened > 4
    });
}

#[test]
fn migrate_has_tls_and_a_user_for_each_side() {
    let files = Files::new();
    let users = "--user app on >hunter2 ~* +@all --user idle on >hunter2 +ping";
    let Some((redis, from)) = files.redis(users) else { return };
    let (node, to) = files.node("tls.ca=$other-ca.crt tls.clients=required");
    let mut source = redis.connect();
    source.run(["SET a 1", "RPUSH b 1 2"]);
    source.get_with::<()>("SET large", &[&noise(3 << 20)]);
    let target = "--cacert $ca.crt --cert $other-client.crt --key $other-client.key";
    let run = |login: &str, options: &str| {
        let sides = format!("--from rediss://{login}@localhost:{from} --to localhost:{to}");
        files.run(&format!("migrate {sides} {target} {options}")).expect_no("hunter")
    };
    run("app:hunter2", "--from-cacert $other-ca.crt").expect(1, &["the source", "--from-cacert"]);
    run("app:hunter2", "--from-cacert $ca.crt").expect(1, &["--from-cert FILE"]);
    run("app:hunter3", SOURCE).expect(1, &["WRONGPASS", "--from-password-file"]);
    run("idle:hunter2", SOURCE).expect(1, &["NOPERM"]);
    run("app:hunter2", SOURCE).expect(0, &["copied: 3 keys"]);
    source.assert_same(&mut Connection::to(&node.address().to_string()));
    let to = node.address().to_string();
    migrate(&format!("127.0.0.1:{from}"), &to, &[]).expect(1, &["use --from-tls"]);
}

#[test]
fn migrate_verifies_the_nodes_that_a_cluster_announces() {
    let files = Files::new();
    let cluster =
        || format!("--cluster-enabled yes --tls-cluster yes --cluster-port {}", free_port());
    let Some((first, port)) = files.redis(&cluster()) else { return };
    let Some((second, second_port)) = files.redis(&cluster()) else { return };
    let (mut first, mut second) = (first.connect(), second.connect());
    first.run(["CLUSTER ADDSLOTSRANGE 0 8191"]);
    second.run(["CLUSTER ADDSLOTSRANGE 8192 16383"]);
    let bus = second.get::<Vec<String>>("CONFIG GET cluster-port").remove(1);
    first.run([format!("CLUSTER MEET 127.0.0.1 {second_port} {bus}")]);
    for (node, key) in [(&mut first, "b"), (&mut second, "a")] {
        eventually("a cluster", || node.get::<String>("CLUSTER INFO").contains("state:ok"));
        node.run([format!("SET {key} 1")]);
    }
    let (_node, to, _) = start_node(&[]);
    let line = format!("migrate --from rediss://localhost:{port} {SOURCE} --to {to}");
    files.run(&line).expect(1, &["the source 127.0.0.1:", "wrong host name", "--from-sni"]);
    files.run(&format!("{line} --from-sni localhost")).expect(0, &["copied: 2 keys"]);
}

#[test]
fn commands_log_in_as_a_user() {
    let files = Files::new();
    let (node, port) = files.node("");
    Connection::to(&node.address().to_string()).run([
        "ACL SETUSER admin on >hunter2 ~* &* +@all",
        "ACL SETUSER idle on nopass +ping",
        "ACL SETUSER default off",
    ]);
    fs::write(files.path("password"), "hunter2\n").expect("written");
    let at = format!("localhost:{port} --cacert $ca.crt");
    for command in ["backup --replace --to $b --address", "bench -n 1 -c 1 --flush -a"] {
        let run = |login: &str, options: &str, variables: &str| {
            let line = format!("{command} rediss://{login}{at} {options}");
            files.run_with(&line, variables).expect_no("hunter")
        };
        run("admin:hunter2@", "", "").expect(0, &[]);
        run("admin@", "", "CRABCACHE_TOKEN=hunter2").expect(0, &[]);
        run("", "--token-file $password", "CRABCACHE_USER=admin").expect(0, &[]);
        run("idle:no@", "--user admin --token-file $password", "").expect(0, &[]);
        run("", "", "").expect(1, &["NOAUTH", "--user NAME"]);
        run("admin:hunter3@", "", "").expect(1, &["WRONGPASS", "Check the user"]);
        run("", "--user idle", "").expect(1, &["NOPERM", "ACL SETUSER"]);
    }
}

#[test]
fn healthcheck_follows_the_node_to_https() {
    let files = Files::new();
    let http = format!("http.port={} tls.enable_on=http", free_port());
    let _node = files.node(&http);
    let check = |name: &str, options: &str| {
        let sets = format!("{http} tls.cert=${name}.crt tls.key=${name}.key");
        files.run(&format!("healthcheck --set {} {options}", sets.replace(' ', " --set ")))
    };
    eventually("a healthy node", || check("server", "").is_success());
    // After a rotation, the file has another certificate than the node for a moment.
    check("client", "--cacert $other-ca.crt").expect(1, &["https://", "unknown CA"]);
    check("client", "--cacert $ca.crt").expect(1, &["wrong host name"]);
    check("client", "--cacert $ca.crt --sni localhost").expect(0, &[]);
}

/// Certificates as people make them with OpenSSL, each with its key.
const HOME_MADE: &str = "
    key() { echo -newkey ec -pkeyopt ec_paramgen_curve:${2:-P-256} -nodes -keyout $1.key; }
    sign() {
        openssl req -new $(key $1) -subj /CN=localhost |
            openssl x509 -req -CA own.crt -CAkey own.key -out $1.crt ${@:2}
    }
    names=subjectAltName=DNS:localhost
    openssl req -x509 $(key own) -subj /CN=own -addext $names -out own.crt
    openssl req -x509 $(key p521 P-521) -subj /CN=own -addext $names -out p521.crt
    sign plain
    sign nameless -extfile <(echo basicConstraints=CA:FALSE)
    sign sha512 -sha512 -extfile <(echo $names)";

#[test]
fn home_made_certificates_are_explained_and_can_be_trusted() {
    let files = Files::new();
    let mut shell = std::process::Command::new("bash");
    let made = shell.args(["-ec", HOME_MADE]).current_dir(&files.0).output().expect("bash");
    if !testkit::require("openssl", made.status.success()) {
        return;
    }
    let (_node, target, _) = start_node(&[]);
    for (name, version, cause) in [
        ("own", 3, ""),
        // Depending on OpenSSL's version, this one has X.509 version 1, or only lacks names.
        ("plain", 2, "certificate has "),
        ("plain", 3, "certificate has "),
        ("nameless", 3, "has no subjectAltName"),
        ("sha512", 3, "ECDSA with SHA-512"),
        ("p521", 3, "P-521"),
    ] {
        let options = format!("--tls-cert-file ${name}.crt --tls-key-file ${name}.key");
        let options =
            format!("{options} --tls-ca-cert-file $own.crt --tls-protocols TLSv1.{version}");
        let Some((_redis, port)) = files.redis(&options) else { return };
        let run = |trust: &str| {
            let login = "--from-cert $plain.crt --from-key $plain.key";
            files.run(&format!("migrate --from localhost:{port} --to {target} {login} {trust}"))
        };
        let by_ca = run("--from-cacert $own.crt");
        match name {
            "own" => {
                by_ca.expect(0, &[]);
                run("--from-cacert $own.crt --from-sni other").expect(1, &["wrong host name"]);
                run("--from-cacert $ca.crt").expect(1, &["CA:TRUE"]);
            }
            "p521" => {
                by_ca.expect(1, &[cause]);
                continue;
            }
            _ => drop(by_ca.expect(1, &[cause, "--from-server-cert FILE"])),
        }
        run(&format!("--from-server-cert ${name}.crt")).expect(0, &[]);
        run("--from-server-cert $server.crt").expect(1, &["not in the file"]);
    }

    let settings = "tls.cert=$plain.crt tls.key=$plain.key tls.ca=$own.crt tls.clients=required";
    let (node, port) = files.node(settings);
    let backup = |name: &str| {
        let line = format!("backup --to ${name} -a {port} --cert ${name}.crt --key ${name}.key");
        files.run_with(&line, "CRABCACHE_SERVER_CERT=$plain.crt")
    };
    backup("nameless").expect(0, &[]);
    backup("sha512").expect(1, &[]);
    node.logged("the client's certificate is signed with an unsupported algorithm");
}

#[test]
fn trusted_certificate_is_refused_from_a_server_without_its_key() {
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use std::sync::Arc;

    let (files, provider) = (Files::new(), Arc::new(crabcache_common::security::crypto_provider()));
    for version in rustls::ALL_VERSIONS {
        let cert = CertificateDer::from_pem_file(files.path("server.crt")).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(files.path("client.key")).expect("a key");
        let key = provider.key_provider.load_private_key(key).expect("a key");
        let config = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[version])
            .expect("a version")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(
                vec![cert],
                key,
            ))));
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let server = std::thread::spawn(move || {
            let mut session = rustls::ServerConnection::new(Arc::new(config)).expect("a session");
            session.complete_io(&mut listener.accept().expect("a client").0)
        });
        files
            .run(&format!("backup --to $b -a {address} --server-cert $server.crt"))
            .expect(1, &["the server's certificate"]);
        assert!(server.join().expect("no panic").is_err(), "{version:?}");
    }
}
