//! The list of connections, for CLIENT LIST and KILL, timeouts, and the limit on clients. It
//! changes only when a connection opens, closes or moves to another worker.

use super::{Client, Opening};
use crate::guard::AddressPermit;
use crate::worker::client_ids::ClientIds;
use crate::worker::connection::local::HttpRequest;
use cluster::node::NodeId;
use crabcache_common::limits;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

type ById = BTreeMap<u64, Arc<Client>>;

/// A client's place in the list, which is released on drop, whether the connection is on a worker
/// or between two.
#[derive(Debug)]
pub(crate) struct Entry {
    clients: Arc<Clients>,
    client: Arc<Client>,
}

impl Entry {
    /// Records how the client has connected, before its first command.
    pub(in crate::worker) fn set_origin(
        &self,
        permit: Option<AddressPermit>,
        is_proxied: bool,
        certificate_names: Vec<String>,
        request: Option<Arc<Mutex<HttpRequest>>>,
    ) {
        if let Some(request) = request {
            request.lock().client = Arc::downgrade(&self.client);
            let _ = self.client.http_request.set(request);
        }
        *self.client.permit.lock() = permit;
        self.client.proxied.store(is_proxied, Ordering::Relaxed);
        let _ = self.client.certificate_names.set(certificate_names.into());
    }

    /// The client.
    pub(in crate::worker) fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// Moves the client to the list of another worker.
    pub(in crate::worker) fn transfer(&self, to: usize) {
        self.clients.transfer(&self.client, to);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // These refer to the client in turn.
        drop(self.client.subscriber.lock().take());
        if let Some(mail) = self.client.mail.lock().take() {
            mail.close();
        }
        self.client.release_address();
        self.client.release_user();
        self.clients.close(&self.client);
    }
}

/// All connections, by worker.
#[derive(Debug)]
pub struct Clients {
    ids: ClientIds,
    count: AtomicUsize,
    by_worker: Box<[Mutex<ById>]>,
    /// Event streams have no worker, and their own limit instead of `server.max_clients`.
    streams: Mutex<ById>,
    watching: Watching,
}

/// Each client that watches keys holds a reference.
pub(in crate::worker) type Watching = Arc<()>;

impl Clients {
    /// Creates empty lists for this number of workers. `node` is `None` without a cluster.
    pub fn new(workers: usize, node: Option<NodeId>) -> Clients {
        Clients {
            ids: ClientIds::new(node),
            count: AtomicUsize::new(0),
            by_worker: (0..workers).map(|_| Mutex::default()).collect(),
            streams: Mutex::default(),
            watching: Watching::default(),
        }
    }

    /// Number of connections, without event streams.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// All connections in order of arrival. Each is included once, even if it is moving to another
    /// worker.
    pub fn all(&self) -> Vec<Arc<Client>> {
        let mut all: Vec<_> =
            self.lock_all().iter().flat_map(|clients| clients.values().cloned()).collect();
        all.extend(self.streams.lock().values().cloned());
        all.sort_unstable_by_key(|client| client.id);
        all
    }

    /// The connection with this ID, unless it is an event stream.
    pub(crate) fn find(&self, id: u64) -> Option<Arc<Client>> {
        self.lock_all().iter().find_map(|clients| clients.get(&id).cloned())
    }

    /// Number of clients that watch keys.
    pub fn watching(&self) -> usize {
        Arc::strong_count(&self.watching) - 1
    }

    /// Counts a client as one that watches keys, until the result is dropped.
    pub(in crate::worker) fn count_watching(&self) -> Watching {
        self.watching.clone()
    }

    /// Locks the lists of all workers, in ascending order like `transfer`.
    fn lock_all(&self) -> Vec<MutexGuard<'_, ById>> {
        self.by_worker.iter().map(Mutex::lock).collect()
    }

    /// Connections of a worker to which `judge` objects.
    pub(in crate::worker) fn late<Reason>(
        &self,
        worker: usize,
        judge: impl Fn(&Client) -> Option<Reason>,
    ) -> Vec<(Arc<Client>, Reason)> {
        let clients = self.by_worker[worker].lock();
        clients.values().filter_map(|c| judge(c).map(|reason| (c.clone(), reason))).collect()
    }

    /// Whether any client of this worker matches.
    pub(in crate::worker) fn any(&self, worker: usize, matches: impl Fn(&Client) -> bool) -> bool {
        self.by_worker[worker].lock().values().any(|client| matches(client))
    }

    /// Accepts a client unless there are already `clients_max`.
    pub(in crate::worker) fn open(
        self: &Arc<Self>,
        opening: Opening,
        clients_max: usize,
    ) -> Option<Entry> {
        let room = |n: usize| (n < clients_max.min(limits::CLIENTS_MAX)).then_some(n + 1);
        self.count.try_update(Ordering::Relaxed, Ordering::Relaxed, room).ok()?;
        let entry = self.new_entry(opening);
        self.by_worker[opening.worker].lock().insert(entry.client.id, entry.client.clone());
        Some(entry)
    }

    /// Adds an event stream.
    pub(in crate::worker) fn open_stream(self: &Arc<Self>, opening: Opening) -> Entry {
        let entry = self.new_entry(opening);
        entry.client.set_event_stream(true);
        self.streams.lock().insert(entry.client.id, entry.client.clone());
        entry
    }

    fn new_entry(self: &Arc<Self>, opening: Opening) -> Entry {
        let client = Arc::new(Client::new(self.ids.next(), opening));
        client.heard_nanos.set(opening.nanos);
        client.protocol.set(2);
        Entry { clients: self.clone(), client }
    }

    /// Moves a client to the list of another worker. Called only by its entry.
    fn transfer(&self, client: &Arc<Client>, to: usize) {
        let from = client.worker.swap(to, Ordering::Relaxed);
        if from == to {
            return;
        }
        let (low, high) = (from.min(to), from.max(to));
        // Lock both lists in ascending order, so that someone who reads all lists sees the client
        // once.
        let mut low_clients = self.by_worker[low].lock();
        let mut high_clients = self.by_worker[high].lock();
        let (old, new) = if from < to {
            (&mut low_clients, &mut high_clients)
        } else {
            (&mut high_clients, &mut low_clients)
        };
        if let Some(known) = old.remove(&client.id) {
            new.insert(client.id, known);
        }
    }

    /// Removes a client whose connection has ended. Called only by its entry.
    fn close(&self, client: &Client) {
        if client.is_event_stream() {
            self.streams.lock().remove(&client.id);
        } else if self.by_worker[client.worker()].lock().remove(&client.id).is_some() {
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Clients, Opening};
    use crate::worker::clients::Pulse;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    fn opening(worker: usize) -> Opening {
        let addr = "127.0.0.1:1".parse().expect("an address");
        Opening { peer: addr, local: addr, fd: 3, worker, nanos: 7, authenticated: true }
    }

    #[test]
    fn what_a_command_touches_is_one_cache_line() {
        assert_eq!((align_of::<Pulse>(), size_of::<Pulse>()), (64, 64));
    }

    #[test]
    fn clients_come_and_go_and_are_bounded() {
        let clients = Arc::new(Clients::new(2, None));
        let a = clients.open(opening(1), 2).expect("room");
        let _b = clients.open(opening(0), 2).expect("room");
        assert!(clients.open(opening(0), 2).is_none());
        let ids = || clients.all().iter().map(|c| c.id).collect::<Vec<_>>();
        assert_eq!((ids(), clients.count()), (vec![1, 2], 2));
        drop(a);
        assert_eq!((ids(), clients.count()), (vec![2], 1));
        assert_eq!(clients.open(opening(0), 2).expect("room").client().id, 3);
    }

    #[test]
    fn who_moves_is_seen_once() {
        let clients = Arc::new(Clients::new(3, None));
        let entry = clients.open(opening(0), 9).expect("room");
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                (0..30_000).for_each(|i| entry.transfer([2, 0, 1][i % 3]));
                done.store(true, Ordering::Relaxed);
            });
            while !done.load(Ordering::Relaxed) {
                assert_eq!(clients.all().len(), 1);
            }
        });
        drop(entry);
        assert_eq!((clients.all().len(), clients.count()), (0, 0));
    }
}
