//! Opens a lane, also on a disk that has no space for its first segment yet.

use super::pool::Pool;
use super::{Buffer, Lane, LaneError, LaneOptions, NowMs, Salts, Segment};
use crate::limits::sync::WAL_FILL_STEP_BYTES;
use crate::wal::budget::Budget;
use crate::wal::files::{AlignedBytes, Files, LogFile, is_out_of_space};
use crate::wal::segment::{HEADER_BYTES, Header};
use cluster::record::Salt;
use cluster::record::frame::stamp;
use crabcache_common::config::machine;
use std::io;
use std::sync::Arc;

/// Stands for the file of a lane that has no segment yet.
struct NoFile;

impl LogFile for NoFile {
    fn use_cache(&self) -> io::Result<()> {
        Ok(())
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
}

impl Lane {
    /// Starts the first segment, creating the folder if necessary.
    ///
    /// # Errors
    /// When the folder or the segment cannot be made, or a segment of this or a higher number is
    /// there.
    pub fn open(
        files: Arc<dyn Files>,
        options: LaneOptions,
        salts: Salts,
        now_ms: NowMs,
    ) -> Result<Lane, LaneError> {
        let mut lane = Lane::without_segment(files, options, salts, now_ms)?;
        lane.fail_over().map(|_| lane)
    }

    /// Like [`Lane::open`], but the log begins with `first_frame`, and its segment is short if the
    /// disk is small. If the disk is full, the lane is failed until [`Lane::fail_over`] succeeds.
    ///
    /// # Errors
    /// As [`Lane::open`], except for a lack of space.
    pub fn open_when_possible(
        files: Arc<dyn Files>,
        options: LaneOptions,
        salts: Salts,
        now_ms: NowMs,
        first_frame: Option<Vec<u8>>,
    ) -> Result<Lane, LaneError> {
        let configured = options.segment_bytes;
        let mut lane =
            Lane { first_frame, ..Lane::without_segment(files, options, salts, now_ms)? };
        if let Some((free, _)) = machine::disk_bytes(lane.folder()) {
            lane.resize(Budget { free, ..Budget::default() }.segment_bytes(configured));
        }
        match lane.fail_over() {
            Err(error) if !is_out_of_space(&error.source) => Err(error),
            _ => Ok(lane),
        }
    }

    fn without_segment(
        files: Arc<dyn Files>,
        options: LaneOptions,
        salts: Salts,
        now_ms: NowMs,
    ) -> Result<Lane, LaneError> {
        let LaneOptions { folder, first_number, segment_bytes, is_direct } = options;
        let pool = Pool::open(files, folder.clone(), segment_bytes, first_number)?;
        let salt = Salt::new(1).unwrap_or_else(|| unreachable!("it is not 0"));
        let segment = Segment {
            file: Arc::new(NoFile),
            path: folder.clone(),
            header: Header { salt, number: first_number.wrapping_sub(1), created_ms: 0 },
            bytes: 0,
            synced: HEADER_BYTES as u64,
            written: 0,
            noted: 0,
            marked: 0,
            filled: 0,
        };
        Ok(Lane {
            pool: Arc::new(pool.into()),
            folder,
            salts,
            now_ms,
            segment,
            buffer: Buffer::new(is_direct),
            zeros: is_direct.then(|| AlignedBytes::zeroed(WAL_FILL_STEP_BYTES)),
            frame_left: 0,
            failed: true,
            first_frame: None,
            closed: Vec::new(),
        })
    }

    pub(super) fn write_first_frame(&mut self) -> Result<(), LaneError> {
        let Some(mut frame) = self.first_frame.clone() else { return Ok(()) };
        let written = self.begin_frame(frame.len()).and_then(|salt| {
            let _ = stamp(&mut frame, salt);
            self.put(&frame).and_then(|()| self.sync())
        });
        self.failed |= written.is_err();
        written.map(|()| self.first_frame = None)
    }
}
