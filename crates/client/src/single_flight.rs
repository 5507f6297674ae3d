//! Lets one task of the process work on a key while the others wait for its result.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The flights in progress.
pub(crate) struct Flights<T>(Mutex<HashMap<Box<[u8]>, Follower<T>>>);

/// The right to work on a key. If it is dropped without a result, a follower takes over.
pub(crate) struct Leader<T> {
    flights: Arc<Flights<T>>,
    key: Box<[u8]>,
    result: watch::Sender<Option<T>>,
}

#[derive(Clone)]
pub(crate) struct Follower<T>(watch::Receiver<Option<T>>);

impl<T: Clone> Flights<T> {
    pub(crate) fn new() -> Arc<Flights<T>> {
        Arc::new(Flights(Mutex::default()))
    }

    pub(crate) fn join(self: &Arc<Self>, key: &[u8]) -> Result<Leader<T>, Follower<T>> {
        let mut flights = self.0.lock();
        if let Some(follower) = flights.get(key) {
            return Err(follower.clone());
        }
        let (result, receiver) = watch::channel(None);
        flights.insert(key.into(), Follower(receiver));
        Ok(Leader { flights: self.clone(), key: key.into(), result })
    }

    /// Keeps later callers from joining the flight of a key, or any flight.
    pub(crate) fn detach(&self, key: Option<&[u8]>) {
        match key {
            Some(key) => drop(self.0.lock().remove(key)),
            None => self.0.lock().clear(),
        }
    }
}

impl<T> Leader<T> {
    pub(crate) fn follower(&self) -> Follower<T> {
        Follower(self.result.subscribe())
    }

    pub(crate) fn finish(self, result: T) {
        // Followers wake only when the flight is gone, so that none joins it again.
        let sender = self.result.clone();
        drop(self);
        sender.send_replace(Some(result));
    }
}

impl<T> Drop for Leader<T> {
    fn drop(&mut self) {
        let mut flights = self.flights.0.lock();
        if flights.get(&self.key).is_some_and(|it| it.0.same_channel(&self.result.subscribe())) {
            flights.remove(&self.key);
        }
    }
}

impl<T: Clone> Follower<T> {
    /// The leader's result; `None` if it was cancelled.
    pub(crate) async fn result(mut self) -> Option<T> {
        self.0.wait_for(Option::is_some).await.ok()?.clone()
    }
}
