//! Combines the small pieces of several shards. Without a pipeline, a batch has only a few records
//! from each shard, and a piece costs the log and the backlog more than those records do.

use super::{FrameSpan, LogPiece};
use crate::limits::{LOG_MERGED_BYTES_MAX, LOG_SMALL_PIECE_BYTES_MAX};
use cluster::replication::Flows;

impl LogPiece {
    /// Combines consecutive small pieces in `pieces[from..]` up to a size limit, and moves the
    /// emptied ones to `spare`. The order of frames and marks stays the same.
    pub(super) fn merge_small(pieces: &mut Vec<LogPiece>, from: usize, spare: &mut Vec<LogPiece>) {
        let mut has_space = false;
        let mut kept = from;
        for index in from..pieces.len() {
            let is_small = pieces[index].is_small();
            if is_small {
                pieces[index].label_frames();
            }
            if is_small && has_space {
                let mut piece = std::mem::take(&mut pieces[index]);
                pieces[kept - 1].append(&piece);
                piece.clear();
                spare.push(piece);
            } else {
                pieces.swap(kept, index);
                kept += 1;
            }
            let free = LOG_MERGED_BYTES_MAX.saturating_sub(pieces[kept - 1].bytes.len());
            has_space = is_small && free >= LOG_SMALL_PIECE_BYTES_MAX;
        }
        pieces.truncate(kept);
    }

    /// Appends a later piece if both are small, and returns whether it did. Only for pieces that
    /// no replica will receive.
    pub fn absorb(&mut self, later: &LogPiece) -> bool {
        let is_plain = |piece: &LogPiece| piece.splices.is_empty() && piece.restarts.is_empty();
        let fits = self.bytes.len() + later.bytes.len() <= LOG_MERGED_BYTES_MAX;
        let absorbs = fits && is_plain(self) && is_plain(later);
        if absorbs {
            self.append(later);
        }
        absorbs
    }

    /// Pinned databases keep their own pieces, so that a lagging one retains no records of others.
    fn is_small(&self) -> bool {
        self.bytes.len() <= LOG_SMALL_PIECE_BYTES_MAX
            && self.splices.is_empty()
            && self.restarts.is_empty()
            && self.marks.iter().all(|mark| !mark.group.is_pinned())
    }

    /// Lets each flow skip the frames of other shards.
    fn label_frames(&mut self) {
        let flows: Flows = self.marks.iter().map(|mark| mark.group).collect();
        self.frames.iter_mut().for_each(|frame| frame.flows = flows);
    }

    fn append(&mut self, piece: &LogPiece) {
        let offset = self.bytes.len();
        self.frames.extend(piece.frames.iter().map(|frame| FrameSpan {
            bytes: frame.bytes.start + offset..frame.bytes.end + offset,
            ..frame.clone()
        }));
        self.bytes.extend_from_slice(&piece.bytes);
        self.marks.extend_from_slice(&piece.marks);
    }
}

#[cfg(test)]
mod tests {
    use super::{Flows, LOG_MERGED_BYTES_MAX, LOG_SMALL_PIECE_BYTES_MAX, LogPiece};
    use crate::engine::{Engine, EngineOptions};
    use cluster::database::Database;
    use cluster::record::Salt;
    use cluster::replication::{Mark, Piece};
    use crabcache_protocol::command::reply::ReplyBuilder;
    use crabcache_protocol::command::{Command, KeyOp, Time, Value};

    /// The pieces of one SET for each of these value sizes, with one shard for each flow.
    fn recorded(sizes: impl Iterator<Item = (Database, usize)>) -> Vec<LogPiece> {
        let engine = Engine::new(&EngineOptions { shards: 16, ..Default::default() });
        engine.open_log();
        engine.start_log();
        for (index, (database, size)) in sizes.enumerate() {
            let (name, value) = (format!("key{index}"), vec![index as u8; size]);
            let set = Command::Key(name.as_bytes(), KeyOp::GetSet(Value::Slice(&value)));
            engine.database(database).execute(&set, Time(1), &mut ReplyBuilder::default());
        }
        let mut pieces = Vec::new();
        engine.take_log(&mut Vec::new(), &mut pieces);
        pieces
    }

    fn content(pieces: &[LogPiece]) -> (Vec<u8>, Vec<Mark>) {
        let (mut bytes, salt) = (Vec::new(), Salt::new(7).unwrap());
        for piece in pieces {
            (0..piece.frames()).for_each(|it| piece.seal(it, salt, |part| bytes.extend(part)));
        }
        (bytes, pieces.iter().flat_map(|piece| piece.marks()).copied().collect())
    }

    #[test]
    fn merging_keeps_frames_and_marks_in_order_and_pieces_within_their_limit() {
        let pinned = Database::new(3).unwrap();
        for (count, size, rare_size) in [(40, 100, 100), (60, 900, 5000), (30, 10, 200_000)] {
            let sizes = (0..count).map(|index| match index % 20 {
                0 => (pinned, size),
                1 => (Database::SPREAD, rare_size),
                _ => (Database::SPREAD, size),
            });
            let before = recorded(sizes);
            let (mut pieces, mut spare) = (before.clone(), Vec::new());
            LogPiece::merge_small(&mut pieces, 1, &mut spare);
            assert!(content(&pieces) == content(&before));
            assert_eq!(pieces[0].marks(), before[0].marks(), "an earlier piece stays as it is");
            assert!(!spare.is_empty() && spare.iter().all(LogPiece::is_empty));
            assert_eq!(pieces.len() + spare.len(), before.len());
            for piece in pieces.iter().filter(|piece| piece.frames() > 1) {
                assert!(piece.marks().iter().all(|mark| !mark.group.is_pinned()));
                let is_merged = piece.frame_bytes(0) <= LOG_SMALL_PIECE_BYTES_MAX;
                assert!(!is_merged || piece.bytes.len() <= LOG_MERGED_BYTES_MAX);
            }
        }
    }

    #[test]
    fn a_flow_reads_only_its_own_frames_of_a_merged_piece() {
        let before = recorded((0..40).map(|_| (Database::SPREAD, 10)));
        let mut pieces = before.clone();
        LogPiece::merge_small(&mut pieces, 0, &mut Vec::new());
        assert_eq!(pieces.len(), 1);
        for piece in &before {
            let frames = pieces[0].frames_of(Flows::of(piece.marks()[0].group));
            assert!(frames.map(|frame| frame.bytes).eq([&piece.bytes[..]]));
        }
    }
}
