//! Splits a stream of bytes into messages: a length of four bytes, little-endian, then the message.
//! Pure. An announced length alone allocates no memory.

use super::PeerError;
use crate::limits::{self, PEER_ROOM_GROWTH};
use bytes::{Buf, Bytes, BytesMut};
use crabcache_engine::engine::{Charge, Charges, MemoryClass};
use std::collections::VecDeque;
use std::sync::Arc;

/// Size of a length.
pub(super) const LENGTH_BYTES: usize = 4;

/// The encoded length that precedes a message.
///
/// # Errors
/// When it is longer than `max`.
pub(super) fn length(bytes: usize, max: usize) -> Result<[u8; LENGTH_BYTES], PeerError> {
    match u32::try_from(bytes) {
        Ok(length) if bytes <= max => Ok(length.to_le_bytes()),
        _ => Err(PeerError::TooLong { bytes, max }),
    }
}

/// Splits a stream of bytes, received in arbitrary pieces, into messages.
///
/// A short message within a single piece is not copied, and keeps the memory of its packets
/// allocated while it lives.
#[derive(Debug)]
pub(super) struct Splitter {
    bytes_max: usize,
    pieces: VecDeque<Bytes>,
    /// Beginning of a message that spans several pieces, including its length.
    begun: BytesMut,
    /// Where long messages count, from their arrival until their last part is dropped.
    charges: Option<Arc<Charges>>,
    charge: Option<Charge>,
}

impl Splitter {
    /// Creates a splitter for messages of up to `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize) -> Splitter {
        let (pieces, begun, charges, charge) = Default::default();
        Splitter { bytes_max, pieces, begun, charges, charge }
    }

    /// Counts the memory of long messages in `charges`.
    pub(super) fn count_in(&mut self, charges: &Arc<Charges>) {
        self.charges = Some(charges.clone());
    }

    /// Adds received bytes.
    pub(super) fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.pieces.push_back(piece);
        }
    }

    /// Whether the stream may end here, because no message is incomplete.
    pub(super) fn is_between(&self) -> bool {
        self.begun.is_empty() && self.pieces.is_empty()
    }

    /// Returns the next message if it is complete.
    ///
    /// # Errors
    /// When one is announced that is too long; nothing good comes after that.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        if self.begun.is_empty()
            && let Some(whole) = self.whole()?
        {
            return Ok(Some(whole));
        }
        loop {
            let wanted = self.wanted()?;
            if self.begun.len() >= LENGTH_BYTES && self.begun.len() == wanted {
                let mut message = std::mem::take(&mut self.begun).freeze();
                message.advance(LENGTH_BYTES);
                return Ok(Some(match self.charge.take() {
                    Some(charge) => charge.attach(message),
                    None => message,
                }));
            }
            let Some(piece) = self.pieces.front_mut() else { return Ok(None) };
            let part = piece.split_to(piece.len().min(wanted - self.begun.len()));
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            self.make_room(part.len(), wanted);
            self.begun.extend_from_slice(&part);
            if wanted > limits::PEER_PIECE_BYTES
                && let Some(charges) = &self.charges
            {
                let charge = || charges.charge(MemoryClass::Transfers);
                self.charge.get_or_insert_with(charge).set(self.begun.len());
            }
        }
    }

    /// Returns a message that lies completely in the first piece.
    fn whole(&mut self) -> Result<Option<Bytes>, PeerError> {
        let Some(piece) = self.pieces.front_mut() else { return Ok(None) };
        let Some(head) = piece.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let bytes = announced(head, self.bytes_max)?;
        if piece.len() < LENGTH_BYTES + bytes {
            return Ok(None);
        }
        piece.advance(LENGTH_BYTES);
        let message = piece.split_to(bytes);
        if piece.is_empty() {
            self.pieces.pop_front();
        }
        Ok(Some(message))
    }

    /// The size to collect next: that of a length, or of the length with its message.
    fn wanted(&self) -> Result<usize, PeerError> {
        match self.begun.first_chunk::<LENGTH_BYTES>() {
            Some(head) => Ok(LENGTH_BYTES + announced(head, self.bytes_max)?),
            None => Ok(LENGTH_BYTES),
        }
    }

    /// Multiplies the buffer's capacity when it is full, but not beyond `wanted`, since each growth
    /// copies all received bytes.
    fn make_room(&mut self, more: usize, wanted: usize) {
        let (used, room) = (self.begun.len(), self.begun.capacity());
        if used + more > room {
            let target = (PEER_ROOM_GROWTH * room)
                .max(limits::PEER_PIECE_BYTES)
                .max(used + more)
                .min(wanted);
            let target = if used < limits::PEER_GROWING_BYTES_MAX { target } else { wanted };
            self.begun.reserve(target - used);
        }
    }
}

fn announced(head: &[u8; LENGTH_BYTES], max: usize) -> Result<usize, PeerError> {
    let bytes = u32::from_le_bytes(*head) as usize;
    if bytes > max { Err(PeerError::TooLong { bytes, max }) } else { Ok(bytes) }
}

#[cfg(test)]
mod tests {
    use super::{LENGTH_BYTES, Splitter, length};
    use crate::peer::PeerError;
    use bytes::Bytes;
    use proptest::prelude::*;

    fn framed(messages: &[Vec<u8>]) -> Vec<u8> {
        let head = |m: &Vec<u8>| length(m.len(), usize::MAX).unwrap();
        messages.iter().flat_map(|m| [&head(m)[..], m].concat()).collect()
    }

    fn all(splitter: &mut Splitter) -> Vec<Vec<u8>> {
        std::iter::from_fn(|| splitter.next().unwrap()).map(|m| m.to_vec()).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::scaled(256)))]

        #[test]
        fn pieces_do_not_matter(
            messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..20),
            cuts in prop::collection::vec(1..200_usize, 1..50),
        ) {
            let bytes = Bytes::from(framed(&messages));
            let mut splitter = Splitter::new(300);
            let (mut rest, mut cuts, mut found) = (bytes, cuts.iter().cycle(), Vec::new());
            while !rest.is_empty() {
                let cut = (*cuts.next().unwrap()).min(rest.len());
                splitter.push(rest.split_to(cut));
                if cut % 3 != 0 {
                    found.extend(all(&mut splitter));
                }
            }
            found.extend(all(&mut splitter));
            prop_assert_eq!(found, messages);
            prop_assert!(splitter.is_between());
        }
    }

    #[test]
    fn what_is_announced_too_long_is_refused_before_it_comes() {
        let too_long = PeerError::TooLong { bytes: 101, max: 100 };
        let mut splitter = Splitter::new(100);
        splitter.push(Bytes::copy_from_slice(&101_u32.to_le_bytes()));
        assert_eq!(splitter.next(), Err(too_long.clone()));
        let mut splitter = Splitter::new(100);
        for byte in 101_u32.to_le_bytes() {
            assert_eq!(splitter.next(), Ok(None));
            splitter.push(Bytes::copy_from_slice(&[byte]));
        }
        assert_eq!(splitter.next(), Err(too_long.clone()));
        assert_eq!(length(101, 100), Err(too_long));
        assert_eq!(length(100, 100), Ok([100, 0, 0, 0]));
        assert!(length(1 << 33, usize::MAX).is_err());
    }

    #[test]
    fn an_announcement_takes_no_memory() {
        let mut splitter = Splitter::new(usize::MAX);
        splitter.push(Bytes::copy_from_slice(&u32::MAX.to_le_bytes()));
        splitter.push(Bytes::from_static(&[7; 1000]));
        assert_eq!(splitter.next(), Ok(None));
        assert!(!splitter.is_between());
        assert!(splitter.begun.capacity() <= 2 * crate::limits::PEER_PIECE_BYTES);
    }

    #[test]
    fn a_long_message_is_not_moved_after_its_first_mebibyte() {
        let mut splitter = Splitter::new(usize::MAX);
        splitter.push(Bytes::copy_from_slice(&(64_u32 << 20).to_le_bytes()));
        (0..1024).for_each(|_| splitter.push(Bytes::from_static(&[7; 1024])));
        assert_eq!(splitter.next(), Ok(None));
        assert!(splitter.begun.capacity() > 64 << 20);
    }

    #[test]
    fn a_long_message_counts_as_it_arrives_and_until_it_is_dropped() {
        use crabcache_engine::engine::MemoryClass::Transfers;
        let (charges, mut splitter) = (std::sync::Arc::default(), Splitter::new(usize::MAX));
        splitter.count_in(&charges);
        let mut bytes = Bytes::from(framed(&[vec![7; 1 << 20]]));
        splitter.push(bytes.split_to(1000));
        assert_eq!((splitter.next(), charges.bytes(Transfers)), (Ok(None), 1000));
        splitter.push(bytes);
        let part = splitter.next().unwrap().unwrap().slice(..10);
        assert_eq!(charges.bytes(Transfers), (1 << 20) + LENGTH_BYTES as u64);
        drop(part);
        assert_eq!(charges.bytes(Transfers), 0);
    }

    #[test]
    fn what_lies_in_one_piece_is_not_copied() {
        let bytes = Bytes::from(framed(&[b"one".to_vec(), Vec::new(), b"two".to_vec()]));
        let begin = bytes.as_ptr() as usize;
        let mut splitter = Splitter::new(3);
        splitter.push(bytes);
        let first = splitter.next().unwrap().unwrap();
        assert_eq!(first.as_ptr() as usize, begin + LENGTH_BYTES);
        assert_eq!(all(&mut splitter), [b"".to_vec(), b"two".to_vec()]);
    }
}
