//! Our own commands as TLS clients and as named users, against a node and against Redis.

use crate::common::eventually;
use crate::import::support::{Action, Redis, Run, proxy, start_node};
use crate::ports::free_port;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::fs;
use std::sync::mpsc;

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

    /// Starts a Redis with a TLS port that requires a client certificate.
    fn redis(&self, options: &str) -> Option<(Redis, u16)> {
        let port = free_port();
        let tls =
            "--tls-cert-file $server.crt --tls-key-file $server.key --tls-ca-cert-file $ca.crt";
        Some((Redis::start(&self.expand(&format!("--tls-port {port} {tls} {options}")))?, port))
    }
}

const SOURCE: &str = "--from-cacert $ca.crt --from-cert $client.crt --from-key $client.key";

#[test]
fn wrong_files_are_named_before_connecting() {
    let files = Files::new();
    for (options, text) in [
        ("--cacert $missing", "missing: No such file"),
        ("--cacert $client.key", "client.key: expected certificates in PEM format"),
        ("--cacert $ca.crt --cert $client.crt", "no unencrypted private key"),
        ("--cacert $ca.crt --key $client.key", "--key needs --cert"),
        ("--cacert $ca.crt --cert $client.crt --key $server.key", "cannot use --cert"),
        ("--cacert $ca.crt --sni a/b", "--sni: \"a/b\" is not a valid host name"),
    ] {
        let line = format!("bench --port {} {options}", free_port());
        files.run(&line).expect(2, &[text]).expect_no("PRIVATE KEY");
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
