//! HOTKEYS on a single node, compared with Redis, and `redis-cli --hotkeys`.

use std::process::Command;
use testkit::acl::{as_user, ask, ok};
use testkit::{Client, Node, Redis, eventually, require_program};

/// Arguments of HOTKEYS START. `+` stands for valid metrics.
const STARTS: &str = "METRICS;METRICS 1;x 1 CPU;METRICS 0 CPU;METRICS 3 CPU;METRICS x CPU;\
    METRICS 2 CPU;METRICS 2 CPU cpu;METRICS 2 NET NET;METRICS 1 x;METRICS 2 CPU x;metrics 1 net;\
    +;+ COUNT 0;+ COUNT 64;+ COUNT 65;+ COUNT;+ COUNT 1 count 2;+ DURATION 0;+ DURATION 1000000;\
    + DURATION 1000001;+ SAMPLE -1;+ SAMPLE 2147483647;+ SAMPLE 2147483648;+ SLOTS;\
    + SLOTS 1 1;+ x y";

/// The words of a reply, without the times, which differ between runs.
fn without_times(reply: &str) -> Vec<&str> {
    let words: Vec<&str> = [""].into_iter().chain(reply.split(' ')).collect();
    let is_time = |name: &str| name.ends_with("-us") || name.ends_with("-ms");
    words.windows(2).filter(|pair| !is_time(pair[0])).map(|pair| pair[1]).collect()
}

/// The last list in the reply to HOTKEYS GET.
fn ranking(client: &mut Client) -> String {
    let reply = ask(client, "HOTKEYS GET");
    reply.rsplit('[').next().unwrap_or_default().trim_end_matches(']').into()
}

#[test]
fn replies_and_errors_equal_those_of_redis() {
    let Some(program) = Redis::reference() else { return };
    let (redis, node) = (Redis::start_program(&program, ""), Node::start(&[]));
    let mut clients = [node.connect(), redis.client()];
    let mut compare = |line: &str| {
        let [ours, theirs] = clients.each_mut().map(|client| ask(client, line));
        assert_eq!(without_times(&ours), without_times(&theirs), "{line}");
    };
    for arguments in STARTS.split(';') {
        let start = format!("START {}", arguments.replace('+', "METRICS 2 CPU NET"));
        for step in [&start, "START", "GET", "RESET", "STOP", "STOP", "GET", "RESET", "GET"] {
            compare(&format!("HOTKEYS {step}"));
        }
    }
    let large = format!("SET large {}", "x".repeat(1000));
    let traffic = [&large, "GET large", "SET a 1", "MGET a b", "DEL c", "PING", "HOTKEYS STOP"];
    compare("HOTKEYS START METRICS 1 NET COUNT 3");
    traffic.into_iter().chain(["GET a", "HOTKEYS GET"]).for_each(compare);
}

#[test]
fn commands_of_a_pipeline_are_measured_separately() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    ok(&mut client, &format!("SET large {}", "x".repeat(100_000)));
    ok(&mut client, "HOTKEYS START METRICS 1 NET");
    client.run_all(&[["GET", "small"], ["GET", "large"], ["GET", "small"]]);
    assert_eq!(ranking(&mut client), "large :100035 small :58");
}

#[test]
fn long_reply_counts_in_full() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    ask(&mut client, &format!("RPUSH list{}", " item".repeat(20_000)));
    ok(&mut client, "HOTKEYS START METRICS 1 NET");
    ask(&mut client, "LRANGE list 0 -1");
    assert_eq!(ranking(&mut client), "list :200049");
}

#[test]
fn recording_ends_after_its_duration() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    ok(&mut client, "HOTKEYS START METRICS 1 CPU DURATION 1");
    eventually("the end", || ask(&mut client, "HOTKEYS GET").contains("tracking-active :0"));
    let result = ask(&mut client, "HOTKEYS GET");
    ok(&mut client, "SET late 1");
    assert_eq!(ask(&mut client, "HOTKEYS GET"), result);
}

#[test]
fn restricted_user_sees_only_its_keys() {
    let node = Node::start(&[]);
    let mut admin = node.connect();
    ok(&mut admin, "ACL SETUSER app on >pw ~app:* +hotkeys");
    let mut app = as_user(node.connect(), "app");
    ok(&mut app, "HOTKEYS START METRICS 1 CPU");
    ok(&mut admin, "MSET secret:1 a app:1 b");
    let (all, own) = (ranking(&mut admin), ranking(&mut app));
    assert!(all.contains("secret:1"), "{all}");
    assert!(own.starts_with("app:1 :") && !own.contains("secret"), "{own}");
}

#[test]
fn redis_cli_finds_the_hot_key_of_a_full_cache() {
    if !require_program("redis-cli") {
        return;
    }
    let node = Node::start(&["memory.policy=allkeys-lfu", "memory.max_items=1000"]);
    let mut client = node.connect();
    (0..950).for_each(|i| ok(&mut client, &format!("SET key:{i} v")));
    let port = node.address().port().to_string();
    eventually("the hot key", || {
        client.run_all(&[["GET", "key:949"]; 100]);
        let output = Command::new("redis-cli").args(["-p", &port, "--hotkeys"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8_lossy(&output.stdout);
        text.lines().any(|line| line.starts_with("hot key found") && line.contains("key:949"))
    });
}
