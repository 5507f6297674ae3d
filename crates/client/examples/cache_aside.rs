//! Cache-aside: load on a miss, and remove after a change.

mod support;

use crabcache_client::{BoxError, Cache, Preset};
use support::Database;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let (client, db) = (support::client().await?, Database::default());
    let stock: Cache<u64, Option<u64>> = client.cache("stock").preset(Preset::QUERY).build();
    for count in [10, 9] {
        db.clone().write(vec![(7, count)]).await?;
        stock.remove(&7).await?;
        // Three requests cause one read.
        let request = || stock.get_or_set(&7, || db.clone().read(7));
        assert_eq!(
            tokio::try_join!(request(), request(), request())?,
            (Some(count), Some(count), Some(count))
        );
    }
    assert_eq!(stock.stats().loads, 2);
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
