//! SCAN, KEYS and RANDOMKEY for a user who may not see all keys. The engine's replies are collected
//! in steps and filtered, so that the engine knows no users. Patterns are matched after the filter:
//! the error for a costly one would reveal whether a hidden name matches its start.

use super::{Answer, Dispatch};
use crate::limits::acl::{RANDOM_KEY_DRAWS_MAX, RANDOM_KEY_STEPS_MAX, SCAN_STEP_KEYS};
use cluster::database::Database;
use crabcache_common::acl::User;
use crabcache_engine::engine::Glob;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{Command, ScanOp, SpaceOp};
use crabcache_protocol::resp::{Output, Version, number, split_command, value_end};

/// A command that returns names of keys, and the user for whom they are filtered.
pub(super) struct Listing<'a, 'c> {
    user: &'a User,
    database: Database,
    op: SpaceOp<'c>,
}

impl<'a> Dispatch<'a> {
    /// `None` unless the reply to a command has to be filtered for the caller.
    #[inline]
    pub(super) fn listing<'c>(&self, command: &Command<'c>) -> Option<Listing<'a, 'c>> {
        let (user, database) = (self.user?, self.caller.database);
        match *command {
            Command::Space(
                op @ (SpaceOp::Keys { .. } | SpaceOp::Scan(_) | SpaceOp::RandomKey { .. }),
            ) if !user.may_list_all(database) => Some(Listing { user, database, op }),
            _ => None,
        }
    }
}

/// Executes an unfiltered step.
type Run<'r, E> = &'r mut dyn FnMut(&SpaceOp<'_>, &mut Answer<'_>) -> Result<(), E>;

impl Listing<'_, '_> {
    /// Writes the reply. Nothing is written if a step fails.
    #[cold]
    pub(super) fn write<E>(&self, run: Run<'_, E>, out: &mut dyn ReplyWriter) -> Result<(), E> {
        match self.op {
            SpaceOp::Keys { pattern } => self.keys(pattern, run, out),
            SpaceOp::RandomKey { chance } => self.random_key(chance, run, out),
            SpaceOp::Scan(op) => self.scan(op, run, out),
            _ => unreachable!("other commands return no names"),
        }
    }

    fn scan<E>(&self, op: ScanOp<'_>, run: Run<'_, E>, out: &mut dyn ReplyWriter) -> Result<(), E> {
        let (mut glob, mut found) = (Glob::new(op.pattern), Vec::new());
        let (mut next, mut examined, mut bytes) = (ScanOp { pattern: None, ..op }, 0u64, 0);
        loop {
            let reply = step(&SpaceOp::Scan(next), out.room(), run)?;
            let Some((cursor, names)) = self.page(&reply, &mut glob) else {
                out.error(errors::COSTLY_PATTERN);
                return Ok(());
            };
            found.extend(names.into_iter().map(<[u8]>::to_vec));
            (examined, bytes) = (examined.saturating_add(next.count), bytes + reply.len());
            (next.cursor, next.count) = (cursor, examined);
            // For a type, the engine has continued by itself.
            if cursor == 0
                || op.type_name.is_some()
                || found.len() as u64 >= op.count
                || examined >= SCAN_STEP_KEYS
                || bytes >= out.room() / 4
            {
                break;
            }
        }
        out.array(2);
        out.bulk(itoa::Buffer::new().format(next.cursor).as_bytes());
        out.array(found.len());
        found.iter().for_each(|name| out.bulk(name));
        Ok(())
    }

    fn keys<E>(&self, pattern: &[u8], run: Run<'_, E>, out: &mut dyn ReplyWriter) -> Result<(), E> {
        let (mut found, mut bytes, mut cursor) = (Vec::new(), 0, 0);
        let mut glob = Glob::new(Some(pattern));
        loop {
            let reply = step(&scan(cursor), out.room(), run)?;
            let Some((next, names)) = self.page(&reply, &mut glob) else {
                out.error(errors::COSTLY_PATTERN);
                return Ok(());
            };
            bytes += names.iter().map(|name| name.len() + size_of::<Vec<u8>>()).sum::<usize>();
            if bytes > out.room() {
                out.error(errors::MANY_NAMES);
                return Ok(());
            }
            found.extend(names.into_iter().map(<[u8]>::to_vec));
            cursor = next;
            if cursor == 0 {
                out.array(found.len());
                found.iter().for_each(|name| out.bulk(name));
                return Ok(());
            }
        }
    }

    /// Draws keys, and falls back to a limited scan if the user's keys are rare.
    fn random_key<E>(
        &self,
        chance: u64,
        run: Run<'_, E>,
        out: &mut dyn ReplyWriter,
    ) -> Result<(), E> {
        /// An odd number whose multiples spread over all bits.
        const STRIDE: u64 = 0x9E37_79B9_7F4A_7C15;
        for draw in 0..RANDOM_KEY_DRAWS_MAX {
            let chance = chance.wrapping_add(draw.wrapping_mul(STRIDE));
            let reply = step(&SpaceOp::RandomKey { chance }, usize::MAX, run)?;
            if let Some(name) =
                bulk(&reply, 0).filter(|name| self.user.may_list(self.database, name))
            {
                out.bulk(name);
                return Ok(());
            }
        }
        let mut cursor = 0;
        for _ in 0..RANDOM_KEY_STEPS_MAX {
            let reply = step(&scan(cursor), out.room(), run)?;
            let (next, names) = self.page(&reply, &mut Glob::new(None)).unwrap_or_default();
            if !names.is_empty() {
                out.bulk(names[(chance % names.len() as u64) as usize]);
                return Ok(());
            }
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        out.null();
        Ok(())
    }

    /// The cursor and the permitted, matching names in a reply to SCAN without a pattern. `None` if
    /// the pattern is too costly.
    fn page<'r>(&self, reply: &'r [u8], glob: &mut Glob<'_>) -> Option<(u64, Vec<&'r [u8]>)> {
        let (_, at) = number(reply, 0, b'*')?;
        let cursor = str::from_utf8(bulk(reply, at)?).ok()?.parse().ok()?;
        let mut names = Vec::new();
        for name in split_command(&reply[value_end(reply, at)?..]).unwrap_or_default() {
            if self.user.may_list(self.database, name) && glob.matches(name).ok()? {
                names.push(name);
            }
        }
        Some((cursor, names))
    }
}

fn scan(cursor: u64) -> SpaceOp<'static> {
    SpaceOp::Scan(ScanOp { cursor, pattern: None, count: SCAN_STEP_KEYS, type_name: None })
}

/// The reply to a step in RESP2, of about `room` bytes at most.
fn step<E>(op: &SpaceOp<'_>, room: usize, run: Run<'_, E>) -> Result<Vec<u8>, E> {
    let (mut output, mut reply) = (Output::new(), Vec::new());
    run(op, &mut Answer::uncounted(&mut output, Version::Resp2).with_limit(room))?;
    output.move_to(&mut reply);
    Ok(reply)
}

fn bulk(reply: &[u8], at: usize) -> Option<&[u8]> {
    let (len, from) = number(reply, at, b'$')?;
    reply.get(from..)?.get(..usize::try_from(len).ok()?)
}
