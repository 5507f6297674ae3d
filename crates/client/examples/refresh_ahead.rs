//! Refresh-ahead: reload a value in the background before it expires.

mod support;

use crabcache_client::{BoxError, millis, secs};
use support::Database;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let (client, db) = (support::client().await?, Database::default());
    let source = db.clone();
    let rates = client
        .cache("rate")
        .ttl(secs(1))
        .refresh_ahead(millis(700))
        .loader(move |id| source.clone().read(id));
    db.clone().write(vec![(7, 108)]).await?;
    rates.remove(&7).await?;
    assert_eq!(rates.load(&7).await?, Some(108));

    // None of these calls waits for the database.
    db.write(vec![(7, 109)]).await?;
    while rates.load(&7).await? != Some(109) {
        tokio::time::sleep(millis(50)).await;
    }
    println!("{:?}", rates.stats());
    Ok(())
}

#[test]
fn runs() {
    main().unwrap();
}
