//! Write-through: change the database and the cache together.

mod support;

use crabcache_client::{BoxError, Cache, Preset};
use support::Database;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let (client, db) = (support::client().await?, Database::default());
    let prices: Cache<u64, u64> = client.cache("price").preset(Preset::QUERY).build();
    prices.write_through(&7, 499, async |price| db.clone().write(vec![(7, *price)]).await).await?;
    assert_eq!(prices.get(&7).await, Some(499));
    assert_eq!(db.read(7).await?, Some(499));
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
