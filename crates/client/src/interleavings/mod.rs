//! Runs the real client in every interleaving of a few callers. Once they are done, the cache must
//! hold the source's value or none. Each known mistake must break that.

mod world;

use crate::backend::Op;
use crate::hours;
use std::sync::Arc;
use world::{Actor, KEY, Scene, TAG, TAG_KEY, Variant, World, explore, finish, step};

fn check(mistakes: &[Variant], has_near_cache: bool, scene: impl Fn(&Arc<World>) -> Scene) {
    let runs = explore(Variant::Correct, has_near_cache, &scene).expect("no outdated value");
    println!("{runs} runs");
    for mistake in mistakes {
        assert!(explore(*mistake, has_near_cache, &scene).is_err(), "{mistake:?} is not caught");
    }
}

fn scene(world: &Arc<World>, actors: Vec<Actor>) -> Scene {
    let (client, cache) = world.process();
    (actors, client, cache)
}

/// With `late_hours`, it finds an earlier value stale.
fn loader(world: &Arc<World>, late_hours: u64) -> Actor {
    let (world, (client, cache)) = (world.clone(), world.process());
    client.advance_time(hours(late_hours));
    Box::pin(async move { _ = cache.get_or_set(&0, || world.read_source()).await.unwrap() })
}

fn remover(world: &Arc<World>) -> Actor {
    let (world, (_, cache)) = (world.clone(), world.process());
    Box::pin(async move {
        world.write_source(1).await.unwrap();
        cache.remove(&0).await.unwrap();
    })
}

/// Expiry or eviction.
fn loss(world: &Arc<World>, key: &'static [u8]) -> Actor {
    let world = world.clone();
    Box::pin(async move {
        step().await;
        world.apply(key, Op::Remove).unwrap();
    })
}

#[test]
fn three_loaders_a_writer_and_expiry() {
    check(&[Variant::StoreWithSet, Variant::StoreWithSetXx], false, |it| {
        scene(it, vec![loader(it, 0), loader(it, 0), loader(it, 0), remover(it), loss(it, KEY)])
    });
}

#[test]
fn two_refreshes_a_writer_and_expiry() {
    check(&[Variant::StoreWithSet, Variant::StoreWithSetXx], false, |it| {
        finish(loader(it, 0));
        scene(
            it,
            vec![loader(it, 2), loader(it, 2), remover(it), loss(it, KEY), loss(it, b"c~lease:0")],
        )
    });
}

#[test]
fn two_write_throughs_a_loader_and_expiry() {
    let writer = |world: &Arc<World>, value| -> Actor {
        let (world, (_, cache)) = (world.clone(), world.process());
        Box::pin(async move {
            if world.variant == Variant::WriteThenSet {
                world.write_source(value).await.unwrap();
                return cache.set(&0, value).await;
            }
            cache
                .write_through(&0, value, async |value| world.write_source(*value).await)
                .await
                .unwrap();
        })
    };
    check(&[Variant::WriteThenSet], false, |it| {
        scene(it, vec![writer(it, 1), writer(it, 2), loader(it, 0), loss(it, KEY)])
    });
}

#[test]
fn two_tagged_loaders_an_invalidation_and_an_evicted_tag() {
    let loader = |world: &Arc<World>| -> Actor {
        let (world, (_, cache)) = (world.clone(), world.process());
        Box::pin(async move {
            let load = cache.get_or_set_with(&0, async |entry| {
                if world.variant == Variant::TagAfterLoad {
                    return (world.read_source().await, entry.tag(TAG).await).0;
                }
                entry.tag(TAG).await;
                world.read_source().await
            });
            load.await.unwrap();
        })
    };
    check(&[Variant::TagAfterLoad, Variant::CountingTags], false, |it| {
        let (world, (client, _)) = (it.clone(), it.process());
        let writer = Box::pin(async move {
            world.write_source(1).await.unwrap();
            client.invalidate_tag(TAG).await.unwrap();
            // Another entry with the tag creates it again.
            client.store.record_tag(xxhash_rust::xxh3::xxh3_64(TAG.as_bytes()), 0).await.unwrap();
        });
        scene(it, vec![loader(it), loader(it), writer, loss(it, &TAG_KEY)])
    });
}

#[test]
fn two_near_readers_two_writes_and_a_disconnect() {
    check(&[Variant::NoInvalidationCount, Variant::KeepAfterDisconnect], true, |world| {
        let ((client, cache), (_, other)) = (world.process(), world.process());
        finish(other.set(&0, 0));
        let actor = |role| -> Actor {
            let (world, client, cache, other) =
                (world.clone(), client.clone(), cache.clone(), other.clone());
            Box::pin(async move {
                match role {
                    "early reader" => _ = cache.get(&0).await,
                    "reader" => _ = (step().await, cache.get(&0).await),
                    "writer" => {
                        for value in [1, 2] {
                            other.set(&0, value).await;
                            world.state.lock().source = value;
                        }
                    }
                    "push" => {
                        step().await;
                        world.deliver_pushes(&client, &cache);
                    }
                    _ => {
                        step().await;
                        world.disconnect(&client);
                    }
                }
            })
        };
        (
            ["early reader", "reader", "writer", "push", "disconnect"].map(actor).into(),
            client,
            cache,
        )
    });
}
