//! The example of the README. It needs `crabcache demo`.

use crabcache_client::{BoxError, Cache, Client, minutes};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let client = Client::connect("redis://127.0.0.1:7201").await?;
    let users: Cache<u64, String> = client.cache("user").ttl(minutes(5)).near_cache(10_000).build();
    let query = async || Ok::<_, BoxError>("Ferris".to_owned()); // your database call
    println!("{}", users.get_or_set(&7, query).await?);
    Ok(())
}
