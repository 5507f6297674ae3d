//! The interface between a worker and the commands about connections and the node. The worker runs
//! them through [`Sessions`] and knows none of them.

use super::Later;
use super::clients::Client;
use super::pipeline::pause::Pause;
use super::pipeline::transaction::Transaction;
use super::{Shared, Worker};
use crate::dispatch::{
    Answer, Caller, ClientSession, Origin, Reports, SessionCommand, command_index, uses_database,
};
use crate::limits::UNHEARD_MS_MAX;
use crate::messages::Tracked;
use bytes::Bytes;
use cluster::database::{Database, Numbering};
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_common::acl::{Context, Denial};
use crabcache_common::clock;
use crabcache_common::metrics::{CommandIndex, WorkerMetrics};
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::command::{Args, Time};
use crabcache_protocol::resp::{HangUp, Version, outcomes};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A connection as seen by its commands.
#[derive(Debug)]
pub struct Session {
    /// The connection as seen by others.
    pub client: Arc<Client>,
    /// Protocol version of its replies.
    pub version: Version,
    /// Whether the client has authenticated, or need not.
    pub authenticated: bool,
    /// Which replies it receives.
    pub replies: Replies,
    /// What it has queued and watches.
    pub transaction: Option<Box<Transaction>>,
    /// Its part in CLIENT TRACKING.
    pub tracked: Option<Box<Tracked>>,
    /// Index of its listener.
    pub entrance: u8,
    /// Whether commands for other nodes are forwarded.
    pub forwards: bool,
    /// The selected database.
    pub database: Database,
    /// The numbers under which its listener shows the databases.
    pub numbering: Numbering,
    /// Whether replicas may answer reads, because of READONLY or the listener.
    pub readonly: bool,
}

/// What becomes of a wait for a reply when the client hangs up. It may have closed only its sending
/// side, and still read.
pub(super) enum OnHangUp {
    /// The wait continues until the reply is there.
    Continue,
    /// The wait ends after [`HUNG_UP_MS_MAX`](crate::limits::HUNG_UP_MS_MAX).
    EndSoon,
    /// This is raised. The command then ends without a reply, unless a request that is on its way
    /// has taken something.
    Raise(HangUp),
}

/// A reply that is not available yet.
pub(super) struct Pending {
    pub(super) answer: Later,
    /// Whether the client wants it.
    pub(super) is_wanted: bool,
    pub(super) on_hang_up: OnHangUp,
    /// Whether all of it is fetched even if the client has hung up.
    pub(super) is_whole: bool,
    /// The commands that it answers, in order; empty if it answers only the last one.
    pub(super) commands: Vec<CommandIndex>,
    /// Number of commands that were answered.
    pub(super) answered: usize,
}

impl Pending {
    /// Ends a reply that nobody can receive any more. What has begun and must not stay half done is
    /// executed to its end.
    pub(super) async fn end(mut self) {
        if self.is_whole {
            let rest =
                async { while self.answer.next().await.is_some_and(|part| !part.is_empty()) {} };
            let _ = tokio::time::timeout(Duration::from_millis(UNHEARD_MS_MAX), rest).await;
        }
    }

    /// Counts the errors in the next part of the reply, which contains complete values.
    pub(super) fn count_errors(
        &mut self,
        part: &[u8],
        last: Option<&Spec>,
        to: &WorkerMetrics,
        database: Database,
    ) {
        let is_on_data = last.is_some_and(uses_database);
        let last = last.map_or(CommandIndex(0), command_index);
        for outcome in outcomes(part) {
            let command = self.commands.get(self.answered).copied().unwrap_or(last);
            self.answered += 1;
            if let Some(text) = outcome {
                to.error(text);
                to.failed(command);
                if is_on_data {
                    to.outcomes(database).error(text);
                }
            }
        }
    }
}

impl fmt::Debug for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").field("is_wanted", &self.is_wanted).finish_non_exhaustive()
    }
}

impl Session {
    /// Creates the session of a new connection.
    pub(super) fn new(client: Arc<Client>, entrance: u8, shared: &Shared) -> Session {
        let listener = shared.entrances.get(usize::from(entrance));
        let always = listener.is_some_and(|listener| listener.forwards);
        let numbering = listener.map(|listener| listener.numbering).unwrap_or_default();
        client.set_sentinel(listener.is_some_and(|listener| listener.is_sentinel));
        client.role.assume(entrance, shared);
        client.set_always_forwards(always);
        client.set_prefers_forwarding(always || shared.status.settings().forwards);
        if listener.is_some_and(|listener| listener.is_memcached) {
            client.speak_memcached();
        }
        let mut session = Session {
            client,
            version: Version::Resp2,
            authenticated: false,
            replies: Replies::On,
            transaction: None,
            tracked: None,
            entrance,
            forwards: false,
            database: numbering.zero,
            numbering,
            readonly: false,
        };
        session.select(numbering.zero);
        session.set_readonly(false, shared);
        session.reset_login(&shared.acl);
        if listener.is_some_and(|listener| listener.is_open) {
            // The session keeps the small limits of a client without a token.
            session.client.set_authenticated(true);
        }
        session
    }

    /// Selects a database. While a pinned one is selected, a connection forwards, and closes in an
    /// outage like that of a single Redis, unless its client can handle the cluster's errors.
    pub fn select(&mut self, database: Database) {
        let client = &self.client;
        let handles_errors =
            client.is_memcached() || client.is_stateless() || client.knows_cluster();
        client.set_closes_in_outage(database.is_pinned() && !handles_errors);
        self.database = database;
        self.forwards = self.client.prefers_forwarding() || database.is_pinned();
        self.client.set_database(self.numbering.shown(database).unwrap_or(0));
    }

    /// Applies READONLY or READWRITE. On a `local` or `replicated` listener, replicas answer reads
    /// in either case.
    pub(crate) fn set_readonly(&mut self, is_requested: bool, shared: &Shared) {
        let listener = shared.entrances.get(usize::from(self.entrance));
        self.readonly = is_requested || listener.is_some_and(|it| it.is_local || it.is_replicated);
    }

    /// Whether it serves the slots of its listener's own map, which other nodes may lead.
    pub(crate) fn has_own_slots(&self, shared: &Shared) -> bool {
        let listener = shared.entrances.get(usize::from(self.entrance));
        !self.forwards && listener.is_some_and(|listener| listener.has_own_slots())
    }

    /// Whether its client needs to hear of changes to keys that other nodes lead.
    pub(crate) fn uses_other_nodes(&self, shared: &Shared) -> bool {
        self.forwards || self.has_own_slots(shared)
    }

    /// Sets whether commands for other nodes are forwarded in database 0.
    pub fn prefer_forwarding(&mut self, forwards: bool) {
        self.client.set_prefers_forwarding(forwards);
        self.select(self.database);
    }

    /// The connection as the sender of its next commands.
    #[inline]
    pub(crate) fn caller(&self) -> Caller {
        let is_sentinel = self.client.is_sentinel();
        Caller {
            id: self.client.id,
            origin: Origin::Client,
            version: self.version,
            authenticated: self.authenticated || is_sentinel && self.client.is_authenticated(),
            user: self.client.user_id(),
            readonly: self.readonly,
            no_touch: self.client.is_no_touch(),
            only_subscribes: self.only_subscribes(),
            is_sentinel,
            is_replica: self.client.role.is_replica(),
            is_http: self.client.http_request.get().is_some(),
            reports: Reports::NONE,
            in_transaction: self.is_queueing(),
            forwards: self.forwards,
            entrance: self.entrance,
            database: self.database,
            numbering: self.numbering,
        }
    }

    /// Ends a transaction and all watches.
    pub(super) fn end_transaction(&mut self) {
        self.transaction = None;
        self.forget_caching();
    }

    /// Publishes what the connection has queued and watches, for CLIENT LIST.
    #[inline]
    pub fn show_transaction(&self) {
        self.client.show_transaction(self.transaction.as_deref());
    }

    /// The argument of CLIENT CACHING no longer counts.
    pub(super) fn forget_caching(&mut self) {
        if let Some(tracked) = &mut self.tracked {
            tracked.caching = None;
        }
    }

    /// Whether commands are queued for a transaction.
    pub(super) fn is_queueing(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.is_queueing())
    }

    /// Whether it may only change its subscriptions, because messages could not be told from
    /// replies.
    pub fn only_subscribes(&self) -> bool {
        self.client.is_subscriber() && self.version == Version::Resp2
    }

    /// Records a write to a group, here or on another node.
    #[inline]
    pub(super) fn note_write(&mut self, group: Group) {
        let words = self.client.wrote.get_or_init(Box::default);
        let number = usize::from(group.number());
        let (word, bit) = (&words[number / 64], 1 << (number % 64));
        let before = word.load(Ordering::Relaxed);
        if before & bit == 0 {
            word.store(before | bit, Ordering::Relaxed);
            if self.client.wrote_nanos.load(Ordering::Relaxed) == 0 {
                self.client.wrote_nanos.store(clock::monotonic_nanos(), Ordering::Relaxed);
            }
        }
    }

    /// Monotonic nanoseconds of the first write to the groups in [`Session::wrote`].
    pub fn wrote_nanos(&self) -> u64 {
        self.client.wrote_nanos.load(Ordering::Relaxed)
    }

    /// Records writes to these groups.
    pub(crate) fn note_writes(&mut self, groups: impl Iterator<Item = Group>) {
        groups.for_each(|group| self.note_write(group));
    }

    /// Groups written since [`Session::forget_writes`]; `None` if there are none.
    pub fn wrote(&self) -> Option<GroupSet> {
        self.client.written_groups()
    }

    /// Groups written before [`Session::forget_writes`]. A later WAIT may ask for more replicas of
    /// these writes, and WAITAOF for copies on disk.
    pub(crate) fn wrote_earlier(&self) -> GroupSet {
        self.client.wrote_earlier.lock().as_deref().cloned().unwrap_or_default()
    }

    /// Enough replicas have everything that the connection wrote.
    pub fn forget_writes(&mut self) {
        self.client.forget_writes();
    }

    /// Returns a function that does the same as [`Session::forget_writes`], for a later reply.
    pub fn forget_writes_later(&self) -> impl FnOnce() + Send + 'static {
        let client = self.client.clone();
        move || client.forget_writes()
    }

    /// Sets the future reply to the current command: one value in the protocol of the connection.
    /// The command must return [`Pause::Reply`].
    pub fn answer_later(&mut self, answer: impl Future<Output = Bytes> + Send + 'static) {
        self.answer_in_parts(Vec::new(), Box::pin(stream::once(answer)));
    }

    /// Like [`Session::answer_later`]. `after` runs once the reply was sent.
    pub fn answer_then(
        &mut self,
        answer: impl Future<Output = Bytes> + Send + 'static,
        after: impl FnOnce() + Send + 'static,
    ) {
        let after = stream::once(async { after() }).filter_map(|()| async { None });
        self.answer_in_parts(Vec::new(), Box::pin(stream::once(answer).chain(after)));
    }

    /// Sets what the current command waits for before it is executed again. The command must return
    /// [`Pause::Answer`].
    pub fn repeat_after(&mut self, wait: impl Future<Output = ()> + Send + 'static) {
        let no_reply = stream::once(wait).filter_map(|()| async { None });
        self.answer_in_parts(Vec::new(), Box::pin(no_reply));
    }

    /// Like [`Session::answer_later`], for a command that only waits. It ends soon after the client
    /// has hung up.
    pub fn answer_while_there(&mut self, answer: impl Future<Output = Bytes> + Send + 'static) {
        self.answer_later(answer);
        if let Some(pending) = &mut *self.client.pending.lock() {
            pending.on_hang_up = OnHangUp::EndSoon;
        }
    }

    /// Like [`Session::answer_in_parts`], for a command that waits for something to take. It is
    /// told by `hang_up` to take nothing more, since that would be lost.
    pub(super) fn answer_taker(
        &mut self,
        commands: Vec<CommandIndex>,
        answer: Later,
        hang_up: HangUp,
    ) {
        self.answer_in_parts(commands, answer);
        if let Some(pending) = &mut *self.client.pending.lock() {
            pending.on_hang_up = OnHangUp::Raise(hang_up);
        }
    }

    /// Like [`Session::answer_later`], for the replies to several commands.
    pub(crate) fn answer_in_parts(&mut self, commands: Vec<CommandIndex>, answer: Later) {
        let pending = Pending {
            answer,
            is_wanted: true,
            on_hang_up: OnHangUp::Continue,
            is_whole: false,
            commands,
            answered: 0,
        };
        *self.client.pending.lock() = Some(Box::new(pending));
    }

    /// Like [`Session::answer_in_parts`], for commands of which none may be left out, whether the
    /// client is there or not.
    pub(super) fn answer_as_a_whole(&mut self, commands: Vec<CommandIndex>, answer: Later) {
        self.answer_in_parts(commands, answer);
        if let Some(pending) = &mut *self.client.pending.lock() {
            pending.is_whole = true;
        }
    }

    /// Discards the future reply.
    pub(super) fn ignore_later(&mut self) {
        if let Some(pending) = &mut *self.client.pending.lock() {
            pending.is_wanted = false;
        }
    }

    /// Takes the future reply, if there is one.
    pub(super) fn take_later(&mut self) -> Option<Box<Pending>> {
        self.client.pending.lock().take()
    }
}

/// Which replies a client receives, set by CLIENT REPLY.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replies {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// All except the next one.
    SkipNext,
}

/// A command for the session, with its time and worker.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// What to do.
    pub op: SessionOp,
    /// Its row in the command table.
    pub spec: &'static Spec,
    /// Its arguments including names, whose number fits its arity.
    pub args: Args<'a>,
    /// Current time for deadlines.
    pub now: Time,
    /// The worker.
    pub worker: usize,
    /// Whether its reply may come later: not within a transaction or script.
    pub may_wait: bool,
}

impl Call<'_> {
    /// Current monotonic time in nanoseconds.
    pub fn nanos(&self) -> u64 {
        clock::monotonic_nanos()
    }
}

/// Executes commands about connections and the node.
pub trait Sessions: Send + Sync {
    /// Executes a command and writes its reply. Returns why the connection pauses after it, if it
    /// does.
    fn run(&self, call: &Call<'_>, session: &mut Session, out: &mut Answer<'_>) -> Option<Pause>;

    /// Records that the session's user was denied a command.
    fn note_denial(&self, denied: &Denied<'_>, session: &Session) {
        let _ = (denied, session);
    }

    /// Asks the primary of the selected pinned database whether it would refuse a command now.
    /// `None` unless it is another node and there is reason to think so.
    fn refusal_elsewhere(&self, spec: &Spec, session: &Session) -> Option<LaterRefusal> {
        let _ = (spec, session);
        None
    }
}

/// A command that a user may not run.
#[derive(Clone, Copy, Debug)]
pub struct Denied<'a> {
    /// Its row in the command table.
    pub spec: &'a Spec,
    /// What the user lacks.
    pub denial: &'a Denial<'a>,
    /// Where the command came from.
    pub context: Context,
    /// The worker.
    pub worker: usize,
}

/// The future error with which another node would refuse a command, if any.
pub type LaterRefusal = BoxFuture<'static, Option<String>>;

/// A session on its worker, as `dispatch` sees it.
pub(super) struct LocalClient<'a> {
    worker: &'a Worker,
    session: &'a mut Session,
}

impl Worker {
    /// Makes a session available to `dispatch`.
    #[inline]
    pub(super) fn client<'a>(&'a self, session: &'a mut Session) -> LocalClient<'a> {
        LocalClient { worker: self, session }
    }
}

impl ClientSession for LocalClient<'_> {
    fn address(&self) -> Option<SocketAddr> {
        Some(self.session.client.peer)
    }

    fn request_id(&self) -> Option<String> {
        self.session.client.request_id()
    }

    fn tracked(&self) -> Option<&Tracked> {
        self.session.tracked.as_deref()
    }

    #[inline]
    fn note_write(&mut self, group: Group) {
        self.session.note_write(group);
    }

    fn note_denial(&mut self, spec: &Spec, denial: &Denial<'_>, context: Context) {
        let denied = Denied { spec, denial, context, worker: self.worker.index };
        self.worker.sessions.note_denial(&denied, self.session);
    }

    fn run(
        &mut self,
        (spec, op, args): SessionCommand<'_>,
        now: Time,
        out: &mut Answer<'_>,
    ) -> bool {
        let call = Call { op, spec, args, now, worker: self.worker.index, may_wait: false };
        let pause = self.worker.sessions.run(&call, self.session, out);
        if pause.is_some() {
            self.session.take_later();
        }
        pause.is_none()
    }
}
