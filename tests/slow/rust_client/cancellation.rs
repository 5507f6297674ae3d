//! Drops each public future at its first await point, then at its second, and so on until it
//! completes. The seed chooses how far the rest of the client runs before and after each drop.

use super::{Outcome, builder, connect, ok, run, until, url};
use crabcache_client::{Cache, Client, Format, Message, hours, millis};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::task::Poll;
use testkit::{Node, PATIENCE, Rng, seed};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

const AWAITS_MAX: usize = 200;
const READS: &str = "get try_get get_many contains get_or_set get_or_set_with failing_load \
    get_or_set_many load follower";
const WRITES: &str = "set try_set set_with_tags set_with_ttl try_set_with_ttl set_many remove \
    remove_many write_through write_through_with_tags invalidate_tag clear";
const OTHERS: &str = "connect command batch script publish subscribe psubscribe add consumer \
    try_increment try_reset_counter flush_removals";

/// Returns `None` if the future was dropped at its await point with this number, counted from 1.
pub(super) async fn cancel_at<T>(
    point: usize,
    random: &mut Rng,
    future: impl Future<Output = T>,
) -> Option<T> {
    assert!(point < AWAITS_MAX, "the future never completes");
    let (mut future, mut left) = (Box::pin(future), point);
    let poll = poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => {
            left -= 1;
            if left == 0 { Poll::Ready(None) } else { Poll::Pending }
        }
    });
    let output = timeout(PATIENCE, poll).await.expect("progress");
    // Its request is then unsent, on its way, or answered.
    delay(random).await;
    drop(future);
    delay(random).await;
    output
}

async fn delay(random: &mut Rng) {
    match random.u64(..3) {
        0 => {}
        1 => yield_now().await,
        _ => sleep(millis(1)).await,
    }
}

/// What the key holds before the call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Start {
    Missing,
    Fresh,
    Stale,
    Plain,
    /// A fresh value, and a client that has yet to connect.
    Unconnected,
}

/// The value in the database, which is 1 at first.
#[derive(Clone)]
struct Source(Arc<AtomicU64>);

impl Source {
    async fn read(self) -> Outcome<u64> {
        yield_now().await;
        Ok(self.0.load(SeqCst))
    }

    async fn write(self, value: u64) -> Outcome {
        yield_now().await;
        self.0.store(value, SeqCst);
        yield_now().await;
        Ok(())
    }
}

async fn read(call: &str, cache: &Cache<u8, u64>, source: Source) -> Outcome {
    let load = || source.clone().read();
    match call {
        "get" => _ = cache.get(&0).await,
        "try_get" => _ = cache.try_get(&0).await?,
        "get_many" => _ = cache.get_many(&[0, 1]).await,
        "contains" => _ = cache.contains(&0).await,
        "get_or_set" => _ = cache.get_or_set(&0, load).await?,
        "get_or_set_with" => {
            let load = cache.get_or_set_with(&0, async |entry| {
                entry.tag("new").await;
                load().await
            });
            load.await?;
        }
        "failing_load" => _ = cache.get_or_set(&1, async || Err("down")).await,
        "get_or_set_many" => {
            _ = cache.get_or_set_many(&[0, 1], async |_| ok([(0, load().await?)]).await).await?
        }
        "load" => _ = cache.clone().with_loader(move |_| source.clone().read()).load(&0).await?,
        "follower" => _ = tokio::try_join!(cache.get_or_set(&0, load), cache.get_or_set(&0, load))?,
        _ => unreachable!("{call}"),
    }
    Ok(())
}

async fn write(call: &str, client: &Client, cache: &Cache<u8, u64>, source: Source) -> Outcome {
    if !call.starts_with("write_through") {
        source.0.store(2, SeqCst);
    }
    let save = async |value: &u64| source.write(*value).await;
    match call {
        "set" => cache.set(&0, 2).await,
        "try_set" => cache.try_set(&0, 2).await?,
        "set_with_tags" => cache.set_with_tags(&0, 2, &["a", "b"]).await,
        "set_with_ttl" => cache.set_with_ttl(&0, 2, hours(2)).await,
        "try_set_with_ttl" => cache.try_set_with_ttl(&0, 2, hours(2)).await?,
        "set_many" => {
            cache.set_many(&(0..=255).rev().map(|key| (key, 2)).collect::<Vec<_>>()).await
        }
        "remove" => cache.remove(&0).await?,
        "remove_many" => cache.remove_many(&(0..=255).rev().collect::<Vec<_>>()).await?,
        "write_through" => cache.write_through(&0, 2, save).await?,
        "write_through_with_tags" => cache.write_through_with_tags(&0, 2, &["a"], save).await?,
        "invalidate_tag" => client.invalidate_tag("tag").await?,
        "clear" => cache.clear().await?,
        _ => unreachable!("{call}"),
    }
    Ok(())
}

/// Returns whether the call has completed.
async fn check_cache_call(
    url: &str,
    other: &Client,
    (call, start, point): (&str, Start, usize),
    random: &mut Rng,
) -> Outcome<bool> {
    let name = format!("{call}-{start:?}-{point}");
    let settings = |client: &Client| match client.cache::<u8, u64>(&name).ttl(hours(1)) {
        cache if start == Start::Plain => cache.format(Format::Plain),
        cache => cache.stale_while_revalidate(hours(1)),
    };
    other.command("FLUSHALL").send().await?;
    let (theirs, source) = (settings(other).build(), Source(Arc::new(1.into())));
    match start {
        Start::Missing => {}
        Start::Plain => theirs.set(&0, 1).await,
        Start::Stale => {
            settings(other).ttl(millis(1)).build().set_with_tags(&0, 1, &["tag"]).await;
            sleep(millis(3)).await;
        }
        _ => theirs.set_with_tags(&0, 1, &["tag"]).await,
    }
    let client = match start {
        Start::Unconnected => builder(url).connect_lazy()?,
        _ => connect(url).await?,
    };
    let ours = settings(&client).near_cache(9).build();
    let result = if READS.split(' ').any(|it| it == call) {
        cancel_at(point, random, read(call, &ours, source.clone())).await
    } else {
        if start != Start::Unconnected {
            ours.get(&0).await;
        }
        cancel_at(point, random, write(call, &client, &ours, source.clone())).await
    };

    let current = source.0.load(SeqCst);
    assert!(ours.get(&0).await.is_none_or(|it| it == current), "{name}: outdated");
    client.flush_removals().await?;
    // A refresh in the background may hold its lease for longer.
    for key in [":0", ":1", "~lease:0"].into_iter().filter(|_| call != "load") {
        let stored = other.command("GET").key(format!("app:{name}{key}")).send().await?;
        assert!(stored.as_bytes().is_none_or(|it| !it.starts_with(b"\xc7\0")), "{name}: a lease");
    }
    until(&name, async || theirs.get(&0).await.is_none_or(|it| it == current)).await;
    let value = timeout(PATIENCE, ours.get_or_set(&0, || source.read())).await??;
    assert_eq!(value, current, "{name}");
    Ok(result.transpose()?.is_some())
}

#[test]
fn cancelled_cache_calls_leave_no_old_value_and_no_lease() {
    println!("CRABCACHE_SEED={}", seed());
    let (node, random) = (Node::start(&[]), &mut Rng::with_seed(seed()));
    let url = url(node.address().port());
    run(async {
        let other = connect(&url).await?;
        for call in READS.split(' ').chain(WRITES.split(' ')) {
            for start in
                [Start::Missing, Start::Fresh, Start::Stale, Start::Plain, Start::Unconnected]
            {
                if start == Start::Plain && call.contains("tag") {
                    continue;
                }
                let mut point = 1;
                while !check_cache_call(&url, &other, (call, start, point), random).await? {
                    point += 1;
                }
                assert!(point > 1, "{call} was never cancelled");
            }
        }
        Ok(())
    });
}

async fn other_call(call: &str, url: &str, client: &Client) -> Outcome {
    let cache = client.cache::<u8, u8>("c").ttl(hours(1)).build();
    let increment = client.command("INCR").key("app:c~count:0");
    match call {
        "script" | "try_increment" if !cfg!(feature = "scripts") => {}
        "connect" => _ = connect(url).await?,
        "command" => _ = increment.send().await?,
        "batch" => _ = client.batch().push(client.command("PING")).push(increment).send().await?,
        "script" => {
            _ = client.script("redis.call('INCR', KEYS[1])").run(&["app:c~count:0"], &[]).await?
        }
        "publish" => client.publish("a", "b").await?,
        "subscribe" => _ = client.subscribe(&["a", "b"]).await?,
        "psubscribe" => _ = client.psubscribe(&["*"]).await?,
        "add" => _ = client.stream("s").add(&[("a", "b")]).await?,
        "consumer" => _ = client.stream("s").consumer("group", "me").await?,
        "try_increment" => _ = cache.try_increment(&0, 1).await?,
        "try_reset_counter" => cache.try_reset_counter(&0).await?,
        "flush_removals" => {
            futures_util::FutureExt::now_or_never(cache.remove(&0));
            client.flush_removals().await?;
        }
        _ => unreachable!("{call}"),
    }
    Ok(())
}

#[test]
fn cancelled_commands_run_at_most_once_and_leave_no_connection() {
    println!("CRABCACHE_SEED={}", seed());
    let (node, random) = (Node::start(&[]), &mut Rng::with_seed(seed()));
    let (url, mut operator) = (url(node.address().port()), node.connect());
    run(async {
        for call in OTHERS.split(' ') {
            for point in 1.. {
                operator.check(&["SET", "app:c~count:0", "0"], "+OK\r\n");
                let client = builder(&url).connect_lazy()?;
                let result = cancel_at(point, random, other_call(call, &url, &client)).await;
                assert_eq!(client.command("ECHO").arg(call).send().await?.as_str(), Some(call));
                assert!(operator.number(&["INCRBY", "app:c~count:0", "0"]) <= 1, "{call} {point}");
                drop(client);
                until(call, async || operator.text(&["CLIENT", "LIST"]).lines().count() == 1).await;
                if result.transpose()?.is_some() {
                    break;
                }
            }
        }
        Ok(())
    });
}

/// Repeats a call, and cancels it one await point later each time, until it completes.
pub(super) async fn persist<T>(random: &mut Rng, mut call: impl AsyncFnMut() -> T) -> T {
    let mut point = 1;
    loop {
        match cancel_at(point, random, call()).await {
            Some(output) => return output,
            None => point += 1,
        }
    }
}

#[test]
fn cancelled_receivers_and_queues_lose_nothing() {
    println!("CRABCACHE_SEED={}", seed());
    let (node, random) = (Node::start(&[]), &mut Rng::with_seed(seed()));
    run(async {
        let client = connect(&url(node.address().port())).await?;
        let (jobs, mut news) = (client.stream("jobs"), client.subscribe(&["news"]).await?);
        let mut consumer = jobs.consumer("group", "me").await?;
        let source = Source(Arc::default());
        let (sink, cache) = (source.clone(), client.cache::<u8, u64>("c").ttl(hours(1)).build());
        let queue = cache.write_behind(move |batch| sink.clone().write(batch[0].1));
        let queue = queue.queue_capacity(1).flush_interval(hours(1));
        for round in 1..=10 {
            assert_eq!(node.connect().number(&["CLIENT", "KILL", "TYPE", "pubsub"]), 1);
            assert_eq!(persist(random, async || news.next().await).await?, Message::Gap);
            node.connect().number(&["PUBLISH", "news", "a"]);
            assert_ne!(persist(random, async || news.next().await).await?, Message::Gap);

            let id = jobs.add(&[("a", "b")]).await?;
            let entries = persist(random, async || consumer.read(9).await).await?;
            assert_eq!(entries[0].id, id);
            persist(random, async || consumer.ack(&entries[0]).await).await?;

            for key in [0, 1] {
                persist(random, async || queue.set(key, round).await).await?;
            }
            persist(random, async || queue.flush().await).await?;
            assert_eq!((source.0.load(SeqCst), queue.queued()), (round, 0));
            assert!(
                persist(random, async || queue.get(&1).await).await.is_none_or(|it| it == round)
            );

            let mut scan = client.scan("job");
            assert_eq!(persist(random, async || scan.next().await).await?, Some("jobs".into()));
        }
        Ok(())
    });
}
