//! Commands on all keys of a database. Each group is covered once, by its primary; SCAN walks the
//! groups in order, wherever they are. KEYS collects the names in steps, as SCAN does, because its
//! reply begins with their number. A listener with its own slots covers only these.

use super::client::{Exchange, NONSENSE, RetryDeadline, Unit, harmless};
use super::split::sum;
use super::{PARTLY_DONE, Request, error};
use crate::catalog::Edit;
use crate::dispatch::{Caller, ClusterView, Origin, encoded};
use crate::limits::{FORWARD_SCAN_COUNT_MAX, FORWARD_SCAN_RUNS_MAX, FORWARD_VALUES_BYTES};
use bytes::Bytes;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::slot::{GROUPS, Group};
use crabcache_common::clock;
use crabcache_engine::engine::Found;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::reply::errors::{MANY_NAMES, NOT_SERVED};
use crabcache_protocol::command::spec::Spec;
use crabcache_protocol::resp::{Encoder, Output, number, split_command, write_command};
use std::borrow::Cow;
use std::collections::BTreeMap;

impl Exchange {
    /// Carries out DBSIZE, SCAN, RANDOMKEY, FLUSHALL or FLUSHDB.
    pub(super) async fn on_all_keys(&self, spec: &Spec, command: &Request) -> Bytes {
        let put_together = match spec.name {
            "scan" => return self.scan(command, &self.visible_groups(command, true)).await,
            "randomkey" if command.caller.database.is_pinned() => {
                return self.on_pinned(command).await;
            }
            "randomkey" => return self.random_key(command).await,
            "dbsize" => |replies: &[Bytes]| sum(replies),
            _ => |_: &[Bytes]| Some(Bytes::from_static(b"+OK\r\n")),
        };
        let Caller { database, numbering, .. } = command.caller;
        let within = self.visible_groups(command, spec.is_write());
        let view = self.look().filter(|_| spec.name == "flushall" && database.is_pinned());
        let of_all_databases;
        let (command, groups) = match view {
            Some(view) => {
                // The groups say which databases are meant; a node need not have the selected one.
                let caller = Caller::remote(Origin::Client, command.version, false, false);
                of_all_databases = Request { caller, forwarding: command.forwarding.clone() };
                (&of_all_databases, view.groups_seen_by(numbering))
            }
            None => (command, GroupSet::of(database)),
        };
        let groups = groups.intersection(&within);
        match self.everywhere(spec, command, groups.clone()).await {
            Ok(_) if spec.is_write() && !self.drop_spread_indexes(&groups).await => {
                error(PARTLY_DONE)
            }
            Ok(replies) => put_together(&replies).unwrap_or_else(|| error(NONSENSE)),
            Err(error) => error,
        }
    }

    /// Follows a flush of these groups, and returns whether it has succeeded. No single primary
    /// knows how much of the spread database was flushed.
    async fn drop_spread_indexes(&self, flushed: &GroupSet) -> bool {
        let (catalog, spread) = (&self.server.node().catalog, Database::SPREAD);
        flushed.iter().all(Group::is_pinned)
            || catalog.list(spread).is_empty()
            || catalog.change(Edit::flush(vec![spread], flushed)).await.is_ok()
    }

    /// The groups, of any database, that the caller's commands on all keys cover. `may_overlap`:
    /// the command should rather cover a group on two nodes than on none.
    fn visible_groups(&self, command: &Request, may_overlap: bool) -> GroupSet {
        let view = self.look();
        match view.as_ref().and_then(|view| view.own_slots(&command.caller)) {
            Some(map) if may_overlap => map.recent_groups(),
            Some(map) => map.groups().clone(),
            None => Group::with_pinned().collect(),
        }
    }

    /// Replies of all primaries, each for its part of these groups, or an error if there is one.
    async fn everywhere(
        &self,
        spec: &Spec,
        command: &Request,
        mut left: GroupSet,
    ) -> Result<Vec<Bytes>, Bytes> {
        // Repeating a flush could erase writes that were acknowledged after the first one. One that
        // cannot drop its search indexes would be repeated until the deadline.
        let is_sync = || self.look().is_some_and(|view| view.has_sync(&left));
        let runs_once = spec.is_write() && (is_sync() || !self.server.node().catalog.is_empty());
        let mut replies = Vec::new();
        let patience = RetryDeadline::new(command.caller.id);
        loop {
            let owned = self.look().map(|view| by_owner(&view, &left)).unwrap_or_default();
            let units: Vec<Unit<'_>> = owned.into_iter().map(|(_, g)| unit(command, g)).collect();
            let outcomes = self.round(&units).await;
            let mut why = NOT_SERVED.into();
            for (unit, outcome) in units.iter().zip(outcomes) {
                match outcome.or_else(|it| it.or_error(!runs_once)) {
                    Ok(reply) if reply.first() == Some(&b'-') => return Err(reply),
                    Ok(reply) => {
                        replies.push(reply);
                        unit.groups.iter().for_each(|group| left.remove(group));
                    }
                    Err(text) => why = text,
                }
            }
            if left.is_empty() {
                return Ok(replies);
            }
            if !self.pause(&patience).await {
                return Err(error(if runs_once && !replies.is_empty() {
                    PARTLY_DONE
                } else {
                    &why
                }));
            }
        }
    }

    /// Sends a command to the primary of the caller's pinned database.
    async fn on_pinned(&self, command: &Request) -> Bytes {
        self.forward_until_done(unit(command, GroupSet::of(command.caller.database))).await
    }

    /// Sends SCAN to the primary of the cursor's group. If that finds nothing in its run of
    /// consecutive groups, continues with the primary of the next group, and so on.
    async fn scan(&self, command: &Request, within: &GroupSet) -> Bytes {
        if command.caller.database.is_pinned() {
            return self.on_pinned(command).await;
        }
        let words = split_command(&command.requests).unwrap_or_default();
        let text = words.get(1).and_then(|word| std::str::from_utf8(word).ok());
        let mut cursor: u64 = text.and_then(|text| text.parse().ok()).unwrap_or(0);
        for left in (0..FORWARD_SCAN_RUNS_MAX).rev() {
            let Some((group, start)) = next_position(cursor, within) else { break };
            cursor = start;
            let number = cursor.to_string();
            let (mut these, mut request): (Vec<&[u8]>, _) = (words.clone(), Vec::new());
            if let Some(word) = these.get_mut(1) {
                *word = number.as_bytes();
            }
            write_command(these.iter().copied(), &mut request);
            let (reply, last) = self.scan_run(command, request, group, within).await;
            match empty_run(&reply, last).filter(|_| left > 0) {
                Some(next) => cursor = next,
                None => return reply,
            }
        }
        Bytes::from_static(b"*2\r\n$1\r\n0\r\n*0\r\n")
    }

    /// One step of SCAN on the primary of a group. Also returns the last of the following groups
    /// with the same primary.
    async fn scan_run(
        &self,
        command: &Request,
        request: Vec<u8>,
        group: Group,
        within: &GroupSet,
    ) -> (Bytes, Group) {
        let patience = RetryDeadline::new(command.caller.id);
        loop {
            let groups = self.look().map(|view| run_from(&view, group, within)).unwrap_or_default();
            let last = groups.iter().last().unwrap_or(group);
            let unit = Unit { request: Cow::Borrowed(&request[..]), ..unit(command, groups) };
            let Some(outcome) = self.round(&[unit]).await.pop() else { continue };
            let reply = match outcome.or_else(harmless) {
                Ok(reply) => moved_on(&reply, last).unwrap_or_else(|| error(NONSENSE)),
                Err(text) if !self.pause(&patience).await => error(&text),
                Err(_) => continue,
            };
            return (reply, last);
        }
    }

    /// Selects a node according to its number of groups, and a key of it; or of another node if it
    /// has none.
    async fn random_key(&self, command: &Request) -> Bytes {
        let all = self.visible_groups(command, false).intersection(&Group::all().collect());
        let Some(chosen) = all.iter().nth(clock::random_u64() as usize % all.len().max(1)) else {
            return encoded(command.version, |out| out.null());
        };
        let mut owned = self.look().map(|view| by_owner(&view, &all)).unwrap_or_default();
        let first = |(_, groups): &(NodeId, GroupSet)| groups.contains(chosen);
        if let Some(at) = owned.iter().position(first) {
            owned.rotate_left(at);
        }
        let mut answer = error(NOT_SERVED);
        for (_, groups) in owned {
            answer = self.forward_until_done(unit(command, groups)).await;
            if number(&answer, 0, b'$').is_some_and(|(len, _)| len >= 0) {
                return answer;
            }
        }
        answer
    }
}

/// A command for the primary of these groups. Deleting all keys may be repeated.
fn unit(command: &Request, groups: GroupSet) -> Unit<'_> {
    Unit {
        groups,
        on_all_keys: true,
        request: Cow::Borrowed(&command.requests),
        caller: Caller { readonly: false, ..command.loopback_caller() },
        client: command.caller.id,
        is_transaction: false,
        reply_bytes_max: usize::MAX,
    }
}

/// The groups that have a primary, by primary.
fn by_owner(view: &ClusterView, groups: &GroupSet) -> Vec<(NodeId, GroupSet)> {
    let mut owned: BTreeMap<NodeId, GroupSet> = BTreeMap::new();
    for group in groups.iter() {
        if let Some(owner) = view.topology().owner(group) {
            owned.entry(owner).or_default().insert(group);
        }
    }
    owned.into_iter().collect()
}

/// The group in which a scan of these groups continues, and its cursor there. A scan finishes a
/// group that it has begun, even if that is no longer among them.
fn next_position(cursor: u64, within: &GroupSet) -> Option<(Group, u64)> {
    let current = Group::new(u16::try_from(cursor >> 32).ok()?)?;
    if cursor as u32 != 0 {
        return Some((current, cursor));
    }
    let next = (current.number()..).map_while(Group::new).find(|group| within.contains(*group))?;
    Some((next, u64::from(next.number()) << 32))
}

/// This group and the following ones of `within`, up to the last with the same primary.
fn run_from(view: &ClusterView, first: Group, within: &GroupSet) -> GroupSet {
    let owner = view.topology().owner(first);
    let behind = (first.number()..).map_while(Group::new);
    let behind = behind.filter(|group| *group == first || within.contains(*group));
    behind.take_while(|group| view.topology().owner(*group) == owner).collect()
}

/// Changes a SCAN reply so that the scan continues with the next group instead of ending.
fn moved_on(reply: &Bytes, last: Group) -> Option<Bytes> {
    if reply.first() == Some(&b'-') {
        return Some(reply.clone());
    }
    let (_, at) = number(reply, 0, b'*')?;
    let (len, from) = number(reply, at, b'$')?;
    let to = from.checked_add(usize::try_from(len).ok()?)?;
    let next = u64::from(last.number()) + 1;
    if reply.get(from..to)? != b"0" || next >= u64::from(GROUPS) {
        return Some(reply.clone());
    }
    let cursor = (next << 32).to_string();
    let head = format!("*2\r\n${}\r\n{cursor}\r\n", cursor.len());
    Some([head.as_bytes(), reply.get(to + 2..)?].concat().into())
}

/// The cursor after the last group, if the SCAN reply contains no keys up to there.
fn empty_run(reply: &Bytes, last: Group) -> Option<u64> {
    let next = (u64::from(last.number()) + 1) << 32;
    let digits = next.to_string();
    let empty = format!("*2\r\n${}\r\n{digits}\r\n*0\r\n", digits.len());
    (*reply == empty).then_some(next)
}

/// A command on all keys whose reply comes in parts.
pub(super) enum Listing {
    Names(Names),
    /// The replies of the primaries to a search query, once all have arrived, or one error.
    Results(Option<std::vec::IntoIter<Bytes>>),
}

impl Listing {
    pub(super) fn of(spec: &Spec) -> Option<Listing> {
        match spec.name {
            "keys" => Some(Listing::Names(Names::default())),
            "ft.search" => Some(Listing::Results(None)),
            _ => None,
        }
    }
}

/// State of KEYS.
#[derive(Default)]
pub(super) enum Names {
    /// Nothing was done.
    #[default]
    Unknown,
    /// These names are still to be returned.
    Known(Found),
}

impl Exchange {
    /// The next part of the reply; `None` if there are no more.
    pub(super) async fn next_part(
        &self,
        listing: &mut Listing,
        command: &Request,
    ) -> Option<Bytes> {
        match listing {
            Listing::Names(names) => self.more_names(names, command).await,
            Listing::Results(Some(replies)) => replies.next(),
            Listing::Results(replies @ None) => {
                // Cluster clients ask only one node, so a query covers the slots of all listeners.
                let groups = GroupSet::of(command.caller.database);
                let all = self.everywhere(command.commands.first()?.spec, command, groups).await;
                replies.insert(all.unwrap_or_else(|error| vec![error]).into_iter()).next()
            }
        }
    }

    /// The next names, the first ones after the head of the reply; `None` if there are no more.
    async fn more_names(&self, names: &mut Names, command: &Request) -> Option<Bytes> {
        let mut out = Output::new();
        let mut answer = Encoder::new(&mut out, command.version);
        if let Names::Unknown = names {
            match self.find(command).await {
                Ok(found) => {
                    answer.array(found.len());
                    *names = Names::Known(found);
                }
                Err(error) => {
                    *names = Names::Known(Found::default());
                    return Some(error);
                }
            }
        }
        let Names::Known(found) = names else { return None };
        let mut left = FORWARD_VALUES_BYTES;
        while left > 0
            && let Some(name) = found.take_next()
        {
            answer.bulk(name);
            left = left.saturating_sub(name.len() + 1);
        }
        let mut part = Vec::new();
        out.move_to(&mut part);
        (!part.is_empty()).then(|| part.into())
    }

    async fn find(&self, command: &Request) -> Result<Found, Bytes> {
        let words = split_command(&command.requests).unwrap_or_default();
        let pattern = words.get(1).copied().unwrap_or_default();
        let count = FORWARD_SCAN_COUNT_MAX.to_string();
        let own_max = self.server.node().buffers_left().for_answers();
        let (mut found, mut cursor) = (Found::default(), b"0".to_vec());
        let within = self.visible_groups(command, false);
        loop {
            let mut scan = command.blank();
            let words = [&b"SCAN"[..], &cursor, b"MATCH", pattern, b"COUNT", count.as_bytes()];
            write_command(words.into_iter(), &mut scan.requests);
            let reply = self.scan(&scan, &within).await;
            if reply.first() == Some(&b'-') {
                return Err(reply);
            }
            let (next, names) = scanned(&reply).ok_or_else(|| error(NONSENSE))?;
            for name in names {
                let pushed = found.push(name, &self.server.node().engine, own_max, clock::now());
                pushed.map_err(|_| error(MANY_NAMES))?;
            }
            if next == b"0" {
                return Ok(found);
            }
            cursor = next.to_vec();
        }
    }
}

/// The cursor and the names in a reply to SCAN.
fn scanned(reply: &[u8]) -> Option<(&[u8], Vec<&[u8]>)> {
    let (_, mut at) = number(reply, 0, b'*')?;
    let word = |at: &mut usize| {
        let (len, from) = number(reply, *at, b'$')?;
        let to = from.checked_add(usize::try_from(len).ok()?)?;
        *at = to + 2;
        reply.get(from..to)
    };
    let cursor = word(&mut at)?;
    let (count, mut at) = number(reply, at, b'*')?;
    let names: Option<Vec<&[u8]>> = (0..count).map(|_| word(&mut at)).collect();
    Some((cursor, names?))
}

#[cfg(test)]
mod tests {
    use super::{empty_run, moved_on, next_position, scanned};
    use bytes::Bytes;
    use cluster::slot::{GROUPS, Group};

    #[test]
    fn a_scan_goes_on_behind_the_groups_of_a_node() {
        let of = |cursor: &str| {
            Bytes::from(format!("*2\r\n${}\r\n{cursor}\r\n*1\r\n$1\r\nk\r\n", cursor.len()))
        };
        let group = |number| Group::new(number).unwrap();
        let next = (7u64 << 32).to_string();
        assert_eq!(moved_on(&of("0"), group(6)), Some(of(&next)));
        assert_eq!(moved_on(&of("77"), group(6)), Some(of("77")));
        assert_eq!(moved_on(&of("0"), group(GROUPS - 1)), Some(of("0")));
        assert_eq!(moved_on(&Bytes::from_static(b"+?\r\n"), group(6)), None);
        let nothing = |cursor| Bytes::from(format!("*2\r\n$11\r\n{cursor}\r\n*0\r\n"));
        assert_eq!(empty_run(&nothing(7u64 << 32), group(6)), Some(7 << 32));
        assert_eq!(empty_run(&nothing((7u64 << 32) + 1), group(6)), None);
        assert_eq!(empty_run(&of(&next), group(6)), None);
    }

    #[test]
    fn a_scan_skips_the_groups_of_other_addresses() {
        let group = |number| Group::new(number).unwrap();
        let within = [group(3), group(9)].into_iter().collect();
        assert_eq!(next_position(0, &within), Some((group(3), 3 << 32)));
        assert_eq!(next_position(4 << 32, &within), Some((group(9), 9 << 32)));
        assert_eq!(next_position((4 << 32) + 5, &within), Some((group(4), (4 << 32) + 5)));
        assert_eq!(next_position(10 << 32, &within), None);
    }

    #[test]
    fn names_are_found_in_an_answer() {
        let reply = b"*2\r\n$2\r\n77\r\n*2\r\n$1\r\na\r\n$0\r\n\r\n";
        assert_eq!(scanned(reply), Some((&b"77"[..], vec![&b"a"[..], b""])));
        assert_eq!(scanned(&reply[..reply.len() - 5]), None);
        assert_eq!(scanned(b"+OK\r\n"), None);
    }
}
