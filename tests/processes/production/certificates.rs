//! Certificates and CAs are reported and replaced before they expire.

use super::Site;
use std::fs;
use testkit::Slots;

impl Site {
    /// Signs a certificate of the single node again with OpenSSL, in both directories.
    fn reissue(&self, name: &str, ca: &str, days: u32) {
        self.run(&format!(
            "openssl x509 -x509toreq -in host/{name}.crt -key host/{name}.key \
             -copy_extensions copy | openssl x509 -req -copy_extensions copy -days {days} \
             -CA host/{ca}.crt -CAkey cluster/ca/{ca}.key -out cluster/node-1/{name}.crt
             cp cluster/node-1/{name}.crt host"
        ));
    }
}

#[test]
fn certificates_are_renewed_and_their_ca_is_replaced_in_order() {
    let (_slots, site) = (Slots::one(), Site::new());
    let _node = site.start_single("--tls-days 5 --tls-names balancer");
    site.operate("crabcache cluster status | grep 'tls.cert expires in 4 days'");
    let renew = "crabcache cluster ca renew --dir cluster/ca cluster/node-1";
    site.run("crabcache cluster init --hosts localhost --tls --out other");
    site.refused(&format!("{renew} other/node-1"), "has no node.crt of the cluster");
    site.run(&format!("{renew} --deploy false 2>&1 | grep 'All directories were renewed'"));
    site.run(&format!("{renew} --tls-days 820 --deploy ./deploy"));
    site.operate("crabcache cluster status --sni balancer > status; ! grep expires status");

    let step = |it| format!("crabcache cluster ca rotate-tls {it} --dir cluster/ca cluster/node-1");
    site.run("cp cluster/tls-ca.crt old.crt");
    site.refused(&step("switch"), "the first step is `start`");
    site.run(&step("start"));
    site.refused(&step("start --deploy false"), "run the same command again");
    site.refused(&step("finish"), "next step is `switch`");
    site.refused(&step("revert"), "cannot revert");
    site.run(&step("switch --deploy ./deploy"));
    site.operate("crabcache cli --cacert cluster/ca/tls-next.crt PING");
    site.run(&step("revert"));
    site.run(&step("revert --deploy ./deploy"));
    site.operate("crabcache cli --cacert old.crt PING");
    site.refused(&step("finish"), "next step is `switch`");
    // A rotation does not need the old key.
    site.run("rm cluster/ca/tls-ca.key");
    site.run(&step("switch"));
    site.refused(&step("start"), "next step is `finish`");
    site.refused(&step("finish --timeout 0"), "cannot verify node 1");
    site.run(&step("switch --deploy ./deploy"));
    site.operate(&step("finish"));
    assert_eq!(site.run("grep -c BEGIN cluster/tls-ca.crt"), "1\n");
    site.operate("crabcache cli --sni balancer PING");
    site.refused("crabcache cli --cacert old.crt PING", "certificate");
    assert!(!site.path("cluster/ca/tls-previous.key").exists());

    // A certificate from another CA is the operator's own.
    site.run("for end in crt key; do cp other/node-1/node.$end cluster/node-1/server.$end; done");
    assert!(site.run(renew).contains("kept server.crt"));
    site.run("for end in crt key; do cmp other/node-1/node.$end cluster/node-1/server.$end; done");
    site.refused(&step("start"), "has no server.crt from `init --tls`");
    for (text, reason) in [("days = 0", "days must be"), ("day = 1", "unknown field")] {
        fs::write(site.path("cluster/ca/tls.toml"), text).expect("a file");
        site.refused(renew, reason);
    }
}

#[test]
fn finding_warns_before_the_clients_ca_expires() {
    let (_slots, site) = (Slots::one(), Site::new());
    let _node = site.start_single("");
    site.operate("crabcache cluster add --ca cluster/ca --no-wait --node 2 --out added");
    site.run("cmp added/tls-ca.crt host/tls-ca.crt");
    // The successor has the same name and a long life, but has not signed the certificate yet.
    site.run(
        "openssl x509 -in host/tls-ca.crt -signkey cluster/ca/tls-ca.key -days 5 \
         -out cluster/tls-ca.crt",
    );
    let rotate = "crabcache cluster ca rotate-tls --dir cluster/ca --deploy ./deploy";
    site.run(&format!("{rotate} start cluster/node-1"));
    site.operate("crabcache cluster status | grep 'the CA that signed tls.cert expires in 4 days'");
    site.operate("crabcache cluster status --json | tr -d ' \n' | grep '\"hosts\":.{[^}]*127.0'");
    site.run(&format!("{rotate} switch cluster/node-1"));
    site.operate("crabcache cluster status > status; ! grep expires status");
}

#[test]
fn an_operators_own_certificate_is_replaced_before_it_expires() {
    let (_slots, site) = (Slots::one(), Site::new());
    site.init_single("", "");
    site.reissue("server", "tls-ca", 5);
    let _node = site.start_host();
    site.operate("crabcache cluster status | grep 'tls.cert expires in 4 days'");
    site.reissue("server", "tls-ca", 90);
    site.run("./deploy cluster/node-1");
    site.operate("crabcache cluster status > status; ! grep expires status");
}

#[test]
fn a_node_certificate_is_renewed_before_it_expires() {
    let (_slots, site) = (Slots::one(), Site::new());
    site.init_single("", "");
    site.reissue("node", "ca", 5);
    let _node = site.start_host();
    site.operate("crabcache cluster status | grep 'cluster.cert expires in 4 days'");
    site.run("crabcache cluster ca renew --dir cluster/ca --deploy ./deploy cluster/node-1");
    site.operate("crabcache cluster status > status; ! grep expires status");
}

#[test]
fn the_clusters_ca_is_rotated_before_it_expires() {
    const AGE_SECONDS: i64 = (30 * 365 - 5) * 24 * 3600;
    let (_slots, site) = (Slots::one(), Site::new());
    let source = include_str!("../../../jepsen/linearizability/src/clock_shift.c");
    testkit::compile_library(source, &site.path("shift.so"));
    fs::write(site.path("shift"), (-AGE_SECONDS).to_ne_bytes()).expect("a file");
    site.init_single("LD_PRELOAD=./shift.so CLOCK_SHIFT_FILE=shift", "");
    site.run(
        "crabcache cluster ca renew --dir cluster/ca cluster/node-1; cp cluster/node-1/* host",
    );
    let _node = site.start_host();
    site.operate("crabcache cluster status | grep 'cluster.ca expires in 4 days'");
    site.operate("crabcache cluster ca rotate --dir cluster/ca --deploy ./deploy cluster/node-1");
    site.operate("crabcache cluster status > status; ! grep 'cluster.ca expires' status");
}
