//! Writes pieces of the log to the lane as frames.

use crate::wal::lane::{Lane, LaneError};
use crabcache_engine::engine::LogPiece;

/// Passes the frames of a piece to the lane and returns their size.
pub(super) fn put(lane: &mut Lane, piece: &LogPiece) -> Result<u64, LaneError> {
    let mut bytes = 0;
    for frame in 0..piece.frames() {
        let salt = lane.begin_frame(piece.frame_bytes(frame))?;
        let mut done = Ok(());
        piece.seal(frame, salt, |part| {
            if done.is_ok() {
                done = lane.put(part);
            }
        });
        done?;
        bytes += piece.frame_bytes(frame) as u64;
    }
    Ok(bytes)
}
