//! Pairs of real clusters over a link with a round trip of 80 ms. The simulation in `cluster`
//! covers the interleavings; these tests cover the procedures of docs/operate/standby.md, which
//! tests/deploy/test_standby.py also runs on production clusters.

mod faults;
mod link;
mod memory;
mod older_peers;
mod outages;
pub(crate) mod pair;
mod repairs;
mod transfers;

use crate::rollback::assert_equal;
use pair::{EAST, Pair, Region, STATUS_EAST, STATUS_WEST, WEST, single};
use serde_json::{Value, json};
use testkit::import::{Run, noise};
use testkit::nodes::answered;
use testkit::rest::Http;
use testkit::{eventually, ports, within_patience};

const FOLLOW: &str = "crabcache standby follow -a west:7001";
const PREVIEW: &str = "crabcache standby promote -a west:7001";
const PROMOTE: &str = "crabcache standby promote --accept-data-loss --flush 0 -a west:7001";
const DISCARD_EAST: &str = "crabcache standby follow --discard -a east:7001";
const DISCARD_WEST: &str = "crabcache standby follow --discard -a west:7001";

/// Changes keys of all types in three databases. Most changes have another result if repeated.
fn write(region: &Region, round: usize) {
    let mut client = region.connect();
    for database in [16, 1, 0] {
        client.run([format!("SELECT {database}")]);
        client.run((0..40).flat_map(|i| {
            [
                format!("SET text:{round}:{i} {i} EX 9000"),
                format!("DEL text:{}:{}", round / 2, i / 4),
                format!("INCR counter:{i}"),
                format!("APPEND log:{i} {round}"),
                format!("RPUSH list:{i} a{round} b{round}"),
                format!("LMOVE list:{i} {{list:{i}}}done LEFT RIGHT"),
                format!("HINCRBY hash:{i} {} 3", round % 3),
                format!("HEXPIRE hash:{i} 9000 FIELDS 1 {}", round % 3),
                format!("SADD set:{i} a{round} b{round}"),
                format!("SPOP set:{i}"),
                format!("ZINCRBY sorted:{i} 1.5 {}", round % 4),
                format!("XADD stream:{i} * round {round}"),
                format!("PFADD distinct:{i} {round}"),
            ]
        }));
        client.run(["MULTI", "INCR {t}a", "DECR {t}b", "EXEC"]);
        client.run(crate::upgrade::short_changes(round));
    }
}

fn assert_read_only(region: &Region) {
    let nodes = &region.nodes;
    let mut client = nodes.plain(1);
    let mut writes = vec![&["SET", "a", "b"][..], &["BLPOP", "list:1", "0"], &["FLUSHALL"]];
    if cfg!(feature = "scripts") {
        writes.push(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "counter:1"]);
    }
    for words in writes {
        let reply = answered(&mut client, words);
        assert!(reply.starts_with('-') && reply.contains("READONLY"), "{words:?}: {reply}");
    }
    assert!(!region.is_ready_as("active"));
}

#[test]
fn a_drill_an_outage_and_failback_work_as_documented() {
    let mut pair = Pair::start(Region::new(3, 3, &[]), single(&[]));
    write(&pair.regions[EAST], 0);
    let followed = pair.until(FOLLOW, "standby");
    assert!(!followed.contains("cannot reach"), "{followed}");
    write(&pair.regions[EAST], 1);
    pair.assert_equal(WEST);
    assert_read_only(&pair.regions[WEST]);
    eventually("the role", || pair.regions[EAST].is_ready_as("active"));
    assert!(pair.regions[WEST].is_ready_as("standby"));
    let west = &pair.regions[WEST].nodes;
    assert!(west.page(1, "/metrics").contains("crabcache_standby_role{role=\"standby\"} 1"));
    eventually("the dashboard", || west.page(1, "/v1/vitals").contains("\"role\":\"standby\""));
    let status = String::from_utf8(west.try_operate(1, &["status"]).stdout).expect("text");
    assert!(status.contains("behind the active cluster"), "{status}");

    for (round, standby) in [(2, WEST), (3, EAST)] {
        write(&pair.regions[1 - standby], round);
        let before = pair.regions[1 - standby].contents();
        let copies = pair.regions[1 - standby].status()["copies"].clone();
        pair.switch_to(standby);
        assert_equal(&before, &pair.regions[standby].contents());
        write(&pair.regions[standby], round);
        pair.assert_equal(1 - standby);
        assert_read_only(&pair.regions[1 - standby]);
        assert_eq!(pair.regions[1 - standby].status()["copies"], copies);
    }

    pair.refuses(PROMOTE, "responds and is active");
    let mut kept = pair.regions[WEST].contents();
    pair.link.set_up(false);
    write(&pair.regions[EAST], 4);
    pair.refuses(PREVIEW, "the writes of up to the last");
    pair.refuses(PREVIEW, "role is unknown: cannot reach");
    assert_read_only(&pair.regions[WEST]);
    pair.until(PROMOTE, "all keys of database 0");
    kept.retain(|(database, _), _| *database != 0);
    assert_equal(&kept, &pair.regions[WEST].contents());
    write(&pair.regions[WEST], 5);

    let lost = pair.regions[EAST].contents();
    pair.link.set_up(true);
    pair.regions[EAST].until_finding("standby_promoted");
    (1..=3).for_each(|node| pair.regions[EAST].nodes.stop(node));
    (1..=3).for_each(|node| pair.start_node(EAST, node, &[]));
    pair.until("crabcache backup --to east-backup -a east:7001", "");
    assert_read_only(&pair.regions[EAST]);
    assert_equal(&lost, &pair.regions[EAST].contents());
    pair.refuses("crabcache standby switchover -a east:7001", "has to follow it first");
    pair.refuses(STATUS_EAST, "next step     see Failback");
    eventually("the problem", || {
        pair.regions[WEST].status()["error"].to_string().contains("Failback")
    });
    pair.refuses(STATUS_WEST, "its standby is not following");
    pair.until(DISCARD_EAST, "standby");
    pair.until_following(EAST);
    pair.switch_to(EAST);
    write(&pair.regions[EAST], 6);
    pair.assert_equal(WEST);

    let kept = pair.regions[WEST].contents();
    pair.until("crabcache standby detach -a east:7001", "no longer");
    pair.until("crabcache standby detach -a west:7001", "no longer");
    write(&pair.regions[EAST], 7);
    assert_read_only(&pair.regions[WEST]);
    assert_equal(&kept, &pair.regions[WEST].contents());
}

#[test]
fn data_is_equal_after_kills_and_resizing_on_both_sides() {
    let mut pair = Pair::following(Region::new(3, 4, &[]), Region::new(3, 4, &[]));
    for (round, region) in [EAST, WEST].into_iter().enumerate() {
        write(&pair.regions[EAST], round);
        pair.regions[region].nodes.kill(2);
        pair.start_node(region, 2, &[]);
        pair.regions[region].nodes.until_well();
        write(&pair.regions[EAST], round);
        pair.start_node(region, 4, &[]);
        pair.regions[region].nodes.until_well();
        write(&pair.regions[EAST], round);
        pair.regions[region].nodes.operate(1, &["remove", "3"]);
        pair.regions[region].nodes.kill(3);
        write(&pair.regions[EAST], round);
        pair.assert_equal(WEST);
    }
    pair.switch_to(WEST);
    write(&pair.regions[WEST], 2);
    pair.assert_equal(EAST);
}

#[test]
fn a_standby_that_falls_behind_costs_bounded_memory_and_catches_up() {
    let settings = ["standby.backlog=1MiB", "memory.max_memory=256MiB"];
    let mut pair = Pair::following(single(&settings), single(&settings));
    write(&pair.regions[EAST], 0);
    pair.assert_equal(WEST);
    // After a restart, it continues at the position that is stored with its data.
    pair.regions[WEST].nodes.kill(1);
    write(&pair.regions[EAST], 1);
    pair.start_node(WEST, 1, &[]);
    pair.assert_equal(WEST);
    assert_eq!(pair.regions[WEST].status()["copies"], 0);

    pair.regions[WEST].nodes.pause(1);
    let (mut client, value) = (pair.regions[EAST].connect(), "v".repeat(1000));
    client.run((0..20_000).map(|i| format!("SET filler:{} {value}{i}", i % 100)));
    let bytes = pair.regions[EAST].metric("crabcache_standby_backlog_bytes");
    assert!((1 << 19..=1 << 20).contains(&bytes), "{bytes}");
    pair.regions[WEST].nodes.signal(1, "CONT");
    pair.assert_equal(WEST);
    assert!(pair.regions[WEST].status()["copies"].as_u64() > Some(0));

    // These exceed the backlog and every reply. The first is sent as a record, the others copied.
    client.get_with::<()>("SET huge", &[&noise(6 << 20)]);
    pair.assert_equal(WEST);
    pair.link.set_up(false);
    client.get_with::<()>("APPEND huge", &[&noise(3 << 20)]);
    client.get_with::<()>("RPUSH long", &Vec::from_iter(noise(6 << 20).chunks(1000)));
    write(&pair.regions[EAST], 2);
    pair.link.set_up(true);
    pair.assert_equal(WEST);
}

#[test]
fn an_active_cluster_that_returns_empty_does_not_empty_its_standby() {
    let mut pair = Pair::following(single(&[]), single(&[]));
    let lose_east = |pair: &mut Pair| {
        pair.regions[EAST].nodes.kill(1);
        let data = pair.regions[EAST].nodes.folder(1).join("data");
        std::fs::remove_dir_all(data).expect("a directory");
        pair.start_node(EAST, 1, &[]);
        pair.set_up(EAST);
        pair.regions[WEST].until_finding("standby_diverged");
    };
    write(&pair.regions[EAST], 0);
    pair.assert_equal(WEST);
    let kept = pair.regions[WEST].contents();
    lose_east(&mut pair);
    pair.refuses(FOLLOW, "promote it to keep them");
    pair.refuses(STATUS_WEST, "0 following, 1040 diverged");
    pair.refuses("crabcache standby switchover -a west:7001", "formed again");
    assert_equal(&kept, &pair.regions[WEST].contents());

    let address = format!("127.0.0.1:{}", pair.regions[WEST].nodes.port(1));
    Run::of(&["standby", "promote", "--accept-data-loss", "-a", &address]).expect(0, &["active"]);
    eventually("one active cluster", || !pair.regions[EAST].is_ready_as("active"));
    pair.until(DISCARD_EAST, "standby");
    pair.until_following(EAST);
    pair.switch_to(EAST);
    assert_equal(&kept, &pair.regions[EAST].contents());

    pair.until_following(WEST);
    lose_east(&mut pair);
    pair.until(DISCARD_WEST, "standby");
    pair.assert_equal(WEST);
    assert!(pair.regions[WEST].contents().is_empty());
}

#[test]
fn groups_that_the_active_cluster_recreates_keep_their_data_on_the_standby() {
    let mut pair = Pair::following(single(&["wal.policy=none"]), single(&[]));
    write(&pair.regions[EAST], 0);
    pair.assert_equal(WEST);
    let kept = pair.regions[WEST].contents();
    pair.regions[EAST].nodes.kill(1);
    pair.start_node(EAST, 1, &[]);
    pair.regions[EAST].nodes.until_well();
    assert!(pair.regions[EAST].contents().is_empty());
    pair.regions[WEST].until_finding("standby_diverged");
    assert_equal(&kept, &pair.regions[WEST].contents());
    pair.until(DISCARD_WEST, "");
    write(&pair.regions[EAST], 1);
    pair.assert_equal(WEST);
}

#[test]
fn keys_expire_on_the_standby_only_when_the_active_cluster_has_let_them() {
    let pair = Pair::following(single(&[]), single(&[]));
    let (mut east, mut west) = (pair.regions[EAST].connect(), pair.regions[WEST].connect());
    east.run(["SET {a}kept 1 EX 9000", "SET {a}gone 1 EX 9000"]);
    pair.assert_equal(WEST);
    let mut lifetime_ms = 500;
    // On a busy machine the keys may expire before the link is cut.
    assert!(within_patience(|| {
        lifetime_ms *= 2;
        pair.link.set_up(true);
        east.run(["kept", "gone"].map(|key| format!("SET {{a}}{key} 1 PX {lifetime_ms}")));
        eventually("the expiry time", || west.get::<i64>("PTTL {a}gone") <= lifetime_ms);
        pair.link.set_up(false);
        east.get("PERSIST {a}kept")
    }));
    eventually("the expiry", || !west.get::<bool>("EXISTS {a}kept"));
    eventually("the expiry", || !east.get::<bool>("EXISTS {a}gone"));
    pair.link.set_up(true);
    pair.assert_equal(WEST);
    assert_eq!(west.get::<Vec<String>>("KEYS *"), ["{a}kept"]);
    eventually("the memory is freed", || west.get::<u64>("DBSIZE") == 1);
}

#[test]
fn the_rest_api_of_a_standby_serves_reads_and_asks_to_retry_writes() {
    let port = ports::free_port();
    let pair = Pair::following(single(&[]), single(&[&format!("api.port={port}")]));
    pair.regions[EAST].connect().run(["SET greeting hello"]);
    pair.assert_equal(WEST);
    let mut http = Http::connect(port);
    assert_eq!(http.status("GET /v1/keys/greeting", &[], ""), 200);
    for line in ["PUT /v1/keys/greeting", "DELETE /v1/keys/greeting"] {
        let response = http.call(line, &[], "");
        assert_eq!((response.status, &response.json()["code"]), (503, &json!("READONLY")));
    }
}

#[test]
fn bad_input_is_refused_before_anything_changes() {
    let mut pair = Pair::start(single(&[]), single(&[]));
    write(&pair.regions[WEST], 0);
    let before = pair.regions[WEST].contents();
    pair.refuses(FOLLOW, "use --discard");
    pair.regions[EAST].pki.write("password", "wrong");
    pair.refuses(DISCARD_WEST, "WRONGPASS");
    pair.regions[EAST].pki.write("password", "east");
    pair.regions[EAST].connect().run(["ACL SETUSER standby resetkeys ~some:*"]);
    pair.refuses(DISCARD_WEST, "NOPERM");
    let reply = answered(&mut pair.regions[EAST].nodes.client(1), &["STANDBY", "STATE", "2", ""]);
    assert!(reply.starts_with("-ERR incompatible versions"), "{reply}");

    let west = &pair.regions[WEST];
    let other_ca = vec![format!("standby.cacert={}", west.pki.path("ca.crt"))];
    let mut itself = other_ca.clone();
    itself.push(format!("standby.peer=127.0.0.1:{}", west.ports[0].0));
    itself.push(format!("standby.token_file={}", west.pki.path("password")));
    for (settings, reason) in [(other_ca, "TLS handshake"), (itself, "this cluster itself")] {
        pair.regions[WEST].nodes.stop(1);
        pair.start_node(WEST, 1, &settings);
        pair.regions[WEST].nodes.until_well();
        pair.refuses(DISCARD_WEST, reason);
    }
    assert_equal(&before, &pair.regions[WEST].contents());
    for region in &pair.regions {
        assert_eq!(region.status()["is_paired"], false);
        eventually("the role", || region.is_ready_as("active"));
    }
}

#[test]
fn an_abandoned_switchover_times_out_and_no_request_of_the_peer_deletes_data() {
    let pair = Pair::following(single(&[]), single(&[]));
    write(&pair.regions[EAST], 0);
    pair.assert_equal(WEST);
    let (before, mut east) = (pair.regions[EAST].contents(), pair.regions[EAST].nodes.plain(1));
    let state = pair.regions[WEST].nodes.client(1).text(&["STANDBY", "STATE", "1", ""]);
    let side = serde_json::from_str::<Value>(&state).expect("JSON")["side"].take();
    let request = |change| json!({ "standby": side, "change": change }).to_string();
    let drain =
        |id, timeout_ms| request(json!({ "drain": { "id": id, "timeout_ms": timeout_ms } }));
    assert!(answered(&mut east, &["STANDBY", "CHANGE", "1", &drain(0, 1000)]).starts_with("-ERR"));
    east.text(&["STANDBY", "CHANGE", "1", &drain(1, 2000)]);
    assert_eq!(answered(&mut east, &["DEL", "missing"]), ":0");
    eventually("the timeout", || pair.regions[EAST].status()["role"] == "active");
    let late = request(json!({ "yield": 1 }));
    assert!(answered(&mut east, &["STANDBY", "CHANGE", "1", &late]).contains("timed out"));

    // This does not wait for the seals, as a standby does.
    pair.link.set_up(false);
    east.text(&["STANDBY", "CHANGE", "1", &drain(2, 60_000)]);
    let early = ["STANDBY", "CHANGE", "1", &request(json!({ "yield": 2 }))];
    eventually("the seals", || !answered(&mut east, &early).starts_with('-'));
    east.skip(1);
    assert_read_only(&pair.regions[EAST]);
    assert_equal(&before, &pair.regions[EAST].contents());
    east.check(&["ACL", "SETUSER", "app", "on", ">app", "~app:*", "+@all"], "+OK\r\n");
    east.check(&["AUTH", "app", "app"], "+OK\r\n");
    for words in [["STANDBY", "FOLLOW", "DISCARD"], ["STANDBY", "PROMOTE", "ACCEPT-DATA-LOSS"]] {
        assert!(answered(&mut east, &words).starts_with("-NOPERM"));
    }
}
