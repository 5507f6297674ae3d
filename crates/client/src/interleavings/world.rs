//! A server and a source that act one step at a time, and the search through all orders of steps.

use crate::backend::{Backend, Cursor, Listener, Memory, Op, Page, Value};
use crate::error::Result;
use crate::store::Local;
use crate::{Cache, Client, hours, secs};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::future::poll_fn;
use std::sync::{Arc, LazyLock};
use std::task::Poll;

pub(super) const KEY: &[u8] = b"c:0";
pub(super) const TAG: &str = "t";
pub(super) static TAG_KEY: LazyLock<Vec<u8>> =
    LazyLock::new(|| format!("~tag:{:016x}", xxhash_rust::xxh3::xxh3_64(TAG.as_bytes())).into());

/// The algorithm as it is, or with one mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Correct,
    StoreWithSet,
    StoreWithSetXx,
    WriteThenSet,
    NoInvalidationCount,
    KeepAfterDisconnect,
    TagAfterLoad,
    CountingTags,
}

/// An actor, and the number of its step. It stands for the random bytes that the step wrote.
type Step = (usize, usize);

/// Equal states have equal futures, if each actor has its own client.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) source: usize,
    writers: BTreeMap<Vec<u8>, Step>,
    /// What each actor has observed.
    seen: BTreeMap<usize, Vec<Option<Step>>>,
    actor: usize,
    is_tracked: bool,
    pub(super) unsent_pushes: usize,
}

impl State {
    fn observe(&mut self, what: Option<Step>) -> Step {
        let seen = self.seen.entry(self.actor).or_default();
        seen.push(what);
        (self.actor, seen.len())
    }
}

pub(super) struct World {
    pub(super) variant: Variant,
    /// Then replies take a step of their own, and actors share a client.
    has_near_cache: bool,
    server: Memory,
    pub(super) state: Mutex<State>,
}

pub(super) type Actor = LocalBoxFuture<'static, ()>;
/// The actors, and the cache that must not be outdated once they are done.
pub(super) type Scene = (Vec<Actor>, Client, Cache<u8, usize>);

/// Ends a step.
pub(super) async fn step() {
    let mut has_paused = false;
    poll_fn(
        |_| if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending },
    )
    .await;
}

pub(super) fn finish<T>(future: impl Future<Output = T>) -> T {
    let mut future = Box::pin(future);
    (0..100).find_map(|_| (&mut future).now_or_never()).expect("no wait for a timer")
}

impl World {
    pub(super) fn process(self: &Arc<World>) -> (Client, Cache<u8, usize>) {
        let client = Client::new(self.clone(), Local::new(""));
        let cache =
            client.cache("c").ttl(hours(1)).stale_while_revalidate(hours(9)).lease_wait(secs(0));
        (client, cache.near_cache(if self.has_near_cache { 10 } else { 0 }).build())
    }

    pub(super) async fn read_source(&self) -> Result<usize> {
        step().await;
        let mut state = self.state.lock();
        let source = state.source;
        state.observe(Some((source, 0)));
        Ok(source)
    }

    pub(super) async fn write_source(&self, value: usize) -> Result<()> {
        step().await;
        self.state.lock().source = value;
        Ok(())
    }

    pub(super) fn disconnect(&self, client: &Client) {
        let mut state = self.state.lock();
        (state.is_tracked, state.unsent_pushes) = (false, 0);
        if self.variant != Variant::KeepAfterDisconnect {
            client.store.local.closed("", "");
        }
    }

    pub(super) fn deliver_pushes(&self, client: &Client, cache: &Cache<u8, usize>) {
        let pushes = std::mem::take(&mut self.state.lock().unsent_pushes);
        // Without a count, an invalidation has no effect on a key that is not inserted yet.
        let is_lost =
            self.variant == Variant::NoInvalidationCount && cache.get(&0).now_or_never().is_none();
        if pushes > 0 && !is_lost {
            client.store.local.pushed(&[
                Value::Bytes("invalidate".into()),
                Value::Array(vec![Value::Bytes(KEY.into())]),
            ]);
        }
    }

    fn value(&self, key: &[u8]) -> Value {
        self.server.apply(key, Op::Get { track: false }).unwrap()
    }

    pub(super) fn apply(&self, key: &[u8], op: Op<'_>) -> Result<Value> {
        let (mut state, before) = (self.state.lock(), self.value(key));
        let writer = state.writers.get(key).copied();
        let (step, reply) = (state.observe(writer), self.server.apply(key, op));
        state.is_tracked |= key == KEY && matches!(op, Op::Get { track: true });
        if self.value(key) != before {
            state.writers.insert(key.into(), step);
            state.writers.retain(|key, _| self.value(key) != Value::Null);
            state.unsent_pushes += usize::from(key == KEY && std::mem::take(&mut state.is_tracked));
        }
        reply
    }

    fn mutate<'a>(&self, key: &[u8], op: Op<'a>) -> Op<'a> {
        match (self.variant, op) {
            (Variant::StoreWithSetXx, _) if self.value(key) == Value::Null => op,
            (Variant::StoreWithSet | Variant::StoreWithSetXx, Op::Swap { value, ttl_ms, .. }) => {
                Op::Set { value, ttl_ms }
            }
            (Variant::CountingTags, Op::Add { ttl_ms, .. }) if *key == **TAG_KEY => {
                Op::Increment { by: 0, ttl_ms }
            }
            (Variant::CountingTags, Op::Remove) if *key == **TAG_KEY => {
                Op::Increment { by: 1, ttl_ms: 0 }
            }
            _ => op,
        }
    }
}

impl Backend for World {
    fn run<'a>(&'a self, key: &'a [u8], op: Op<'a>) -> BoxFuture<'a, Result<Value>> {
        Box::pin(async move {
            // The cache's own tag never changes.
            if key.starts_with(b"~") && *key != **TAG_KEY {
                return self.server.apply(key, op);
            }
            step().await;
            let reply = self.apply(key, self.mutate(key, op))?;
            if self.has_near_cache && matches!(op, Op::Get { .. }) {
                step().await;
            }
            Ok(if let Value::Integer(count) = reply {
                Value::Bytes(count.to_string().into())
            } else {
                reply
            })
        })
    }

    fn scan<'a>(&'a self, prefix: &'a [u8], cursor: Cursor) -> BoxFuture<'a, Result<Page>> {
        self.server.scan(prefix, cursor)
    }

    fn tracks(&self) -> bool {
        self.has_near_cache
    }
}

/// Runs a scene in every order of its steps. Returns the number of runs, or an order that leaves
/// an outdated value.
pub(super) fn explore(
    variant: Variant,
    has_near_cache: bool,
    scene: impl Fn(&Arc<World>) -> Scene,
) -> Result<usize, Vec<usize>> {
    // Timers need a runtime, but it never runs, so none fires.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let (_context, server_clock) = (runtime.enter(), Local::new(""));
    let (mut orders, mut visited, mut runs) = (vec![Vec::new()], HashSet::new(), 0);
    'runs: while let Some(mut order) = orders.pop() {
        runs += 1;
        let server = Memory::new(server_clock.clone(), 4096);
        let world = Arc::new(World { variant, has_near_cache, server, state: Mutex::default() });
        let (actors, client, cache) = scene(&world);
        let mut actors: BTreeMap<usize, Actor> = actors.into_iter().enumerate().collect();
        actors.retain(|_, actor| actor.now_or_never().is_none());
        for at in 0.. {
            let Some(&first) = actors.keys().next() else { break };
            if at == order.len() {
                if !has_near_cache
                    && !visited.insert(State { actor: 0, ..world.state.lock().clone() })
                {
                    continue 'runs;
                }
                orders.extend(actors.keys().skip(1).map(|other| [&order[..], &[*other]].concat()));
                order.push(first);
            }
            world.state.lock().actor = order[at];
            world.state.lock().observe(None);
            actors.retain(|id, actor| *id != order[at] || actor.now_or_never().is_none());
        }
        world.deliver_pushes(&client, &cache);
        if finish(cache.get(&0)).is_some_and(|value| value != world.state.lock().source) {
            return Err(order);
        }
    }
    Ok(runs)
}
