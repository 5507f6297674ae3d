//! What other threads can see of a connection. Commands only update a few numbers in their own
//! connection's entry. Knows no command and no socket.

mod list;

pub use list::Clients;
pub(crate) use list::Entry;
pub(super) use list::Watching;

use super::connection::local::HttpRequest;
use super::connection::mail::Mail;
use super::login::Login;
use super::meter::Meter;
use super::pipeline::memcached::Translation;
use super::pipeline::transaction::Transaction;
use super::roles::ConnectionRole;
use super::scheduler::connections::Bell;
use super::session::Pending;
use super::timing::RequestTimer;
use crate::dispatch::Wakeup;
use crate::guard::AddressPermit;
use crate::messages::{Kind, Subscriber};
use crate::trace::TraceContext;
use cluster::group_set::GroupSet;
use crabcache_common::clock;
use crabcache_protocol::command::spec::{self, CommandId, Flag};
use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::sync::atomic::{
    AtomicBool, AtomicI32, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering,
};
use std::sync::{Arc, OnceLock};

/// A connection as seen by others. Only its own worker writes, and anyone can read.
#[derive(Debug)]
pub struct Client {
    /// Its ID, which is unique in the cluster, and not reused until its node restarts.
    pub id: u64,
    /// The client's address, as its proxy has reported it if there is one.
    pub peer: SocketAddr,
    /// The address it connected to.
    pub local: SocketAddr,
    /// File descriptor of the socket.
    pub fd: i32,
    /// The worker that serves it.
    worker: AtomicUsize,
    /// Monotonic nanoseconds when it connected.
    pub opened_nanos: u64,
    /// Names that the client has set.
    pub names: Mutex<Names>,
    pulse: Pulse,
    pub(super) timer: RequestTimer,
    pub(super) login: Login,
    authenticated: AtomicBool,
    changes_users: AtomicBool,
    waiting: AtomicBool,
    no_evict: AtomicBool,
    subscribed: AtomicBool,
    no_touch: AtomicBool,
    sentinel: AtomicBool,
    pub(super) role: ConnectionRole,
    always_forwards: AtomicBool,
    prefers_forwarding: AtomicBool,
    closes_in_outage: AtomicBool,
    closes_after_reply: AtomicBool,
    has_read_info: AtomicBool,
    knows_cluster: AtomicBool,
    proxied: AtomicBool,
    stateless: AtomicBool,
    event_stream: AtomicBool,
    memcached: AtomicBool,
    /// Counts the connection for its address, until it closes.
    permit: Mutex<Option<AddressPermit>>,
    certificate_names: OnceLock<Box<[String]>>,
    /// Set for a client of a Unix socket, whose addresses above are loopback with port 0.
    pub(super) unix_socket: OnceLock<Arc<str>>,
    is_lingering: AtomicBool,
    /// Set for a client of the REST API.
    pub(super) http_request: OnceLock<Arc<Mutex<HttpRequest>>>,
    pub(super) trace: Mutex<Option<Box<TraceContext>>>,
    traced: AtomicBool,
    /// The selected database, under the number that the client knows.
    database: AtomicU8,
    /// Number of commands queued since MULTI; -1 outside of a transaction.
    queued: AtomicI32,
    /// Number of watched keys.
    watched: AtomicU32,
    bell: Mutex<Option<Bell>>,
    /// What it receives without a request.
    pub(super) mail: Mutex<Option<Arc<Mail>>>,
    /// What it has subscribed to.
    pub subscriber: Mutex<Option<Box<Subscriber>>>,
    /// A reply that is not available yet. Stored here because it is rare and connections should be
    /// small.
    pub(super) pending: Mutex<Option<Box<Pending>>>,
    /// Blocked clients that its last command has woken. Stored here for the same reason.
    pub(super) wakeup: Mutex<Option<Wakeup>>,
    /// Its state as a memcached client, if it is one. Only its worker locks it.
    pub(super) translation: Mutex<Option<Box<Translation>>>,
    /// Groups that the connection wrote to and that no WAIT has confirmed yet, one bit for each.
    /// Stored here for the same reason, and only written by its worker.
    pub(super) wrote: OnceLock<Box<[AtomicU64; GroupSet::WORDS]>>,
    /// Monotonic nanoseconds of the first write to one of these groups; 0 if there are none.
    pub(super) wrote_nanos: AtomicU64,
    /// Groups that it wrote to before its last successful WAIT.
    pub(super) wrote_earlier: Mutex<Option<Box<GroupSet>>>,
}

/// Values that change while a connection is served, on a cache line of their own. With thousands of
/// connections, every additional line that a command touches is a cache miss.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Pulse {
    /// Monotonic nanoseconds when bytes were last received.
    pub heard_nanos: Meter,
    /// Monotonic nanoseconds when bytes were last sent, or when sending began.
    pub sent_nanos: Meter,
    /// Size of the unfinished command.
    pub query_bytes: Meter,
    /// Size of the unsent replies.
    pub output_bytes: Meter,
    /// Commands executed here.
    pub commands: Meter,
    /// Protocol version, 2 or 3.
    pub protocol: Meter,
    /// ID of the last command plus one; 0 if there was none.
    command: AtomicUsize,
    /// Whether the connection must end, whatever it is doing.
    ended: AtomicBool,
    held: AtomicBool,
    timed: AtomicBool,
    /// Whether messages wait.
    mail: AtomicBool,
    /// Whether it queues commands or watches keys.
    has_transaction: AtomicBool,
}

impl Deref for Client {
    type Target = Pulse;

    #[inline]
    fn deref(&self) -> &Pulse {
        &self.pulse
    }
}

/// Names that a client has set.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// CLIENT SETNAME.
    pub name: Vec<u8>,
    /// CLIENT SETINFO LIB-NAME.
    pub library: Vec<u8>,
    /// CLIENT SETINFO LIB-VER.
    pub library_version: Vec<u8>,
}

macro_rules! flag {
    ($get:ident, $set:ident, $field:ident, $doc:literal) => {
        #[doc = concat!("Whether ", $doc, ".")]
        pub fn $get(&self) -> bool {
            self.$field.load(Ordering::Relaxed)
        }

        #[doc = concat!("Notes whether ", $doc, ".")]
        pub fn $set(&self, yes: bool) {
            self.$field.store(yes, Ordering::Relaxed);
        }
    };
}

impl Client {
    fn new(id: u64, opening: Opening) -> Client {
        Client {
            id,
            peer: opening.peer,
            local: opening.local,
            fd: opening.fd,
            worker: AtomicUsize::new(opening.worker),
            opened_nanos: opening.nanos,
            names: Mutex::default(),
            pulse: Pulse::default(),
            timer: RequestTimer::default(),
            authenticated: AtomicBool::new(opening.authenticated),
            login: Login::default(),
            changes_users: AtomicBool::new(false),
            waiting: AtomicBool::new(false),
            no_evict: AtomicBool::new(false),
            subscribed: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            sentinel: AtomicBool::new(false),
            role: ConnectionRole::default(),
            always_forwards: AtomicBool::new(false),
            prefers_forwarding: AtomicBool::new(false),
            closes_in_outage: AtomicBool::new(false),
            closes_after_reply: AtomicBool::new(false),
            has_read_info: AtomicBool::new(false),
            knows_cluster: AtomicBool::new(false),
            proxied: AtomicBool::new(false),
            stateless: AtomicBool::new(false),
            event_stream: AtomicBool::new(false),
            memcached: AtomicBool::new(false),
            permit: Mutex::default(),
            certificate_names: OnceLock::new(),
            unix_socket: OnceLock::new(),
            is_lingering: AtomicBool::new(false),
            http_request: OnceLock::new(),
            trace: Mutex::new(None),
            traced: AtomicBool::new(false),
            database: AtomicU8::new(0),
            queued: AtomicI32::new(-1),
            watched: AtomicU32::new(0),
            bell: Mutex::default(),
            mail: Mutex::default(),
            subscriber: Mutex::default(),
            pending: Mutex::default(),
            wakeup: Mutex::default(),
            translation: Mutex::default(),
            wrote: OnceLock::new(),
            wrote_nanos: AtomicU64::new(0),
            wrote_earlier: Mutex::default(),
        }
    }

    /// Stands for a client of another node, which is in the list of that node.
    pub(super) fn of_other_node(worker: usize) -> Arc<Client> {
        let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let nanos = clock::monotonic_nanos();
        let opening =
            Opening { peer: nowhere, local: nowhere, fd: -1, worker, nanos, authenticated: true };
        Arc::new(Client::new(0, opening))
    }

    /// Whether it stands for a client of another node.
    pub(crate) fn is_of_other_node(&self) -> bool {
        self.id == 0
    }

    /// The groups with writes that no WAIT has confirmed; `None` if there are none.
    pub(super) fn written_groups(&self) -> Option<GroupSet> {
        let words = self.wrote.get()?;
        let word = |i: usize| words[i].load(Ordering::Relaxed);
        Some(GroupSet::from_words(std::array::from_fn(word))).filter(|groups| !groups.is_empty())
    }

    /// Enough replicas have everything that the connection wrote.
    pub(super) fn forget_writes(&self) {
        if let Some(groups) = self.written_groups() {
            let mut earlier = self.wrote_earlier.lock();
            let earlier = earlier.get_or_insert_default();
            **earlier = earlier.union(&groups);
        }
        let words = self.wrote.get().into_iter().flat_map(|words| words.iter());
        words.for_each(|word| word.store(0, Ordering::Relaxed));
        self.wrote_nanos.store(0, Ordering::Relaxed);
    }

    flag!(is_authenticated, set_authenticated, authenticated, "it may do more than authenticate");
    flag!(changes_users, set_changes_users, changes_users, "it awaits its own change of users");
    flag!(is_waiting, set_waiting, waiting, "it waits for a pause or a sleep to end");
    flag!(is_held, set_held, held, "its answers wait for the disk, not for it");
    flag!(is_timed, set_timed, timed, "it waits for the server, and its timer is running");
    flag!(is_subscriber, set_subscriber, subscribed, "it has subscribed to anything");
    flag!(is_no_evict, set_no_evict, no_evict, "CLIENT NO-EVICT is on");
    flag!(has_read_info, set_has_read_info, has_read_info, "it has sent INFO");
    flag!(knows_cluster, set_knows_cluster, knows_cluster, "it has sent CLIENT ROUTING");
    flag!(closes_in_outage, set_closes_in_outage, closes_in_outage, "an outage closes it");
    flag!(closes_after_reply, set_closes_after_reply, closes_after_reply, "it has killed itself");
    flag!(is_no_touch, set_no_touch, no_touch, "CLIENT NO-TOUCH is on");
    flag!(is_traced, set_traced, traced, "CLIENT TRACE applies to its next command");
    flag!(is_stateless, set_stateless, stateless, "it carries unrelated HTTP requests");
    flag!(is_event_stream, set_event_stream, event_stream, "it is an event stream of the API");
    flag!(is_memcached, set_memcached, memcached, "it speaks one of memcached's protocols");
    flag!(is_sentinel, set_sentinel, sentinel, "its listener is a Sentinel port");
    flag!(always_forwards, set_always_forwards, always_forwards, "its listener always forwards");
    flag!(
        prefers_forwarding,
        set_prefers_forwarding,
        prefers_forwarding,
        "it forwards in database 0"
    );

    /// Whether it comes through a proxy listener. A loopback address then earns no exemption.
    pub fn is_proxied(&self) -> bool {
        self.proxied.load(Ordering::Relaxed)
    }

    /// The names in its verified TLS certificate that can select a user; see `tls.users`.
    pub fn certificate_names(&self) -> &[String] {
        self.certificate_names.get().map_or(&[], |names| names)
    }

    /// The ID of its current request, if it is a client of the REST API.
    pub fn request_id(&self) -> Option<String> {
        self.http_request.get().map(|request| request.lock().id.clone())
    }

    /// The selected database, under the number that the client knows.
    pub fn database(&self) -> u8 {
        self.database.load(Ordering::Relaxed)
    }

    pub(super) fn set_database(&self, number: u8) {
        self.database.store(number, Ordering::Relaxed);
    }

    /// The worker that serves the connection.
    pub fn worker(&self) -> usize {
        self.worker.load(Ordering::Relaxed)
    }

    /// Number of commands queued since MULTI; -1 outside of a transaction.
    pub fn queued_commands(&self) -> i32 {
        self.queued.load(Ordering::Relaxed)
    }

    /// Number of keys that the connection watches.
    pub fn watched_keys(&self) -> u32 {
        self.watched.load(Ordering::Relaxed)
    }

    /// Publishes what the connection has queued and watches.
    #[inline]
    pub(super) fn show_transaction(&self, transaction: Option<&Transaction>) {
        if transaction.is_some() || self.has_transaction.load(Ordering::Relaxed) {
            let (queued, watched) = transaction.map_or((None, 0), Transaction::sizes);
            self.has_transaction.store(transaction.is_some(), Ordering::Relaxed);
            self.queued.store(queued.map_or(-1, |count| count as i32), Ordering::Relaxed);
            self.watched.store(watched as u32, Ordering::Relaxed);
        }
    }

    /// The last command.
    pub fn last_command(&self) -> Option<CommandId> {
        let number = self.command.load(Ordering::Relaxed).checked_sub(1)?;
        CommandId::all().nth(number)
    }

    /// Whether its last command is one that may block.
    pub(super) fn has_sent_blocking(&self) -> bool {
        self.last_command().is_some_and(|id| spec::by_id(id).flags.contains(Flag::Blocking))
    }

    /// Records a command.
    #[inline]
    pub fn set_last_command(&self, id: CommandId) {
        self.command.store(id.index() + 1, Ordering::Relaxed);
    }

    /// Ends the connection from outside, whatever it is doing.
    pub fn abort(&self) {
        let bell = self.bell.lock();
        if !self.pulse.ended.swap(true, Ordering::Relaxed)
            && let Some(bell) = &*bell
        {
            bell.ring();
        }
        if let Some(request) = self.http_request.get().filter(|_| self.is_event_stream()) {
            request.lock().stream_ended.notify_one();
        }
    }

    /// Stops counting the connection for its address.
    pub(super) fn release_address(&self) {
        *self.permit.lock() = None;
    }

    /// Asks the connection's worker to give it a turn.
    pub(super) fn ring(&self) {
        self.bell.lock().iter().for_each(Bell::ring);
    }

    /// Notes whether messages wait for the connection. If this is new, its worker is woken.
    pub(super) fn set_mail(&self, waits: bool) {
        if self.pulse.mail.swap(waits, Ordering::Relaxed) != waits
            && waits
            && let Some(bell) = &*self.bell.lock()
        {
            bell.ring();
        }
    }

    /// Whether messages wait for the connection.
    #[inline]
    pub(super) fn has_mail(&self) -> bool {
        self.pulse.mail.load(Ordering::Relaxed)
    }

    /// Number of its subscriptions of this kind.
    pub fn subscriptions(&self, kind: Kind) -> usize {
        self.subscriber.lock().as_ref().map_or(0, |subscriber| subscriber.count(kind))
    }

    /// Whether the connection was ended from outside.
    #[inline]
    pub fn is_ended(&self) -> bool {
        self.pulse.ended.load(Ordering::Relaxed)
    }

    /// Whether it has ended as far as the client can tell. The node may still discard its input.
    pub fn is_closed(&self) -> bool {
        self.is_ended() || self.is_lingering.load(Ordering::Relaxed)
    }

    /// Notes that its last reply was sent.
    pub(super) fn set_lingering(&self) {
        self.is_lingering.store(true, Ordering::Relaxed);
    }

    /// Sets how other threads reach the connection at its present worker.
    pub(super) fn set_bell(&self, now: Bell) {
        let mut bell = self.bell.lock();
        if self.is_ended() || self.has_mail() {
            now.ring();
        }
        *bell = Some(now);
    }
}

/// What is known about a connection when it opens.
#[derive(Clone, Copy, Debug)]
pub(super) struct Opening {
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
    pub(super) fd: i32,
    pub(super) worker: usize,
    pub(super) nanos: u64,
    pub(super) authenticated: bool,
}
