//! Commands that wait for a key of another node. That node answers at once. If there is nothing,
//! the client registers there, and the command is sent again when the node sends a notification.
//!
//! Where registering is not possible, the node is polled. A request cannot be called back, and what
//! it takes for a client that has hung up is lost. So polling uses EXISTS until it finds a key.

use super::blocked::Blocked;
use super::wait_keys::Wait;
use crate::dispatch::{Caller, Notice, Registration, RemoteWait, Shedding, Waiter, Wants, encoded};
use crate::limits::{HELD_MS_MAX, SHED_STEP_MS, WAIT_AGAIN_MS_MAX, WAIT_AGAIN_MS_MIN, WAIT_MS_MAX};
use crate::worker::Later;
use crate::worker::Shared;
use bytes::Bytes;
use cluster::slot::{Group, Slot};
use crabcache_common::acl::UserId;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::{Args, spec};
use crabcache_protocol::resp::{Forwarding, HangUp, Scope};
use futures_util::stream::{self, StreamExt};
use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A command that waits.
pub(crate) struct BlockedCommand {
    sender: Sender,
    hang_up: HangUp,
    spec: &'static spec::Spec,
    /// What is sent in turn until something is found: the command, or its parts for several groups.
    requests: Vec<Request>,
    /// See [`Wait::ends`].
    ends: Vec<(usize, usize)>,
    /// Its wait as CLIENT UNBLOCK finds it. The keys are at another node.
    blocked: Blocked,
}

/// A command on keys of one group.
struct Request {
    words: Vec<Bytes>,
    wait: RemoteWait,
    /// `None` before the first attempt, and while the keys are polled.
    registration: Option<Box<dyn Registration>>,
}

impl Request {
    fn new<'w>(
        words: impl Iterator<Item = &'w [u8]>,
        (group, names): (Group, &[&[u8]]),
        wants: Wants,
    ) -> Request {
        let wait = RemoteWait::new(group, names.iter().map(|&name| name.into()).collect(), wants);
        Request { words: words.map(Bytes::copy_from_slice).collect(), wait, registration: None }
    }

    /// Splits a command whose keys are in several slots. Only neighbours stay together, because the
    /// order of the keys is their priority.
    fn of_keys(args: Args<'_>, names: &[&[u8]], wants: Wants) -> Vec<Request> {
        let group = |name: &[u8]| Slot::of(name).group();
        let request = |names: &[&[u8]]| {
            let words = [args.get(0)].into_iter().chain(names.iter().copied());
            Request::new(words.chain([args.get(args.len() - 1)]), (group(names[0]), names), wants)
        };
        names.chunk_by(|one, next| group(one) == group(next)).map(request).collect()
    }

    fn scope(&self) -> Scope {
        Scope::Group(self.wait.group)
    }

    /// Whether a command that has found nothing may find something now. Registers the client if it
    /// is not registered. The error is the reply to polling.
    async fn is_due(&mut self, sender: &Sender, blank: &Forwarding) -> Result<bool, Bytes> {
        match self.registration.as_ref().map(|registration| registration.notice()) {
            Some(None) => return Ok(false),
            Some(Some(Notice::Ready)) => return Ok(true),
            Some(Some(Notice::Lost)) | None => self.registration = None,
        }
        let exchange = sender.shared.exchange();
        self.registration = exchange.and_then(|exchange| exchange.register_waiter(&self.wait));
        match self.registration {
            // The primary looks at the keys when it registers the client.
            Some(_) => Ok(false),
            None => self.has_source(sender, blank).await,
        }
    }

    /// Whether a key exists that the command takes elements from, or the error reply of EXISTS.
    /// Always true for streams, which keep their entries.
    async fn has_source(&self, sender: &Sender, blank: &Forwarding) -> Result<bool, Bytes> {
        const EXISTS: spec::CommandId = spec::id_of("exists");
        if !matches!(self.wait.keys.wants, Wants::Values | Wants::Members) {
            return Ok(true);
        }
        let mut words: Vec<&[u8]> = vec![b"exists"];
        words.extend(self.wait.keys.names.iter().map(|key| &key[..]));
        let blank = Forwarding { readonly: false, ..blank.clone() };
        let to = (spec::by_id(EXISTS), self.scope());
        match sender.send(&blank, to, words.into_iter()).next().await {
            Some(reply) if reply.starts_with(b"-") => Err(reply),
            reply => Ok(reply.as_deref() != Some(b":0\r\n")),
        }
    }
}

/// Whether a blocking command with this reply has found nothing.
pub(crate) fn is_nothing(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

impl BlockedCommand {
    /// Begins the wait of a command; `None` if it does not wait.
    pub(super) fn new(
        shared: &Arc<Shared>,
        (caller, closes_in_outage): (Caller, bool),
        (spec, args): (&'static spec::Spec, Args<'_>),
        scope: Scope,
    ) -> Option<BlockedCommand> {
        let wait = Wait::of(args)?;
        let requests = match scope {
            Scope::Keys => Request::of_keys(args, &wait.names, wait.wants),
            Scope::Group(group) => {
                vec![Request::new(args.iter(), (group, &wait.names), wait.wants)]
            }
            Scope::Everywhere => return None,
        };
        let (client, keys) = (Waiter::Forwarding(caller.id), wait.keys(caller.database));
        let blocked = Blocked::begin(shared, client, keys, wait.timeout_ms);
        let sender = Sender { shared: shared.clone(), caller, closes_in_outage };
        let hang_up = HangUp::default();
        Some(BlockedCommand { sender, hang_up, spec, requests, ends: wait.ends, blocked })
    }

    /// Raise it when the client hangs up.
    pub(super) fn hang_up(&self) -> HangUp {
        self.hang_up.clone()
    }

    /// For a command on one slot, whether it may be sent now and unchanged.
    pub(super) fn begins_with_command(&self) -> bool {
        self.ends.is_empty() && !self.sender.gets_no_jobs()
    }

    /// The reply to the command. `sent` yields the reply to its first request, if the caller has
    /// made that request.
    pub(super) fn replies(self, sent: Option<Later>) -> Later {
        let first_and_rest = stream::once(self.found(sent));
        Box::pin(first_and_rest.flat_map(|(first, rest)| stream::iter(first).chain(rest)))
    }

    /// Sends the command until the reply is something, or the wait is over. There is no reply if
    /// the client has hung up.
    async fn found(mut self, mut sent: Option<Later>) -> (Option<Bytes>, Later) {
        let sender = self.sender.clone();
        let blank = Forwarding::new(sender.caller.version, sender.caller.readonly);
        let blank = Forwarding { hang_up: Some(self.hang_up()), ..blank };
        for (id, key) in std::mem::take(&mut self.ends) {
            self.requests[0].words[id] = self.end_of(&sender, &blank, key).await;
        }
        let whole = |reply| -> (_, Later) { (reply, Box::pin(stream::empty())) };
        let (mut step, mut is_again) = (WAIT_AGAIN_MS_MIN, false);
        let mut users = sender.shared.acl.generation();
        loop {
            // After a change of the users the command is sent at once, so that it is checked again.
            is_again &= std::mem::replace(&mut users, sender.shared.acl.generation()) == users;
            'requests: for i in 0..self.requests.len() {
                while sent.is_none() && sender.gets_no_jobs() {
                    // Its turn passes to the clients of other nodes.
                    self.requests[i].registration = None;
                    match self.cut_short(&blank) {
                        Break(reply) => return whole(reply),
                        Continue(()) if is_again => continue 'requests,
                        // A timeout would report keys as empty that were never read, so the
                        // command waits until its connection is closed.
                        Continue(()) => sleep(Duration::from_millis(SHED_STEP_MS)).await,
                    }
                }
                if is_again {
                    let is_due = self.requests[i].is_due(&sender, &blank).await;
                    match (is_due, self.cut_short(&blank)) {
                        (_, Break(reply)) => return whole(reply),
                        (Err(error), Continue(())) => return whole(Some(error)),
                        (Ok(false), Continue(())) => continue,
                        (Ok(true), Continue(())) => {}
                    }
                }
                let request = &self.requests[i];
                let words = request.words.iter().map(|word| &word[..]);
                let send = || sender.send(&blank, (self.spec, request.scope()), words);
                let mut later = sent.take().unwrap_or_else(send);
                let first = sender.first_part(&mut later).await;
                if !first.as_deref().is_some_and(is_nothing) {
                    return (first, later);
                }
                if let Break(reply) = self.cut_short(&blank) {
                    return whole(reply);
                }
                // The primary may not have received a change of the users yet.
                if let Some(text) = sender.shared.denial_of(sender.caller, &request.words) {
                    return whole(Some(encoded(blank.version, |out| out.error(&text))));
                }
                if let Some(registration) = &request.registration {
                    registration.renew();
                }
            }
            if let Some(reply) = self.blocked.timed_out(blank.version) {
                return whole(Some(reply));
            }
            if std::mem::replace(&mut is_again, true) {
                self.pause(&blank, &mut step).await;
            }
        }
    }

    /// Waits for a notification or the end of the wait. If any keys are polled, it waits for at
    /// most `step` milliseconds, which grow.
    async fn pause(&self, blank: &Forwarding, step: &mut u64) {
        let registrations = || self.requests.iter().map(|request| request.registration.as_ref());
        let longest = match registrations().any(|registration| registration.is_none()) {
            true => std::mem::replace(step, (2 * *step).min(WAIT_AGAIN_MS_MAX)),
            false => WAIT_MS_MAX,
        };
        // A hang-up needs no waker: the connection notices it in this task and then polls this.
        let noticed = poll_fn(|cx| {
            let has_notice = registrations().flatten().any(|one| one.poll_notice(cx).is_ready());
            if has_notice || blank.is_abandoned() { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::select! {
            () = noticed => {}
            () = self.blocked.pause(Duration::from_millis(longest)) => {}
        }
    }

    /// Whether the wait ends before its time, and with what reply.
    fn cut_short(&self, blank: &Forwarding) -> ControlFlow<Option<Bytes>> {
        if blank.is_abandoned() {
            return Break(None);
        }
        self.blocked.unblocked(blank.version).map_or(Continue(()), |reply| Break(Some(reply)))
    }

    /// The ID of a stream's last entry.
    async fn end_of(&self, sender: &Sender, blank: &Forwarding, key: usize) -> Bytes {
        const XREVRANGE: spec::CommandId = spec::id_of("xrevrange");
        let request = &self.requests[0];
        let words: [&[u8]; 6] = [b"xrevrange", &request.words[key], b"+", b"-", b"count", b"1"];
        let to = (spec::by_id(XREVRANGE), request.scope());
        let reply = sender.send(blank, to, words.into_iter()).next().await.unwrap_or_default();
        // One entry, of two parts, of which the first is its ID.
        let id = reply.strip_prefix(b"*1\r\n*2\r\n$").and_then(|rest| {
            rest.split(|byte| *byte == b'\n').nth(1).map(|line| line.trim_ascii_end())
        });
        Bytes::copy_from_slice(id.unwrap_or(b"0-0"))
    }
}

/// Forwards requests for one client.
#[derive(Clone)]
struct Sender {
    shared: Arc<Shared>,
    caller: Caller,
    closes_in_outage: bool,
}

impl Sender {
    /// Whether this is a client of a pinned database that the node is about to disconnect.
    fn gets_no_jobs(&self) -> bool {
        self.closes_in_outage && self.shared.status.flags().shedding() >= Shedding::NoJobs
    }

    /// Waits for the start of a reply. The client's invalidations stay behind it, unless the
    /// primary is so slow that the client would keep using stale values.
    async fn first_part(&self, reply: &mut Later) -> Option<Bytes> {
        if let Some(_hold) = self.shared.tracking.hold(self.caller.id)
            && let Ok(part) = timeout(Duration::from_millis(HELD_MS_MAX), reply.next()).await
        {
            return part;
        }
        reply.next().await
    }

    fn send<'w>(
        &self,
        blank: &Forwarding,
        (spec, scope): (&'static spec::Spec, Scope),
        words: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
    ) -> Later {
        let mut forwarding = blank.clone();
        forwarding.add(spec, scope, words);
        // The client never sees the replies to the other commands, and needs no right to them.
        let is_own = spec.flags.contains(spec::Flag::Blocking);
        let caller =
            Caller { user: if is_own { self.caller.user } else { UserId::NODE }, ..self.caller };
        self.shared.forward(caller, forwarding)
    }
}
