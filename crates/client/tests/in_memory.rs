//! The public API without a server.

use crabcache_client::{
    BoxError, Cache, CacheError, Client, Event, Format, LoadError, Preset, TupleKey, codec, hours,
    millis, minutes, secs,
};
use futures_util::FutureExt;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::yield_now;

fn numbers() -> (Client, Cache<str, u64>) {
    let client = Client::in_memory();
    let cache = client.cache("n").ttl(minutes(10)).near_cache(100).build();
    (client, cache)
}

async fn ok<T>(value: T) -> io::Result<T> {
    Ok(value)
}

async fn fail() -> io::Result<u64> {
    Err(io::Error::other("down"))
}

async fn never() -> io::Result<u64> {
    pending().await
}

#[tokio::test]
async fn a_waiter_takes_over_from_a_cancelled_loader() {
    let (_, cache) = numbers();
    let (mut first, mut second) =
        (Box::pin(cache.get_or_set("k", never)), Box::pin(cache.get_or_set("k", || ok(2))));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    drop(first);
    assert_eq!(second.now_or_never().unwrap().unwrap(), 2);
    assert_eq!(cache.get("k").await, Some(2));
}

#[tokio::test]
async fn a_cancelled_load_leaves_a_newer_value_alone() {
    let (_, cache) = numbers();
    let mut load = Box::pin(cache.get_or_set("k", never));
    assert!((&mut load).now_or_never().is_none());
    cache.set("k", 2).await;
    drop(load);
    assert_eq!(cache.get("k").await, Some(2));
}

#[tokio::test]
async fn none_is_neither_refreshed_ahead_nor_shared_unchecked() {
    let builder = || Client::in_memory().cache::<u8, Option<u8>>("n").ttl(minutes(5));
    let cache = builder().refresh_ahead(minutes(1)).build();
    cache.set(&1, None).await;
    assert_eq!(cache.get_or_set(&1, || ok(Some(1))).await.unwrap(), None);

    let (cache, (send, old)) = (builder().negative_ttl(secs(0)).build(), oneshot::channel());
    let (_, late, _) =
        tokio::join!(cache.get_or_set(&1, || old), cache.get_or_set(&1, || ok(Some(1))), async {
            send.send(None)
        });
    assert_eq!(late.unwrap(), Some(1));
}

#[tokio::test]
async fn a_removal_discards_the_load_in_progress() {
    let ((_, cache), (send, old)) = (numbers(), oneshot::channel());
    let mut slow = Box::pin(cache.get_or_set("k", || old));
    assert!((&mut slow).now_or_never().is_none());
    cache.remove("k").await.unwrap();
    assert_eq!(cache.get_or_set("k", || ok(2)).await.unwrap(), 2);
    send.send(1).unwrap();
    assert_eq!(
        (slow.await.unwrap(), cache.get("k").await, cache.stats().rejected_stores),
        (1, Some(2), 1)
    );
}

#[tokio::test]
async fn by_default_no_value_outlives_its_ttl() {
    let (client, cache) = numbers();
    cache.set("k", 1).await;
    client.advance_time(minutes(10));
    let mut slow = Box::pin(cache.get_or_set("k", never));
    assert!((&mut slow).now_or_never().is_none());
    assert!(cache.get_or_set("k", never).now_or_never().is_none());
    drop(slow);
    assert!(cache.get_or_set("k", fail).await.is_err());
}

#[tokio::test]
async fn removing_many_keys_reports_an_invalid_one_and_removes_the_others() {
    let (_, cache) = numbers();
    cache.set("k", 1).await;
    let removed = cache.remove_many(&[&*"x".repeat(600), "k"]).await;
    assert!(matches!(removed, Err(CacheError::TooLarge { .. })));
    assert_eq!(cache.get("k").await, None);
}

#[tokio::test]
async fn a_stale_value_covers_slow_and_failed_loads() {
    let client = Client::in_memory();
    let cache = client.cache("n").ttl(minutes(10)).stale_while_revalidate(minutes(10)).build();
    cache.set("k", 1).await;
    client.advance_time(minutes(11));
    let mut slow = Box::pin(cache.get_or_set("k", never));
    assert!((&mut slow).now_or_never().is_none());
    assert_eq!((cache.get_or_set("k", never).await.unwrap(), cache.get("k").await), (1, None));
    drop(slow);
    assert_eq!((cache.get_or_set("k", fail).await.unwrap(), cache.stats().load_errors), (1, 1));
    client.advance_time(minutes(11));
    assert!(cache.get_or_set("k", fail).await.unwrap_err().downcast_ref::<io::Error>().is_some());
    assert!(cache.get_or_set("k", || ok(2)).await.is_err());
    client.advance_time(secs(1));
    assert_eq!(cache.get_or_set("k", || ok(2)).await.unwrap(), 2);
}

#[tokio::test]
async fn timeouts_end_the_wait_for_a_loader() {
    let (client, gate) = (Client::in_memory(), Arc::new(Semaphore::new(0)));
    let hard = client.cache("hard").ttl(hours(1)).hard_timeout(millis(1)).build();
    assert!(matches!(hard.get_or_set(&1, never).await, Err(LoadError::Timeout)));
    let source = gate.clone();
    let soft = client
        .cache("soft")
        .ttl(minutes(5))
        .stale_while_revalidate(minutes(5))
        .soft_timeout(millis(1))
        .loader(move |_: u8| source.clone().acquire_owned().map(|it| it.map(|_| 2)));
    soft.set(&1, 1).await;
    client.advance_time(minutes(6));
    assert_eq!(soft.load(&1).await.unwrap(), 1);
    gate.add_permits(1);
    yield_now().await;
    assert_eq!(soft.get(&1).await, Some(2));
}

#[tokio::test]
async fn none_and_counters_have_their_own_lifetimes() {
    let client = Client::in_memory();
    let cache: Cache<u8, Option<u8>> = client.cache("o").preset(Preset::RATE_LIMIT).build();
    cache.set_many(&[(1, None), (2, Some(0))]).await;
    assert_eq!((cache.get(&1).await, cache.try_increment(&1, 2).await), (Some(None), Ok(2)));
    client.advance_time(secs(31));
    assert_eq!(
        (cache.get_many(&[1, 2]).await, cache.try_increment(&1, 1).await),
        (vec![None, Some(Some(0))], Ok(3))
    );
    client.advance_time(secs(31));
    assert_eq!(cache.try_increment(&1, 1).await, Ok(1));
}

#[tokio::test]
async fn another_type_version_or_format_is_a_miss_and_an_event() {
    let ((client, cache), events) = (numbers(), Arc::new(AtomicU64::new(0)));
    let counted = events.clone();
    client.on_event(move |event| {
        assert!(
            matches!(event, Event::Error { error: CacheError::Decode { .. }, .. })
                && !format!("{event:?}").contains("secret")
        );
        counted.fetch_add(1, SeqCst);
    });
    client.cache::<str, String>("n").ttl(hours(1)).build().set("type", "secret".to_owned()).await;
    client.cache::<str, u64>("n").ttl(hours(1)).version(2).build().set("version", 1).await;
    client
        .cache_with::<str, Vec<u8>>("n", codec::Raw)
        .ttl(hours(1))
        .format(Format::Plain)
        .build()
        .set("format", vec![0xc7, 9])
        .await;
    for key in ["type", "version", "format"] {
        assert_eq!(
            (cache.get_or_set(key, || ok(5)).await.unwrap(), cache.try_get(key).await),
            (5, Ok(Some(5)))
        );
    }
    assert_eq!((events.load(SeqCst), client.caches().len(), client.caches()[0].errors), (3, 1, 3));
}

#[tokio::test]
async fn what_is_too_large_is_loaded_and_leaves_no_old_value() {
    let cache: Cache<str, String> = Client::in_memory().cache("s").ttl(hours(1)).build();
    let huge = "x".repeat(17 << 20);
    cache.set("k", "old".repeat(1000)).await;
    assert!(cache.stats().bytes_written < 100, "compressed");
    assert!(matches!(cache.try_set("k", &huge).await, Err(CacheError::TooLarge { .. })));
    assert!(cache.get_or_set("k", || ok(huge.clone())).await.unwrap() == huge);
    assert_eq!(cache.get_or_set(&huge[..600], || ok("v".to_owned())).await.unwrap(), "v");
    assert_eq!(cache.scan().next().await, Ok(None));
}

#[tokio::test]
async fn a_failed_or_cancelled_write_through_leaves_nothing() {
    let (_, cache) = numbers();
    cache.set_many(&[("a", 1), ("b", 1)]).await;
    assert!(cache.write_through("a", 2, async |_| fail().await).await.is_err());
    assert!(cache.write_through("b", 2, async |_| never().await).now_or_never().is_none());
    for key in ["a", "b"] {
        assert_eq!(cache.get_or_set(key, || ok(3)).now_or_never().unwrap().unwrap(), 3);
    }
}

#[tokio::test]
async fn write_behind_waits_when_full_and_keeps_a_failed_batch() {
    let (calls, (saved, mut batches)) = (AtomicU64::new(0), tokio::sync::mpsc::unbounded_channel());
    let cache = Client::in_memory().cache::<u8, u8>("w").ttl(hours(1)).build();
    let queue = cache.write_behind(move |batch| {
        std::future::ready(match calls.fetch_add(1, SeqCst) {
            0 => Err("down"),
            _ => saved.send(batch).or(Err("closed")),
        })
    });
    let queue = queue.queue_capacity(1).flush_interval(hours(1));
    assert_eq!((queue.set(1, 1).await, queue.set(1, 2).await), (Ok(()), Ok(())));
    assert!(queue.flush().await.is_err() && queue.set(2, 3).now_or_never().is_none());
    queue.set(2, 3).await.unwrap();
    drop(queue);
    assert_eq!(
        [batches.recv().await, batches.recv().await, batches.recv().await],
        [Some(vec![(1, 2)]), Some(vec![(2, 3)]), None]
    );
}

#[tokio::test]
async fn a_disabled_client_always_loads() {
    let cache = Client::disabled().cache("d").ttl(hours(1)).near_cache(10).build();
    for value in 0..3 {
        assert_eq!(cache.get_or_set("k", || ok(value)).await.unwrap(), value);
    }
}

#[test]
fn wrong_settings_say_what_was_expected() {
    let named = |name| Client::in_memory().cache::<u8, u8>(name);
    for (builder, expected) in [
        (named("a"), "a ttl"),
        (named("a:b").ttl(secs(1)), "a name"),
        (named("a").ttl(secs(1)).refresh_ahead(secs(1)), "refresh_ahead"),
        (named("a").ttl(secs(1)).outage_loads(0), "outage_loads"),
    ] {
        assert!(builder.try_build().unwrap_err().to_string().contains(expected));
    }
}

#[cfg(feature = "macros")]
#[tokio::test]
async fn a_cached_function_runs_once_per_key() {
    use crabcache_client::cached;

    #[cached(name = "n", key = "{text}", skip(calls), ttl = "5m", near_cache = 10)]
    async fn parse(calls: &AtomicU64, text: String) -> Result<u64, BoxError> {
        Ok(text.parse::<u64>()? + calls.fetch_add(1, SeqCst))
    }
    static CALLS: AtomicU64 = AtomicU64::new(0);
    let call = async |text: &str| tokio::spawn(parse(&CALLS, text.into())).await.unwrap().ok();
    assert_eq!(call("10").await, Some(10));
    let (client, cache) = numbers();
    assert!(client.set_global());
    assert_eq!([call("10").await, call("10").await, call("x").await], [Some(11), Some(11), None]);
    cache.remove("10").await.unwrap();
    assert_eq!(call("10").await, Some(12));
}

#[tokio::test]
async fn futures_that_borrow_can_be_spawned() {
    let task = tokio::spawn(async {
        let ((client, cache), source) = (numbers(), String::from("abc"));
        let read = || ok(source.len() as u64);
        cache.get_or_set("a", async || read().await).await?;
        cache
            .get_or_set_with("b", async |entry| {
                entry.tag(&source).await;
                read().await
            })
            .await?;
        cache.write_through("c", 1, async |value| ok(*value + source.len() as u64).await).await?;
        cache.set_many(&[("d", 4), ("e", 5)]).await;
        cache.remove_many(&["e"]).await.unwrap();
        client.invalidate_tag(&source).await.unwrap();
        assert_eq!(
            cache.get_many(&["a", "b", "c", "d", "e"]).await,
            [Some(3), None, Some(1), Some(4), None]
        );
        let found = cache.get_or_set_many(&["f", "a", "e", "f"], async |missing| {
            assert_eq!(missing, ["e", "f"]);
            ok([("f", read().await?)]).await
        });
        assert_eq!(found.await?, [Some(3), Some(3), None, Some(3)]);
        cache.clear().await.unwrap();
        let loading = client.cache("l").ttl(hours(1)).loader(|id: u64| ok(id));
        let queue = (*loading).clone().write_behind(|_| ok(()));
        queue.set(1, loading.load(&2).await?).await?;
        queue.flush().await?;
        assert!(
            client.subscribe(&["a"]).await.is_err()
                && client.script("").run(&["a"], &[]).await.is_err()
        );
        assert!(
            client.stream("s").add(&[("a", "b")]).await.is_err()
                && Client::connect("").await.is_err()
        );
        Ok::<_, BoxError>((cache.get("a").await, queue.get(&1).await))
    });
    assert_eq!(task.await.unwrap().unwrap(), (None, Some(2)));
}

#[tokio::test]
async fn an_entry_has_exactly_its_own_ttl() {
    for ttl in [minutes(2), hours(5)] {
        let client = Client::in_memory();
        let cache =
            client.cache("t").ttl(hours(1)).refresh_ahead(minutes(30)).near_cache(9).build();
        cache.set_with_ttl("set", 1, ttl).await;
        let load = cache.get_or_set_with("loaded", async |entry| {
            entry.ttl(ttl);
            entry.tag("tag").await;
            ok(1).await
        });
        load.await.unwrap();
        client.advance_time(ttl - minutes(1));
        for key in ["set", "loaded"] {
            assert_eq!(cache.get_or_set(key, || ok(2)).await.unwrap(), 1);
            assert!(cache.contains(key).await);
        }
        client.advance_time(minutes(1));
        for key in ["set", "loaded"] {
            assert!(!cache.contains(key).await && cache.get_or_set(key, fail).await.is_err());
        }
        for (ttl, expected) in [(std::time::Duration::MAX, Some(3)), (secs(0), None)] {
            cache.set_with_ttl("set", 3, ttl).await;
            assert_eq!(cache.get("set").await, expected);
        }
    }
}

#[tokio::test]
async fn tuple_keys_keep_their_parts_apart() {
    let cache = Client::in_memory().cache::<TupleKey<(&str, &str)>, u8>("t").ttl(hours(1)).build();
    let keys = [("a:b", "c"), ("a", "b:c"), ("a%3Ab", "c")].map(TupleKey);
    cache.set_many(&[(keys[0], 0), (keys[1], 1)]).await;
    assert_eq!(cache.get_many(&keys).await, [Some(0), Some(1), None]);
    assert_eq!(TupleKey((7, "EUR", true)).to_string(), "7:EUR:true");
}

#[tokio::test]
async fn sets_removals_and_evictions_are_counted() {
    let cache = Client::in_memory().cache::<u32, u32>("c").ttl(hours(1)).near_cache(10).loader(ok);
    for key in 0..100 {
        cache.set(&key, key).await;
        assert!(cache.contains(&key).await);
    }
    cache.remove_many(&[98, 99]).await.unwrap();
    let stats = cache.stats();
    assert_eq!(
        (stats.sets, stats.removals, stats.near_evictions, stats.remote_hits),
        (100, 2, 90, 0)
    );
    let queue = (*cache).clone().write_behind(|_| ok(()));
    assert_eq!(
        format!("{cache:?} {queue:?}"),
        r#"LoadingCache("c") WriteBehind { cache: "c", queued: 0 }"#
    );
}
