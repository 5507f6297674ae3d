//! Finding and following the primary: Redis and Valkey with and without Sentinel, and CrabCache's
//! Sentinel port.

use super::{Outcome, builder, connect, ok, run, until, url};
use crabcache_client::{Cache, CacheError, Client, Message, hours, millis};
use futures_util::StreamExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::SeqCst};
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{Node, PATIENCE, Redis, Running, eventually, resp};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

/// A primary, and a replica that receives its writes.
pub(super) fn replicated(program: &str) -> [Redis; 2] {
    let options = "--repl-diskless-sync-delay 0";
    let primary = Redis::start_program(program, options);
    let replica =
        Redis::start_program(program, &format!("{options} --replicaof 127.0.0.1 {}", primary.port));
    primary.client().check(&["SET", "replicated", "1"], "+OK\r\n");
    eventually("a replica", || primary.client().number(&["WAIT", "1", "100"]) == 1);
    eventually("its data", || replica.client().text(&["INFO"]).contains("link_status:up"));
    [primary, replica]
}

/// Whether a reply has this line. Sentinel disconnects all clients of a server that it promotes.
fn replies_with(server: &Redis, command: &[&str], line: &str) -> bool {
    let mut client = server.client();
    client.send([resp(command), resp(&["QUIT"])].concat());
    String::from_utf8_lossy(&client.rest()).lines().any(|it| it == line)
}

fn is_primary(server: &Redis) -> bool {
    replies_with(server, &["INFO", "replication"], "role:master")
}

/// Returns its port. Its password is `watch`.
fn start_sentinel(program: &str, primary: &Redis) -> (u16, Running) {
    let (port, file) = (free_port(), primary.directory().join("sentinel.conf"));
    let monitor = format!("sentinel monitor main 127.0.0.1 {} 1", primary.port);
    let settings = format!("bind 127.0.0.1\nport {port}\nrequirepass watch\n{monitor}\n");
    std::fs::write(&file, settings).expect("a file");
    let process = Running::start(Command::new(program).arg(file).arg("--sentinel"));
    eventually("a Sentinel", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    (port, process)
}

/// One client stores and removes values throughout a failover, while another one reads them.
async fn follow_failover(clients: &[Client; 2], new: &Redis, trigger: impl FnOnce()) -> Outcome {
    let [writer, reader]: [Cache<u32, u8>; 2] =
        clients.each_ref().map(|it| it.cache("c").ttl(hours(1)).build());
    let keys: Vec<u32> = (0..200).collect();
    writer.try_set(&500, 1).await?;
    writer.remove(&500).await?;
    writer.set_many(&keys.iter().map(|key| (*key, 1)).collect::<Vec<_>>()).await;
    until("replication", async || new.client().number(&["EXISTS", "app:c:199"]) == 1).await;
    let mut news = clients[1].subscribe(&["news"]).await?;
    let jobs = clients[0].stream("jobs");
    let mut consumer = jobs.consumer("group", "me").await?;

    trigger();
    let (began, mut removed) = (Instant::now(), 0);
    let write = until("a write on the new primary", async || {
        let _ = writer.remove(&keys[removed]).await;
        removed = (removed + 1).min(keys.len() - 1);
        assert!(writer.get_many(&keys[..removed]).await.iter().all(Option::is_none));
        sleep(millis(20)).await;
        let key = 1000 + began.elapsed().as_millis() as u32;
        is_primary(new)
            && writer.try_set(&key, 1).await.is_ok()
            && replies_with(new, &["EXISTS", &format!("app:c:{key}")], ":1")
    });
    // Until the writer has repeated its latest removals, the reader may still see those values.
    let read = until("the end of the writes", async || {
        assert_eq!(reader.get(&500).await, None);
        assert!(reader.get_many(&keys).await.iter().flatten().all(|value| *value == 1));
        sleep(millis(20)).await;
        false
    });
    tokio::select! { biased; () = read => {}, () = write => {} }
    println!("the new primary has a write after {:?}", began.elapsed());
    clients[0].flush_removals().await?;
    for key in &keys[..removed] {
        assert_eq!(new.client().number(&["EXISTS", &format!("app:c:{key}")]), 0);
    }

    // The reader gets no error that would make it look for the primary.
    assert_eq!(timeout(PATIENCE, news.next()).await??, Message::Gap);
    writer.remove(&199).await?;
    for key in keys[..removed].iter().chain(&[199]) {
        assert_eq!(reader.get_or_set(key, || ok(2)).await?, 2);
    }
    let id = jobs.add(&[("n", "1")]).await?;
    until("the job", async || consumer.read(9).await.is_ok_and(|it| it[0].id == id)).await;
    clients[0].command("DEL").key("jobs").send().await?;
    Ok(())
}

#[test]
fn clients_follow_a_failover_without_sentinel() {
    for program in Redis::all_programs() {
        let [a, b] = &replicated(&program);
        // The second URL lacks the new primary.
        for (old, new, url) in
            [(a, b, format!("{},{}", url(b.port), a.address)), (b, a, url(b.port))]
        {
            run(async {
                let clients = [connect(&url).await?, connect(&url).await?];
                follow_failover(&clients, new, || old.client().check(&["FAILOVER"], "+OK\r\n"))
                    .await
            });
        }
    }
}

#[test]
fn clients_follow_a_failover_with_sentinel() {
    for program in Redis::all_programs() {
        let [old, new] = &replicated(&program);
        let (port, sentinel) = start_sentinel(&program, old);
        let url = format!("redis+sentinel://127.0.0.1:{},127.0.0.1:{port}/main", free_port());
        run(async {
            let error = connect(&url).await.expect_err("no password").to_string();
            assert!(error.contains("sentinel_password"), "{error}");
            let connect = || builder(&url).sentinel_password("watch").connect();
            let clients = [connect().await?, connect().await?];
            let mut operator = testkit::Client::connect(port);
            operator.check(&["AUTH", "watch"], "+OK\r\n");
            let trigger = || {
                eventually("a failover", || {
                    operator.send_command(&["SENTINEL", "FAILOVER", "main"]);
                    operator.line() == "+OK"
                })
            };
            follow_failover(&clients, new, trigger).await?;

            drop(sentinel);
            until("a failed poll", async || !clients[0].health()[0].is_connected).await;
            clients[0].command("SET").key("alone").arg(1).send().await?;
            assert!(clients[0].scan("alone").next().await?.is_some());
            Ok(())
        });
    }
}

#[test]
fn clients_follow_a_failover_that_sentinel_has_not_noticed() {
    for program in Redis::all_programs() {
        let [a, b] = &replicated(&program);
        let (port, sentinel) = start_sentinel(&program, a);
        let mut operator = testkit::Client::connect(port);
        operator.check(&["AUTH", "watch"], "+OK\r\n");
        operator.check(&["SENTINEL", "SET", "main", "quorum", "2"], "+OK\r\n");
        let url = format!("redis+sentinel://127.0.0.1:{port}/main");
        run(async {
            let connect = || builder(&url).sentinel_password("watch").connect();
            let clients = [connect().await?, connect().await?];
            follow_failover(&clients, b, || a.client().check(&["FAILOVER"], "+OK\r\n")).await?;
            connect().await?.command("INCR").key("n").send().await?;

            drop(sentinel);
            b.client().check(&["FAILOVER"], "+OK\r\n");
            let write = clients[0].command("INCR").key("n");
            until("a write", async || is_primary(a) && write.send().await.is_ok()).await;
            Ok(())
        });
    }
}

fn has_code<T>(result: Result<T, CacheError>, expected: &str) -> bool {
    matches!(result, Err(CacheError::Server { code, .. }) if code == expected)
}

#[test]
fn a_replica_without_its_primary_keeps_its_connection() {
    let Some(program) = Redis::reference() else { return };
    let [primary, replica] = replicated(&program);
    primary.client().check(&["CONFIG", "SET", "requirepass", "unknown"], "+OK\r\n");
    run(async {
        let client = connect(&url(replica.port)).await?;
        let (id, write) = (client.command("CLIENT ID"), client.command("INCR").key("n"));
        let (first, mut operator) = (id.send().await?, replica.client());
        until("two searches for the primary", async || {
            assert!(write.send().await.is_err());
            let calls = operator.text(&["INFO", "commandstats"]);
            calls.contains("cmdstat_role:") && !calls.contains("cmdstat_role:calls=1,")
        })
        .await;
        assert_eq!(id.send().await?, first);
        assert!(has_code(write.send().await, "READONLY"));
        assert!(has_code(client.batch().push(write.clone()).send().await?.remove(0), "READONLY"));

        let _primary = primary.restart("");
        until("a write", async || write.send().await.is_ok()).await;
        Ok(())
    });
}

/// No connection is lost here, as when the Sentinel port is the first to notice a hung primary.
#[test]
fn removals_are_repeated_when_a_sentinel_port_reports_another_primary() {
    let nodes = Nodes::steady();
    run(async {
        let url = format!("redis+sentinel://127.0.0.1:{}/mymaster", nodes.sentinel_port(1));
        let client = connect(&url).await?;
        client.cache::<u8, u8>("c").ttl(hours(1)).build().remove(&1).await?;
        client.command("SET").key("app:c:1").arg("as if the removal were lost").send().await?;
        let is_first = client.health()[1].address.ends_with(&nodes.standalone_port(1).to_string());
        nodes.operate(1, &["move", "--db", "16", "--to", if is_first { "2" } else { "1" }]);
        let exists = client.command("EXISTS").key("app:c:1");
        until("the removal", async || exists.send().await.is_ok_and(|it| it.as_i64() == Some(0)))
            .await;
        Ok(())
    });
}

/// The client cannot run ROLE, so only a new connection leads it to the primary.
#[test]
fn a_load_balancer_is_dialled_again_after_a_failover() {
    let Some(program) = Redis::reference() else { return };
    let [old, new] = &replicated(&program);
    old.client().check(&["ACL", "SETUSER", "default", "-role"], "+OK\r\n");
    run(async {
        let (listener, target) =
            (TcpListener::bind("127.0.0.1:0").await?, Arc::new(AtomicU16::new(old.port)));
        let (port, backend) = (listener.local_addr()?.port(), target.clone());
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let server = TcpStream::connect(("127.0.0.1", backend.load(SeqCst)));
                tokio::spawn(async move {
                    tokio::io::copy_bidirectional(&mut client, &mut server.await?).await
                });
            }
        });
        let write = connect(&url(port)).await?.command("INCR").key("n");
        old.client().check(&["FAILOVER"], "+OK\r\n");
        until("the failover", async || is_primary(new)).await;
        assert!(has_code(write.send().await, "READONLY"));
        // By now the client knows the server's role.
        assert!(has_code(write.send().await, "READONLY"));
        target.store(new.port, SeqCst);
        until("a write", async || write.send().await.is_ok()).await;

        // A URL that names only a replica can still be read.
        let read = connect(&url(old.port)).await?.command("GET").key("n");
        until("the write", async || read.send().await.expect("a reply").as_i64() == Some(1)).await;
        Ok(())
    });
}

#[test]
fn wrong_ports_and_master_names_are_reported() {
    let Some(program) = Redis::reference() else { return };
    let redis = Redis::start_program(&program, "--requirepass watch");
    let (sentinel, _process) = start_sentinel(&program, &redis);
    let settings = |login, port, path| builder(&format!("{login}@127.0.0.1:{port}{path}"));
    run(async {
        for (settings, expected) in [
            (settings("redis://:watch", sentinel, ""), "use redis+sentinel://"),
            (settings("redis://:guess", redis.port, ""), "WRONGPASS"),
            (settings("redis://:watch", free_port(), ""), "refused"),
            (settings("redis+sentinel://:watch", redis.port, "/main"), "is not a Sentinel"),
            (settings("redis+sentinel://:watch", sentinel, "/other"), "master name"),
        ] {
            let error = settings.clone().connect().await.expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
            // A lazy client reports the same, also once its circuit breaker is open.
            let ping = settings.connect_lazy()?.command("PING");
            for _ in 0..15 {
                until(expected, async || {
                    ping.send().await.is_err_and(|it| it.to_string().contains(expected))
                })
                .await;
            }
        }
        let client = settings("redis+sentinel://:watch", sentinel, "/main").connect().await?;
        client.command("SET").key("k").arg(1).send().await?;
        Ok(())
    });
}

/// The calls are polled only once, so none of them ever sees a failure of its own.
#[test]
fn the_circuit_breaker_opens_and_closes_without_a_waiting_caller() {
    let node = Node::start(&[]);
    run(async {
        let client =
            builder(&url(node.address().port())).response_timeout(millis(300)).connect_lazy()?;
        let cache = client.cache::<u8, u8>("c").ttl(hours(1)).build();
        until("a stored value", async || cache.try_set(&1, 1).await.is_ok()).await;
        node.signal("STOP");
        let call = || futures_util::FutureExt::now_or_never(cache.get_or_set(&1, || ok(2)));
        until("the timeout", async || {
            call();
            !client.health()[0].is_connected
        })
        .await;
        for _ in 0..100 {
            assert_eq!(call().expect("no wait for a connection or a probe")?, 2);
            sleep(millis(10)).await;
        }
        node.signal("CONT");
        until("a probe", async || client.health()[0].is_connected).await;
        until("the value", async || cache.get(&1).await == Some(1)).await;
        Ok(())
    });
}

#[test]
fn consumers_and_subscriptions_outlast_an_empty_and_a_full_server() {
    let Some(redis) = Redis::start("") else { return };
    run(async {
        let client = connect(&url(redis.port)).await?;
        let (jobs, news) = (client.stream("jobs"), client.subscribe(&["news"]).await?);
        let mut consumer = jobs.consumer("group", "me").await?;
        let redis = redis.restart("--maxclients 1");
        let mut operator = redis.client();
        operator.check(&["PING"], "+PONG\r\n");
        let messages = tokio::spawn(news.take(2).collect::<Vec<_>>());
        until("refusals", async || {
            let info = operator.text(&["INFO", "stats"]);
            let count = info.lines().find_map(|line| line.strip_prefix("rejected_connections:"));
            count.and_then(|it| it.parse().ok()) > Some(5)
        })
        .await;
        operator.check(&["CONFIG", "SET", "maxclients", "99"], "+OK\r\n");
        until("a subscriber", async || operator.number(&["PUBLISH", "news", "back"]) == 1).await;
        let back = Message::Data { channel: "news".into(), payload: "back".into() };
        assert_eq!(messages.await?, [Ok(Message::Gap), Ok(back)]);

        until("a job", async || jobs.add(&[("n", "1")]).await.is_ok()).await;
        assert_eq!(timeout(PATIENCE, consumer.read(9)).await??.len(), 1);
        let replace = async {
            until("a wait", async || operator.text(&["INFO"]).contains("blocked_clients:1")).await;
            operator.number(&["DEL", "jobs"]);
            jobs.add(&[("n", "2")]).await
        };
        let (entries, id) = tokio::try_join!(consumer.read(9), replace)?;
        assert_eq!(entries[0].id, id);
        Ok(())
    });
}

#[test]
fn consumers_do_not_restore_a_destroyed_group() {
    let (node, redis) = (Node::start(&[]), Redis::start(""));
    for port in redis.iter().map(|it| it.port).chain([node.address().port()]) {
        run(async {
            let client = connect(&url(port)).await?;
            let jobs = client.stream("jobs");
            let mut busy = jobs.consumer("group", "busy").await?;
            jobs.add(&[("n", "1")]).await?;
            let entries = busy.read(9).await?;
            busy.ack(&entries[0]).await?;
            let mut idle = jobs.consumer("group", "idle").await?;
            client.command("XGROUP DESTROY").key("jobs").arg("group").send().await?;
            for _ in 0..2 {
                assert!(has_code(busy.read(9).await, "NOGROUP"));
                assert!(has_code(idle.read(9).await, "NOGROUP"));
            }
            Ok(())
        });
    }
}
