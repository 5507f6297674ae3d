//! Compares a large key with its copy, in pieces that fit the source's memory budget.

use super::stream::{id_text, parse_id, successor};
use super::{Kind, UNSUPPORTED_TYPE};
use crate::cli::client::{ClientError, Reply};
use crate::cli::migrate::budget::{Budget, Window};
use crate::cli::migrate::outcome::{KeyError, Outcome};
use crate::cli::migrate::progress::Meter;
use crate::cli::migrate::server::Server;
use crate::cli::migrate::source::scan_page;
use crate::limits::operators::{MIGRATE_PIECE_ELEMENTS_MAX, MIGRATE_TTL_TOLERANCE_MS};
use crabcache_common::clock;
use rdb::StreamId;

const SOURCE: usize = 0;
const TARGET: usize = 1;

/// The comparison of one large key.
pub(in crate::cli::migrate) struct Comparison<'a> {
    /// The source and the target, each with the key's name there.
    pub(in crate::cli::migrate) sides: [(&'a mut Server, &'a [u8]); 2],
    pub(in crate::cli::migrate) meter: &'a mut Meter,
    /// The key's estimated size; `u64::MAX` if unknown.
    pub(in crate::cli::migrate) size: u64,
    pub(in crate::cli::migrate) budget: Budget,
}

impl Comparison<'_> {
    /// Whether both sides have the same value and about the same TTL.
    pub(in crate::cli::migrate) fn run(&mut self) -> Result<bool, KeyError> {
        let has_same_value = self.has_same_value();
        let began_ms = clock::boot_millis();
        let [original, copy] = self.read_both("PTTL", &[])?;
        let ttls = [original.into_integer()?, copy.into_integer()?];
        Ok(match ttls.contains(&-2) {
            // The key, or its last field, may have expired a little earlier on one side.
            true => is_same_ttl(ttls, began_ms) || has_same_value?,
            false => is_same_ttl(ttls, began_ms) && has_same_value?,
        })
    }

    fn has_same_value(&mut self) -> Result<bool, KeyError> {
        let [original, copy] = self.read_both("TYPE", &[])?;
        let kind = match (original.into_text()?.as_str(), copy.into_text()?.as_str()) {
            ("hash", "none") | ("none", "hash") => Kind::Hash,
            (original, copy) if original != copy => return Ok(false),
            (name, _) => {
                Kind::named(name).ok_or_else(|| Outcome::Failed(UNSUPPORTED_TYPE.into()))?
            }
        };
        let [length, other] = self.read_both(kind.length_command(), &[])?;
        // Fields expire at slightly different times, so hashes are scanned on both sides instead.
        if length != other && kind != Kind::Hash {
            return Ok(false);
        }
        let length = length.into_integer()?.unsigned_abs();
        let window = &mut Window::new(self.budget, self.size, length);
        match kind {
            Kind::String | Kind::List => self.has_same_ranges(kind, length, window),
            Kind::Set | Kind::SortedSet => self.is_subset(SOURCE, kind, window),
            Kind::Hash => {
                Ok(self.is_subset(SOURCE, kind, window)? && self.is_subset(TARGET, kind, window)?)
            }
            Kind::Stream => Ok(self.has_same_entries(window)? && self.has_same_groups()?),
        }
    }

    fn has_same_ranges(
        &mut self,
        kind: Kind,
        length: u64,
        window: &mut Window,
    ) -> Result<bool, KeyError> {
        let mut next = 0;
        while next < length {
            let (command, count) = match kind {
                Kind::String => ("GETRANGE", self.budget.bytes),
                _ => ("LRANGE", window.elements()),
            };
            let [start, end] = [next, next + count - 1].map(|it| it.to_string().into_bytes());
            let [original, copy] = self.read_both(command, &[&start, &end])?;
            if original != copy {
                return Ok(false);
            }
            window.adapt(largest_element(&original));
            next += count;
        }
        Ok(true)
    }

    /// Whether the other side has every member or field of this side, with the same value.
    fn is_subset(
        &mut self,
        side: usize,
        kind: Kind,
        window: &mut Window,
    ) -> Result<bool, KeyError> {
        let (scan, lookup, stride) = match kind {
            Kind::Set => ("SSCAN", "SISMEMBER", 1),
            Kind::SortedSet => ("ZSCAN", "ZSCORE", 2),
            _ => ("HSCAN", "HGET", 2),
        };
        let mut cursor = b"0".to_vec();
        loop {
            let count = window.elements().to_string();
            let page = self.read(side, scan, &[&cursor, b"COUNT", count.as_bytes()])?;
            let (next, piece) = scan_page(page)?;
            let elements = piece.chunks_exact(stride);
            let sizes = elements.clone().map(|it| it.iter().map(Vec::len).sum::<usize>());
            window.adapt(sizes.max().unwrap_or(0));
            let names = Vec::from_iter(elements.clone().map(|element| element[0].as_slice()));
            let found = self.read_each(1 - side, lookup.as_bytes(), names.chunks(1))?;
            let mut equal = elements.zip(found).map(|(element, found)| match (kind, found) {
                (Kind::SortedSet, Reply::Bulk(text)) => score(&text) == score(&element[1]),
                (Kind::Hash, Reply::Bulk(value)) => value == element[1],
                (_, found) => found == Reply::Integer(1),
            });
            let is_equal = match kind {
                Kind::Hash if !names.is_empty() => self.has_same_fields(&names, equal)?,
                _ => equal.all(|is_equal| is_equal),
            };
            if !is_equal || next == b"0" {
                return Ok(is_equal);
            }
            cursor = next;
        }
    }

    /// Whether these fields have the same TTLs, and have expired unless their values are `equal`.
    fn has_same_fields(
        &mut self,
        names: &[&[u8]],
        equal: impl Iterator<Item = bool>,
    ) -> Result<bool, KeyError> {
        let (count, began_ms) = (names.len().to_string(), clock::boot_millis());
        let arguments = [&[b"FIELDS".as_slice(), count.as_bytes()], names].concat();
        let mut ttls = vec![[-1; 2]; names.len()];
        for side in [SOURCE, TARGET] {
            let replies = match self.read(side, "HPTTL", &arguments) {
                Err(KeyError::Decided(Outcome::Stop(_, text)))
                    if text.starts_with("ERR unknown") =>
                {
                    continue;
                }
                reply => reply?.into_array()?,
            };
            for (pair, reply) in ttls.iter_mut().zip(replies) {
                pair[side] = reply.into_integer()?;
            }
        }
        let mut fields = ttls.into_iter().zip(equal);
        Ok(fields.all(|(ttls, is_equal)| {
            is_same_ttl(ttls, began_ms) && (is_equal || ttls.contains(&-2))
        }))
    }

    fn has_same_entries(&mut self, window: &mut Window) -> Result<bool, KeyError> {
        let mut next = Some(StreamId::default());
        while let Some(start) = next {
            let (start, count) = (id_text(start), window.elements().to_string());
            let arguments = [start.as_bytes(), b"+", b"COUNT", count.as_bytes()];
            let [original, copy] = self.read_both("XRANGE", &arguments)?;
            if original != copy {
                return Ok(false);
            }
            window.adapt(largest_element(&original));
            next = after_page(original)?;
        }
        let [original, copy] = self.read_both("XINFO STREAM", &[])?;
        Ok(original.field("last-generated-id") == copy.field("last-generated-id"))
    }

    /// Leaves out idle times, which a copy in pieces keeps only approximately.
    fn has_same_groups(&mut self) -> Result<bool, KeyError> {
        let [groups, copy] = self.read_both("XINFO GROUPS", &[])?;
        if ["name", "last-delivered-id", "pending"]
            .iter()
            .any(|it| column(&groups, it) != column(&copy, it))
        {
            return Ok(false);
        }
        for name in column(&groups, "name") {
            let name = name.into_bulk()?;
            let [original, copy] = self.read_both("XINFO CONSUMERS", &[&name])?.map(|consumers| {
                Vec::from_iter(column(&consumers, "name").into_iter().filter(is_named))
            });
            if original != copy || !self.has_same_pending(&name)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn has_same_pending(&mut self, group: &[u8]) -> Result<bool, KeyError> {
        let (mut next, count) = (Some(StreamId::default()), MIGRATE_PIECE_ELEMENTS_MAX.to_string());
        while let Some(start) = next.map(id_text) {
            let arguments = [group, start.as_bytes(), b"+", count.as_bytes()];
            let [original, copy] = self.read_both("XPENDING", &arguments)?;
            for (entry, copy) in elements(&original).iter().zip(copy.into_array()?) {
                let [id, owner, _, deliveries] = entry.clone().into_tuple()?;
                let [its_id, its_owner, _, its_deliveries] = copy.into_tuple()?;
                if (id, deliveries) != (its_id, its_deliveries)
                    || is_named(&owner) && owner != its_owner
                {
                    return Ok(false);
                }
            }
            next = after_page(original)?;
        }
        Ok(true)
    }

    fn read_both(
        &mut self,
        command: impl AsRef<[u8]> + Copy,
        arguments: &[&[u8]],
    ) -> Result<[Reply; 2], KeyError> {
        Ok([self.read(SOURCE, command, arguments)?, self.read(TARGET, command, arguments)?])
    }

    fn read(
        &mut self,
        side: usize,
        command: impl AsRef<[u8]>,
        arguments: &[&[u8]],
    ) -> Result<Reply, KeyError> {
        Ok(self.read_each(side, command.as_ref(), [arguments].into_iter())?.remove(0))
    }

    /// Sends a command, which may have a subcommand, with the key and each list of arguments.
    fn read_each<'w>(
        &mut self,
        side: usize,
        command: &[u8],
        arguments: impl Iterator<Item = &'w [&'w [u8]]>,
    ) -> Result<Vec<Reply>, KeyError> {
        let (server, key) = &mut self.sides[side];
        let head = Vec::from_iter(command.split(|byte| *byte == b' ').chain([*key]));
        let commands = Vec::from_iter(arguments.map(|rest| [head.as_slice(), rest].concat()));
        let replies = server.read(&commands)?;
        if side == SOURCE {
            self.meter.add(replies.iter().map(size).sum());
        }
        replies.into_iter().map(|reply| Ok(Outcome::check(server.side, reply)?)).collect()
    }
}

/// Compares two replies to PTTL or HPTTL that were requested after `began_ms`.
fn is_same_ttl(ttls: [i64; 2], began_ms: u64) -> bool {
    let [original, copy] = ttls.map(|ttl| if ttl == -1 { i64::MAX } else { ttl });
    original.abs_diff(copy) <= MIGRATE_TTL_TOLERANCE_MS + (clock::boot_millis() - began_ms)
}

/// Servers format the same score in different ways.
fn score(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// An entry that XNACK has released has no consumer on the source, but needs one in a copy.
fn is_named(consumer: &Reply) -> bool {
    size(consumer) > 0
}

/// The first ID after a page of XRANGE or XPENDING; `None` at the end.
fn after_page(page: Reply) -> Result<Option<StreamId>, ClientError> {
    let Some(last) = page.into_array()?.pop() else { return Ok(None) };
    let id = last.into_array()?.into_iter().next().ok_or(ClientError::Protocol)?;
    Ok(successor(parse_id(id)?))
}

/// One field of each map in a list.
fn column(maps: &Reply, name: &str) -> Vec<Reply> {
    elements(maps).iter().filter_map(|map| map.field(name)).collect()
}

fn elements(reply: &Reply) -> &[Reply] {
    if let Reply::Array(elements) = reply { elements } else { &[] }
}

fn largest_element(reply: &Reply) -> usize {
    elements(reply).iter().map(size).max().unwrap_or(0)
}

fn size(reply: &Reply) -> usize {
    if let Reply::Bulk(bytes) = reply {
        bytes.len()
    } else {
        elements(reply).iter().map(size).sum()
    }
}
