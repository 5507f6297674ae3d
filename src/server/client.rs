//! CLIENT: inspects and controls connections, for their owners and for administrators.

use super::Server;
use super::client_filter::Filter;
use super::handshake::{CLIENT_NAMES, name_error};
use super::remote_clients::{ClientQuery, OtherNodes};
use super::tracking;
use crate::dispatch::{Answer, PausedCommands, encoded};
use crate::limits::clients::CLIENT_FILTER_BYTES_MAX;
use crate::messages::{Kind, Tracker, Tracking, Who};
use crate::trace::TraceContext;
use crate::worker::{Call, Client, Pause, Replies, Session};
use crabcache_common::acl::DEFAULT_USER;
use crabcache_common::clock;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::introspect;
use crabcache_protocol::command::parse::{self, number};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::ClientOp;
use futures_util::FutureExt;
use std::fmt::Write;

impl Server {
    /// Executes a subcommand of CLIENT.
    pub(super) fn client(
        &self,
        op: ClientOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let args = call.args.from(2);
        session.show_transaction();
        match op {
            ClientOp::Help => introspect::help(call.spec, out),
            ClientOp::Id => out.integer(id(&session.client)),
            ClientOp::Info => {
                out.verbatim(&line(&session.client, &self.shared.tracking, call.nanos()));
            }
            ClientOp::List => return self.client_list(args, session, out),
            ClientOp::GetName => match session.client.names.lock().name.as_slice() {
                [] => out.null(),
                name => out.bulk(name),
            },
            ClientOp::SetName => set_name(args.get(0), session, out),
            ClientOp::SetInfo => set_info(args, session, out),
            ClientOp::Kill => return self.client_kill(args, session, out),
            ClientOp::Pause => self.pause(args, out),
            ClientOp::Unpause => {
                self.shared.status.resume();
                out.simple("OK");
            }
            ClientOp::NoEvict => switch(args.get(0), out, |on| session.client.set_no_evict(on)),
            ClientOp::NoTouch => switch(args.get(0), out, |on| session.client.set_no_touch(on)),
            ClientOp::Routing => match routing(args.get(0), session) {
                Ok(()) => return self.confirm_tracking_scope(call.may_wait, session, out),
                Err(text) => out.error(text),
            },
            ClientOp::Trace => match TraceContext::parse(args.get(0)) {
                Some(parent) => {
                    session.client.set_trace(self.shared.tracer.is_on().then_some(parent));
                    out.simple("OK");
                }
                None => out.error("ERR invalid traceparent: expected 00-TRACE_ID-SPAN_ID-FLAGS"),
            },
            ClientOp::Reply => reply(args.get(0), session, out),
            ClientOp::Unblock => return self.unblock(call.args, session, out),
            ClientOp::Tracking => return self.tracking(args, call.may_wait, session, out),
            ClientOp::TrackingInfo => self.tracking_info(session, out),
            ClientOp::Caching => tracking::caching(args.get(0), session, out),
            ClientOp::GetRedir => out.integer(tracking::redirect(session.tracked.as_deref())),
        }
        None
    }

    /// Adds the other nodes whose clients a filter may select, if the connection sees them.
    fn with_other_nodes(
        &self,
        filter: Filter,
        args: Args<'_>,
        session: &Session,
    ) -> Result<(Filter, Option<OtherNodes>), String> {
        let others = self.other_nodes(session, |node| filter.may_select_on(node));
        let bytes: usize = args.iter().map(<[u8]>::len).sum();
        if others.is_some() && bytes > CLIENT_FILTER_BYTES_MAX {
            return Err("ERR the filter is too long to be sent to other nodes".into());
        }
        Ok((filter, others))
    }

    fn client_list(
        &self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let parsed = Filter::for_list(args, session.client.id, &self.shared.acl)
            .and_then(|filter| self.with_other_nodes(filter, args, session));
        let (filter, others) = parsed.map_err(|text| out.error(&text)).ok()?;
        let own = self.list_clients(&filter, usize::MAX).unwrap_or_default();
        let Some(others) = others else {
            out.verbatim(&own);
            return None;
        };
        let version = session.version;
        session.answer_later(others.list(filter, self.client_lists.clone()).map(move |theirs| {
            encoded(version, |out| match theirs {
                Ok(theirs) => out.verbatim(&(own + &theirs)),
                Err(text) => out.error(text),
            })
        }));
        Some(Pause::Reply)
    }

    /// The lines of this node's selected clients; `None` if they are longer than `bytes_max`.
    pub(super) fn list_clients(&self, filter: &Filter, bytes_max: usize) -> Option<String> {
        let (tracking, now) = (&self.shared.tracking, clock::monotonic_nanos());
        let clients = self.shared.clients.all();
        let mut shown = clients.iter().filter(|client| filter.selects(client, tracking, now));
        shown.try_fold(String::new(), |lines, client| {
            Some(lines + &line(client, tracking, now)).filter(|lines| lines.len() <= bytes_max)
        })
    }

    fn client_kill(
        &self,
        args: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (own, version, is_address) = (session.client.id, session.version, args.len() == 1);
        let parsed = Filter::for_kill(args, own, &self.shared.acl)
            .and_then(|filter| self.with_other_nodes(filter, args, session));
        let (filter, others) = parsed.map_err(|text| out.error(&text)).ok()?;
        // A client that kills its own connection gets a reply first.
        let (here, includes_own) = self.kill_clients(&filter, Some(own));
        let write = move |killed: usize, out: &mut dyn ReplyWriter| match (is_address, killed) {
            (true, 0) => out.error("ERR No such client"),
            (true, _) => out.simple("OK"),
            (false, _) => out.integer(i64::try_from(killed).unwrap_or(i64::MAX)),
        };
        let Some(others) = others else {
            write(here, out);
            return includes_own.then_some(Pause::Close);
        };
        let reply = others.change(ClientQuery::Kill(filter)).map(move |elsewhere| {
            encoded(version, |out| match elsewhere {
                Ok(elsewhere) => write(here + elsewhere, out),
                Err(text) => out.error(&text),
            })
        });
        if includes_own {
            session.client.set_closes_after_reply(true);
        }
        session.answer_later(reply);
        Some(Pause::Reply)
    }

    /// Closes the selected connections of this node, except for `spared`. Returns how many were
    /// selected, and whether `spared` was.
    pub(super) fn kill_clients(&self, filter: &Filter, spared: Option<u64>) -> (usize, bool) {
        let (now, mut clients) = (clock::monotonic_nanos(), self.shared.clients.all());
        clients.retain(|client| filter.selects(client, &self.shared.tracking, now));
        clients.iter().filter(|client| Some(client.id) != spared).for_each(|client| client.abort());
        (clients.len(), clients.iter().any(|client| Some(client.id) == spared))
    }

    fn unblock(
        &self,
        words: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (id, with_error) = parse_unblock(words).map_err(|text| out.error(&text)).ok()?;
        let was_here = self.shared.waiters.unblock(id, with_error);
        let Some(others) = (!was_here).then(|| self.nodes_of_client(id, session)).flatten() else {
            out.integer(was_here.into());
            return None;
        };
        let version = session.version;
        let unblocked = others.change(ClientQuery::Unblock { id, with_error });
        session.answer_later(unblocked.map(move |unblocked| {
            encoded(version, |out| match unblocked {
                Ok(count) => out.integer((count > 0).into()),
                Err(text) => out.error(&text),
            })
        }));
        Some(Pause::Reply)
    }

    fn pause(&self, args: Args<'_>, out: &mut Answer<'_>) {
        let mode = args.get(1);
        let pause = if args.len() == 1 || mode.eq_ignore_ascii_case(b"all") {
            PausedCommands::All
        } else if mode.eq_ignore_ascii_case(b"write") {
            PausedCommands::Writes
        } else {
            return out.error("ERR CLIENT PAUSE mode must be WRITE or ALL");
        };
        match number::integer(args.get(0)).map(u64::try_from) {
            None => out.error("ERR timeout is not an integer or out of range"),
            Some(Err(_)) => out.error("ERR timeout is negative"),
            Some(Ok(ms)) => {
                let until = clock::monotonic_nanos().saturating_add(ms.saturating_mul(1_000_000));
                self.shared.status.pause(pause, until);
                out.simple("OK");
            }
        }
    }
}

fn id(client: &Client) -> i64 {
    i64::try_from(client.id).unwrap_or(i64::MAX)
}

fn set_name(name: &[u8], session: &Session, out: &mut Answer<'_>) {
    if let Some(error) = name_error(CLIENT_NAMES, name) {
        return out.error(&error);
    }
    session.client.names.lock().name = name.to_vec();
    out.simple("OK");
}

fn set_info(args: Args<'_>, session: &Session, out: &mut Answer<'_>) {
    let (option, value) = (args.get(0), args.get(1));
    let mut names = session.client.names.lock();
    let (field, name) = if option.eq_ignore_ascii_case(b"lib-name") {
        (&mut names.library, "lib-name")
    } else if option.eq_ignore_ascii_case(b"lib-ver") {
        (&mut names.library_version, "lib-ver")
    } else {
        let option = String::from_utf8_lossy(option);
        return out.error(&format!("ERR Unrecognized option '{option}'"));
    };
    if let Some(error) = name_error(name, value) {
        return out.error(&error);
    }
    *field = value.to_vec();
    out.simple("OK");
}

/// Parses CLIENT UNBLOCK: the ID, and whether the client gets an error.
fn parse_unblock(words: Args<'_>) -> Result<(u64, bool), String> {
    let is = |name: &str| words.get(3).eq_ignore_ascii_case(name.as_bytes());
    match words.len() {
        3 => {}
        4 if is("timeout") || is("error") => {}
        4 => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
        _ => return Err(parse::wrong_subcommand(words)),
    }
    let id = number::integer(words.get(2)).ok_or(errors::NOT_AN_INTEGER)?;
    Ok((u64::try_from(id).unwrap_or(u64::MAX), is("error")))
}

fn switch(word: &[u8], out: &mut Answer<'_>, set: impl FnOnce(bool)) {
    let (on, off) = (word.eq_ignore_ascii_case(b"on"), word.eq_ignore_ascii_case(b"off"));
    if !on && !off {
        return out.error(errors::SYNTAX);
    }
    set(on);
    out.simple("OK");
}

fn reply(word: &[u8], session: &mut Session, out: &mut Answer<'_>) {
    if word.eq_ignore_ascii_case(b"on") {
        session.replies = Replies::On;
        out.simple("OK");
    } else if word.eq_ignore_ascii_case(b"off") {
        session.replies = Replies::Off;
    } else if word.eq_ignore_ascii_case(b"skip") {
        if session.replies == Replies::On {
            session.replies = Replies::SkipNext;
        }
    } else {
        out.error(errors::SYNTAX);
    }
}

/// The flags of a client in CLIENT LIST.
pub(super) fn flags(client: &Client, tracking: &Tracking) -> String {
    let tracker = tracking.tracker(Who::Client(client.id));
    let tracker = tracker.as_deref();
    let mut flags = String::new();
    for (is, letter) in [
        (client.subscriptions(Kind::Monitor) > 0, 'O'),
        (client.is_subscriber(), 'P'),
        (client.queued_commands() >= 0, 'x'),
        (client.is_waiting(), 'b'),
        (tracker.is_some(), 't'),
        (tracker.is_some_and(Tracker::is_broken), 'R'),
        (tracker.is_some_and(|tracker| tracker.options.broadcast.is_some()), 'B'),
        (client.unix_socket().is_some(), 'U'),
        (client.is_no_evict(), 'e'),
        (client.is_no_touch(), 'T'),
    ] {
        if is {
            flags.push(letter);
        }
    }
    if flags.is_empty() {
        flags.push('N');
    }
    flags
}

/// A client in the format of CLIENT LIST.
pub(super) fn line(client: &Client, tracking: &Tracking, now: u64) -> String {
    let seconds = |since: u64| now.saturating_sub(since) / 1_000_000_000;
    let names = client.names.lock().clone();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let flags = flags(client, tracking);
    let [sub, psub, ssub] =
        [Kind::Channel, Kind::Pattern, Kind::Shard].map(|kind| client.subscriptions(kind));
    let tracker = tracking.tracker(Who::Client(client.id));
    let tracker = tracker.as_deref();
    let redirect =
        tracker.map_or(-1, |t| i64::try_from(t.options.redirect.unwrap_or(0)).unwrap_or(i64::MAX));
    let (query, output) = (client.query_bytes.get(), client.unsent_bytes());
    let (multi, watch) = (client.queued_commands(), client.watched_keys());
    let user = client.user();
    let user = user.as_ref().map_or(DEFAULT_USER, |user| user.name());
    let mut line = String::with_capacity(320);
    // Writing to a String cannot fail.
    let _ = writeln!(
        line,
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={flags} db={} sub={sub} \
         psub={psub} ssub={ssub} multi={multi} watch={watch} qbuf={query} qbuf-free=0 argv-mem=0 \
         multi-mem=0 rbs=0 rbp=0 obl=0 oll={} omem={output} tot-mem={} events={} cmd={} \
         user={user} redir={redirect} resp={} lib-name={} lib-ver={} io-thread={}",
        client.id,
        client.shown_peer(),
        client.shown_local(),
        client.fd,
        text(&names.name),
        seconds(client.opened_nanos),
        seconds(client.heard_nanos.get()),
        client.database(),
        u8::from(output > 0),
        query + output + size_of::<Client>() as u64,
        if output > 0 { "rw" } else { "r" },
        client
            .last_command()
            .map_or("NULL", |id| crabcache_protocol::command::spec::by_id(id).name),
        client.protocol.get(),
        text(&names.library),
        text(&names.library_version),
        client.worker(),
    );
    line
}

/// CLIENT ROUTING: how the connection handles commands for other nodes.
fn routing(word: &[u8], session: &mut Session) -> Result<(), &'static str> {
    let forwards = word.eq_ignore_ascii_case(b"forward");
    if !forwards && !word.eq_ignore_ascii_case(b"redirect") {
        return Err(errors::SYNTAX);
    }
    if !forwards && session.client.always_forwards() {
        return Err("ERR routing cannot be changed on a forwarding port");
    }
    session.client.set_knows_cluster(true);
    session.prefer_forwarding(forwards);
    Ok(())
}
