//! Limits of reading a `redis.conf`.

/// Most bytes of one file. Redis's own example, with all its comments, has about 110 KiB.
pub(super) const FILE_BYTES_MAX: usize = 4 << 20;
/// Most files that are read for one configuration, counting a file each time it is included.
pub(super) const FILES_MAX: usize = 256;
