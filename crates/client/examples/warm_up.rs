//! Warming: load the most requested keys before the application accepts requests.

mod support;

use crabcache_client::{BoxError, Cache, hours};
use support::Database;

/// Loads only what is missing, so processes that start together share the work. Unlike
/// `set_many`, it cannot overwrite a change that another process makes meanwhile.
async fn warm_up(
    stock: &Cache<u64, Option<u64>>,
    db: &Database,
    ids: &[u64],
) -> Result<(), BoxError> {
    for ids in ids.chunks(500) {
        let load = async |missing: Vec<u64>| {
            let mut rows = Vec::new();
            for id in missing {
                rows.push((id, db.clone().read(id).await?));
            }
            std::io::Result::Ok(rows)
        };
        stock.get_or_set_many(ids, load).await?;
        // Reading the values also copies them into the near cache.
        stock.get_many(ids).await;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let (client, db) = (support::client().await?, Database::default());
    db.clone().write(vec![(1, 10), (2, 20), (3, 30)]).await?;
    let stock = client.cache("bestseller").ttl(hours(1)).near_cache(1000).build();
    warm_up(&stock, &db, &[1, 2, 3]).await?;
    assert_eq!(stock.get(&2).await, Some(Some(20)));
    println!("{:?}", stock.stats());
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
