//! Names of keys that were found: one behind the other, until it is known how many they are. Many
//! take room from the data, as large values on their way do.

use super::{BigBuffer, Engine, Full};
use crate::limits::NAMES_PIECE_BYTES;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::limits::KEY_BYTES_MAX;
use std::collections::VecDeque;
use std::ops::Deref;

/// Names that were seen under a lock, to be looked at without it.
#[derive(Default)]
pub(super) struct Names {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Names {
    pub(super) fn push(&mut self, name: &[u8]) {
        self.bytes.extend_from_slice(name);
        self.ends.push(self.bytes.len());
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Bytes of all of them.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn write<W: ReplyWriter>(&self, out: &mut W) {
        out.array(self.ends.len());
        self.iter().for_each(|name| out.bulk(name));
    }

    /// Visits the names until `visit` fails, and forgets all of them.
    pub(super) fn drain<E>(&mut self, visit: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let done = self.iter().try_for_each(visit);
        self.bytes.clear();
        self.ends.clear();
        done
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(&from, &to)| &self.bytes[from..to])
    }
}

/// The names of a whole answer, in pieces that are given back as they are written.
#[derive(Debug, Default)]
pub struct Found {
    pieces: VecDeque<Piece>,
    left: usize,
    /// Bytes of the first piece that were taken.
    taken: usize,
    own_bytes: usize,
    counted_bytes: u64,
}

/// Names, each behind its length as two bytes.
#[derive(Debug)]
enum Piece {
    /// Beside the bound on memory.
    Own(Vec<u8>),
    /// Within it.
    Counted { buffer: BigBuffer, filled: usize },
}

const HEAD_BYTES: usize = 2;

const _: () = assert!(KEY_BYTES_MAX <= u16::MAX as usize);
const _: () = assert!(KEY_BYTES_MAX + HEAD_BYTES <= NAMES_PIECE_BYTES);

impl Found {
    /// Adds a name. Beyond `own_max` bytes room is taken from the data.
    ///
    /// # Errors
    /// When there is none.
    pub fn push(
        &mut self,
        name: &[u8],
        engine: &Engine,
        own_max: usize,
        now: Time,
    ) -> Result<(), Full> {
        let len = HEAD_BYTES + name.len();
        if self.pieces.back().is_none_or(|piece| piece.len() + len > NAMES_PIECE_BYTES) {
            let piece = self.new_piece(engine, own_max, now)?;
            self.pieces.push_back(piece);
        }
        let head = u16::try_from(name.len()).map_err(|_| Full)?.to_le_bytes();
        match self.pieces.back_mut() {
            Some(Piece::Own(bytes)) => {
                bytes.extend_from_slice(&head);
                bytes.extend_from_slice(name);
            }
            Some(Piece::Counted { buffer, filled }) => {
                buffer[*filled..*filled + HEAD_BYTES].copy_from_slice(&head);
                buffer[*filled + HEAD_BYTES..*filled + len].copy_from_slice(name);
                *filled += len;
            }
            None => {}
        }
        self.left += 1;
        Ok(())
    }

    fn new_piece(&mut self, engine: &Engine, own_max: usize, now: Time) -> Result<Piece, Full> {
        if self.own_bytes + NAMES_PIECE_BYTES <= own_max.max(NAMES_PIECE_BYTES) {
            self.own_bytes += NAMES_PIECE_BYTES;
            return Ok(Piece::Own(Vec::with_capacity(NAMES_PIECE_BYTES)));
        }
        let mut buffer = engine.buffer(NAMES_PIECE_BYTES).ok_or(Full)?;
        if !engine.claim(&mut buffer, NAMES_PIECE_BYTES, self.counted_bytes, now) {
            return Err(Full);
        }
        self.counted_bytes += NAMES_PIECE_BYTES as u64;
        Ok(Piece::Counted { buffer, filled: 0 })
    }

    /// Bytes of memory beside the bound.
    pub(super) fn own_bytes(&self) -> usize {
        self.own_bytes
    }

    /// How many names are left.
    pub fn len(&self) -> usize {
        self.left
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// Takes the next name. The memory of those before is given back in pieces.
    pub fn take_next(&mut self) -> Option<&[u8]> {
        while self.pieces.front()?.len() == self.taken {
            if let Some(Piece::Own(_)) = self.pieces.pop_front() {
                self.own_bytes -= NAMES_PIECE_BYTES;
            }
            self.taken = 0;
        }
        let left = &self.pieces.front()?[self.taken..];
        let (head, left) = left.split_first_chunk::<HEAD_BYTES>()?;
        let len = usize::from(u16::from_le_bytes(*head));
        self.taken += HEAD_BYTES + len;
        self.left -= 1;
        left.get(..len)
    }

    /// Writes names, at least one if there is any, as long as there is room; whether some are left.
    pub(super) fn write<W: ReplyWriter>(&mut self, out: &mut W) -> bool {
        while let Some(name) = self.take_next() {
            out.bulk(name);
            if out.room() == 0 {
                break;
            }
        }
        !self.is_empty()
    }
}

impl Deref for Piece {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Piece::Own(bytes) => bytes,
            Piece::Counted { buffer, filled } => &buffer[..*filled],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Found;
    use crate::engine::{Engine, EngineOptions, Policy};
    use crate::limits::NAMES_PIECE_BYTES;
    use crabcache_protocol::command::Time;

    #[test]
    fn many_names_take_room_from_the_data_and_give_it_back() {
        let (max_memory, policy) = (Some(8 << 20), Policy::NoEviction);
        let engine =
            Engine::new(&EngineOptions { max_memory, policy, shards: 1, ..Default::default() });
        let mut found = Found::default();
        let name = |i: usize| format!("{i:0>1000}");
        let own_max = 3 * NAMES_PIECE_BYTES;
        let push = |found: &mut Found, i| found.push(name(i).as_bytes(), &engine, own_max, Time(0));
        (0..1000).for_each(|i| push(&mut found, i).expect("there is room"));
        assert_eq!((found.len(), found.own_bytes()), (1000, own_max));
        assert!(engine.loose_bytes() > 800_000, "{}", engine.loose_bytes());
        for i in 0..1000 {
            assert_eq!(found.take_next(), Some(name(i).as_bytes()));
        }
        assert_eq!(found.take_next(), None);
        assert_eq!((found.own_bytes(), engine.loose_bytes()), (0, 0));
        let refused = (0..20_000).find(|i| push(&mut found, *i).is_err());
        assert!(refused.is_some_and(|names| names > 3000), "{refused:?}");
    }
}
