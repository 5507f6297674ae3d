//! CLIENT TRACKING and its relatives: clients that keep copies of values and are told when these
//! change. Knows no key.

use super::Server;
use super::redirects::Lookup;
use crate::dispatch::Answer;
use crate::messages::{Target, Tracked, TrackingOptions, Who};
use crate::worker::{Pause, Session};
use bytes::Bytes;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use futures_util::FutureExt;

const NOT_CACHING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking \
                           mode with OPTIN or OPTOUT mode enabled";
const TOO_MANY_PREFIXES: &str = "ERR too many prefixes are tracked: all prefixes together are \
                                 limited to 1/32 of memory.max_memory, and one client may use \
                                 two thirds of what others have left";
const OTHER_MODE: &str = "before disabling tracking for this client, and then re-enabling it with \
                          a different mode.";

impl Server {
    /// CLIENT TRACKING.
    pub(super) fn tracking(
        &self,
        args: Args<'_>,
        may_wait: bool,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let pause = self.set_tracking(args, may_wait, session).map_err(|it| out.error(&it)).ok()?;
        pause.or_else(|| self.confirm_tracking_scope(may_wait, session, out))
    }

    /// Replies OK to a command that changes tracking or routing. A forwarding client in BCAST mode
    /// misses no change after the reply, so that may have to wait for the other nodes.
    pub(super) fn confirm_tracking_scope(
        &self,
        may_wait: bool,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let tracked = session.tracked.as_deref().filter(|_| session.uses_other_nodes(&self.shared));
        let tracked = tracked.inspect(|tracked| tracked.follow_other_nodes());
        let needs_others = tracked.is_some_and(|it| it.options().broadcast.is_some());
        if needs_others && may_wait {
            return self.answer_when_relayed(out.capture(|out| out.simple("OK")), session, out);
        }
        let messenger = self.shared.messenger().filter(|_| needs_others);
        if let Some(relayed) = messenger.and_then(|messenger| messenger.relay()) {
            // Until then the client may keep copies of whose changes nobody tells it.
            let (tracking, who) = (self.shared.tracking.clone(), Who::Client(session.client.id));
            tokio::spawn(
                relayed.map(move |()| tracking.tracker(who).inspect(|it| it.forget_all())),
            );
        }
        out.simple("OK");
        None
    }

    /// Returns a pause if the command has to be repeated after another node has replied.
    fn set_tracking(
        &self,
        args: Args<'_>,
        may_wait: bool,
        session: &mut Session,
    ) -> Result<Option<Pause>, String> {
        let is = |word: &[u8]| args.get(0).eq_ignore_ascii_case(word);
        let options = self.options(args.from(1), session)?;
        if is(b"off") {
            session.tracked = None;
            return Ok(None);
        }
        if !is(b"on") {
            return Err(errors::SYNTAX.into());
        }
        let options = changed(session.tracked.as_deref(), options)?;
        let (who, from) = (Who::Client(session.client.id), session.client.mail(&self.shared));
        if !self.shared.tracking.admits(who, &options) {
            return Err(TOO_MANY_PREFIXES.into());
        }
        let target = match options.redirect.map(|id| (id, self.find_receiver(id, session))) {
            None => Target::Client(from),
            Some((_, Lookup::Missing)) => return Err(NO_RECEIVER.into()),
            Some((id, Lookup::Found(to))) => Target::Redirected { to, id, from },
            Some((_, Lookup::Unconfirmed(_, confirmed))) if may_wait => {
                session.repeat_after(confirmed);
                return Ok(Some(Pause::Answer));
            }
            Some((id, Lookup::Unconfirmed(to, confirmed))) => {
                tokio::spawn(confirmed);
                Target::Redirected { to, id, from }
            }
        };
        let tracked = self.shared.tracking.begin(who, options, target);
        if session.readonly {
            tracked.follow_replicas();
        }
        session.tracked = Some(Box::new(tracked));
        Ok(None)
    }

    fn options(&self, args: Args<'_>, session: &Session) -> Result<TrackingOptions, String> {
        let (mut options, mut prefixes) = (TrackingOptions::default(), Vec::new());
        let mut is_broadcast = false;
        let mut i = 0;
        while i < args.len() {
            let is = |word: &[u8]| args.get(i).eq_ignore_ascii_case(word);
            let has_more = i + 1 < args.len();
            if is(b"redirect") && has_more {
                i += 1;
                if options.redirect.is_some() {
                    return Err("ERR A client can only redirect to a single other client".into());
                }
                let id = number::integer(args.get(i)).ok_or(errors::NOT_AN_INTEGER)?;
                let id = u64::try_from(id).unwrap_or(u64::MAX);
                if self.shared.clients.find(id).is_none()
                    && self.nodes_of_client(id, session).is_none()
                {
                    return Err(NO_RECEIVER.into());
                }
                options.redirect = Some(id);
            } else if is(b"prefix") && has_more {
                i += 1;
                prefixes.push(Bytes::copy_from_slice(args.get(i)));
            } else if is(b"bcast") {
                is_broadcast = true;
            } else if is(b"optin") {
                options.opt_in = true;
            } else if is(b"optout") {
                options.opt_out = true;
            } else if is(b"noloop") {
                options.no_loop = true;
            } else {
                return Err(errors::SYNTAX.into());
            }
            i += 1;
        }
        if !is_broadcast && !prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
        }
        options.broadcast = is_broadcast.then_some(prefixes);
        Ok(options)
    }

    /// CLIENT TRACKINGINFO.
    pub(super) fn tracking_info(&self, session: &Session, out: &mut Answer<'_>) {
        let tracked = session.tracked.as_deref();
        let options = tracked.map(Tracked::options).cloned().unwrap_or_default();
        let caching = tracked.and_then(|tracked| tracked.caching);
        let flags = [
            ("off", tracked.is_none()),
            ("on", tracked.is_some()),
            ("bcast", options.broadcast.is_some()),
            ("optin", options.opt_in),
            ("caching-yes", options.opt_in && caching == Some(true)),
            ("optout", options.opt_out),
            ("caching-no", options.opt_out && caching == Some(false)),
            ("noloop", options.no_loop),
            ("broken_redirect", tracked.is_some_and(Tracked::is_broken)),
        ];
        let flags: Vec<&str> = flags.iter().filter(|(_, is)| *is).map(|(name, _)| *name).collect();
        out.map(3);
        out.bulk(b"flags");
        out.set(flags.len());
        flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
        out.bulk(b"redirect");
        out.integer(redirect(tracked));
        out.bulk(b"prefixes");
        let prefixes = options.broadcast.unwrap_or_default();
        out.array(prefixes.len());
        prefixes.iter().for_each(|prefix| out.bulk(prefix));
    }
}

const NO_RECEIVER: &str = "ERR The client ID you want redirect to does not exist";

/// The ID for CLIENT GETREDIR: -1 without tracking, 0 without redirection.
pub(super) fn redirect(tracked: Option<&Tracked>) -> i64 {
    let id = |tracked: &Tracked| tracked.options().redirect.unwrap_or(0);
    tracked.map_or(-1, |tracked| i64::try_from(id(tracked)).unwrap_or(i64::MAX))
}

/// CLIENT CACHING.
pub(super) fn caching(word: &[u8], session: &mut Session, out: &mut Answer<'_>) {
    let options = session.tracked.as_deref().map(Tracked::options).cloned().unwrap_or_default();
    let (yes, no) = (word.eq_ignore_ascii_case(b"yes"), word.eq_ignore_ascii_case(b"no"));
    if !options.opt_in && !options.opt_out {
        return out.error(NOT_CACHING);
    }
    if yes && !options.opt_in {
        return out
            .error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.");
    }
    if no && !options.opt_out {
        return out
            .error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
    }
    if !yes && !no {
        return out.error(errors::SYNTAX);
    }
    if let Some(tracked) = &mut session.tracked {
        tracked.caching = Some(yes);
    }
    out.simple("OK");
}

/// The options after CLIENT TRACKING ON, if they may follow those of before.
fn changed(
    before: Option<&Tracked>,
    mut options: TrackingOptions,
) -> Result<TrackingOptions, String> {
    let is_broadcast = options.broadcast.is_some();
    if is_broadcast && (options.opt_in || options.opt_out) {
        return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into());
    }
    if options.opt_in && options.opt_out {
        return Err("ERR You can't specify both OPTIN mode and OPTOUT mode".into());
    }
    let Some(before) = before.map(Tracked::options) else {
        check_prefixes(&[], options.broadcast.as_deref().unwrap_or_default())?;
        options.broadcast = options.broadcast.map(or_all);
        return Ok(options);
    };
    if before.broadcast.is_some() != is_broadcast {
        return Err(format!("ERR You can't switch BCAST mode on/off {OTHER_MODE}"));
    }
    if options.opt_in && before.opt_out || options.opt_out && before.opt_in {
        return Err(format!("ERR You can't switch OPTIN/OPTOUT mode {OTHER_MODE}"));
    }
    if let (Some(old), Some(new)) = (&before.broadcast, &mut options.broadcast) {
        check_prefixes(old, new)?;
        let new_ones = if old.contains(&Bytes::new()) {
            std::mem::take(new)
        } else {
            or_all(std::mem::take(new))
        };
        *new = [old.clone(), new_ones].concat();
    }
    Ok(options)
}

/// Without a prefix, all keys are meant: those that begin with nothing.
fn or_all(prefixes: Vec<Bytes>) -> Vec<Bytes> {
    if prefixes.is_empty() { vec![Bytes::new()] } else { prefixes }
}

/// Prefixes of one client must not overlap, because it would receive messages twice.
fn check_prefixes(old: &[Bytes], new: &[Bytes]) -> Result<(), String> {
    let (sorted_old, sorted_new) = (SortedPrefixes::new(old), SortedPrefixes::new(new));
    let overlap = |a: &Bytes, b: &Bytes| a.starts_with(b) || b.starts_with(a);
    let is_suspect =
        |prefix: &Bytes| sorted_old.overlap(prefix, 0) || sorted_new.overlap(prefix, 1);
    for (i, prefix) in new.iter().enumerate().filter(|(_, prefix)| is_suspect(prefix)) {
        let known = old.iter().find(|other| overlap(other, prefix)).map(|one| (one, "an existing"));
        let given = || new[i + 1..].iter().find(|other| overlap(other, prefix));
        let found = known.or_else(|| given().map(|one| (one, "another provided")));
        if let Some((other, which)) = found {
            let [prefix, other] = [prefix, other].map(|text| String::from_utf8_lossy(text));
            return Err(format!(
                "ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a \
                 single client must not overlap."
            ));
        }
    }
    Ok(())
}

/// Prefixes in order, so that overlaps are found without comparing all pairs.
struct SortedPrefixes<'a> {
    all: Vec<&'a Bytes>,
    /// Those that begin with no other one.
    shortest: Vec<&'a Bytes>,
}

impl<'a> SortedPrefixes<'a> {
    fn new(prefixes: &'a [Bytes]) -> SortedPrefixes<'a> {
        let mut all: Vec<&Bytes> = prefixes.iter().collect();
        all.sort_unstable();
        let mut shortest = all.clone();
        shortest.dedup_by(|next, kept| next.starts_with(kept));
        SortedPrefixes { all, shortest }
    }

    /// Whether a prefix overlaps with any of these. `own` of them are the prefix itself.
    fn overlap(&self, prefix: &Bytes, own: usize) -> bool {
        let longer = self.all.get(self.all.partition_point(|other| *other < prefix) + own);
        let shorter = self.shortest[..self.shortest.partition_point(|it| *it < prefix)].last();
        longer.is_some_and(|other| other.starts_with(prefix))
            || shorter.is_some_and(|other| prefix.starts_with(other))
    }
}
