//! Client CPU per read, beside moka and redis-rs. The argument is the URL of a cluster's node.

use crabcache_client::{BoxError, Cache, Client, hours};
use redis::AsyncCommands;
use std::hint::black_box;
use tokio::task::JoinSet;

const ROUNDS: usize = 7;
const KEYS: u64 = 10_000;
const NEAR_READS: u64 = 2_000_000;
const REMOTE_READS: u64 = 100_000;
const TASKS: u64 = 50;

fn key(i: u64) -> u64 {
    i * 7919 % KEYS
}

/// Nanoseconds of this thread's CPU per read. All tasks run on it.
async fn measure(reads: u64, work: impl Future) -> Result<u64, BoxError> {
    let cpu = || -> Result<u64, BoxError> {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat")?;
        Ok(text.split(' ').next().unwrap_or_default().parse()?)
    };
    let before = cpu()?;
    work.await;
    Ok((cpu()? - before) / reads)
}

async fn near(read: impl AsyncFn(u64) -> Option<u64>) -> Result<u64, BoxError> {
    measure(NEAR_READS, async {
        for i in 0..NEAR_READS {
            assert_eq!(read(black_box(key(i))).await, Some(key(i)));
        }
    })
    .await
}

async fn remote<F: Future<Output = ()> + Send + 'static>(
    task: impl Fn(Vec<u64>) -> F,
) -> Result<u64, BoxError> {
    let keys = |first| (first..REMOTE_READS).step_by(TASKS as usize).map(key).collect();
    measure(REMOTE_READS, (0..TASKS).map(keys).map(task).collect::<JoinSet<()>>().join_all()).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let url = std::env::args().nth(1).ok_or("usage: crabcache-client-bench redis://HOST:PORT")?;
    let client = Client::connect(&url).await?;
    let numbers: Cache<u64, u64> =
        client.cache("near").ttl(hours(1)).near_cache(2 * KEYS as usize).build();
    let texts: Cache<u64, String> = client.cache("ours").ttl(hours(1)).build();
    let moka = moka::future::Cache::builder().max_capacity(2 * KEYS).time_to_live(hours(1)).build();
    let mut redis = redis::cluster::ClusterClient::new([url])?.get_async_connection().await?;
    let text = "v".repeat(128);
    for key in 0..KEYS {
        numbers.try_set(&key, key).await?;
        texts.try_set(&key, &text).await?;
        moka.insert(key, key).await;
        let () = redis.set_ex(format!("peer:{key}"), &text, 3600).await?;
    }
    numbers.get_many(&(0..KEYS).collect::<Vec<_>>()).await;
    let ours = |keys: Vec<u64>| {
        let texts = texts.clone();
        async move {
            for key in keys {
                assert!(texts.get(&key).await.is_some());
            }
        }
    };
    let theirs = |keys: Vec<u64>| {
        let mut redis = redis.clone();
        async move {
            for key in keys {
                assert!(redis.get::<_, String>(format!("peer:{key}")).await.is_ok());
            }
        }
    };
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push([
            near(async |key| numbers.get(&key).await).await?,
            near(async |key| moka.get(&key).await).await?,
            remote(ours).await?,
            remote(theirs).await?,
        ]);
    }
    println!("CPU per read, ns\tmedian\tmin\tmax");
    for (i, name) in ["near cache", "moka", "cluster get", "redis-rs"].iter().enumerate() {
        rounds.sort_by_key(|round| round[i]);
        println!("{name}\t{}\t{}\t{}", rounds[ROUNDS / 2][i], rounds[0][i], rounds[ROUNDS - 1][i]);
    }
    Ok(())
}
