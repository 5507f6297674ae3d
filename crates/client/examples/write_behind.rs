//! Write-behind: cache at once, and save to the database in batches.

mod support;

use crabcache_client::{BoxError, hours, secs};
use support::Database;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let (client, db) = (support::client().await?, Database::default());
    let sink = db.clone();
    let views = client
        .cache("views")
        .ttl(hours(1))
        .build()
        .write_behind(move |batch| sink.clone().write(batch))
        .flush_interval(secs(1));
    for count in 1..=100 {
        views.set(count % 3, count).await?;
    }
    assert_eq!(views.get(&1).await, Some(100));
    views.flush().await?;
    assert_eq!(db.read(1).await?, Some(100));
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
