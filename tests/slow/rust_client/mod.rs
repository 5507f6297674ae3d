//! `crabcache-client` against one node, each port of a cluster, and Redis and Valkey.

mod cancellation;
mod direct;
mod failover;
mod migration;
mod outages;
mod replicas;
mod web;

use crabcache_client::{
    BoxError, Cache, CacheError, Client, ClientBuilder, Event, Format, Message, codec, hours,
    millis,
};
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use testkit::certificates::Pki;
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{Node, PATIENCE, Redis, Running};
use tokio::task::JoinSet;

type Outcome<T = ()> = Result<T, BoxError>;

#[track_caller]
fn run<T>(test: impl Future<Output = Outcome<T>>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(test).expect("no error")
}

fn url(port: u16) -> String {
    format!("redis://127.0.0.1:{port}")
}

/// A client that a busy machine does not disturb.
fn builder(url: &str) -> ClientBuilder {
    Client::builder(url).prefix("app").connect_timeout(PATIENCE).response_timeout(PATIENCE)
}

async fn connect(url: &str) -> Result<Client, CacheError> {
    builder(url).connect().await
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.expect(what);
}

async fn ok<T>(value: T) -> Outcome<T> {
    Ok(value)
}

async fn stores_are_conditional(a: &Client, b: &Client) -> Outcome {
    let [ours, theirs] = [a, b].map(|it| it.cache::<str, u8>("load").ttl(hours(1)).build());
    ours.clear().await?;
    let outdated = ours.get_or_set("k \r\n", async || {
        theirs.remove("k \r\n").await.expect("removed");
        theirs.get_or_set("k \r\n", || ok(2)).await.map(|_| 1)
    });
    assert_eq!((outdated.await?, ours.try_get("k \r\n").await?), (1, Some(2)));
    assert!(ours.get_or_set("failed", async || Err("down")).await.is_err());
    assert_eq!(a.command("EXISTS").key("app:load:failed").send().await?.as_i64(), Some(0));
    ours.write_through("failed", 3, async |_| ok(()).await).await?;
    assert_eq!((theirs.try_get("failed").await?, ours.stats().errors), (Some(3), 0));
    Ok(())
}

async fn near_copies_are_invalidated(a: &Client, b: &Client) -> Outcome {
    let [near, other] =
        [a, b].map(|it| it.cache::<u8, u8>("near").ttl(hours(1)).near_cache(99).build());
    for key in 0..12 {
        other.set_with_tags(&key, 1, &["tag"]).await;
        let hits = near.stats().near_hits;
        until("a near hit", async || {
            near.get(&key).await == Some(1) && near.stats().near_hits > hits
        })
        .await;
        match key % 4 {
            0 => other.set(&key, 2).await,
            1 => other.remove(&key).await?,
            2 => b.invalidate_tag("tag").await?,
            _ => other.clear().await?,
        }
        until("the invalidation", async || near.get(&key).await != Some(1)).await;
    }
    Ok(())
}

async fn batches_codecs_and_scans_work(client: &Client) -> Outcome {
    let plain = client
        .cache_with::<u32, Vec<u32>>("json", codec::Json)
        .ttl(hours(1))
        .format(Format::Plain)
        .build();
    let keys: Vec<u32> = (0..1500).collect();
    let loaded =
        plain.get_or_set_many(&keys, |all| ok(all.into_iter().map(|it| (it, vec![it])))).await?;
    assert!(plain.get_many(&keys).await == loaded && plain.stats().loads == 1);
    assert_eq!(client.command("GET").key("app:json:7").send().await?.as_str(), Some("[7]"));
    let (mut scan, mut found) = (plain.scan(), BTreeSet::new());
    while let Some(key) = scan.next().await? {
        found.insert(str::from_utf8(&key)?.parse::<u32>()?);
    }
    assert!(found.iter().eq(&keys));
    plain.clear().await?;
    assert_eq!(plain.scan().next().await?, None);

    let texts = client
        .cache_with::<str, String>("text", codec::Postcard)
        .ttl(hours(1))
        .compression(false)
        .build();
    let huge = "x".repeat(9 << 20);
    texts.try_set("huge", &huge).await?;
    assert!(texts.try_get("huge").await? == Some(huge));
    client.command("RPUSH").key("app:text:list").arg("a").send().await?;
    assert!(matches!(texts.try_get("list").await, Err(CacheError::Decode { .. })));
    assert_eq!(texts.get_or_set("list", || ok("v".to_owned())).await?, "v");
    texts.remove_many(&["huge", "list"]).await?;
    if cfg!(feature = "scripts") {
        texts.try_reset_counter("n").await?;
        assert_eq!(
            [texts.try_increment("n", 1).await?, texts.try_increment("n", 1 << 60).await?],
            [1, (1 << 60) + 1]
        );
        assert_eq!(
            client.script("return KEYS[1] .. ARGV[1]").run(&["app:"], &["b"]).await?.as_str(),
            Some("app:b")
        );
    }
    Ok(())
}

async fn batches_keep_their_order(client: &Client) -> Outcome {
    let on = |name, key: i64| client.command(name).key(format!("app:batch:{key}"));
    let mut batch = client.batch();
    batch.extend((0..7).map(|key| on("SET", key).arg(-1)));
    batch.extend((0..1100).map(|at| on("INCRBY", at % 7).arg(1u8)));
    let batch = batch.push(on("LPOP", 0)).push(on("SET", 0).arg(0.5)).push(on("GET", 0));
    let replies = tokio::spawn(async move { batch.send().await }).await??;
    let [counts @ .., Err(_), Ok(_), Ok(last)] = &replies[7..] else { panic!("{replies:?}") };
    assert!(counts.iter().map(|it| it.clone().ok()?.as_i64()).eq((0..1100).map(|at| Some(at / 7))));
    assert!(client.batch().push(on("DEL", 0)).push(on("BLPOP", 1)).send().await.is_err());
    assert_eq!([last.as_str(), on("GET", 0).send().await?.as_str()], [Some("0.5"); 2]);
    Ok(())
}

async fn entries_have_their_own_ttl(client: &Client) -> Outcome {
    let cache = client.cache::<u8, u8>("ttl").ttl(hours(1)).near_cache(9).build();
    cache.try_set_with_ttl(&1, 1, hours(9)).await?;
    let seconds = client.command("TTL").key("app:ttl:1").send().await?.as_i64();
    assert!((Some(32_000)..=Some(32_400)).contains(&seconds) && cache.contains(&1).await);
    cache.try_set_with_ttl(&1, 1, millis(30)).await?;
    until("the expiry", async || !cache.contains(&1).await).await;
    assert!(cache.get_or_set(&1, async || Err("down")).await.is_err());
    Ok(())
}

async fn messages_and_streams_work(client: &Client) -> Outcome {
    let subscriptions =
        [client.subscribe(&["a", "news"]).await?, client.psubscribe(&["n*"]).await?];
    client.publish("news", "hello").await?;
    for mut subscription in subscriptions {
        assert_eq!(
            subscription.next().await?,
            Message::Data { channel: "news".into(), payload: "hello".into() }
        );
    }
    let stream = client.stream("app:jobs");
    let mut consumer = stream.consumer("group", "me").await?;
    let (entries, id) = tokio::try_join!(consumer.read(9), stream.add(&[("n", "1")]))?;
    assert_eq!((&entries[0].id, &entries[0].fields), (&id, &vec![("n".into(), "1".into())]));
    assert_eq!(stream.consumer("group", "me").await?.read(9).await?, entries);
    consumer.ack(&entries[0]).await?;
    assert_eq!(
        client.command("XPENDING").key("app:jobs").arg("group").send().await?.elements()[0]
            .as_i64(),
        Some(0)
    );
    for name in ["NOPE", "blpop"] {
        let error = client.command(name).arg("secret").send().await.expect_err("refused");
        assert!(!format!("{error:?}").contains("secret"), "{error}");
    }
    Ok(())
}

fn use_all_features(url: &str) {
    println!("using {url}");
    run(async {
        let (a, b) = (connect(url).await?, connect(url).await?);
        stores_are_conditional(&a, &b).await?;
        near_copies_are_invalidated(&a, &b).await?;
        batches_codecs_and_scans_work(&a).await?;
        batches_keep_their_order(&a).await?;
        entries_have_their_own_ttl(&a).await?;
        tokio::time::timeout(PATIENCE, messages_and_streams_work(&a)).await?
    });
}

#[test]
fn all_features_work_on_every_port_of_a_cluster() {
    let nodes = Nodes::steady();
    for url in [
        url(nodes.port(1)),
        url(nodes.forward_port(2)),
        url(nodes.standalone_port(3)),
        url(nodes.port(2)) + "/3",
        format!("redis+sentinel://127.0.0.1:{}/mymaster/4", nodes.sentinel_port(1)),
    ] {
        use_all_features(&url);
    }
}

#[test]
fn all_features_work_on_one_node_and_on_other_servers() {
    use_all_features(&url(Node::start(&[]).address().port()));
    for program in Redis::all_programs() {
        let redis = Redis::start_program(&program, "");
        use_all_features(&(url(redis.port) + "/2"));
    }
}

#[test]
fn tls_and_users_with_few_rights_work() {
    let (pki, port) = (Pki::new(), free_port());
    let user = "server.users=app on >s@cret ~app:* +get +set +del +exists".into();
    let sets =
        [pki.settings(), vec![format!("tls.port={port}"), "tls.clients=required".into(), user]]
            .concat();
    let node = Node::start(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    run(async {
        let secure = |password| {
            Client::builder(format!("rediss://app:{password}@localhost:{port}"))
                .prefix("app")
                .ca_pem(pki.read("ca.crt"))
                .connect_timeout(PATIENCE)
                .response_timeout(PATIENCE)
        };
        let certified =
            |password| secure(password).identity_pem(pki.read("app.crt"), pki.read("app.key"));
        assert!(secure("s%40cret").connect().await.is_err());
        assert!(certified("s%40cret").ca_pem(Pki::new().read("ca.crt")).connect().await.is_err());
        let error = certified("guess").connect().await.expect_err("refused").to_string();
        assert!(error.contains("WRONGPASS") && !error.contains("guess"), "{error}");

        let (client, other) =
            (certified("s%40cret").connect().await?, connect(&url(node.address().port())).await?);
        let missing = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let seen = missing.clone();
        client.on_event(move |event| {
            if let Event::MissingFeature(name) = event {
                seen.lock().push(*name);
            }
        });
        stores_are_conditional(&client, &other).await?;
        assert_eq!(*missing.lock(), ["CLIENT TRACKING", "TIME", "DELEX", "EVAL"]);
        // Without tracking, the near cache stays off.
        let [near, other] =
            [client, other].map(|it| it.cache("c").ttl(hours(1)).near_cache(9).build());
        for value in [1, 2] {
            other.set("k", value).await;
            assert_eq!(near.get("k").await, Some(value));
        }
        Ok(())
    });
}

#[test]
fn a_full_node_causes_no_error_and_no_old_value() {
    let node = Node::start(&["memory.max_memory=32MiB", "memory.policy=noeviction"]);
    run(async {
        let client = connect(&url(node.address().port())).await?;
        let cache: Cache<u32, String> = client.cache("c").ttl(hours(1)).compression(false).build();
        cache.set(&0, "old".to_owned()).await;
        for key in 1..400 {
            cache.get_or_set(&key, || ok("x".repeat(100_000))).await?;
        }
        assert!(cache.stats().errors > 0);
        let refused = cache.try_set(&0, "x".repeat(8 << 20)).await;
        assert!(matches!(refused, Err(CacheError::Server { code, .. }) if code == "OOM"));
        assert_eq!(cache.try_get(&0).await?, None);
        Ok(())
    });
}

#[test]
fn a_batch_may_exceed_the_buffer_of_its_connection() {
    let node = Node::start(&[]);
    run(async {
        let client = connect(&url(node.address().port())).await?;
        let mut batch = client.batch();
        batch.extend((0..140).map(|byte| client.command("SET").key("k").arg(vec![byte; 1 << 20])));
        let replies = batch.push(client.command("GET").key("k")).send().await?;
        let replies = replies.into_iter().collect::<Result<Vec<_>, _>>()?;
        assert_eq!(replies[140].as_bytes().map(|it| it[0]), Some(139));
        Ok(())
    });
}

/// The client of 8782606 has stored these keys, with a TTL of 30 years.
#[test]
fn a_tagged_and_compressed_value_of_an_earlier_release_is_read() {
    const VALUE: &[u8] = b"\xc7\x01\x01\0\0\xab4`\n\x7f\x02\0\0\0\0\0\0\x02\x86}\xa4KD\xc8\x02\x0c\
        1\xd9\xa9\x0c9\xcd\x99#\xc2j\x83\xa5*[}\x85\x97\xd0\xe8\xa1B>\xcc\xdd\xb3\x04\0\0\
        _\xda\x04\xb0ab\x02\0\xff\xff\xff\xff\x99`ababab";
    let node = Node::start(&[]);
    run(async {
        let client = connect(&url(node.address().port())).await?;
        for (key, value) in [
            ("app:old:7", VALUE),
            ("app:~tag:857d5b2aa5836ac2", b"4\x14\xa5\xc1\xac\x86q_"),
            ("app:~tag:0c02c8444ba47d86", b"\xff\xece\x05\xffc\x84`"),
        ] {
            client.command("SET").key(key).arg(value).send().await?;
        }
        let cache = client.cache::<u8, String>("old").ttl(hours(1)).build();
        assert_eq!(cache.try_get(&7).await?, Some("ab".repeat(600)));
        client.invalidate_tag("tag").await?;
        assert_eq!(cache.try_get(&7).await?, None);
        Ok(())
    });
}

/// The loader ends only when the tasks of all processes have missed the key.
async fn request_with_500_tasks(url: &str) -> Outcome {
    let client = connect(url).await?;
    let cache: Cache<str, u8> = client.cache("c").ttl(hours(24_000)).lease_wait(PATIENCE).build();
    let mut tasks = JoinSet::new();
    for _ in 0..500 {
        let (client, cache) = (client.clone(), cache.clone());
        tasks.spawn(async move {
            cache
                .get_or_set("k", async || {
                    client.command("INCR").key("loads").send().await?;
                    while client.command("GET").key("waiting").send().await?.as_i64() != Some(4) {
                        tokio::time::sleep(millis(10)).await;
                    }
                    ok(7).await
                })
                .await
        });
    }
    until("500 misses", async || cache.stats().misses == 500).await;
    client.command("INCR").key("waiting").send().await?;
    let results = tokio::time::timeout(PATIENCE, tasks.join_all()).await?;
    assert!(results.iter().all(|result| matches!(result, Ok(7))));
    Ok(())
}

#[test]
fn four_processes_load_once() {
    const CHILD: &str = "CRABCACHE_TEST_CHILD_URL";
    if let Ok(url) = std::env::var(CHILD) {
        return run(request_with_500_tasks(&url));
    }
    let nodes = Nodes::steady();
    let mut children = [1, 2, 3, 1].map(|number| {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        Running::start(
            command
                .args(["--exact", "rust_client::four_processes_load_once"])
                .env(CHILD, url(nodes.port(number))),
        )
    });
    assert!(children.iter_mut().all(|child| child.0.wait().expect("it ends").success()));
    assert_eq!(nodes.plain(1).text(&["GET", "loads"]), "1");
}

#[test]
fn the_example_of_the_readme_is_the_one_that_is_compiled() {
    let readme = include_str!("../../../README.md").split("```rust\n").nth(1).expect("an example");
    let example = include_str!("../../../crates/client/examples/readme.rs");
    assert!(example.ends_with(readme.split("```").next().expect("its end")));
}
