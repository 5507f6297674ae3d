//! The files that tell other programs where the nodes are: logins, Prometheus and HAProxy.

use crate::cli::cluster::password::User;
use crate::cli::cluster::tls_ca::TLS_CA_CERT;
use crate::cli::cluster::{shell_path, shell_word};
use crabcache_common::config::{Config, Port, host_and_port};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

const GENERATED: &str = "# `crabcache cluster add`, `replace` and `refresh` overwrite this file.\n";

const HAPROXY_DEFAULTS: &str = "global
    default-path config
    user haproxy
    group haproxy

defaults
    mode tcp
    # Linux repeats a lost SYN after 1 s, and one failed attempt closes all connections to a node.
    timeout connect 2s
    timeout check 5s
    # Subscribers and blocked clients are silent for a long time. Keepalives find dead peers.
    timeout client 24d
    timeout server 24d
    option tcpka
    balance leastconn
    option httpchk GET /ready
    option redispatch 1
    # HAProxy exits if a name does not resolve, so that its supervisor can try again. It would never
    # use a server that it has started without, and its own resolver ignores /etc/hosts.
    default-server init-addr libc check inter 1s fall 2 rise 2
    default-server observe layer4 error-limit 1 on-error mark-down on-marked-down shutdown-sessions
";

/// What other programs need to know about a cluster.
pub(in crate::cli::cluster) struct Inventory {
    /// The configuration of each node, by its ID.
    pub(in crate::cli::cluster) nodes: BTreeMap<u64, Config>,
    /// Whether [`TLS_CA_CERT`] verifies the nodes, instead of the system's CAs.
    pub(in crate::cli::cluster) has_tls_ca: bool,
}

impl Inventory {
    /// A shell script that lets our commands log in as `admin`. `dir` is absolute.
    pub(in crate::cli::cluster) fn admin_env(&self, dir: &Path) -> String {
        let mut text =
            "# Run `. FILE` to let crabcache commands log in to the cluster as admin.\n".to_owned();
        let first = self.nodes.values().take(1);
        for (name, value) in first.flat_map(|node| self.login(node, User::Admin, dir)) {
            let _ = writeln!(text, "export CRABCACHE_{name}={}", shell_word(&value));
        }
        let password = shell_path(&User::Admin.file(dir));
        let _ = writeln!(text, "export CRABCACHE_TOKEN=\"$(cat {password})\"");
        text + "export CRABCACHE_NODES_TOKEN=\"$CRABCACHE_TOKEN\"\n"
    }

    /// The environment of the backup unit on this node's host.
    pub(super) fn backup_env(&self, node: &Config, password: &str) -> String {
        let mut variables = self.login(node, User::Backup, Path::new(super::CONFIG_DIR));
        variables.push(("TOKEN", password.into()));
        let mut text = String::new();
        for (name, value) in variables {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"");
            let _ = writeln!(text, "CRABCACHE_{name}=\"{value}\"");
        }
        text
    }

    fn login(&self, node: &Config, user: User, dir: &Path) -> Vec<(&'static str, String)> {
        let is_tls = node.tls.is_enabled_on(Port::Main);
        let scheme = if is_tls { "rediss" } else { "redis" };
        let all = Vec::from_iter(self.nodes.values().map(|it| address(it, it.server.port)));
        let mut variables = vec![
            ("ADDRESS", format!("{scheme}://{}", address(node, node.server.port))),
            ("NODES", all.join(",")),
            ("USER", user.name().into()),
        ];
        variables.extend(is_tls.then(|| ("TLS", "true".into())));
        let ca = dir.join(TLS_CA_CERT).display().to_string();
        variables.extend(self.has_tls_ca.then_some(("CACERT", ca)));
        variables
    }

    /// A whole configuration of Prometheus. The alert rules expect the job's name.
    pub(super) fn prometheus(&self) -> String {
        let mut text = format!(
            "{GENERATED}global:\n  evaluation_interval: 15s\nrule_files: [crabcache-alerts.yaml]\n\
             scrape_configs:\n  - job_name: crabcache\n    scrape_interval: 15s\n"
        );
        if self.nodes.values().any(|node| node.tls.is_enabled_on(Port::Http)) {
            text += "    scheme: https\n";
            if self.has_tls_ca {
                let _ = writeln!(text, "    tls_config: {{ca_file: {TLS_CA_CERT}}}");
            }
        }
        let targets = Vec::from_iter(self.nodes.values().map(|it| address(it, it.http.port)));
        text + &format!("    static_configs:\n      - targets: {}\n", serde_json::json!(targets))
    }

    /// A whole configuration of HAProxy, which passes the clients' TLS through to the nodes.
    pub(super) fn haproxy(&self) -> String {
        let mut text = format!("{GENERATED}{HAPROXY_DEFAULTS}");
        let is_ipv6 = self.nodes.values().any(|node| node.server.bind.is_ipv6());
        let any = if is_ipv6 { "[::]" } else { "0.0.0.0" };
        let forward = self.servers(|node| node.server.forward_port);
        if !forward.is_empty() {
            text += "\n# For all applications. Job queues end their URL with /1.\n";
            let _ = write!(text, "listen cache\n    bind {any}:6379\n{forward}");
        }
        let standalone = self.servers(|node| node.server.standalone_port);
        if !standalone.is_empty() {
            text += "\n# For job queues that can use only database 0.\n";
            let _ = write!(text, "listen standalone\n    bind {any}:6380\n{standalone}");
            for (id, _) in self.nodes.iter().filter(|(_, it)| it.server.standalone_port != 0) {
                let _ = writeln!(
                    text,
                    "    use-server node{id} if {{ nbsrv(primary) eq 1 }} \
                     {{ srv_is_up(primary/node{id}) }}"
                );
            }
            text += "\n# Only finds the primary of database 16, so all servers but one are down.\n\
                     backend primary\n    option httpchk GET /ready?primary=16\n";
            text += &standalone;
        }
        text
    }

    fn servers(&self, port: fn(&Config) -> u16) -> String {
        let mut text = String::new();
        for (id, node) in self.nodes.iter().filter(|(_, node)| port(node) != 0) {
            let address = address(node, port(node));
            let _ = write!(text, "    server node{id} {address} port {}", node.http.port);
            if node.tls.is_enabled_on(Port::Http) {
                let ca = if self.has_tls_ca { TLS_CA_CERT } else { "@system-ca" };
                let _ = write!(text, " check-ssl verify required ca-file {ca}");
            }
            text.push('\n');
        }
        text
    }
}

fn address(node: &Config, port: u16) -> String {
    host_and_port(&node.cluster.host(), port)
}
