//! Writes a collection from its DUMP payload in pieces, so that no command is too large for the
//! target or blocks it for long.

use super::Kind;
use super::staging::Staging;
use super::stream::{id_text, without_entries};
use crate::cli::migrate::outcome::{KeyError, Outcome};
use crate::cli::migrate::target::Target;
use crate::limits::operators::{
    LOAD_BATCH_BYTES_MAX, LOAD_BATCH_COMMANDS_MAX, LOAD_COMMAND_BYTES_MAX,
    MIGRATE_PIECE_ELEMENTS_MAX,
};
use crabcache_engine::limits::RESTORE_MEMORY_MAX;
use rdb::{Part, Stream};

/// Builds the collection under a temporary name, and then gives it `name`.
pub(in crate::cli::migrate) fn write_in_pieces(
    target: &mut Target,
    (name, payload): (&[u8], &[u8]),
    deadline_ms: Option<u64>,
    replace: bool,
) -> Result<(), KeyError> {
    if !replace && target.server.require(&[b"EXISTS", name])?.into_integer()? > 0 {
        return Err(Outcome::Existed.into());
    }
    let staging = Staging::create(target, name)?;
    let mut pieces =
        Pieces { target, staging, commands: Vec::new(), bytes: 0, last_start: 0, length: 0 };
    let written = pieces.write(payload);
    let Pieces { target, staging, .. } = pieces;
    let written = written.and_then(|()| {
        let ttl_ms = deadline_ms.map(|deadline| deadline.saturating_sub(target.now_ms()));
        if ttl_ms == Some(0) {
            return Err(Outcome::Gone.into());
        }
        staging.commit(target, name, ttl_ms, replace)?;
        if let Some(deadline) = deadline_ms {
            target.server.require(&[b"PEXPIREAT", name, deadline.to_string().as_bytes()])?;
        }
        Ok(())
    });
    if written.is_err() {
        staging.discard(target);
    }
    written
}

struct Pieces<'a> {
    target: &'a mut Target,
    staging: Staging,
    /// The commands that were not sent yet, and their size.
    commands: Vec<Vec<Vec<u8>>>,
    bytes: usize,
    /// Bytes queued before the last command.
    last_start: usize,
    /// The number of elements so far.
    length: u64,
}

impl Pieces<'_> {
    fn write(&mut self, payload: &[u8]) -> Result<(), KeyError> {
        let kind = Kind::named(&rdb::kind_of(payload));
        if kind == Some(Kind::Stream) {
            // Only RESTORE can create the groups as they were, so they precede the entries.
            for_each_part(payload, |part| {
                if let Part::StreamEnd(Stream { groups, idempotence, .. }) = part {
                    let empty = self.target.dump(&without_entries(groups, idempotence))?;
                    self.queue("RESTORE", &[b"0", &empty]);
                }
                Ok(())
            })?;
        }
        for_each_part(payload, |part| self.add(part))?;
        self.flush()?;
        match kind {
            Some(kind) if !rdb::has_field_deadlines(payload) => {
                self.staging.check_length(self.target, kind, self.length)
            }
            _ if self.length == 0 => Err(Outcome::Gone.into()),
            _ => Ok(()),
        }
    }

    fn add(&mut self, part: Part<'_>) -> Result<(), KeyError> {
        let text = |number: u64| number.to_string().into_bytes();
        match part {
            Part::String(_) => unreachable!("a string is written with SET"),
            Part::Json(_) | Part::Bloom(_) => unreachable!("this type is written with RESTORE"),
            Part::Element(element) => self.queue_element("RPUSH", &[element]),
            Part::Member(member) => self.queue_element("SADD", &[member]),
            Part::Scored(member, score) => {
                self.queue_element("ZADD", &[format!("{score:e}").as_bytes(), member]);
            }
            Part::Field { deadline_ms: Some(at), .. } if at <= self.target.now_ms() => {
                return Ok(());
            }
            Part::Field { name, value, deadline_ms } => {
                self.queue_element("HSET", &[name, value]);
                if let Some(at) = deadline_ms {
                    self.queue("HPEXPIREAT", &[&text(at), b"FIELDS", b"1", name]);
                }
            }
            Part::Entry(id, fields) => {
                let id = id_text(id);
                let fields = fields.iter().flat_map(|(name, value)| [*name, *value]);
                self.queue("XADD", &[id.as_bytes()].into_iter().chain(fields).collect::<Vec<_>>());
            }
            Part::StreamEnd(end) => {
                let [last, deleted] =
                    [end.last_id, end.max_deleted_id].map(|id| id_text(id).into_bytes());
                let added = text(end.entries_added);
                self.queue("XSETID", &[&last, b"ENTRIESADDED", &added, b"MAXDELETEDID", &deleted]);
                return Ok(());
            }
        }
        self.length += 1;
        if self.commands.len() >= LOAD_BATCH_COMMANDS_MAX || self.bytes >= LOAD_BATCH_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Adds an element to the last command if it fits, because rate limits count commands.
    fn queue_element(&mut self, command: &str, arguments: &[&[u8]]) {
        let bytes = self.bytes + arguments.iter().map(|word| word.len()).sum::<usize>();
        if let Some(last) = self.commands.last_mut()
            && last[0] == command.as_bytes()
            && last.len() < MIGRATE_PIECE_ELEMENTS_MAX as usize
            && bytes - self.last_start <= LOAD_COMMAND_BYTES_MAX
        {
            last.extend(arguments.iter().map(|word| word.to_vec()));
            self.bytes = bytes;
        } else {
            self.queue(command, arguments);
        }
    }

    fn queue(&mut self, command: &str, arguments: &[&[u8]]) {
        self.last_start = self.bytes;
        self.bytes += arguments.iter().map(|word| word.len()).sum::<usize>();
        let head = [command.as_bytes(), &self.staging.name];
        self.commands.push(head.iter().chain(arguments).map(|word| word.to_vec()).collect());
    }

    fn flush(&mut self) -> Result<(), KeyError> {
        let commands = std::mem::take(&mut self.commands);
        let borrowed = commands.iter().map(|words| words.iter().map(Vec::as_slice).collect());
        self.bytes = 0;
        self.staging.write(self.target, &borrowed.collect::<Vec<_>>()).map(drop)
    }
}

fn for_each_part(
    payload: &[u8],
    mut visit: impl FnMut(Part<'_>) -> Result<(), KeyError>,
) -> Result<(), KeyError> {
    let mut failure: Option<KeyError> = None;
    let read = rdb::load_parts(payload, RESTORE_MEMORY_MAX, &mut |part| {
        // The reader continues to the end of a value after an error.
        if failure.is_none() {
            failure = visit(part).err();
        }
        if failure.is_some() { Err(rdb::Error::Data("cancelled")) } else { Ok(()) }
    });
    read.map_err(|error| failure.unwrap_or_else(|| Outcome::Failed(error.to_string()).into()))
}
