//! SUBSCRIBE, PUBLISH, PUBSUB and their relatives. Knows no receiver but the client itself.

use super::Server;
use super::acl::may_keep;
use crate::dispatch::{Answer, encoded};
use crate::messages::{Events, Kind, Selection, Subscriber, Subscribers, Survey};
use crate::worker::{Call, Mail, Pause, Session};
use bytes::Bytes;
use cluster::database::Database;
use crabcache_common::acl::User;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::MessageOp;
use crabcache_protocol::command::{Args, parse};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::{MappedMutexGuard, MutexGuard};

const FULL: &str = "ERR Too many subscriptions: not enough memory for another one (all \
                    subscriptions together are limited to 1/32 of memory.max_memory)";

impl Server {
    /// Executes a command about channels. Returns why the connection pauses, if it does.
    pub(super) fn message(
        &self,
        op: MessageOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let args = call.args;
        match op {
            MessageOp::Subscribe => {
                return self.subscribe(Kind::Channel, call, session, out);
            }
            MessageOp::PSubscribe => {
                return self.subscribe(Kind::Pattern, call, session, out);
            }
            MessageOp::SSubscribe => {
                return self.subscribe(Kind::Shard, call, session, out);
            }
            MessageOp::Unsubscribe => {
                return self.unsubscribe(Kind::Channel, args.from(1), session, out);
            }
            MessageOp::PUnsubscribe => {
                return self.unsubscribe(Kind::Pattern, args.from(1), session, out);
            }
            MessageOp::SUnsubscribe => {
                return self.unsubscribe(Kind::Shard, args.from(1), session, out);
            }
            MessageOp::Monitor => {
                session.client.mail(&self.shared).follow(session);
                let added = self.subscriber(session).add(Kind::Monitor, b"");
                self.shared.observe();
                match added {
                    Ok(()) => out.simple("OK"),
                    Err(_) => out.error(FULL),
                }
            }
            MessageOp::Publish => return self.publish(Kind::Channel, call, session, out),
            MessageOp::SPublish => return self.publish(Kind::Shard, call, session, out),
            MessageOp::Channels => return self.list(Kind::Channel, call, session, out),
            MessageOp::ShardChannels => return self.list(Kind::Shard, call, session, out),
            MessageOp::NumPat => {
                let selection = Selection::All;
                let survey = Survey { kind: Kind::Pattern, selection };
                return self.find(survey, call, session, out, |found, out| {
                    out.integer(int(found.0.len()))
                });
            }
            MessageOp::NumSub => return self.count(Kind::Channel, call, session, out),
            MessageOp::ShardNumSub => return self.count(Kind::Shard, call, session, out),
        }
        None
    }

    /// Publishes a message. As in Redis Cluster, the reply counts the subscribers of this node. For
    /// a forwarding connection, and a script that it has sent here, it counts those of all nodes.
    /// The reply waits for a worker that cannot keep up with the publisher.
    fn publish(
        &self,
        kind: Kind,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (args, is_remote) = (call.args, session.client.is_of_other_node());
        let counts_all = session.forwards || is_remote;
        let (count, offered) =
            Mail::pace(|| int(self.shared.publish(kind, args.get(1), args.value(2), counts_all)));
        let Some(offered) = offered.filter(|_| call.may_wait && !is_remote) else {
            out.integer(count);
            return None;
        };
        let reply = out.capture(|out| out.integer(count));
        // This kind of wait sends the publisher's own messages, for which others may be waiting.
        session.answer_while_there(offered.map(|()| reply));
        Some(Pause::Reply)
    }

    fn list(
        &self,
        kind: Kind,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let args = call.args;
        let selection = match args.len() {
            2 => Selection::All,
            3 => Selection::Matching(Bytes::copy_from_slice(args.get(2))),
            _ => {
                out.error(&parse::wrong_subcommand(args));
                return None;
            }
        };
        self.find(Survey { kind, selection }, call, session, out, |found, out| {
            out.array(found.0.len());
            found.0.keys().for_each(|name| out.bulk(name));
        })
    }

    fn count(
        &self,
        kind: Kind,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let names: Vec<Bytes> = call.args.from(2).iter().map(Bytes::copy_from_slice).collect();
        let survey = Survey { kind, selection: Selection::Named(names.clone()) };
        self.find(survey, call, session, out, move |found, out| {
            out.array(2 * names.len());
            for name in &names {
                out.bulk(name);
                out.integer(found.0.get(name).map_or(0, |n| i64::try_from(*n).unwrap_or(i64::MAX)));
            }
        })
    }

    /// Writes a reply about the subscriptions of this node, which cluster clients add up. A
    /// forwarding connection gets those of the whole cluster, if its command may wait.
    fn find(
        &self,
        survey: Survey,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
        write: impl Fn(&Subscribers, &mut dyn ReplyWriter) + Send + 'static,
    ) -> Option<Pause> {
        let mut found = self.shared.channels.find(&survey);
        let (user, kind) = (session.client.restricted_user(), survey.kind);
        let write = move |mut found: Subscribers, out: &mut dyn ReplyWriter| {
            found.0.retain(|name, _| user.as_ref().is_none_or(|user| may_list(user, kind, name)));
            write(&found, out);
        };
        let asks_all = session.forwards && call.may_wait;
        let Some(messenger) = self.shared.messenger().filter(|_| asks_all) else {
            write(found, out);
            return None;
        };
        let (others, version) = (messenger.ask(&survey), session.version);
        session.answer_later(async move {
            found.add(others.await);
            encoded(version, |out| write(found, out))
        });
        Some(Pause::Reply)
    }

    /// The subscriptions of a client, perhaps none yet.
    fn subscriber<'a>(&self, session: &'a Session) -> MappedMutexGuard<'a, Subscriber> {
        let client = &session.client;
        let channels = self.sentinels.channels(session.entrance).unwrap_or(&self.shared.channels);
        MutexGuard::map(client.subscriber.lock(), |subscriber| {
            &mut **subscriber.get_or_insert_with(|| {
                let inbox = client.mail(&self.shared);
                Box::new(Subscriber::new(channels.clone(), client.id, inbox))
            })
        })
    }

    /// Gives a reply once the other nodes relay all that the clients of this one need, so that
    /// these miss nothing that follows it.
    pub(super) fn answer_when_relayed(
        &self,
        reply: Bytes,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let Some(relayed) = self.shared.messenger().and_then(|it| it.relay()) else {
            out.raw(&reply);
            return None;
        };
        session.answer_later(relayed.map(|()| reply));
        Some(Pause::Reply)
    }

    fn subscribe(
        &self,
        kind: Kind,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let names = call.args.from(1);
        session.client.mail(&self.shared).follow(session);
        if session.client.is_sentinel() {
            // A node without a lease learns of no new primary.
            session.client.set_closes_in_outage(true);
        }
        let confirmed = out.capture(|out| self.add_subscriptions(kind, names, session, out));
        // A change of the user since this command was checked has not seen these subscriptions.
        if let Some(user) = session.client.restricted_user()
            && !names.iter().all(|name| may_keep(&user, kind, name))
        {
            session.client.abort();
            return Some(Pause::Close);
        }
        let mut waits = Vec::from_iter(self.report_subscribers(session));
        let messenger = self.shared.messenger();
        if let Some(messenger) = messenger.filter(|_| !session.client.is_sentinel()) {
            if kind == Kind::Shard {
                let groups = names.iter().map(|name| Database::SPREAD.group_of(name)).collect();
                waits.extend(messenger.request_shards(&groups));
            }
            if session.uses_other_nodes(&self.shared)
                && names.iter().any(|name| Events::may_match(kind, name))
            {
                waits.extend(messenger.relay());
            }
        }
        confirm_after(waits, confirmed, session, out)
    }

    fn unsubscribe(
        &self,
        kind: Kind,
        names: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let confirmed = out.capture(|out| end_subscriptions(kind, names, session, out));
        confirm_after(Vec::from_iter(self.report_subscribers(session)), confirmed, session, out)
    }

    /// What a forwarding connection waits for after it has changed its subscriptions, so that
    /// PUBLISH counts them on every node. The changes of other connections are reported later.
    fn report_subscribers(&self, session: &Session) -> Option<BoxFuture<'static, ()>> {
        let waits = session.forwards && !session.client.is_sentinel();
        self.shared.messenger().filter(|_| waits)?.report_subscribers()
    }

    fn add_subscriptions(
        &self,
        kind: Kind,
        names: Args<'_>,
        session: &Session,
        out: &mut Answer<'_>,
    ) {
        let mut subscriber = self.subscriber(session);
        let subscriber = &mut *subscriber;
        // Each name gets a reply, so only the first error has the explanation.
        let mut error = FULL;
        for name in names.iter() {
            match subscriber.add(kind, name) {
                Ok(()) => confirm(verb(kind, true), Some(name), counted(subscriber, kind), out),
                Err(_) => out.error(std::mem::replace(&mut error, "ERR Too many subscriptions")),
            }
        }
        session.client.set_subscriber(is_subscribed(subscriber));
    }
}

/// Whether PUBSUB shows a channel to a user. That of a keyspace notification names a key.
fn may_list(user: &User, kind: Kind, name: &[u8]) -> bool {
    let of_key = name.strip_prefix(b"__keyspace@");
    let key = of_key.and_then(|rest| rest.splitn(2, |byte| *byte == b':').nth(1));
    may_keep(user, kind, name) && key.is_none_or(|key| user.may_read(None, key))
}

/// Sends the confirmations of a command after these waits for other nodes. Messages that arrive
/// meanwhile follow them.
fn confirm_after(
    waits: Vec<BoxFuture<'static, ()>>,
    confirmed: Bytes,
    session: &mut Session,
    out: &mut Answer<'_>,
) -> Option<Pause> {
    if waits.is_empty() {
        out.raw(&confirmed);
        return None;
    }
    session.answer_later(join_all(waits).map(|_| confirmed));
    Some(Pause::Reply)
}

/// Ends these subscriptions, or all of this kind if there are no names.
fn end_subscriptions(kind: Kind, names: Args<'_>, session: &Session, out: &mut Answer<'_>) {
    let mut subscriber = session.client.subscriber.lock();
    let verb = verb(kind, false);
    let end = |subscriber: &mut Option<Box<Subscriber>>, name: &[u8], out: &mut Answer<'_>| {
        let left = subscriber.as_mut().map_or(0, |subscriber| {
            subscriber.remove(kind, name);
            counted(subscriber, kind)
        });
        confirm(verb, Some(name), left, out);
    };
    if !names.is_empty() {
        names.iter().for_each(|name| end(&mut subscriber, name, out));
    } else {
        let all = subscriber.as_ref().map_or_else(Vec::new, |subscriber| subscriber.names(kind));
        if all.is_empty() {
            let left = subscriber.as_ref().map_or(0, |subscriber| counted(subscriber, kind));
            confirm(verb, None, left, out);
        }
        all.iter().for_each(|name| end(&mut subscriber, name, out));
    }
    session.client.set_subscriber(subscriber.as_deref().is_some_and(is_subscribed));
}

/// The first word of a confirmation.
fn verb(kind: Kind, begins: bool) -> &'static [u8] {
    match (kind, begins) {
        (Kind::Channel, true) => b"subscribe",
        (Kind::Pattern, true) => b"psubscribe",
        (Kind::Shard, true) => b"ssubscribe",
        (Kind::Channel, false) => b"unsubscribe",
        (Kind::Pattern, false) => b"punsubscribe",
        (Kind::Shard, false) => b"sunsubscribe",
        (Kind::Monitor, _) => b"monitor",
    }
}

/// Writes a confirmation, which is a message too.
fn confirm(verb: &[u8], name: Option<&[u8]>, count: usize, out: &mut Answer<'_>) {
    out.push(3);
    out.bulk(verb);
    match name {
        Some(name) => out.bulk(name),
        None => out.null(),
    }
    out.integer(int(count));
}

/// The number that confirmations contain: channels and patterns count together.
fn counted(subscriber: &Subscriber, kind: Kind) -> usize {
    match kind {
        Kind::Channel | Kind::Pattern => {
            subscriber.count(Kind::Channel) + subscriber.count(Kind::Pattern)
        }
        Kind::Shard | Kind::Monitor => subscriber.count(kind),
    }
}

fn is_subscribed(subscriber: &Subscriber) -> bool {
    counted(subscriber, Kind::Channel) + counted(subscriber, Kind::Shard) > 0
}

fn int(n: usize) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}
