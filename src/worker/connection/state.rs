//! State of a connection between batches, including the effects of settings, pauses and
//! authentication. Knows no socket.

use crate::dispatch::{Caller, KeyRule, NodeFlags, Plan, Rules, Settings};
use crate::limits;
use crate::worker::Worker;
use crate::worker::pipeline::no_primary::Patience;
use crate::worker::pipeline::postponed::Postponed;
use crate::worker::pipeline::request::ForwardRequest;
use crate::worker::pipeline::throttled::RateLimits;
use crate::worker::scheduler::forward_window::WindowTicket;
use crate::worker::session::{Replies, Session};
use crabcache_common::acl::User;
use crabcache_engine::engine::Charge;
use crabcache_protocol::limits::BATCH_COMMANDS_MAX;
use crabcache_protocol::resp::{DecodeLimits, Decoder};
use std::rc::Rc;
use std::sync::Arc;

/// State of a connection between batches.
pub(crate) struct ConnectionState {
    pub(crate) decoder: Decoder,
    pub(crate) session: Session,
    /// A command that waits for the end of a pause or for a primary, and whose bytes cannot be
    /// decoded again.
    pub(crate) postponed: Option<Box<Postponed>>,
    /// The request that its last batch forwards, unless that continues in a future.
    pub(crate) forwarded: Option<Box<ForwardRequest>>,
    /// How long commands wait for a primary.
    pub(crate) patience: Patience,
    /// The last observed flags of [`NodeStatus`](crate::dispatch::NodeStatus).
    pub(crate) node_flags: NodeFlags,
    /// In a box, because few turns use it and connections should be small.
    pub(crate) rare: Box<RareState>,
    /// Commands that take longer are recorded.
    pub(crate) slow_nanos: u64,
    /// Which keys are accepted.
    rule: KeyRule,
    /// Unsent reply bytes at which no more commands are executed.
    pub(crate) output_max: usize,
    /// Whether each command is checked individually: before authentication, during a pause, after
    /// MULTI, among subscriptions, without replies, or without counting accesses.
    pub(crate) is_checked: bool,
    /// Most commands decoded together. Fewer after a command of the session, because that ends a
    /// batch.
    pub(crate) commands_max: u16,
    /// Milliseconds of its next wait for a shard that a script holds; they grow.
    pub(crate) locked_out_ms: u8,
    /// The size of its last reply from another node in KiB, as the estimate for the next one.
    reply_kib: u8,
    /// Whether the command that is held back is one that waits for something to take.
    pub(crate) holds_taker: bool,
    /// Whether its requests and replies are translated.
    pub(crate) is_memcached: bool,
    /// Whether its user or its address has a rate limit.
    pub(crate) is_limited: bool,
    /// Whether `rare` has a user.
    is_restricted: bool,
}

/// The part of a connection's state that the hot path does not read.
pub(crate) struct RareState {
    pub(crate) settings: Settings,
    /// Round of the log in which it last requested a wake-up.
    pub(crate) gate_round: u64,
    /// Its position in the queue of the worker's window for forwarded commands.
    pub(super) window_ticket: WindowTicket,
    /// The bytes of an incomplete command in that window, if it has waited in the queue.
    pub(super) admitted_command: Option<Charge>,
    /// When its current wait for a primary began, in monotonic nanoseconds.
    pub(crate) primary_wait_nanos: u64,
    /// Its user, unless that is unrestricted. Each batch clones the `Rc`, which unlike the shared
    /// `Arc` causes no traffic between cores.
    #[expect(clippy::redundant_allocation, reason = "the count of the `Rc` is not shared")]
    user: Option<Rc<Arc<User>>>,
    /// What it waits for while it is parked.
    pub(super) parked: Option<Box<super::parked::Parked>>,
    /// Set by the first command that has a rate limit.
    pub(crate) rate_limits: Option<Box<RateLimits>>,
    /// Whether the current requests of a rate-limited memcached client include one with `noreply`.
    /// That is assumed for those that were translated before the limit was set.
    pub(crate) has_silent_request: bool,
}

impl ConnectionState {
    /// Creates the state of a new connection.
    pub(crate) fn new(session: Session, settings: Settings) -> ConnectionState {
        let decoder = Decoder::new(DecodeLimits::UNAUTHENTICATED);
        let mut state = ConnectionState {
            decoder,
            is_memcached: session.client.is_memcached(),
            session,
            postponed: None,
            forwarded: None,
            patience: Patience::default(),
            node_flags: NodeFlags::default(),
            rare: Box::new(RareState {
                settings,
                gate_round: 0,
                window_ticket: WindowTicket::default(),
                admitted_command: None,
                primary_wait_nanos: 0,
                user: None,
                parked: None,
                rate_limits: None,
                has_silent_request: true,
            }),
            slow_nanos: settings.slow_nanos,
            rule: KeyRule::new(settings.validation),
            output_max: 0,
            is_checked: true,
            commands_max: 1,
            locked_out_ms: 1,
            reply_kib: 0,
            holds_taker: false,
            is_limited: false,
            is_restricted: false,
        };
        state.renew();
        state
    }

    /// Its user, unless that is unrestricted.
    #[inline]
    #[expect(clippy::redundant_allocation, reason = "the count of the `Rc` is not shared")]
    pub(crate) fn restricted_user(&self) -> Option<Rc<Arc<User>>> {
        if self.is_restricted { self.rare.user.clone() } else { None }
    }

    /// The sender of its next commands, and the rules for checking them.
    #[inline]
    pub(crate) fn caller<'u>(&self, user: Option<&'u User>) -> (Caller, Rules, Option<&'u User>) {
        (self.session.caller(), Rules { flags: self.node_flags, keys: self.rule }, user)
    }

    /// Computes the values that depend on settings, session and pause.
    #[cold]
    pub(crate) fn renew(&mut self) {
        let session = &self.session;
        let user = session.client.restricted_user();
        if user.as_ref().map(Arc::as_ptr) != self.rare.user.as_deref().map(Arc::as_ptr) {
            self.is_restricted = user.is_some();
            self.rare.user = user.map(Rc::new);
        }
        self.is_limited = session.client.rate().or(self.rare.settings.rate_per_address).is_some();
        if !self.is_limited {
            self.rare.rate_limits = None;
        }
        self.rule = KeyRule::new(self.rare.settings.validation);
        self.slow_nanos = self.rare.settings.slow_nanos;
        let (decode, output_max) = if session.authenticated {
            let value_bytes_max = self.rare.settings.validation.value_bytes_max();
            (DecodeLimits::authenticated(value_bytes_max), self.rare.settings.output_bytes_max)
        } else {
            (DecodeLimits::UNAUTHENTICATED, limits::OUTPUT_BYTES_MAX_UNAUTHENTICATED)
        };
        self.decoder.set_limits(decode);
        self.output_max = output_max;
        if self.is_memcached {
            self.output_max = output_max.min(limits::memcached::OUTPUT_BYTES_MAX);
        }
        let is_single = !session.authenticated
            || self.node_flags.restricts_commands()
            || session.replies != Replies::On
            || session.only_subscribes()
            || session.client.is_traced()
            || session.client.is_no_touch();
        self.is_checked = is_single || session.is_queueing();
        let only_queues = self.is_checked && !is_single;
        self.commands_max = if only_queues { limits::BATCH_QUEUED_MAX } else { 1 };
    }

    /// Adapts the number of commands that are decoded together to how the last batch ended: `last`
    /// is the last plan that it executed, and `may_be_whole` as in its `Progress`. With
    /// `expects_pause`, the next command will probably end its batch too.
    #[inline]
    pub(crate) fn pace(
        &mut self,
        last: Option<&Plan<'_>>,
        may_be_whole: bool,
        expects_pause: bool,
    ) {
        if let Some(plan @ Plan::Session { .. }) = last
            && (self.is_checked || !plan.keeps_session())
        {
            self.renew();
            if !self.is_checked && may_be_whole {
                // The next transaction may be there whole.
                self.commands_max = BATCH_COMMANDS_MAX as u16;
            }
        } else if expects_pause {
            self.commands_max = 1;
        } else if !self.is_checked {
            self.commands_max = (self.commands_max * 2).min(BATCH_COMMANDS_MAX as u16);
        }
    }

    /// Most bytes that may be kept of incomplete commands.
    pub(crate) fn query_max(&self) -> usize {
        if !self.session.authenticated {
            return limits::QUERY_BYTES_MAX_UNAUTHENTICATED;
        }
        // A single value of the largest size is always accepted.
        let decode = self.decoder.limits();
        let command_max = decode.bulk_bytes_max.max(decode.inline_bytes_max);
        self.rare.settings.query_bytes_max.max(command_max) + 2 * limits::READ_BYTES
    }

    /// Most bytes of commands that may be read while answers wait for the client.
    pub(crate) fn backlog_max(&self) -> usize {
        if self.session.authenticated { self.rare.settings.query_bytes_max } else { 0 }
    }

    /// Most bytes of a command, and the setting they come from.
    pub(crate) fn command_limit(&self) -> (usize, &'static str) {
        if !self.session.authenticated {
            return (limits::QUERY_BYTES_MAX_UNAUTHENTICATED, "before authentication");
        }
        let Settings { query_bytes_max, validation, .. } = self.rare.settings;
        let value_bytes_max = validation.value_bytes_max();
        if query_bytes_max < value_bytes_max {
            (value_bytes_max, "server.validation")
        } else {
            (query_bytes_max, "server.query_limit")
        }
    }

    /// Notes the length of a reply from another node.
    #[inline]
    pub(super) fn note_forwarded_reply(&mut self, bytes: usize) {
        self.reply_kib = u8::try_from(bytes / 1024).unwrap_or(u8::MAX);
    }

    /// That length, rounded down to KiB, and at most 255 KiB.
    #[inline]
    pub(super) fn last_reply_bytes(&self) -> usize {
        usize::from(self.reply_kib) * 1024
    }

    /// Restarts decoding at a command's first byte.
    #[cold]
    pub(crate) fn rewind(&mut self) {
        self.decoder = Decoder::new(self.decoder.limits());
    }

    /// Checks for changes that concern all connections.
    #[inline]
    pub(crate) fn look(&mut self, worker: &Worker) {
        let flags = worker.shared.status.flags();
        if flags != self.node_flags {
            (self.node_flags, self.locked_out_ms) = (flags, 1);
            self.rare.settings = worker.shared.status.settings();
            self.renew();
        }
    }
}
