//! What the examples share: a client, and a stand-in for a slow database.

use crabcache_client::{CacheError, Client, millis};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Uses the server in `CRABCACHE_URL`, or else none.
pub(crate) async fn client() -> Result<Client, CacheError> {
    match std::env::var_os("CRABCACHE_URL") {
        Some(_) => Client::from_env().await,
        None => Ok(Client::in_memory()),
    }
}

#[derive(Clone, Default)]
pub(crate) struct Database(Arc<Mutex<BTreeMap<u64, u64>>>);

impl Database {
    pub(crate) async fn read(self, id: u64) -> io::Result<Option<u64>> {
        println!("database: read {id}");
        tokio::time::sleep(millis(20)).await;
        Ok(self.0.lock().get(&id).copied())
    }

    pub(crate) async fn write(self, rows: Vec<(u64, u64)>) -> io::Result<()> {
        println!("database: write {rows:?}");
        tokio::time::sleep(millis(20)).await;
        self.0.lock().extend(rows);
        Ok(())
    }
}
