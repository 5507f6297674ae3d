//! Keeps a thread's last small reply buffers, so that the next forwarded request allocates none.

use crate::limits::FORWARD_SPARE_BYTES_MAX;
use std::cell::RefCell;

/// A request uses one buffer for the replies of its commands, and one for their frame.
const SPARES_MAX: usize = 2;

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
        if spares.len() < SPARES_MAX && buffer.capacity() <= FORWARD_SPARE_BYTES_MAX {
            buffer.clear();
            spares.push(buffer);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{FORWARD_SPARE_BYTES_MAX, SPARES_MAX, keep, take};

    #[test]
    fn a_few_small_buffers_come_back_empty() {
        keep(vec![1; FORWARD_SPARE_BYTES_MAX + 1]);
        (0..=SPARES_MAX).for_each(|_| keep(vec![1; 100]));
        for _ in 0..SPARES_MAX {
            let buffer = take();
            assert_eq!((buffer.len(), buffer.capacity()), (0, 100));
        }
        assert_eq!(take().capacity(), 0);
    }
}
