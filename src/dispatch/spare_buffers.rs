//! Keeps a few small reply buffers per thread, so that forwarded requests can reuse them.

use crate::limits::FORWARD_SPARE_BYTES_MAX;
use std::cell::RefCell;

/// A request uses one buffer for the replies of its commands, and one for their frame.
const BUFFERS_PER_REQUEST: usize = 2;

thread_local! {
    static SPARES: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Returns an empty buffer.
pub(crate) fn take() -> Vec<u8> {
    SPARES.with_borrow_mut(Vec::pop).unwrap_or_default()
}

/// Keeps a buffer for [`take`], unless it is large or there are enough.
pub(crate) fn keep(mut buffer: Vec<u8>) {
    SPARES.with_borrow_mut(|spares| {
        if spares.len() < BUFFERS_PER_REQUEST && buffer.capacity() <= FORWARD_SPARE_BYTES_MAX {
            buffer.clear();
            spares.push(buffer);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{BUFFERS_PER_REQUEST, FORWARD_SPARE_BYTES_MAX, keep, take};

    #[test]
    fn a_few_small_buffers_come_back_empty() {
        keep(vec![1; FORWARD_SPARE_BYTES_MAX + 1]);
        (0..=BUFFERS_PER_REQUEST).for_each(|_| keep(vec![1; 100]));
        for _ in 0..BUFFERS_PER_REQUEST {
            let buffer = take();
            assert_eq!((buffer.len(), buffer.capacity()), (0, 100));
        }
        assert_eq!(take().capacity(), 0);
    }
}
